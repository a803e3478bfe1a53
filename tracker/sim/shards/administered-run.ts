// What the runs of the shard simulator have in common: an administrator who adds and removes shards, and
// faults that kill or partition leaders at the steps of migrations. Tables also grow at such steps.

import assert from 'node:assert/strict'
import { Random } from '@skep/testing/sim/random.ts'
import { type AdminRequest, ShardCaller } from '../../shard/control/calls.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import { checkSingleOwner, hasSettled, unsettledReason } from './checkers.ts'
import { SimDeployment, type SimShard } from './deployment.ts'
import { Growths } from './growths.ts'

const MAX_FAULTS_PER_RUN = 4
const MAX_SIMULATED_MS = 300_000
export const MIGRATION_STEPS = stepsOf('freeze', 'import', 'release', 'abort', 'merge', 'purge', 'hand over')
export const HYBRID_STEPS = stepsOf('import hybrids', 'hybrid pairs')
export const CONFIG_STEPS = stepsOf('credentials', 'hybrids', 'config')
const VICTIMS = ['source', 'target', 'coordinator'] as const
const FAULTS = ['kill', 'partition'] as const

export type RunResult = {
  /** The violated invariant, or null. */
  readonly violation: string | null
  /** The faults that struck, each with its victim and step. */
  readonly faults: readonly string[]
  readonly migrations: number
  readonly announces: number
  readonly lostShards: number
  readonly recoveries: number
  readonly growths: number
  readonly configChanges: number
}

export abstract class AdministeredRun {
  protected readonly deployment: SimDeployment
  private readonly faults: string[] = []
  private readonly growths: Growths
  private migrations = 0
  protected onNextStep: (step: string) => void = () => {}
  /** True if a plan was canceled or replaced, which may leave the slot counts uneven. */
  protected hasCanceled = false
  /** The shards whose removal was requested, or whose number two clusters have claimed. */
  protected readonly removableShards = new Set<SimShard>()
  /** The source and the target of the latest migration. */
  protected lastEnds: SimShard[]

  constructor(seed: number, trace: (line: string) => void) {
    this.deployment = new SimDeployment(new Random(seed), trace)
    const first = this.deployment.startShard(0)
    this.lastEnds = [first, first]
    this.growths = new Growths(this.deployment, seed, [...MIGRATION_STEPS, ...HYBRID_STEPS, ...CONFIG_STEPS])
  }

  /** Rejects with an AssertionError if an invariant is violated. */
  protected abstract play(): Promise<void>

  async execute(): Promise<Omit<RunResult, 'announces' | 'configChanges'>> {
    const { deployment } = this
    let violation: string | null | undefined
    const fail = (error: unknown): void => {
      violation ??=
        error instanceof assert.AssertionError
          ? error.message.split('\n')[0]!
          : String((error as Error).stack)
    }
    deployment.onRoutingChange = (shard) => {
      try {
        if (!deployment.hasLostData) checkSingleOwner(deployment, shard)
      } catch (error) {
        fail(error)
      }
    }
    this.play().then(() => (violation ??= null), fail)
    await deployment.runUntil(() => violation !== undefined, MAX_SIMULATED_MS).catch(fail)
    if (violation === undefined)
      violation = `the deployment did not settle: ${unsettledReason(deployment) ?? 'a client or a request still waits'}`
    deployment.releaseTables()
    return {
      violation,
      faults: this.faults,
      migrations: this.migrations,
      lostShards: deployment.shards.filter(({ isLost }) => isLost).length,
      recoveries: deployment.shards.reduce((sum, { recoveries }) => sum + recoveries, 0),
      growths: this.growths.count,
    }
  }

  protected armFaults(steps = MIGRATION_STEPS): void {
    // Each run concentrates on one step, so that rare steps get their share of the faults.
    const favoriteStep = this.deployment.random.pick(steps)
    this.deployment.slowCommand = this.deployment.random.pick(['', 'freeze', 'import', 'release', 'release'])
    this.deployment.onStep = (step, shard) => this.onStep(step, shard, step === favoriteStep ? 0.4 : 0.015)
  }

  /** Waits until the deployment has settled and every replica is up and has caught up. */
  protected async settle(): Promise<void> {
    const { deployment } = this
    const isHealthy = ({ replicas, isLost }: SimShard) =>
      isLost || replicas.every((replica) => replica.isConnected && !replica.isCutFromOtherShards)
    do await deployment.sleep(500)
    while (!hasSettled(deployment) || !deployment.shards.every(isHealthy))
  }

  protected phaseOf(id: number): string {
    return findShard(this.deployment.shards[0]!.learner.routes.topology(), id)?.phase ?? 'removed'
  }

  protected async addShard(id: number): Promise<void> {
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
  protected async request(request: AdminRequest): Promise<void> {
    const { deployment } = this
    this.hasCanceled ||=
      request.action === 'cancel' || deployment.shards[0]!.learner.routes.pendingMoves().length > 0
    while (!(await this.tryRequest(request))) await deployment.sleep(300)
  }

  protected tryRequest(request: AdminRequest): Promise<boolean> {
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
    this.growths.onStep(step, shard)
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

function stepsOf(...commands: string[]): string[] {
  return commands.flatMap((command) => [`before ${command}`, `after ${command}`])
}
