// Builds this member's current view of the cluster, which is the input to membership decisions.

import { monotonicMs } from '../../threads/state.ts'
import type { Directory } from '../directory/directory.ts'
import { MEMBER_NUMBERS_MIN_VERSION } from '../directory/numbers.ts'
import { type ClusterView, viewFromMember } from '../membership/view.ts'
import type { MemberReports } from './common/status-report.ts'
import type { ReplicaComponents } from './components.ts'

export function viewOf(parts: ReplicaComponents): ClusterView {
  const { identity, options, reports, keepaliveMs, maxMissedKeepalives } = parts
  const nowMs = monotonicMs()
  return {
    self: identity.memberId,
    ...viewFromMember(parts.member, parts.members.directory, nowMs),
    deadAfterMs: keepaliveMs * maxMissedKeepalives,
    maxVoters: options.cluster?.maxVoters ?? 1,
    autoPromote: options.cluster?.autoPromote ?? false,
    // Without a lease the directory may be stale, and an address change may already be in the log.
    changedMemberAddresses: parts.member.canServeReads(nowMs)
      ? (parts.network?.changedMemberAddresses() ?? [])
      : [],
    ...desiredNumbersOf(parts.store.clusterVersion, parts.members.directory, reports),
    controlAddressOf: (id) => reports.reportOf(id)?.control ?? '',
  }
}

/** Returns the member numbers (`--id`) that members request in their status reports. */
export const desiredNumbersOf = (
  clusterVersion: number,
  { members }: Directory,
  reports: Pick<MemberReports, 'reportOf'>,
): Pick<ClusterView, 'desiredNumbers'> =>
  clusterVersion < MEMBER_NUMBERS_MIN_VERSION
    ? {}
    : { desiredNumbers: new Map(members.map(({ id }) => [id, reports.reportOf(id)?.number ?? 0])) }
