// Draining: a member that is about to stop gives up leadership, so that stopping it causes no outage. It
// keeps serving. If no other member can take over, it remains the leader and reports why.

import { nameOf } from '../directory/directory.ts'
import { caughtUp, isVoter } from '../membership/view.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Parts } from './components.ts'
import { viewOf } from './view.ts'

/** How long a drain keeps trying to transfer leadership. */
const TRANSFER_TIMEOUT_MS = 10_000
const POLL_INTERVAL_MS = 100

/**
 * Starts or cancels draining. Resolves with a human-readable result once another member leads or the attempt
 * times out.
 */
export async function drain(parts: Parts, on: boolean): Promise<string> {
  const { bulletin, member, members } = parts
  bulletin.draining = on
  bulletin.tell(monotonicMs(), true)
  if (!on) return 'the drain was canceled, and the replica can become the leader again'
  if (member.others.length === 0) return 'this replica is the only member, so leadership cannot be transferred'
  const untilMs = monotonicMs() + TRANSFER_TIMEOUT_MS
  let reason = ''
  for (;;) {
    const { leads, status } = member.replica
    if (!leads && status.leader !== 0) return `${nameOf(members.directory, status.leader)} is the leader`
    if (!bulletin.draining) return 'the drain was canceled'
    if (monotonicMs() >= untilMs)
      return leads
        ? `this replica is still the leader: ${reason === '' ? 'no other member has taken over' : reason}`
        : 'the cluster has no leader'
    if (leads) reason = await transferLeadershipForDrain(parts)
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS))
  }
}

/**
 * Makes one attempt to transfer leadership away from a draining leader. Returns '' on success, otherwise the
 * reason.
 */
export async function transferLeadershipForDrain(parts: Parts): Promise<string> {
  const { bulletin, member, loop } = parts
  const to = pickTransferee(parts)
  if (to === 0) return 'all other voters are unreachable, behind or draining'
  bulletin.moves(member.term, to, monotonicMs())
  return await loop.wake(() => member.transfer(to, monotonicMs()))
}

/** Returns the best target for a leadership transfer, or 0 if no member is eligible. */
function pickTransferee(parts: Parts): number {
  const { bulletin, roster } = parts
  const view = viewOf(parts)
  const { self, confState } = view
  return (
    confState.voters
      .filter((id) => id !== self && isVoter(view, id) && caughtUp(view, id))
      .filter((id) => bulletin.of(id)?.draining !== true)
      .sort((a, b) => roster.preference(b) - roster.preference(a))[0] ?? 0
  )
}
