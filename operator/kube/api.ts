// Implements `KubernetesApi` (api/clients.ts) against a real API server. Reads come from watch caches, and
// writes use server-side apply with a single field manager. Only Skep's custom resources and objects with its
// cluster label are cached. Other Secrets and ConfigMaps are read by name.

import {
  ApiError,
  type ClusterScopedKind,
  CONFLICT,
  type EventRecord,
  FORBIDDEN,
  type KubeObject,
  type KubernetesApi,
  NOT_FOUND,
  type WatchedKind,
} from '../api/clients.ts'
import { CLUSTER_LABEL } from '../api/labels.ts'
import type { Kube, KubeRequest } from './client.ts'
import type { Clock } from './clock.ts'
import { createEventRecorder } from './events.ts'
import { pathOf } from './kinds.ts'
import { Cache, type CacheChange, STALE_AFTER_MS } from './watch.ts'

/** HTTP status of a validation failure. */
const UNPROCESSABLE_ENTITY = 422

const FIELD_MANAGER = 'skep-operator'

/** Skep's custom resource kinds. All their objects are watched, without a label selector. */
const CUSTOM_KINDS: readonly WatchedKind[] = ['TrackerCluster', 'TorrentPolicy', 'TrackerBackup']
const LABELED_KINDS: readonly WatchedKind[] = [
  'ConfigMap',
  'ServiceAccount',
  'Service',
  'EndpointSlice',
  'PodDisruptionBudget',
  'StatefulSet',
  'Pod',
  'PersistentVolumeClaim',
  'Job',
  'CronJob',
]

export type LiveApi = KubernetesApi & {
  /** Keeps the caches up to date until the signal is aborted. */
  run(signal: AbortSignal): Promise<void>
  /** True once all caches have completed their initial list. */
  hasSynced(): boolean
  /** Resolves when all caches have completed their initial list. */
  readonly whenSynced: Promise<unknown>
  /** Returns the kinds whose initial list has not completed. */
  unsyncedKinds(): readonly WatchedKind[]
  readonly caches: readonly Cache[]
}

export type LiveApiOptions = {
  /** Namespaces to watch. Empty means all namespaces. */
  readonly namespaces: readonly string[]
  /** Name of this process, used as `reportingInstance` in Events. */
  readonly reportingInstance: string
  readonly onChange: (kind: WatchedKind, change: CacheChange) => void
  readonly onError: (message: string) => void
}

export const liveApi = (kube: Kube, clock: Clock, options: LiveApiOptions): LiveApi => {
  const scopes = options.namespaces.length === 0 ? [null] : options.namespaces
  const caches = [...CUSTOM_KINDS, ...LABELED_KINDS].flatMap((kind) =>
    scopes.map(
      (namespace) =>
        new Cache(
          kube,
          { kind, namespace, labelSelector: CUSTOM_KINDS.includes(kind) ? '' : CLUSTER_LABEL },
          clock,
          (change) => options.onChange(kind, change),
          options.onError,
        ),
    ),
  )
  const cacheOf = (kind: WatchedKind, namespace: string): Cache | undefined =>
    caches.find(
      (c) => c.target.kind === kind && (c.target.namespace === null || c.target.namespace === namespace),
    )
  const events = createEventRecorder(kube, options.reportingInstance, clock)
  return withSecrets({
    caches,
    hasSynced: () => caches.every((c) => c.hasSynced()),
    whenSynced: Promise.all(caches.map((c) => c.whenSynced)),
    unsyncedKinds: () => [
      ...new Set(caches.filter((c) => !c.hasSynced()).map((c) => c.target.kind as WatchedKind)),
    ],
    async run(signal) {
      await Promise.all(caches.map((c) => c.run(signal)))
    },
    list: (kind, namespace, labels = {}) =>
      listCachedObjects(
        namespace === null ? caches.filter((c) => c.target.kind === kind) : [cacheOf(kind, namespace)],
        {
          namespace,
          labels,
        },
      ),
    cached: (kind, namespace, name) => cacheOf(kind, namespace)?.get(namespace, name) ?? null,
    stalledKind: () =>
      (caches.find((c) => c.msSinceLastContact() > STALE_AFTER_MS)?.target.kind as WatchedKind | undefined) ??
      null,
    readClusterScoped: (kind, name) => readClusterScoped(kube, kind, name),
    get: (kind, namespace, name) => getOrNull(kube, pathOf(kind, namespace, name)),
    ...writeMethods(kube),
    recordEvent: (note: EventRecord) => events.record(note),
  })
}

const writeMethods = (
  kube: Kube,
): Pick<KubernetesApi, 'apply' | 'patchMetadata' | 'putStatus' | 'delete' | 'evict'> => {
  const write = async (
    method: KubeRequest['method'],
    path: string,
    body: unknown,
    contentType = 'application/json',
  ) => (await kube.request({ method, path, body, contentType })) as KubeObject
  return {
    apply: async (object) => {
      const { name, namespace } = object.metadata
      const path = pathOf(object.kind as WatchedKind, namespace!, name)
      const query = `?fieldManager=${FIELD_MANAGER}&force=true`
      try {
        return await write('PATCH', path + query, object, 'application/apply-patch+yaml')
      } catch (error) {
        // For server-side apply, the API server reports a UID mismatch as 422. Convert it to 409 Conflict.
        const uidMismatch =
          error instanceof ApiError &&
          error.code === UNPROCESSABLE_ENTITY &&
          error.message.includes('metadata.uid')
        throw uidMismatch ? new ApiError(CONFLICT, error.message, { cause: error }) : error
      }
    },
    patchMetadata: (kind, namespace, name, metadata) =>
      write('PATCH', pathOf(kind, namespace, name), { metadata }, 'application/merge-patch+json'),
    putStatus: ({ apiVersion, kind, metadata }, status) => {
      const { name, namespace, resourceVersion } = metadata
      const object = { apiVersion, kind, metadata: { name, namespace, resourceVersion }, status }
      return write('PUT', pathOf(kind as WatchedKind, namespace!, name, 'status'), object)
    },
    delete: (kind, namespace, name, { uid, force = false }) =>
      ignoreNotFound(
        write('DELETE', pathOf(kind, namespace, name), {
          apiVersion: 'v1',
          kind: 'DeleteOptions',
          propagationPolicy: 'Background',
          ...(uid === undefined ? {} : { preconditions: { uid } }),
          ...(force ? { gracePeriodSeconds: 0 } : {}),
        }),
      ),
    evict: (namespace, pod, uid) =>
      ignoreNotFound(
        write('POST', pathOf('Pod', namespace, pod, 'eviction'), {
          apiVersion: 'policy/v1',
          kind: 'Eviction',
          metadata: { name: pod, namespace },
          deleteOptions: { preconditions: { uid } },
        }),
      ),
  }
}

/**
 * Adds a cache of the Secrets last read or written. Secrets are not watched, because permission to list them
 * would allow reading all of them.
 */
const withSecrets = (api: LiveApi): LiveApi => {
  const secrets = new Map<string, KubeObject>()
  const keep = <O extends KubeObject | null>(id: string, object: O): O => {
    if (object === null) secrets.delete(id)
    else secrets.set(id, { ...object, kind: 'Secret' })
    return object
  }
  return {
    ...api,
    cached: (kind, namespace, name) =>
      kind === 'Secret' ? (secrets.get(`${namespace}/${name}`) ?? null) : api.cached(kind, namespace, name),
    async get(kind, namespace, name) {
      const found = await api.get(kind, namespace, name)
      return kind === 'Secret' ? keep(`${namespace}/${name}`, found) : found
    },
    async apply(object) {
      const done = await api.apply(object)
      const { name, namespace } = object.metadata
      return object.kind === 'Secret' ? keep(`${namespace}/${name}`, done) : done
    },
  }
}

type ListFilter = {
  /** Null matches all namespaces. */
  readonly namespace: string | null
  readonly labels: Readonly<Record<string, string>>
}

const listCachedObjects = (
  caches: readonly (Cache | undefined)[],
  { namespace, labels }: ListFilter,
): KubeObject[] => {
  const selector = Object.entries(labels)
  const found: KubeObject[] = []
  for (const cache of caches)
    for (const object of cache?.all() ?? [])
      if (
        (namespace === null || object.metadata.namespace === namespace) &&
        selector.every(([key, value]) => object.metadata.labels?.[key] === value)
      )
        found.push(object)
  return found
}

const ignoreNotFound = async (done: Promise<unknown>): Promise<void> => {
  try {
    await done
  } catch (error) {
    if (!(error instanceof ApiError) || error.code !== NOT_FOUND) throw error
  }
}

/** Maximum number of cluster-scoped objects to list. A Node object is roughly ten kilobytes. */
const PAGE_SIZE = 200

const readClusterScoped = async (
  kube: Pick<Kube, 'request'>,
  kind: ClusterScopedKind,
  name: string | undefined,
): Promise<readonly KubeObject[] | null> => {
  try {
    const path = pathOf(kind, null, name)
    if (name !== undefined) return [(await kube.request({ method: 'GET', path })) as KubeObject]
    type Page = { readonly items: readonly KubeObject[]; readonly metadata?: { readonly continue?: string } }
    const { items, metadata } = (await kube.request({
      method: 'GET',
      path: `${path}?limit=${PAGE_SIZE}`,
    })) as Page
    return (metadata?.continue ?? '') === '' ? items : null
  } catch (error) {
    if (error instanceof ApiError && error.code === FORBIDDEN) return null
    throw error
  }
}

export const getOrNull = async (kube: Pick<Kube, 'request'>, path: string): Promise<KubeObject | null> => {
  try {
    return (await kube.request({ method: 'GET', path })) as KubeObject
  } catch (error) {
    if (error instanceof ApiError && error.code === NOT_FOUND) return null
    throw error
  }
}
