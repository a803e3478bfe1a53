// Fault injection for the simulator. The seed determines which faults occur, when and for how long. Each run
// enables a different subset, so that rare combinations are covered. Faults stay within Skep's guarantees: a
// lost disk never leaves less than a majority.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'
import { DiskCopyFaults } from './copies.ts'
import { delayFramesOfElection, LATE_FRAMES_DURATION_MS } from './late-frames.ts'

/** The kinds of fault, with their relative weights. */
const FAULT_WEIGHTS = {
  kill: 3,
  restart: 3,
  powerCut: 3,
  killLeader: 3,
  powerCutAll: 1,
  pause: 2,
  isolate: 2,
  isolateLeader: 5,
  partition: 2,
  oneWay: 3,
  stallLink: 2,
  storm: 2,
  slowDisk: 2,
  fullDisk: 1,
  failingDisk: 1,
  failingDiskWithWrite: 1,
  jumpClock: 1,
  loseDisk: 2,
  members: 2,
  transfer: 2,
  earlyVote: 2,
  lateFrames: 3,
  interrupt: 3,
  midChange: 3,
  doubleElection: 2,
  grow: 1,
  restore: 2,
  rollBack: 2,
  duplicate: 2,
} as const
export type Fault = keyof typeof FAULT_WEIGHTS
export const FAULT_KINDS = Object.keys(FAULT_WEIGHTS) as Fault[]

export type FaultPlan = {
  readonly enabledFaultKinds: readonly Fault[]
  /** Mean interval between the starts of two faults. */
  readonly meanFaultIntervalMs: number
  /** Mean fault durations in milliseconds. Each fault picks one at random. */
  readonly meanDurationChoicesMs: readonly number[]
  /** Maximum number of concurrent faults. */
  readonly maxConcurrentFaults: number
  readonly networkConditions: { loss: number; repeat: number; reorder: number; jitterMs: number }
}

/**
 * Maximum forward clock jump. It is less than a Raft tick: a larger jump could let a member vote before
 * another's lease ends.
 */
const MAX_CLOCK_JUMP_MS = 90

/** Interval at which a fault that waits for a certain cluster state checks for that state. */
const FAULT_CONDITION_POLL_INTERVAL_MS = 0.2
const MAX_FAULT_CONDITION_POLLS = 5000

/** Time for which a lost member may go unnoticed, on any member's clock. */
const MAX_MEMBER_LOSS_DETECTION_MS = 4000
/**
 * Minimum time for which a leader is isolated so that it gets replaced. It is longer than an election
 * timeout.
 */
const ISOLATION_TO_REPLACE_LEADER_MS = 2400
/** A long freeze outlasts the request timeout, so clients give up and continue at other members. */
const LONG_FREEZE_RANGE_MS = [4000, 9000] as const
/**
 * Duration of the `doubleElection` fault: long enough for two elections, and for the wait between them during
 * which restarted members do not vote. The `grow` fault lasts as long, to cover its restarts.
 */
const DOUBLE_ELECTION_FAULT_DURATION_MS = 6500

/**
 * Minimum delay between the two phases of the `earlyVote` fault. It lies between half an election timeout and
 * a whole one.
 */
const EARLY_VOTE_FAULT_PHASE_GAP_MS = 1000

/**
 * Draws a run's fault plan. It enables a random subset of faults, because mixing all of them hides some bugs.
 * `only`, if set, fixes the subset.
 */
export function randomFaultPlan(random: Random, only: readonly Fault[] | null): FaultPlan {
  const drawn = FAULT_KINDS.filter(() => random.chance(0.4))
  return {
    enabledFaultKinds: only ?? (drawn.length === 0 ? [random.pick(FAULT_KINDS)] : drawn),
    meanFaultIntervalMs: random.pick([500, 1000, 2500]),
    meanDurationChoicesMs: random.pick([[300], [1500], [4000], [300, 4000]]),
    maxConcurrentFaults: random.pick([1, 2, 2, 3]),
    networkConditions: {
      loss: random.pick([0, 0, 0.01, 0.05, 0.2]),
      repeat: random.pick([0, 0.02, 0.2]),
      reorder: random.pick([0, 0.1, 1]),
      jitterMs: random.pick([0.3, 0.3, 3, 30]),
    },
  }
}

export function describePlan(plan: FaultPlan): string {
  return `faults: ${plan.enabledFaultKinds.join(' ')}; one every ${plan.meanFaultIntervalMs} ms for ${plan.meanDurationChoicesMs.join(' or ')} ms, ${plan.maxConcurrentFaults} at once`
}

/** Starts and ends faults according to a plan, until `stop` is called. */
export class FaultInjector {
  private readonly cluster: Cluster
  private readonly plan: FaultPlan
  private readonly random: Random
  private readonly weightedFaultKinds: readonly Fault[]
  private activeFaultCount = 0
  private stopped = false
  private readonly diskCopyFaults: DiskCopyFaults | null
  /** True while a copied-disk fault is running, during which no other fault may start. */
  private isDiskCopyFaultActive = false
  /** Time at which the last disk was lost. */
  private lastDiskLossAtMs = Number.NEGATIVE_INFINITY
  /** Number of faults started. */
  startedFaultCount = 0

  constructor(cluster: Cluster, plan: FaultPlan, random: Random) {
    this.cluster = cluster
    this.plan = plan
    this.random = random
    this.weightedFaultKinds = plan.enabledFaultKinds.flatMap((kind) =>
      new Array<Fault>(FAULT_WEIGHTS[kind]).fill(kind),
    )
    this.diskCopyFaults = plan.enabledFaultKinds.some((k) => k === 'rollBack' || k === 'duplicate')
      ? new DiskCopyFaults({
          cluster,
          random,
          isFaultFree: () => this.activeFaultCount === 0,
          isFaultInjectionStopped: () => this.stopped,
          canAffordToLoseNode: (number) => this.canLoseDisk(number),
        })
      : null
    this.setNetworkConditions(plan.networkConditions)
    this.scheduleNextFault()
  }

  /** Stops injecting faults. Active ones remain until the caller calls `Cluster.clearAllFaults`. */
  stop(): void {
    this.stopped = true
  }

  private scheduleNextFault(): void {
    this.cluster.clock.after(this.random.exponential(this.plan.meanFaultIntervalMs), () => {
      if (this.stopped) return
      if (this.activeFaultCount < this.plan.maxConcurrentFaults && !this.isDiskCopyFaultActive)
        this.startFaultAndScheduleEnd(this.random.pick(this.weightedFaultKinds))
      this.scheduleNextFault()
    })
  }

  private startFaultAndScheduleEnd(kind: Fault): void {
    if (kind === 'restore') this.cluster.backupRestores.requestRestore()
    const end =
      kind === 'restore'
        ? null
        : kind === 'rollBack' || kind === 'duplicate'
          ? this.startDiskCopyFault(kind)
          : this.startFault(kind)
    this.startedFaultCount++
    if (end === null) return
    this.activeFaultCount++
    // Isolate the leader long enough for another to be elected while it still considers itself the leader.
    const leaderReplaced = kind === 'isolateLeader' && this.random.chance(0.5)
    const isLongFreeze = kind === 'pause' && this.random.chance(0.5)
    const durationMs = isLongFreeze
      ? this.random.between(...LONG_FREEZE_RANGE_MS)
      : leaderReplaced
        ? ISOLATION_TO_REPLACE_LEADER_MS + this.random.below(ISOLATION_TO_REPLACE_LEADER_MS)
        : this.randomFaultDurationMs()
    // These faults have two phases, so they must last until the second.
    const phasedDurationsMs: Partial<Record<Fault, number>> = {
      doubleElection: DOUBLE_ELECTION_FAULT_DURATION_MS,
      earlyVote: 2 * EARLY_VOTE_FAULT_PHASE_GAP_MS + durationMs,
      grow: DOUBLE_ELECTION_FAULT_DURATION_MS,
      lateFrames: LATE_FRAMES_DURATION_MS,
    }
    this.cluster.clock.after(phasedDurationsMs[kind] ?? durationMs, () => {
      this.activeFaultCount--
      if (!this.stopped) end()
    })
  }

  private randomFaultDurationMs(): number {
    return this.random.exponential(this.random.pick(this.plan.meanDurationChoicesMs))
  }

  /** Starts a fault. Returns the function that ends it, or null if none is needed. */
  private startFault(kind: Exclude<Fault, 'rollBack' | 'duplicate' | 'restore'>): (() => void) | null {
    const { cluster, random } = this
    const living = cluster.survivingOriginalNodeNumbers()
    const one = random.pick(living)
    const leader = cluster.leaderNodeNumber() === 0 ? one : cluster.leaderNodeNumber()
    switch (kind) {
      case 'kill':
        return this.crashNodes([one], 'process')
      case 'restart':
        cluster.stopGracefully(random.chance(0.5) ? leader : one)
        return null
      case 'powerCut':
        return this.crashNodes([one], 'power')
      case 'killLeader':
        return this.crashNodes([leader], random.pick(['process', 'power']))
      case 'powerCutAll':
        return this.crashNodes(living, 'power')
      case 'pause':
        cluster.pauseNode(one)
        return () => cluster.resumeNode(one)
      case 'isolate':
        return this.isolateNodes([one])
      case 'isolateLeader':
        return this.isolateNodes([leader])
      case 'partition':
        return this.isolateNodes(random.shuffle([...living]).slice(0, 1 + random.below(living.length - 1)))
      case 'oneWay':
        return this.cutLinksInOneDirection(random.chance(0.5) ? leader : one)
      case 'stallLink':
        return this.stallLink(one)
      case 'storm':
        return this.startHeavyPacketLoss()
      case 'slowDisk':
        cluster.setDiskSlowdown(one, random.pick([10, 50, 200]))
        return () => cluster.setDiskSlowdown(one, 1)
      case 'fullDisk':
        return this.injectDiskFault(one, 'full')
      case 'failingDisk':
        return this.injectDiskFault(one, 'fails')
      case 'failingDiskWithWrite':
        return this.injectDiskFault(one, 'fails-but-lands')
      case 'jumpClock':
        cluster.jumpClock(one, random.below(MAX_CLOCK_JUMP_MS))
        return null
      case 'loseDisk':
        return this.loseDisk(one)
      case 'transfer':
        cluster.requestMembershipChange({ kind: 'transfer', to: '' })
        return null
      case 'members':
        this.requestRandomMembershipChange()
        return null
      case 'earlyVote':
        return this.provokeVoteAfterRestart(leader)
      case 'lateFrames':
        return delayFramesOfElection(cluster, random, leader)
      case 'doubleElection':
        return this.provokeDoubleElection(leader)
      case 'grow':
        cluster.raiseMemory()
        return this.startFaultWhen(
          () => cluster.nodes.some(({ member }) => member?.isProposingGrowth),
          () => (random.chance(0.5) ? this.crashNodes([one], 'power') : this.forceLeaderChange()),
          10 * MAX_FAULT_CONDITION_POLLS,
        )
      case 'interrupt':
        return this.startFaultWhen(
          () => cluster.countPendingCommits() > 0,
          () => this.forceLeaderChange(),
        )
      case 'midChange':
        return this.disruptMembershipChange()
    }
  }

  /** Requests a membership change, and cuts the power or replaces the leader during joint consensus. */
  private disruptMembershipChange(): (() => void) | null {
    const { cluster, random } = this
    this.requestRandomMembershipChange()
    return this.startFaultWhen(
      () =>
        cluster.leaderNodeNumber() !== 0 &&
        cluster.node(cluster.leaderNodeNumber()).member!.isInJointConfiguration,
      () =>
        random.chance(0.3)
          ? this.crashNodes(cluster.survivingOriginalNodeNumbers(), 'power')
          : this.forceLeaderChange(),
    )
  }

  private startDiskCopyFault(kind: 'rollBack' | 'duplicate'): null {
    const { cluster, diskCopyFaults, random } = this
    const leader = cluster.leaderNodeNumber()
    const one =
      leader !== 0 && random.chance(0.3) ? leader : random.pick(cluster.survivingOriginalNodeNumbers())
    const { name } = cluster.node(one)
    this.isDiskCopyFaultActive = true
    cluster.postponeUpgrades = true
    const over = (): void => {
      this.isDiskCopyFaultActive = false
      cluster.postponeUpgrades = false
    }
    if (kind === 'duplicate') diskCopyFaults!.startDuplicateOfMember(one, over)
    else
      diskCopyFaults!.restartFromOlderDiskCopy(one, () => {
        over()
        if (!cluster.node(one).isPermanentlyGone) return
        this.lastDiskLossAtMs = cluster.clock.now()
        if (random.chance(0.8)) this.replaceMember(name)
      })
    return null
  }

  /** Starts a replacement for a lost replica after a short delay. */
  private replaceMember(name: string): void {
    const { cluster, random } = this
    cluster.clock.after(500 + random.below(4000), () => {
      if (!this.stopped) cluster.startJoiningReplica(name)
    })
  }

  /**
   * Isolates the leader, then isolates its successor as soon as that is elected. The other voters restart and
   * rejoin the first leader.
   */
  private provokeDoubleElection(leader: number): () => void {
    const { cluster } = this
    const heal = this.isolateNodes([leader])
    let healed = false
    const end = this.startFaultWhen(
      () => cluster.nodes.some((s) => s.nodeNumber !== leader && s.member?.hasRaftLeaderRole === true),
      () => {
        const next = cluster.nodes.find(
          (s) => s.nodeNumber !== leader && s.member?.hasRaftLeaderRole === true,
        )!.nodeNumber
        const healNext = this.isolateNodes([next])
        heal()
        healed = true
        for (const number of cluster
          .survivingOriginalNodeNumbers()
          .filter((n) => n !== leader && n !== next)) {
          cluster.crashNode(number, 'process')
          cluster.startNode(number)
        }
        cluster.cutLink(leader, next)
        cluster.cutLink(next, leader)
        return healNext
      },
      10 * MAX_FAULT_CONDITION_POLLS,
    )
    return () => {
      if (!healed) heal()
      end()
    }
  }

  /** Forces a leader change, by a transfer, a partition or a crash. */
  private forceLeaderChange(): () => void {
    const { cluster, random } = this
    const leader = cluster.leaderNodeNumber()
    if (leader === 0) return () => {}
    switch (random.below(4)) {
      case 0:
        cluster.requestMembershipChange({ kind: 'transfer', to: '' })
        return () => {}
      case 1:
        return this.isolateNodes([leader])
      default:
        return this.crashNodes([leader], random.pick(['process', 'power']))
    }
  }

  /**
   * Polls until the condition holds, then calls `act`. Returns a function that cancels the polling and undoes
   * `act`.
   */
  private startFaultWhen(
    condition: () => boolean,
    act: () => () => void,
    polls = MAX_FAULT_CONDITION_POLLS,
  ): () => void {
    let end = (): void => {}
    let over = false
    const poll = (left: number): void => {
      if (this.stopped || over) return
      if (condition()) end = act()
      else if (left > 0) this.cluster.clock.after(FAULT_CONDITION_POLL_INTERVAL_MS, () => poll(left - 1))
    }
    poll(polls)
    return () => {
      over = true
      end()
    }
  }

  private crashNodes(members: readonly number[], how: 'process' | 'power'): () => void {
    for (const number of members) this.cluster.crashNode(number, how)
    return () => {
      for (const number of members) this.cluster.startNode(number)
    }
  }

  /** Partitions `some` from all other nodes, in both directions. */
  private isolateNodes(some: readonly number[]): () => void {
    const { cluster } = this
    const rest = cluster.nodes.map((s) => s.nodeNumber).filter((n) => !some.includes(n))
    const links = some.flatMap((a) =>
      rest.flatMap((b) => [
        [a, b],
        [b, a],
      ]),
    ) as [number, number][]
    for (const [a, b] of links) cluster.cutLink(a, b)
    return () => {
      for (const [a, b] of links) cluster.restoreLink(a, b)
    }
  }

  /** Cuts a node's links in one direction, to or from either all other nodes or a single one. */
  private cutLinksInOneDirection(one: number): () => void {
    const { cluster, random } = this
    const others = cluster.nodes.map((s) => s.nodeNumber).filter((n) => n !== one)
    const targets = random.chance(0.5) ? others : [random.pick(others)]
    const links = (random.chance(0.5) ? targets.map((n) => [one, n]) : targets.map((n) => [n, one])) as [
      number,
      number,
    ][]
    for (const [a, b] of links) cluster.cutLink(a, b)
    return () => {
      for (const [a, b] of links) cluster.restoreLink(a, b)
    }
  }

  /**
   * Tests that restarted members wait before they vote. It first cuts some members off from the leader, so
   * that they become candidates. It then cuts off and restarts the others while the leader still holds its
   * lease.
   */
  private provokeVoteAfterRestart(leader: number): () => void {
    const { cluster, random } = this
    const others = random.shuffle(cluster.survivingOriginalNodeNumbers().filter((n) => n !== leader))
    const voters = others.slice(0, Math.floor(cluster.nodes.length / 2))
    const candidates = others.slice(voters.length)
    const ends = [this.cutLinksBetween(leader, candidates)]
    cluster.clock.after(EARLY_VOTE_FAULT_PHASE_GAP_MS + random.below(EARLY_VOTE_FAULT_PHASE_GAP_MS), () => {
      if (this.stopped) return
      ends.push(this.cutLinksBetween(leader, voters))
      for (const number of voters) {
        cluster.crashNode(number, 'process')
        cluster.startNode(number)
      }
    })
    return () => {
      for (const end of ends) end()
    }
  }

  private cutLinksBetween(one: number, others: readonly number[]): () => void {
    const { cluster } = this
    for (const n of others) {
      cluster.cutLink(one, n)
      cluster.cutLink(n, one)
    }
    return () => {
      for (const n of others) {
        cluster.restoreLink(one, n)
        cluster.restoreLink(n, one)
      }
    }
  }

  private stallLink(one: number): null {
    const { cluster, random } = this
    for (const { nodeNumber } of cluster.nodes)
      if (nodeNumber !== one && random.chance(0.7)) {
        const ms = Math.ceil(this.randomFaultDurationMs())
        if (random.chance(0.5)) cluster.stallLink(one, nodeNumber, ms)
        else cluster.stallLink(nodeNumber, one, ms)
        // Count the stalled link as an active fault until the stall ends on its own.
        this.activeFaultCount++
        cluster.clock.after(ms, () => this.activeFaultCount--)
      }
    return null
  }

  private startHeavyPacketLoss(): () => void {
    const { random } = this
    this.setNetworkConditions({
      loss: random.pick([0.1, 0.3, 0.6]),
      repeat: random.pick([0, 0.3]),
      reorder: random.pick([0, 0.5]),
      jitterMs: random.pick([1, 20, 200]),
    })
    return () => this.setNetworkConditions(this.plan.networkConditions)
  }

  private setNetworkConditions({ loss, repeat, reorder, jitterMs }: FaultPlan['networkConditions']): void {
    const { cluster } = this
    cluster.connections.network.conditions = { delayMs: 0.2, jitterMs, loss, repeat, reorder }
    cluster.trace.recordEvent(0, 'networkConditions', 100 * loss, 100 * repeat, 100 * reorder, jitterMs)
  }

  private injectDiskFault(one: number, fault: 'full' | 'fails' | 'fails-but-lands'): (() => void) | null {
    if (this.cluster.leaderNodeNumber() === 0) return null
    this.cluster.setDiskFault(one, fault)
    return () => this.cluster.setDiskFault(one, 'none')
  }

  /**
   * Destroys a node's disk if the cluster can afford it, and usually starts a replacement. A majority must
   * remain of both halves of a joint configuration, and of all members, because a lost learner may be
   * promoted before its loss is noticed.
   */
  private loseDisk(one: number): null {
    const { cluster, random } = this
    if (!this.canLoseDisk(one)) return null
    cluster.destroyNodeDisk(one)
    this.lastDiskLossAtMs = cluster.clock.now()
    if (random.chance(0.8)) this.replaceMember(cluster.node(one).name)
    return null
  }

  /** Returns true if the cluster keeps a majority without this node. */
  private canLoseDisk(one: number): boolean {
    const { cluster } = this
    const leader = cluster.leaderNodeNumber()
    if (leader === 0) return false
    const { voterNodesPerJointConfigHalf, memberNodeNumbers, hasAppliedWholeLog } =
      cluster.node(leader).member!
    // Do not lose a disk while the leader has unapplied entries: one of them may remove another member.
    if (!hasAppliedWholeLog) return false
    const isLeft = (n: number): boolean => n !== one && !cluster.node(n).isPermanentlyGone
    return ![...voterNodesPerJointConfigHalf, memberNodeNumbers].some(
      (all) => 2 * all.filter(isLeft).length <= all.length,
    )
  }

  /**
   * Requests a random membership change. Demotions and removals wait until a disk loss has been noticed,
   * because too few voters might remain.
   */
  private requestRandomMembershipChange(): void {
    const { cluster, random } = this
    const names = random.shuffle(cluster.memberNodeNumbers().map((n) => cluster.node(n).name))
    const what = random.below(4)
    if (
      (what === 0 || what === 2) &&
      cluster.clock.now() < this.lastDiskLossAtMs + MAX_MEMBER_LOSS_DETECTION_MS
    )
      return
    switch (what) {
      case 0:
        cluster.requestMembershipChange({ kind: 'demote', target: names.slice(0, 2) })
        break
      case 1:
        cluster.requestMembershipChange({ kind: 'promote', target: names.slice(0, 2) })
        break
      case 2:
        cluster.requestMembershipChange({ kind: 'remove', target: names[0]! })
        break
      default:
        cluster.startJoiningReplica(`x${cluster.nodes.length}`)
    }
  }
}
