// Decides every leadership transfer that the cluster starts by choice. One rule keeps them rare: the reason
// for a transfer must last without interruption for the back-off (backoff.ts) of the member that it depends
// on. A fault that comes and goes thus soon causes no more elections, while one that stays is still acted on.
//
// Drains, removals, requested transfers and failed disks do not ask this policy. Neither does an unserved
// majority (leader-watch.ts).

import { MAX_MEMBER_NUMBER } from '../directory/numbers.ts'
import { backoffMs, Penalties } from './backoff.ts'

/** Number of keepalive intervals between the moments at which a leader may yield to the preferred member. */
const PREFERENCE_CHECK_KEEPALIVES = 10

export type TransferReason = 'slow disk' | 'lease released' | 'unserved follower' | 'preference'

export type TransferDecision =
  | { readonly state: 'settled' | 'pinned' }
  | {
      readonly state: 'backing off' | 'transferring'
      readonly reason: TransferReason
      readonly targetId: number
      /** How long the reason must last. */
      readonly backoffMs: number
    }

/** Another voter, as the leader sees it. */
export type Voter = {
  readonly id: number
  /** It is active, nearly caught up and able to write to its disk. */
  readonly isAvailable: boolean
  /** It responds promptly, its disk is not much slower than the leader's, and the voters would accept it. */
  readonly isFit: boolean
  /** It is unserved, or the voters avoid it. Such a fault may affect the preferred member too. */
  readonly isTroubled: boolean
  /** It belongs to a majority whose disks are much faster than the leader's. */
  readonly hasFasterDisk: boolean
  readonly offersToLead: boolean
}

export type LeaderView = {
  readonly nowMs: number
  readonly voters: readonly Voter[]
  /** A stalled disk is so slow that the leader serves no client in time. */
  readonly disk: 'fast' | 'slow' | 'stalled'
  /** True after TimeoutNow. Its target may campaign at any time, so only a new term brings a lease again. */
  readonly hasReleasedLease: boolean
  /** True while the previous leader reports that it has handed over on request. */
  readonly isRequested: boolean
}

/** How a new leader came into office. */
export type Succession = {
  readonly term: number
  /** The previous leader, or 0 if it is unknown. */
  readonly predecessorId: number
  /** `failed` means that the predecessor did not hand over, or did so because of its disk. */
  readonly kind: 'failed' | 'requested' | 'handed over'
  /** The unserved followers for which the new leader had offered to lead. */
  readonly offeredForIds: readonly number[]
}

export type TransferPolicyOptions = {
  readonly memberId: number
  readonly keepaliveMs: number
  readonly preferHighest?: boolean
  /** Returns a member's `--id`, or a negative number while it drains. */
  readonly leaderPriorityOf: (id: number) => number
}

const SETTLED = { state: 'settled' } as const

export class TransferPolicy {
  readonly penalties = new Penalties()
  private readonly options: TransferPolicyOptions
  private diskSlowSinceMs = Number.POSITIVE_INFINITY
  /** The preferred member that could take over, or 0, and the time since which that has been so. */
  private preferred = { id: 0, sinceMs: 0 }
  private preferenceCheckedAtMs = 0
  /** A leader that was chosen on request is pinned: it ignores the preference until the members change. */
  private pin: 'possible' | 'pinned' | 'ended' = 'possible'

  constructor(options: TransferPolicyOptions) {
    this.options = options
  }

  /** Starts this member's time as leader, and penalizes the members that have caused its election. */
  onElected({ term, predecessorId, kind, offeredForIds }: Succession, nowMs: number): void {
    const { memberId, leaderPriorityOf, preferHighest } = this.options
    this.diskSlowSinceMs = Number.POSITIVE_INFINITY
    this.preferred = { id: 0, sinceMs: nowMs }
    this.preferenceCheckedAtMs = nowMs
    this.pin = 'possible'
    if (predecessorId === 0 || predecessorId === memberId) return
    const priority = leaderPriorityOf(predecessorId)
    const isDraining = priority < 0
    if (kind === 'requested' && !isDraining) return
    if (kind === 'failed') this.penalties.add(predecessorId, 'fault', term, nowMs)
    // Either end of a link may be the faulty one.
    else if (offeredForIds.length > 0)
      for (const id of [predecessorId, ...offeredForIds]) this.penalties.add(id, 'fault', term, nowMs)
    else if (preferHighest && (isDraining || priority > leaderPriorityOf(memberId)))
      this.penalties.add(predecessorId, 'clean stop', term, nowMs)
  }

  onMembershipChange(): void {
    this.pin = 'ended'
  }

  /** Returns what the leader should do now. Call it several times per second. */
  decide(view: LeaderView): TransferDecision {
    const { nowMs, voters, disk, hasReleasedLease } = view
    const pick = (isWanted: (voter: Voter) => boolean): number =>
      this.pickNextLeaderId(voters.filter(isWanted), nowMs)
    const after = (
      waitMs: number,
      sinceMs: number,
      reason: TransferReason,
      targetId: number,
    ): TransferDecision =>
      targetId === 0
        ? SETTLED
        : {
            state: nowMs - sinceMs >= waitMs ? 'transferring' : 'backing off',
            reason,
            targetId,
            backoffMs: waitMs,
          }
    this.diskSlowSinceMs = disk === 'fast' ? Number.POSITIVE_INFINITY : Math.min(this.diskSlowSinceMs, nowMs)
    const preferredId = this.findPreferredId(view)
    if (preferredId !== this.preferred.id) this.preferred = { id: preferredId, sinceMs: nowMs }

    // A volunteer has already waited for the back-off (see `offerBackoffMs`).
    const volunteerId = pick((voter) => voter.offersToLead)
    const fasterId = disk === 'fast' ? 0 : pick((voter) => voter.hasFasterDisk)
    if (fasterId !== 0) {
      const isUrgent = disk === 'stalled' || hasReleasedLease || volunteerId !== 0
      return after(
        isUrgent ? 0 : this.repairBackoffMs(fasterId, nowMs),
        this.diskSlowSinceMs,
        'slow disk',
        fasterId,
      )
    }
    if (hasReleasedLease) return after(0, nowMs, 'lease released', this.pickNextLeaderId(voters, nowMs))
    if (volunteerId !== 0) return after(0, nowMs, 'unserved follower', volunteerId)
    if (nowMs < this.preferenceCheckedAtMs + PREFERENCE_CHECK_KEEPALIVES * this.options.keepaliveMs)
      return SETTLED
    if (this.pin === 'possible' && view.isRequested) this.pin = 'pinned'
    if (this.pin === 'pinned') return { state: 'pinned' }
    this.preferenceCheckedAtMs = nowMs
    const waitMs = backoffMs(this.penalties.faultCountOf(preferredId, nowMs))
    return after(waitMs, this.preferred.sinceMs, 'preference', preferredId)
  }

  /**
   * Returns how long follower `id` must be unserved in `term` before another follower offers to lead. There
   * is no wait if the leader came into office without a fault, because that transfer is then the likely
   * cause.
   */
  offerBackoffMs(id: number, term: number, nowMs: number): number {
    const hasFaultBegunTerm = this.penalties.latestTerm >= term
    return hasFaultBegunTerm ? this.repairBackoffMs(id, nowMs) : 0
  }

  /**
   * Returns the best of the available voters, or 0 if there is none. One that is unfit is the last choice.
   */
  pickNextLeaderId(voters: readonly Voter[], nowMs: number): number {
    const bestFirst = (a: Voter, b: Voter): number =>
      Number(b.isFit) - Number(a.isFit) || this.priorityOf(b.id, nowMs) - this.priorityOf(a.id, nowMs)
    return voters.filter((voter) => voter.isAvailable).sort(bestFirst)[0]?.id ?? 0
  }

  /** Returns a member's priority as the next leader. Fewer faults count more than a higher `--id`. */
  priorityOf(id: number, nowMs: number): number {
    const priority = this.options.leaderPriorityOf(id)
    if (priority < 0) return Number.MIN_SAFE_INTEGER
    return priority - this.penalties.faultCountOf(id, nowMs) * (MAX_MEMBER_NUMBER + 1)
  }

  /** Clients wait for a transfer that repairs something, so its back-off begins one fault later. */
  private repairBackoffMs(id: number, nowMs: number): number {
    return backoffMs(this.penalties.faultCountOf(id, nowMs) - 1)
  }

  /** Returns the member that `--prefer-highest` could make the leader now, or 0. */
  private findPreferredId({ voters, disk, nowMs }: LeaderView): number {
    const { memberId, leaderPriorityOf, preferHighest } = this.options
    // With slow disks everywhere, the election would cause an outage.
    if (!preferHighest || disk !== 'fast' || voters.some((voter) => voter.isTroubled)) return 0
    // A member that has just failed keeps its place. A transfer to the next one would be one more election.
    const [highest] = voters
      .filter(({ id }) => leaderPriorityOf(id) > leaderPriorityOf(memberId))
      .filter(
        ({ id, isAvailable, isFit }) => (isAvailable && isFit) || this.penalties.faultCountOf(id, nowMs) > 0,
      )
      .sort((a, b) => leaderPriorityOf(b.id) - leaderPriorityOf(a.id))
    return highest?.isAvailable && highest.isFit ? highest.id : 0
  }
}
