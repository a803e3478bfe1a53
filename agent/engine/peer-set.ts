// Base class for the peer connections of one torrent, with or without metadata. It tracks connections and
// passes their events, one at a time, to the subclass's state machine. Events raised while another is being
// handled are queued.

import { decodePex, EXTENDED_MESSAGE_ID } from '@skep/wire/bittorrent/extensions.ts'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import { mayReferTo } from '../discovery/address-policy.ts'
import type { ConnectableTorrent, ConnectionManager } from '../peer/connection-manager.ts'
import type { LocalIdentity } from '../peer/extensions.ts'
import { PeerConnection, type PeerLimiters, type PeerOwner } from '../peer/peer-connection.ts'
import type { TokenBucket } from '../peer/rate-limit.ts'
import type { PeerTransport } from '../peer/transport/transport.ts'
import type { SendScheduler } from '../peer/write-scheduler.ts'
import type { Disk } from '../storage/io/disk.ts'
import type { Candidate, PeerNumber, Source, TorrentEvent } from '../torrent/state/events.ts'
import { isSourceAllowed } from '../torrent/state/private-sources.ts'
import type { Settings } from '../torrent/state/torrent.ts'

/** The agent's DHT node, as needed to exchange `port` messages with peers (BEP 5). */
export type DhtNode = { readonly port: number; addNode(address: string, port: number): void }

/** Per-torrent limits. Omitted fields use the state machine's defaults. */
export type TorrentLimits = Partial<Pick<Settings, 'uploadSlots' | 'maxConnections'>>

/** Resources shared by all torrents in the process. */
export type SwarmResources = {
  readonly disk: Disk
  readonly connectionManager: ConnectionManager
  readonly scheduler: SendScheduler
  readonly down: TokenBucket
  readonly up: TokenBucket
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
  protected readonly resources: SwarmResources
  lastPeer: PeerNumber = 0
  stopped = false
  private isStepping = false
  private readonly queuedEvents: (E | TorrentEvent)[] = []

  /** `v2` is true if the torrent has a v2 info-hash, regardless of which hash a handshake uses. */
  constructor(infoHashes: readonly Uint8Array[], isPrivate: boolean, v2: boolean, resources: SwarmResources) {
    this.infoHashes = infoHashes
    this.resources = resources
    this.handshake = {
      infoHash: infoHashes[0]!,
      peerId: resources.self.peerId,
      dht: resources.dht !== null && isSourceAllowed('dht', isPrivate),
      fast: true,
      extended: true,
      v2,
    }
  }

  protected abstract step(event: E | TorrentEvent, nowMs: number): void
  /** The object that supplies buffers and blocks to connections. Subclasses set it to `this`. */
  protected abstract readonly peerOwner: PeerOwner
  /** Number of pieces, or null while the metadata is unknown. */
  protected abstract readonly piecesCount: number | null
  protected abstract limitersOf(address: string): PeerLimiters
  abstract admitsAddress(address: string): boolean

  handleEvent(event: E | TorrentEvent): void {
    // Callers may reuse the event object, so copy it before queueing.
    if (this.isStepping) {
      this.queuedEvents.push({ ...event })
      return
    }
    const nowMs = this.beginStep()
    this.step(event, nowMs)
    this.endStep(nowMs)
  }

  /** Starts a state machine step and returns the current time. Events are queued until `endStep`. */
  protected beginStep(): number {
    this.isStepping = true
    return performance.now()
  }

  protected endStep(nowMs: number): void {
    for (let i = 0; i < this.queuedEvents.length; i++) this.step(this.queuedEvents[i]!, nowMs)
    this.queuedEvents.length = 0
    this.isStepping = false
  }

  addCandidates(source: Source, peers: readonly Candidate[]): void {
    this.handleEvent({ kind: 'found', source, peers })
  }

  /** Runs the periodic work of each connection and of the state machine. Call it once per second. */
  tick(): void {
    for (const connection of this.connections.values()) connection.tick()
    this.handleEvent({ kind: 'tick' })
  }

  /** Stops accepting and making connections. */
  protected detach(): void {
    this.stopped = true
    this.resources.connectionManager.unregister(this)
  }

  // Callbacks for the connection manager.

  onHandshake(transport: PeerTransport, remoteHandshake: Handshake): void {
    const { address, port, incoming } = transport
    if (!this.admitsAddress(address)) {
      transport.close()
      this.resources.connectionManager.release(transport)
      return
    }
    const peer = ++this.lastPeer
    const { peerOwner, piecesCount } = this
    const limiters = this.limitersOf(address)
    const { scheduler } = this.resources
    const connection = new PeerConnection(
      peer,
      transport,
      remoteHandshake,
      peerOwner,
      scheduler,
      limiters,
      piecesCount,
    )
    this.connections.set(peer, connection)
    const { peerId, fast, extended } = remoteHandshake
    this.handleEvent({ kind: 'connected', peer, address, port, incoming, peerId, fast, extended })
  }

  onUnreachable({ address, port }: Candidate): void {
    if (!this.stopped) this.handleEvent({ kind: 'unreachable', address, port })
  }

  // Callbacks for peer connections.

  onExtensionMessage(connection: PeerConnection, number: number, body: Uint8Array): void {
    const added = number === EXTENDED_MESSAGE_ID.pex ? decodePex(body) : null
    if (added === null) return
    const allowed = added.filter(({ address }) => mayReferTo(connection.transport.address, address))
    this.handleEvent({ kind: 'pex', peer: connection.number, added: allowed })
  }

  /** Handles v2 hash messages (BEP 52). The default implementation ignores them. */
  onHashMessage(_from: PeerConnection, _kind: number, _body: Uint8Array): void {}

  onDhtPort({ transport }: PeerConnection, port: number): void {
    if (this.handshake.dht && port > 0) this.resources.dht?.addNode(transport.address, port)
  }

  onConnectionClosed(connection: PeerConnection): void {
    this.connections.delete(connection.number)
    this.resources.connectionManager.release(connection.transport)
    this.handleEvent({ kind: 'disconnected', peer: connection.number })
  }
}
