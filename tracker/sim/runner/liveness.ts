// The simulator's liveness and intermittent modes, after the liveness mode in TigerBeetle's simulator. A
// majority stays healthy and connected, while the other members get partial faults that last, or that come
// and go. Joins at that majority must keep succeeding, and the leadership must settle. Clearing the faults
// would hide every such failure, so the checks run before that.

import { Random } from '@skep/testing/sim/random.ts'
import { MemberFaults, randomSyncMs, repeat } from './member-faults.ts'
import { CHECK_INTERVAL_MS, MAX_JOIN_GAP_MS, Scenario } from './scenario.ts'

/**
 * A join is slow after this time. A client may wait longer for a fixed time per fault, and a share of the
 * run.
 */
const [SLOW_JOIN_MS, MAX_SLOW_MS_PER_FAULT, MAX_SLOW_SHARE] = [1500, 8500, 0.01]
/** Duration of the faults. It covers the first check for a preferred leader after a failover. */
const FAULT_DURATION_MS = 28_000
/** Duration of the faults that some runs begin with, whose traces must not prevent a later failover. */
const EARLIER_FAULT_DURATION_MS = 12_000
const HEALTHY_PERIOD_RANGE_MS = [3000, 6000] as const
/** Maximum numbers of elections per fault. */
const [MAX_ELECTIONS_IN_FIRST_MINUTE, MAX_ELECTIONS_PER_HALF_HOUR] = [2, 5]
const [MINUTE_MS, HALF_HOUR_MS] = [60_000, 1_800_000]
/** Long enough for the first back-off to end. */
const MIN_INTERMITTENT_RUN_MS = 80_000
/** Time by which `--prefer-highest` has had its effect. */
const PREFERRED_LEADER_WAIT_MS = 10_000
/** With slower disks, most changes time out even if there is a leader. */
const MAX_SYNC_MS_FOR_ELECTION = 1000
/** A member with this sync time must give up the leadership in this time, and never get it back. */
const [MIN_UNFIT_SYNC_MS, MAX_HANDOVER_MS] = [300, 6000]
const SICK_LEADER_ROUNDS = 6

export class LivenessScenario extends Scenario {
  /** Runs lasting faults on a cluster that has a leader. */
  async runLastingFaults(): Promise<void> {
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

  /** Runs faults that come and go on a cluster that has a leader. */
  async runIntermittentFaults(requestedMs: number): Promise<void> {
    const { cluster, random } = this
    const durationMs = Math.max(requestedMs, MIN_INTERMITTENT_RUN_MS)
    cluster.makeClientNetworkLossless()
    await this.runFor(PREFERRED_LEADER_WAIT_MS + random.between(...HEALTHY_PERIOD_RANGE_MS))
    if (random.chance(0.15) && durationMs === MIN_INTERMITTENT_RUN_MS) return this.faultEachLeader()
    const { faulty, probed } = this.assignRoles(0.6, () => (random.chance(0.3) ? 2 : 1))
    // Members that are no minority together take turns.
    const takeTurns = 2 * faulty.length > cluster.nodes.length
    const onMs = random.between(1000, 8000)
    // The pauses are evenly distributed on a logarithmic scale, up to a quarter of the run.
    const pauseMs = Math.round(5000 * (durationMs / 4 / 5000) ** random.nextFraction())
    const ends = faulty.map((node, i) => {
      const faults = new MemberFaults(cluster, random, node)
      const kind = random.pick(['isolation', 'packet loss', 'any', 'any', 'any', 'any'])
      const { description, start } =
        kind === 'any'
          ? faults.any(i === 0)
          : kind === 'isolation'
            ? faults.isolation()
            : faults.packetLoss(0.25)
      const lasts = !takeTurns && random.chance(kind === 'packet loss' ? 0.8 : 0.1)
      const offMs = takeTurns ? onMs + 2 * pauseMs : pauseMs + i * random.below(pauseMs)
      this.faultDescriptions.push(
        `m${node} ${description}${lasts ? '' : ` for ${onMs} of ${onMs + offMs} ms`}`,
      )
      return lasts ? start() : repeat(cluster, start, { onMs, offMs, delayMs: i * (onMs + pauseMs) })
    })
    await this.checkMajority({ durationMs, probed, faultCount: faulty.length, extraElections: 0 })
    for (const end of ends) end()
  }

  /** Checks that no back-off protects a leader that fails all of its followers, however many have before. */
  private async faultEachLeader(): Promise<void> {
    const { cluster, random } = this
    const faultSeed = random.nextUint32()
    for (let round = 0; round < SICK_LEADER_ROUNDS && cluster.checkers.firstViolation === null; round++) {
      const leader = cluster.leaderNodeNumber()
      // Only one follower has clients, so the others learn nothing from their own changes.
      const probed = leader === 1 ? 2 : 1
      for (const client of cluster.clients) client.joinRepeatedlyAt(probed)
      const { description, start } = new MemberFaults(cluster, new Random(faultSeed), leader).any(false)
      this.faultDescriptions.push(`m${leader} ${description}`)
      const end = start()
      await this.checkMajority({
        durationMs: EARLIER_FAULT_DURATION_MS,
        probed: [probed],
        faultCount: 1,
        extraElections: 1,
      })
      end()
      await this.runFor(HEALTHY_PERIOD_RANGE_MS[1])
      await this.runUntil(() => cluster.leaderNodeNumber() !== 0)
    }
  }

  /** Checks that a leader whose disk is as slow as all others stays, and that it has a successor. */
  private async slowAllDisks(): Promise<void> {
    const { cluster } = this
    const syncMs = randomSyncMs(this.random)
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

  /** Chooses the faulty members, and the healthy ones at which the first clients join. */
  private assignRoles(leaderChance: number, countFaulty: () => number) {
    const { cluster, random } = this
    const { clients } = cluster
    const leader = cluster.leaderNodeNumber()
    const nodes = random.shuffle(cluster.survivingOriginalNodeNumbers())
    if (leader !== 0 && random.chance(leaderChance)) nodes.unshift(...nodes.splice(nodes.indexOf(leader), 1))
    const faulty = nodes.slice(0, countFaulty())
    // Some healthy members have no clients, and so cannot tell from their own changes that the leader fails.
    const probed = nodes.slice(faulty.length).slice(0, random.between(1, clients.length))
    for (const [i, client] of clients.entries())
      client.joinRepeatedlyAt(probed[i] ?? random.pick([...faulty, ...probed]))
    return { faulty, probed }
  }

  private async faultMinority(durationMs: number): Promise<void> {
    const { cluster, random } = this
    const { clock, checkers } = cluster
    const { faulty, probed } = this.assignRoles(0.8, () =>
      cluster.nodes.length > 3 && random.chance(0.7) ? 2 : 1,
    )
    const ends = faulty.map((node, i) => {
      // If two members each fail towards different others, there may be no leader that reaches the majority.
      const { description, start } = new MemberFaults(cluster, random, node).any(i === 0)
      this.faultDescriptions.push(`m${node} ${description}`)
      return start()
    })
    // An administrator, or an election for another reason, may give the leadership to a faulty member later.
    const isHandedBack = durationMs === FAULT_DURATION_MS && faulty.length === 1 && random.chance(0.3)
    const target = cluster.node(faulty[0]!)
    if (isHandedBack && target.disk.pace.syncMs < MIN_UNFIT_SYNC_MS)
      clock.after(durationMs / 2, () =>
        cluster.requestMembershipChange({ kind: 'transfer', to: target.name }),
      )
    const startMs = clock.now()
    const faultCount = faulty.length + Number(isHandedBack)
    // The first transfer to the preferred leader may still be due.
    await this.checkMajority({ durationMs, probed, faultCount, extraElections: 1 }, () => {
      const { disk, member } = target
      const isUnfit = faulty.length === 1 && disk.pace.syncMs >= MIN_UNFIT_SYNC_MS
      // A leader with a hung disk may never learn that it was replaced, so look only at the highest term.
      const leads = member?.hasRaftLeaderRole && member.term >= cluster.node(probed[0]!).member!.term
      if (isUnfit && leads && clock.now() > startMs + MAX_HANDOVER_MS)
        checkers.recordViolation(`flapping: m${faulty[0]} leads although it syncs in ${disk.pace.syncMs} ms`)
    })
    for (const end of ends) end()
  }

  /** Runs the cluster, and bounds its elections and the slow or failed joins at the `probed` members. */
  private async checkMajority(
    run: { durationMs: number; probed: readonly number[]; faultCount: number; extraElections: number },
    checkMore = (): void => {},
  ): Promise<void> {
    const { clock, clients, checkers } = this.cluster
    const [startMs, electionsBefore] = [clock.now(), this.electionCount]
    const probes = run.probed.map((node, i) => ({ node, client: clients[i]!, slowMs: 0 }))
    await this.runChecking(run.durationMs, () => {
      checkMore()
      const elapsedMs = Math.round(clock.now() - startMs)
      const elections = this.electionCount - electionsBefore
      if (
        elections >
        run.extraElections + run.faultCount * maxElectionsIn(Math.min(elapsedMs, run.durationMs))
      )
        checkers.recordViolation(`flapping: ${elections} elections in ${elapsedMs} ms`)
      for (const probe of probes) {
        const { node, client } = probe
        const gapMs = clock.now() - Math.max(startMs, client.lastJoinAtMs)
        this.longestJoinGapMs = Math.max(this.longestJoinGapMs, gapMs)
        if (gapMs > MAX_JOIN_GAP_MS)
          checkers.recordViolation(`no liveness: no join succeeded at m${node} for ${MAX_JOIN_GAP_MS} ms`)
        if (Math.min(elapsedMs, clock.now() - client.waitingSinceMs) > SLOW_JOIN_MS)
          probe.slowMs += CHECK_INTERVAL_MS
        if (probe.slowMs > run.faultCount * MAX_SLOW_MS_PER_FAULT + MAX_SLOW_SHARE * elapsedMs)
          checkers.recordViolation(
            `no liveness: joins at m${node} were slow or failed for ${probe.slowMs} of ${elapsedMs} ms`,
          )
      }
    })
  }
}

function maxElectionsIn(ms: number): number {
  return ms <= MINUTE_MS
    ? MAX_ELECTIONS_IN_FIRST_MINUTE
    : MAX_ELECTIONS_PER_HALF_HOUR * Math.ceil(ms / HALF_HOUR_MS)
}
