// Maps announce endpoints to cluster member names. Unreachable members are skipped.

import { memberAt, type Status } from '../../model/cluster.ts'
import { call } from './api.ts'

/**
 * Returns a function from an endpoint to its member's name, or to the endpoint itself if unknown. Rejects if
 * no member responds.
 */
export async function memberNameResolver(): Promise<(endpoint: string) => string> {
  const first = await call<Status>('Status')
  const others = (first.raft?.members ?? []).filter(({ name }) => name !== first.name)
  const statuses = await Promise.all(
    others.map(({ name }) => call<Status>('Status', {}, name).catch(() => null)),
  )
  return (endpoint) => memberAt(endpoint, [first, ...statuses]) ?? endpoint
}
