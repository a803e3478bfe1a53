// Simulates one Torrent on a fleet, with the real reconciler and models of the agents and of Kubernetes.
// First, nodes die, return, join and fill up, the origin and the spec change, and the operator restarts. Then
// a new version must become Ready, and stay so, while nodes keep dying and joining.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { Random } from '@skep/testing/sim/random.ts'
import type { AgentRequest } from '@skep/wire/agent/control.ts'
import type { DatasetFetchRow, DatasetRow, DatasetSpec } from '@skep/wire/agent/datasets.ts'
import type { TorrentStatus } from '../api/types.ts'
import { AgentClient } from '../torrents/agent-client.ts'
import { InMemoryCluster } from '../torrents/fixtures/in-memory-api.ts'

const STEP_MS = 4000
const [FAULT_STEPS, CHURN_STEPS] = [150, 120]
/** A new version must be Ready after this many steps of churn. */
const MAX_ROLLOUT_STEPS = 80
const CHURN_NODES = 12
/** The default of the controller manager's --node-monitor-grace-period. */
const NODE_MONITOR_GRACE_MS = 50_000

/** A node with its agent. */
class SimulatedNode {
  readonly name: string
  readonly isTainted: boolean
  diedAtMs: number | null = null
  isReady = false
  readyChangedAtMs = 0
  /** The DaemonSet creates the pod at this time. */
  podAtMs = 0
  isDiskFull = false
  spec: DatasetSpec | null = null
  /** The complete versions, the most recent first. */
  versions: string[] = []
  hasTorrent = false
  progress = 0
  isReceiving = false
  fetch: DatasetFetchRow | null = null

  constructor(name: string, isTainted: boolean) {
    this.name = name
    this.isTainted = isTainted
  }

  has(infoHash: string | null | undefined): boolean {
    return this.versions.includes(infoHash ?? '')
  }

  set({ torrent, source: _, command: __, ...spec }: Extract<AgentRequest, { command: 'dataset-set' }>): void {
    if (spec.infoHash !== this.spec?.infoHash) [this.hasTorrent, this.progress] = [false, 0]
    if (torrent !== undefined) this.hasTorrent = true
    const fetched = this.fetch?.infoHash
    if (this.has(spec.infoHash) || (fetched && fetched === spec.infoHash)) this.complete(spec)
    if (spec.fetchId !== this.spec?.fetchId)
      this.fetch =
        spec.fetchId === null
          ? null
          : { originBytes: 0, progress: 0, waitingAfter: null, infoHash: null, failure: null }
    this.spec = spec
  }

  complete({ infoHash, keepVersions }: DatasetSpec): void {
    this.versions = [...new Set([infoHash!, ...this.versions])].slice(0, keepVersions)
  }

  rows(): DatasetRow[] {
    const { spec, hasTorrent, isReceiving, fetch } = this
    if (spec === null) return []
    const isComplete = this.has(spec.infoHash)
    const isFull = this.isDiskFull && hasTorrent && !isComplete
    const state = isComplete ? 'ready' : hasTorrent ? 'downloading' : 'waiting'
    const [progress, sizeBytes] = [isComplete ? 1 : this.progress, Number(state !== 'waiting')]
    return [{ ...spec, state, progress, isReceiving, sizeBytes, fetch, failure: isFull ? DISK_FULL : null }]
  }
}

const DISK_FULL = { reason: 'DiskFull', message: 'the disk is full' } as const

class SimulatedClient extends AgentClient {
  private readonly node: SimulatedNode

  constructor(node: SimulatedNode) {
    super()
    this.node = node
  }

  override async poll(): Promise<DatasetRow[]> {
    if (this.node.diedAtMs !== null) throw new Error('no response')
    return this.node.rows()
  }

  override async request(command: AgentRequest): Promise<unknown> {
    if (command.command === 'dataset-set') this.node.set(command)
    return { torrent: 'dG9ycmVudA==' }
  }
}

class Fleet {
  private readonly cluster = new InMemoryCluster()
  private readonly random: Random
  private readonly trace: (line: string) => void
  private readonly nodes: SimulatedNode[] = []
  private joinedCount = 0
  private nowMs = 0
  private originContent = 0
  private version = ''
  private editedAtMs = 0
  private readonly infoHashesByRevision = new Map<string, string>()
  private readonly infoHashesByVersion = new Map<string, string>()

  constructor(seed: number, trace: (line: string) => void) {
    this.random = new Random(seed)
    this.trace = (line) => trace(`${this.nowMs / 1000} s: ${line}`)
    this.cluster.nowMs = () => this.nowMs
    this.cluster.putDaemonSet({})
  }

  async run(): Promise<void> {
    for (const isTainted of [false, false, true]) this.join(isTainted, 0)
    this.edit('0')
    for (let i = 0; i < FAULT_STEPS; i++) {
      if (this.random.chance(0.2)) this.injectFault()
      await this.step()
    }
    for (const node of this.nodes) Object.assign(node, { isDiskFull: false, podAtMs: 0 })
    while (this.liveNodes.length < CHURN_NODES) this.join(false, 0)
    this.edit('last')
    let wasReady = false
    for (let i = 0; i < CHURN_STEPS; i++) {
      if (i % 4 === 3) this.kill(this.random.pick(this.liveNodes))
      if (i % 4 === 3) this.join(false, this.random.between(0, 30_000))
      const { status, message } = (await this.step()).conditions![0]!
      if (status === 'True') wasReady = true
      else
        assert.ok(!wasReady && i < MAX_ROLLOUT_STEPS, `churn keeps the Torrent from being Ready: ${message}`)
    }
  }

  private get liveNodes(): SimulatedNode[] {
    return this.nodes.filter(({ diedAtMs, isTainted }) => diedAtMs === null && !isTainted)
  }

  private injectFault(): void {
    const { random } = this
    const node = random.pick(this.nodes)
    const faults: Record<string, () => unknown> = {
      [`${node.name} dies`]: () => this.kill(node),
      [`${node.name} returns`]: () => (node.diedAtMs = null),
      [`${node.name} fills up or gets space`]: () => (node.isDiskFull = !node.isDiskFull),
      'a node joins': () => this.join(random.chance(0.2), random.pick([0, 20_000, 400_000])),
      'all nodes are replaced': () => {
        for (const one of this.liveNodes) this.kill(one)
        this.join(false, 0)
      },
      'the origin changes': () => this.originContent++,
      'the spec changes': () => this.edit(String(random.below(3))),
      'the operator restarts': () => this.cluster.clientsByPodUid.clear(),
    }
    const [name, inject] = random.pick(Object.entries(faults))
    this.trace(name)
    inject()
  }

  private join(isTainted: boolean, podDelayMs: number): void {
    const node = new SimulatedNode(`node${++this.joinedCount}`, isTainted)
    node.podAtMs = isTainted ? Infinity : this.nowMs + podDelayMs
    this.nodes.push(node)
  }

  private kill(node: SimulatedNode): void {
    node.diedAtMs ??= this.nowMs
    node.spec &&= { ...node.spec, fetchId: null }
    node.fetch = null
  }

  private edit(version: string): void {
    ;[this.version, this.editedAtMs] = [version, this.nowMs]
    this.cluster.putTorrent('model', { source: { urls: ['https://origin.example/model'] }, version })
  }

  private async step(): Promise<TorrentStatus> {
    for (const node of this.nodes) {
      this.runKubernetes(node)
      if (node.diedAtMs === null) this.runAgent(node)
    }
    const known = this.infoHashesByVersion.get(this.version)
    const hasCopy = this.liveNodes.some((node) => node.has(known) && node.spec?.infoHash === known)
    await this.cluster.reconcile()
    const status = this.cluster.getTorrent('model')!.status!
    this.trace(`${status.conditions![0]!.reason}: ${status.conditions![0]!.message}`)
    if (hasCopy) assert.equal(status.publisher, undefined, 'the origin is asked although a node has a copy')
    this.checkContent(status)
    this.checkNodes(status)
    this.nowMs += STEP_MS
    return status
  }

  private runKubernetes(node: SimulatedNode): void {
    const { cluster, nowMs } = this
    const { name, diedAtMs, isTainted } = node
    const isReady = diedAtMs === null || (node.isReady && nowMs - diedAtMs < NODE_MONITOR_GRACE_MS)
    if (isReady !== node.isReady) [node.isReady, node.readyChangedAtMs] = [isReady, nowMs]
    if (!isTainted && node.podAtMs <= nowMs) {
      cluster.putAgent(name, '10.0.0.1', 1, {}, 'skep', { uid: name, isReady })
      cluster.clientsByPodUid.getOrInsertComputed(name, () => new SimulatedClient(node))
    }
    const taints = isTainted ? [{ key: 'dedicated', effect: 'NoSchedule' }] : []
    cluster.putNode(name, {}, { isReady, sinceMs: node.readyChangedAtMs, taints })
  }

  private runAgent(node: SimulatedNode): void {
    const { spec, fetch } = node
    if (fetch?.infoHash === null && fetch.failure === null) {
      const progress = fetch.progress + 0.5
      const infoHash = progress < 1 ? null : hash('sha1', String(this.originContent))
      node.fetch = node.isDiskFull ? { ...fetch, failure: DISK_FULL } : { ...fetch, progress, infoHash }
    }
    node.isReceiving =
      node.hasTorrent &&
      !node.isDiskFull &&
      !node.has(spec?.infoHash) &&
      this.liveNodes.some((other) => other.has(spec?.infoHash))
    if (node.isReceiving) node.progress += this.random.nextFraction() / 4
    if (node.isReceiving && node.progress >= 1) node.complete(spec!)
  }

  private checkContent({ revision, infoHash, readyNodes }: TorrentStatus): void {
    if (revision === undefined) return
    const first = this.infoHashesByRevision.getOrInsert(revision, infoHash!)
    assert.equal(infoHash, first, 'one revision has two contents')
    if (readyNodes! > 0) this.infoHashesByVersion.set(this.version, infoHash!)
    const published = new Set(this.infoHashesByRevision.values())
    for (const { name, versions } of this.nodes)
      assert.ok(published.isSupersetOf(new Set(versions)), `${name} shows a version that was not published`)
  }

  private checkNodes(status: TorrentStatus): void {
    const ready = this.nodes.filter(({ isReady }) => isReady)
    const [tainted, desired] = [ready.filter((one) => one.isTainted), ready.filter((one) => !one.isTainted)]
    assert.equal(status.desiredNodes, desired.length, 'desiredNodes is not the number of Ready nodes')
    const isReady = status.conditions![0]!.status === 'True'
    const lacking = desired.filter((node) => !node.has(status.infoHash))
    if (isReady)
      for (const { name, diedAtMs, readyChangedAtMs } of lacking)
        assert.ok(
          diedAtMs !== null || readyChangedAtMs > this.editedAtMs,
          `Ready, but ${name} lacks the files`,
        )
    assert.ok(!isReady || lacking.length < desired.length, 'Ready, but no node has the files')
    const named = [...(status.skippedNodes ?? []), ...(status.failures ?? []).map(({ node }) => `${node} `)]
    for (const { name } of [...tainted, ...desired.filter(({ podAtMs }) => podAtMs > this.nowMs)])
      assert.ok(
        named.length >= 10 || named.some((text) => text.startsWith(`${name} `)),
        `${name} lacks an agent, but is not named`,
      )
  }
}

/** Runs one simulation. Returns the invariant that it violated, or null. */
export async function simulateTorrent(seed: number, trace = (_: string): void => {}): Promise<string | null> {
  return await new Fleet(seed, trace).run().then(
    () => null,
    (error: Error) => error.message.split('\n')[0]!,
  )
}
