// Base class for the peer connections of one torrent, with or without metadata. It tracks connections and
// passes their events, one at a time, to the subclass's state machine. Events raised while another is being
// handled are queued.

import { decodePex, EXTENDED } from '@skep/wire/bittorrent/extensions.ts'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import type { Disk } from '../storage/io/disk.ts'
import { mayReferTo } from '../discovery/address-policy.ts'
import type { LocalIdentity } from '../peer/extensions.ts'
import type { PeerTransport } from '../peer/transport/transport.ts'
import { type Allowances, PeerConnection, type PeerOwner } from '../peer/peer-connection.ts'
import type { Bucket } from '../peer/rate-limit.ts'
import type { ConnectableTorrent, ConnectionManager } from '../peer/connection-manager.ts'
import type { SendScheduler } from '../peer/write-scheduler.ts'
import type { Candidate, PeerNumber, Source, TorrentEvent } from '../torrent/state/events.ts'
import type { Settings } from '../torrent/state/torrent.ts'
import { mayUse } from '../torrent/state/private-sources.ts'

/** The agent's DHT node, as needed to exchange `port` messages with peers (BEP 5). */
export type DhtNode = { readonly port: number; addNode(address: string, port: number): void }

/** Per-torrent limits. Omitted fields use the state machine's defaults. */
export type TorrentLimits = Partial<Pick<Settings, 'uploadSlots' | 'connectionsMost'>>

/** Resources shared by all torrents in the process. */
export type SwarmResources = {
  readonly disk: Disk
  readonly switchboard: ConnectionManager
  readonly turns: SendScheduler
  readonly down: Bucket
  readonly up: Bucket
  readonly self: LocalIdentity
  readonly limits: TorrentLimits
  /** The DHT node, or null if the DHT is disabled. */
  dht: DhtNode | null
}

/** `E` is the type of the events that the subclass handles in addition to `TorrentEvent`. */
export abstract class Swarm<E extends { readonly kind: string } = never> implements ConnectableTorrent {
  readonly infoHashes: readonly Uint8Array[]
  readonly handshake: Handshake
  readonly connections = new Map<PeerNumber, PeerConnection>()
  protected readonly common: SwarmResources
  lastPeer: PeerNumber = 0
  stopped = false
  private stepping = false
  private readonly queuedEvents: (E | TorrentEvent)[] = []

  /** `v2` is true if the torrent has a v2 info-hash, regardless of which hash a handshake uses. */
  constructor(infoHashes: readonly Uint8Array[], isPrivate: boolean, v2: boolean, common: SwarmResources) {
    this.infoHashes = infoHashes
    this.common = common
    this.handshake = {
      infoHash: infoHashes[0]!,
      peerId: common.self.peerId,
      dht: common.dht !== null && mayUse('dht', isPrivate),
      fast: true,
      extended: true,
      v2,
    }
  }

  protected abstract decide(event: E | TorrentEvent, nowMs: number): void
  /** The object that supplies buffers and blocks to connections. Subclasses set it to `this`. */
  protected abstract readonly home: PeerOwner
  /** Number of pieces, or null while the metadata is unknown. */
  protected abstract readonly piecesCount: number | null
  protected abstract allowancesOf(address: string): Allowances
  abstract admits(address: string): boolean

  hear(event: E | TorrentEvent): void {
    // Callers may reuse the event object, so copy it before queueing.
    if (this.stepping) {
      this.queuedEvents.push({ ...event })
      return
    }
    const nowMs = this.begin()
    this.decide(event, nowMs)
    this.end(nowMs)
  }

  /** Starts a step and returns the current time. Events are queued until `end`. */
  protected begin(): number {
    this.stepping = true
    return performance.now()
  }

  protected end(nowMs: number): void {
    for (let i = 0; i < this.queuedEvents.length; i++) this.decide(this.queuedEvents[i]!, nowMs)
    this.queuedEvents.length = 0
    this.stepping = false
  }

  found(source: Source, peers: readonly Candidate[]): void {
    this.hear({ kind: 'found', source, peers })
  }

  /** Called once per second. */
  tick(): void {
    for (const connection of this.connections.values()) connection.tick()
    this.hear({ kind: 'tick' })
  }

  /** Stops accepting and making connections. */
  protected leave(): void {
    this.stopped = true
    this.common.switchboard.leave(this)
  }

  // Callbacks for the connection manager.

  met(messenger: PeerTransport, remoteHandshake: Handshake): void {
    const { address, port, incoming } = messenger
    if (!this.admits(address)) {
      messenger.close()
      this.common.switchboard.release(messenger)
      return
    }
    const peer = ++this.lastPeer
    const { home, piecesCount } = this
    const allowances = this.allowancesOf(address)
    const { turns } = this.common
    const connection = new PeerConnection(
      peer,
      messenger,
      remoteHandshake,
      home,
      turns,
      allowances,
      piecesCount,
    )
    this.connections.set(peer, connection)
    const { peerId, fast, extended } = remoteHandshake
    this.hear({ kind: 'connected', peer, address, port, incoming, peerId, fast, extended })
  }

  unreachable({ address, port }: Candidate): void {
    if (!this.stopped) this.hear({ kind: 'unreachable', address, port })
  }

  // Callbacks for peer connections.

  extended(connection: PeerConnection, number: number, body: Uint8Array): void {
    const added = number === EXTENDED.pex ? decodePex(body) : null
    if (added === null) return
    const allowed = added.filter(({ address }) => mayReferTo(connection.messenger.address, address))
    this.hear({ kind: 'pex', peer: connection.number, added: allowed })
  }

  /** Handles v2 hash messages (BEP 52). The default implementation ignores them. */
  hashes(_from: PeerConnection, _kind: number, _body: Uint8Array): void {}

  dhtPort({ messenger }: PeerConnection, port: number): void {
    if (this.handshake.dht && port > 0) this.common.dht?.addNode(messenger.address, port)
  }

  closed(connection: PeerConnection): void {
    this.connections.delete(connection.number)
    this.common.switchboard.release(connection.messenger)
    this.hear({ kind: 'disconnected', peer: connection.number })
  }
}
