// Test fixture for single reconciles: an in-memory API server with always-current caches, and a record of
// writes and events. It has no replicas or fault injection; use the simulator for those.

import {
  type Api,
  ApiError,
  type ClusterScopedKind,
  type KubeObject,
  TOO_MANY_REQUESTS,
} from '../api/clients.ts'
import { ApiServer } from '../sim/api-server.ts'
import type { ReconcileContext } from './context.ts'

export type TestContext = ReconcileContext & {
  readonly server: ApiServer
  /**
   * Events (`reason: message`) and writes (`apply Kind name`, `delete Kind name`, `evict name`), in order.
   */
  readonly done: string[]
  /** Cluster-scoped objects by kind. Null simulates a lack of permission. */
  clusterScoped: Record<ClusterScopedKind, readonly KubeObject[] | null>
  /** If true, evictions are rejected as by a disruption budget. */
  evictionsBlocked: boolean
  now: number
}

export const testContext = (): TestContext => {
  const done: string[] = []
  const server = new ApiServer(() => new Date(context.now).toISOString())
  const api: Api = {
    list: (kind, namespace, labels = {}) =>
      server
        .list(kind)
        .filter((o) => namespace === null || o.metadata.namespace === namespace)
        .filter((o) => Object.entries(labels).every(([key, value]) => o.metadata.labels?.[key] === value)),
    cached: (kind, namespace, name) => server.get(kind, namespace, name),
    stalledKind: () => null,
    readClusterScoped: async (kind) => context.clusterScoped[kind],
    get: async (kind, namespace, name) => server.get(kind, namespace, name),
    async apply(object) {
      done.push(`apply ${object.kind} ${object.metadata.name}`)
      return server.apply(JSON.parse(JSON.stringify(object)) as KubeObject)
    },
    patchMetadata: async (kind, namespace, name, metadata) =>
      server.patchMetadata(kind, namespace, name, metadata as Record<string, unknown>),
    putStatus: async (object, status) => server.putStatus(object, status),
    async delete(kind, namespace, name, options) {
      done.push(`delete ${kind} ${name}${options.force === true ? ' by force' : ''}`)
      server.delete(kind, namespace, name, options)
    },
    async evict(namespace, pod, uid) {
      if (context.evictionsBlocked) throw new ApiError(TOO_MANY_REQUESTS, 'the disruption budget forbids it')
      done.push(`evict ${pod}`)
      server.delete('Pod', namespace, pod, { uid })
    },
    async event({ reason, message }) {
      done.push(`${reason}: ${message}`)
    },
  }
  const succeed = async () => ({ kind: 'done' as const, message: '' })
  let keys = 0
  const context: TestContext = {
    api,
    members: {
      status: () => Promise.reject(new Error('connection refused')),
      sidecar: async () => '',
      promote: succeed,
      demote: succeed,
      remove: succeed,
      transfer: succeed,
      drain: succeed,
    },
    nowMs: () => context.now,
    generateKey: () => `key-${++keys}-`.padEnd(40, 'k'),
    issueCertificate: (_purpose, names, kept) => ({
      ca: kept?.ca ?? 'authority',
      caKey: kept?.caKey ?? 'key',
      cert: names.join(),
      key: 'key',
      renewMs: context.now + 86_400_000,
    }),
    repository: 'registry.example/skep',
    version: '1.2.0',
    clusterStates: new Map(),
    server,
    done,
    evictionsBlocked: false,
    clusterScoped: { Node: null, Namespace: null },
    now: Date.parse('2026-01-03T12:00:00Z'),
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
