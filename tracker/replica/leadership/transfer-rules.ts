// Decides the leadership transfers that a leader starts by itself. The first rule that names a target applies.
// tracker/sim/runner/testdata/leadership.txt shows the sequence of events for each.
//
// The waits here keep a fault that comes and goes from causing endless elections. They never keep a majority
// unserved, because its members do not ask the leader (connectivity.ts).

import type { LinkQuality } from '../links/link-monitor.ts'
import { type Connectivity, priorityOf, reachesMajority } from './connectivity.ts'

/** A link with heavy packet loss is sometimes good, but hardly ever for this long. */
const CONFIRMATION_MS = 4000
/** How long a fault must last before a transfer repairs it, after 0, 1 or more such attempts. */
const REPAIR_WAITS_MS = [0, CONFIRMATION_MS, 60_000]
/** How long a link must work before a transfer that is not urgent, after 0, 1, 2 or more setbacks. */
const HOLDS_MS = [0, 60_000, 300_000, 1_500_000]
/** A fault that has ended within this time still counts as the present one. */
const PRESENT_FAULT_MS = 10_000

/** Another voter, as the leader sees it. */
export type Voter = {
  readonly id: number
  /** It is active, nearly caught up and able to write to its disk. */
  readonly isAvailable: boolean
  /** Its disk compared with the leader's. `faster` means that a majority is much faster, and it is one of them. */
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
  /** True if one of the two link rules has made this member the leader. */
  readonly wasChosenForLinks: boolean
  /** True if `--prefer-highest` applies now. */
  readonly prefersHighest: boolean
}

type Target = {
  readonly targetId: number
  /** The follower that the target would serve better. */
  readonly followerId?: number
  /** How long the rule's condition must last, and how long it has lasted. Without them it is immediate. */
  readonly wait?: { readonly requiredMs: number; readonly elapsedMs: number }
}
export type TransferRule = keyof typeof RULES
export type TransferPlan = Target & { readonly rule: TransferRule }

/** Each rule returns its possible targets, best first. */
const RULES = {
  'failed disk': (view) =>
    view.disk === 'failed' ? successorsOf(view).map(({ id }) => ({ targetId: id })) : [],

  // On shared storage, a slightly slow disk can move from each leader to its successor. Clients are still
  // served, so only a stalled disk is left at once.
  'slow disk': (view) => {
    if (view.disk !== 'slow' && view.disk !== 'stalled') return []
    const isUrgent = view.disk === 'stalled' || view.hasReleasedLease
    return successorsOf(view)
      .filter(({ disk }) => disk === 'faster')
      .map(({ id }) => {
        const { faultAgesMs } = view.linkBetween(view.leaderId, id)
        const requiredMs = isUrgent ? 0 : stepOf(REPAIR_WAITS_MS, faultAgesMs.length)
        return { targetId: id, wait: { requiredMs, elapsedMs: view.diskSlowMs } }
      })
  },

  // The target of a transfer has died after TimeoutNow.
  'lease released': (view) =>
    view.hasReleasedLease ? successorsOf(view).map(({ id }) => ({ targetId: id })) : [],

  // One follower is cut off from the leader, but not from the target. If that happens to the same follower
  // under each leader, its own network is at fault, and further transfers wait.
  'bad link': (view) =>
    repairs(view, (present, other, attempts) => {
      if (present.state !== 'bad') return null
      const [faultAgeMs = Infinity] = other.faultAgesMs
      // One late probe does not start the long wait again.
      const workingMs = other.goodMs < CONFIRMATION_MS ? other.goodMs : faultAgeMs
      const requiredMs = stepOf(REPAIR_WAITS_MS, Math.max(attempts, Number(faultAgeMs < Infinity)))
      return { requiredMs, elapsedMs: Math.min(present.badMs, workingMs) }
    }),

  // The leader's link to a follower fails again and again, each time too briefly for the rule above, while
  // the target's link has been on time throughout.
  'unsteady link': (view) =>
    repairs(view, ({ faultAgesMs: [lastMs = Infinity, previousMs = Infinity] }, other, attempts) => {
      if (lastMs > PRESENT_FAULT_MS || previousMs > other.goodMs) return null
      return { requiredMs: stepOf(HOLDS_MS, attempts), elapsedMs: other.goodMs }
    }),

  'highest ID': (view) => {
    const { leaderId, linkBetween, rankOf } = view
    // With slow disks everywhere, the election would cause an outage.
    if (!view.prefersHighest || view.disk !== 'fast') return []
    const isReady = (voter: Voter) => isFit(view, voter) && lostFollowersOf(view, voter.id) === 0
    // A member that has just failed keeps its place. A transfer to the next one would be one more election.
    const [highest] = view.others
      .filter(({ id }) => rankOf(id) > rankOf(leaderId))
      .filter((voter) => isReady(voter) || linkBetween(leaderId, voter.id).faultAgesMs.length > 0)
      .sort((a, b) => rankOf(b.id) - rankOf(a.id))
    if (highest === undefined || !isReady(highest)) return []
    const waits = view.voterIds
      .filter((id) => id !== highest.id)
      .map((id) => linkBetween(highest.id, id))
      .map((link) => ({
        requiredMs: stepOf(HOLDS_MS, link.faultAgesMs.length),
        // The link to a voter that stays down is no obstacle either.
        elapsedMs: link.state === 'bad' ? link.badMs : (link.faultAgesMs[0] ?? 0),
      }))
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

/**
 * Returns the targets that would serve more followers than they would lose. `waitToReplace` compares the
 * leader's link to a follower with the target's good link to it, and returns null if it is no worse.
 */
function repairs(
  view: LeaderView,
  waitToReplace: (
    present: LinkQuality,
    other: LinkQuality,
    attempts: number,
  ) => Required<Target>['wait'] | null,
): Target[] {
  const { leaderId, linkBetween, others } = view
  // A snapshot can fill a link, and would start again after each transfer.
  const followers = others.filter(({ isReceivingSnapshot }) => !isReceivingSnapshot)
  return successorsOf(view).flatMap((target) => {
    const gains = followers.flatMap(({ id }) => {
      if (id === target.id || linkBetween(target.id, id).state !== 'good') return []
      const wait = waitToReplace(linkBetween(leaderId, id), linkBetween(target.id, id), attemptsFor(view, id))
      return wait ? { targetId: target.id, followerId: id, wait } : []
    })
    if (gains.length === 0 || !isFit(view, target)) return []
    return (
      gains.sort((a, b) => remainingMs(a.wait) - remainingMs(b.wait))[lostFollowersOf(view, target.id)] ?? []
    )
  })
}

/** Returns the number of recent transfers that were meant to serve follower `id` and have not helped for long. */
function attemptsFor({ voterIds, linkBetween, wasChosenForLinks }: LeaderView, id: number): number {
  // A repair had worked until an administrator gave the leadership back to the member with the bad link.
  if (!wasChosenForLinks) return 0
  return voterIds.reduce((sum, other) => sum + (other === id ? 0 : linkBetween(id, other).transferCount), 0)
}

/** Returns true if a voter could lead without a known drawback. */
function isFit(view: LeaderView, { id, isAvailable, disk }: Voter): boolean {
  return (
    isAvailable &&
    disk !== 'slower' &&
    view.rankOf(id) >= 0 &&
    view.linkBetween(view.leaderId, id).state === 'good' &&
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

function remainingMs({ requiredMs, elapsedMs }: Required<Target>['wait']): number {
  return requiredMs - elapsedMs
}
