// Builds this member's current view of the cluster, which is the input to membership decisions.

import type { Directory } from '../replica/directory/directory.ts'
import { type ClusterView, viewFromMember } from '../replica/membership/view.ts'
import { monotonicMs } from '../threads/state.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import type { MemberComponents } from './components.ts'
import type { MemberReports } from './status-report.ts'

export function buildClusterView(parts: MemberComponents): ClusterView {
  const { identity, options, statusReports, keepaliveMs } = parts
  const nowMs = monotonicMs()
  return {
    selfId: identity.memberId,
    ...viewFromMember(parts.member, parts.membersMachine.directory, nowMs),
    deadAfterSilenceMs: keepaliveMs * MAX_MISSED_KEEPALIVES,
    maxVoters: options.cluster?.maxVoters ?? 1,
    autoPromoteLearners: options.cluster?.autoPromote ?? false,
    // Report address changes only with a lease. Otherwise the member list may be stale and lack a change
    // that is already in the Raft log.
    changedMemberAddresses: parts.member.canServeReads(nowMs)
      ? (parts.network?.changedMemberAddresses() ?? [])
      : [],
    desiredNumbers: requestedShortIdsOf(parts.membersMachine.directory, statusReports),
    controlAddressOf: (id) => statusReports.reportOf(id)?.control ?? '',
  }
}

/** Returns the member numbers (`--id`) that members request in their status reports. */
export const requestedShortIdsOf = (
  { members }: Directory,
  reports: Pick<MemberReports, 'reportOf'>,
): Map<number, number> => new Map(members.map(({ id }) => [id, reports.reportOf(id)?.number ?? 0]))
