// Builds this member's current view of the cluster, which is the input to membership decisions.

import type { Directory } from '../directory/directory.ts'
import { NUMBERS_FROM } from '../directory/numbers.ts'
import { type View, viewFromMember } from '../membership/view.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { MemberReports } from './common/status-report.ts'
import type { Parts } from './components.ts'

export function viewOf(parts: Parts): View {
  const { identity, options, bulletin, keepaliveMs, missed } = parts
  const nowMs = monotonicMs()
  return {
    self: identity.memberId,
    ...viewFromMember(parts.member, parts.members.directory, nowMs),
    deadAfterMs: keepaliveMs * missed,
    maxVoters: options.cluster?.maxVoters ?? 1,
    promotes: options.cluster?.promotes ?? false,
    // Without a lease the directory may be stale, and the move may already be in the log.
    moved: parts.member.mayAnswer(nowMs) ? (parts.network?.moved() ?? []) : [],
    ...desiredNumbersOf(parts.store.level, parts.members.directory, bulletin),
    controlOf: (id) => bulletin.of(id)?.control ?? '',
  }
}

/** Returns the member numbers (`--id`) that members request in their status reports. */
export const desiredNumbersOf = (
  level: number,
  { members }: Directory,
  bulletin: Pick<MemberReports, 'of'>,
): Pick<View, 'wishes'> =>
  level < NUMBERS_FROM ? {} : { wishes: new Map(members.map(({ id }) => [id, bulletin.of(id)?.number ?? 0])) }
