// Runs one simulation: a period with faults, then healing, after which the cluster must serve again within a
// time limit and have lost nothing. The checkers are consulted after every event.

import { type Core, loadCore, RaftPanic } from '@skep/raft'
import { Random } from '@skep/testing/sim/random.ts'
import { Cluster } from '../cluster.ts'
import type { EventKind } from '../env/trace.ts'
import type { Canary } from '../host.ts'
import { startMember } from '../member/member.ts'
import { describePlan, drawPlan, type Fault, Faults } from './faults.ts'

export type RunOptions = {
  readonly seed: number
  readonly members: number
  /** Duration of the fault period in Raft ticks (100 ms). */
  readonly ticks: number
  readonly canary: Canary | null
  /** The faults to inject, or null to draw them from the seed. */
  readonly faults: readonly Fault[] | null
  readonly print: ((line: string) => void) | null
}

export type Outcome = {
  /** The first violated invariant, or null. */
  readonly violation: string | null
  /** Description of the fault plan drawn for this seed. */
  readonly plan: string
  readonly trace: readonly string[]
  readonly hash: number
  readonly events: number
  readonly responses: number
  readonly changes: number
  readonly faults: number
  /** Number of events of each kind. */
  readonly counts: ReadonlyMap<EventKind, number>
  /** Total simulated time. `recoveryMs` is the part from healing to full recovery. */
  readonly ms: number
  readonly recoveryMs: number
}

const TICK_MS = 100
/** Time limit after healing for all clients to get a response and all members to converge. */
const PROGRESS_TIMEOUT_MS = 30_000
/** Time limit for an undisturbed cluster to bootstrap. */
const BOOTSTRAP_TIMEOUT_MS = 10_000
const CONVERGENCE_RECHECK_DELAY_MS = 500
/** A simulation phase that runs this many events is reported as a livelock. */
const MAX_EVENTS = 2_000_000

let sharedCore: { core: Core; random: { unit(): number } } | null = null

/**
 * Returns the Raft core that all simulation runs of a process share, after pointing its random source at this
 * run's generator.
 */
export const coreFor = async (random: Random): Promise<Core> => {
  if (sharedCore === null) {
    const randomSource = { unit: () => 0.5 }
    let now = 0
    const core = await loadCore({
      random: () => randomSource.unit(),
      now: () => (now += 0.001),
      reserveBytes: 16 * 1024 * 1024,
    })
    sharedCore = { core, random: randomSource }
  }
  sharedCore.random.unit = () => random.nextFraction()
  return sharedCore.core
}

export const runSeed = async (options: RunOptions): Promise<Outcome> => {
  const random = new Random(options.seed)
  const plan = drawPlan(random, options.faults)
  const expires = random.chance(0.2)
  const jumps = plan.kinds.includes('jumpClock')
  const cluster = new Cluster({
    seed: random.nextUint32(),
    members: options.members,
    clients: random.pick([4, 8, 14]),
    swarms: random.between(2, 4),
    pauseMs: random.pick([150, 400, 1000]),
    expires,
    snapshotLogBytes: random.pick([1, 2, 4, 16, 1000]) * 1024,
    preferHighest: random.chance(0.3),
    upgrades: random.chance(0.6),
    maxVoters: options.members + random.pick([0, 0, 2]),
    diskSpeed: { syncMs: random.pick([0.2, 1, 8]), syncJitterMs: random.pick([0.1, 4]) },
    // Clock jumps already use up the clock error that leases tolerate, so runs with jumps have no drift.
    drift: jumps ? 0 : random.pick([0, 0.005, 0.04]),
    canary: options.canary,
    changesPerSecond: 0,
    start: startMember,
    core: await coreFor(random.fork()),
    print: options.print,
  })
  const { checkers, trace, clock } = cluster
  // Use a separate generator, so that existing seeds keep their behavior.
  cluster.passkeys.enabled = new Random(~options.seed).chance(0.6)
  cluster.begin()
  // Most runs bootstrap before the faults start.
  if (random.chance(0.8))
    await runUntil(cluster, () => cluster.leader() !== 0 || clock.now() > BOOTSTRAP_TIMEOUT_MS)
  const faults = new Faults(cluster, plan, random.fork())
  const ends = clock.now() + options.ticks * TICK_MS
  await runUntil(cluster, () => clock.nextDueMs() > ends)
  faults.stop()
  const recoveryMs = checkers.violation === null ? await healAndAwaitRecovery(cluster) : 0
  cluster.end()
  if (checkers.violation?.includes(RaftPanic.name)) sharedCore = null
  return {
    violation: checkers.violation,
    plan: `${describePlan(plan)}${expires ? '; peers expire' : ''}`,
    trace: trace.recentLines(),
    hash: trace.hash,
    events: trace.events,
    responses: checkers.responses,
    changes: checkers.changes,
    faults: faults.startedCount,
    counts: trace.counts,
    ms: clock.now(),
    recoveryMs,
  }
}

/** Runs the simulation until `done` returns true or a violation is found. */
export const runUntil = async (cluster: Cluster, done: () => boolean): Promise<void> => {
  for (let n = 0; cluster.checkers.violation === null && !done(); n++) {
    if (n === MAX_EVENTS) return cluster.checkers.fail(`livelock: more than ${MAX_EVENTS} events`)
    try {
      if (!(await cluster.step())) return
    } catch (error) {
      // Thrown by a front end, a client or the simulator. Members report their own failures.
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
      return cluster.checkers.fail(`the simulation threw an error: ${text}`)
    }
  }
}

/**
 * Clears all faults, and checks that all clients get responses and all members converge. Returns the
 * simulated time that this took.
 */
export const healAndAwaitRecovery = async (cluster: Cluster): Promise<number> => {
  const { clock, checkers, clients } = cluster
  cluster.heal()
  const from = clock.now()
  const before = clients.map((c) => c.responded)
  const clearMs = Math.max(from, cluster.connections.network.arrivedMs)
  const timedOut = (): boolean => clock.nextDueMs() > clearMs + PROGRESS_TIMEOUT_MS
  await runUntil(cluster, () => timedOut() || clients.every((c, i) => c.responded > before[i]!))
  clients.forEach((c, i) => {
    if (c.responded === before[i]! && checkers.violation === null)
      checkers.fail(
        `no progress: client ${c.number} got no response within ${PROGRESS_TIMEOUT_MS} ms after the faults were cleared`,
      )
  })
  for (const client of clients) client.stopRequesting()
  // Compare Raft's applied indexes too, because the checkers do not count membership changes, which affect
  // the table.
  const converged = (): boolean =>
    cluster.leader() !== 0 &&
    cluster.memberNodeNumbers().every((n) => checkers.appliedIndexOf(n) === checkers.appliedEntryCount) &&
    new Set(cluster.memberNodeNumbers().map((n) => cluster.node(n).member?.applied)).size === 1 &&
    clients.every((c) => !c.busy)
  // Check convergence twice, with a pause in between for messages in flight.
  for (let round = 0; round < 2; round++) {
    const pause = clock.now() + round * CONVERGENCE_RECHECK_DELAY_MS
    await runUntil(cluster, () => clock.nextDueMs() > pause)
    await runUntil(cluster, () => timedOut() || converged())
    if (converged() || checkers.violation !== null) continue
    const applied = cluster.memberNodeNumbers().map((n) => `m${n} ${checkers.appliedIndexOf(n)}`)
    checkers.fail(
      `no progress: ${PROGRESS_TIMEOUT_MS} ms after the faults were cleared, members have applied ${applied.join(', ')} of ${checkers.appliedEntryCount} entries`,
    )
  }
  for (const { number, copied, lost } of cluster.nodes)
    if (copied && !lost) checkers.fail(`m${number} restarted from an older copy of its disk and was admitted`)
  if (checkers.violation === null)
    checkers.checkFinalState(cluster.memberNodeNumbers(), cluster.passkeys.acknowledged)
  cluster.trace.note(0, 'recovered')
  return clock.now() - from
}
