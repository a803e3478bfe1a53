// Pure functions that convert Kubernetes objects to the observed state in operator/api/observed.ts, with
// defaults for absent fields.

import { USAGE } from '@skep/runtime/exit-codes.ts'
import type { ControlApiAddress, KubeObject, ObjectOfKind } from '../api/clients.ts'
import {
  CLUSTER_GENERATION_ANNOTATION,
  COMPONENT_LABEL,
  JOB_PURPOSE_LABEL,
  POD_NAME_LABEL,
  REPLICA_COUNT_ANNOTATION,
  REPLICA_ORDINAL_LABEL,
  REQUESTED_STORAGE_ANNOTATION,
  USER_METADATA_HASH_ANNOTATION,
} from '../api/labels.ts'
import { parseOrdinalSuffix } from '../api/names.ts'
import type {
  JobPurpose,
  MountedSecrets,
  ObservedJob,
  ObservedPerReplicaService,
  ObservedPod,
  ObservedService,
  ObservedStatefulSet,
  ObservedVolumeClaim,
} from '../api/observed.ts'
import { parseByteQuantity, parseTimestampMs } from '../api/units.ts'
import { parseTlsModeFromArgs } from '../resources/certificates.ts'
import { parseMemoryFromArgs } from '../resources/config.ts'
import { SIDECAR_CONTAINER_NAME } from '../resources/sidecar.ts'
import { claimTemplateOf } from '../resources/statefulset.ts'

export function toObservedStatefulSet(object: ObjectOfKind<'StatefulSet'>): ObservedStatefulSet {
  const { spec, status } = object
  const { containers = [] } = spec?.template.spec ?? {}
  const replicas = spec?.replicas ?? 1
  const size = Number(object.metadata.annotations?.[REPLICA_COUNT_ANNOTATION])
  return {
    uid: object.metadata.uid ?? '',
    replicas,
    replicasWhenNotHibernated: Number.isSafeInteger(size) && size > 0 ? size : Math.max(1, replicas),
    hasMulticastSidecar: containers.some((c) => c.name === SIDECAR_CONTAINER_NAME),
    clientTlsMode: parseTlsModeFromArgs(trackerArgsOf(spec?.template.spec)),
    memoryBytes: parseMemoryFromArgs(trackerArgsOf(spec?.template.spec)),
    podTemplateRevision:
      status?.observedGeneration === object.metadata.generation ? (status?.updateRevision ?? '') : '',
    storage: claimTemplateOf(object)?.metadata.annotations?.[REQUESTED_STORAGE_ANNOTATION],
    claimMetadataHash: claimTemplateOf(object)?.metadata.annotations?.[USER_METADATA_HASH_ANNOTATION],
  }
}

type PodSpec = NonNullable<ObjectOfKind<'StatefulSet'>['spec']>['template']['spec']

function trackerArgsOf(pod: PodSpec): readonly string[] {
  return pod?.containers?.find((c) => c.name === 'tracker')?.args ?? []
}

export function mountedSecretsOf(pod: PodSpec): MountedSecrets {
  const secretOf = (volume: string) => pod?.volumes?.find((v) => v.name === volume)?.secret
  const { secretName = '', items } = secretOf('key') ?? {}
  return {
    networkKey: { secretName, key: items?.[0]?.key ?? '' },
    certificateSecretName: secretOf('tls')?.secretName,
  }
}

/** Kubernetes container waiting reasons that are a normal part of pod startup. */
const NORMAL_STARTUP_WAIT_REASONS = ['ContainerCreating', 'PodInitializing']

/** Converts a Pod to its observed state. Returns null if its name is not `<cluster>-<ordinal>`. */
export function toObservedPod(cluster: string, object: ObjectOfKind<'Pod'>): ObservedPod | null {
  const ordinal = parseOrdinalSuffix(cluster, object.metadata.name)
  if (ordinal === null) return null
  const status = object.status ?? {}
  const ready = status.conditions?.find((c) => c.type === 'Ready')
  const sinceMs = parseTimestampMs(ready?.lastTransitionTime)
  return {
    name: object.metadata.name,
    ordinal,
    uid: object.metadata.uid ?? '',
    podTemplateRevision: object.metadata.labels?.['controller-revision-hash'] ?? '',
    phase: (status.phase ?? 'Unknown') as ObservedPod['phase'],
    isReady: ready?.status === 'True',
    readinessChangedAtMs: Number.isNaN(sinceMs) ? null : sinceMs,
    isTerminating: object.metadata.deletionTimestamp !== undefined,
    createdAtMs: parseTimestampMs(object.metadata.creationTimestamp),
    nodeName: object.spec?.nodeName ?? '',
    ...(status.hostIP === undefined ? {} : { hostIP: status.hostIP }),
    memoryBytes: parseMemoryFromArgs(trackerArgsOf(object.spec)),
    ...containerWaitingStateOf(object),
  }
}

function containerWaitingStateOf({
  status = {},
}: ObjectOfKind<'Pod'>): Pick<
  ObservedPod,
  'startedAtMs' | 'waitingReason' | 'waitingMessage' | 'lastExitCode' | 'lastExitAtMs' | 'usageError'
> {
  const scheduled = status.conditions?.find((c) => c.type === 'PodScheduled')
  const tracker = status.containerStatuses?.find((c) => c.name === 'tracker')
  const ended = tracker?.state?.terminated ?? tracker?.lastState?.terminated
  const lastExit = {
    startedAtMs: parseTimestampMs(tracker?.state?.running?.startedAt) || undefined,
    lastExitCode: ended?.exitCode ?? null,
    lastExitAtMs: tracker?.ready ? null : parseTimestampMs(ended?.finishedAt) || null,
    usageError: ended?.exitCode === USAGE ? ended.message?.trim() : undefined,
  }
  if (scheduled?.status === 'False')
    return {
      waitingReason: scheduled.reason ?? 'Unschedulable',
      waitingMessage: scheduled.message ?? '',
      ...lastExit,
    }
  const { reason = '', message = '' } = tracker?.state?.waiting ?? {}
  if (reason === '' || NORMAL_STARTUP_WAIT_REASONS.includes(reason)) return { waitingReason: '', ...lastExit }
  return { waitingReason: reason, waitingMessage: message, ...lastExit }
}

/** Converts a PersistentVolumeClaim to its observed state. Returns null unless it is a replica's volume. */
export function toObservedVolumeClaim(
  cluster: { readonly name: string; readonly uid: string },
  object: ObjectOfKind<'PersistentVolumeClaim'>,
): ObservedVolumeClaim | null {
  const owner = object.metadata.ownerReferences?.find((o) => o.kind === 'TrackerCluster')
  const ordinal = parseOrdinalSuffix(`data-${cluster.name}`, object.metadata.name)
  if (ordinal === null) return null
  return {
    name: object.metadata.name,
    ordinal,
    uid: object.metadata.uid ?? '',
    phase: (object.status?.phase ?? 'Pending') as ObservedVolumeClaim['phase'],
    // The garbage collector is about to delete a claim that belongs to an earlier cluster of the same name.
    isTerminating:
      object.metadata.deletionTimestamp !== undefined || (owner !== undefined && owner.uid !== cluster.uid),
    requestedStorageBytes: parseByteQuantity(object.spec?.resources?.requests?.storage ?? '') ?? 0,
    appliedStorageBytes: parseByteQuantity(
      object.metadata.annotations?.[REQUESTED_STORAGE_ANNOTATION]?.split(' ')[0] ?? '',
    ),
    isOwnedByCluster: owner?.uid === cluster.uid,
    neverBound: neverBoundStateOf(object),
  }
}

export function neverBoundStateOf({ metadata, spec }: KubeObject): ObservedVolumeClaim['neverBound'] {
  const storage = metadata.annotations?.[REQUESTED_STORAGE_ANNOTATION]
  // Binding sets `volumeName` for good. A claim with a data source is a copy that a backup tool restores.
  const mayHoldData = storage === undefined || spec?.volumeName || spec?.dataSourceRef
  return mayHoldData ? undefined : { storage, resourceVersion: metadata.resourceVersion }
}

export function toObservedService(
  object: ObjectOfKind<'Service'>,
  protocol: 'udp' | 'http',
): ObservedService {
  const { spec, status } = object
  return {
    name: object.metadata.name,
    protocol,
    type: spec?.type ?? 'ClusterIP',
    externalTrafficPolicy: spec?.externalTrafficPolicy ?? '',
    nodePort: spec?.ports?.[0]?.nodePort ?? null,
    loadBalancerAddresses: (status?.loadBalancer?.ingress ?? []).flatMap((i) => i.ip ?? i.hostname ?? []),
  }
}

/** Converts a per-replica Service to its observed state. Returns null for other or terminating Services. */
export function toObservedPerReplicaService(
  cluster: string,
  object: ObjectOfKind<'Service'>,
): ObservedPerReplicaService | null {
  const ordinal = Number(object.metadata.labels?.[REPLICA_ORDINAL_LABEL] ?? Number.NaN)
  if (!Number.isSafeInteger(ordinal) || object.metadata.deletionTimestamp !== undefined) return null
  return {
    name: object.metadata.name,
    uid: object.metadata.uid ?? '',
    ordinal,
    selectedPodOrdinal: parseOrdinalSuffix(cluster, object.spec?.selector?.[POD_NAME_LABEL] ?? ''),
    exposure: toObservedService(
      object,
      object.metadata.labels?.[COMPONENT_LABEL] === 'replica-udp' ? 'udp' : 'http',
    ),
  }
}

const JOB_PURPOSES: readonly string[] = ['restore', 'recover', 'purge'] satisfies JobPurpose[]

/** Converts a restore, recover or purge Job to its observed state. Returns null for any other Job. */
export function toObservedJob(
  object: ObjectOfKind<'Job'>,
  pods: readonly ObjectOfKind<'Pod'>[],
): ObservedJob | null {
  const purpose = object.metadata.labels?.[JOB_PURPOSE_LABEL] ?? ''
  const ordinal = Number(object.metadata.labels?.[REPLICA_ORDINAL_LABEL])
  if (!JOB_PURPOSES.includes(purpose) || !Number.isSafeInteger(ordinal)) return null
  const holds = (type: string) =>
    object.status?.conditions?.find((c) => c.type === type && c.status === 'True')
  const failed = holds('Failed')
  return {
    name: object.metadata.name,
    purpose: purpose as JobPurpose,
    ordinal,
    state: holds('Complete') !== undefined ? 'succeeded' : failed !== undefined ? 'failed' : 'running',
    result: holds('Complete') ? latestTerminationMessage(pods) : '',
    isWithoutPod: isJobWithoutPod(object),
    clusterGeneration: Number(object.metadata.annotations?.[CLUSTER_GENERATION_ANNOTATION]),
    failureMessage:
      failed === undefined
        ? ''
        : latestTerminationMessage(pods) || `${failed.reason ?? ''}: ${failed.message ?? ''}`,
  }
}

/** Returns the last line of the termination message of a Job's most recently finished pod. */
export function latestTerminationMessage(pods: readonly ObjectOfKind<'Pod'>[]): string {
  const messages = pods.flatMap((pod) => {
    // A webhook may have added containers.
    const ended = pod.status?.containerStatuses?.find(({ name }) => name === 'job')?.state?.terminated
    return ended === undefined
      ? []
      : [{ timestamp: ended.finishedAt ?? '', text: (ended.message ?? '').trim() }]
  })
  return (
    messages
      .sort((a, b) => (a.timestamp < b.timestamp ? 1 : -1))[0]
      ?.text.split('\n')
      .at(-1) ?? ''
  )
}

/** True if a Job is unfinished but has no pod, which may mean that its pod was rejected. */
export function isJobWithoutPod({ status }: ObjectOfKind<'Job'>): boolean {
  const { active = 0, conditions = [] } = status ?? {}
  return active === 0 && !conditions.some((c) => c.status === 'True')
}

/** Counts the ready endpoints. An EndpointSlice has them at the top level, not in spec or status. */
export function countReadyEndpoints(slices: readonly ObjectOfKind<'EndpointSlice'>[]): number {
  return slices.flatMap((slice) => slice.endpoints ?? []).filter((e) => e.conditions?.ready !== false).length
}

/** A replica's pod. It has no control API address until it has an IP address. */
export type ReplicaPod = {
  readonly observed: ObservedPod
  readonly podObject: ObjectOfKind<'Pod'>
  readonly controlApiAddress: ControlApiAddress | null
}
