// Test fixture for single reconciles: an in-memory API server with always-current caches, and a record of
// writes and events. It has no replicas or fault injection; use the simulator for those.

import { ApiError, type ClusterScopedKind, type KubeObject, type KubernetesApi } from '../api/clients.ts'
import { ApiServer, HTTP_TOO_MANY_REQUESTS } from '../sim/api-server.ts'
import type { ReconcileContext } from './context.ts'

export type TestContext = ReconcileContext & {
  readonly apiServer: ApiServer
  /**
   * Events (`reason: message`) and writes (`apply Kind name`, `delete Kind name`, `evict name`), in order.
   */
  readonly writeAndEventLog: string[]
  /** The Nodes and Namespaces that the fake API returns. Null simulates a lack of permission to read them. */
  clusterScopedObjects: Record<ClusterScopedKind, readonly KubeObject[] | null>
  /** If true, evictions are rejected as by a disruption budget. */
  areEvictionsBlocked: boolean
  /** The FailedCreate message of every StatefulSet and Job. */
  creationError: string
  currentTimeMs: number
}

export function createTestContext(): TestContext {
  const writeAndEventLog: string[] = []
  const apiServer = new ApiServer(() => new Date(context.currentTimeMs).toISOString())
  const api: KubernetesApi = {
    listCached: (kind, namespace, labels = {}) =>
      apiServer
        .list(kind)
        .filter((o) => namespace === null || o.metadata.namespace === namespace)
        .filter((o) =>
          Object.entries(labels).every(([key, value]) => o.metadata.labels?.[key] === value),
        ) as never,
    getCached: (kind, namespace, name) => apiServer.get(kind, namespace, name),
    kindWithStalledWatch: () => null,
    readClusterScoped: async (kind) => context.clusterScopedObjects[kind],
    getFromServer: async (kind, namespace, name) => apiServer.get(kind, namespace, name),
    async serverSideApply(object) {
      writeAndEventLog.push(`apply ${object.kind} ${object.metadata.name}`)
      return apiServer.serverSideApply(JSON.parse(JSON.stringify(object)) as KubeObject)
    },
    patchMetadata: async (kind, namespace, name, metadata) =>
      apiServer.patchMetadata(kind, namespace, name, metadata as Record<string, unknown>),
    putStatus: async (object, status) => apiServer.putStatus(object, status),
    async delete(kind, namespace, name, options) {
      writeAndEventLog.push(`delete ${kind} ${name}${options.force === true ? ' by force' : ''}`)
      apiServer.delete(kind, namespace, name, options)
    },
    async evictPod(namespace, pod, uid) {
      if (context.areEvictionsBlocked)
        throw new ApiError(HTTP_TOO_MANY_REQUESTS, 'the disruption budget forbids it')
      writeAndEventLog.push(`evict ${pod}`)
      apiServer.delete('Pod', namespace, pod, { uid })
    },
    readCreationError: async () => context.creationError,
    async recordEvent({ reason, message }) {
      writeAndEventLog.push(`${reason}: ${message}`)
    },
  }
  const succeed = async () => ({ kind: 'done' as const, message: '' })
  let keys = 0
  const context: TestContext = {
    api,
    replicaControl: {
      status: () => Promise.reject(new Error('connection refused')),
      fetchSidecarError: async () => '',

      listShards: () => Promise.reject(new Error('connection refused')),
      request: succeed,
    },
    nowMs: () => context.currentTimeMs,
    generateNetworkKey: () => `key-${++keys}-`.padEnd(40, 'k'),
    issueCertificate: (names, kept) => ({
      caCertPem: kept?.caCertPem ?? 'authority',
      caKeyPem: kept?.caKeyPem ?? 'key',
      cert: names.join(),
      key: 'key',
      renewAtMs: context.currentTimeMs + 86_400_000,
    }),
    defaultImage: { repository: 'registry.example/skep' },
    operatorVersion: '1.2.0',
    clusterStates: new Map(),
    apiServer,
    writeAndEventLog,
    areEvictionsBlocked: false,
    creationError: '',
    clusterScopedObjects: { Node: null, Namespace: null },
    currentTimeMs: Date.parse('2026-01-03T12:00:00Z'),
  }
  return context
}

/** Creates the TrackerCluster ns/demo and returns the stored object. */
export function createDemoCluster(
  { apiServer }: TestContext,
  spec: object = {},
  status?: object,
): KubeObject {
  apiServer.create({
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TrackerCluster',
    metadata: { name: 'demo', namespace: 'ns' },
    spec: spec as Record<string, unknown>,
    ...(status === undefined ? {} : { status: status as Record<string, unknown> }),
  })
  return apiServer.get('TrackerCluster', 'ns', 'demo')!
}

/** Creates `n` running pods with IP addresses for the demo cluster. */
export function createRunningDemoPods({ apiServer }: TestContext, n: number): void {
  for (let i = 0; i < n; i++)
    apiServer.create({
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
