// The peers of one torrent, whatever is known of it: connections as they come and go, and what they say, one
// event after the other into whoever decides. Refuses: to decide; to let an effect come back as an event in
// the midst of another.

import { decodePex, EXTENDED } from '@skep/wire/extensions.ts'
import type { Handshake } from '@skep/wire/peer-wire.ts'
import type { Disk } from './disk/disk.ts'
import { mayTellOf } from './finding/reach.ts'
import type { Self } from './net/extensions.ts'
import type { Messenger } from './net/messenger.ts'
import { type Allowances, type Home, PeerConnection } from './net/peer-connection.ts'
import type { Bucket } from './net/rate.ts'
import type { Party, Switchboard } from './net/switchboard.ts'
import type { Turns } from './net/turns.ts'
import type { Candidate, PeerNumber, Source, TorrentEvent } from './torrent/events.ts'
import type { Settings } from './torrent/torrent.ts'
import { mayUse } from './torrent/ways.ts'

/** The agent's own DHT node, as far as peers are told of it and tell of theirs (BEP 5). */
export type DhtNode = { readonly port: number; addNode(address: string, port: number): void }

/** Of each torrent; what is not named is as the decisions have it. */
export type TorrentLimits = Partial<Pick<Settings, 'uploadSlots' | 'connectionsMost'>>

/** What all torrents of a process share. */
export type Common = {
  readonly disk: Disk
  readonly switchboard: Switchboard
  readonly turns: Turns
  readonly down: Bucket
  readonly up: Bucket
  readonly self: Self
  readonly limits: TorrentLimits
  /** Null: none. */
  dht: DhtNode | null
}

/** `E`: what the decider hears beside the events of every torrent. */
export abstract class Swarm<E extends { readonly kind: string } = never> implements Party {
  readonly infoHashes: readonly Uint8Array[]
  readonly handshake: Handshake
  readonly connections = new Map<PeerNumber, PeerConnection>()
  protected readonly common: Common
  lastPeer: PeerNumber = 0
  stopped = false
  private stepping = false
  private readonly later: (E | TorrentEvent)[] = []

  /** `v2`: the torrent has such a version, whichever of its hashes is spoken for. */
  constructor(infoHashes: readonly Uint8Array[], isPrivate: boolean, v2: boolean, common: Common) {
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
  /** Whom its connections ask for places and blocks: itself. */
  protected abstract readonly home: Home
  /** Null: not known. */
  protected abstract readonly piecesCount: number | null
  protected abstract allowancesOf(address: string): Allowances
  abstract admits(address: string): boolean

  hear(event: E | TorrentEvent): void {
    // An event may be used again by who told it, so one that has to wait is copied.
    if (this.stepping) {
      this.later.push({ ...event })
      return
    }
    const nowMs = this.begin()
    this.decide(event, nowMs)
    this.end(nowMs)
  }

  /** Until `end`, what is heard waits. */
  protected begin(): number {
    this.stepping = true
    return performance.now()
  }

  protected end(nowMs: number): void {
    for (let i = 0; i < this.later.length; i++) this.decide(this.later[i]!, nowMs)
    this.later.length = 0
    this.stepping = false
  }

  found(source: Source, peers: readonly Candidate[]): void {
    this.hear({ kind: 'found', source, peers })
  }

  /** Once a second. */
  tick(): void {
    for (const connection of this.connections.values()) connection.tick()
    this.hear({ kind: 'tick' })
  }

  /** Nobody is let in any more, and nobody dialled. */
  protected leave(): void {
    this.stopped = true
    this.common.switchboard.leave(this)
  }

  // What the switchboard uses.

  met(messenger: Messenger, said: Handshake): void {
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
    const connection = new PeerConnection(peer, messenger, said, home, turns, allowances, piecesCount)
    this.connections.set(peer, connection)
    const { peerId, fast, extended } = said
    this.hear({ kind: 'connected', peer, address, port, incoming, peerId, fast, extended })
  }

  unreachable({ address, port }: Candidate): void {
    if (!this.stopped) this.hear({ kind: 'unreachable', address, port })
  }

  // What its connections tell.

  extended(connection: PeerConnection, number: number, body: Uint8Array): void {
    const added = number === EXTENDED.pex ? decodePex(body) : null
    if (added === null) return
    const believed = added.filter(({ address }) => mayTellOf(connection.messenger.address, address))
    this.hear({ kind: 'pex', peer: connection.number, added: believed })
  }

  /** Hashes of version 2 (BEP 52). */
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
