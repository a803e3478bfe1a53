// Maps announce endpoints to cluster member names. Unreachable members are skipped.

import { memberNameAtEndpoint } from '../../model/cluster.ts'
import { callClusterApi } from './api.ts'

/**
 * Returns a function from an endpoint to its member's name, or to the endpoint itself if unknown. Rejects if
 * no member responds.
 */
export async function memberNameResolver(): Promise<(endpoint: string) => string> {
  const first = await callClusterApi('Status', {}, '')
  const others = (first.raft?.members ?? []).filter(({ name }) => name !== first.name)
  const statuses = await Promise.all(
    others.map(({ name }) => callClusterApi('Status', {}, name).catch(() => null)),
  )
  return (endpoint) => memberNameAtEndpoint(endpoint, [first, ...statuses]) ?? endpoint
}
