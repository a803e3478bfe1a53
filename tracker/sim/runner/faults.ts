// Fault injection for the simulator. The seed determines which faults occur, when and for how long. Each run
// enables a different subset, so that rare combinations are covered. Faults stay within Skep's guarantees: a
// lost disk never leaves less than a majority.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'
import { DiskCopyFaults } from './copies.ts'

/** The kinds of fault, with their relative weights. */
const FAULTS = {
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
  interrupt: 3,
  midChange: 3,
  doubleElection: 2,
  restore: 2,
  rollBack: 2,
  duplicate: 2,
} as const
export type Fault = keyof typeof FAULTS
export const FAULT_KINDS = Object.keys(FAULTS) as Fault[]

export type FaultPlan = {
  readonly kinds: readonly Fault[]
  /** Mean interval between the starts of two faults. */
  readonly intervalMs: number
  /** Mean fault durations in milliseconds. Each fault picks one at random. */
  readonly durationsMs: readonly number[]
  /** Maximum number of concurrent faults. */
  readonly maxConcurrent: number
  readonly networkConditions: { loss: number; repeat: number; reorder: number; jitterMs: number }
}

/**
 * Maximum forward clock jump. It is less than a tick, because a larger one could let a member vote before
 * another's lease ends.
 */
const MAX_CLOCK_JUMP_MS = 90

/** Polling interval and maximum number of polls when waiting for a trigger condition. */
const POLL_MS = 0.2
const MAX_POLLS = 5000

/** Time for which a lost member may go unnoticed, on any member's clock. */
const LOSS_DETECTION_MS = 4000
/**
 * Minimum time for which a leader is isolated so that it gets replaced. It is longer than an election
 * timeout.
 */
const LEADER_REPLACEMENT_MS = 2400
/**
 * Duration of the `doubleElection` fault: long enough for two elections, and for the wait between them during
 * which restarted members do not vote.
 */
const DOUBLE_ELECTION_MS = 6500

/**
 * Minimum delay between the two phases of the `earlyVote` fault. It lies between half an election timeout and
 * a whole one.
 */
const EARLY_VOTE_MS = 1000

/**
 * Draws a run's fault plan. It enables a random subset of faults, because mixing all of them hides some bugs.
 * `only`, if set, fixes the subset.
 */
export const drawPlan = (random: Random, only: readonly Fault[] | null): FaultPlan => {
  const drawn = FAULT_KINDS.filter(() => random.chance(0.4))
  return {
    kinds: only ?? (drawn.length === 0 ? [random.pick(FAULT_KINDS)] : drawn),
    intervalMs: random.pick([500, 1000, 2500]),
    durationsMs: random.pick([[300], [1500], [4000], [300, 4000]]),
    maxConcurrent: random.pick([1, 2, 2, 3]),
    networkConditions: {
      loss: random.pick([0, 0, 0.01, 0.05, 0.2]),
      repeat: random.pick([0, 0.02, 0.2]),
      reorder: random.pick([0, 0.1, 1]),
      jitterMs: random.pick([0.3, 0.3, 3, 30]),
    },
  }
}

export const describePlan = (plan: FaultPlan): string =>
  `faults: ${plan.kinds.join(' ')}; one every ${plan.intervalMs} ms for ${plan.durationsMs.join(' or ')} ms, ${plan.maxConcurrent} at once`

/** Starts and ends faults according to a plan, until `stop` is called. */
export class Faults {
  private readonly cluster: Cluster
  private readonly plan: FaultPlan
  private readonly random: Random
  private readonly weightedFaultKinds: readonly Fault[]
  private activeFaultCount = 0
  private stopped = false
  private readonly copies: DiskCopyFaults | null
  /** True while a copied-disk fault is running, during which no other fault may start. */
  private exclusiveFaultActive = false
  /** Time at which the last disk was lost. */
  private lastDiskLossAtMs = Number.NEGATIVE_INFINITY
  /** Number of faults started. */
  startedCount = 0

  constructor(cluster: Cluster, plan: FaultPlan, random: Random) {
    this.cluster = cluster
    this.plan = plan
    this.random = random
    this.weightedFaultKinds = plan.kinds.flatMap((kind) => new Array<Fault>(FAULTS[kind]).fill(kind))
    this.copies = plan.kinds.some((k) => k === 'rollBack' || k === 'duplicate')
      ? new DiskCopyFaults({
          cluster,
          random,
          isFaultFree: () => this.activeFaultCount === 0,
          stopped: () => this.stopped,
          canLose: (number) => this.canLoseDisk(number),
        })
      : null
    this.setNetworkConditions(plan.networkConditions)
    this.scheduleNextFault()
  }

  /** Stops injecting faults. Active ones remain until the caller calls `Cluster.heal`. */
  stop(): void {
    this.stopped = true
  }

  private scheduleNextFault(): void {
    this.cluster.clock.after(this.random.exponential(this.plan.intervalMs), () => {
      if (this.stopped) return
      if (this.activeFaultCount < this.plan.maxConcurrent && !this.exclusiveFaultActive)
        this.begin(this.random.pick(this.weightedFaultKinds))
      this.scheduleNextFault()
    })
  }

  private begin(kind: Fault): void {
    if (kind === 'restore') this.cluster.restores.request()
    const end =
      kind === 'restore'
        ? null
        : kind === 'rollBack' || kind === 'duplicate'
          ? this.startDiskCopyFault(kind)
          : this.startFault(kind)
    this.startedCount++
    if (end === null) return
    this.activeFaultCount++
    // Isolate the leader long enough for another to be elected while it still considers itself the leader.
    const leaderReplaced = kind === 'isolateLeader' && this.random.chance(0.5)
    const durationMs = leaderReplaced
      ? LEADER_REPLACEMENT_MS + this.random.below(LEADER_REPLACEMENT_MS)
      : this.drawDuration()
    // Two-phase faults must last long enough for their second phase to be undone too.
    const ms =
      kind === 'doubleElection'
        ? DOUBLE_ELECTION_MS
        : kind === 'earlyVote'
          ? 2 * EARLY_VOTE_MS + durationMs
          : durationMs
    this.cluster.clock.after(ms, () => {
      this.activeFaultCount--
      if (!this.stopped) end()
    })
  }

  private drawDuration(): number {
    return this.random.exponential(this.random.pick(this.plan.durationsMs))
  }

  /** Starts a fault. Returns the function that ends it, or null if none is needed. */
  private startFault(kind: Exclude<Fault, 'rollBack' | 'duplicate' | 'restore'>): (() => void) | null {
    const { cluster, random } = this
    const living = cluster.nodesWithDisk()
    const one = random.pick(living)
    const leader = cluster.leader() === 0 ? one : cluster.leader()
    switch (kind) {
      case 'kill':
        return this.crash([one], 'process')
      case 'restart':
        cluster.stopGracefully(random.chance(0.5) ? leader : one)
        return null
      case 'powerCut':
        return this.crash([one], 'power')
      case 'killLeader':
        return this.crash([leader], random.pick(['process', 'power']))
      case 'powerCutAll':
        return this.crash(living, 'power')
      case 'pause':
        cluster.pause(one)
        return () => cluster.resume(one)
      case 'isolate':
        return this.partitionOff([one])
      case 'isolateLeader':
        return this.partitionOff([leader])
      case 'partition':
        return this.partitionOff(random.shuffle([...living]).slice(0, 1 + random.below(living.length - 1)))
      case 'oneWay':
        return this.cutOneWay(random.chance(0.5) ? leader : one)
      case 'stallLink':
        return this.stallLink(one)
      case 'storm':
        return this.startNetworkStorm()
      case 'slowDisk':
        cluster.setDiskSpeed(one, random.pick([10, 50, 200]))
        return () => cluster.setDiskSpeed(one, 1)
      case 'fullDisk':
        return this.breakDisk(one, 'full')
      case 'failingDisk':
        return this.breakDisk(one, 'fails')
      case 'failingDiskWithWrite':
        return this.breakDisk(one, 'fails-but-lands')
      case 'jumpClock':
        cluster.jumpClock(one, random.below(MAX_CLOCK_JUMP_MS))
        return null
      case 'loseDisk':
        return this.loseDisk(one)
      case 'transfer':
        cluster.requestMembershipChange({ kind: 'transfer', to: '' })
        return null
      case 'members':
        this.changeMembers()
        return null
      case 'earlyVote':
        return this.provokeEarlyVote(leader)
      case 'doubleElection':
        return this.provokeDoubleElection(leader)
      case 'interrupt':
        return this.pollUntil(
          () => cluster.pendingCommits() > 0,
          () => this.forceLeaderChange(),
        )
      case 'midChange':
        this.changeMembers()
        return this.pollUntil(
          () => cluster.leader() !== 0 && cluster.node(cluster.leader()).member!.joint,
          () =>
            random.chance(0.3) ? this.crash(cluster.nodesWithDisk(), 'power') : this.forceLeaderChange(),
        )
    }
  }

  private startDiskCopyFault(kind: 'rollBack' | 'duplicate'): null {
    const { cluster, copies, random } = this
    const leader = cluster.leader()
    const one = leader !== 0 && random.chance(0.3) ? leader : random.pick(cluster.nodesWithDisk())
    const { name } = cluster.node(one)
    this.exclusiveFaultActive = true
    cluster.postponeUpgrades = true
    const over = (): void => {
      this.exclusiveFaultActive = false
      cluster.postponeUpgrades = false
    }
    if (kind === 'duplicate') copies!.duplicate(one, over)
    else
      copies!.rollBack(one, () => {
        over()
        if (!cluster.node(one).lost) return
        this.lastDiskLossAtMs = cluster.clock.now()
        if (random.chance(0.8)) this.replaceMember(name)
      })
    return null
  }

  /** Starts a replacement for a lost replica after a short delay. */
  private replaceMember(name: string): void {
    const { cluster, random } = this
    cluster.clock.after(500 + random.below(4000), () => {
      if (!this.stopped) cluster.join(name)
    })
  }

  /**
   * Isolates the leader, then isolates its successor as soon as that is elected. The other voters restart and
   * rejoin the first leader.
   */
  private provokeDoubleElection(leader: number): () => void {
    const { cluster } = this
    const heal = this.partitionOff([leader])
    let healed = false
    const end = this.pollUntil(
      () => cluster.nodes.some((s) => s.number !== leader && s.member?.elected === true),
      () => {
        const next = cluster.nodes.find((s) => s.number !== leader && s.member?.elected === true)!.number
        const healNext = this.partitionOff([next])
        heal()
        healed = true
        for (const number of cluster.nodesWithDisk().filter((n) => n !== leader && n !== next)) {
          cluster.crash(number, 'process')
          cluster.start(number)
        }
        cluster.cutLink(leader, next)
        cluster.cutLink(next, leader)
        return healNext
      },
      10 * MAX_POLLS,
    )
    return () => {
      if (!healed) heal()
      end()
    }
  }

  /** Forces a leader change, by a transfer, a partition or a crash. */
  private forceLeaderChange(): () => void {
    const { cluster, random } = this
    const leader = cluster.leader()
    if (leader === 0) return () => {}
    switch (random.below(4)) {
      case 0:
        cluster.requestMembershipChange({ kind: 'transfer', to: '' })
        return () => {}
      case 1:
        return this.partitionOff([leader])
      default:
        return this.crash([leader], random.pick(['process', 'power']))
    }
  }

  /**
   * Polls until the condition holds, then calls `act`. Returns a function that cancels the polling and undoes
   * `act`.
   */
  private pollUntil(condition: () => boolean, act: () => () => void, polls = MAX_POLLS): () => void {
    let end = (): void => {}
    let over = false
    const poll = (left: number): void => {
      if (this.stopped || over) return
      if (condition()) end = act()
      else if (left > 0) this.cluster.clock.after(POLL_MS, () => poll(left - 1))
    }
    poll(polls)
    return () => {
      over = true
      end()
    }
  }

  private crash(members: readonly number[], how: 'process' | 'power'): () => void {
    for (const number of members) this.cluster.crash(number, how)
    return () => {
      for (const number of members) this.cluster.start(number)
    }
  }

  /** Partitions `some` from all other nodes, in both directions. */
  private partitionOff(some: readonly number[]): () => void {
    const { cluster } = this
    const rest = cluster.nodes.map((s) => s.number).filter((n) => !some.includes(n))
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
  private cutOneWay(one: number): () => void {
    const { cluster, random } = this
    const others = cluster.nodes.map((s) => s.number).filter((n) => n !== one)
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
  private provokeEarlyVote(leader: number): () => void {
    const { cluster, random } = this
    const others = random.shuffle(cluster.nodesWithDisk().filter((n) => n !== leader))
    const voters = others.slice(0, Math.floor(cluster.nodes.length / 2))
    const candidates = others.slice(voters.length)
    const ends = [this.separateFrom(leader, candidates)]
    cluster.clock.after(EARLY_VOTE_MS + random.below(EARLY_VOTE_MS), () => {
      if (this.stopped) return
      ends.push(this.separateFrom(leader, voters))
      for (const number of voters) {
        cluster.crash(number, 'process')
        cluster.start(number)
      }
    })
    return () => {
      for (const end of ends) end()
    }
  }

  private separateFrom(one: number, others: readonly number[]): () => void {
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
    for (const { number } of cluster.nodes)
      if (number !== one && random.chance(0.7)) {
        const ms = Math.ceil(this.drawDuration())
        if (random.chance(0.5)) cluster.stallLink(one, number, ms)
        else cluster.stallLink(number, one, ms)
        // Count the stalled link as an active fault until the stall ends on its own.
        this.activeFaultCount++
        cluster.clock.after(ms, () => this.activeFaultCount--)
      }
    return null
  }

  private startNetworkStorm(): () => void {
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
    cluster.trace.note(0, 'networkConditions', 100 * loss, 100 * repeat, 100 * reorder, jitterMs)
  }

  private breakDisk(one: number, fault: 'full' | 'fails' | 'fails-but-lands'): (() => void) | null {
    if (this.cluster.leader() === 0) return null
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
    cluster.loseDisk(one)
    this.lastDiskLossAtMs = cluster.clock.now()
    if (random.chance(0.8)) this.replaceMember(cluster.node(one).name)
    return null
  }

  /** Returns true if the cluster keeps a majority without this node. */
  private canLoseDisk(one: number): boolean {
    const { cluster } = this
    const leader = cluster.leader()
    if (leader === 0) return false
    const { voterSets, others, isFullyApplied } = cluster.node(leader).member!
    // An unapplied entry may be removing a member, which would leave fewer.
    if (!isFullyApplied) return false
    const isLeft = (n: number): boolean => n !== one && !cluster.node(n).lost
    return ![...voterSets, others].some((all) => 2 * all.filter(isLeft).length <= all.length)
  }

  /**
   * Requests a random membership change. Demotions and removals wait until a disk loss has been noticed,
   * because too few voters might remain.
   */
  private changeMembers(): void {
    const { cluster, random } = this
    const names = random.shuffle(cluster.memberNodeNumbers().map((n) => cluster.node(n).name))
    const what = random.below(4)
    if ((what === 0 || what === 2) && cluster.clock.now() < this.lastDiskLossAtMs + LOSS_DETECTION_MS) return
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
        cluster.join(`x${cluster.nodes.length}`)
    }
  }
}
