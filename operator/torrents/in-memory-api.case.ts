// Runs the Torrent reconciler against real agents, with the Kubernetes objects held in memory. The tests and
// the dataset benchmark use it. testing/e2e/kube runs the same reconciler on a real cluster.

import type { KubeEventToRecord, KubeObject } from '../api/clients.ts'
import type { Torrent } from '../api/types.ts'
import type { TorrentsApi } from './agents.ts'
import { reconcileTorrents, type TorrentsContext } from './reconcile.ts'

export const AGENTS_TOKEN = 'the-token-that-all-agents-of-the-test-share'
const NAMESPACE = 'ml'

export class InMemoryCluster {
  readonly events: KubeEventToRecord[] = []
  readonly labelsByNode = new Map<string, Record<string, string>>()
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
    const api: TorrentsApi = {
      listCached: (kind) => [...this.objects.values()].filter((object) => object.kind === kind) as never,
      getCached: (...key) => get(...key) as never,
      getFromServer: async (...key) => get(...key) as never,
      serverSideApply: async (object) => this.put(object),
      putStatus: async ({ kind, metadata }, status) =>
        this.put({ ...get(kind, '', metadata.name)!, status: { ...status } }),
      recordEvent: async (event) => void this.events.push(event),
      listNodeLabels: async () => this.labelsByNode,
    }
    this.context = {
      api,
      identity: 'skep/skep-operator',
      sharedAgentsNamespace: '',
      watchedNamespaces: [],
      clientsByPodUid: new Map(),
      runningGroupKeys: new Set(),
      tokenErrorsBySecret: new Map(),
      nowMs: () => Date.now() + this.clockOffsetMs,
      onError: (resource, error) => this.onError(resource, error),
    }
    this.putSecret('skep-agents-token', { token: AGENTS_TOKEN })
  }

  /** Runs one reconcile, and returns the delay that the operator would wait before the next. */
  reconcile(): Promise<number | null> {
    return reconcileTorrents(this.context)
  }

  close(): void {
    for (const client of this.context.clientsByPodUid.values()) client.close()
  }

  putSecret(name: string, entries: Readonly<Record<string, string | Buffer>>): void {
    const data = Object.fromEntries(
      Object.entries(entries).map(([key, value]) => [key, Buffer.from(value).toString('base64')]),
    )
    this.put({ apiVersion: 'v1', kind: 'Secret', metadata: { name, namespace: NAMESPACE }, data })
  }

  /** Adds a node with the pod of a DaemonSet, whose agent listens at this address. */
  putAgent(
    node: string,
    ip: string,
    controlPort: number,
    labels: Record<string, string> = {},
    cluster = 'skep',
  ): void {
    this.labelsByNode.set(node, labels)
    this.put({
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: {
        name: node,
        namespace: NAMESPACE,
        uid: String(++this.lastUid),
        labels: { 'skep.dev/cluster': cluster, 'skep.dev/part': 'agent' },
        ownerReferences: [{ kind: 'DaemonSet' }],
      },
      spec: { nodeName: node, containers: [{ ports: [{ name: 'control', containerPort: controlPort }] }] },
      status: { phase: 'Running', podIPs: [{ ip }] },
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
