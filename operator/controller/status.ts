// Writes to Skep's resources. A status is written only if it changed, to avoid needless API requests and
// watch events.

import type { KubeObject, KubernetesApi } from '../api/clients.ts'
import type { Condition } from '../api/types.ts'

/** Reasons for which a resource only waits for its cluster, whose own conditions report any fault. */
const WAITING_REASON_PATTERN = /^(NoLeader|Paused|Propagating)$/

/** Writes the status if it changed. Returns the updated object, or null if nothing was written. */
export async function writeStatusIfChanged(
  { api }: { readonly api: Pick<KubernetesApi, 'putStatus'> },
  object: KubeObject,
  status: object,
): Promise<KubeObject | null> {
  return canonicalJson(object.status ?? {}) === canonicalJson(status)
    ? null
    : await api.putStatus(object, status)
}

/** Records an event if the first condition of a resource gets another reason. */
export async function recordChangeOfReason(
  { api }: { readonly api: KubernetesApi },
  regarding: KubeObject,
  { status, reason, message }: Condition,
): Promise<void> {
  const isAlarm = status === 'False' && !WAITING_REASON_PATTERN.test(reason)
  if ((regarding.status?.conditions as Condition[] | undefined)?.[0]?.reason !== reason)
    await api.recordEvent({ regarding, type: isAlarm ? 'Warning' : 'Normal', reason, message })
}

/** Serializes to JSON with sorted keys, because the API server does not preserve key order. */
function canonicalJson(value: unknown): string {
  return JSON.stringify(value, (_, v: unknown) =>
    typeof v === 'object' && v !== null && !Array.isArray(v)
      ? Object.fromEntries(Object.entries(v).sort(([a], [b]) => (a < b ? -1 : 1)))
      : v,
  )
}
