// Decides which of several operators manages a TrackerCluster. An operator is identified by its leader
// election Lease, as `NAMESPACE/NAME`.
//
// One cluster-wide Lease cannot decide this, because a namespace-scoped operator cannot read it.

import { OPERATOR_ANNOTATION } from '../api/labels.ts'
import type { TrackerCluster } from '../api/types.ts'

/** An operator whose Lease was not renewed for this long loses the clusters that are not assigned to it. */
const TAKEOVER_AFTER_MS = 60_000

/**
 * What an operator does with a cluster. `claim` records the operator in the status first. `claim-if-gone`
 * does so only if the operator in the status has stopped.
 */
export type OwnershipAction = 'reconcile' | 'ignore' | 'claim' | 'claim-if-gone'

export function ownershipAction(
  { metadata, status }: Pick<TrackerCluster, 'metadata' | 'status'>,
  self: string,
): OwnershipAction {
  const assigned = metadata.annotations?.[OPERATOR_ANNOTATION]
  if (assigned !== undefined && assigned !== self) return 'ignore'
  if (status?.operator === self) return 'reconcile'
  return assigned === self || status?.operator === undefined ? 'claim' : 'claim-if-gone'
}

/** True if an operator has stopped. `renewTime` is from its Lease, and undefined if there is no Lease. */
export function isOperatorGone(renewTime: string | undefined, nowMs: number): boolean {
  return renewTime === undefined || nowMs - Date.parse(renewTime) > TAKEOVER_AFTER_MS
}
