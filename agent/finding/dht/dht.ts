// The DHT of this agent: a socket and a node of the DHT for each address family (BEP 32, 45), on the port
// that peers connect to. Refuses: to fail where only one family is there, and
// to wait for names: whoever cannot be looked up is tried again later.

import { randomBytes } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { lookup as lookUp } from 'node:dns/promises'
import { once } from 'node:events'
import type { Endpoint, Family } from '@skep/wire/dht.ts'
import { formatIPv6, parseIPv6 } from '@skep/wire/ip.ts'
import { Node } from './node.ts'
import { readSaved, SAVED_MOST, writeSaved } from './saved.ts'
import { type DhtMode, type Followed, Schedule } from './schedule.ts'

/** Ways into the public DHT for who knows nobody. */
export const BOOTSTRAP = [
  'dht.libtorrent.org:25401',
  'router.bittorrent.com:6881',
  'dht.transmissionbt.com:6881',
  'router.utorrent.com:6881',
] as const

const BUSY_TICK_MS = 200
const IDLE_TICK_MS = 1000
/** Who knows fewer than K nodes asks the ways in again after this, then after twice that, up to the most. */
const ENTER_MS = 5000
const ENTER_MOST_MS = 15 * 60_000
/** Other ports tried where any will do and another program has the same one of the other family. */
const PORT_TRIES = 8

export type DhtOptions = {
  /** Address to listen on; `::` is every one, of both families. */
  readonly host: string
  /** UDP; 0: any. */
  readonly port: number
  /** `HOST:PORT`, IPv6 addresses in brackets. */
  readonly bootstrap: readonly string[]
  readonly mode: DhtMode
  /** What `save` gave; null: nothing. */
  readonly saved: Uint8Array | null
  readonly warn: (line: string) => void
  /** Ask, and answer nobody (BEP 43). */
  readonly readOnly: boolean
}

type OnPeers = (peers: Endpoint[]) => void

/** A torrent that is searched and announced while it should be. */
export type Following = {
  trackersFail(yes: boolean): void
  stop(): void
}

export type Dht = {
  readonly port: number
  follow(torrent: {
    readonly infoHash: Uint8Array
    readonly port: number
    /** Its trackers fail, or it has none. */
    readonly trackersFail: boolean
    readonly onPeers: OnPeers
  }): Following
  /** A peer said that a node is there (`port`, BEP 5). */
  addNode(address: string, port: number): void
  view(): DhtView
  save(): Uint8Array
  close(): Promise<void>
}

type NodeView = ReturnType<Node['view']> & { readonly counters: Readonly<Node['counters']> }
export type DhtView = { readonly torrents: number; readonly 4: NodeView | null; readonly 6: NodeView | null }

type Open = { readonly family: Family; readonly socket: Socket; readonly node: Node }

/** Throws where neither family has the port. */
export async function openDht(options: DhtOptions): Promise<Dht> {
  const { sockets, port } = await bind(options)
  const now = performance.now()
  const open = sockets.map(({ family, socket }): Open => {
    const id = readSaved(options.saved, family).id ?? randomBytes(20)
    const send = (bytes: Uint8Array, to: Endpoint): void =>
      // What cannot be sent is lost, as it might be anywhere on its way.
      socket.send(bytes, to.port, to.address, () => {})
    const { readOnly } = options
    const node = new Node({ family, id, readOnly, random: randomBytes, send }, now)
    socket.on('message', (bytes, from) => {
      const address = family === 4 ? from.address : plainIPv6(from.address)
      if (address !== null) node.receive(bytes, { address, port: from.port }, performance.now())
    })
    return { family, socket, node }
  })
  if (open.length === 2) for (const [i, { node }] of open.entries()) node.sibling = open[1 - i]!.node
  return new Running(options, port, open)
}

/** As `formatIPv6` has it; null: of one link only. */
function plainIPv6(text: string): string | null {
  const bytes = parseIPv6(text)
  return bytes === null ? null : formatIPv6(bytes)
}

class Running implements Dht {
  readonly port: number
  private readonly options: DhtOptions
  private readonly open: readonly Open[]
  private readonly schedule: Schedule
  private timer: NodeJS.Timeout | undefined
  private enterAt: number
  private enterMs = ENTER_MS
  private closed = false

  constructor(options: DhtOptions, port: number, open: readonly Open[]) {
    this.options = options
    this.port = port
    this.open = open
    this.schedule = new Schedule(options.mode)
    const now = performance.now()
    let known = 0
    for (const { family, node } of open) {
      const { nodes } = readSaved(options.saved, family)
      node.recall(nodes, now)
      known += nodes.length
    }
    // Who was known answers within that time, and spares the public ways in a visit.
    this.enterAt = known === 0 ? now : now + ENTER_MS
    this.tick()
  }

  private tick(): void {
    const now = performance.now()
    for (const { node } of this.open) node.tick(now)
    if (now >= this.enterAt) void this.enter(now)
    // Where nobody is known yet, a search would end at once, and the next one be due much later.
    const alone = this.open.every(({ node }) => node.size === 0)
    while (!alone) {
      const torrent = this.schedule.next(now)
      if (torrent === null) break
      void this.announce(torrent)
    }
    const busy = (alone && this.schedule.size > 0) || this.open.some(({ node }) => node.busy)
    clearTimeout(this.timer)
    if (!this.closed) this.timer = setTimeout(() => this.tick(), busy ? BUSY_TICK_MS : IDLE_TICK_MS)
  }

  /** Where few nodes are known: asks those that everybody knows. */
  private async enter(now: number): Promise<void> {
    const lonely = this.open.filter(({ node }) => node.lonely)
    this.enterAt = now + this.enterMs
    this.enterMs = lonely.length === 0 ? ENTER_MS : Math.min(this.enterMs * 2, ENTER_MOST_MS)
    if (lonely.length === 0) return
    const found = await Promise.all(this.options.bootstrap.map(resolve))
    if (this.closed) return
    for (const { family, node } of lonely)
      node.enter(
        found.flat().filter(({ address }) => address.includes(':') === (family === 6)),
        performance.now(),
      )
  }

  private async announce(torrent: Followed): Promise<void> {
    const { infoHash, port } = torrent
    let peers = 0
    const wanted = () => this.schedule.wants(torrent)
    const onPeers = (found: Endpoint[]): void => {
      peers += found.length
      if (wanted()) torrent.onPeers(found)
    }
    const searches = this.open.map(
      ({ node }) =>
        new Promise<number>((onEnd) =>
          node.search({ infoHash, port, wanted, onPeers, onEnd }, performance.now()),
        ),
    )
    await Promise.all(searches)
    this.schedule.ended(torrent, peers, performance.now(), Math.random())
  }

  follow(torrent: Parameters<Dht['follow']>[0]): Following {
    const followed = this.schedule.add(torrent)
    this.soon()
    return {
      trackersFail: (yes) => {
        followed.trackersFail = yes
        if (yes) this.soon()
      },
      stop: () => this.schedule.remove(followed),
    }
  }

  /** Not within the call: its caller may not have what it returns yet. */
  private soon(): void {
    if (this.closed) return
    clearTimeout(this.timer)
    this.timer = setTimeout(() => this.tick(), 0)
  }

  addNode(address: string, port: number): void {
    if (this.closed) return
    const family = address.includes(':') ? 6 : 4
    this.open.find((one) => one.family === family)?.node.addNode({ address, port }, performance.now())
  }

  view(): DhtView {
    const now = performance.now()
    const of = (family: Family): NodeView | null => {
      const node = this.open.find((one) => one.family === family)?.node
      return node === undefined ? null : { ...node.view(now), counters: { ...node.counters } }
    }
    return { torrents: this.schedule.size, 4: of(4), 6: of(6) }
  }

  save(): Uint8Array {
    const now = performance.now()
    const of = (family: Family) => {
      const node = this.open.find((one) => one.family === family)?.node
      return node === undefined ? null : { id: node.id, nodes: node.near(node.id, SAVED_MOST, now) }
    }
    return writeSaved({ 4: of(4), 6: of(6) })
  }

  async close(): Promise<void> {
    this.closed = true
    clearTimeout(this.timer)
    for (const { node } of this.open) node.close()
    await Promise.all(this.open.map(({ socket }) => new Promise<void>((done) => socket.close(done))))
  }
}

/** A socket a family on the same port; one that is missing is said and done without. */
async function bind({
  host,
  port,
  warn,
}: DhtOptions): Promise<{ sockets: { family: Family; socket: Socket }[]; port: number }> {
  const places = ([4, 6] as const)
    .filter((family) => host === '::' || host.includes(':') === (family === 6))
    .map((family) => ({ family, address: host === '::' && family === 4 ? '0.0.0.0' : host }))
  let refused: unknown
  for (let tries = 0; tries < (port === 0 ? PORT_TRIES : 1); tries++) {
    const sockets: { family: Family; socket: Socket }[] = []
    let bound = port
    refused = undefined
    for (const { family, address } of places) {
      const socket = createSocket(family === 4 ? { type: 'udp4' } : { type: 'udp6', ipv6Only: true })
      try {
        socket.bind(bound, address)
        await once(socket, 'listening')
        bound = socket.address().port
        // Faults of single datagrams (an ICMP answer, a route that is gone) end nothing.
        socket.on('error', () => {})
        sockets.push({ family, socket })
      } catch (error) {
        socket.close()
        refused = error
        if (port !== 0 || !isTaken(error))
          warn(`cannot start the DHT on IPv${family}: ${(error as Error).message}`)
      }
    }
    const again = port === 0 && isTaken(refused)
    if (sockets.length > 0 && !again) return { sockets, port: bound }
    for (const { socket } of sockets) socket.close()
  }
  throw new Error(`cannot start the DHT on port ${port}: ${(refused as Error).message}`, { cause: refused })
}

const isTaken = (error: unknown): boolean =>
  (error as NodeJS.ErrnoException | undefined)?.code === 'EADDRINUSE'

/** The addresses of `HOST:PORT`; none where nobody knows the name now. */
async function resolve(hostPort: string): Promise<Endpoint[]> {
  const at = hostPort.lastIndexOf(':')
  const port = Number(hostPort.slice(at + 1))
  const host = hostPort.slice(0, at).replace(/^\[(.*)\]$/, '$1')
  const found = await lookUp(host, { all: true }).catch(() => [])
  return found.map(({ address }) => ({ address, port }))
}
