// The simulator's liveness mode, after the one in TigerBeetle's simulator. A majority stays healthy and
// connected, while the other members get partial faults that last. Joins at that majority must keep
// succeeding, and the leadership must settle. Clearing the faults would hide every such failure, so the
// checks run before that.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'
import type { LinkFault } from '../connections.ts'
import { messageName } from '../env/trace.ts'

/** Maximum time without a successful join at a member of the healthy majority. */
const MAX_JOIN_GAP_MS = 10_000
/** Duration of the faults. It covers the first check for a preferred leader after a failover. */
const FAULT_DURATION_MS = 28_000
/** Duration of the faults that some runs begin with, whose traces must not prevent a later failover. */
const EARLIER_FAULT_DURATION_MS = 12_000
const HEALTHY_PERIOD_RANGE_MS = [3000, 6000] as const
/** Maximum number of elections per faulty member. One more is allowed for a preferred leader. */
const MAX_ELECTIONS_PER_FAULTY_MEMBER = 3
/** Time by which `--prefer-highest` has had its effect. */
const PREFERRED_LEADER_WAIT_MS = 10_000
/** With slower disks, most changes time out even if there is a leader. */
const MAX_SYNC_MS_FOR_ELECTION = 1000
/** A member with this sync time must give up the leadership in this time, and never get it back. */
const [MIN_UNFIT_SYNC_MS, MAX_HANDOVER_MS] = [300, 6000]
const CHECK_INTERVAL_MS = 100
const HUNG_SYNC_MS = 1e9
/** Messages that belong together because they share a connection or a purpose. */
const MESSAGE_GROUPS = [
  ['MsgApp', 'MsgAppResp', 'Batch', 'Notice'],
  ['MsgApp', 'Batch'],
  ['MsgHeartbeat', 'MsgHeartbeatResp', 'MsgTimeoutNow', 'Keepalive'],
  ['MsgVote', 'MsgVoteResp', 'MsgPreVote', 'MsgPreVoteResp'],
]
const MESSAGE_NAMES = [...new Set(MESSAGE_GROUPS.flat())]

type RunUntil = (done: () => boolean) => Promise<void>

export class LivenessScenario {
  /** The faults so far, for a failure report. */
  readonly faultDescriptions: string[] = []
  /** The longest time without a successful join at a healthy member. */
  longestJoinGapMs = 0
  private readonly cluster: Cluster
  private readonly random: Random
  private readonly runUntil: RunUntil
  private isFaultActive = false

  constructor(cluster: Cluster, random: Random, runUntil: RunUntil) {
    this.cluster = cluster
    this.random = random
    this.runUntil = runUntil
  }

  /** Runs the scenario on a cluster that has a leader. The caller clears the last faults. */
  async run(): Promise<void> {
    const { random } = this
    await this.runFor(random.between(...HEALTHY_PERIOD_RANGE_MS))
    if (random.chance(0.1)) return this.slowAllDisks()
    if (random.chance(0.3)) {
      await this.faultMinority(EARLIER_FAULT_DURATION_MS)
      if (this.cluster.checkers.firstViolation !== null) return
      this.cluster.clearAllFaults()
      await this.runFor(random.between(...HEALTHY_PERIOD_RANGE_MS))
    }
    await this.faultMinority(FAULT_DURATION_MS)
  }

  private async runFor(ms: number): Promise<void> {
    const { clock } = this.cluster
    const endMs = clock.now() + ms
    await this.runUntil(() => clock.nextDueMs() > endMs)
  }

  /** Calls `check` at short intervals for `ms`, or until there is a violation. */
  private async runChecking(ms: number, check: () => void): Promise<void> {
    const { clock, checkers } = this.cluster
    for (const endMs = clock.now() + ms; clock.now() < endMs && checkers.firstViolation === null; check()) {
      clock.after(CHECK_INTERVAL_MS, () => {})
      await this.runFor(CHECK_INTERVAL_MS)
    }
  }

  private get electionCount(): number {
    return this.cluster.trace.eventCountsByKind.get('elected') ?? 0
  }

  /** Checks that a leader whose disk is as slow as all others stays, and that it has a successor. */
  private async slowAllDisks(): Promise<void> {
    const { cluster } = this
    const syncMs = this.randomSyncMs()
    this.faultDescriptions.push(`all disks sync in ${syncMs} ms`)
    await this.runFor(PREFERRED_LEADER_WAIT_MS)
    const terms = (): string => cluster.nodes.map((node) => node.member?.term).join()
    const termsBefore = terms()
    for (const { nodeNumber } of cluster.nodes) cluster.setDiskSyncTime(nodeNumber, syncMs)
    const leader = cluster.node(cluster.leaderNodeNumber())
    await this.runChecking(FAULT_DURATION_MS, () => {
      if (!leader.member!.hasLease)
        cluster.checkers.recordViolation('flapping: the leader has lost its lease')
    })
    if (terms() !== termsBefore)
      cluster.checkers.recordViolation(`flapping: the terms went from ${termsBefore} to ${terms()}`)
    if (syncMs > MAX_SYNC_MS_FOR_ELECTION || cluster.checkers.firstViolation !== null) return
    cluster.crashNode(cluster.leaderNodeNumber(), 'power')
    await this.runFor(MAX_JOIN_GAP_MS)
    if (cluster.leaderNodeNumber() === 0)
      cluster.checkers.recordViolation(`no liveness: no leader ${MAX_JOIN_GAP_MS} ms after the last one died`)
  }

  private async faultMinority(durationMs: number): Promise<void> {
    const { cluster, random } = this
    const { clock, clients, checkers } = cluster
    const leader = cluster.leaderNodeNumber()
    const nodes = random.shuffle(cluster.survivingOriginalNodeNumbers())
    if (leader !== 0 && random.chance(0.8)) nodes.unshift(...nodes.splice(nodes.indexOf(leader), 1))
    const faulty = nodes.slice(0, nodes.length > 3 && random.chance(0.7) ? 2 : 1)
    // Some healthy members have no clients, and so cannot tell from their own changes that the leader fails.
    const probed = nodes.slice(faulty.length).slice(0, random.between(1, clients.length))
    const probes = clients.slice(0, probed.length)
    for (const [i, client] of clients.entries())
      client.joinRepeatedlyAt(probed[i] ?? random.pick([...faulty, ...probed]))
    this.isFaultActive = true
    // If two members each fail towards different others, there may be no leader that reaches the majority.
    for (const node of faulty)
      this.faultDescriptions.push(`m${node} ${this.startFault(node, node === faulty[0])}`)
    // An administrator, or an election for another reason, may give the leadership to a faulty member later.
    const isHandedBack = durationMs === FAULT_DURATION_MS && faulty.length === 1 && random.chance(0.3)
    const target = cluster.node(faulty[0]!)
    if (isHandedBack && target.disk.pace.syncMs < MIN_UNFIT_SYNC_MS)
      clock.after(durationMs / 2, () =>
        cluster.requestMembershipChange({ kind: 'transfer', to: target.name }),
      )
    const [startMs, electionsBefore] = [clock.now(), this.electionCount]
    await this.runChecking(durationMs, () => {
      const { disk, member } = target
      const isUnfit = faulty.length === 1 && disk.pace.syncMs >= MIN_UNFIT_SYNC_MS
      // A leader with a hung disk may never learn that it was replaced, so look only at the highest term.
      const leads = member?.hasRaftLeaderRole && member.term >= cluster.node(probed[0]!).member!.term
      if (isUnfit && leads && clock.now() > startMs + MAX_HANDOVER_MS)
        checkers.recordViolation(`flapping: m${faulty[0]} leads although it syncs in ${disk.pace.syncMs} ms`)
      probes.forEach(({ lastJoinAtMs }, i) => {
        const gapMs = clock.now() - Math.max(startMs, lastJoinAtMs)
        this.longestJoinGapMs = Math.max(this.longestJoinGapMs, gapMs)
        if (gapMs > MAX_JOIN_GAP_MS)
          checkers.recordViolation(
            `no liveness: no join succeeded at m${probed[i]} for ${MAX_JOIN_GAP_MS} ms`,
          )
      })
    })
    this.isFaultActive = false
    const elections = this.electionCount - electionsBefore
    if (elections > 1 + MAX_ELECTIONS_PER_FAULTY_MEMBER * (faulty.length + Number(isHandedBack)))
      checkers.recordViolation(`flapping: ${elections} elections in ${durationMs} ms`)
  }

  /** Returns a sync time between 50 ms and 15 s, evenly distributed on a logarithmic scale. */
  private randomSyncMs(): number {
    return Math.round(50 * 300 ** this.random.nextFraction())
  }

  /** Starts a lasting fault at `node` and returns its description. */
  private startFault(node: number, maySpareLinks: boolean): string {
    const { cluster, random } = this
    switch (random.pick(['disk', 'disk', 'cpu', 'links', 'links', 'links', 'links', 'other'])) {
      case 'disk': {
        const syncMs = random.chance(0.15) ? HUNG_SYNC_MS : this.randomSyncMs()
        cluster.setDiskSyncTime(node, syncMs)
        return `syncs in ${syncMs} ms`
      }
      case 'cpu': {
        const pauseMs = random.between(100, 2900)
        this.starve(node, pauseMs, random.pick([0.1, 2, 50]))
        return `runs briefly every ${pauseMs} ms`
      }
      case 'links':
        return this.faultLinks(node, maySpareLinks)
      default:
        if (random.chance(0.5)) {
          cluster.crashNode(node, 'power')
          return 'is down'
        }
        cluster.setDiskFault(node, 'fails')
        return 'cannot write'
    }
  }

  private starve(node: number, pauseMs: number, runMs: number): void {
    const { cluster } = this
    const pause = (): void => {
      if (!this.isFaultActive) return
      cluster.pauseNode(node)
      cluster.clock.after(pauseMs, () => {
        if (!this.isFaultActive) return
        cluster.resumeNode(node)
        cluster.clock.after(runMs, pause)
      })
    }
    pause()
  }

  private faultLinks(node: number, maySpareLinks: boolean): string {
    const { cluster, random } = this
    const others = random.shuffle(cluster.survivingOriginalNodeNumbers().filter((n) => n !== node))
    if (maySpareLinks && random.chance(0.5)) others.length = random.between(1, others.length - 1)
    const direction = random.pick(['to', 'from', 'to and from'])
    const [description, fault] = this.randomLinkFault()
    for (const other of others) {
      if (direction !== 'from') cluster.connections.setLinkFault(node, other, fault)
      if (direction !== 'to') cluster.connections.setLinkFault(other, node, fault)
    }
    return `${description} ${direction} ${others.map((n) => `m${n}`).join(' ')}`
  }

  private randomLinkFault(): [description: string, fault: LinkFault] {
    const { random } = this
    const kind = random.pick(['slow', 'lossy', 'cut', 'selective', 'selective'])
    if (kind === 'slow') {
      const delayMs = random.between(100, 3000)
      return [`has a delay of ${delayMs} ms`, { delayMs, loses: () => false }]
    }
    if (kind === 'selective') {
      const names = random.chance(0.5) ? random.pick(MESSAGE_GROUPS) : [random.pick(MESSAGE_NAMES)]
      const loses = (type: number): boolean => names.includes(messageName(type))
      return [`loses ${names.join(' ')}`, { delayMs: 0, loses }]
    }
    const loss = kind === 'cut' ? 1 : random.pick([0.3, 0.6, 0.8, 0.9])
    return [`loses ${100 * loss} %`, { delayMs: 0, loses: () => random.chance(loss) }]
  }
}
