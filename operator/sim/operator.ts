// One operator process in the simulation. It runs the production reconcile code with its own caches and
// queue, against instrumented implementations of the Kubernetes API and the replica control API. It may crash
// at any write and restarts with no local state. Every write is checked against the simulation's ground
// truth.

import type { Random } from '@skep/testing/sim/random.ts'
import {
  ApiError,
  type KubeObject,
  type KubernetesApi,
  type MemberAddress,
  type MemberResponse,
  type ReplicaControlApi,
  TOO_MANY_REQUESTS,
} from '../api/clients.ts'
import type { Plan } from '../api/steps.ts'
import type { ReconcileContext } from '../controller/context.ts'
import { reconcile } from '../controller/reconcile.ts'
import { keysToReconcile } from '../controller/workers.ts'
import { newQueue } from '../kube/queue.ts'
import { type ApiServer, Cache, Crash, type FaultInjectionState } from './api-server.ts'
import { type Invariants, isReady } from './invariants.ts'
import type { Kubernetes } from './kubernetes.ts'
import type { RaftGroup, ReplicaProcess } from './raft-group.ts'

export type SimEnvironment = {
  readonly server: ApiServer
  readonly raftGroup: RaftGroup
  readonly kubernetes: Kubernetes
  readonly faults: FaultInjectionState
  readonly invariants: Invariants
  readonly random: Random
  nowMs(): number
  trace(line: string): void
}

const CLUSTER_QUEUE_KEY = 'TrackerCluster/n/t'

export class Operator {
  readonly context: ReconcileContext
  private readonly environment: SimEnvironment
  private readonly cache: Cache
  private readonly queue = newQueue({ initialDelayMs: 500, maxDelayMs: 10_000 })
  private readonly metadataFingerprints = new Map<string, string>()
  private generatedKeyCount = 0
  lastPlan: Plan | null = null
  reconcileCount = 0

  constructor(s: SimEnvironment) {
    this.environment = s
    this.cache = new Cache(s.server)
    this.context = {
      api: faultInjectingKubernetesApi(s, this.cache),
      replicaControl: faultInjectingControlApi(s),
      nowMs: s.nowMs,
      generateNetworkKey: () =>
        `${String(++this.generatedKeyCount).padStart(8, '0')}-${s.random.nextUint32()}-`.padEnd(40, 'k'),
      issueCertificate: (_purpose, names, kept) => ({
        ca: kept?.ca ?? 'authority',
        caKey: kept?.caKey ?? 'key',
        cert: names.join(),
        key: 'key',
        renewAtMs: s.nowMs() + 86_400_000,
      }),
      defaultImageRepository: 'registry.example/skep',
      version: '1.2.0',
      clusterStates: new Map(),
    }
    this.queue.add(CLUSTER_QUEUE_KEY, s.nowMs())
  }

  /**
   * Delivers pending API changes to the cache, and runs a reconcile if one is due. `cacheLagProbability` is
   * the probability that no changes are delivered in this tick.
   */
  async tick(cacheLagProbability: number): Promise<void> {
    const { random } = this.environment
    if (this.cache.unappliedChangeCount > 0 && !random.chance(cacheLagProbability)) {
      const maxChanges = random.chance(0.8) ? Number.POSITIVE_INFINITY : random.between(1, 4)
      this.cache.applyChanges(maxChanges, (change) => {
        for (const key of keysToReconcile(change.object.kind, change, this.metadataFingerprints))
          this.queue.add(key, this.environment.nowMs())
      })
    }
    const key = this.queue.takeDueKey(this.environment.nowMs())
    if (key === null) return
    this.reconcileCount++
    try {
      const result = await reconcile(this.context, 'n', 't')
      this.lastPlan = result?.plan ?? null
      if (result !== null && result.plan.step.kind !== 'none')
        this.environment.trace(`${result.plan.reason}: ${result.plan.message}`)
      this.queue.markSucceeded(
        key,
        result === null ? null : this.environment.nowMs() + result.plan.requeueAfterMs,
      )
    } catch (error) {
      if (error instanceof Crash) throw error
      this.environment.trace(`failed: ${(error as Error).message}`)
      this.queue.markFailed(key, this.environment.nowMs(), random.nextFraction())
    }
  }
}

const faultInjectingKubernetesApi = (s: SimEnvironment, cache: Cache): KubernetesApi => {
  /** Wraps a write with fault injection: it may fail or crash before or after taking effect. */
  const writing = async <T>(what: string, write: () => T): Promise<T> => {
    const { faults, random } = s
    if (--faults.crashPointsRemaining === 0) throw new Crash(`before ${what}`)
    if (random.chance(faults.requestFailureProbability)) throw new ApiError(0, `${what}: no response`)
    s.invariants.operatorWriteCount++
    const done = write()
    s.trace(`  ${what}`)
    if (--faults.crashPointsRemaining === 0) throw new Crash(`after ${what}`)
    if (random.chance(faults.requestFailureProbability))
      throw new ApiError(0, `${what}: applied, but the response was lost`)
    return done
  }
  const { server, invariants } = s
  return {
    list: (kind, _namespace, labels = {}) => cache.list(kind, labels),
    cached: (kind, namespace, name) => cache.get(kind, namespace, name),
    stalledKind: () => null,
    readClusterScoped: () => Promise.resolve(null),
    get: (kind, namespace, name) => Promise.resolve(server.get(kind, namespace, name)),
    apply: (object) =>
      writing(`apply ${object.kind} ${object.metadata.name}`, () => {
        invariants.beforeApply(object)
        return server.apply(JSON.parse(JSON.stringify(object)) as KubeObject)
      }),
    patchMetadata: (kind, namespace, name, metadata) =>
      writing(`patch ${kind} ${name}`, () =>
        server.patchMetadata(kind, namespace, name, metadata as Record<string, unknown>),
      ),
    putStatus: (object, status) =>
      writing(`status of ${object.metadata.name}`, () => server.putStatus(object, status)),
    delete: (kind, namespace, name, options) =>
      writing(`delete ${kind} ${name}`, () => {
        invariants.beforeDelete(kind, name, options)
        server.delete(kind, namespace, name, options)
      }),
    evict: (namespace, pod, uid) =>
      writing(`evict ${pod}`, () => {
        const others = s.kubernetes.pods().filter((p) => p.metadata.name !== pod)
        if (others.some((p) => !isReady(p)))
          throw new ApiError(TOO_MANY_REQUESTS, 'the disruption budget forbids it')
        invariants.beforeDelete('Pod', pod, { uid })
        server.delete('Pod', namespace, pod, { uid })
      }),
    recordEvent: () => Promise.resolve(),
  }
}

const faultInjectingControlApi = (s: SimEnvironment): ReplicaControlApi => {
  const { raftGroup, faults, random } = s
  const reached = (at: MemberAddress): ReplicaProcess => {
    const p = raftGroup.processesByPodUid.get(at.podUid)
    if (
      p === undefined ||
      !p.reachable ||
      s.nowMs() - p.startedAtMs < 500 ||
      random.chance(faults.requestFailureProbability)
    )
      throw new Error('no response')
    return p
  }
  const change =
    (kind: 'promote' | 'demote' | 'remove' | 'transfer' | 'drain' | 'undrain') =>
    async (at: MemberAddress, who: string | readonly string[]): Promise<MemberResponse> => {
      if (--faults.crashPointsRemaining === 0) throw new Crash(`before ${kind}`)
      let p: ReplicaProcess
      try {
        p = reached(at)
      } catch {
        return { kind: 'unknown', message: 'no response' }
      }
      const response = raftGroup.handleRequest(p, s.nowMs(), {
        kind,
        ids: typeof who === 'string' ? [who] : who,
      })
      s.invariants.beforeMemberRequest(kind, response)
      s.trace(`  ${kind} ${String(who)}: ${response.kind} (${response.message})`)
      if (--faults.crashPointsRemaining === 0) throw new Crash(`after ${kind}`)
      return random.chance(faults.requestFailureProbability)
        ? { kind: 'unknown', message: 'applied, but the response was lost' }
        : response
    }
  return {
    status: async (at) => raftGroup.statusReportOf(reached(at), s.nowMs()),
    fetchSidecarError: () => Promise.resolve(''),
    promote: change('promote'),
    demote: change('demote'),
    remove: change('remove'),
    transferLeadership: change('transfer'),
    drain: (at, undo) => change(undo ? 'undrain' : 'drain')(at, []),
  }
}
