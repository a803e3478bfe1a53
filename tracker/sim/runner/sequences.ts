// The simulator's sequences mode. Faults follow each other without a pause, overlap, and move from all
// members to one or from one member to the next. Whatever came before, a healthy majority must serve within
// 10 s, and every healthy member within 90 s (docs/concepts/consistency.md#failover).

import { Random } from '@skep/testing/sim/random.ts'
import { type MemberFault, MemberFaults, randomSyncMs, repeat } from './member-faults.ts'
import { MAX_JOIN_GAP_MS, Scenario } from './scenario.ts'

/** Maximum time without a successful join at one healthy member, in the first fault and in later ones. */
const [MAX_FIRST_MEMBER_GAP_MS, MAX_MEMBER_GAP_MS] = [20_000, 90_000]
const STEP_COUNT_RANGE = [3, 7] as const
const MAX_OVERLAP_MS = 3000
/** A member counts as served again after a join within this time. */
const RECENT_JOIN_MS = 1000

/** A kind of fault that any member can get. */
export type FaultKind = (faults: MemberFaults) => MemberFault

export class SequenceScenario extends Scenario {
  /** The faulty members, each with the function that ends its fault. */
  private readonly endsByNode = new Map<number, () => void>()
  /** When a fault last began or ended, so that another majority may have become the healthy one. */
  private changedAtMs = 0
  private startedFaultCount = 0
  private lastLeader = 0

  /** Runs a random sequence of faults on a cluster that has a leader. */
  async runRandomSequence(): Promise<void> {
    const { random } = this
    await this.begin()
    let kind = this.randomKind()
    for (let steps = random.between(...STEP_COUNT_RANGE); steps > 0; steps--) {
      if (random.chance(0.4)) kind = this.randomKind()
      const step = random.pick(['all', 'all', 'leader', 'leader', 'leader', 'member', 'link', 'link'])
      if (step === 'all') await this.faultAll(kind, Math.round(3000 * 20 ** random.nextFraction()))
      if (step === 'all' || step === 'leader') await this.faultOne(this.leader, kind)
      if (step === 'member') await this.faultOne(random.pick(this.nodes), kind)
      if (step === 'link') await this.faultLinkToLeader()
    }
    await this.runUntilServed()
    this.endFaults()
  }

  /** Gives each member a client that keeps joining there. */
  async begin(): Promise<void> {
    this.cluster.makeClientNetworkLossless()
    for (const [i, client] of this.cluster.clients.entries()) client.joinRepeatedlyAt(i + 1)
    await this.runCheckingBounds(this.random.between(3000, 15_000))
  }

  get nodes(): number[] {
    return this.cluster.survivingOriginalNodeNumbers()
  }

  /** The leader, or the last one while there is none. */
  get leader(): number {
    this.lastLeader = this.cluster.leaderNodeNumber() || this.lastLeader
    return this.lastLeader
  }

  /** Ends the earlier faults, and gives every member the same one for `ms`. */
  async faultAll(kind: FaultKind, ms: number): Promise<void> {
    this.endFaults()
    for (const node of this.nodes) this.startFault(node, kind)
    await this.runCheckingBounds(ms)
  }

  startFault(node: number, kind: FaultKind): void {
    const { description, start } = kind(new MemberFaults(this.cluster, this.random, node))
    this.endFaults([node])
    this.faultDescriptions.push(`at ${Math.round(this.cluster.clock.now())} ms m${node} ${description}`)
    this.endsByNode.set(node, start())
    this.startedFaultCount++
  }

  endFaults(nodes: readonly number[] = this.nodes): void {
    for (const node of nodes) {
      this.endsByNode.get(node)?.()
      this.endsByNode.delete(node)
    }
    this.changedAtMs = this.cluster.clock.now()
  }

  /** Runs for at least `minMs`, and until joins succeed at all healthy members. */
  async runUntilServed(minMs = MAX_JOIN_GAP_MS / 2): Promise<void> {
    await this.runCheckingBounds(minMs)
    await this.runCheckingBounds(Number.POSITIVE_INFINITY, () =>
      this.healthyNodes.every((node) => this.msSinceJoinAt(node) < RECENT_JOIN_MS),
    )
  }

  /** Runs for `ms` or until `isDone`, and checks the gaps between joins while a majority is healthy. */
  runCheckingBounds(ms: number, isDone?: () => boolean): Promise<void> {
    return this.runChecking(ms, () => this.checkBounds(), isDone)
  }

  /** Moves the fault to `node`. It lasts until the leader is replaced, or until all others are served. */
  private async faultOne(node: number, kind: FaultKind): Promise<void> {
    const { random, leader } = this
    const earlier = [...this.endsByNode.keys()].filter((other) => other !== node)
    // Five members can keep one of the earlier faults.
    if (this.nodes.length > 3 && random.chance(0.3)) earlier.pop()
    const overlaps = earlier.length > 0 && random.chance(0.3)
    if (!overlaps) this.endFaults(earlier)
    this.startFault(node, random.chance(0.15) ? this.intermittent(kind) : kind)
    if (overlaps) {
      await this.runCheckingBounds(random.below(MAX_OVERLAP_MS))
      this.endFaults(earlier)
    }
    if (random.chance(0.5)) return this.runUntilServed()
    await this.runCheckingBounds(MAX_JOIN_GAP_MS + RECENT_JOIN_MS, () => this.leader !== leader)
    await this.runCheckingBounds(random.pick([0, 1000]))
  }

  /** Gives the leader a fault of its link to one follower, which another leader could serve. */
  private async faultLinkToLeader(): Promise<void> {
    const { leader, random } = this
    const follower = random.pick(this.nodes.filter((node) => node !== leader))
    this.endFaults()
    this.startFault(leader, (faults) => faults.faultOfLinksTo([follower]))
    await this.runUntilServed()
  }

  private randomKind(): FaultKind {
    const { random, cluster } = this
    const [seed, delayMs, syncMs] = [random.nextUint32(), random.between(300, 1500), randomSyncMs(random)]
    const loss = random.pick([0.1, 0.25, 0.25, 0.4])
    const any: FaultKind = ({ node }) => new MemberFaults(cluster, new Random(seed), node).any(false)
    return random.pick<FaultKind>([
      (faults) => faults.delay(delayMs),
      (faults) => faults.packetLoss(loss),
      (faults) => faults.largePacketLoss(1400),
      (faults) => faults.slowDisk(syncMs),
      any,
      any,
      any,
    ])
  }

  private intermittent(kind: FaultKind): FaultKind {
    const rhythm = { onMs: this.random.between(1000, 4000), offMs: this.random.between(500, 4000) }
    return (faults) => {
      const { description, start } = kind(faults)
      return {
        description: `${description} for ${rhythm.onMs} of ${rhythm.onMs + rhythm.offMs} ms`,
        start: () => repeat(this.cluster, start, rhythm),
      }
    }
  }

  private get healthyNodes(): number[] {
    return this.nodes.filter((node) => !this.endsByNode.has(node))
  }

  private msSinceJoinAt(node: number): number {
    return this.cluster.clock.now() - this.cluster.clients[node - 1]!.lastJoinAtMs
  }

  private checkBounds(): void {
    const { nodes, healthyNodes, leader } = this
    const { clock, checkers } = this.cluster
    if (2 * healthyNodes.length <= nodes.length) return
    const gapAt = (node: number): number => Math.min(this.msSinceJoinAt(node), clock.now() - this.changedAtMs)
    const majorityGapMs = nodes.map(gapAt).sort((a, b) => a - b)[Math.floor(nodes.length / 2)]!
    this.longestJoinGapMs = Math.max(this.longestJoinGapMs, majorityGapMs)
    if (majorityGapMs > MAX_JOIN_GAP_MS)
      checkers.recordViolation(
        `no liveness: no majority has served for ${MAX_JOIN_GAP_MS} ms under m${leader}`,
      )
    const maxGapMs = this.startedFaultCount > 1 ? MAX_MEMBER_GAP_MS : MAX_FIRST_MEMBER_GAP_MS
    for (const node of healthyNodes)
      if (gapAt(node) > maxGapMs)
        checkers.recordViolation(`no liveness: no join succeeded at m${node} for ${maxGapMs} ms`)
  }
}
