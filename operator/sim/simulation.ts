// One deterministic simulation run of a cluster, in three phases. In the fault phase, random spec changes and
// faults are injected. In the recovery phase, faults stop and the cluster must converge to its spec. In the
// idle phase, the operator must not write anything. The same seed and options always give the same run.

import { Random } from '@skep/testing/sim/random.ts'
import { ORDINAL_LABEL, POD_LABEL } from '../api/labels.ts'
import type { TrackerClusterSpec } from '../api/types.ts'
import { largestOddAtMost, rfc3339 } from '../api/units.ts'
import { ApiServer, Crash, type FaultInjectionState, type StoredObject } from './api-server.ts'
import { Invariants } from './invariants.ts'
import { Kubernetes, nodeOf } from './kubernetes.ts'
import { Operator, type SimEnvironment } from './operator.ts'
import { RaftGroup, type ReplicaProcess } from './raft-group.ts'

export type SimOptions = {
  readonly seed: number
  /** Length of the fault phase in simulated seconds. Default 180. */
  readonly faultSeconds?: number
  /** Scripted spec and annotation changes to use instead of random ones. `at` is in seconds. */
  readonly specChanges?: readonly {
    readonly at: number
    readonly spec?: TrackerClusterSpec
    readonly annotations?: Record<string, string>
  }[]
  /**
   * Crash and restart the operator at this crash point (before or after a write). If absent, crashes are
   * random.
   */
  readonly crashAtPoint?: number
  /** Inject no faults other than the `crashAtPoint` crash. */
  readonly noFaults?: boolean
  /** Receives the trace output, line by line. */
  readonly trace?: (line: string) => void
}

export type SimulationOutcome = {
  readonly seed: number
  readonly violation: string | null
  /**
   * Simulated seconds from the end of the fault phase until convergence, or null if the cluster never
   * converged.
   */
  readonly secondsToConverge: number | null
  readonly reconcileCount: number
  readonly operatorWriteCount: number
  readonly operatorCrashCount: number
  readonly actionCounts: ReadonlyMap<string, number>
  readonly faults: ReadonlyMap<string, number>
}

const TICK_MS = 500
const START_MS = Date.parse('2026-01-03T12:00:00Z')
/**
 * Deadline for convergence after the fault phase. It allows for detecting lost nodes and refilling volumes.
 */
const CONVERGENCE_TIMEOUT_MS = 900_000
/**
 * The check that an idle operator writes nothing begins after this many consecutive ticks without a write.
 */
const TICKS_WITHOUT_WRITES = 20
const MAX_TICKS_BEFORE_IDLE_CHECK = 200
/** How long the simulation checks that the operator writes nothing after the cluster has converged. */
const IDLE_PHASE_MS = 120_000
/**
 * Returns the maximum number of reconciles allowed while a converged cluster is idle: one every ten seconds,
 * or every two seconds with per-replica Services, plus a margin of six.
 */
const maxIdleReconciles = (hasPerReplicaServices: boolean): number =>
  IDLE_PHASE_MS / (hasPerReplicaServices ? 2000 : 10_000) + 6
/** Maximum average write rate per simulated second. A higher rate indicates a hot loop. */
const MAX_WRITES_PER_SECOND = 6

const RECOVERY_CONFIRMATION = 'I accept losing what only the lost replicas had'

export class Simulation {
  private readonly options: SimOptions
  private readonly random: Random
  private nowMs = START_MS
  readonly server: ApiServer
  readonly raftGroup: RaftGroup
  readonly kubernetes: Kubernetes
  readonly invariants: Invariants
  private readonly faults: FaultInjectionState
  private readonly environment: SimEnvironment
  private operator: Operator
  /** A previous operator that has lost its Lease but is still running. */
  private staleOperator: { operator: Operator; untilMs: number } | null = null
  private reconcileCount = 0
  private operatorCrashCount = 0
  private operatorDownUntilMs = 0
  private readonly faultCounts = new Map<string, number>()
  private scheduledNodeRecoveries: { at: number; heal: () => void }[] = []

  constructor(o: SimOptions) {
    this.options = o
    this.random = new Random(o.seed)
    this.server = new ApiServer(() => rfc3339(this.nowMs))
    this.raftGroup = new RaftGroup(this.random.fork())
    this.kubernetes = new Kubernetes(
      this.server,
      this.raftGroup,
      this.random.fork(),
      this.random.between(4, 7),
    )
    const noFaults = o.noFaults === true
    this.faults = {
      random: this.random,
      requestFailureProbability: noFaults ? 0 : this.random.pick([0, 0, 0.01, 0.05]),
      crashPointsRemaining: o.crashAtPoint ?? this.chooseCrashPointsUntilCrash(),
    }
    this.invariants = new Invariants(this.server, this.raftGroup, () => this.nowMs)
    this.environment = {
      server: this.server,
      raftGroup: this.raftGroup,
      kubernetes: this.kubernetes,
      faults: this.faults,
      invariants: this.invariants,
      random: this.random.fork(),
      nowMs: () => this.nowMs,
      trace: (line) => this.log(line),
    }
    this.server.create({
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'TrackerCluster',
      metadata: { name: 't', namespace: 'n', annotations: {} },
      spec: o.specChanges?.[0]?.spec ?? this.initialSpec(),
    })
    this.operator = new Operator(this.environment)
  }

  private log(line: string): void {
    this.options.trace?.(`${((this.nowMs - START_MS) / 1000).toFixed(2).padStart(8)} ${line}`)
  }

  /**
   * Returns the number of crash points until the operator crashes, or Infinity for never. Each write has one
   * crash point before it and one after it.
   */
  private chooseCrashPointsUntilCrash(): number {
    if (this.options.noFaults === true || this.options.crashAtPoint !== undefined)
      return Number.POSITIVE_INFINITY
    return this.random.chance(0.6) ? this.random.between(1, 40) : Number.POSITIVE_INFINITY
  }

  private initialSpec(): Record<string, unknown> {
    const retention = this.random.pick(['Retain', 'Delete'])
    return {
      replicas: this.random.pick([1, 3, 3, 5]),
      replaceAfterSeconds: 30,
      image: { tag: '1.2.0' },
      rollout: { surge: this.random.chance(0.3), settleSeconds: this.random.pick([0, 2, 5]) },
      storage: { retention },
      services: { perReplica: { enabled: this.options.seed % 2 === 0 } },
    }
  }

  private hasPerReplicaServices(): boolean {
    const spec = this.server.get('TrackerCluster', 'n', 't')?.spec as TrackerClusterSpec | undefined
    return spec?.services?.perReplica?.enabled === true
  }

  async run(): Promise<SimulationOutcome> {
    const faultMs = (this.options.faultSeconds ?? 180) * 1000
    const faultsEndMs = START_MS + faultMs
    let convergedMs: number | null = null
    while (this.nowMs < faultsEndMs && this.invariants.firstViolation === null) {
      this.injectFaults()
      await this.tick(0.3)
    }
    this.stopFaults()
    while (this.nowMs < faultsEndMs + CONVERGENCE_TIMEOUT_MS && this.invariants.firstViolation === null) {
      this.requestRecovery()
      await this.tick(0.1)
      if (!this.hasConverged()) continue
      convergedMs = this.nowMs - faultsEndMs
      break
    }
    if (this.invariants.firstViolation === null && convergedMs === null)
      this.invariants.reportViolation(
        `not converged ${CONVERGENCE_TIMEOUT_MS / 1000} seconds after the last fault: ${this.describeDivergence()}`,
      )
    if (this.invariants.firstViolation === null) await this.checkIdle()
    if (this.invariants.firstViolation === null && this.options.noFaults !== true && this.random.chance(0.3))
      await this.deleteAndRecreate()
    const seconds = (this.nowMs - START_MS) / 1000
    if (
      this.invariants.firstViolation === null &&
      this.invariants.operatorWriteCount > seconds * MAX_WRITES_PER_SECOND
    )
      this.invariants.reportViolation(
        `${this.invariants.operatorWriteCount} writes in ${seconds} seconds: a hot loop`,
      )
    return {
      seed: this.options.seed,
      violation: this.invariants.firstViolation,
      secondsToConverge: convergedMs === null ? null : convergedMs / 1000,
      reconcileCount: this.reconcileCount + this.operator.reconcileCount,
      operatorWriteCount: this.invariants.operatorWriteCount,
      operatorCrashCount: this.operatorCrashCount,
      actionCounts: this.invariants.actionCounts,
      faults: this.faultCounts,
    }
  }

  /** Checks that the operator writes nothing for two minutes after the cluster has converged. */
  private async checkIdle(): Promise<void> {
    // First wait until the operator has stopped writing, since the last fault may have delayed effects. If it
    // never stops, the write count check below reports a violation.
    for (let quiet = 0, i = 0; quiet < TICKS_WITHOUT_WRITES && i < MAX_TICKS_BEFORE_IDLE_CHECK; i++) {
      const before = this.invariants.operatorWriteCount
      await this.tick(0)
      quiet = this.invariants.operatorWriteCount === before ? quiet + 1 : 0
    }
    const [writes, passes] = [this.invariants.operatorWriteCount, this.operator.reconcileCount]
    const until = this.nowMs + IDLE_PHASE_MS
    while (this.nowMs < until) await this.tick(0)
    const wrote = this.invariants.operatorWriteCount - writes
    if (wrote > 0) this.invariants.reportViolation(`${wrote} writes although nothing has changed`)
    const reconciles = this.operator.reconcileCount - passes
    if (reconciles > maxIdleReconciles(this.hasPerReplicaServices()))
      this.invariants.reportViolation(
        `${reconciles} reconciles in ${IDLE_PHASE_MS / 1000} seconds although nothing has changed`,
      )
    if (!this.hasConverged())
      this.invariants.reportViolation(`diverged after converging: ${this.describeDivergence()}`)
  }

  /**
   * Deletes the resource. With retention Delete, the volumes must be gone. Otherwise, recreating the resource
   * must bring back the same cluster.
   */
  private async deleteAndRecreate(): Promise<void> {
    const { server, raftGroup } = this
    const before = server.get('TrackerCluster', 'n', 't')!
    const { storage } = before.spec as TrackerClusterSpec
    const claims = server.list('PersistentVolumeClaim').length
    this.invariants.wasClusterDeleted = true
    this.log(`DELETED, retention ${storage?.retention}`)
    server.delete('TrackerCluster', 'n', 't', {})
    const overlap = this.random.chance(0.5)
    const gone = (): boolean =>
      server.get('TrackerCluster', 'n', 't') === null && (overlap || this.kubernetes.pods().length === 0)
    if (!(await this.runUntil(gone)))
      return this.invariants.reportViolation('the deleted resource still exists')
    const left = server.list('PersistentVolumeClaim').length
    if (storage?.retention === 'Delete') {
      if (left > 0) this.invariants.reportViolation(`${left} volumes are left`)
      return
    }
    if (left !== claims) return this.invariants.reportViolation(`${left} of ${claims} volumes are left`)
    const { id, bootstraps } = { id: raftGroup.clusterID, bootstraps: raftGroup.bootstrapCount }
    server.create({ ...before, metadata: { name: 't', namespace: 'n', annotations: {} } })
    this.log('RECREATED')
    if (!(await this.runUntil(() => this.operator.lastPlan !== null && this.hasConverged())))
      this.invariants.reportViolation(`not converged after recreation: ${this.describeDivergence()}`)
    if (raftGroup.clusterID !== id || raftGroup.bootstrapCount !== bootstraps)
      this.invariants.reportViolation('recreation produced a different cluster')
  }

  private async runUntil(is: () => boolean): Promise<boolean> {
    const end = this.nowMs + CONVERGENCE_TIMEOUT_MS
    while (this.nowMs < end && this.invariants.firstViolation === null) {
      await this.tick(0.1)
      if (is()) return true
    }
    return false
  }

  private async tick(cacheLagProbability: number): Promise<void> {
    this.nowMs += TICK_MS
    this.kubernetes.tick(this.nowMs)
    this.raftGroup.tick(this.nowMs)
    this.invariants.tick()
    this.invariants.checkServiceTargets(
      this.kubernetes.pods(),
      this.nowMs >= this.operatorDownUntilMs ? this.operator.lastPlan : null,
    )
    await this.tickStaleOperator()
    if (this.nowMs < this.operatorDownUntilMs) return
    try {
      await this.operator.tick(cacheLagProbability)
    } catch (error) {
      if (!(error instanceof Crash)) throw error
      this.crashOperator(error.message)
    }
  }

  private async tickStaleOperator(): Promise<void> {
    if (this.staleOperator === null) return
    try {
      await this.staleOperator.operator.tick(0.8)
    } catch (error) {
      if (!(error instanceof Crash)) throw error
      this.staleOperator = null
      return
    }
    if (this.nowMs >= this.staleOperator.untilMs) this.staleOperator = null
  }

  private crashOperator(where: string): void {
    this.log(`CRASH ${where}`)
    this.operatorCrashCount++
    this.reconcileCount += this.operator.reconcileCount
    this.operatorDownUntilMs = this.nowMs + this.random.between(0, 8000)
    this.faults.crashPointsRemaining = this.chooseCrashPointsUntilCrash()
    if (this.options.noFaults !== true && this.random.chance(0.3))
      this.staleOperator = {
        operator: this.operator,
        untilMs: this.nowMs + this.random.between(2000, 15_000),
      }
    this.operator = new Operator(this.environment)
  }

  // Spec changes and faults

  private injectFaults(): void {
    const seconds = (this.nowMs - START_MS) / 1000
    for (const w of this.options.specChanges ?? [])
      if (w.at > seconds - TICK_MS / 1000 && w.at <= seconds)
        this.updateSpec(w.spec ?? {}, w.annotations ?? {})
    for (const h of this.scheduledNodeRecoveries.filter((x) => x.at <= this.nowMs)) h.heal()
    this.scheduledNodeRecoveries = this.scheduledNodeRecoveries.filter((x) => x.at > this.nowMs)
    if (this.options.noFaults === true) return
    if (this.options.specChanges === undefined && this.random.chance(TICK_MS / 20_000))
      this.randomSpecChange()
    if (this.random.chance(TICK_MS / 25_000)) this.injectRandomFault()
    this.requestRecovery()
  }

  private updateSpec(spec: TrackerClusterSpec, annotations: Record<string, string>): void {
    const existing = this.server.get('TrackerCluster', 'n', 't')
    if (existing === null) return
    this.log(`SPEC ${JSON.stringify({ ...spec, ...annotations })}`)
    const next = { ...existing.spec, ...spec }
    this.server.update(existing, {
      ...(JSON.stringify(next) === JSON.stringify(existing.spec) ? {} : { spec: next }),
      metadata: { annotations: { ...existing.metadata.annotations, ...annotations } },
    })
  }

  private randomSpecChange(): void {
    const { random } = this
    const changes: (() => void)[] = [
      () => this.updateSpec({ replicas: random.pick([1, 2, 3, 4, 5, 7]) }, {}),
      () => this.updateSpec({ replicas: random.pick([3, 5]) }, {}),
      () => this.updateSpec({ maxVoters: random.pick([1, 3, 5, 7]) }, {}),
      () => this.updateSpec({ image: { tag: random.pick(['1.2.0', '1.2.1', '1.3.0', 'bad']) } }, {}),
      () => this.updateSpec({ image: { tag: random.pick(['1.2.0', '1.2.1']) } }, {}),
      () => this.updateSpec({}, { 'skep.dev/restart': String(random.below(100)) }),
      () => this.updateSpec({}, { 'skep.dev/rotate-key': String(random.below(100)) }),
      () => this.updateSpec({ hibernated: random.chance(0.5) }, {}),
      () => this.updateSpec({ paused: random.chance(0.3) }, {}),
      () => this.updateSpec({ storage: { retention: random.pick(['Retain', 'Delete']) } }, {}),
      () => this.updateSpec({ multicast: { enabled: random.chance(0.5) } }, {}),
      () => this.updateSpec({ replicaTls: { mode: random.pick(['off', 'optional', 'required']) } }, {}),
    ]
    random.pick(changes)()
  }

  private injectRandomFault(): void {
    const { random, kubernetes, server } = this
    const pods = kubernetes.pods()
    if (pods.length === 0) return
    const pod = random.pick(pods)
    const faults: [string, () => void][] = [
      ['process killed', () => kubernetes.killProcess(pod, 137)],
      ['pod deleted', () => server.delete('Pod', 'n', pod.metadata.name, {})],
      ['node lost', () => this.loseNode(nodeOf(pod), random.between(3000, 120_000))],
      ['node lost', () => this.loseNode(nodeOf(pod), random.between(3000, 20_000))],
      ['volume lost', () => this.loseVolume(pod.metadata.name)],
      ['scaled manually', () => this.scaleManually()],
      ...(random.chance(0.1) ? [['majority lost', () => this.loseMajority()] as [string, () => void]] : []),
    ]
    const [what, inject] = random.pick(faults)
    this.log(`FAULT ${what}: ${pod.metadata.name}`)
    this.faultCounts.set(what, (this.faultCounts.get(what) ?? 0) + 1)
    this.invariants.lastFaultAtMs = this.nowMs
    inject()
  }

  private loseNode(node: string, forMs: number): void {
    if (node === '' || !this.kubernetes.nodes.get(node)!.isUp) return
    this.kubernetes.loseNode(node)
    this.scheduledNodeRecoveries.push({
      at: this.nowMs + forMs,
      heal: () => {
        this.log(`HEAL ${node}`)
        this.kubernetes.healNode(node)
      },
    })
  }

  /**
   * True if there are at least three voters, each with all acknowledged entries on a volume that is not being
   * deleted. A terminating replica still responds for seconds after losing its volume, and another loss in
   * that time could leave no data to recover from.
   */
  private isFullyReplicated(): boolean {
    const { raftGroup, server } = this
    const stays = (p: ReplicaProcess): boolean => {
      const claim = server.get('PersistentVolumeClaim', 'n', `data-${p.pod}`)
      return claim?.metadata.uid === p.claimUid && claim.metadata.deletionTimestamp === undefined
    }
    if (raftGroup.pendingMembershipChange !== null || raftGroup.voters().length < 3) return false
    return raftGroup.voters().every(({ id }) => {
      const p = raftGroup.liveProcessOf(id, this.nowMs)
      return (
        p !== null && stays(p) && raftGroup.matchIndexOf(id, this.nowMs) >= raftGroup.lastAcknowledgedIndex
      )
    })
  }

  /** Destroys a pod's volume, but only if the Raft group can tolerate its loss. */
  private loseVolume(pod: string): void {
    const p = this.kubernetes.processOf(pod)
    const claim = this.server.get('PersistentVolumeClaim', 'n', `data-${pod}`)
    if (p === null || claim === null || !this.isFullyReplicated()) return
    this.server.delete('PersistentVolumeClaim', 'n', claim.metadata.name, {})
    this.server.delete('Pod', 'n', pod, {})
  }

  /**
   * Destroys the volumes of a majority of voters at once. It does so only if all voters are up to date, so
   * that the cluster can be recovered from a remaining one.
   */
  private loseMajority(): void {
    const { raftGroup, server } = this
    if (!this.isFullyReplicated()) return
    const voters = raftGroup.voters()
    for (const { name } of voters.slice(0, Math.floor(voters.length / 2) + 1)) {
      server.delete('PersistentVolumeClaim', 'n', `data-${name}`, {})
      server.delete('Pod', 'n', name, { force: true })
      const p = [...raftGroup.processesByPodUid.values()].find((x) => x.pod === name)
      if (p !== undefined) raftGroup.processesByPodUid.delete(p.podUid)
    }
  }

  private scaleManually(): void {
    const set = this.server.get('StatefulSet', 'n', 't')
    if (set === null) return
    const { replicas } = set.spec as { replicas: number }
    this.server.update(set, { spec: { ...set.spec, replicas: Math.max(0, replicas - 1) } })
  }

  /** If a majority of volumes is lost, sets the recover annotation as a user would. */
  private requestRecovery(): void {
    const { raftGroup, server } = this
    if (raftGroup.clusterID === '' || !this.random.chance(TICK_MS / 5000)) return
    const intact = raftGroup
      .voters()
      .filter((m) =>
        [...raftGroup.disksByClaimUid].some(
          ([uid, d]) =>
            d?.memberID === m.id && server.list('PersistentVolumeClaim').some((c) => c.metadata.uid === uid),
        ),
      ).length
    if (intact * 2 > raftGroup.voters().length) return
    const recorded = (server.get('TrackerCluster', 'n', 't')?.status as { clusterID?: string } | undefined)
      ?.clusterID
    if (recorded !== undefined)
      this.updateSpec({}, { 'skep.dev/recover': `${recorded} ${RECOVERY_CONFIRMATION}` })
  }

  private stopFaults(): void {
    this.log('PEACE')
    this.staleOperator = null
    for (const h of this.scheduledNodeRecoveries) h.heal()
    this.scheduledNodeRecoveries = []
    Object.assign(this.faults, {
      requestFailureProbability: 0,
      crashPointsRemaining: Number.POSITIVE_INFINITY,
    })
    if (this.options.specChanges === undefined) {
      const spec = this.server.get('TrackerCluster', 'n', 't')!.spec as { image: { tag: string } }
      const tag = spec.image.tag === 'bad' ? '1.2.1' : spec.image.tag
      this.updateSpec({ paused: false, hibernated: false, image: { tag } }, { 'skep.dev/allow-skew': tag })
    }
  }

  // Convergence checks

  private hasConverged(): boolean {
    return this.describeDivergence() === ''
  }

  /**
   * Returns why the cluster has not converged, or '' if both the ground truth and the operator's status match
   * the spec.
   */
  private describeDivergence(): string {
    const { server, raftGroup } = this
    const resource = server.get('TrackerCluster', 'n', 't')
    if (resource === null) return ''
    const { replicas = 3, maxVoters = 5, hibernated } = resource.spec as TrackerClusterSpec
    const pods = this.kubernetes.pods()
    const plan = this.operator.lastPlan
    if (plan === null) return 'no reconcile yet'
    if (hibernated === true) return pods.length === 0 ? '' : 'a hibernated cluster still has pods'
    if (plan.reason !== 'Reconciled') return `${plan.reason}: ${plan.message}`
    if (pods.length !== replicas) return `${pods.length} pods`
    const set = server.get('StatefulSet', 'n', 't')
    if (set === null) return 'no StatefulSet yet'
    const { updateRevision: revision, observedGeneration } = set.status as {
      updateRevision: string
      observedGeneration: number
    }
    if (observedGeneration !== set.metadata.generation)
      return 'the StatefulSet controller has not observed the template'
    if (pods.some((p) => p.metadata.labels!['controller-revision-hash'] !== revision))
      return 'pods of an older template'
    if (raftGroup.members.length !== replicas) return `${raftGroup.members.length} members`
    const own = server.list('Service').filter((s) => s.metadata.labels?.[ORDINAL_LABEL] !== undefined)
    if (own.length !== (this.hasPerReplicaServices() ? 2 * replicas : 0))
      return `${own.length} per-replica Services`
    const away = own.find((s) => !s.metadata.name.endsWith(selectedPodOf(s).replace(/^t/, '')))
    if (away !== undefined) return `${away.metadata.name} selects ${selectedPodOf(away)}`
    const voters = largestOddAtMost(Math.min(replicas, maxVoters))
    if (raftGroup.voters().length !== voters) return `${raftGroup.voters().length} voters`
    if (raftGroup.members.some((m) => raftGroup.liveProcessOf(m.id, this.nowMs) === null))
      return 'members that are not alive'
    const ready = (resource.status as { conditions: { type: string; status: string }[] }).conditions.find(
      (c) => c.type === 'Ready',
    )
    return ready?.status === 'True' ? '' : 'not Ready'
  }
}

const selectedPodOf = (service: StoredObject): string =>
  (service.spec as { selector: Record<string, string> }).selector[POD_LABEL] ?? '-'

/** A scripted lifecycle, used to test a crash at each of the operator's writes. */
export const LIFECYCLE_SCRIPT: NonNullable<SimOptions['specChanges']> = [
  {
    at: 0,
    spec: {
      replicas: 3,
      image: { tag: '1.2.0' },
      rollout: { settleSeconds: 0 },
      replaceAfterSeconds: 30,
      services: { perReplica: { enabled: true } },
    },
  },
  { at: 30, spec: { replicas: 5 } },
  { at: 60, spec: { image: { tag: '1.2.1' } } },
  { at: 90, spec: { replicas: 3, storage: { retention: 'Delete' } } },
  { at: 120, annotations: { 'skep.dev/rotate-key': 'a' } },
  { at: 150, spec: { hibernated: true } },
  { at: 170, spec: { hibernated: false } },
]
export const LIFECYCLE_SECONDS = 190

export const simulate = (o: SimOptions): Promise<SimulationOutcome> => new Simulation(o).run()
