// Runs the Torrent reconciler against real agents, with the Kubernetes objects held in memory. The tests and
// the dataset benchmark use it. testing/e2e/kube runs the same reconciler on a real cluster.

import type { KubeEventToRecord, KubeObject } from '../api/clients.ts'
import type { Torrent } from '../api/types.ts'
import type { TorrentsApi } from './agents.ts'
import { reconcileTorrents, type TorrentsContext } from './reconcile.ts'

export const AGENTS_TOKEN = 'the-token-that-all-agents-of-the-test-share'
const NAMESPACE = 'ml'

function readyCondition(isReady: boolean) {
  return { type: 'Ready', status: isReady ? 'True' : 'False' }
}

export class InMemoryCluster {
  readonly events: KubeEventToRecord[] = []
  readonly clientsByPodUid: TorrentsContext['clientsByPodUid'] = new Map()
  mayReadNodes = true
  nowMs = Date.now
  /** Added to the operator's clock, so that tests need not wait for its delays. */
  clockOffsetMs = 0
  onError: TorrentsContext['onError'] = (_, error) => {
    throw error
  }
  private readonly objects = new Map<string, KubeObject>()
  private readonly context: TorrentsContext
  private lastUid = 0

  constructor() {
    const get = (kind: string, _: string, name: string) => this.objects.get(`${kind}/${name}`) ?? null
    const list = (kind: string) => [...this.objects.values()].filter((one) => one.kind === kind) as never
    const api: TorrentsApi = {
      listCached: list,
      getCached: (...key) => get(...key) as never,
      getFromServer: async (...key) => get(...key) as never,
      serverSideApply: async (object) => this.put(object),
      putStatus: async ({ kind, metadata }, status) =>
        this.put({ ...get(kind, '', metadata.name)!, status: { ...status } }),
      recordEvent: async (event) => void this.events.push(event),
      listNodes: async () => (this.mayReadNodes ? list('Node') : null),
      listDaemonSets: async () => list('DaemonSet'),
    }
    this.context = {
      api,
      identity: 'skep/skep-operator',
      sharedAgentsNamespace: '',
      watchedNamespaces: [],
      clientsByPodUid: this.clientsByPodUid,
      runningGroupKeys: new Set(),
      tokenErrorsBySecret: new Map(),
      nowMs: () => this.nowMs() + this.clockOffsetMs,
      onError: (resource, error) => this.onError(resource, error),
    }
    this.putSecret('skep-agents-token', { token: AGENTS_TOKEN })
  }

  /** Runs one reconcile, and returns the delay that the operator would wait before the next. */
  reconcile(): Promise<number | null> {
    return reconcileTorrents(this.context)
  }

  close(): void {
    for (const client of this.clientsByPodUid.values()) client.close()
  }

  putSecret(name: string, entries: Readonly<Record<string, string | Buffer>>): void {
    const data = Object.fromEntries(
      Object.entries(entries).map(([key, value]) => [key, Buffer.from(value).toString('base64')]),
    )
    this.put({ apiVersion: 'v1', kind: 'Secret', metadata: { name, namespace: NAMESPACE }, data })
  }

  putNode(
    name: string,
    labels: Record<string, string>,
    { isReady = true, sinceMs = 0, taints = [] as object[] } = {},
  ): void {
    const conditions = [{ ...readyCondition(isReady), lastTransitionTime: new Date(sinceMs).toISOString() }]
    this.put({
      apiVersion: 'v1',
      kind: 'Node',
      metadata: { name, labels },
      spec: { taints },
      status: { conditions },
    })
  }

  /** Adds the agents' DaemonSet with this pod spec. Without it, only agents count. */
  putDaemonSet(spec: object): void {
    const labels = { 'skep.dev/cluster': 'skep', 'skep.dev/part': 'agent' }
    this.put({
      apiVersion: 'apps/v1',
      kind: 'DaemonSet',
      metadata: { name: 'skep-agents', namespace: NAMESPACE },
      spec: { template: { metadata: { labels }, spec } },
    })
  }

  /** Adds a node with the pod of a DaemonSet, whose agent listens at this address. */
  putAgent(
    node: string,
    ip: string,
    controlPort: number,
    labels: Record<string, string> = {},
    cluster = 'skep',
    { uid = String(++this.lastUid), isReady = true } = {},
  ): void {
    this.putNode(node, labels)
    this.put({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name: node,
        namespace: NAMESPACE,
        uid,
        labels: { 'skep.dev/cluster': cluster, 'skep.dev/part': 'agent' },
        ownerReferences: [{ kind: 'DaemonSet' }],
      },
      spec: { nodeName: node, containers: [{ ports: [{ name: 'control', containerPort: controlPort }] }] },
      status: { phase: 'Running', podIPs: [{ ip }], conditions: [readyCondition(isReady)] },
    })
  }

  /** Creates a Torrent in the namespace `ml`, or replaces its spec. */
  putTorrent(name: string, spec: Torrent['spec']): void {
    const before = this.objects.get(`Torrent/${name}`)
    const metadata = before?.metadata ?? { name, namespace: NAMESPACE, uid: String(++this.lastUid) }
    const generation = (metadata.generation ?? 0) + 1
    this.put({
      ...before,
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'Torrent',
      metadata: { ...metadata, generation },
      spec,
    })
  }

  getTorrent(name: string): Torrent | undefined {
    return this.objects.get(`Torrent/${name}`) as Torrent | undefined
  }

  remove(kind: string, name: string): void {
    this.objects.delete(`${kind}/${name}`)
  }

  private put(object: KubeObject): KubeObject {
    this.objects.set(`${object.kind}/${object.metadata.name}`, object)
    return object
  }
}
