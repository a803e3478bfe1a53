// One run of the shard simulator: shards are added, removed and added again under load, plans are canceled,
// and leaders are killed or partitioned at the steps of migrations. In some runs, shards are also lost and
// removed by force, or recovered from a stale replica. Then the faults end, the deployment must settle, and
// the checkers run.

import assert from 'node:assert/strict'
import { Random } from '@skep/testing/sim/random.ts'
import { type AdminRequest, ShardCaller } from '../../shard/control/calls.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import {
  checkNoShardIsExpelled,
  checkSettledState,
  checkSingleOwner,
  hasSettled,
  unsettledReason,
} from './checkers.ts'
import { ConfigChanges } from './config-changes.ts'
import { SimDeployment, type SimShard } from './deployment.ts'
import { Workload } from './workload.ts'

const MAX_FAULTS_PER_RUN = 4
/** The share of the runs in which shards lose data. */
const DISASTER_CHANCE = 0.3
const MAX_SIMULATED_MS = 300_000
const MIGRATION_STEPS = ['freeze', 'import', 'release', 'abort', 'merge', 'purge', 'hand over'].flatMap(
  (command) => [`before ${command}`, `after ${command}`],
)
const VICTIMS = ['source', 'target', 'coordinator'] as const
const FAULTS = ['kill', 'partition'] as const
/** Every combination of a step, a victim and a fault. */
export const FAULT_POINTS = MIGRATION_STEPS.flatMap((step) =>
  VICTIMS.flatMap((victim) => FAULTS.map((fault) => `${fault} ${victim} ${step}`)),
)

export type RunResult = {
  /** The violated invariant, or null. */
  readonly violation: string | null
  /** The entries of FAULT_POINTS that struck. */
  readonly faults: readonly string[]
  readonly migrations: number
  readonly announces: number
  readonly lostShards: number
  readonly recoveries: number
  readonly configChanges: number
}

class Run {
  readonly deployment: SimDeployment
  readonly workload: Workload
  readonly configChanges: ConfigChanges
  readonly faults: string[] = []
  migrations = 0
  /** The length of shard 0's log once it has the users. No recovery goes back further. */
  private readonly setupEntryCount: number
  private onNextStep: (step: string) => void = () => {}
  /** True if a plan was canceled or replaced, which may leave the slot counts uneven. */
  private hasCanceled = false
  /** The shards whose removal was requested, or whose number two clusters have claimed. */
  private readonly removableShards = new Set<SimShard>()
  /** The source and the target of the latest migration. */
  private lastEnds: SimShard[]

  constructor(seed: number, trace: (line: string) => void) {
    this.deployment = new SimDeployment(new Random(seed), trace)
    const first = this.deployment.startShard(0)
    this.lastEnds = [first, first]
    this.workload = new Workload(this.deployment)
    this.configChanges = new ConfigChanges(this.deployment)
    this.setupEntryCount = first.log.length
    // Each run concentrates on one step, so that rare steps get their share of the faults.
    const favoriteStep = this.deployment.random.pick(MIGRATION_STEPS)
    this.deployment.slowCommand = this.deployment.random.pick(['', 'freeze', 'import', 'release', 'release'])
    this.deployment.onStep = (step, shard) => this.onStep(step, shard, step === favoriteStep ? 0.4 : 0.015)
  }

  async play(): Promise<void> {
    await Promise.all([this.administer(), this.configChanges.run()])
  }

  private async administer(): Promise<void> {
    const { deployment, workload } = this
    const { random } = deployment
    const load = workload.run()
    await deployment.sleep(500)
    await this.addShard(1)
    const hasDisasters = random.chance(DISASTER_CHANCE)
    if (hasDisasters) {
      void this.removeLostShards()
      if (random.chance(0.8)) await this.addShard(2)
    }
    for (let rounds = random.pick([1, 1, 1, 3]); rounds > 0; rounds--) {
      if (hasDisasters) await this.causeDisaster()
      await deployment.sleep(random.pick([50, 500, 2000]))
      const id = random.pick(hasDisasters ? [1, 2, 3] : [1, 1, 2])
      if (random.chance(0.15)) await this.request({ action: 'cancel', reason: 'canceled' })
      else if (this.phaseOf(id) === 'active')
        await this.request({ action: 'remove', shards: [id], force: false })
      else await this.addShard(id)
    }
    await deployment.sleep(random.below(2000))
    deployment.isNetworkFaulty = false
    workload.isStopping = this.configChanges.isStopping = true
    await load
    await this.settle()
    checkNoShardIsExpelled(deployment, this.removableShards)
    if (this.hasCanceled || deployment.hasLostData) {
      await this.request({ action: 'rebalance', isDryRun: false })
      await this.settle()
    }
    const active = deployment.shards[0]!.learner.routes.shards().filter(({ phase }) => phase === 'active')
    await checkSettledState(
      deployment,
      workload,
      active.map(({ id }) => id),
    )
  }

  /** At a step of a migration, loses a shard or recovers one without its latest entries. */
  private async causeDisaster(): Promise<void> {
    const { deployment } = this
    const { random, shards } = deployment
    const wanted = random.pick(['after freeze', 'after import', 'after release', 'after merge'])
    await new Promise<void>((resolve) => {
      this.onNextStep = (step) => step === wanted && random.chance(0.5) && resolve()
      deployment.clock.after(4000, resolve)
    })
    const shard = random.pick([shards[0]!, ...this.lastEnds])
    if (shard.isLost) return
    // Outages overlap, so that the other end of the migration cannot tell anyone what it knows.
    if (random.chance(0.5)) this.lastEnds.find((end) => end !== shard)?.partitionLeader()
    if (shard.id !== 0 && random.chance(0.5)) {
      deployment.trace(`shard ${shard.id} is lost`)
      return shard.lose()
    }
    const lostEntries = random.below(random.pick([4, 12, 60]))
    const entryCount = Math.max(shard.id === 0 ? this.setupEntryCount : 1, shard.log.length - lostEntries)
    deployment.trace(`shard ${shard.id} is recovered with ${entryCount} of ${shard.log.length} entries`)
    shard.recover(entryCount)
    // Shard 0 then changes the topology before it has heard of what it has lost.
    if (shard.id === 0 && random.chance(0.5)) for (const other of shards.slice(1)) other.isolate()
  }

  /** Removes each lost shard by force, and again if a recovery of shard 0 has undone that. */
  private async removeLostShards(): Promise<never> {
    const { deployment } = this
    for (;;) {
      await deployment.sleep(300)
      for (const { id, clusterId } of deployment.shards[0]!.learner.routes.shards())
        if (deployment.shards.some((shard) => shard.isLost && shard.clusterId === clusterId))
          await this.tryRequest({ action: 'remove', shards: [id], force: true })
    }
  }

  /** Waits until the deployment has settled and every replica is up and has caught up. */
  private async settle(): Promise<void> {
    const { deployment } = this
    const isHealthy = ({ replicas, isLost }: SimShard) =>
      isLost || replicas.every((replica) => replica.isConnected && !replica.isCutFromOtherShards)
    do await deployment.sleep(500)
    while (!hasSettled(deployment) || !deployment.shards.every(isHealthy))
  }

  private phaseOf(id: number): string {
    return findShard(this.deployment.shards[0]!.learner.routes.topology(), id)?.phase ?? 'removed'
  }

  private async addShard(id: number): Promise<void> {
    const { deployment } = this
    while (this.phaseOf(id) === 'retiring') await deployment.sleep(500)
    if (this.phaseOf(id) === 'removed') {
      const shard = deployment.startShard(id)
      // A recovered shard 0 may have forgotten that the number is in use.
      if (deployment.shards[0]!.recoveries > 0 && deployment.shards.find((each) => each.id === id) !== shard)
        this.allowRemoval([id])
      while (this.phaseOf(id) === 'removed' && !shard.learner.routes.state().isRemoved)
        await deployment.sleep(200)
    }
    await this.request({ action: 'add', shards: [id] })
  }

  private allowRemoval(ids: readonly number[]): void {
    for (const shard of this.deployment.shards) if (ids.includes(shard.id)) this.removableShards.add(shard)
  }

  /** Repeats a request until the coordinator has served or rejected it. */
  private async request(request: AdminRequest): Promise<void> {
    const { deployment } = this
    this.hasCanceled ||=
      request.action === 'cancel' || deployment.shards[0]!.learner.routes.pendingMoves().length > 0
    while (!(await this.tryRequest(request))) await deployment.sleep(300)
  }

  private tryRequest(request: AdminRequest): Promise<boolean> {
    const { deployment } = this
    const { learner, replicas } = deployment.shards[0]!
    const addresses = replicas.map(({ address }) => address)
    const caller = new ShardCaller(
      learner.routes,
      (address, call) => deployment.call(null, address, call),
      addresses,
    )
    if (request.action === 'remove') this.allowRemoval(request.shards)
    deployment.trace(`request ${JSON.stringify(request)}`)
    return caller.callLeader(0, 'admin', request).then(
      () => true,
      (error: Error) => 'kind' in error && error.kind !== 'unavailable',
    )
  }

  private onStep(step: string, shard: SimShard, faultChance: number): void {
    const { deployment } = this
    const { random, shards } = deployment
    const { outgoing } = shard.learner.routes.state()
    this.onNextStep(step)
    if (step === 'after release') this.migrations++
    if (outgoing !== null) this.lastEnds = [shard, shards.findLast(({ id }) => id === outgoing.to)!]
    const mayStrike = deployment.isNetworkFaulty && this.faults.length < MAX_FAULTS_PER_RUN
    if (!mayStrike || !random.chance(faultChance)) return
    const [victim, fault] = [random.pick(VICTIMS), random.pick(FAULTS)]
    const ends = step.endsWith('hand over')
      ? [shards.findLast(({ learner }) => this.phaseOf(learner.shard.id) === 'retiring'), shard]
      : this.lastEnds
    const source = step === 'before freeze' ? shard : ends[0]
    const struck = { source, target: ends[1], coordinator: shards[0] }[victim]
    if (struck?.leader == null) return
    this.faults.push(`${fault} ${victim} ${step}`)
    deployment.trace(`${this.faults.at(-1)}: ${struck.leader.address}`)
    if (fault === 'kill') struck.killLeader()
    else struck.partitionLeader()
  }
}

export async function runShardSimulation(
  seed: number,
  trace: (line: string) => void = () => {},
): Promise<RunResult> {
  const run = new Run(seed, trace)
  const { deployment } = run
  let violation: string | null | undefined
  const fail = (error: unknown): void => {
    violation ??=
      error instanceof assert.AssertionError ? error.message.split('\n')[0]! : String((error as Error).stack)
  }
  deployment.onRoutingChange = (shard) => {
    try {
      if (!deployment.hasLostData) checkSingleOwner(deployment, shard)
    } catch (error) {
      fail(error)
    }
  }
  run.play().then(() => (violation ??= null), fail)
  await deployment.runUntil(() => violation !== undefined, MAX_SIMULATED_MS)
  if (violation === undefined)
    violation = `the deployment did not settle: ${unsettledReason(deployment) ?? 'a client or a request still waits'}`
  deployment.releaseTables()
  return {
    violation,
    faults: run.faults,
    migrations: run.migrations,
    announces: run.workload.acknowledgedAnnounces,
    lostShards: deployment.shards.filter(({ isLost }) => isLost).length,
    recoveries: deployment.shards.reduce((sum, { recoveries }) => sum + recoveries, 0),
    configChanges: run.configChanges.acknowledgedCount,
  }
}
