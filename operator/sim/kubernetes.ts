// Simulates Kubernetes apart from the API server: the StatefulSet controller, scheduler, kubelets, volumes,
// Jobs, garbage collection and node failures. The components run in random order and with the delays that a
// real cluster may have.

import { hkdfSync } from 'node:crypto'
import type { Random } from '@skep/testing/sim/random.ts'
import { networkKeyId } from '@skep/wire/crypto/network-key.ts'
import { memoryTooSmallMessage } from '@skep/wire/tracker/table-memory.ts'
import {
  CLUSTER_NAME_LABEL,
  COMPONENT_LABEL,
  JOB_PURPOSE_LABEL,
  REPLICA_ORDINAL_LABEL,
} from '../api/labels.ts'
import { parseOrdinalSuffix, replicaClaimName, replicaPodName, udpServiceName } from '../api/names.ts'
import { formatRfc3339, nonCryptoHashHex } from '../api/units.ts'
import { SERVICE_NAME_LABEL } from '../controller/observe.ts'
import { claimTemplateOf } from '../resources/statefulset.ts'
import type { ApiServer, JsonObject, StoredObject } from './api-server.ts'
import { isPodReady } from './invariants.ts'
import type { RaftGroup, ReplicaProcess } from './raft-group.ts'
import * as replicaPod from './replica-pod.ts'
import { MISSING } from './spec-fields.ts'

type OwnerReference = NonNullable<StoredObject['metadata']['ownerReferences']>[number]
type SimulatedNode = { isUp: boolean; failedAtMs: number }
type SimulatedContainer = {
  nextStartAtMs: number
  lastExit: { exitCode: number; message?: string } | null
  hasStarted: boolean
  stopAtMs: number | null
  /** Time at which the container next reads the network keys from its mounted Secret. */
  nextSecretReloadAtMs: number
}

/** Time after a node failure until its pods are marked unready. */
const LOST_NODE_PODS_UNREADY_MS = 8000
const LOST_NODE_EVICTION_DELAY_MS = 40_000
/** A StorageClass whose claims are never bound. */
export const MISSING_STORAGE_CLASS = 'missing'

export class SimulatedKubernetes {
  readonly nodesByName = new Map<string, SimulatedNode>()
  /** By pod name, why the pod cannot start. */
  readonly startFailures = new Map<string, 'Unschedulable' | 'CrashLoopBackOff'>()
  private readonly apiServer: ApiServer
  private readonly raftGroup: RaftGroup
  private readonly random: Random
  private readonly containersByPodUid = new Map<string, SimulatedContainer>()
  private readonly nodeNamesByClaimUid = new Map<string, string>()
  private readonly endTimeMsByJobUid = new Map<string, number>()
  private readonly revisionsByPodTemplate = new WeakMap<JsonObject, string>()
  private readonly keyIdsByNetworkKey = new Map<string, string>()
  /** True if a volume is bound to the node where it was first used. */
  readonly hasNodeLocalVolumes: boolean
  /** True if only the volumes record the size of the table, so that a replica must fail to reveal it. */
  isTableSizeUnknowable = false
  /** Returns the extra time that a new pod needs for its image. */
  imagePullMs = (_node: string, _image: string): number => 0
  /** True if the scheduler chooses a node with the fewest replicas. */
  spreadsPods = false
  nowMs = 0

  constructor(server: ApiServer, group: RaftGroup, random: Random, nodes: number) {
    this.apiServer = server
    this.raftGroup = group
    this.random = random
    this.hasNodeLocalVolumes = random.chance(0.5)
    for (let i = 0; i < nodes; i++) this.nodesByName.set(`node${i}`, { isUp: true, failedAtMs: 0 })
  }

  runControllersOnce(nowMs: number): void {
    this.nowMs = nowMs
    const parts = [
      () => this.random.chance(0.7) && this.syncStatefulSets(),
      () => this.random.chance(0.8) && this.schedulePods(),
      () => this.runKubelets(),
      () => this.random.chance(0.7) && this.removeUnusedDeletedClaims(),
      () => this.finishDueJobs(),
      () => this.random.chance(0.3) && this.deleteOrphanedObjects(),
    ]
    for (const part of this.random.shuffle(parts)) part()
    this.syncUdpEndpointSlice()
  }

  private syncUdpEndpointSlice(): void {
    const name = udpServiceName('t')
    const service = this.apiServer.get('Service', 'n', name)
    if (service === null) {
      this.apiServer.delete('EndpointSlice', 'n', name, {})
      return
    }
    const slice = {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name, namespace: 'n', labels: { ...service.metadata.labels, [SERVICE_NAME_LABEL]: name } },
      endpoints: this.listReplicaPods().map((pod) => ({ conditions: { ready: isPodReady(pod) } })),
    }
    this.apiServer.serverSideApply(slice)
  }

  listReplicaPods(): StoredObject[] {
    return this.apiServer.list('Pod').filter((p) => p.metadata.labels?.[COMPONENT_LABEL] === 'replica')
  }

  replicaProcessOfPod(pod: string): ReplicaProcess | null {
    for (const p of this.raftGroup.processesByPodUid.values())
      if (p.podName === pod && this.apiServer.get('Pod', 'n', pod)?.metadata.uid === p.podUid) return p
    return null
  }

  /** Simulates a power or network failure that makes a node unreachable. */
  failNode(node: string): void {
    const n = this.nodesByName.get(node)!
    n.isUp = false
    n.failedAtMs = this.nowMs
    for (const pod of this.listReplicaPods()) if (nodeNameOf(pod) === node) this.setPodReachable(pod, false)
  }

  recoverNode(node: string): void {
    this.nodesByName.get(node)!.isUp = true
    for (const p of [...this.raftGroup.processesByPodUid.values()]) {
      const pod = this.apiServer.get('Pod', 'n', p.podName)
      // If the pod was deleted while its node was down, the kubelet kills its process when the node returns.
      if (pod === null || pod.metadata.uid !== p.podUid) this.raftGroup.processesByPodUid.delete(p.podUid)
      else if (nodeNameOf(pod) === node) p.isReachable = true
    }
  }

  private setPodReachable(pod: StoredObject, is: boolean): void {
    const p = this.raftGroup.processesByPodUid.get(pod.metadata.uid!)
    if (p !== undefined) Object.assign(p, { isReachable: is, hasMissedSecretReload: true })
  }

  /** Crashes the pod's process. The pod is not deleted, and the kubelet restarts the process later. */
  killProcess(pod: StoredObject, exitCode: number): void {
    this.raftGroup.processesByPodUid.delete(pod.metadata.uid!)
    const c = this.containersByPodUid.get(pod.metadata.uid!)
    if (c !== undefined) Object.assign(c, { lastExit: { exitCode }, nextStartAtMs: this.nowMs + 1000 })
  }

  private syncStatefulSets(): void {
    for (const set of this.apiServer.list('StatefulSet')) {
      const { name: setName, uid, deletionTimestamp } = set.metadata
      // The garbage collector releases the pods of a terminating StatefulSet, and the next one adopts them.
      const owner = { apiVersion: 'apps/v1', kind: 'StatefulSet', name: setName, uid: uid!, controller: true }
      for (const pod of this.listReplicaPods())
        if ((pod.metadata.ownerReferences?.[0]?.uid ?? uid) === uid)
          this.apiServer.updateObject(pod, {
            metadata: { ownerReferences: deletionTimestamp ? [] : [owner] },
          })
      if (deletionTimestamp !== undefined) {
        this.apiServer.removeImmediately(set)
        continue
      }
      const spec = set.spec as { replicas: number; template: JsonObject }
      const revision = this.podTemplateRevisionOf(spec.template)
      this.apiServer.updateObject(set, {
        status: { observedGeneration: set.metadata.generation, updateRevision: revision },
      })
      const existing = this.listReplicaPods()
      for (let i = 0; i < spec.replicas; i++) {
        const name = replicaPodName(set.metadata.name, i)
        const pod = existing.find((p) => p.metadata.name === name)
        if (
          (pod === undefined || nodeNameOf(pod) === '') &&
          this.apiServer.get('PersistentVolumeClaim', 'n', replicaClaimName(set.metadata.name, i)) === null
        )
          this.createClaim(set, i)
        if (pod === undefined) this.createPod(owner, name, revision, spec.template)
      }
      for (const pod of existing)
        if ((parseOrdinalSuffix(set.metadata.name, pod.metadata.name) ?? 0) >= spec.replicas)
          this.apiServer.delete('Pod', 'n', pod.metadata.name, {})
    }
  }

  private podTemplateRevisionOf(template: JsonObject): string {
    const revision = this.revisionsByPodTemplate.get(template) ?? nonCryptoHashHex(JSON.stringify(template))
    this.revisionsByPodTemplate.set(template, revision)
    return revision
  }

  private createClaim(set: StoredObject, ordinal: number): void {
    const template = claimTemplateOf(set)!
    this.apiServer.create({
      ...template,
      metadata: { ...template.metadata, name: replicaClaimName(set.metadata.name, ordinal), namespace: 'n' },
      status: { phase: 'Pending' },
    })
  }

  private createPod(owner: OwnerReference, name: string, revision: string, template: JsonObject): void {
    const { metadata, spec } = template as { metadata: { labels: Record<string, string> }; spec: JsonObject }
    if (replicaPod.podCreationErrorOf(spec) !== '') return
    this.apiServer.create({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name,
        namespace: 'n',
        labels: { ...metadata.labels, 'controller-revision-hash': revision },
        ownerReferences: [owner],
      },
      spec,
      status: { phase: 'Pending' },
    })
  }

  private volumeClaimOfPod(pod: StoredObject): StoredObject | null {
    return this.apiServer.get('PersistentVolumeClaim', 'n', `data-${pod.metadata.name}`)
  }

  private schedulePods(): void {
    for (const pod of this.listReplicaPods()) {
      if (nodeNameOf(pod) !== '' || pod.metadata.deletionTimestamp !== undefined) continue
      const claim = this.volumeClaimOfPod(pod)
      const bound = claim === null ? undefined : this.nodeNamesByClaimUid.get(claim.metadata.uid!)
      const free = [...this.nodesByName].filter(([, n]) => n.isUp).map(([name]) => name)
      const fits = free.filter((n) => !this.hasNodeLocalVolumes || bound === undefined || bound === n)
      const isBlocked =
        claim?.spec?.storageClassName === MISSING_STORAGE_CLASS ||
        !replicaPod.fitsOnNodes(pod) ||
        this.startFailures.get(pod.metadata.name) === 'Unschedulable'
      if (
        claim === null ||
        claim.metadata.deletionTimestamp !== undefined ||
        fits.length === 0 ||
        isBlocked
      ) {
        const conditions = [
          { type: 'PodScheduled', status: 'False', reason: 'Unschedulable', message: 'no node fits' },
        ]
        this.apiServer.updateObject(pod, { status: { phase: 'Pending', conditions } })
        continue
      }
      const podsOn = (name: string) => this.listReplicaPods().filter((p) => nodeNameOf(p) === name).length
      const node = this.spreadsPods ? fits.sort((a, b) => podsOn(a) - podsOn(b))[0]! : this.random.pick(fits)
      const pullMs = this.imagePullMs(node, replicaPod.trackerContainerOf(pod).image!)
      this.nodeNamesByClaimUid.set(claim.metadata.uid!, bound ?? node)
      this.apiServer.updateObject(claim, {
        spec: { ...claim.spec, volumeName: claim.metadata.uid },
        status: { phase: 'Bound' },
      })
      this.apiServer.updateObject(pod, {
        spec: { ...pod.spec, nodeName: node },
        status: { phase: 'Pending' },
      })
      this.containersByPodUid.set(pod.metadata.uid!, {
        nextStartAtMs: this.nowMs + pullMs + this.random.between(300, 3000),
        lastExit: null,
        hasStarted: false,
        stopAtMs: null,
        nextSecretReloadAtMs: 0,
      })
    }
  }

  private runKubelets(): void {
    const uids = new Set(this.listReplicaPods().map((p) => p.metadata.uid!))
    // The kubelet kills the process of a force-deleted pod once its node is reachable.
    for (const p of [...this.raftGroup.processesByPodUid.values()])
      if (!uids.has(p.podUid) && p.isReachable) this.raftGroup.processesByPodUid.delete(p.podUid)
    for (const pod of this.listReplicaPods()) {
      const node = this.nodesByName.get(nodeNameOf(pod))
      if (node === undefined) {
        if (pod.metadata.deletionTimestamp !== undefined) this.apiServer.removeImmediately(pod)
      } else if (node.isUp) this.runKubelet(pod)
      else this.updatePodOnFailedNode(pod, this.nowMs - node.failedAtMs)
    }
  }

  private updatePodOnFailedNode(pod: StoredObject, forMs: number): void {
    if (forMs > LOST_NODE_EVICTION_DELAY_MS && pod.metadata.deletionTimestamp === undefined)
      this.apiServer.delete('Pod', 'n', pod.metadata.name, {})
    const now = this.apiServer.get('Pod', 'n', pod.metadata.name)
    if (forMs > LOST_NODE_PODS_UNREADY_MS && now !== null) this.setReadiness(now, false)
  }

  private setReadiness(pod: StoredObject, ready: boolean): void {
    const status = pod.status as { conditions?: { type: string; status: string }[] }
    const before = status.conditions?.find((c) => c.type === 'Ready')
    const desired = ready ? 'True' : 'False'
    if (before?.status === desired) return
    const condition = { type: 'Ready', status: desired, lastTransitionTime: formatRfc3339(this.nowMs) }
    this.apiServer.updateObject(pod, { status: { ...status, conditions: [condition] } })
  }

  private runKubelet(pod: StoredObject): void {
    const uid = pod.metadata.uid!
    const c = this.containersByPodUid.get(uid)!
    const process = this.raftGroup.processesByPodUid.get(uid)
    if (pod.metadata.deletionTimestamp !== undefined) {
      this.stopContainer(pod, c, process)
      return
    }
    if (process === undefined) {
      if (this.nowMs >= c.nextStartAtMs) this.startContainer(pod, c)
      return
    }
    if (this.nowMs >= c.nextSecretReloadAtMs) this.reloadMountedNetworkKeys(pod, process, c)
    this.setReadiness(pod, this.raftGroup.isProcessReady(process, this.nowMs))
  }

  /** Stops a terminating pod. As with the preStop hook, it first transfers leadership and keeps serving. */
  private stopContainer(pod: StoredObject, c: SimulatedContainer, process: ReplicaProcess | undefined): void {
    c.stopAtMs ??= this.nowMs + this.random.between(500, 4000)
    if (process !== undefined && !process.isDraining) {
      process.isDraining = true
      const self = this.raftGroup.diskOf(process)?.memberID
      const candidates = this.raftGroup
        .voters()
        .filter(
          (m) => m.id !== self && this.raftGroup.liveProcessOfMember(m.id, this.nowMs)?.isDraining === false,
        )
      if (
        self === this.raftGroup.leaderId &&
        candidates[0] !== undefined &&
        this.raftGroup.pendingMembershipChange === null
      )
        this.raftGroup.handleControlRequest(process, this.nowMs, {
          kind: 'transfer',
          ids: [candidates[0].id],
        })
    }
    this.setReadiness(pod, false)
    if (this.nowMs < c.stopAtMs) return
    this.raftGroup.processesByPodUid.delete(pod.metadata.uid!)
    this.apiServer.removeImmediately(this.apiServer.get('Pod', 'n', pod.metadata.name)!)
  }

  private startContainer(pod: StoredObject, c: SimulatedContainer): void {
    const { name, uid } = pod.metadata
    const image = replicaPod.trackerContainerOf(pod).image!
    const waiting = (reason: string): void => {
      c.nextStartAtMs = this.nowMs + 5000
      const containerStatuses = [
        {
          name: 'tracker',
          state: { waiting: { reason } },
          ...(c.lastExit && { lastState: { terminated: c.lastExit } }),
        },
      ]
      this.apiServer.updateObject(this.apiServer.get('Pod', 'n', name)!, {
        status: { phase: 'Pending', podIP: `10.0.0.${uid}`, conditions: [], containerStatuses },
      })
    }
    if (image.includes('bad')) {
      waiting('ImagePullBackOff')
      return
    }
    const claim = this.volumeClaimOfPod(pod)
    if (!replicaPod.canMountVolumes(this.apiServer, pod) || claim === null) {
      waiting('ContainerCreating')
      return
    }
    const options = replicaPod.trackerOptionsOf(this.apiServer, pod)
    const error = options === null ? 'no configuration file' : this.startupErrorOf(pod, options, c)
    if (options === null || error !== '') {
      c.lastExit = { exitCode: 64, message: error }
      waiting('CrashLoopBackOff')
      return
    }
    const { memoryMiB, fittingMiB } = replicaPod.memoryOf(pod, options)
    c.hasStarted = true
    this.raftGroup.processesByPodUid.set(uid!, {
      podName: name,
      podUid: uid!,
      claimUid: claim.metadata.uid!,
      startedAtMs: this.nowMs,
      isReachable: true,
      mayBootstrapCluster: 'initial-members' in options,
      networkKeys: { keyIds: this.networkKeyIdsInSecret(pod) },
      memoryMiB,
      offeredMiB: memoryMiB > fittingMiB ? 0 : memoryMiB,
      skepVersion: image.split(':').at(-1)!,
      isDraining: false,
    })
    c.nextSecretReloadAtMs = this.nowMs + this.random.between(1000, 60_000)
    const containerStatuses = [
      { name: 'tracker', state: { running: { startedAt: formatRfc3339(this.nowMs) } } },
    ]
    this.apiServer.updateObject(this.apiServer.get('Pod', 'n', name)!, {
      status: { phase: 'Running', podIP: `10.0.0.${uid}`, conditions: [], containerStatuses },
    })
  }

  /** Returns the error with which the tracker exits at startup, or ''. Reports those the operator causes. */
  private startupErrorOf(pod: StoredObject, options: JsonObject, c: SimulatedContainer): string {
    const { raftGroup } = this
    const { name } = pod.metadata
    const { memoryMiB, fittingMiB } = replicaPod.memoryOf(pod, options)
    const givenMiB = Math.min(memoryMiB, fittingMiB)
    if (givenMiB < raftGroup.tableMiB && !this.isTableSizeUnknowable)
      raftGroup.invariantViolation = `${name} has room for ${givenMiB} MiB, but the table has ${raftGroup.tableMiB} MiB`
    if (c.hasStarted && (MISSING in options || !replicaPod.listensOnContainerPorts(pod, options)))
      raftGroup.invariantViolation = `${name} restarts with options that are meant for another pod template`
    if (memoryMiB < raftGroup.tableMiB) return memoryTooSmallMessage(memoryMiB, raftGroup.tableMiB)
    return MISSING in options || this.startFailures.has(name) ? 'unknown option' : ''
  }

  /** Refreshes the mounted Secret, which the kubelet does within about a minute. */
  private reloadMountedNetworkKeys(pod: StoredObject, process: ReplicaProcess, c: SimulatedContainer): void {
    const names = this.networkKeyIdsInSecret(pod)
    // Keep the old network keys if the Secret was deleted, because the kubelet leaves mounted files in place.
    if (names.length > 0) process.networkKeys.keyIds = names
    process.hasMissedSecretReload = false
    c.nextSecretReloadAtMs = this.nowMs + this.random.between(1000, 60_000)
  }

  private networkKeyIdsInSecret(pod: StoredObject): string[] {
    const [data = ''] = replicaPod.secretFilesOf(this.apiServer, pod, 'key')
    return atob(data)
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => {
        const name = this.keyIdsByNetworkKey.get(line) ?? networkKeyId(line, hkdfSync)
        this.keyIdsByNetworkKey.set(line, name)
        return name
      })
  }

  private removeUnusedDeletedClaims(): void {
    for (const claim of this.apiServer.list('PersistentVolumeClaim')) {
      if (claim.metadata.deletionTimestamp === undefined) continue
      const used = this.listReplicaPods().some(
        (p) => `data-${p.metadata.name}` === claim.metadata.name && nodeNameOf(p) !== '',
      )
      if (used) continue
      this.apiServer.removeImmediately(claim)
      this.raftGroup.disksByClaimUid.delete(claim.metadata.uid!)
    }
  }

  private finishDueJobs(): void {
    for (const job of this.apiServer.list('Job')) {
      const uid = job.metadata.uid!
      if (job.status !== undefined) continue
      const end = this.endTimeMsByJobUid.get(uid) ?? this.nowMs + this.random.between(500, 5000)
      this.endTimeMsByJobUid.set(uid, end)
      if (this.nowMs < end) continue
      const claim = this.apiServer.get(
        'PersistentVolumeClaim',
        'n',
        replicaClaimName(
          job.metadata.labels![CLUSTER_NAME_LABEL]!,
          Number(job.metadata.labels![REPLICA_ORDINAL_LABEL]),
        ),
      )
      const error = this.runJobAndReturnError(
        job.metadata.labels![JOB_PURPOSE_LABEL]!,
        claim?.metadata.uid ?? '',
      )
      const type = error === '' ? 'Complete' : 'Failed'
      this.apiServer.updateObject(job, {
        status: {
          conditions: [
            { type, status: 'True', reason: error, lastTransitionTime: formatRfc3339(this.nowMs) },
          ],
        },
      })
    }
  }

  private runJobAndReturnError(purpose: string, claimUid: string): string {
    if (
      [...this.raftGroup.processesByPodUid.values()].some((p) => p.claimUid === claimUid && p.isReachable)
    ) {
      this.raftGroup.invariantViolation = `a ${purpose} Job uses a volume while its replica is running`
      return 'in use'
    }
    if (purpose === 'purge') this.raftGroup.disksByClaimUid.delete(claimUid)
    return purpose === 'recover' ? this.raftGroup.forceSingleMemberCluster(claimUid) : ''
  }

  /** Garbage collects objects whose owner no longer exists. */
  private deleteOrphanedObjects(): void {
    const uids = new Set([...this.apiServer.objectsByKey.values()].map((o) => o.metadata.uid))
    for (const object of [...this.apiServer.objectsByKey.values()]) {
      const { ownerReferences: owners = [], deletionTimestamp, name } = object.metadata
      if (owners.length === 0 || deletionTimestamp !== undefined) continue
      if (!owners.some((o) => uids.has(o.uid as string))) this.apiServer.delete(object.kind, 'n', name, {})
    }
  }
}

export function nodeNameOf(pod: StoredObject): string {
  return (pod.spec as { nodeName?: string } | undefined)?.nodeName ?? ''
}
