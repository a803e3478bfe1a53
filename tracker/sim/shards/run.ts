// One run of the shard simulator: shards are added, removed and added again under load, plans are canceled,
// and leaders are killed or partitioned at the steps of migrations. In some runs, shards are also lost and
// removed by force, or recovered from a stale replica. Then the faults end, the deployment must settle, and
// the checkers run.

import { toWords } from '../../swarm/records/record.ts'
import { AdministeredRun, type RunResult } from './administered-run.ts'
import { checkNoShardIsExpelled, checkSettledState, currentLearners } from './checkers.ts'
import { ConfigChanges } from './config-changes.ts'
import { Workload } from './workload.ts'

/** The share of the runs in which shards lose data. */
const DISASTER_CHANCE = 0.3

class Run extends AdministeredRun {
  readonly workload: Workload
  readonly configChanges: ConfigChanges
  /** The length of shard 0's log once it has the users. No recovery goes back further. */
  private readonly setupEntryCount: number

  constructor(seed: number, trace: (line: string) => void) {
    super(seed, trace)
    this.workload = new Workload(this.deployment)
    this.configChanges = new ConfigChanges(this.deployment)
    this.setupEntryCount = this.deployment.shards[0]!.log.length
    this.armFaults()
  }

  protected async play(): Promise<void> {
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
      if (random.chance(0.3))
        void this.tryRequest({ action: 'hybrids', isRemoval: false, pairs: [...toWords(random.bytes(80))] })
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
    const learners = currentLearners(deployment)
    for (const { shard } of learners) {
      // A `resync` line waits for the next second.
      shard.advanceTime(1000)
      for (const replica of shard.replicas) replica.catchUp()
    }
    await workload.sessionMirror.assertMatches(
      learners[0]!.services.accounting,
      learners.map(({ store }) => store),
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
}

export async function runShardSimulation(
  seed: number,
  trace: (line: string) => void = () => {},
): Promise<RunResult> {
  const run = new Run(seed, trace)
  return {
    ...(await run.execute()),
    announces: run.workload.acknowledgedAnnounces,
    configChanges: run.configChanges.acknowledgedCount,
  }
}
