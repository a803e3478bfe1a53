// Simulates Kubernetes apart from the API server: the StatefulSet controller, scheduler, kubelets, volumes,
// Jobs, garbage collection and node failures. The components run in random order and with the delays that a
// real cluster may have.

import { hkdfSync } from 'node:crypto'
import type { Random } from '@skep/testing/sim/random.ts'
import { networkKeyId } from '@skep/wire/crypto/network-key.ts'
import { CLUSTER_LABEL, ORDINAL_LABEL, PART_LABEL, PURPOSE_LABEL } from '../api/labels.ts'
import { claimName, ordinalOf, podName } from '../api/names.ts'
import { fingerprint, rfc3339 } from '../api/units.ts'
import type { ApiServer, Json, StoredObject } from './api-server.ts'
import type { RaftGroup, ReplicaProcess } from './raft-group.ts'

type Node = { isUp: boolean; failedAtMs: number }
type Container = {
  nextStartAtMs: number
  exitCode: number | null
  stopAtMs: number | null
  /** Time at which the container next reads the network keys from its mounted Secret. */
  nextKeyRefreshAtMs: number
}

/** Time after a node failure until its pods are marked unready. */
const NOT_READY_AFTER_MS = 8000
const EVICT_AFTER_MS = 40_000

export class Kubernetes {
  readonly nodes = new Map<string, Node>()
  private readonly server: ApiServer
  private readonly raftGroup: RaftGroup
  private readonly random: Random
  private readonly containers = new Map<string, Container>()
  private readonly nodeNamesByClaimUid = new Map<string, string>()
  private readonly jobEndTimesMs = new Map<string, number>()
  private readonly revisionsByPodTemplate = new WeakMap<Json, string>()
  private readonly keyIdsByNetworkKey = new Map<string, string>()
  /** True if a volume is bound to the node where it was first used. */
  readonly hasNodeLocalVolumes: boolean
  nowMs = 0

  constructor(server: ApiServer, group: RaftGroup, random: Random, nodes: number) {
    this.server = server
    this.raftGroup = group
    this.random = random
    this.hasNodeLocalVolumes = random.chance(0.5)
    for (let i = 0; i < nodes; i++) this.nodes.set(`node${i}`, { isUp: true, failedAtMs: 0 })
  }

  tick(nowMs: number): void {
    this.nowMs = nowMs
    const parts = [
      () => this.random.chance(0.7) && this.syncStatefulSets(),
      () => this.random.chance(0.8) && this.schedulePods(),
      () => this.runKubelets(),
      () => this.random.chance(0.7) && this.syncClaims(),
      () => this.syncJobs(),
      () => this.random.chance(0.3) && this.collectGarbage(),
    ]
    for (const part of this.random.shuffle(parts)) part()
  }

  pods(): StoredObject[] {
    return this.server.list('Pod').filter((p) => p.metadata.labels?.[PART_LABEL] === 'replica')
  }

  processOf(pod: string): ReplicaProcess | null {
    for (const p of this.raftGroup.processesByPodUid.values())
      if (p.pod === pod && this.server.get('Pod', 'n', pod)?.metadata.uid === p.podUid) return p
    return null
  }

  /** Simulates a power or network failure that makes a node unreachable. */
  loseNode(node: string): void {
    const n = this.nodes.get(node)!
    n.isUp = false
    n.failedAtMs = this.nowMs
    for (const pod of this.pods()) if (nodeOf(pod) === node) this.setReachable(pod, false)
  }

  healNode(node: string): void {
    this.nodes.get(node)!.isUp = true
    for (const p of [...this.raftGroup.processesByPodUid.values()]) {
      const pod = this.server.get('Pod', 'n', p.pod)
      // If the pod was deleted in the meantime, the kubelet kills its process before it becomes reachable.
      if (pod === null || pod.metadata.uid !== p.podUid) this.raftGroup.processesByPodUid.delete(p.podUid)
      else if (nodeOf(pod) === node) p.reachable = true
    }
  }

  private setReachable(pod: StoredObject, is: boolean): void {
    const p = this.raftGroup.processesByPodUid.get(pod.metadata.uid!)
    if (p !== undefined) p.reachable = is
  }

  /** Crashes the pod's process. The pod remains. */
  killProcess(pod: StoredObject, exitCode: number): void {
    this.raftGroup.processesByPodUid.delete(pod.metadata.uid!)
    const c = this.containers.get(pod.metadata.uid!)
    if (c !== undefined) Object.assign(c, { exitCode, nextStartAtMs: this.nowMs + 1000 })
  }

  private syncStatefulSets(): void {
    for (const set of this.server.list('StatefulSet')) {
      if (set.metadata.deletionTimestamp !== undefined) continue
      const spec = set.spec as { replicas: number; template: Json }
      const revision = this.revisionOf(spec.template)
      this.server.update(set, {
        status: { observedGeneration: set.metadata.generation, updateRevision: revision },
      })
      const existing = this.pods()
      for (let i = 0; i < spec.replicas; i++) {
        const name = podName(set.metadata.name, i)
        const pod = existing.find((p) => p.metadata.name === name)
        if (
          (pod === undefined || nodeOf(pod) === '') &&
          this.server.get('PersistentVolumeClaim', 'n', claimName(set.metadata.name, i)) === null
        )
          this.createClaim(set, i)
        if (pod === undefined) this.createPod(set, name, revision, spec.template)
      }
      for (const pod of existing)
        if ((ordinalOf(set.metadata.name, pod.metadata.name) ?? 0) >= spec.replicas)
          this.server.delete('Pod', 'n', pod.metadata.name, {})
    }
  }

  private revisionOf(template: Json): string {
    const revision = this.revisionsByPodTemplate.get(template) ?? fingerprint(JSON.stringify(template))
    this.revisionsByPodTemplate.set(template, revision)
    return revision
  }

  private createClaim(set: StoredObject, ordinal: number): void {
    const labels = { [CLUSTER_LABEL]: set.metadata.name, [PART_LABEL]: 'replica' }
    const metadata = { name: claimName(set.metadata.name, ordinal), namespace: 'n', labels }
    this.server.create({
      apiVersion: 'v1',
      kind: 'PersistentVolumeClaim',
      metadata,
      status: { phase: 'Pending' },
    })
  }

  private createPod(set: StoredObject, name: string, revision: string, template: Json): void {
    const { metadata, spec } = template as { metadata: { labels: Record<string, string> }; spec: Json }
    const containers = spec.containers as { image: string; args: string[] }[]
    const owner = {
      apiVersion: 'apps/v1',
      kind: 'StatefulSet',
      name: set.metadata.name,
      uid: set.metadata.uid!,
      controller: true,
    }
    this.server.create({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name,
        namespace: 'n',
        labels: { ...metadata.labels, 'controller-revision-hash': revision },
        ownerReferences: [owner],
      },
      spec: { image: containers[0]!.image, args: containers[0]!.args },
      status: { phase: 'Pending' },
    })
  }

  private claimOf(pod: StoredObject): StoredObject | null {
    return this.server.get('PersistentVolumeClaim', 'n', `data-${pod.metadata.name}`)
  }

  private schedulePods(): void {
    for (const pod of this.pods()) {
      if (nodeOf(pod) !== '' || pod.metadata.deletionTimestamp !== undefined) continue
      const claim = this.claimOf(pod)
      const bound = claim === null ? undefined : this.nodeNamesByClaimUid.get(claim.metadata.uid!)
      const free = [...this.nodes].filter(([, n]) => n.isUp).map(([name]) => name)
      const fits = free.filter((n) => !this.hasNodeLocalVolumes || bound === undefined || bound === n)
      if (claim === null || claim.metadata.deletionTimestamp !== undefined || fits.length === 0) {
        const conditions = [
          { type: 'PodScheduled', status: 'False', reason: 'Unschedulable', message: 'no node fits' },
        ]
        this.server.update(pod, { status: { phase: 'Pending', conditions } })
        continue
      }
      const node = this.random.pick(fits)
      this.nodeNamesByClaimUid.set(claim.metadata.uid!, bound ?? node)
      this.server.update(claim, { status: { phase: 'Bound' } })
      this.server.update(pod, { spec: { ...pod.spec, nodeName: node }, status: { phase: 'Pending' } })
      this.containers.set(pod.metadata.uid!, {
        nextStartAtMs: this.nowMs + this.random.between(300, 3000),
        exitCode: null,
        stopAtMs: null,
        nextKeyRefreshAtMs: 0,
      })
    }
  }

  private runKubelets(): void {
    const uids = new Set(this.pods().map((p) => p.metadata.uid!))
    // The kubelet kills the process of a force-deleted pod once its node is reachable.
    for (const p of [...this.raftGroup.processesByPodUid.values()])
      if (!uids.has(p.podUid) && p.reachable) this.raftGroup.processesByPodUid.delete(p.podUid)
    for (const pod of this.pods()) {
      const node = this.nodes.get(nodeOf(pod))
      if (node === undefined) {
        if (pod.metadata.deletionTimestamp !== undefined) this.server.remove(pod)
      } else if (node.isUp) this.runKubelet(pod)
      else this.handleLostPod(pod, this.nowMs - node.failedAtMs)
    }
  }

  private handleLostPod(pod: StoredObject, forMs: number): void {
    if (forMs > EVICT_AFTER_MS && pod.metadata.deletionTimestamp === undefined)
      this.server.delete('Pod', 'n', pod.metadata.name, {})
    const now = this.server.get('Pod', 'n', pod.metadata.name)
    if (forMs > NOT_READY_AFTER_MS && now !== null) this.setReadiness(now, false)
  }

  private setReadiness(pod: StoredObject, ready: boolean): void {
    const status = pod.status as { conditions?: { type: string; status: string }[] }
    const before = status.conditions?.find((c) => c.type === 'Ready')
    const desired = ready ? 'True' : 'False'
    if (before?.status === desired) return
    const condition = { type: 'Ready', status: desired, lastTransitionTime: rfc3339(this.nowMs) }
    this.server.update(pod, { status: { ...status, conditions: [condition] } })
  }

  private runKubelet(pod: StoredObject): void {
    const uid = pod.metadata.uid!
    const c = this.containers.get(uid)!
    const process = this.raftGroup.processesByPodUid.get(uid)
    if (pod.metadata.deletionTimestamp !== undefined) {
      this.stopContainer(pod, c, process)
      return
    }
    if (process === undefined) {
      if (this.nowMs >= c.nextStartAtMs) this.startContainer(pod, c)
      return
    }
    if (this.nowMs >= c.nextKeyRefreshAtMs) this.refreshMountedKeys(process, c)
    this.setReadiness(pod, this.raftGroup.isReadyAt(process, this.nowMs))
  }

  /** Models the preStop hook: transfers leadership and keeps serving for a while. */
  private stopContainer(pod: StoredObject, c: Container, process: ReplicaProcess | undefined): void {
    c.stopAtMs ??= this.nowMs + this.random.between(500, 4000)
    if (process !== undefined && !process.draining) {
      process.draining = true
      const self = this.raftGroup.diskOf(process)?.memberID
      const candidates = this.raftGroup
        .voters()
        .filter((m) => m.id !== self && this.raftGroup.liveProcessOf(m.id, this.nowMs)?.draining === false)
      if (
        self === this.raftGroup.leaderId &&
        candidates[0] !== undefined &&
        this.raftGroup.pendingMembershipChange === null
      )
        this.raftGroup.handleRequest(process, this.nowMs, { kind: 'transfer', ids: [candidates[0].id] })
    }
    this.setReadiness(pod, false)
    if (this.nowMs < c.stopAtMs) return
    this.raftGroup.processesByPodUid.delete(pod.metadata.uid!)
    this.server.remove(this.server.get('Pod', 'n', pod.metadata.name)!)
  }

  private startContainer(pod: StoredObject, c: Container): void {
    const { name, uid } = pod.metadata
    const image = (pod.spec as { image: string }).image
    const waiting = (reason: string): void => {
      c.nextStartAtMs = this.nowMs + 5000
      const containerStatuses = [
        {
          name: 'tracker',
          state: { waiting: { reason } },
          ...(c.exitCode === null ? {} : { lastState: { terminated: { exitCode: c.exitCode } } }),
        },
      ]
      this.server.update(this.server.get('Pod', 'n', name)!, {
        status: { phase: 'Pending', podIP: `10.0.0.${uid}`, conditions: [], containerStatuses },
      })
    }
    if (image.includes('bad')) {
      waiting('ImagePullBackOff')
      return
    }
    const set = pod.metadata.labels![CLUSTER_LABEL]!
    const config = this.server.get('ConfigMap', 'n', `${set}-config`)
    const claim = this.claimOf(pod)
    if (config === null || this.networkKeyIdsInSecret().length === 0 || claim === null) {
      waiting('ContainerCreating')
      return
    }
    const options = config.data?.[`${name}.json`]
    if (options === undefined) {
      c.exitCode = 64
      waiting('CrashLoopBackOff')
      return
    }
    this.raftGroup.processesByPodUid.set(uid!, {
      pod: name,
      podUid: uid!,
      claimUid: claim.metadata.uid!,
      startedAtMs: this.nowMs,
      reachable: true,
      mayBootstrapCluster: 'initial-members' in (JSON.parse(options) as Json),
      networkKeys: { names: this.networkKeyIdsInSecret() },
      version: image.split(':').at(-1)!,
      draining: false,
    })
    c.nextKeyRefreshAtMs = this.nowMs + this.random.between(1000, 60_000)
    const containerStatuses = [{ name: 'tracker', state: { running: {} } }]
    this.server.update(this.server.get('Pod', 'n', name)!, {
      status: { phase: 'Running', podIP: `10.0.0.${uid}`, conditions: [], containerStatuses },
    })
  }

  /** Refreshes the mounted Secret, which the kubelet does within about a minute. */
  private refreshMountedKeys(process: ReplicaProcess, c: Container): void {
    const names = this.networkKeyIdsInSecret()
    // Mounted files remain after their Secret is deleted.
    if (names.length > 0) process.networkKeys.names = names
    c.nextKeyRefreshAtMs = this.nowMs + this.random.between(1000, 60_000)
  }

  private networkKeyIdsInSecret(): string[] {
    const secret = this.server.list('Secret')[0]
    const data = Object.values(secret?.data ?? {})[0] ?? ''
    return atob(data)
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => {
        const name = this.keyIdsByNetworkKey.get(line) ?? networkKeyId(line, hkdfSync)
        this.keyIdsByNetworkKey.set(line, name)
        return name
      })
  }

  private syncClaims(): void {
    for (const claim of this.server.list('PersistentVolumeClaim')) {
      if (claim.metadata.deletionTimestamp === undefined) continue
      const used = this.pods().some(
        (p) => `data-${p.metadata.name}` === claim.metadata.name && nodeOf(p) !== '',
      )
      if (used) continue
      this.server.remove(claim)
      this.raftGroup.disksByClaimUid.delete(claim.metadata.uid!)
    }
  }

  private syncJobs(): void {
    for (const job of this.server.list('Job')) {
      const uid = job.metadata.uid!
      if (job.status !== undefined) continue
      const end = this.jobEndTimesMs.get(uid) ?? this.nowMs + this.random.between(500, 5000)
      this.jobEndTimesMs.set(uid, end)
      if (this.nowMs < end) continue
      const claim = this.server.get(
        'PersistentVolumeClaim',
        'n',
        claimName(job.metadata.labels![CLUSTER_LABEL]!, Number(job.metadata.labels![ORDINAL_LABEL])),
      )
      const error = this.runJob(job.metadata.labels![PURPOSE_LABEL]!, claim?.metadata.uid ?? '')
      const type = error === '' ? 'Complete' : 'Failed'
      this.server.update(job, { status: { conditions: [{ type, status: 'True', reason: error }] } })
    }
  }

  private runJob(purpose: string, claimUid: string): string {
    if ([...this.raftGroup.processesByPodUid.values()].some((p) => p.claimUid === claimUid && p.reachable)) {
      this.raftGroup.invariantViolation = `a ${purpose} Job uses a volume while its replica is running`
      return 'in use'
    }
    if (purpose === 'purge') this.raftGroup.disksByClaimUid.delete(claimUid)
    return purpose === 'recover' ? this.raftGroup.recover(claimUid) : ''
  }

  /** Garbage collects objects whose owner no longer exists. */
  private collectGarbage(): void {
    const uids = new Set([...this.server.objects.values()].map((o) => o.metadata.uid))
    for (const object of [...this.server.objects.values()]) {
      const { ownerReferences: owners, deletionTimestamp, name } = object.metadata
      if (owners === undefined || deletionTimestamp !== undefined) continue
      if (!owners.some((o) => uids.has(o.uid as string))) this.server.delete(object.kind, 'n', name, {})
    }
  }
}

export const nodeOf = (pod: StoredObject): string =>
  (pod.spec as { nodeName?: string } | undefined)?.nodeName ?? ''
