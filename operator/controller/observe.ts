// Collects a cluster's observed state (operator/api/observed.ts) from the caches, its Secrets and each
// replica's status API. If a replica does not respond, its last report is used together with its age.

import { hkdfSync } from 'node:crypto'
import { networkKeyId } from '@skep/wire/crypto/network-key.ts'
import type { KubeObject, KubernetesApi, MemberAddress } from '../api/clients.ts'
import { withDefaults, withRepository } from '../api/defaults.ts'
import { CLUSTER_LABEL, selectorLabels } from '../api/labels.ts'
import { configMapName, keySecretName, udpServiceName } from '../api/names.ts'
import type {
  DriftedObject,
  ObjectKind,
  ObservedCertificate,
  ObservedCluster,
  ObservedMember,
  ObservedNetworkKey,
  ObservedPod,
} from '../api/observed.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { decide } from '../plan/decisions.ts'
import { requiredCertificates, secretEntriesOf, storedCertificate } from '../resources/certificates.ts'
import { readConfig } from '../resources/config.ts'
import { describeDrift } from '../resources/drift.ts'
import { desiredObjects, type ExistingState, type Generators } from '../resources/objects.ts'
import { keysOf } from '../resources/secret.ts'
import { volumeTemplateOf } from '../resources/statefulset.ts'
import { type ClusterState, clusterStateOf, type ReconcileContext } from './context.ts'
import { observeMulticast } from './observe-multicast.ts'
import {
  countReadyEndpoints,
  observeClaim,
  observeJob,
  observePod,
  observeReplicaService,
  observeService,
  observeStatefulSet,
} from './observe-objects.ts'

const SERVICE_NAME_LABEL = 'kubernetes.io/service-name'

export const observe = async (
  context: ReconcileContext,
  cluster: TrackerCluster,
): Promise<ObservedCluster> => {
  const { api, version, defaultImageRepository } = context
  const resource = withRepository(cluster, defaultImageRepository)
  const { name, namespace } = resource.metadata
  const state = clusterStateOf(context, resource)
  const replicas = selectorLabels(name, 'replica')
  const set = getOwnedObject(api, resource, 'StatefulSet', name)
  const config = getOwnedObject(api, resource, 'ConfigMap', configMapName(name))
  const pods = api
    .list('Pod', namespace, replicas)
    .filter((p) => isControlledBy(p, set?.metadata.uid ?? null))
  const key = await readKey(api, resource, state)
  const certificates = await readCertificates(api, resource, state)
  const observedPods = pods.flatMap((p) => observePod(name, p) ?? [])
  const observedSet = set === null ? null : observeStatefulSet(set)
  const placed = observedPods.map((observed) => {
    const object = pods.find((p) => p.metadata.uid === observed.uid)!
    return { observed, object, at: addressOf(resource, object) }
  })
  const read = {
    resource,
    // Check whether the watch caches are stale before querying the replicas. The caches may catch up during
    // the queries, but the objects already read from them would still be stale.
    staleCacheReason: staleCacheReason(context, state),
    lastStepError: state.lastStepError,
    config: config === null ? null : readConfig(config),
    key,
    certificates,
    statefulSet: observedSet,
    pods: observedPods,
    claims: api
      .list('PersistentVolumeClaim', namespace, replicas)
      .flatMap((c) => observeClaim(name, c) ?? []),
    services: (['udp', 'http'] as const).flatMap((part) =>
      api.list('Service', namespace, selectorLabels(name, part)).map((s) => observeService(s, part)),
    ),
    replicaServices: (['own-udp', 'own-http'] as const).flatMap((part) =>
      api
        .list('Service', namespace, selectorLabels(name, part))
        .filter((s) => isControlledBy(s, resource.metadata.uid))
        .flatMap((s) => observeReplicaService(name, s) ?? []),
    ),
    jobs: api.list('Job', namespace, selectorLabels(name, 'job')).flatMap((j) => observeJob(j) ?? []),
  }
  const [members, multicast] = await Promise.all([
    queryMembers(context, resource, pods, observedPods, state),
    observeMulticast(context, resource, observedSet, placed),
  ])
  const seen: Omit<ObservedCluster, 'drift'> = {
    ...read,
    members,
    multicast,
    readyEndpointCount: countReadyEndpoints(
      api.list('EndpointSlice', namespace, {
        [CLUSTER_LABEL]: name,
        [SERVICE_NAME_LABEL]: udpServiceName(name),
      }),
    ),
    version,
  }
  return { ...seen, drift: findDrift(context, resource, decide(seen)) }
}

const staleCacheReason = (context: ReconcileContext, state: ClusterState): string | null => {
  const stalled = context.api.stalledKind()
  if (stalled !== null) return `${stalled} (its watch is stalled)`
  return state.recentWrites.nameOfStaleCachedObject(context.api, context.nowMs())
}

/**
 * Returns an owned object from the cache. An object that is terminating, or that belongs to an earlier
 * resource of the same name, is treated as absent.
 */
const getOwnedObject = (
  api: KubernetesApi,
  { metadata }: TrackerCluster,
  kind: ObjectKind,
  name: string,
): KubeObject | null => {
  const object = api.cached(kind, metadata.namespace, name)
  if (object === null || object.metadata.deletionTimestamp !== undefined) return null
  return isControlledBy(object, metadata.uid) ? object : null
}

/** Reads an owned Secret by name, which also caches it. The operator has no permission to list Secrets. */
const getOwnedSecret = async (
  api: KubernetesApi,
  resource: TrackerCluster,
  name: string,
): Promise<KubeObject | null> => {
  await api.get('Secret', resource.metadata.namespace, name)
  return getOwnedObject(api, resource, 'Secret', name)
}

/**
 * True if the object's controller has this UID. An object without a controller also counts, and is adopted.
 */
const isControlledBy = (object: KubeObject, uid: string | null): boolean => {
  const owner = object.metadata.ownerReferences?.find((o) => o.controller === true)
  return owner === undefined || owner.uid === uid
}

/**
 * Returns the values that must be preserved when the cluster's objects are rebuilt: the volume claim
 * template, the network keys and the generated certificates.
 */
export const existingState = (api: KubernetesApi, resource: TrackerCluster): ExistingState => {
  const { name } = resource.metadata
  const set = getOwnedObject(api, resource, 'StatefulSet', name)
  const secret = getOwnedObject(api, resource, 'Secret', keySecretName(name))
  return {
    volumeTemplate: set === null ? null : volumeTemplateOf(set),
    networkKeys: secret === null ? null : keysOf(secret, withDefaults(resource.spec, '').networkKey.key),
    certificates: new Map(
      requiredCertificates(name, withDefaults(resource.spec, '')).flatMap(({ generated, secretName }) => {
        const existing = generated ? getOwnedObject(api, resource, 'Secret', secretName) : null
        const kept = existing === null ? null : storedCertificate(existing)
        return kept === null ? [] : [[secretName, kept] as const]
      }),
    ),
  }
}

/**
 * Generators that return empty keys and certificates. Drift detection only needs to know that a Secret would
 * be generated, not its contents.
 */
const PLACEHOLDER_GENERATORS: Pick<Generators, 'generateNetworkKey' | 'issueCertificate'> = {
  generateNetworkKey: () => '',
  issueCertificate: () => ({ ca: '', caKey: '', cert: '', key: '', renewAtMs: 0 }),
}

const findDrift = (
  { api, version, nowMs }: ReconcileContext,
  resource: TrackerCluster,
  decisions: OwnedObjectDecisions,
): DriftedObject[] => {
  const desired = desiredObjects(
    resource,
    withDefaults(resource.spec, version),
    decisions,
    existingState(api, resource),
    {
      ...PLACEHOLDER_GENERATORS,
      nowMs,
    },
  )
  return desired.flatMap((object): DriftedObject[] => {
    const kind = object.kind as ObjectKind
    const { name } = object.metadata
    const existing = getOwnedObject(api, resource, kind, name)
    if (existing === null) return [{ kind, name, absent: true }]
    // Only key rotation may change the network key Secret.
    return name === keySecretName(resource.metadata.name) || describeDrift(object, existing) === null
      ? []
      : [{ kind, name, absent: false }]
  })
}

const readKey = async (
  api: KubernetesApi,
  resource: TrackerCluster,
  state: ClusterState,
): Promise<ObservedNetworkKey | null> => {
  const { name, namespace } = resource.metadata
  const { secretName, key } = withDefaults(resource.spec, '').networkKey
  const generated = secretName === undefined
  const secret = generated
    ? await getOwnedSecret(api, resource, keySecretName(name))
    : await api.get('Secret', namespace, secretName)
  if (secret === null) return null
  const { keyLines, rotationRequest, phase } = keysOf(secret, key)
  if (keyLines.length > 0) state.networkKeys = keyLines
  return {
    secretName: secret.metadata.name,
    generated,
    names: keyLines.map((line) => networkKeyId(line, hkdfSync)),
    rotation: rotationRequest,
    phase,
  }
}

const readCertificates = async (
  api: KubernetesApi,
  resource: TrackerCluster,
  state: ClusterState,
): Promise<ObservedCertificate[]> => {
  const { name, namespace } = resource.metadata
  const desired = requiredCertificates(name, withDefaults(resource.spec, ''))
  return await Promise.all(
    desired.map(async ({ purpose, secretName, generated }) => {
      const secret = generated
        ? await getOwnedSecret(api, resource, secretName)
        : await api.get('Secret', namespace, secretName)
      if (purpose === 'tls') pinCertificate(state, secret?.data?.['tls.crt'])
      const missing = secretEntriesOf(purpose).filter((entry) => (secret?.data?.[entry] ?? '') === '')
      const error =
        secret === null ? 'does not exist' : missing.length === 0 ? '' : `has no ${missing.join(', ')}`
      return { purpose, secretName, generated, error }
    }),
  )
}

/**
 * Pins the Secret's certificate for connections to replicas. The previous two stay pinned, because a pod may
 * still present one of them.
 */
const pinCertificate = (state: ClusterState, encoded: string | undefined): void => {
  if (encoded === undefined || encoded === '') return
  const [leaf = ''] = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/.exec(atob(encoded)) ?? []
  if (leaf !== '' && state.pinnedCertificates[0] !== leaf)
    state.pinnedCertificates = [leaf, ...state.pinnedCertificates.filter((c) => c !== leaf)].slice(0, 3)
}

const queryMembers = async (
  context: ReconcileContext,
  resource: TrackerCluster,
  pods: readonly KubeObject[],
  observedPods: readonly ObservedPod[],
  state: ClusterState,
): Promise<ObservedMember[]> => {
  const names = new Set(observedPods.map((p) => p.name))
  for (const name of state.lastReports.keys()) if (!names.has(name)) state.lastReports.delete(name)
  const queries = observedPods.map(async (pod): Promise<ObservedMember> => {
    const address = addressOf(resource, pods.find((p) => p.metadata.uid === pod.uid)!)
    if (address !== null && pod.phase === 'Running') await queryMember(context, address, state)
    const lastReport = state.lastReports.get(pod.name)
    return {
      pod: pod.name,
      ordinal: pod.ordinal,
      podUid: lastReport?.podUid ?? pod.uid,
      ageMs:
        lastReport?.report == null
          ? Number.POSITIVE_INFINITY
          : Math.max(0, context.nowMs() - lastReport.recordedAtMs),
      report: lastReport?.report ?? null,
      error: lastReport?.error ?? 'the pod is not running',
    }
  })
  return Promise.all(queries)
}

const queryMember = async (
  context: ReconcileContext,
  address: MemberAddress,
  state: ClusterState,
): Promise<void> => {
  try {
    const report = await context.replicaControl.status(address)
    state.lastReports.set(address.pod, {
      podUid: address.podUid,
      report,
      recordedAtMs: context.nowMs(),
      error: '',
    })
  } catch (cause) {
    const before = state.lastReports.get(address.pod)
    const error = cause instanceof Error ? cause.message : String(cause)
    state.lastReports.set(
      address.pod,
      before?.podUid === address.podUid
        ? { ...before, error }
        : { podUid: address.podUid, report: null, recordedAtMs: context.nowMs(), error },
    )
  }
}

/** Returns the address of a pod's control API, or null if the pod has no IP yet. */
export const addressOf = (resource: TrackerCluster, pod: KubeObject): MemberAddress | null => {
  const ip = (pod.status as { podIP?: string } | undefined)?.podIP ?? ''
  const { name, namespace } = resource.metadata
  if (ip === '') return null
  const { volumes = [] } = (pod.spec ?? {}) as { volumes?: readonly { name: string }[] }
  const usesTls = volumes.some((v) => v.name === 'tls')
  return { pod: pod.metadata.name, podUid: pod.metadata.uid ?? '', ip, namespace, clusterName: name, usesTls }
}
