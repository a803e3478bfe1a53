// One run of the shard simulator: shards are added, removed and added again under load, plans are canceled,
// and leaders are killed or partitioned at the steps of migrations. Then the faults end, the deployment must
// settle, and the checkers run.

import assert from 'node:assert/strict'
import { Random } from '@skep/testing/sim/random.ts'
import { type AdminRequest, ShardCaller } from '../../shard/control/calls.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import { checkSettledState, checkSingleOwner, hasSettled } from './checkers.ts'
import { SimDeployment, type SimShard } from './deployment.ts'
import { Workload } from './workload.ts'

const MAX_FAULTS_PER_RUN = 4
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
}

class Run {
  readonly deployment: SimDeployment
  readonly workload: Workload
  readonly faults: string[] = []
  migrations = 0
  /** True if a plan was canceled or replaced, which may leave the slot counts uneven. */
  private hasCanceled = false
  /** The source and the target of the latest migration. */
  private lastEnds: SimShard[]

  constructor(seed: number, trace: (line: string) => void) {
    this.deployment = new SimDeployment(new Random(seed), trace)
    const first = this.deployment.startShard(0)
    this.lastEnds = [first, first]
    this.workload = new Workload(this.deployment)
    // Each run concentrates on one step, so that rare steps get their share of the faults.
    const favoriteStep = this.deployment.random.pick(MIGRATION_STEPS)
    this.deployment.onStep = (step, shard) => this.onStep(step, shard, step === favoriteStep ? 0.4 : 0.015)
  }

  async play(): Promise<void> {
    const { deployment, workload } = this
    const { random } = deployment
    const load = workload.run()
    await deployment.sleep(500)
    await this.addShard(1)
    for (let rounds = random.pick([1, 1, 1, 3]); rounds > 0; rounds--) {
      await deployment.sleep(random.pick([50, 500, 2000]))
      const id = random.pick([1, 1, 2])
      if (random.chance(0.15)) await this.request({ action: 'cancel', reason: 'canceled' })
      else if (this.phaseOf(id) === 'active')
        await this.request({ action: 'remove', shards: [id], force: false })
      else await this.addShard(id)
    }
    await deployment.sleep(random.below(2000))
    deployment.isNetworkFaulty = false
    workload.isStopping = true
    await load
    await this.settle()
    if (this.hasCanceled) {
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

  /** Waits until the deployment has settled and every replica is up and has caught up. */
  private async settle(): Promise<void> {
    const { deployment } = this
    const isHealthy = ({ replicas }: SimShard) => replicas.every((replica) => replica.isConnected)
    do await deployment.sleep(500)
    while (!hasSettled(deployment) || !deployment.shards.every(isHealthy))
  }

  private phaseOf(id: number): string {
    return findShard(this.deployment.shards[0]!.learner.routes.topology(), id)?.phase ?? 'removed'
  }

  private async addShard(id: number): Promise<void> {
    const { deployment } = this
    while (this.phaseOf(id) === 'retiring') await deployment.sleep(500)
    if (this.phaseOf(id) === 'removed') deployment.startShard(id)
    while (this.phaseOf(id) === 'removed') await deployment.sleep(200)
    await this.request({ action: 'add', shards: [id] })
  }

  /** Repeats a request until the coordinator has served or rejected it. */
  private async request(request: AdminRequest): Promise<void> {
    const { deployment } = this
    const caller = new ShardCaller(deployment.shards[0]!.learner.routes, (address, call) =>
      deployment.call(null, address, call),
    )
    this.hasCanceled ||=
      request.action === 'cancel' || deployment.shards[0]!.learner.routes.pendingMoves().length > 0
    deployment.trace(`request ${JSON.stringify(request)}`)
    while (
      !(await caller.callLeader(0, 'admin', request).then(
        () => true,
        (error: Error) => 'kind' in error && error.kind !== 'unavailable',
      ))
    )
      await deployment.sleep(300)
  }

  private onStep(step: string, shard: SimShard, faultChance: number): void {
    const { deployment } = this
    const { random, shards } = deployment
    const { outgoing } = shard.learner.routes.state()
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
      checkSingleOwner(deployment, shard)
    } catch (error) {
      fail(error)
    }
  }
  run.play().then(() => (violation ??= null), fail)
  await deployment.runUntil(() => violation !== undefined, MAX_SIMULATED_MS)
  if (violation === undefined) violation = 'the deployment did not settle'
  deployment.releaseTables()
  return {
    violation,
    faults: run.faults,
    migrations: run.migrations,
    announces: run.workload.acknowledgedAnnounces,
  }
}
