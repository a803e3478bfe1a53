// Raises the capacity of random shards during a run, as their leaders do once all members have more memory.

import { Random } from '@skep/testing/sim/random.ts'
import { GROWTH_SIZES_MIB, type SimDeployment, type SimShard } from './deployment.ts'

/** The share of the runs in which tables grow. */
const GROWING_RUN_CHANCE = 0.5
const CHANCE_PER_SECOND = 0.05
const DURING_SNAPSHOT_CHANCE = 0.3

export class Growths {
  count = 0
  private readonly deployment: SimDeployment
  /** Separate from the deployment's, so that the chances here do not change the runs without a growth. */
  private readonly random: Random
  /** The step at which most growths of this run happen, or null if it has none. */
  private readonly favoriteStep: string | null

  constructor(deployment: SimDeployment, seed: number, steps: readonly string[]) {
    const random = new Random(~seed >>> 0)
    this.deployment = deployment
    this.random = random
    this.favoriteStep = random.chance(GROWING_RUN_CHANCE) ? random.pick(steps) : null
    if (this.favoriteStep !== null)
      deployment.clock.every(1000, () => {
        if (random.chance(CHANCE_PER_SECOND)) this.grow(random.pick(deployment.shards), 'between steps')
      })
  }

  /** May grow the shard that takes a step, or any other. A shard that is being recovered grows often. */
  onStep(step: string, shard: SimShard): void {
    const { random, favoriteStep } = this
    const isRecovering = shard.memberCount < shard.replicas.length
    if (favoriteStep !== null && random.chance(step === favoriteStep || isRecovering ? 0.4 : 0.01))
      this.grow(
        random.pick([shard, random.pick(this.deployment.shards)]),
        isRecovering ? 'in a recovery' : step,
      )
  }

  private grow(shard: SimShard, occasion: string): void {
    const { deployment, random } = this
    const memoryMiB = GROWTH_SIZES_MIB.find((size) => size > shard.learner.store.capacity.memoryMiB)
    if (memoryMiB === undefined || shard.leader === null || !deployment.isNetworkFaulty) return
    const follower = shard.replicas.find((each) => each !== shard.learner && each.assumedLeaderTerm === 0)
    const receiver = random.chance(DURING_SNAPSHOT_CHANCE) ? follower : undefined
    deployment.trace(
      `shard ${shard.id} grows to ${memoryMiB} MiB ${occasion}${receiver ? ', during a snapshot' : ''}`,
    )
    shard.grow(memoryMiB, receiver)
    this.count++
  }
}
