// The agent's DHT: one DHT node per address family (BEP 32, BEP 45), on the shared UDP port. It works if only
// one family is available. Bootstrap names that fail to resolve are retried later.

import { randomBytes } from 'node:crypto'
import { isIP } from 'node:net'
import type { DhtRow } from '@skep/wire/agent/control.ts'
import { backoffMs } from '@skep/wire/backoff.ts'
import { type Endpoint, encodeQuery, type Family } from '@skep/wire/bittorrent/dht.ts'
import type { Network } from '../../network/network.ts'
import type { UdpPort } from '../../network/udp-port.ts'
import { DhtProtocolNode } from './node.ts'
import { decodeSavedState, encodeSavedState } from './persistence.ts'
import {
  DhtLookupSchedule,
  type DhtMode,
  type DhtSubscriber,
  nextLookupAtMs,
  type ScheduledTorrent,
} from './schedule.ts'

/** Default bootstrap nodes of the public DHT. */
export const DEFAULT_BOOTSTRAP_NODES: readonly string[] = [
  'dht.libtorrent.org:25401',
  'router.bittorrent.com:6881',
  'dht.transmissionbt.com:6881',
  'router.utorrent.com:6881',
]

const BUSY_TICK_INTERVAL_MS = 200
const IDLE_TICK_INTERVAL_MS = 1000
/** The intervals between bootstraps while fewer than K (8) nodes are known. */
const BOOTSTRAP_BACKOFF = { initialMs: 5000, maxMs: 15 * 60_000 }
/** The maximum while no address family is bootstrapped. It bounds the delay after an outage. */
const MAX_OFFLINE_RETRY_MS = 60_000
/** On a link that keeps failing, all torrents are announced again at most this often. */
const MIN_REANNOUNCE_INTERVAL_MS = 5 * 60_000

export type DhtOptions = {
  readonly network: Network
  /** The DHT takes all datagrams that earlier handlers of this port leave. It does not close the port. */
  readonly udpPort: UdpPort
  /** Bootstrap nodes as `HOST:PORT`, with IPv6 addresses in brackets. */
  readonly bootstrapHostPorts: readonly string[]
  readonly mode: DhtMode
  /** State returned by `encodeState` in an earlier run, or null if there is none. */
  readonly savedState: Uint8Array | null
  /** If true, the DHT nodes send queries but do not respond to any (BEP 43). */
  readonly readOnly: boolean
}

export class Dht {
  private readonly options: DhtOptions
  readonly nodes: readonly DhtProtocolNode[]
  private readonly lookupSchedule: DhtLookupSchedule
  private tickTimer: NodeJS.Timeout | undefined
  private lastBootstrapAtMs = -1
  /** The step of the bootstrap's backoff, from 1. At 0, a bootstrap is due now. */
  private bootstrapBackoffStep = 0
  private wasOnline = false
  private nextReannounceAtMs = 0
  private isClosed = false
  private readonly stopWatchingNetwork: () => void
  /** The transaction IDs of the unanswered pings that were sent to bootstrap nodes by host name. */
  private pingsByHostName: Buffer[] = []

  constructor(options: DhtOptions) {
    const { udpPort, readOnly } = options
    this.options = options
    this.lookupSchedule = new DhtLookupSchedule(options.mode)
    const sendDatagram = (bytes: Uint8Array, to: Endpoint): void => {
      if (this.lookupSchedule.mode !== 'off') udpPort.send(bytes, to.port, to.address)
    }
    this.nodes = udpPort.families.map((family) => {
      const saved = decodeSavedState(options.savedState, family)
      const id = saved.id ?? randomBytes(20)
      const node = new DhtProtocolNode({ family, id, readOnly, randomBytes, sendDatagram }, performance.now())
      node.savedNodes = saved.nodes
      return node
    })
    if (this.nodes.length === 2)
      for (const [i, node] of this.nodes.entries()) node.otherFamilyNode = this.nodes[1 - i]!
    udpPort.onMessage((bytes, address, port) => {
      // Decoded messages refer to the datagram, whose memory the port reuses.
      if (this.isEnabled) this.receive(Buffer.from(bytes), { address, port })
      return true
    })
    this.stopWatchingNetwork = options.network.onChange(() => this.retryNow())
    this.tick()
  }

  /** Ends the backoff of the bootstrap and of the given torrents, by default all. */
  private retryNow(torrents?: ScheduledTorrent[]): void {
    this.bootstrapBackoffStep = 0
    this.lookupSchedule.markDue(torrents)
    this.scheduleImmediateTick()
  }

  private bootstrapDelayMs(isOnline: boolean): number {
    if (this.bootstrapBackoffStep === 0) return 0
    const delayMs = backoffMs(BOOTSTRAP_BACKOFF, this.bootstrapBackoffStep - 1)
    return isOnline ? delayMs : Math.min(delayMs, MAX_OFFLINE_RETRY_MS)
  }

  private get hasNoNodes(): boolean {
    return this.nodes.every((node) => node.knownNodeCount === 0)
  }

  /** False while the mode is `off`. The DHT then sends nothing and ignores all datagrams. */
  get isEnabled(): boolean {
    return !this.isClosed && this.lookupSchedule.mode !== 'off'
  }

  setMode(mode: DhtMode): void {
    this.lookupSchedule.mode = mode
    this.scheduleImmediateTick()
  }

  get port(): number {
    return this.options.udpPort.port
  }

  private nodeFor(address: string): DhtProtocolNode | undefined {
    const family = address.includes(':') ? 6 : 4
    return this.nodes.find((node) => node.family === family)
  }

  private receive(bytes: Buffer, from: Endpoint): void {
    const node = this.nodeFor(from.address)
    const ping = this.pingsByHostName.findIndex((transaction) => bytes.includes(transaction))
    if (ping < 0) node?.receiveDatagram(bytes, from, performance.now())
    else if (isIP(from.address) !== 0) {
      this.pingsByHostName.splice(ping, 1)
      node?.bootstrap([from], performance.now())
    }
  }

  private tick(): void {
    // Pause while the bound interface is down, so that the known nodes are not marked as unresponsive.
    if (!this.options.network.isUp || !this.isEnabled) return
    const now = performance.now()
    for (const node of this.nodes) node.tick(now)
    const isOnline = this.nodes.some((node) => node.isBootstrapped)
    // Announces during an outage reached at most the LAN, and the external address may have changed since.
    if (isOnline && !this.wasOnline && now >= this.nextReannounceAtMs) {
      this.nextReannounceAtMs = now + MIN_REANNOUNCE_INTERVAL_MS
      this.lookupSchedule.markDue()
    }
    this.wasOnline = isOnline
    if (now >= this.lastBootstrapAtMs + this.bootstrapDelayMs(isOnline)) void this.bootstrapIfNeeded(now)
    // Start no lookups while the routing tables are empty: they would fail at once and increase the backoff.
    const { hasNoNodes } = this
    while (!hasNoNodes) {
      const torrent = this.lookupSchedule.takeNextDueTorrent(now)
      if (torrent === null) break
      void this.searchAndAnnounceTorrent(torrent)
    }
    const busy =
      (hasNoNodes && this.lookupSchedule.torrentCount > 0) ||
      this.nodes.some((node) => node.hasRunningLookups)
    clearTimeout(this.tickTimer)
    if (!this.isClosed)
      this.tickTimer = setTimeout(() => this.tick(), busy ? BUSY_TICK_INTERVAL_MS : IDLE_TICK_INTERVAL_MS)
  }

  /** Queries the saved nodes and the bootstrap nodes for each address family that knows too few nodes. */
  private async bootstrapIfNeeded(now: number): Promise<void> {
    const toBootstrap = this.nodes.filter((node) => node.needsBootstrap)
    // At the start, give saved nodes time to respond first, to avoid load on the public bootstrap nodes.
    const shouldWait =
      toBootstrap.length === 0 ||
      (this.lastBootstrapAtMs < 0 && toBootstrap.some((node) => node.savedNodes.length > 0))
    this.lastBootstrapAtMs = now
    this.bootstrapBackoffStep = shouldWait ? 1 : this.bootstrapBackoffStep + 1
    for (const node of toBootstrap) node.pingSavedNodes(now)
    if (shouldWait) return
    this.pingsByHostName = []
    const found = await Promise.all(this.options.bootstrapHostPorts.map((text) => this.resolveHostPort(text)))
    if (this.isClosed) return
    for (const node of toBootstrap)
      node.bootstrap(
        found.flat().filter(({ address }) => address.includes(':') === (node.family === 6)),
        performance.now(),
      )
  }

  /**
   * Resolves `HOST:PORT` to endpoints. Returns an empty list if the DNS lookup fails. SOCKS5 has no lookup
   * command, so with a proxy the host is pinged by name, and `receive` takes its address from the response.
   */
  private async resolveHostPort(hostPort: string): Promise<Endpoint[]> {
    const { network, udpPort } = this.options
    const at = hostPort.lastIndexOf(':')
    const port = Number(hostPort.slice(at + 1))
    const host = hostPort.slice(0, at).replace(/^\[(.*)\]$/, '$1')
    if (network.isProxied && isIP(host) === 0) {
      const transaction = randomBytes(4)
      this.pingsByHostName.push(transaction)
      const { id } = this.nodes[0]!
      udpPort.send(encodeQuery(transaction, id, { method: 'ping' }, true), port, host)
    }
    const isDefaultNode = DEFAULT_BOOTSTRAP_NODES.includes(hostPort)
    const found = isDefaultNode ? network.lookUpInBackground(host) : network.lookup(host)
    return (await found.catch(() => [])).map((address) => ({ address, port }))
  }

  private async searchAndAnnounceTorrent(torrent: ScheduledTorrent): Promise<void> {
    const infoHash = Uint8Array.fromHex(torrent.infoHash)
    const announcePort = torrent.subscriber.listenPort
    const translatePort = (port: number, address: string) => this.options.network.announcedPort(port, address)
    const shouldContinue = () => this.lookupSchedule.shouldUseDhtFor(torrent)
    const onPeers = (found: Endpoint[]): void => {
      const isOther = ({ address, port }: Endpoint): boolean =>
        port !== translatePort(announcePort, address) || address !== this.nodeFor(address)?.externalAddress
      if (shouldContinue()) torrent.subscriber.onDhtPeers(found.filter(isOther))
    }
    const searches = this.nodes.map(
      (node) =>
        new Promise<number>((onEnd) =>
          node.startPeerSearch(
            { infoHash, announcePort, translatePort, shouldContinue, onPeers, onEnd },
            performance.now(),
          ),
        ),
    )
    const announcedNodeCount = (await Promise.all(searches)).reduce((sum, count) => sum + count, 0)
    this.lookupSchedule.onLookupEnd(torrent, announcedNodeCount, performance.now(), Math.random())
  }

  /** Looks up and announces a torrent periodically, until `unsubscribe`. */
  subscribe(infoHash: string, subscriber: DhtSubscriber, trackersFail: boolean): ScheduledTorrent {
    this.scheduleImmediateTick()
    return this.lookupSchedule.add(infoHash, subscriber, trackersFail)
  }

  unsubscribe(torrent: ScheduledTorrent): void {
    this.lookupSchedule.remove(torrent)
  }

  setTrackersFail(torrent: ScheduledTorrent, failing: boolean): void {
    torrent.trackersFail = failing
    if (failing) this.scheduleImmediateTick()
  }

  /** Starts a lookup as soon as possible. Returns false if the mode keeps the torrent off the DHT. */
  lookUpNow(torrent: ScheduledTorrent): boolean {
    this.retryNow([torrent])
    return this.lookupSchedule.shouldUseDhtFor(torrent)
  }

  /** Returns the torrent's DHT status. `unixNowMs` is the base of its times. */
  statusOf(torrent: ScheduledTorrent, unixNowMs: number): DhtRow {
    if (!this.lookupSchedule.shouldUseDhtFor(torrent)) return { state: this.isEnabled ? 'standby' : 'off' }
    if (this.hasNoNodes) return { state: 'bootstrapping' }
    const waitMs = nextLookupAtMs(torrent) - performance.now()
    if (torrent.isLookupRunning || waitMs <= 0) return { state: 'searching' }
    // Round to seconds, so that clock jitter does not send updates to control clients.
    const nextAt = Math.round((unixNowMs + waitMs) / 1000) * 1000
    return { state: 'idle', announcedNodes: torrent.announcedNodeCount, nextAt }
  }

  /** Schedules a tick asynchronously, so that no callback fires before the caller has its return value. */
  private scheduleImmediateTick(): void {
    if (!this.isEnabled) return
    clearTimeout(this.tickTimer)
    this.tickTimer = setTimeout(() => this.tick(), 0)
  }

  /** Pings a node that a peer advertised in a `port` message (BEP 5). */
  addNode(address: string, port: number): void {
    if (this.isEnabled && isIP(address) !== 0)
      this.nodeFor(address)?.pingToAddNode({ address, port }, performance.now())
  }

  /** Returns the number of good nodes (BEP 5), or null while the DHT is off. */
  countGoodNodes(): number | null {
    if (!this.isEnabled) return null
    return this.nodes.reduce((sum, node) => sum + node.countGoodNodes(performance.now()), 0)
  }

  encodeState(): Uint8Array {
    const viewOf = (family: Family) => {
      const node = this.nodes.find((node) => node.family === family)
      return node === undefined
        ? decodeSavedState(this.options.savedState, family)
        : { id: node.id, nodes: node.updateSavedNodes() }
    }
    return encodeSavedState({ 4: viewOf(4), 6: viewOf(6) })
  }

  close(): void {
    this.isClosed = true
    this.stopWatchingNetwork()
    clearTimeout(this.tickTimer)
    for (const node of this.nodes) node.close()
  }
}
