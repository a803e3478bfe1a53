// One deterministic simulation run of a cluster, in three phases. In the fault phase, random spec changes and
// faults are injected. In the recovery phase, faults stop and the cluster must converge to its spec. In the
// idle phase, the operator must not write anything. The same seed and options always give the same run.

import { Random } from '@skep/testing/sim/random.ts'
import type { KubeObject, ObjectOfKind } from '../api/clients.ts'
import { POD_NAME_LABEL, REPLICA_ORDINAL_LABEL } from '../api/labels.ts'
import type { TrackerClusterSpec } from '../api/types.ts'
import { formatRfc3339, largestOddAtMost, parseByteQuantity } from '../api/units.ts'
import { claimTemplateOf } from '../resources/statefulset.ts'
import { mutateObject, WRITE_KINDS } from './admission.ts'
import {
  ApiServer,
  type FaultInjectionState,
  SimulatedOperatorCrash,
  type StoredObject,
} from './api-server.ts'
import { InvariantChecker } from './invariants.ts'
import { MISSING_STORAGE_CLASS, nodeNameOf, SimulatedKubernetes } from './kubernetes.ts'
import { type SimEnvironment, SimulatedOperator } from './operator.ts'
import { RaftGroup, type ReplicaProcess } from './raft-group.ts'
import { SimulatedSpecEditor } from './spec-editor.ts'

export type SimOptions = {
  readonly seed: number
  /** Length of the fault phase in simulated seconds. Default 180. */
  readonly faultPhaseSeconds?: number
  /** Scripted spec and annotation changes to use instead of random ones. */
  readonly scriptedSpecChanges?: readonly {
    readonly atSeconds: number
    readonly spec?: TrackerClusterSpec
    readonly annotations?: Record<string, string>
  }[]
  /**
   * Crash and restart the operator at this crash point (before or after a write). If absent, crashes are
   * random.
   */
  readonly operatorCrashPointNumber?: number
  /** Inject no faults other than the operator crash at `operatorCrashPointNumber`. */
  readonly disableRandomFaults?: boolean
  /** Called before each tick of the fault phase, to inject scripted faults. */
  readonly onFaultPhaseTick?: (simulation: Simulation, seconds: number) => void
  /** Ends the fault phase early. */
  readonly isFaultPhaseOver?: () => boolean
  /** Receives the trace output, line by line. */
  readonly onTraceLine?: (line: string) => void
}

export type SimulationOutcome = {
  readonly seed: number
  readonly invariantViolation: string | null
  /**
   * Simulated seconds from the end of the fault phase until convergence, or null if the cluster never
   * converged.
   */
  readonly secondsToConverge: number | null
  readonly reconcileCount: number
  readonly operatorWriteCount: number
  readonly operatorCrashCount: number
  readonly operatorActionCountsByKind: ReadonlyMap<string, number>
  readonly faultCountsByKind: ReadonlyMap<string, number>
}

const TICK_MS = 500
/** Time that the operator gets to notice that a write is no longer refused. */
const MAX_RETRY_DELAY_MS = 30_000
const START_MS = Date.parse('2026-01-03T12:00:00Z')
/**
 * Time that the cluster has to match its spec after fault injection ends, including replacing lost replicas.
 */
const CONVERGENCE_TIMEOUT_MS = 900_000
/**
 * The check that an idle operator writes nothing begins after this many consecutive ticks without a write.
 */
const QUIET_TICKS_BEFORE_IDLE_CHECK = 20
const MAX_TICKS_BEFORE_IDLE_CHECK = 200
/** How long the simulation checks that the operator writes nothing after the cluster has converged. */
const IDLE_CHECK_DURATION_MS = 120_000

/**
 * Returns the maximum number of reconciles allowed while a converged cluster is idle: one every ten seconds,
 * or every two seconds with per-replica Services, plus a margin of six.
 */
function maxIdleReconciles(hasPerReplicaServices: boolean): number {
  return IDLE_CHECK_DURATION_MS / (hasPerReplicaServices ? 2000 : 10_000) + 6
}

/** Maximum average write rate per simulated second. A higher rate indicates a hot loop. */
const MAX_API_WRITES_PER_SECOND = 6

const RECOVER_ANNOTATION_TEXT = 'I accept losing what only the lost replicas had'

export class Simulation {
  private readonly options: SimOptions
  private readonly random: Random
  private nowMs = START_MS
  readonly apiServer: ApiServer
  readonly raftGroup: RaftGroup
  readonly kubernetes: SimulatedKubernetes
  readonly invariants: InvariantChecker
  readonly faultInjection: FaultInjectionState
  readonly specEditor: SimulatedSpecEditor
  readonly environment: SimEnvironment
  private operator: SimulatedOperator
  /** A previous operator that has lost its Lease but is still running. */
  private deposedOperator: { operator: SimulatedOperator; untilMs: number } | null = null
  private reconcileCount = 0
  private operatorCrashCount = 0
  private operatorDownUntilMs = 0
  private servicesRefusedUntilMs = 0
  private readonly faultCountsByKind = new Map<string, number>()
  private scheduledNodeRecoveries: { atMs: number; recoverNode: () => void }[] = []

  constructor(o: SimOptions) {
    this.options = o
    this.random = new Random(o.seed)
    this.apiServer = new ApiServer(() => formatRfc3339(this.nowMs))
    this.raftGroup = new RaftGroup(this.random.fork())
    this.kubernetes = new SimulatedKubernetes(
      this.apiServer,
      this.raftGroup,
      this.random.fork(),
      this.random.between(4, 7),
    )
    const noFaults = o.disableRandomFaults === true
    if (!noFaults && o.seed % 3 === 1) this.apiServer.admit = mutateObject
    this.faultInjection = {
      refusedWrite: null,
      random: this.random,
      requestFailureProbability: noFaults ? 0 : this.random.pick([0, 0, 0.01, 0.05]),
      crashPointsUntilCrash: o.operatorCrashPointNumber ?? this.chooseCrashPointsUntilCrash(),
    }
    this.invariants = new InvariantChecker(this.apiServer, this.raftGroup, () => this.nowMs)
    this.environment = {
      apiServer: this.apiServer,
      raftGroup: this.raftGroup,
      kubernetes: this.kubernetes,
      faultInjection: this.faultInjection,
      invariants: this.invariants,
      random: this.random.fork(),
      warnings: [],
      nowMs: () => this.nowMs,
      writeTraceLine: (line) => this.writeTraceLine(line),
    }
    this.specEditor = new SimulatedSpecEditor(this.environment, new Random(o.seed + 1))
    this.apiServer.create({
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'TrackerCluster',
      metadata: { name: 't', namespace: 'n', annotations: {} },
      spec: o.scriptedSpecChanges?.[0]?.spec ?? this.randomInitialSpec(),
    })
    this.operator = new SimulatedOperator(this.environment)
  }

  private writeTraceLine(line: string): void {
    this.options.onTraceLine?.(`${((this.nowMs - START_MS) / 1000).toFixed(2).padStart(8)} ${line}`)
  }

  /**
   * Returns the number of crash points until the operator crashes, or Infinity for never. Each write has one
   * crash point before it and one after it.
   */
  private chooseCrashPointsUntilCrash(): number {
    if (this.options.disableRandomFaults === true || this.options.operatorCrashPointNumber !== undefined)
      return Number.POSITIVE_INFINITY
    return this.random.chance(0.6) ? this.random.between(1, 40) : Number.POSITIVE_INFINITY
  }

  private randomInitialSpec(): Record<string, unknown> {
    const retention = this.random.pick(['Retain', 'Delete'])
    return {
      replicas: this.random.pick([1, 3, 3, 5]),
      replaceAfterSeconds: 30,
      image: { tag: '1.2.0' },
      rollout: { surge: this.random.chance(0.3), settleSeconds: this.random.pick([0, 2, 5]) },
      storage: { retention, className: this.options.seed % 10 === 7 ? MISSING_STORAGE_CLASS : 'fast' },
      services: { perReplica: { enabled: this.options.seed % 2 === 0 } },
    }
  }

  private hasPerReplicaServices(): boolean {
    const spec = this.apiServer.get('TrackerCluster', 'n', 't')?.spec as TrackerClusterSpec | undefined
    return spec?.services?.perReplica?.enabled === true
  }

  async run(): Promise<SimulationOutcome> {
    const faultMs = (this.options.faultPhaseSeconds ?? 180) * 1000
    let convergedMs: number | null = null
    while (this.nowMs < START_MS + faultMs && this.invariants.firstViolation === null) {
      if (this.options.isFaultPhaseOver?.()) break
      this.injectFaults()
      await this.tick(0.3)
    }
    const faultsEndMs = this.nowMs
    this.stopFaults()
    while (this.nowMs < faultsEndMs + CONVERGENCE_TIMEOUT_MS && this.invariants.firstViolation === null) {
      this.annotateRecoverIfQuorumLost()
      if (this.operator.lastPlan?.reason === 'SpecNotApplied') this.specEditor.acceptTableSize()
      await this.tick(0.1)
      if (!this.hasConverged()) continue
      convergedMs = this.nowMs - faultsEndMs
      break
    }
    if (this.invariants.firstViolation === null && convergedMs === null)
      this.invariants.reportViolation(
        `not converged ${CONVERGENCE_TIMEOUT_MS / 1000} seconds after the last fault: ${this.whyNotConverged()}`,
      )
    if (this.invariants.firstViolation === null) await this.checkNoWritesWhileIdle()
    if (
      this.invariants.firstViolation === null &&
      this.options.disableRandomFaults !== true &&
      this.random.chance(0.3)
    )
      await this.deleteAndRecreateCluster()
    const seconds = (this.nowMs - START_MS) / 1000
    if (
      this.invariants.firstViolation === null &&
      this.invariants.operatorWriteCount > seconds * MAX_API_WRITES_PER_SECOND
    )
      this.invariants.reportViolation(
        `${this.invariants.operatorWriteCount} API writes in ${seconds} seconds: the operator is in a hot loop`,
      )
    return {
      seed: this.options.seed,
      invariantViolation: this.invariants.firstViolation,
      secondsToConverge: convergedMs === null ? null : convergedMs / 1000,
      reconcileCount: this.reconcileCount + this.operator.reconcileCount,
      operatorWriteCount: this.invariants.operatorWriteCount,
      operatorCrashCount: this.operatorCrashCount,
      operatorActionCountsByKind: this.invariants.operatorActionCountsByKind,
      faultCountsByKind: this.faultCountsByKind,
    }
  }

  /** Checks that the operator writes nothing for two minutes after the cluster has converged. */
  private async checkNoWritesWhileIdle(): Promise<void> {
    // First wait until the operator has stopped writing, since the last fault may have delayed effects. If it
    // never stops, the write count check below reports a violation.
    for (
      let quiet = 0, i = 0;
      quiet < QUIET_TICKS_BEFORE_IDLE_CHECK && i < MAX_TICKS_BEFORE_IDLE_CHECK;
      i++
    ) {
      const before = this.invariants.operatorWriteCount
      await this.tick(0)
      const isWarmingUp = this.operator.lastPlan?.status.members?.some((m) => m.plannedSince)
      quiet = this.invariants.operatorWriteCount === before && !isWarmingUp ? quiet + 1 : 0
    }
    const [writes, passes] = [this.invariants.operatorWriteCount, this.operator.reconcileCount]
    const until = this.nowMs + IDLE_CHECK_DURATION_MS
    while (this.nowMs < until) await this.tick(0)
    const wrote = this.invariants.operatorWriteCount - writes
    if (wrote > 0)
      this.invariants.reportViolation(`the operator made ${wrote} API writes although nothing has changed`)
    const reconciles = this.operator.reconcileCount - passes
    if (reconciles > maxIdleReconciles(this.hasPerReplicaServices()))
      this.invariants.reportViolation(
        `${reconciles} reconciles in ${IDLE_CHECK_DURATION_MS / 1000} seconds although nothing has changed`,
      )
    this.invariants.checkReportedFaultTolerance()
    if (!this.hasConverged())
      this.invariants.reportViolation(`diverged after converging: ${this.whyNotConverged()}`)
  }

  /**
   * Deletes the resource. With retention Delete, the volumes must be gone. Otherwise, recreating the resource
   * must bring back the same cluster.
   */
  private async deleteAndRecreateCluster(): Promise<void> {
    const { apiServer, raftGroup } = this
    const before = apiServer.get('TrackerCluster', 'n', 't')!
    const { storage } = before.spec as TrackerClusterSpec
    const claims = apiServer.list('PersistentVolumeClaim').length
    this.invariants.wasClusterDeleted = true
    this.writeTraceLine(`DELETED, retention ${storage?.retention}`)
    apiServer.delete('TrackerCluster', 'n', 't', {})
    const overlap = this.random.chance(0.5)
    const gone = (): boolean =>
      apiServer.get('TrackerCluster', 'n', 't') === null &&
      (overlap || this.kubernetes.listReplicaPods().length === 0)
    if (!(await this.runUntil(gone)))
      return this.invariants.reportViolation('the deleted resource still exists')
    // The garbage collector deletes the volumes after the resource.
    if (storage?.retention === 'Delete')
      await this.runUntil(() => apiServer.list('PersistentVolumeClaim').length === 0)
    const left = apiServer.list('PersistentVolumeClaim').length
    if (storage?.retention === 'Delete') {
      if (left > 0)
        this.invariants.reportViolation(
          `${left} volumes remain after the cluster was deleted with retention Delete`,
        )
      return
    }
    if (left !== claims)
      return this.invariants.reportViolation(
        `only ${left} of ${claims} volumes were retained after the cluster was deleted`,
      )
    const { id, bootstraps } = { id: raftGroup.clusterID, bootstraps: raftGroup.clusterBootstrapCount }
    apiServer.create({ ...before, metadata: { name: 't', namespace: 'n', annotations: {} } })
    this.writeTraceLine('RECREATED')
    if (!(await this.runUntil(() => this.operator.lastPlan !== null && this.hasConverged())))
      this.invariants.reportViolation(`not converged after recreation: ${this.whyNotConverged()}`)
    if (raftGroup.clusterID !== id || raftGroup.clusterBootstrapCount !== bootstraps)
      this.invariants.reportViolation(
        'recreating the TrackerCluster on its retained volumes bootstrapped a new cluster',
      )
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
    this.kubernetes.runControllersOnce(this.nowMs)
    this.raftGroup.advanceOneTick(this.nowMs)
    this.invariants.checkTickInvariants()
    if (this.faultInjection.refusedWrite?.endsWith(' Service'))
      this.servicesRefusedUntilMs = this.nowMs + MAX_RETRY_DELAY_MS
    this.invariants.checkServicesFailOver(
      this.kubernetes.listReplicaPods(),
      this.nowMs >= Math.max(this.operatorDownUntilMs, this.servicesRefusedUntilMs)
        ? this.operator.lastPlan
        : null,
    )
    await this.tickDeposedOperator()
    if (this.nowMs < this.operatorDownUntilMs) return
    try {
      await this.operator.syncCacheAndReconcile(cacheLagProbability)
    } catch (error) {
      if (!(error instanceof SimulatedOperatorCrash)) throw error
      this.crashOperator(error.message)
    }
  }

  private async tickDeposedOperator(): Promise<void> {
    if (this.deposedOperator === null) return
    try {
      await this.deposedOperator.operator.syncCacheAndReconcile(0.8)
    } catch (error) {
      if (!(error instanceof SimulatedOperatorCrash)) throw error
      this.deposedOperator = null
      return
    }
    if (this.nowMs >= this.deposedOperator.untilMs) this.deposedOperator = null
  }

  crashOperator(where: string): void {
    this.writeTraceLine(`CRASH ${where}`)
    this.operatorCrashCount++
    this.reconcileCount += this.operator.reconcileCount
    this.operatorDownUntilMs = this.nowMs + this.random.between(0, 8000)
    this.faultInjection.crashPointsUntilCrash = this.chooseCrashPointsUntilCrash()
    if (this.options.disableRandomFaults !== true && this.random.chance(0.3))
      this.deposedOperator = {
        operator: this.operator,
        untilMs: this.nowMs + this.random.between(2000, 15_000),
      }
    this.operator = new SimulatedOperator(this.environment)
  }

  private injectFaults(): void {
    const seconds = (this.nowMs - START_MS) / 1000
    this.options.onFaultPhaseTick?.(this, seconds)
    for (const w of this.options.scriptedSpecChanges ?? [])
      if (w.atSeconds > seconds - TICK_MS / 1000 && w.atSeconds <= seconds)
        this.updateSpec(w.spec ?? {}, w.annotations ?? {})
    for (const h of this.scheduledNodeRecoveries.filter((x) => x.atMs <= this.nowMs)) h.recoverNode()
    this.scheduledNodeRecoveries = this.scheduledNodeRecoveries.filter((x) => x.atMs > this.nowMs)
    if (this.options.disableRandomFaults === true) return
    if (this.options.scriptedSpecChanges === undefined && this.random.chance(TICK_MS / 20_000))
      this.applyRandomSpecChange()
    if (this.options.scriptedSpecChanges === undefined && this.options.seed % 2 === 1)
      this.specEditor.editAtRandom(TICK_MS)
    if (this.random.chance(TICK_MS / 25_000)) this.injectRandomFault()
    if (this.options.seed % 5 >= 3 && this.random.chance(TICK_MS / 40_000)) this.refuseRandomWrite()
    this.annotateRecoverIfQuorumLost()
  }

  /** Refuses one kind of write until the next call or the end of the fault phase. */
  private refuseRandomWrite(): void {
    this.faultInjection.refusedWrite = this.random.pick(WRITE_KINDS)
    this.writeTraceLine(`REFUSE ${this.faultInjection.refusedWrite}`)
  }

  updateSpec(spec: TrackerClusterSpec, annotations: Record<string, string>): void {
    const existing = this.apiServer.get('TrackerCluster', 'n', 't')
    if (existing === null) return
    this.apiServer.updateObject(existing, {
      metadata: { annotations: { ...existing.metadata.annotations, ...annotations } },
    })
    if (Object.keys(annotations).length > 0) this.writeTraceLine(`ANNOTATE ${JSON.stringify(annotations)}`)
    this.specEditor.setFields(spec)
  }

  private applyRandomSpecChange(): void {
    const { random } = this
    const className = ['fast', 'slow', MISSING_STORAGE_CLASS][(this.nowMs / TICK_MS) % 3]!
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
      () => this.updateSpec({ storage: { retention: random.pick(['Retain', 'Delete']), className } }, {}),
      () => this.updateSpec({ multicast: { enabled: random.chance(0.5) } }, {}),
      () => this.updateSpec({ tls: { mode: random.pick(['off', 'optional', 'required']) } }, {}),
    ]
    random.pick(changes)()
  }

  private injectRandomFault(): void {
    const { random, kubernetes, apiServer } = this
    const pods = kubernetes.listReplicaPods()
    if (pods.length === 0) return
    const pod = random.pick(pods)
    const faults: [string, () => void][] = [
      ['process killed', () => kubernetes.killProcess(pod, 137)],
      ['pod deleted', () => apiServer.delete('Pod', 'n', pod.metadata.name, {})],
      ['node lost', () => this.failNodeTemporarily(nodeNameOf(pod), random.between(3000, 120_000))],
      ['node lost', () => this.failNodeTemporarily(nodeNameOf(pod), random.between(3000, 20_000))],
      ['volume lost', () => this.destroyVolumeIfTolerable(pod.metadata.name)],
      ['scaled manually', () => this.scaleDownStatefulSetManually()],
      ...(random.chance(0.1)
        ? [['majority lost', () => this.destroyMajorityOfVolumes()] as [string, () => void]]
        : []),
    ]
    const [what, inject] = random.pick(faults)
    this.writeTraceLine(`FAULT ${what}: ${pod.metadata.name}`)
    this.faultCountsByKind.set(what, (this.faultCountsByKind.get(what) ?? 0) + 1)
    this.invariants.lastFaultAtMs = this.nowMs
    inject()
  }

  private failNodeTemporarily(node: string, forMs: number): void {
    if (node === '' || !this.kubernetes.nodesByName.get(node)!.isUp) return
    this.kubernetes.failNode(node)
    this.scheduledNodeRecoveries.push({
      atMs: this.nowMs + forMs,
      recoverNode: () => {
        this.writeTraceLine(`HEAL ${node}`)
        this.kubernetes.recoverNode(node)
      },
    })
  }

  /**
   * True if there are at least three voters, each with all acknowledged entries on a volume that is not being
   * deleted. A terminating replica still responds for seconds after losing its volume, and another loss in
   * that time could leave no data to recover from.
   */
  private isFullyReplicated(): boolean {
    const { raftGroup, apiServer } = this
    const stays = (p: ReplicaProcess): boolean => {
      const claim = apiServer.get('PersistentVolumeClaim', 'n', `data-${p.podName}`)
      return claim?.metadata.uid === p.claimUid && claim.metadata.deletionTimestamp === undefined
    }
    if (raftGroup.pendingMembershipChange !== null || raftGroup.voters().length < 3) return false
    return raftGroup.voters().every(({ id }) => {
      const p = raftGroup.liveProcessOfMember(id, this.nowMs)
      return (
        p !== null && stays(p) && raftGroup.matchIndexOf(id, this.nowMs) >= raftGroup.lastAcknowledgedIndex
      )
    })
  }

  /** Destroys a pod's volume, but only if the Raft group can tolerate its loss. */
  private destroyVolumeIfTolerable(pod: string): void {
    const p = this.kubernetes.replicaProcessOfPod(pod)
    const claim = this.apiServer.get('PersistentVolumeClaim', 'n', `data-${pod}`)
    if (p === null || claim === null || !this.isFullyReplicated()) return
    this.apiServer.delete('PersistentVolumeClaim', 'n', claim.metadata.name, {})
    this.apiServer.delete('Pod', 'n', pod, {})
  }

  /**
   * Destroys the volumes of a majority of voters at once. It does so only if all voters are up to date, so
   * that the cluster can be recovered from a remaining one.
   */
  private destroyMajorityOfVolumes(): void {
    const { raftGroup, apiServer } = this
    if (!this.isFullyReplicated()) return
    const voters = raftGroup.voters()
    for (const { name } of voters.slice(0, Math.floor(voters.length / 2) + 1)) {
      apiServer.delete('PersistentVolumeClaim', 'n', `data-${name}`, {})
      apiServer.delete('Pod', 'n', name, { force: true })
      const p = [...raftGroup.processesByPodUid.values()].find((x) => x.podName === name)
      if (p !== undefined) raftGroup.processesByPodUid.delete(p.podUid)
    }
  }

  private scaleDownStatefulSetManually(): void {
    const set = this.apiServer.get('StatefulSet', 'n', 't')
    if (set === null) return
    const { replicas } = set.spec as { replicas: number }
    this.apiServer.updateObject(set, { spec: { ...set.spec, replicas: Math.max(0, replicas - 1) } })
  }

  /** If a majority of volumes is lost, sets the recover annotation as a user would. */
  private annotateRecoverIfQuorumLost(): void {
    const { raftGroup, apiServer } = this
    if (raftGroup.clusterID === '' || !this.random.chance(TICK_MS / 5000)) return
    const intact = raftGroup
      .voters()
      .filter((m) =>
        [...raftGroup.disksByClaimUid].some(
          ([uid, d]) =>
            d?.memberID === m.id &&
            apiServer.list('PersistentVolumeClaim').some((c) => c.metadata.uid === uid),
        ),
      ).length
    if (intact * 2 > raftGroup.voters().length) return
    const recorded = (apiServer.get('TrackerCluster', 'n', 't')?.status as { clusterID?: string } | undefined)
      ?.clusterID
    if (recorded !== undefined)
      this.updateSpec({}, { 'skep.dev/recover': `${recorded} ${RECOVER_ANNOTATION_TEXT}` })
  }

  private stopFaults(): void {
    this.writeTraceLine('FAULT INJECTION ENDED')
    this.deposedOperator = null
    for (const h of this.scheduledNodeRecoveries) h.recoverNode()
    this.scheduledNodeRecoveries = []
    Object.assign(this.faultInjection, {
      refusedWrite: null,
      requestFailureProbability: 0,
      crashPointsUntilCrash: Number.POSITIVE_INFINITY,
    })
    if (this.options.scriptedSpecChanges === undefined) {
      this.specEditor.removeTemporaryValues()
      const spec = this.apiServer.get('TrackerCluster', 'n', 't')!.spec as {
        image?: { tag?: string }
        storage?: object
      }
      const storage = { ...spec.storage, className: 'fast' }
      const tag = spec.image?.tag ?? '1.2.1'
      this.updateSpec(
        { paused: false, hibernated: false, image: { tag }, storage },
        { 'skep.dev/allow-skew': tag },
      )
    }
  }

  private hasConverged(): boolean {
    return this.whyNotConverged() === ''
  }

  /**
   * Returns why the cluster has not converged, or '' if both the ground truth and the operator's status match
   * the spec.
   */
  private whyNotConverged(): string {
    const { apiServer, raftGroup } = this
    const resource = apiServer.get('TrackerCluster', 'n', 't')
    if (resource === null) return ''
    const { replicas = 3, maxVoters = 5, hibernated } = resource.spec as TrackerClusterSpec
    const pods = this.kubernetes.listReplicaPods()
    const plan = this.operator.lastPlan
    if (plan === null) return 'the operator has not reconciled yet'
    if (hibernated === true) return pods.length === 0 ? '' : 'a hibernated cluster still has pods'
    if (plan.reason !== 'Reconciled') return `${plan.reason}: ${plan.message}`
    if (pods.length !== replicas) return `${pods.length} pods exist, expected ${replicas}`
    const set = apiServer.get('StatefulSet', 'n', 't')
    if (set === null) return 'no StatefulSet yet'
    const { updateRevision: revision, observedGeneration } = set.status as {
      updateRevision: string
      observedGeneration: number
    }
    if (observedGeneration !== set.metadata.generation)
      return 'the StatefulSet controller has not observed the template'
    if (pods.some((p) => p.metadata.labels!['controller-revision-hash'] !== revision))
      return 'some pods still have an outdated template'
    const sizeOf = (claim: KubeObject): number =>
      parseByteQuantity((claim as ObjectOfKind<'PersistentVolumeClaim'>).spec!.resources!.requests!.storage!)!
    const claims = pods.map((p) => apiServer.get('PersistentVolumeClaim', 'n', `data-${p.metadata.name}`))
    if (claims.every((claim) => claim !== null && sizeOf(claim) > sizeOf(claimTemplateOf(set)!)))
      return 'a new replica would get a smaller volume than all others have'
    if (raftGroup.members.length !== replicas)
      return `${raftGroup.members.length} Raft members exist, expected ${replicas}`
    const own = apiServer
      .list('Service')
      .filter((s) => s.metadata.labels?.[REPLICA_ORDINAL_LABEL] !== undefined)
    if (own.length !== (this.hasPerReplicaServices() ? 2 * replicas : 0))
      return `unexpected number of per-replica Services: ${own.length}`
    const away = own.find((s) => !s.metadata.name.endsWith(selectedPodOf(s).replace(/^t/, '')))
    if (away !== undefined) return `${away.metadata.name} selects ${selectedPodOf(away)}`
    const voters = largestOddAtMost(Math.min(replicas, maxVoters))
    if (raftGroup.voters().length !== voters)
      return `${raftGroup.voters().length} voters exist, expected ${voters}`
    if (raftGroup.members.some((m) => raftGroup.liveProcessOfMember(m.id, this.nowMs) === null))
      return 'some Raft members are not running'
    const ready = resource.status!.conditions!.find((c) => c.type === 'Ready')
    return ready?.status === 'True' ? '' : 'the Ready condition is not True'
  }
}

function selectedPodOf(service: StoredObject): string {
  return (service.spec as { selector: Record<string, string> }).selector[POD_NAME_LABEL] ?? '-'
}

/** Timed spec changes (scale, upgrade, rotate the key, hibernate) during which tests crash the operator. */
export const LIFECYCLE_SPEC_CHANGES: NonNullable<SimOptions['scriptedSpecChanges']> = [
  {
    atSeconds: 0,
    spec: {
      replicas: 3,
      image: { tag: '1.2.0' },
      rollout: { settleSeconds: 0 },
      replaceAfterSeconds: 30,
      services: { perReplica: { enabled: true } },
    },
  },
  { atSeconds: 30, spec: { replicas: 5 } },
  { atSeconds: 60, spec: { image: { tag: '1.2.1' } } },
  { atSeconds: 90, spec: { replicas: 3, storage: { retention: 'Delete' } } },
  { atSeconds: 120, annotations: { 'skep.dev/rotate-key': 'a' } },
  { atSeconds: 150, spec: { hibernated: true } },
  { atSeconds: 170, spec: { hibernated: false } },
]
export const LIFECYCLE_DURATION_SECONDS = 190

export function runSimulation(o: SimOptions): Promise<SimulationOutcome> {
  return new Simulation(o).run()
}
