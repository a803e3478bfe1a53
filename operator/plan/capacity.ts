// Reports the capacity of the swarm table. A larger `spec.memory` needs no step of its own: it changes the
// pod template, and the replicas grow the table after the rollout.

import type { PlannedKubeEvent } from '../api/steps.ts'
import { formatMebibytes, parseByteQuantity } from '../api/units.ts'
import { type PlannerDecision, type PlannerView, waitDecision } from './view.ts'

/** Returns `status.memory`, below which the API server rejects `spec.memory`. */
export function tableMemoryOf(v: PlannerView): string | undefined {
  const statuses = [v.status, ...(v.observed.sharding?.shards ?? []).map(({ cluster }) => cluster.status)]
  const bytes = Math.max(
    v.leader?.statusReport.tableMemoryBytes ?? 0,
    ...statuses.map((status) => parseByteQuantity(status?.memory ?? '') ?? 0),
  )
  return bytes === 0 ? undefined : formatMebibytes(bytes)
}

/** Waits until the table has grown to `spec.memory`. It grows in whole MiB. */
export function waitForGrowth(v: PlannerView): PlannerDecision | null {
  const { tableMemoryBytes, growthPendingReason } = v.leader?.statusReport ?? {}
  if (!tableMemoryBytes || parseByteQuantity(v.spec.memory)! < tableMemoryBytes + 2 ** 20) return null
  return waitDecision(
    'Growing',
    `the swarm table has not grown to ${v.spec.memory} yet: ${growthPendingReason || 'if this lasts, see the warnings in the logs of the replicas'}`,
  )
}

export function growthEventsOf(v: PlannerView): PlannedKubeEvent[] {
  const [before, now] = [v.status.memory, tableMemoryOf(v)]
  return before === undefined || before === now
    ? []
    : [{ type: 'Normal', reason: 'CapacityRaised', message: `the swarm table grew from ${before} to ${now}` }]
}
