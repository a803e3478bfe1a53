// Collects a cluster's observed state (operator/api/observed.ts) from the caches, its Secrets and each
// replica's status API. If a replica does not respond, its last report is used together with its age.

import { hkdfSync } from 'node:crypto'
import { networkKeyId } from '@skep/wire/crypto/network-key.ts'
import type { Api, KubeObject, MemberAddress } from '../api/clients.ts'
import { withDefaults, withRepository } from '../api/defaults.ts'
import { CLUSTER_LABEL, identity } from '../api/labels.ts'
import { configName, keyName, udpName } from '../api/names.ts'
import type {
  Drift,
  ObjectKind,
  Observed,
  ObservedCertificate,
  ObservedKey,
  ObservedMember,
  ObservedPod,
} from '../api/observed.ts'
import type { Decisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { decide } from '../plan/decisions.ts'
import { entriesOf, requiredCertificates, storedCertificate } from '../resources/certificates.ts'
import { readConfig } from '../resources/config.ts'
import { difference } from '../resources/drift.ts'
import { desiredObjects, type ExistingState, type Generators } from '../resources/objects.ts'
import { keysOf } from '../resources/secret.ts'
import { volumeTemplateOf } from '../resources/statefulset.ts'
import { type ClusterMemory, memoryOf, type World } from './context.ts'
import { observeMulticast } from './observe-multicast.ts'
import {
  observeClaim,
  observeJob,
  observePod,
  observeReplicaService,
  observeService,
  observeStatefulSet,
  readyEndpoints,
} from './observe-objects.ts'

const SERVICE_OF_SLICE = 'kubernetes.io/service-name'

export const observe = async (world: World, cluster: TrackerCluster): Promise<Observed> => {
  const { api, version, repository } = world
  const resource = withRepository(cluster, repository)
  const { name, namespace } = resource.metadata
  const memory = memoryOf(world, resource)
  const replicas = identity(name, 'replica')
  const set = ownObject(api, resource, 'StatefulSet', name)
  const config = ownObject(api, resource, 'ConfigMap', configName(name))
  const pods = api
    .list('Pod', namespace, replicas)
    .filter((p) => isControlledBy(p, set?.metadata.uid ?? null))
  const key = await readKey(api, resource, memory)
  const certificates = await readCertificates(api, resource, memory)
  const observedPods = pods.flatMap((p) => observePod(name, p) ?? [])
  const observedSet = set === null ? null : observeStatefulSet(set)
  const placed = observedPods.map((seen) => {
    const object = pods.find((p) => p.metadata.uid === seen.uid)!
    return { seen, object, at: addressOf(resource, object) }
  })
  const read = {
    resource,
    // Check staleness before querying the replicas. The caches may catch up in the meantime, but the objects
    // read above would still be stale.
    stale: staleness(world, memory),
    failure: memory.failure,
    config: config === null ? null : readConfig(config),
    key,
    certificates,
    statefulSet: observedSet,
    pods: observedPods,
    claims: api
      .list('PersistentVolumeClaim', namespace, replicas)
      .flatMap((c) => observeClaim(name, c) ?? []),
    services: (['udp', 'http'] as const).flatMap((part) =>
      api.list('Service', namespace, identity(name, part)).map((s) => observeService(s, part)),
    ),
    ownServices: (['own-udp', 'own-http'] as const).flatMap((part) =>
      api
        .list('Service', namespace, identity(name, part))
        .filter((s) => isControlledBy(s, resource.metadata.uid))
        .flatMap((s) => observeReplicaService(name, s) ?? []),
    ),
    jobs: api.list('Job', namespace, identity(name, 'job')).flatMap((j) => observeJob(j) ?? []),
  }
  const [members, multicast] = await Promise.all([
    queryMembers(world, resource, pods, observedPods, memory),
    observeMulticast(world, resource, observedSet, placed),
  ])
  const seen: Omit<Observed, 'drift'> = {
    ...read,
    members,
    multicast,
    endpointsReady: readyEndpoints(
      api.list('EndpointSlice', namespace, { [CLUSTER_LABEL]: name, [SERVICE_OF_SLICE]: udpName(name) }),
    ),
    version,
  }
  return { ...seen, drift: drift(world, resource, decide(seen)) }
}

const staleness = (world: World, memory: ClusterMemory): string | null => {
  const silent = world.api.silent()
  if (silent !== null) return `${silent} (its watch is stalled)`
  return memory.written.behind(world.api, world.nowMs())
}

/**
 * Returns an owned object from the cache. An object that is terminating, or that belongs to an earlier
 * resource of the same name, is treated as absent.
 */
const ownObject = (
  api: Api,
  { metadata }: TrackerCluster,
  kind: ObjectKind,
  name: string,
): KubeObject | null => {
  const object = api.cached(kind, metadata.namespace, name)
  if (object === null || object.metadata.deletionTimestamp !== undefined) return null
  return isControlledBy(object, metadata.uid) ? object : null
}

/** Reads an owned Secret by name, which also caches it. The operator has no permission to list Secrets. */
const ownSecret = async (api: Api, resource: TrackerCluster, name: string): Promise<KubeObject | null> => {
  await api.get('Secret', resource.metadata.namespace, name)
  return ownObject(api, resource, 'Secret', name)
}

/**
 * True if the object's controller has this UID. An object without a controller also counts, and is adopted.
 */
const isControlledBy = (object: KubeObject, uid: string | null): boolean => {
  const owner = object.metadata.ownerReferences?.find((o) => o.controller === true)
  return owner === undefined || owner.uid === uid
}

/** Returns the existing state that desired/ must carry over. */
export const existingState = (api: Api, resource: TrackerCluster): ExistingState => {
  const { name } = resource.metadata
  const set = ownObject(api, resource, 'StatefulSet', name)
  const secret = ownObject(api, resource, 'Secret', keyName(name))
  return {
    volumeTemplate: set === null ? null : volumeTemplateOf(set),
    keys: secret === null ? null : keysOf(secret, withDefaults(resource.spec, '').networkKey.key),
    certificates: new Map(
      requiredCertificates(name, withDefaults(resource.spec, '')).flatMap(({ made, secretName }) => {
        const existing = made ? ownObject(api, resource, 'Secret', secretName) : null
        const kept = existing === null ? null : storedCertificate(existing)
        return kept === null ? [] : [[secretName, kept] as const]
      }),
    ),
  }
}

/** Placeholder generators. They suffice for detecting that a Secret needs to be generated. */
const PLACEHOLDER_GENERATORS: Pick<Generators, 'key' | 'certificate'> = {
  key: () => '',
  certificate: () => ({ ca: '', caKey: '', cert: '', key: '', renewMs: 0 }),
}

const drift = ({ api, version, nowMs }: World, resource: TrackerCluster, decided: Decisions): Drift[] => {
  const desired = desiredObjects(
    resource,
    withDefaults(resource.spec, version),
    decided,
    existingState(api, resource),
    {
      ...PLACEHOLDER_GENERATORS,
      nowMs,
    },
  )
  return desired.flatMap((object): Drift[] => {
    const kind = object.kind as ObjectKind
    const { name } = object.metadata
    const existing = ownObject(api, resource, kind, name)
    if (existing === null) return [{ kind, name, absent: true }]
    // Only key rotation may change the network key Secret.
    return name === keyName(resource.metadata.name) || difference(object, existing) === null
      ? []
      : [{ kind, name, absent: false }]
  })
}

const readKey = async (
  api: Api,
  resource: TrackerCluster,
  memory: ClusterMemory,
): Promise<ObservedKey | null> => {
  const { name, namespace } = resource.metadata
  const { secretName, key } = withDefaults(resource.spec, '').networkKey
  const made = secretName === undefined
  const secret = made
    ? await ownSecret(api, resource, keyName(name))
    : await api.get('Secret', namespace, secretName)
  if (secret === null) return null
  const { lines, rotation, phase } = keysOf(secret, key)
  if (lines.length > 0) memory.keys = lines
  return {
    secretName: secret.metadata.name,
    made,
    names: lines.map((line) => networkKeyId(line, hkdfSync)),
    rotation,
    phase,
  }
}

const readCertificates = async (
  api: Api,
  resource: TrackerCluster,
  memory: ClusterMemory,
): Promise<ObservedCertificate[]> => {
  const { name, namespace } = resource.metadata
  const desired = requiredCertificates(name, withDefaults(resource.spec, ''))
  return await Promise.all(
    desired.map(async ({ purpose, secretName, made }) => {
      const secret = made
        ? await ownSecret(api, resource, secretName)
        : await api.get('Secret', namespace, secretName)
      if (purpose === 'tls') pinCertificate(memory, secret?.data?.['tls.crt'])
      const lacking = entriesOf(purpose).filter((entry) => (secret?.data?.[entry] ?? '') === '')
      const fault =
        secret === null ? 'does not exist' : lacking.length === 0 ? '' : `has no ${lacking.join(', ')}`
      return { purpose, secretName, made, fault }
    }),
  )
}

/**
 * Pins the Secret's certificate for connections to replicas. The previous two stay pinned, because a pod may
 * still present one of them.
 */
const pinCertificate = (memory: ClusterMemory, encoded: string | undefined): void => {
  if (encoded === undefined || encoded === '') return
  const [leaf = ''] = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/.exec(atob(encoded)) ?? []
  if (leaf !== '' && memory.certificates[0] !== leaf)
    memory.certificates = [leaf, ...memory.certificates.filter((c) => c !== leaf)].slice(0, 3)
}

const queryMembers = async (
  world: World,
  resource: TrackerCluster,
  pods: readonly KubeObject[],
  observedPods: readonly ObservedPod[],
  memory: ClusterMemory,
): Promise<ObservedMember[]> => {
  const names = new Set(observedPods.map((p) => p.name))
  for (const name of memory.heard.keys()) if (!names.has(name)) memory.heard.delete(name)
  const queries = observedPods.map(async (pod): Promise<ObservedMember> => {
    const address = addressOf(resource, pods.find((p) => p.metadata.uid === pod.uid)!)
    if (address !== null && pod.phase === 'Running') await queryMember(world, address, memory)
    const heard = memory.heard.get(pod.name)
    return {
      pod: pod.name,
      ordinal: pod.ordinal,
      podUid: heard?.podUid ?? pod.uid,
      ageMs: heard?.report == null ? Number.POSITIVE_INFINITY : Math.max(0, world.nowMs() - heard.atMs),
      report: heard?.report ?? null,
      error: heard?.error ?? 'the pod is not running',
    }
  })
  return Promise.all(queries)
}

const queryMember = async (world: World, address: MemberAddress, memory: ClusterMemory): Promise<void> => {
  try {
    const report = await world.members.status(address)
    memory.heard.set(address.pod, { podUid: address.podUid, report, atMs: world.nowMs(), error: '' })
  } catch (cause) {
    const before = memory.heard.get(address.pod)
    const error = cause instanceof Error ? cause.message : String(cause)
    memory.heard.set(
      address.pod,
      before?.podUid === address.podUid
        ? { ...before, error }
        : { podUid: address.podUid, report: null, atMs: world.nowMs(), error },
    )
  }
}

/** Returns the address of a pod's control API, or null if the pod has no IP yet. */
export const addressOf = (resource: TrackerCluster, pod: KubeObject): MemberAddress | null => {
  const ip = (pod.status as { podIP?: string } | undefined)?.podIP ?? ''
  const { name, namespace } = resource.metadata
  if (ip === '') return null
  const { volumes = [] } = (pod.spec ?? {}) as { volumes?: readonly { name: string }[] }
  const tls = volumes.some((v) => v.name === 'tls')
  return { pod: pod.metadata.name, podUid: pod.metadata.uid ?? '', ip, namespace, cluster: name, tls }
}
