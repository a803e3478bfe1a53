// Decides the leadership transfers that a leader starts by itself. The first rule that names a target
// applies. testdata/rules.txt has a case for each rule and each of its exceptions.
//
// The waits here keep a fault that comes and goes from causing endless elections. They never keep a majority
// unserved, because its members do not ask the leader (links/connectivity.ts).

import { type Connectivity, priorityOf, reachesMajority } from '../links/connectivity.ts'
import type { LinkQuality } from '../links/link-monitor.ts'
import { isSameFault, SETTLED_AFTER } from '../links/link-record.ts'

/** A link with heavy packet loss is sometimes good, but hardly ever for this long. */
const CONFIRMATION_MS = 4000
/** How long a fault must last before a transfer repairs it, after 0, 1, 2 or more setbacks. */
const REPAIR_WAITS_MS = [0, CONFIRMATION_MS, 300_000, 1_500_000]
/** The limit of that wait for a follower that is not served at all, and for a slow disk. */
const MAX_URGENT_WAIT_MS = 60_000
/** How long a link must work before a transfer to the highest ID, after 0, 1, 2 or more faults. */
const HOLDS_MS = [0, 60_000, 300_000, 1_500_000]

/** Another voter, as the leader sees it. */
export type Voter = {
  readonly id: number
  /** It is active, nearly caught up and able to write. It is not cut off, stopping or leaving. */
  readonly isAvailable: boolean
  /**
   * Its disk compared with the leader's. `faster` means that a majority is much faster, and it is one of
   * them.
   */
  readonly disk: 'faster' | 'similar' | 'slower'
  readonly isReceivingSnapshot: boolean
}

export type LeaderView = Connectivity & {
  readonly leaderId: number
  readonly others: readonly Voter[]
  /** A stalled disk is so slow that the leader serves no client in time. */
  readonly disk: 'fast' | 'slow' | 'stalled' | 'failed'
  /** How long the disk has not been fast. */
  readonly diskSlowMs: number
  /** True after TimeoutNow. Its target may campaign at any time, so only a new term brings a lease again. */
  readonly hasReleasedLease: boolean
  /** True if a fault has made this member the leader, or if a link rule has already failed to replace it. */
  readonly followsFault: boolean
  /** True if `--prefer-highest` applies now. */
  readonly prefersHighest: boolean
}

/** How long a rule's condition must last, and how long it has lasted. */
type Wait = { readonly requiredMs: number; readonly elapsedMs: number }
type Target = {
  readonly targetId: number
  /** The follower that the target would serve better. */
  readonly followerId?: number
  /** Absent if the transfer is immediate. */
  readonly wait?: Wait
}
export type TransferRule = keyof typeof RULES
export type TransferPlan = Target & { readonly rule: TransferRule }

/** Each rule returns its possible targets, best first. */
const RULES = {
  'failed disk': (view) =>
    view.disk === 'failed' ? successorsOf(view).map(({ id }) => ({ targetId: id })) : [],

  'stalled disk': (view) =>
    view.disk === 'stalled' ? fasterIdsOf(view).map((targetId) => ({ targetId })) : [],

  // On shared storage, a slightly slow disk can move from each leader to its successor. Clients are still
  // served, so this rule can wait.
  'slow disk': (view) =>
    (view.disk === 'slow' ? fasterIdsOf(view) : []).map((targetId) => {
      const { faultAgesMs } = view.linkBetween(view.leaderId, targetId)
      const waitMs = view.hasReleasedLease ? 0 : stepOf(REPAIR_WAITS_MS, faultAgesMs.length)
      return {
        targetId,
        wait: { requiredMs: Math.min(waitMs, MAX_URGENT_WAIT_MS), elapsedMs: view.diskSlowMs },
      }
    }),

  // The target of a transfer has died after TimeoutNow.
  'lease released': (view) =>
    view.hasReleasedLease ? successorsOf(view).map(({ id }) => ({ targetId: id })) : [],

  // One follower is cut off from the leader, but not from the target. If that happens to the same follower
  // under each leader, its own network is at fault, and further transfers wait.
  'bad link': (view) => {
    // A snapshot would start again after each transfer.
    const followers = view.others.filter(({ isReceivingSnapshot }) => !isReceivingSnapshot)
    return successorsOf(view).flatMap((target) => {
      const gains = followers.flatMap(({ id }) => repairOf(view, target.id, id) ?? [])
      if (gains.length === 0 || !isFit(view, target)) return []
      // The transfer is due once the waits of more followers have ended than the target would lose.
      gains.sort((a, b) => remainingMs(a.wait) - remainingMs(b.wait))
      return gains[lostFollowersOf(view, target.id)] ?? []
    })
  },

  'highest ID': (view) => {
    const { leaderId, linkBetween, rankOf } = view
    // With slow disks everywhere, the election would cause an outage.
    if (!view.prefersHighest || view.disk !== 'fast') return []
    const isReady = (voter: Voter) =>
      isFit(view, voter) &&
      linkBetween(leaderId, voter.id).state === 'good' &&
      lostFollowersOf(view, voter.id) === 0
    // A member that has just failed keeps its place. A transfer to the next one would be one more election.
    const [highest] = view.others
      .filter(({ id }) => rankOf(id) > rankOf(leaderId))
      .filter((voter) => isReady(voter) || linkBetween(leaderId, voter.id).faultAgesMs.length > 0)
      .sort((a, b) => rankOf(b.id) - rankOf(a.id))
    if (highest === undefined || !isReady(highest)) return []
    const waits = view.voterIds.filter((id) => id !== highest.id).map((id) => holdOf(view, highest.id, id))
    const [wait] = waits.sort((a, b) => remainingMs(b) - remainingMs(a))
    return [{ targetId: highest.id, wait: wait! }]
  },
} satisfies Record<string, (view: LeaderView) => Target[]>

/** Returns the transfer that is due. Otherwise it returns the first one that waits, or null. */
export function planTransfer(view: LeaderView): TransferPlan | null {
  const plans = Object.entries(RULES).flatMap(([rule, targetsOf]) =>
    targetsOf(view).map((target: Target) => ({ ...target, rule: rule as TransferRule })),
  )
  return plans.find(isDue) ?? plans[0] ?? null
}

export function isDue({ wait }: TransferPlan): boolean {
  return wait === undefined || remainingMs(wait) <= 0
}

/** Returns the available voters, best first. One that is not fit is the last choice. */
export function successorsOf(view: LeaderView): Voter[] {
  return view.others
    .filter(({ isAvailable }) => isAvailable)
    .sort(
      (a, b) =>
        Number(a.disk === 'slower') - Number(b.disk === 'slower') ||
        priorityOf(view, b.id) - priorityOf(view, a.id),
    )
}

function fasterIdsOf(view: LeaderView): number[] {
  return successorsOf(view).flatMap(({ id, disk }) => (disk === 'faster' ? id : []))
}

/** Returns when a target should replace the leader for a follower's sake, or null if it is no better. */
function repairOf(view: LeaderView, targetId: number, followerId: number): Required<Target> | null {
  if (followerId === targetId) return null
  const leaderLink = view.linkBetween(view.leaderId, followerId)
  const targetLink = view.linkBetween(targetId, followerId)
  // A bad link without a cause is on time, and only has to prove itself.
  if (leaderLink.state !== 'bad' || leaderLink.cause === '' || targetLink.state !== 'good') return null
  const [faultAgeMs = Infinity] = targetLink.faultAgesMs
  const waitMs = stepOf(REPAIR_WAITS_MS, setbacksOf(view, followerId, targetLink))
  // One late probe does not start a long wait again.
  const workingMs = targetLink.goodMs < CONFIRMATION_MS ? targetLink.goodMs : faultAgeMs
  const requiredMs = leaderLink.usability === 'good' ? waitMs : Math.min(waitMs, MAX_URGENT_WAIT_MS)
  return { targetId, followerId, wait: { requiredMs, elapsedMs: Math.min(leaderLink.badMs, workingMs) } }
}

/** Returns how many signs there are that a transfer would not serve the follower for long. */
function setbacksOf(view: LeaderView, followerId: number, targetLink: LinkQuality): number {
  const attempts = attemptsFor(view, followerId)
  if (targetLink.faultAgesMs.length === 0) return attempts
  // The follower is at fault unless its links to a majority have been on time since the leader's became bad.
  // If it loses packets on all links, one of them is often good for some seconds.
  const { badMs } = view.linkBetween(view.leaderId, followerId)
  const hasWorked = ({ state, goodMs }: LinkQuality): boolean =>
    state === 'good' && goodMs + 1000 * SETTLED_AFTER >= badMs
  if (!reachesMajority(view, followerId, hasWorked)) return attempts + 1
  // The target has failed at another time, so it and the leader may be failing in turns.
  return Math.max(attempts, 1)
}

/** Returns the number of recent transfers that were meant to serve follower `id`. */
function attemptsFor({ voterIds, linkBetween, followsFault }: LeaderView, id: number): number {
  // An earlier repair has not failed if an administrator or `--prefer-highest` has merely undone it.
  if (!followsFault) return 0
  return voterIds.reduce((sum, other) => sum + (other === id ? 0 : linkBetween(id, other).transferCount), 0)
}

/**
 * Returns how long the link from `targetId` to `id` must stay as it is, before the target may lead by its ID.
 */
function holdOf({ voterIds, linkBetween }: LeaderView, targetId: number, id: number): Wait {
  const { state, badMs, faultAgesMs } = linkBetween(targetId, id)
  const [ageMs = 0] = faultAgesMs
  // If all links of `id` failed together, that member was at fault and not the target.
  const isTargetInnocent = voterIds.every(
    (other) => other === id || isSameFault(linkBetween(id, other).faultAgesMs[0] ?? Infinity, ageMs),
  )
  const faultCount = isTargetInnocent ? Math.min(1, faultAgesMs.length) : faultAgesMs.length
  // A voter that stays down is no obstacle either.
  return { requiredMs: stepOf(HOLDS_MS, faultCount), elapsedMs: state === 'bad' ? badMs : ageMs }
}

/** Returns true if a voter could lead without a known drawback. */
function isFit(view: LeaderView, { id, isAvailable, disk }: Voter): boolean {
  const { usability, delaysRequests } = view.linkBetween(view.leaderId, id)
  return (
    isAvailable &&
    disk !== 'slower' &&
    view.rankOf(id) >= 0 &&
    (usability === 'good' || !delaysRequests) &&
    reachesMajority(view, id, ({ state }) => state === 'good')
  )
}

/** Returns the number of followers that the leader may serve, and to which `targetId` has no good link. */
function lostFollowersOf({ leaderId, others, linkBetween }: LeaderView, targetId: number): number {
  return others.filter(
    ({ id }) =>
      id !== targetId &&
      linkBetween(leaderId, id).state !== 'bad' &&
      linkBetween(targetId, id).state !== 'good',
  ).length
}

function stepOf(durationsMs: readonly number[], count: number): number {
  return durationsMs[Math.min(count, durationsMs.length - 1)]!
}

function remainingMs({ requiredMs, elapsedMs }: Wait): number {
  return requiredMs - elapsedMs
}
