// Removes this member from its cluster before its data is deleted (`ctl stop --purge`). Leadership is
// transferred away first, then the leader removes the member. If the cluster could not continue without it,
// leaving fails with a reason and the data is kept.

import type { Identity } from './bootstrap/decide.ts'
import { decodeMembershipResponse, encodeMembershipQuery } from './bootstrap/messages.ts'
import type { MembershipController } from './controller.ts'
import type { ClusterView } from './view.ts'

const RETRY_INTERVAL_MS = 200

export type LeaveOptions = {
  readonly identity: Identity
  readonly clusterView: () => ClusterView
  readonly controller: Pick<MembershipController, 'handleRequest'>
  /** Sends one request to a replica and returns the response. */
  readonly sendQuery: (address: string, query: Uint8Array) => Promise<Uint8Array>
  readonly now: () => number
  readonly pause: (ms: number) => Promise<void>
  readonly deadlineMs: number
}

/**
 * Leaves the cluster. Returns '' once this replica is removed or is the last member, so that its data may be
 * deleted. Otherwise returns the reason for the failure.
 */
export async function leaveCluster(o: LeaveOptions): Promise<string> {
  const { clusterId, memberId: id } = o.identity
  const query = encodeMembershipQuery({ kind: 'leave', clusterId, id })
  let reason = 'no leader is responding'
  for (;;) {
    const view = o.clusterView()
    const { members } = view.directory
    if (!members.some((m) => m.id === id) || members.length === 1) return ''
    if (view.isLeader) {
      const reply = await o.controller.handleRequest({ kind: 'remove', target: String(id) })
      // Keep looping after success: the member is removed only when the joint configuration ends.
      if (!reply.ok && !reply.retryable) return reply.message
      reason = reply.message
    } else {
      const address = members.find((m) => m.id === view.leaderId)?.address ?? ''
      const response =
        address === '' ? null : await o.sendQuery(address, query).then(decodeMembershipResponse, () => null)
      if (response?.kind === 'done') return ''
      if (response?.kind === 'rejected') return response.message
      if (response !== null && 'message' in response) reason = response.message
    }
    if (o.now() >= o.deadlineMs) return `timed out leaving the cluster: ${reason}`
    await o.pause(RETRY_INTERVAL_MS)
  }
}
