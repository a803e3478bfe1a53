// Compares voters by their measured links (leadership/links/). Raft replaces only a silent leader. The rule
// here also replaces one that is heard but cannot serve, for example because its links are slow or its disk
// has stalled.

import { MSG_APP, MSG_HEARTBEAT, MSG_PRE_VOTE } from '@skep/raft/message.ts'
import { invariant } from '@skep/wire/invariant.ts'
import { MAX_MISSED_KEEPALIVES } from '../../../threads/timeouts.ts'
import { MAX_MEMBER_NUMBER } from '../../directory/numbers.ts'
import type { LinkQuality } from '../links/link-monitor.ts'
import { MAX_REMEMBERED_FAULTS, PROBE_INTERVAL, SETTLED_AFTER } from '../links/link-record.ts'

/** A fault that ended less long ago may still go on. */
const ONGOING_FAULT_MS = 2000
/** While no election succeeds, a member alternately ignores and listens for this many election timeouts. */
const [IGNORE_FOR, LISTEN_FOR] = [4, 1]
/** A member counts as unserved once it has had no lease or no usable link to the leader for this long. */
const UNSERVED_AFTER_MS = 2000
/**
 * How long a link must be good to count as steady, after 0, 1, 2 or more faults. If it loses a tenth of its
 * packets, it is good for 4 s about once per minute.
 */
const STEADY_AFTER_MS = [4000, 4000, 15_000, 60_000]

// The one follower that is still served can delay the election that the others need. A probe must show their
// repaired links, which then become good and steady. Another probe reports that, and the election timeout
// follows. The bound applies to the default keepalive of 1 s.
const FAILOVER_MS = 1000 * (2 * PROBE_INTERVAL + SETTLED_AFTER + MAX_MISSED_KEEPALIVES) + STEADY_AFTER_MS[0]!
invariant(FAILOVER_MS < 10_000, 'a healthy majority elects a leader within 10 s', FAILOVER_MS)

export type Connectivity = {
  /** The voters, with one list for each half of a joint configuration. */
  readonly voterSets: readonly (readonly number[])[]
  readonly voterIds: readonly number[]
  readonly linkBetween: (a: number, b: number) => LinkQuality
  /** Returns a member's `--id`, or a negative number while it drains. */
  readonly rankOf: (id: number) => number
  /** True if a voter has lately reported that its leader serves it. */
  readonly isServed: (id: number) => boolean
}

/** Returns true if voter `id` and the voters to which it has a link that `counts` are a majority. */
export function reachesMajority(
  { voterSets, linkBetween }: Connectivity,
  id: number,
  counts: (link: LinkQuality) => boolean,
): boolean {
  const isReached = (other: number): boolean => other === id || counts(linkBetween(id, other))
  return voterSets.every((voters) => 2 * voters.filter(isReached).length > voters.length)
}

/**
 * Returns how long a link must be good to count as steady. Faults count only while all followers are served.
 */
function steadyAfterMs({ voterIds, isServed }: Connectivity, leaderId: number, link: LinkQuality): number {
  const areAllServed = voterIds.every((id) => id === leaderId || isServed(id))
  return STEADY_AFTER_MS[areAllServed ? link.faultAgesMs.length : 0]!
}

/** Returns the shortest time for which the usable links of some voter must be good to count as steady. */
export function shortestSteadyWaitMs(connectivity: Connectivity, leaderId: number): number {
  const suffices = (ms: number, id: number): boolean =>
    reachesMajority(
      connectivity,
      id,
      (link) => link.usability === 'good' && steadyAfterMs(connectivity, leaderId, link) <= ms,
    )
  return Math.min(...STEADY_AFTER_MS.filter((ms) => connectivity.voterIds.some((id) => suffices(ms, id))))
}

/** Returns a voter's priority as the next leader: by good links, then by few earlier faults, then by ID. */
export function priorityOf({ voterIds, linkBetween, rankOf }: Connectivity, id: number): number {
  const rank = rankOf(id)
  if (rank < 0) return Number.MIN_SAFE_INTEGER
  const links = voterIds.filter((other) => other !== id).map((other) => linkBetween(id, other))
  const score = links.reduce(
    (sum, link) => sum + (link.state === 'good' ? 100 : 0) - earlierFaultCount(link),
    0,
  )
  return score * (MAX_MEMBER_NUMBER + 1) + rank
}

/**
 * Leaves out the present fault, and the one that it may have displaced. The members notice a leader's death
 * at different times, and would otherwise disagree about the order of the candidates.
 */
function earlierFaultCount({ faultAgesMs }: LinkQuality): number {
  return Math.min(MAX_REMEMBERED_FAULTS - 1, faultAgesMs.filter((ms) => ms > ONGOING_FAULT_MS).length)
}

/**
 * The rule "cut off": a voter without usable links to a majority is ignored while another has them.
 * Ignoring a leader is the same as a partition, so the leases end before the election. No earlier fault can
 * delay that for a member that is unserved.
 *
 * It needs the other voter, because an election repairs nothing if all links are equally bad. A leader whose
 * links are only a little too slow is left to transfer/rules.ts, which can wait. Its own load may be the
 * cause.
 *
 * If all links lose a tenth of their packets, a leader often looks cut off while the idle link between its
 * followers happens to look usable. So a leader that still serves this member at times is ignored only
 * for a voter whose links are steady.
 */
export class IgnoredVoters {
  /** The voters without usable links to a majority. */
  cutOffIds: readonly number[] = []
  /** The leader if it still serves and no voter is clearly better, or else 0. */
  toleratedId = 0
  /** True if the leader has lately been able to serve this member. */
  isServed = false
  private hasAlternative = false
  private leaderlessSinceMs = Number.POSITIVE_INFINITY
  private isSuspended = false
  private readonly electionTimeoutMs: number

  constructor(electionTimeoutMs: number) {
    this.electionTimeoutMs = electionTimeoutMs
  }

  /** `leaderId` is 0 if there is no leader. `servedAtMs` is when it last could serve this member. */
  update(connectivity: Connectivity, leaderId: number, servedAtMs: number, nowMs: number): void {
    const { voterIds } = connectivity
    const wasIgnored = this.has(leaderId)
    // A lossy link is often usable for a moment. If that ended the rule, each follower would hear the leader
    // again before the other's election timeout.
    const counts = (id: number, { usability }: LinkQuality): boolean =>
      this.has(id) ? usability === 'good' : usability !== 'bad'
    this.cutOffIds = voterIds.filter((id) => !reachesMajority(connectivity, id, (link) => counts(id, link)))
    this.hasAlternative =
      this.cutOffIds.length > 0 &&
      voterIds.some((id) => reachesMajority(connectivity, id, ({ usability }) => usability === 'good'))
    this.isServed = !wasIgnored && nowMs - servedAtMs < UNSERVED_AFTER_MS
    const isSteady = (link: LinkQuality): boolean =>
      link.goodMs >= steadyAfterMs(connectivity, leaderId, link)
    const isTolerated =
      this.hasAlternative &&
      this.isServed &&
      !voterIds.some((id) => reachesMajority(connectivity, id, isSteady))
    this.toleratedId = isTolerated ? leaderId : 0
    // Of five voters, the only well-connected one may lack entries, so that it cannot win. It can get them
    // only from a voter that is cut off, so the rule is suspended from time to time.
    const isLeaderless =
      this.hasAlternative && !isTolerated && (leaderId === 0 || this.cutOffIds.includes(leaderId))
    this.leaderlessSinceMs = isLeaderless ? Math.min(this.leaderlessSinceMs, nowMs) : Number.POSITIVE_INFINITY
    const timeouts = (nowMs - this.leaderlessSinceMs) / this.electionTimeoutMs
    this.isSuspended = isLeaderless && timeouts % (IGNORE_FOR + LISTEN_FOR) >= IGNORE_FOR
  }

  has(id: number): boolean {
    return this.hasAlternative && !this.isSuspended && id !== this.toleratedId && this.cutOffIds.includes(id)
  }

  /** Returns true if a Raft message must be ignored, because it would keep or make `from` the leader. */
  ignores(type: number, from: number): boolean {
    return this.has(from) && (type === MSG_APP || type === MSG_HEARTBEAT || type === MSG_PRE_VOTE)
  }
}
