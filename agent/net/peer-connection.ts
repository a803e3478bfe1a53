// One peer, from behind the handshake: what it says becomes events of its torrent, what the torrent wants
// said is gathered and leaves once a turn. Refuses: to decide anything; to go on with who breaks the
// protocol.

import { decodeExtendedHandshake, EXTENDED, type ExtendedHandshake } from '@skep/wire/extensions.ts'
import {
  encodeLong,
  encodeShort,
  type Handshake,
  MESSAGE,
  PeerDecoder,
  type PeerMessages,
  SHORT_MOST_BYTES,
} from '@skep/wire/peer-wire.ts'
import type { PeerNumber, TorrentEvent } from '../torrent/events.ts'
import { Arriving, type Places } from './arriving.ts'
import { BlockQueue } from './block-queue.ts'
import type { Hearer, Messenger } from './messenger.ts'
import type { Allowance } from './rate.ts'
import { type Lender, REQUESTS_MOST, Serving } from './serving.ts'
import { type Sender, SOON_MS, type Turns } from './turns.ts'

/** A peer that says nothing for so long is gone (BEP 3: two minutes). */
const SILENCE_SECONDS = 120
/** So that the other side hears from us in time. */
const KEEP_ALIVE_SECONDS = 90
const OUT_BYTES = 256
/** Larger than that, the memory of what was said is not kept. */
const OUT_KEPT_BYTES = 4096
/** Said and not taken: a peer that does not read is let go. Blocks wait elsewhere. */
const UNREAD_MOST_BYTES = 4 * 1024 * 1024
const KEEP_ALIVE = new Uint8Array(4)

/** The torrent that a peer is connected for. */
export type Home = Places &
  Lender & {
    hear(event: TorrentEvent): void
    /** A message of the extension protocol other than the handshake; `number` is one of `EXTENDED`. */
    extended(peer: PeerConnection, number: number, body: Uint8Array): void
    /** A request for hashes, an answer or a refusal (BEP 52), by its kind. */
    hashes(peer: PeerConnection, kind: number, body: Uint8Array): void
    /** A port of its DHT node (BEP 5). */
    dhtPort(peer: PeerConnection, port: number): void
    closed(peer: PeerConnection, reason: string): void
  }

export type Allowances = { readonly down: Allowance; readonly up: Allowance }

/** Messages without more than a piece, as events. */
const PLAIN: readonly ('choke' | 'unchoke' | 'interested' | 'not-interested')[] = [
  'choke',
  'unchoke',
  'interested',
  'not-interested',
]

export class PeerConnection implements PeerMessages, Hearer, Sender {
  readonly number: PeerNumber
  readonly messenger: Messenger
  readonly handshake: Handshake
  /** What it said of itself (BEP 10); null: nothing yet. */
  said: ExtendedHandshake | null = null
  /** Parts of the info dictionary that it was sent. */
  partsTold = 0
  listed = false
  transferred = false
  private home: Home
  private readonly turns: Turns
  private allowances: Allowances
  private readonly decoder: PeerDecoder
  private arriving: Arriving
  private serving: Serving
  /** Requests of ours that a limit holds back. */
  private readonly held = new BlockQueue(REQUESTS_MOST)
  private out: Buffer | null = null
  private outBytes = 0
  /** Bytes that came while there was no room for them. */
  private kept: Buffer | null = null
  private gone = false
  private silentSeconds = 0
  private quietSeconds = 0
  // Used again and again: an event is not kept by who hears it.
  private readonly block: Extract<TorrentEvent, { kind: 'block' }>
  private readonly request: Extract<TorrentEvent, { kind: 'request' | 'cancel' | 'reject' }>

  constructor(
    number: PeerNumber,
    messenger: Messenger,
    handshake: Handshake,
    home: Home,
    turns: Turns,
    allowances: Allowances,
    piecesCount: number | null,
  ) {
    this.number = number
    this.messenger = messenger
    this.handshake = handshake
    this.home = home
    this.turns = turns
    this.allowances = allowances
    this.decoder = new PeerDecoder(this, piecesCount)
    this.arriving = new Arriving(number, home)
    this.serving = this.newServing()
    this.block = { kind: 'block', peer: number, piece: 0, begin: 0, length: 0 }
    this.request = { kind: 'request', peer: number, piece: 0, begin: 0, length: 0 }
    messenger.hears = this
  }

  private newServing(): Serving {
    return new Serving(this.messenger, this.home, this.allowances.up, (blocks, bytes) => {
      this.turns.add(this)
      if (!this.gone) this.home.hear({ kind: 'served', peer: this.number, blocks, bytes })
    })
  }

  /** What the torrent holds is known now, and somebody else hears this peer. Nothing was asked or served. */
  moveTo(home: Home, allowances: Allowances, piecesCount: number): void {
    this.home = home
    this.allowances = allowances
    this.arriving = new Arriving(this.number, home)
    this.serving = this.newServing()
    this.decoder.knowPieces(piecesCount)
  }

  // What arrives.

  bytes(bytes: Buffer, from: number, to: number): void {
    this.silentSeconds = 0
    const end = this.decoder.feed(bytes, from, to)
    if (this.decoder.fault !== null) this.close(this.decoder.fault)
    else if (end < to) {
      this.kept = Buffer.from(bytes.subarray(end, to))
      this.messenger.pause()
    }
  }

  /** There may be room again for what had none. */
  room(): void {
    const kept = this.kept
    if (kept === null) return
    this.kept = null
    this.bytes(kept, 0, kept.length)
    if (this.kept === null && !this.gone) this.messenger.resume()
  }

  blockBegins(piece: number, begin: number, length: number): void {
    this.arriving.begins(piece, begin, length)
  }

  blockBytes(bytes: Uint8Array, from: number, to: number): boolean {
    return this.arriving.take(bytes as Buffer, from, to)
  }

  blockEnds(): void {
    const { piece, begin, length } = this.arriving
    if (!this.arriving.ends()) {
      this.home.hear({ kind: 'unasked', peer: this.number, bytes: length })
      return
    }
    this.block.piece = piece
    this.block.begin = begin
    this.block.length = length
    this.home.hear(this.block)
  }

  short(kind: number, first: number, second: number, third: number): void {
    const plain = PLAIN[kind]
    if (kind === MESSAGE.request) this.told('request', first, second, third)
    else if (kind === MESSAGE.have) this.home.hear({ kind: 'have', peer: this.number, piece: first })
    else if (kind === MESSAGE.choke) this.choked()
    else if (plain !== undefined) this.home.hear({ kind: plain, peer: this.number })
    else if (kind === MESSAGE.cancel) this.told('cancel', first, second, third)
    else if (kind === MESSAGE.port) this.home.dhtPort(this, first)
    else if (!this.handshake.fast) this.close('sent a Fast Extension message without negotiating it')
    else if (kind === MESSAGE.reject) this.told('reject', first, second, third)
    else if (kind === MESSAGE.haveAll) this.home.hear({ kind: 'have-all', peer: this.number })
    else if (kind === MESSAGE.haveNone) this.home.hear({ kind: 'have-none', peer: this.number })
    else {
      const hint = kind === MESSAGE.suggest ? 'suggest' : 'allowed-fast'
      this.home.hear({ kind: hint, peer: this.number, piece: first })
    }
  }

  private told(kind: 'request' | 'cancel' | 'reject', piece: number, begin: number, length: number): void {
    this.request.kind = kind
    this.request.piece = piece
    this.request.begin = begin
    this.request.length = length
    this.home.hear(this.request)
  }

  /** With the fast extension each request is refused by itself (BEP 6), those that never left by us. */
  private choked(): void {
    const held: [number, number, number][] = []
    if (this.handshake.fast) this.held.each((piece, begin, length) => held.push([piece, begin, length]) > 0)
    this.held.clear()
    this.home.hear({ kind: 'choke', peer: this.number })
    for (const [piece, begin, length] of held) this.told('reject', piece, begin, length)
  }

  long(kind: number, body: Uint8Array): void {
    if (kind === MESSAGE.bitfield) this.home.hear({ kind: 'bitfield', peer: this.number, bits: body })
    else if (kind === MESSAGE.extended && this.handshake.extended) {
      if (body[0] === EXTENDED.handshake) this.introduced(body.subarray(1))
      else this.home.extended(this, body[0]!, body.subarray(1))
    } else if (kind >= MESSAGE.hashRequest) this.home.hashes(this, kind, body)
  }

  private introduced(body: Uint8Array): void {
    const said = decodeExtendedHandshake(body)
    if (said === null) return
    this.said = said
    this.home.hear({
      kind: 'extended-handshake',
      peer: this.number,
      requestsMost: said.requestsMost,
      listenPort: said.port,
      uploadOnly: said.uploadOnly,
      pex: said.pex > 0,
      metadataBytes: said.metadata > 0 ? said.metadataBytes : 0,
    })
  }

  // What is said.

  tell(kind: number, first = 0, second = 0, third = 0): void {
    const out = this.roomFor(SHORT_MOST_BYTES)
    this.outBytes = encodeShort(out, this.outBytes, kind, first, second, third)
    this.turns.add(this)
  }

  /** Leaves with the next message, or within a second: a message by itself costs as much as a block. */
  mention(kind: number, first: number): void {
    const out = this.roomFor(SHORT_MOST_BYTES)
    this.outBytes = encodeShort(out, this.outBytes, kind, first, 0, 0)
  }

  tellLong(kind: number, body: Uint8Array): void {
    const message = encodeLong(kind, body)
    this.roomFor(message.length).set(message, this.outBytes)
    this.outBytes += message.length
    this.turns.add(this)
  }

  /** Said, and not yet taken by the system. */
  get waitingBytes(): number {
    return this.outBytes + this.messenger.waitingBytes
  }

  private roomFor(bytes: number): Buffer {
    if (this.out === null || this.out.length < this.outBytes + bytes) {
      const larger = Buffer.allocUnsafeSlow(Math.max(OUT_BYTES, 2 * (this.outBytes + bytes)))
      this.out?.copy(larger, 0, 0, this.outBytes)
      this.out = larger
    }
    return this.out
  }

  /** Asks for a block, now or when the limits let it. */
  ask(piece: number, begin: number, length: number): void {
    if (this.held.count === 0 && !this.allowances.down.limited)
      this.tell(MESSAGE.request, piece, begin, length)
    else if (this.held.push(piece, begin, length)) this.turns.add(this)
    else this.tell(MESSAGE.request, piece, begin, length)
  }

  unask(piece: number, begin: number, length: number): void {
    if (!this.held.remove(piece, begin, length)) this.tell(MESSAGE.cancel, piece, begin, length)
  }

  serve(piece: number, begin: number, length: number): void {
    if (this.serving.add(piece, begin, length)) this.turns.add(this)
    else this.refuse(piece, begin, length)
  }

  withdraw(piece: number, begin: number, length: number): void {
    if (this.serving.withdraw(piece, begin, length)) this.refuse(piece, begin, length)
  }

  /** Chokes it; what it was to be sent is forgotten. */
  choke(): void {
    this.tell(MESSAGE.choke)
    this.serving.clear((piece, begin, length) => {
      if (this.handshake.fast) this.tell(MESSAGE.reject, piece, begin, length)
    })
  }

  private refuse(piece: number, begin: number, length: number): void {
    if (this.handshake.fast) this.tell(MESSAGE.reject, piece, begin, length)
    this.home.hear({ kind: 'served', peer: this.number, blocks: 1, bytes: 0 })
  }

  /** A piece that we had is gone: who asked for it is refused. */
  lost(piece: number): void {
    for (const { begin, length } of this.serving.waitingOf(piece)) this.withdraw(piece, begin, length)
    this.loaded(piece)
  }

  /** The disk has brought a piece into memory. */
  loaded(piece: number): void {
    if (this.serving.awaits !== piece) return
    this.serving.awaits = -1
    this.turns.add(this)
  }

  say(): void {
    if (this.outBytes === 0 || this.gone) return
    if (this.waitingBytes > UNREAD_MOST_BYTES) {
      this.close('send buffer limit exceeded')
      return
    }
    const out = this.out!
    this.messenger.write(out.subarray(0, this.outBytes))
    this.outBytes = 0
    this.quietSeconds = 0
    // What the system has taken at once may be written over.
    if (this.messenger.waitingBytes > 0 || out.length > OUT_KEPT_BYTES) this.out = null
  }

  transfer(nowMs: number): number {
    this.transferred = false
    if (this.gone) return 0
    const before = this.serving.waiting
    const asking = this.release(nowMs)
    const sending = this.serving.transfer(nowMs)
    if (this.serving.waiting < before) this.transferred = true
    return asking === 0 || sending === 0 ? asking + sending : Math.min(asking, sending)
  }

  /** Asks for what was held back, as far as the limits go. */
  private release(nowMs: number): number {
    const { down } = this.allowances
    while (this.held.count > 0) {
      const wait = down.waitMs(nowMs)
      if (wait > 0) return wait
      const { piece, begin, length } = this.held
      this.tell(MESSAGE.request, piece, begin, length)
      down.spend(length)
      this.held.shift()
      this.transferred = true
      // One a turn, so that all who wait have theirs.
      if (down.limited && this.held.count > 0) return Math.max(SOON_MS, down.waitMs(nowMs))
    }
    return 0
  }

  /** Once a second. */
  tick(): void {
    this.silentSeconds++
    this.quietSeconds++
    if (this.outBytes > 0) this.turns.add(this)
    if (this.silentSeconds > SILENCE_SECONDS && this.kept === null)
      this.close(`no message for ${SILENCE_SECONDS} seconds`)
    else if (this.quietSeconds >= KEEP_ALIVE_SECONDS) {
      this.messenger.write(KEEP_ALIVE)
      this.quietSeconds = 0
    }
  }

  close(reason: string): void {
    if (this.gone) return
    this.end(reason)
    this.messenger.close()
  }

  /** By the peer, or by the network. */
  closed(reason: string): void {
    if (!this.gone) this.end(reason)
  }

  private end(reason: string): void {
    this.gone = true
    this.decoder.stop()
    this.arriving.abandon()
    this.turns.remove(this)
    this.kept = null
    this.home.closed(this, reason)
  }
}
