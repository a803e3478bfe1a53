// Pure functions that convert Kubernetes objects to the observed state in operator/api/observed.ts, with
// defaults for absent fields.

import type { KubeObject } from '../api/clients.ts'
import { ORDINAL_LABEL, POD_LABEL, PURPOSE_LABEL, SIZE_ANNOTATION } from '../api/labels.ts'
import { ordinalOf } from '../api/names.ts'
import type {
  JobPurpose,
  ObservedClaim,
  ObservedJob,
  ObservedPod,
  ObservedReplicaService,
  ObservedService,
  ObservedStatefulSet,
} from '../api/observed.ts'
import { epochMs, parseByteQuantity } from '../api/units.ts'
import { tlsModesOf } from '../resources/certificates.ts'
import { SIDECAR_CONTAINER_NAME } from '../resources/sidecar.ts'

type KubeCondition = {
  readonly type: string
  readonly status: string
  readonly reason?: string
  readonly message?: string
  readonly lastTransitionTime?: string
}

export const observeStatefulSet = (object: KubeObject): ObservedStatefulSet => {
  const spec = object.spec as {
    replicas?: number
    template?: {
      spec?: {
        containers?: readonly { name: string; args?: readonly string[] }[]
        volumes?: readonly { name: string; secret?: { secretName?: string } }[]
      }
    }
  }
  const status = object.status as { observedGeneration?: number; updateRevision?: string } | undefined
  const { containers = [], volumes = [] } = spec.template?.spec ?? {}
  const replicas = spec.replicas ?? 1
  const size = Number(object.metadata.annotations?.[SIZE_ANNOTATION])
  return {
    uid: object.metadata.uid ?? '',
    replicas,
    size: Number.isSafeInteger(size) && size > 0 ? size : Math.max(1, replicas),
    multicast: containers.some((c) => c.name === SIDECAR_CONTAINER_NAME),
    ...tlsModesOf(containers.find((c) => c.name === 'tracker')?.args ?? []),
    replicaSecret: volumes.find((v) => v.name === 'replica-tls')?.secret?.secretName ?? '',
    revision: status?.observedGeneration === object.metadata.generation ? (status?.updateRevision ?? '') : '',
    deleting: object.metadata.deletionTimestamp !== undefined,
  }
}

type TerminatedState = { readonly exitCode: number }
type ContainerStatus = {
  readonly name: string
  readonly state?: {
    readonly waiting?: { readonly reason?: string; readonly message?: string }
    readonly terminated?: TerminatedState
  }
  readonly lastState?: { readonly terminated?: TerminatedState }
}
type PodStatus = {
  readonly phase?: ObservedPod['phase']
  readonly hostIP?: string
  readonly conditions?: readonly KubeCondition[]
  readonly containerStatuses?: readonly ContainerStatus[]
}

/** Kubernetes container waiting reasons that are a normal part of pod startup. */
const STARTUP_REASONS = ['ContainerCreating', 'PodInitializing']

/** Converts a Pod to its observed state. Returns null if its name is not `<cluster>-<ordinal>`. */
export const observePod = (cluster: string, object: KubeObject): ObservedPod | null => {
  const ordinal = ordinalOf(cluster, object.metadata.name)
  if (ordinal === null) return null
  const status = (object.status ?? {}) as PodStatus
  const ready = status.conditions?.find((c) => c.type === 'Ready')
  const sinceMs = epochMs(ready?.lastTransitionTime)
  return {
    name: object.metadata.name,
    ordinal,
    uid: object.metadata.uid ?? '',
    revision: object.metadata.labels?.['controller-revision-hash'] ?? '',
    phase: status.phase ?? 'Unknown',
    ready: ready?.status === 'True',
    readySinceMs: Number.isNaN(sinceMs) ? null : sinceMs,
    deleting: object.metadata.deletionTimestamp !== undefined,
    createdAtMs: epochMs(object.metadata.creationTimestamp),
    node: (object.spec as { nodeName?: string } | undefined)?.nodeName ?? '',
    ...(status.hostIP === undefined ? {} : { hostIP: status.hostIP }),
    ...waitingStateOf(status),
  }
}

const waitingStateOf = (
  status: PodStatus,
): Pick<ObservedPod, 'waitingReason' | 'waitingMessage' | 'exitCode'> => {
  const scheduled = status.conditions?.find((c) => c.type === 'PodScheduled')
  const tracker = status.containerStatuses?.find((c) => c.name === 'tracker')
  const ended = tracker?.state?.terminated ?? tracker?.lastState?.terminated
  const exitCode = ended?.exitCode ?? null
  if (scheduled?.status === 'False')
    return {
      waitingReason: scheduled.reason ?? 'Unschedulable',
      waitingMessage: scheduled.message ?? '',
      exitCode,
    }
  const { reason = '', message = '' } = tracker?.state?.waiting ?? {}
  if (reason === '' || STARTUP_REASONS.includes(reason)) return { waitingReason: '', exitCode }
  return { waitingReason: reason, waitingMessage: message, exitCode }
}

/** Converts a PersistentVolumeClaim to its observed state. Returns null unless it is a replica's volume. */
export const observeClaim = (cluster: string, object: KubeObject): ObservedClaim | null => {
  const ordinal = ordinalOf(`data-${cluster}`, object.metadata.name)
  if (ordinal === null) return null
  const spec = object.spec as { resources?: { requests?: { storage?: string } } } | undefined
  return {
    name: object.metadata.name,
    ordinal,
    uid: object.metadata.uid ?? '',
    phase: ((object.status as { phase?: ObservedClaim['phase'] } | undefined)?.phase ??
      'Pending') as ObservedClaim['phase'],
    deleting: object.metadata.deletionTimestamp !== undefined,
    requestedBytes: parseByteQuantity(spec?.resources?.requests?.storage ?? '') ?? 0,
  }
}

export const observeService = (object: KubeObject, protocol: 'udp' | 'http'): ObservedService => {
  const spec = (object.spec ?? {}) as {
    type?: string
    externalTrafficPolicy?: string
    ports?: readonly { nodePort?: number }[]
  }
  const status = object.status as
    | { loadBalancer?: { ingress?: readonly { ip?: string; hostname?: string }[] } }
    | undefined
  return {
    name: object.metadata.name,
    protocol,
    type: spec.type ?? 'ClusterIP',
    externalTrafficPolicy: spec.externalTrafficPolicy ?? '',
    nodePort: spec.ports?.[0]?.nodePort ?? null,
    loadBalancerAddresses: (status?.loadBalancer?.ingress ?? []).flatMap((i) => i.ip ?? i.hostname ?? []),
  }
}

/** Converts a per-replica Service to its observed state. Returns null for other or terminating Services. */
export const observeReplicaService = (cluster: string, object: KubeObject): ObservedReplicaService | null => {
  const ordinal = Number(object.metadata.labels?.[ORDINAL_LABEL] ?? Number.NaN)
  if (!Number.isSafeInteger(ordinal) || object.metadata.deletionTimestamp !== undefined) return null
  const { selector = {} } = (object.spec ?? {}) as { selector?: Readonly<Record<string, string>> }
  return {
    name: object.metadata.name,
    uid: object.metadata.uid ?? '',
    ordinal,
    target: ordinalOf(cluster, selector[POD_LABEL] ?? ''),
  }
}

const JOB_PURPOSES: readonly string[] = ['restore', 'recover', 'purge'] satisfies JobPurpose[]

/** Converts a restore, recover or purge Job to its observed state. Returns null for any other Job. */
export const observeJob = (object: KubeObject): ObservedJob | null => {
  const purpose = object.metadata.labels?.[PURPOSE_LABEL] ?? ''
  const ordinal = Number(object.metadata.labels?.[ORDINAL_LABEL])
  if (!JOB_PURPOSES.includes(purpose) || !Number.isSafeInteger(ordinal)) return null
  const conditions =
    (object.status as { conditions?: readonly KubeCondition[] } | undefined)?.conditions ?? []
  const holds = (type: string): KubeCondition | undefined =>
    conditions.find((c) => c.type === type && c.status === 'True')
  const failed = holds('Failed')
  return {
    name: object.metadata.name,
    purpose: purpose as JobPurpose,
    ordinal,
    state: holds('Complete') !== undefined ? 'succeeded' : failed !== undefined ? 'failed' : 'running',
    message: failed === undefined ? '' : `${failed.reason ?? ''}: ${failed.message ?? ''}`,
  }
}

type EndpointSlice = {
  readonly endpoints?: readonly { readonly conditions?: { readonly ready?: boolean } }[]
}

/** Counts the ready endpoints. An EndpointSlice has them at the top level, not in spec or status. */
export const countReadyEndpoints = (slices: readonly KubeObject[]): number =>
  slices
    .flatMap((slice) => (slice as unknown as EndpointSlice).endpoints ?? [])
    .filter((e) => e.conditions?.ready !== false).length
