// The agent's DHT: one UDP socket and one DHT node per address family (BEP 32, BEP 45), on the peer listen
// port. It works if only one family is available. Bootstrap names that fail to resolve are retried later.

import { randomBytes } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { lookup as lookUp } from 'node:dns/promises'
import { once } from 'node:events'
import type { Endpoint, Family } from '@skep/wire/bittorrent/dht.ts'
import { formatIPv6, parseIPv6 } from '@skep/wire/net/ip.ts'
import { DhtProtocolNode } from './node.ts'
import { decodeSavedState, encodeSavedState, MAX_SAVED_NODES } from './persistence.ts'
import { DhtLookupSchedule, type DhtMode, type ScheduledTorrent } from './schedule.ts'

/** Default bootstrap nodes of the public DHT. */
export const DEFAULT_BOOTSTRAP_NODES = [
  'dht.libtorrent.org:25401',
  'router.bittorrent.com:6881',
  'dht.transmissionbt.com:6881',
  'router.utorrent.com:6881',
] as const

const BUSY_TICK_INTERVAL_MS = 200
const IDLE_TICK_INTERVAL_MS = 1000
/** Initial bootstrap retry interval while fewer than K (8) nodes are known. It doubles up to the maximum. */
const INITIAL_BOOTSTRAP_RETRY_MS = 5000
const MAX_BOOTSTRAP_RETRY_MS = 15 * 60_000
/** Number of ephemeral ports to try when the chosen port is taken in the other address family. */
const MAX_BIND_ATTEMPTS = 8

export type DhtOptions = {
  /** Listen address. `::` means all addresses of both families. */
  readonly host: string
  /** UDP port, or 0 for an ephemeral port. */
  readonly port: number
  /** Bootstrap nodes as `HOST:PORT`, with IPv6 addresses in brackets. */
  readonly bootstrapHostPorts: readonly string[]
  readonly mode: DhtMode
  /** State returned by `encodeState` in an earlier run, or null if there is none. */
  readonly savedState: Uint8Array | null
  readonly warn: (line: string) => void
  /** If true, the DHT nodes send queries but do not respond to any (BEP 43). */
  readonly readOnly: boolean
}

type OnPeers = (peers: Endpoint[]) => void

/** Handle for a torrent that is periodically looked up and announced. */
export type DhtSubscription = {
  trackersFail(failing: boolean): void
  stop(): void
}

export type Dht = {
  readonly port: number
  subscribe(torrent: {
    readonly infoHash: Uint8Array
    readonly port: number
    /** True if the torrent's trackers are failing or it has none. */
    readonly trackersFail: boolean
    readonly onPeers: OnPeers
  }): DhtSubscription
  /** Pings a node that a peer advertised in a `port` message (BEP 5). */
  addNode(address: string, port: number): void
  getStatus(): DhtStatus
  encodeState(): Uint8Array
  close(): Promise<void>
}

type DhtNodeStatus = ReturnType<DhtProtocolNode['getStatus']> & {
  readonly counters: Readonly<DhtProtocolNode['counters']>
}
export type DhtStatus = {
  readonly torrentCount: number
  readonly 4: DhtNodeStatus | null
  readonly 6: DhtNodeStatus | null
}

type AddressFamilyNode = { readonly family: Family; readonly socket: Socket; readonly node: DhtProtocolNode }

/** Starts the DHT. Throws if the port cannot be bound in either address family. */
export async function openDht(options: DhtOptions): Promise<Dht> {
  const { sockets, port } = await bindSockets(options)
  const now = performance.now()
  const open = sockets.map(({ family, socket }): AddressFamilyNode => {
    const id = decodeSavedState(options.savedState, family).id ?? randomBytes(20)
    const sendDatagram = (bytes: Uint8Array, to: Endpoint): void =>
      // Treat send errors as packet loss.
      socket.send(bytes, to.port, to.address, () => {})
    const { readOnly } = options
    const node = new DhtProtocolNode({ family, id, readOnly, randomBytes, sendDatagram }, now)
    socket.on('message', (bytes, from) => {
      const address = family === 4 ? from.address : canonicalIPv6(from.address)
      if (address !== null) node.receiveDatagram(bytes, { address, port: from.port }, performance.now())
    })
    return { family, socket, node }
  })
  if (open.length === 2) for (const [i, { node }] of open.entries()) node.otherFamilyNode = open[1 - i]!.node
  return new RunningDht(options, port, open)
}

/**
 * Returns the canonical form of an IPv6 address, or null if it does not parse (for example, one with a zone
 * ID).
 */
function canonicalIPv6(text: string): string | null {
  const bytes = parseIPv6(text)
  return bytes === null ? null : formatIPv6(bytes)
}

class RunningDht implements Dht {
  readonly port: number
  private readonly options: DhtOptions
  private readonly nodePerAddressFamily: readonly AddressFamilyNode[]
  private readonly lookupSchedule: DhtLookupSchedule
  private tickTimer: NodeJS.Timeout | undefined
  private nextBootstrapAtMs: number
  private bootstrapRetryMs = INITIAL_BOOTSTRAP_RETRY_MS
  private isClosed = false

  constructor(options: DhtOptions, port: number, open: readonly AddressFamilyNode[]) {
    this.options = options
    this.port = port
    this.nodePerAddressFamily = open
    this.lookupSchedule = new DhtLookupSchedule(options.mode)
    const now = performance.now()
    let known = 0
    for (const { family, node } of open) {
      const { nodes } = decodeSavedState(options.savedState, family)
      node.pingSavedNodes(nodes, now)
      known += nodes.length
    }
    // Give saved nodes time to respond first, to avoid load on the public bootstrap nodes.
    this.nextBootstrapAtMs = known === 0 ? now : now + INITIAL_BOOTSTRAP_RETRY_MS
    this.tick()
  }

  private tick(): void {
    const now = performance.now()
    for (const { node } of this.nodePerAddressFamily) node.tick(now)
    if (now >= this.nextBootstrapAtMs) void this.bootstrapIfNeeded(now)
    // Start no lookups while the routing tables are empty: they would fail at once and increase the backoff.
    const hasNoNodes = this.nodePerAddressFamily.every(({ node }) => node.knownNodeCount === 0)
    while (!hasNoNodes) {
      const torrent = this.lookupSchedule.takeNextDueTorrent(now)
      if (torrent === null) break
      void this.searchAndAnnounceTorrent(torrent)
    }
    const busy =
      (hasNoNodes && this.lookupSchedule.torrentCount > 0) ||
      this.nodePerAddressFamily.some(({ node }) => node.hasRunningLookups)
    clearTimeout(this.tickTimer)
    if (!this.isClosed)
      this.tickTimer = setTimeout(() => this.tick(), busy ? BUSY_TICK_INTERVAL_MS : IDLE_TICK_INTERVAL_MS)
  }

  /** Queries the bootstrap nodes for each address family that knows too few nodes. */
  private async bootstrapIfNeeded(now: number): Promise<void> {
    const toBootstrap = this.nodePerAddressFamily.filter(({ node }) => node.needsBootstrap)
    this.nextBootstrapAtMs = now + this.bootstrapRetryMs
    this.bootstrapRetryMs =
      toBootstrap.length === 0
        ? INITIAL_BOOTSTRAP_RETRY_MS
        : Math.min(this.bootstrapRetryMs * 2, MAX_BOOTSTRAP_RETRY_MS)
    if (toBootstrap.length === 0) return
    const found = await Promise.all(this.options.bootstrapHostPorts.map(resolveHostPort))
    if (this.isClosed) return
    for (const { family, node } of toBootstrap)
      node.bootstrap(
        found.flat().filter(({ address }) => address.includes(':') === (family === 6)),
        performance.now(),
      )
  }

  private async searchAndAnnounceTorrent(torrent: ScheduledTorrent): Promise<void> {
    const { infoHash, port: announcePort } = torrent
    let peers = 0
    const shouldContinue = () => this.lookupSchedule.shouldUseDhtFor(torrent)
    const onPeers = (found: Endpoint[]): void => {
      peers += found.length
      if (shouldContinue()) torrent.onPeers(found)
    }
    const searches = this.nodePerAddressFamily.map(
      ({ node }) =>
        new Promise<number>((onEnd) =>
          node.startPeerSearch({ infoHash, announcePort, shouldContinue, onPeers, onEnd }, performance.now()),
        ),
    )
    await Promise.all(searches)
    this.lookupSchedule.onLookupEnd(torrent, peers, performance.now(), Math.random())
  }

  subscribe(torrent: Parameters<Dht['subscribe']>[0]): DhtSubscription {
    const followed = this.lookupSchedule.add(torrent)
    this.scheduleImmediateTick()
    return {
      trackersFail: (failing) => {
        followed.trackersFail = failing
        if (failing) this.scheduleImmediateTick()
      },
      stop: () => this.lookupSchedule.remove(followed),
    }
  }

  /** Schedules a tick asynchronously, so that no callback fires before the caller has its return value. */
  private scheduleImmediateTick(): void {
    if (this.isClosed) return
    clearTimeout(this.tickTimer)
    this.tickTimer = setTimeout(() => this.tick(), 0)
  }

  addNode(address: string, port: number): void {
    if (this.isClosed) return
    const family = address.includes(':') ? 6 : 4
    this.nodePerAddressFamily
      .find((familyNode) => familyNode.family === family)
      ?.node.pingToAddNode({ address, port }, performance.now())
  }

  getStatus(): DhtStatus {
    const now = performance.now()
    const viewOf = (family: Family): DhtNodeStatus | null => {
      const node = this.nodePerAddressFamily.find((familyNode) => familyNode.family === family)?.node
      return node === undefined ? null : { ...node.getStatus(now), counters: { ...node.counters } }
    }
    return { torrentCount: this.lookupSchedule.torrentCount, 4: viewOf(4), 6: viewOf(6) }
  }

  encodeState(): Uint8Array {
    const now = performance.now()
    const viewOf = (family: Family) => {
      const node = this.nodePerAddressFamily.find((familyNode) => familyNode.family === family)?.node
      return node === undefined
        ? null
        : { id: node.id, nodes: node.closestNodes(node.id, MAX_SAVED_NODES, now) }
    }
    return encodeSavedState({ 4: viewOf(4), 6: viewOf(6) })
  }

  async close(): Promise<void> {
    this.isClosed = true
    clearTimeout(this.tickTimer)
    for (const { node } of this.nodePerAddressFamily) node.close()
    await Promise.all(
      this.nodePerAddressFamily.map(({ socket }) => new Promise<void>((done) => socket.close(done))),
    )
  }
}

/** Binds one socket per address family on the same port. An unavailable family is logged and skipped. */
async function bindSockets({
  host,
  port,
  warn,
}: DhtOptions): Promise<{ sockets: { family: Family; socket: Socket }[]; port: number }> {
  const bindAddresses = ([4, 6] as const)
    .filter((family) => host === '::' || host.includes(':') === (family === 6))
    .map((family) => ({ family, address: host === '::' && family === 4 ? '0.0.0.0' : host }))
  let lastError: unknown
  for (let tries = 0; tries < (port === 0 ? MAX_BIND_ATTEMPTS : 1); tries++) {
    const sockets: { family: Family; socket: Socket }[] = []
    let bound = port
    lastError = undefined
    for (const { family, address } of bindAddresses) {
      const socket = createSocket(family === 4 ? { type: 'udp4' } : { type: 'udp6', ipv6Only: true })
      try {
        socket.bind(bound, address)
        await once(socket, 'listening')
        bound = socket.address().port
        // Ignore per-datagram errors, such as an ICMP error or a missing route.
        socket.on('error', () => {})
        sockets.push({ family, socket })
      } catch (error) {
        socket.close()
        lastError = error
        if (port !== 0 || !isAddressInUse(error))
          warn(`cannot start the DHT on IPv${family}: ${(error as Error).message}`)
      }
    }
    const shouldRetry = port === 0 && isAddressInUse(lastError)
    if (sockets.length > 0 && !shouldRetry) return { sockets, port: bound }
    for (const { socket } of sockets) socket.close()
  }
  throw new Error(`cannot start the DHT on port ${port}: ${(lastError as Error).message}`, {
    cause: lastError,
  })
}

const isAddressInUse = (error: unknown): boolean =>
  (error as NodeJS.ErrnoException | undefined)?.code === 'EADDRINUSE'

/** Resolves `HOST:PORT` to endpoints. Returns an empty list if the DNS lookup fails. */
async function resolveHostPort(hostPort: string): Promise<Endpoint[]> {
  const at = hostPort.lastIndexOf(':')
  const port = Number(hostPort.slice(at + 1))
  const host = hostPort.slice(0, at).replace(/^\[(.*)\]$/, '$1')
  const found = await lookUp(host, { all: true }).catch(() => [])
  return found.map(({ address }) => ({ address, port }))
}
