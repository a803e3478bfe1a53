// The handshake of one connection (BEP 3), in the order that its side has: who dials speaks first, who
// listens answers for a torrent that it has. Refuses: other protocols, unknown torrents, and our own voice.

import {
  beginsHandshake,
  decodeHandshake,
  encodeHandshake,
  HANDSHAKE_BYTES,
  type Handshake,
} from '@skep/wire/peer-wire.ts'
import type { Hearer, Messenger } from './messenger.ts'

export type Met<T> = {
  /** Of a torrent that is here, our own handshake for it; null: none of ours. */
  answer(infoHash: Uint8Array): { readonly handshake: Handshake; readonly torrent: T } | null
  /** Both have spoken. Whoever hears from now on is to be set before this returns. */
  met(messenger: Messenger, said: Handshake, torrent: T): void
  /** `hungUp`: the peer did, without a word. */
  failed(reason: string, hungUp: boolean): void
}

/** Of a hybrid torrent two, that of version 2 last. */
type Named = { readonly infoHashes: readonly Uint8Array[] }

export class Greeting<T extends Named> implements Hearer {
  private readonly messenger: Messenger
  private readonly torrents: Met<T>
  private readonly start = Buffer.allocUnsafe(HANDSHAKE_BYTES)
  private startBytes = 0
  private over = false
  /** For which we dialled; null: the peer did, and names it. */
  private readonly dialled: T | null

  /** `infoHash`: of the torrent that we dial for; null: the peer dialled, and says it. */
  constructor(messenger: Messenger, infoHash: Uint8Array | null, torrents: Met<T>) {
    this.messenger = messenger
    this.torrents = torrents
    messenger.hears = this
    const mine = infoHash === null ? null : torrents.answer(infoHash)
    this.dialled = mine?.torrent ?? null
    if (mine !== null) messenger.write(encodeHandshake(mine.handshake))
    else if (infoHash !== null) this.end('the torrent was removed')
  }

  bytes(bytes: Buffer, from: number, to: number): void {
    const end = Math.min(to, from + HANDSHAKE_BYTES - this.startBytes)
    bytes.copy(this.start, this.startBytes, from, end)
    this.startBytes += end - from
    if (this.startBytes < HANDSHAKE_BYTES || this.over) return
    const said = decodeHandshake(this.start)
    const mine = said === null ? null : this.torrents.answer(said.infoHash)
    if (said === null) this.end('not a BitTorrent handshake')
    else if (mine === null || (this.dialled ?? mine.torrent) !== mine.torrent) this.end('unknown info-hash')
    else if (Buffer.compare(said.peerId, mine.handshake.peerId) === 0) this.end('connected to self')
    else {
      this.over = true
      // The upgrade of BEP 52. It is no must there, but libtorrent hangs up without it where a tracker has
      // named us in the swarm of version 2 since it dialled.
      const infoHash = said.v2 ? mine.torrent.infoHashes.at(-1)! : said.infoHash
      if (this.messenger.incoming) this.messenger.write(encodeHandshake({ ...mine.handshake, infoHash }))
      this.torrents.met(this.messenger, said, mine.torrent)
      if (end < to) this.messenger.hears.bytes(bytes, end, to)
    }
  }

  closed(reason: string): void {
    if (this.over) return
    this.over = true
    this.torrents.failed(reason, this.startBytes === 0)
  }

  private end(reason: string): void {
    if (this.over) return
    this.over = true
    this.messenger.close()
    this.torrents.failed(reason, false)
  }
}

/** Waits for as many bytes as tell a plain handshake from an encrypted one. */
export class FirstWords implements Hearer {
  private heard: Buffer = Buffer.alloc(0)
  private readonly known: (plain: boolean) => void
  private readonly messenger: Messenger
  readonly closed: (reason: string) => void

  /** `known` sets who hears it from now on, and that one is told all there was; or it ends the connection. */
  constructor(messenger: Messenger, known: (plain: boolean) => void, closed: (reason: string) => void) {
    this.messenger = messenger
    this.known = known
    this.closed = closed
    messenger.hears = this
  }

  bytes(bytes: Buffer, from: number, to: number): void {
    this.heard = Buffer.concat([this.heard, bytes.subarray(from, to)])
    const { heard, messenger } = this
    const plain = beginsHandshake(heard)
    if (plain && heard.length < HANDSHAKE_BYTES) return
    this.known(plain)
    if (messenger.hears !== this) messenger.hears.bytes(heard, 0, heard.length)
  }
}
