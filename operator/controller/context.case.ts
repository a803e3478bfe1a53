// Test fixture for single reconciles: an in-memory API server with always-current caches, and a record of
// writes and events. It has no replicas or fault injection; use the simulator for those.

import {
  ApiError,
  type ClusterScopedKind,
  type KubeObject,
  type KubernetesApi,
  TOO_MANY_REQUESTS,
} from '../api/clients.ts'
import { ApiServer } from '../sim/api-server.ts'
import type { ReconcileContext } from './context.ts'

export type TestContext = ReconcileContext & {
  readonly server: ApiServer
  /**
   * Events (`reason: message`) and writes (`apply Kind name`, `delete Kind name`, `evict name`), in order.
   */
  readonly actionLog: string[]
  /** The Nodes and Namespaces that the fake API returns. Null simulates a lack of permission to read them. */
  clusterScopedObjects: Record<ClusterScopedKind, readonly KubeObject[] | null>
  /** If true, evictions are rejected as by a disruption budget. */
  evictionsBlocked: boolean
  currentTimeMs: number
}

export const testContext = (): TestContext => {
  const actionLog: string[] = []
  const server = new ApiServer(() => new Date(context.currentTimeMs).toISOString())
  const api: KubernetesApi = {
    list: (kind, namespace, labels = {}) =>
      server
        .list(kind)
        .filter((o) => namespace === null || o.metadata.namespace === namespace)
        .filter((o) => Object.entries(labels).every(([key, value]) => o.metadata.labels?.[key] === value)),
    cached: (kind, namespace, name) => server.get(kind, namespace, name),
    stalledKind: () => null,
    readClusterScoped: async (kind) => context.clusterScopedObjects[kind],
    get: async (kind, namespace, name) => server.get(kind, namespace, name),
    async apply(object) {
      actionLog.push(`apply ${object.kind} ${object.metadata.name}`)
      return server.apply(JSON.parse(JSON.stringify(object)) as KubeObject)
    },
    patchMetadata: async (kind, namespace, name, metadata) =>
      server.patchMetadata(kind, namespace, name, metadata as Record<string, unknown>),
    putStatus: async (object, status) => server.putStatus(object, status),
    async delete(kind, namespace, name, options) {
      actionLog.push(`delete ${kind} ${name}${options.force === true ? ' by force' : ''}`)
      server.delete(kind, namespace, name, options)
    },
    async evict(namespace, pod, uid) {
      if (context.evictionsBlocked) throw new ApiError(TOO_MANY_REQUESTS, 'the disruption budget forbids it')
      actionLog.push(`evict ${pod}`)
      server.delete('Pod', namespace, pod, { uid })
    },
    async recordEvent({ reason, message }) {
      actionLog.push(`${reason}: ${message}`)
    },
  }
  const succeed = async () => ({ kind: 'done' as const, message: '' })
  let keys = 0
  const context: TestContext = {
    api,
    replicaControl: {
      status: () => Promise.reject(new Error('connection refused')),
      fetchSidecarError: async () => '',
      promote: succeed,
      demote: succeed,
      remove: succeed,
      transferLeadership: succeed,
      drain: succeed,
    },
    nowMs: () => context.currentTimeMs,
    generateNetworkKey: () => `key-${++keys}-`.padEnd(40, 'k'),
    issueCertificate: (_purpose, names, kept) => ({
      ca: kept?.ca ?? 'authority',
      caKey: kept?.caKey ?? 'key',
      cert: names.join(),
      key: 'key',
      renewAtMs: context.currentTimeMs + 86_400_000,
    }),
    defaultImageRepository: 'registry.example/skep',
    version: '1.2.0',
    clusterStates: new Map(),
    server,
    actionLog,
    evictionsBlocked: false,
    clusterScopedObjects: { Node: null, Namespace: null },
    currentTimeMs: Date.parse('2026-01-03T12:00:00Z'),
  }
  return context
}

/** Creates the TrackerCluster ns/demo and returns the stored object. */
export const putCluster = ({ server }: TestContext, spec: object = {}, status?: object): KubeObject => {
  server.create({
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TrackerCluster',
    metadata: { name: 'demo', namespace: 'ns' },
    spec: spec as Record<string, unknown>,
    ...(status === undefined ? {} : { status: status as Record<string, unknown> }),
  })
  return server.get('TrackerCluster', 'ns', 'demo')!
}

/** Creates `n` running pods with IP addresses for the demo cluster. */
export const putPods = ({ server }: TestContext, n: number): void => {
  for (let i = 0; i < n; i++)
    server.create({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name: `demo-${i}`,
        namespace: 'ns',
        labels: { 'skep.dev/cluster': 'demo', 'skep.dev/part': 'replica' },
      },
      spec: {},
      status: { phase: 'Running', podIP: `10.0.0.${i + 1}` },
    })
}
