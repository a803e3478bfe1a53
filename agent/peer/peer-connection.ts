// A peer connection after the handshake. Incoming messages become torrent events, and outgoing messages are
// batched and flushed once per event loop iteration. All policy is left to the torrent. A protocol violation
// closes the connection.

import {
  decodeExtendedHandshake,
  EXTENDED_MESSAGE_ID,
  type ExtendedHandshake,
} from '@skep/wire/bittorrent/extensions.ts'
import {
  encodeLongMessage,
  encodeShortMessage,
  type Handshake,
  MAX_SHORT_MESSAGE_BYTES,
  MESSAGE,
  PeerDecoder,
  type PeerMessages,
} from '@skep/wire/bittorrent/peer-wire.ts'
import type { PeerNumber, TorrentEvent } from '../torrent/state/events.ts'
import { BlockQueue } from './block-queue.ts'
import { type BlockSink, IncomingBlock } from './block-receiver.ts'
import type { RateLimiter } from './rate-limit.ts'
import type { PeerTransport, TransportListener } from './transport/transport.ts'
import { type BlockSource, MAX_QUEUED_REQUESTS, UploadQueue } from './upload-queue.ts'
import { type Sender, type SendScheduler, YIELD_MS } from './write-scheduler.ts'

/** A peer that sends nothing for this long is disconnected (BEP 3: two minutes). */
const IDLE_TIMEOUT_SECONDS = 120
/** Keep-alive interval, safely below the peer's timeout. */
const KEEP_ALIVE_SECONDS = 90
const INITIAL_OUTPUT_BYTES = 256
/** An output buffer larger than this is not reused. */
const MAX_REUSED_OUT_BYTES = 4096
/**
 * A peer is disconnected if a flush finds more than this many bytes unsent. Queued blocks are not counted.
 */
const MAX_BUFFERED_BYTES = 4 * 1024 * 1024
const KEEP_ALIVE_MESSAGE = new Uint8Array(4)

/** The torrent that owns a peer connection. */
export type PeerOwner = BlockSink &
  BlockSource & {
    handleEvent(event: TorrentEvent): void
    /** Handles an extension message other than the handshake. `number` is one of `EXTENDED_MESSAGE_ID`. */
    onExtensionMessage(peer: PeerConnection, number: number, body: Uint8Array): void
    /** Handles a hash request, hashes or hash reject message (BEP 52). */
    onHashMessage(peer: PeerConnection, kind: number, body: Uint8Array): void
    /** Handles a `port` message with the peer's DHT port (BEP 5). */
    onDhtPort(peer: PeerConnection, port: number): void
    onConnectionClosed(peer: PeerConnection, reason: string): void
  }

export type PeerLimiters = { readonly down: RateLimiter; readonly up: RateLimiter }

/** Event kinds of the messages without a payload, indexed by message ID. */
const SIMPLE_EVENTS: readonly ('choke' | 'unchoke' | 'interested' | 'not-interested')[] = [
  'choke',
  'unchoke',
  'interested',
  'not-interested',
]

export class PeerConnection implements PeerMessages, TransportListener, Sender {
  readonly number: PeerNumber
  readonly transport: PeerTransport
  readonly handshake: Handshake
  /** The peer's extended handshake (BEP 10), or null if none has arrived. */
  extendedHandshake: ExtendedHandshake | null = null
  /** Number of metadata pieces sent to the peer. */
  metadataPiecesSent = 0
  isScheduled = false
  madeProgress = false
  private owner: PeerOwner
  private readonly scheduler: SendScheduler
  private limiters: PeerLimiters
  private readonly decoder: PeerDecoder
  private incomingBlock: IncomingBlock
  private uploads: UploadQueue
  /** Our requests that the download rate limit is holding back. */
  private readonly throttledRequests = new BlockQueue(MAX_QUEUED_REQUESTS)
  private outputBuffer: Buffer | null = null
  private outputBytes = 0
  /** Input that is waiting for piece memory to become available. */
  private pendingInput: Buffer | null = null
  private isClosed = false
  private secondsSinceReceive = 0
  private secondsSinceSend = 0
  // These event objects are reused, so handlers must not retain them.
  private readonly reusedBlockEvent: Extract<TorrentEvent, { kind: 'block' }>
  private readonly reusedRequestEvent: Extract<TorrentEvent, { kind: 'request' | 'cancel' | 'reject' }>

  constructor(
    number: PeerNumber,
    transport: PeerTransport,
    handshake: Handshake,
    owner: PeerOwner,
    scheduler: SendScheduler,
    limiters: PeerLimiters,
    piecesCount: number | null,
  ) {
    this.number = number
    this.transport = transport
    this.handshake = handshake
    this.owner = owner
    this.scheduler = scheduler
    this.limiters = limiters
    this.decoder = new PeerDecoder(this, piecesCount)
    this.incomingBlock = new IncomingBlock(number, owner)
    this.uploads = this.newUploadQueue()
    this.reusedBlockEvent = { kind: 'block', peer: number, piece: 0, begin: 0, length: 0 }
    this.reusedRequestEvent = { kind: 'request', peer: number, piece: 0, begin: 0, length: 0 }
    transport.listener = this
  }

  private newUploadQueue(): UploadQueue {
    return new UploadQueue(this.transport, this.owner, this.limiters.up, (blocks, bytes) => {
      this.scheduler.add(this)
      if (!this.isClosed) this.owner.handleEvent({ kind: 'served', peer: this.number, blocks, bytes })
    })
  }

  /**
   * Hands the connection to a new owner once the metadata is known. No blocks may have been requested or
   * served yet.
   */
  moveTo(owner: PeerOwner, limiters: PeerLimiters, piecesCount: number): void {
    this.owner = owner
    this.limiters = limiters
    this.incomingBlock = new IncomingBlock(this.number, owner)
    this.uploads = this.newUploadQueue()
    this.decoder.setPieceCount(piecesCount)
  }

  // The following methods handle messages from the peer.

  onData(bytes: Buffer, from: number, to: number): void {
    this.secondsSinceReceive = 0
    const end = this.decoder.feed(bytes, from, to)
    if (this.decoder.error !== null) this.close(this.decoder.error)
    else if (end < to) {
      this.pendingInput = Buffer.from(bytes.subarray(end, to))
      this.transport.pause()
    }
  }

  /** Processes the received bytes that were waiting for a piece buffer, after one was freed. */
  onMemoryAvailable(): void {
    const pendingInput = this.pendingInput
    if (pendingInput === null) return
    this.pendingInput = null
    this.onData(pendingInput, 0, pendingInput.length)
    if (this.pendingInput === null && !this.isClosed) this.transport.resume()
  }

  onBlockStart(piece: number, begin: number, length: number): void {
    this.incomingBlock.start(piece, begin, length)
  }

  onBlockData(bytes: Uint8Array, from: number, to: number): boolean {
    return this.incomingBlock.consume(bytes as Buffer, from, to)
  }

  onBlockEnd(): void {
    const { piece, begin, length } = this.incomingBlock
    if (!this.incomingBlock.finish()) {
      this.owner.handleEvent({ kind: 'unrequested-block', peer: this.number, bytes: length })
      return
    }
    this.reusedBlockEvent.piece = piece
    this.reusedBlockEvent.begin = begin
    this.reusedBlockEvent.length = length
    this.owner.handleEvent(this.reusedBlockEvent)
  }

  onShortMessage(kind: number, first: number, second: number, third: number): void {
    const simpleEvent = SIMPLE_EVENTS[kind]
    if (kind === MESSAGE.request) this.emitRequestEvent('request', first, second, third)
    else if (kind === MESSAGE.have) this.owner.handleEvent({ kind: 'have', peer: this.number, piece: first })
    else if (kind === MESSAGE.choke) this.onChoked()
    else if (simpleEvent !== undefined) this.owner.handleEvent({ kind: simpleEvent, peer: this.number })
    else if (kind === MESSAGE.cancel) this.emitRequestEvent('cancel', first, second, third)
    else if (kind === MESSAGE.port) this.owner.onDhtPort(this, first)
    else if (!this.handshake.fast) this.close('sent a Fast Extension message without negotiating it')
    else if (kind === MESSAGE.reject) this.emitRequestEvent('reject', first, second, third)
    else if (kind === MESSAGE.haveAll) this.owner.handleEvent({ kind: 'have-all', peer: this.number })
    else if (kind === MESSAGE.haveNone) this.owner.handleEvent({ kind: 'have-none', peer: this.number })
    else {
      const hint = kind === MESSAGE.suggest ? 'suggest' : 'allowed-fast'
      this.owner.handleEvent({ kind: hint, peer: this.number, piece: first })
    }
  }

  private emitRequestEvent(
    kind: 'request' | 'cancel' | 'reject',
    piece: number,
    begin: number,
    length: number,
  ): void {
    this.reusedRequestEvent.kind = kind
    this.reusedRequestEvent.piece = piece
    this.reusedRequestEvent.begin = begin
    this.reusedRequestEvent.length = length
    this.owner.handleEvent(this.reusedRequestEvent)
  }

  /**
   * With the fast extension, a choke does not cancel requests implicitly (BEP 6). Synthesize rejects for
   * those that were never sent.
   */
  private onChoked(): void {
    const throttled: [number, number, number][] = []
    if (this.handshake.fast)
      this.throttledRequests.visitWhile((piece, begin, length) => throttled.push([piece, begin, length]) > 0)
    this.throttledRequests.clear()
    this.owner.handleEvent({ kind: 'choke', peer: this.number })
    for (const [piece, begin, length] of throttled) this.emitRequestEvent('reject', piece, begin, length)
  }

  onLongMessage(kind: number, body: Uint8Array): void {
    if (kind === MESSAGE.bitfield)
      this.owner.handleEvent({ kind: 'bitfield', peer: this.number, bitfield: body })
    else if (kind === MESSAGE.extended && this.handshake.extended) {
      if (body[0] === EXTENDED_MESSAGE_ID.handshake) this.onExtendedHandshake(body.subarray(1))
      else this.owner.onExtensionMessage(this, body[0]!, body.subarray(1))
    } else if (kind >= MESSAGE.hashRequest) this.owner.onHashMessage(this, kind, body)
  }

  private onExtendedHandshake(body: Uint8Array): void {
    const decoded = decodeExtendedHandshake(body)
    if (decoded === null) return
    this.extendedHandshake = decoded
    this.owner.handleEvent({
      kind: 'extended-handshake',
      peer: this.number,
      maxRequests: decoded.maxRequests,
      listenPort: decoded.port,
      uploadOnly: decoded.uploadOnly,
      pex: decoded.pex > 0,
      metadataBytes: decoded.metadata > 0 ? decoded.metadataBytes : 0,
    })
  }

  // The following methods send messages to the peer.

  sendMessage(kind: number, first = 0, second = 0, third = 0): void {
    const out = this.reserveOutput(MAX_SHORT_MESSAGE_BYTES)
    this.outputBytes = encodeShortMessage(out, this.outputBytes, kind, first, second, third)
    this.scheduler.add(this)
  }

  /**
   * Queues a message without a flush. It goes out with the next message or within a second, since a write of
   * its own costs as much as a block.
   */
  queueMessage(kind: number, first: number): void {
    const out = this.reserveOutput(MAX_SHORT_MESSAGE_BYTES)
    this.outputBytes = encodeShortMessage(out, this.outputBytes, kind, first, 0, 0)
  }

  sendLongMessage(kind: number, body: Uint8Array): void {
    const message = encodeLongMessage(kind, body)
    this.reserveOutput(message.length).set(message, this.outputBytes)
    this.outputBytes += message.length
    this.scheduler.add(this)
  }

  /** Bytes queued but not yet accepted by the OS. */
  get waitingBytes(): number {
    return this.outputBytes + this.transport.bufferedBytes
  }

  private reserveOutput(bytes: number): Buffer {
    if (this.outputBuffer === null || this.outputBuffer.length < this.outputBytes + bytes) {
      const larger = Buffer.allocUnsafeSlow(Math.max(INITIAL_OUTPUT_BYTES, 2 * (this.outputBytes + bytes)))
      this.outputBuffer?.copy(larger, 0, 0, this.outputBytes)
      this.outputBuffer = larger
    }
    return this.outputBuffer
  }

  /** Requests a block, immediately or once the rate limit allows it. */
  requestBlock(piece: number, begin: number, length: number): void {
    if (this.throttledRequests.count === 0 && !this.limiters.down.isLimited)
      this.sendMessage(MESSAGE.request, piece, begin, length)
    else if (this.throttledRequests.push(piece, begin, length)) this.scheduler.add(this)
    else this.sendMessage(MESSAGE.request, piece, begin, length)
  }

  cancelRequest(piece: number, begin: number, length: number): void {
    if (!this.throttledRequests.remove(piece, begin, length))
      this.sendMessage(MESSAGE.cancel, piece, begin, length)
  }

  queueUpload(piece: number, begin: number, length: number): void {
    if (this.uploads.add(piece, begin, length)) this.scheduler.add(this)
    else this.rejectRequest(piece, begin, length)
  }

  cancelUpload(piece: number, begin: number, length: number): void {
    if (this.uploads.cancel(piece, begin, length)) this.rejectRequest(piece, begin, length)
  }

  /** Chokes the peer and drops its queued requests. */
  choke(): void {
    this.sendMessage(MESSAGE.choke)
    this.uploads.clear((piece, begin, length) => {
      if (this.handshake.fast) this.sendMessage(MESSAGE.reject, piece, begin, length)
    })
  }

  private rejectRequest(piece: number, begin: number, length: number): void {
    if (this.handshake.fast) this.sendMessage(MESSAGE.reject, piece, begin, length)
    this.owner.handleEvent({ kind: 'served', peer: this.number, blocks: 1, bytes: 0 })
  }

  /** Rejects the peer's queued requests for a piece that we no longer have. */
  onPieceLost(piece: number): void {
    for (const { begin, length } of this.uploads.queuedRequestsOf(piece))
      this.cancelUpload(piece, begin, length)
    this.onPieceLoaded(piece)
  }

  /** Resumes uploading once the awaited piece has been read from disk. */
  onPieceLoaded(piece: number): void {
    if (this.uploads.loadingPiece !== piece) return
    this.uploads.loadingPiece = -1
    this.scheduler.add(this)
  }

  flushMessages(): void {
    if (this.outputBytes === 0 || this.isClosed) return
    if (this.waitingBytes > MAX_BUFFERED_BYTES) {
      this.close('send buffer limit exceeded')
      return
    }
    const out = this.outputBuffer!
    this.transport.write(out.subarray(0, this.outputBytes))
    this.outputBytes = 0
    this.secondsSinceSend = 0
    // The buffer can be reused only if the OS accepted all of it.
    if (this.transport.bufferedBytes > 0 || out.length > MAX_REUSED_OUT_BYTES) this.outputBuffer = null
  }

  sendRateLimited(nowMs: number): number {
    this.madeProgress = false
    if (this.isClosed) return 0
    const before = this.uploads.queuedCount
    const requestWaitMs = this.sendThrottledRequests(nowMs)
    const uploadWaitMs = this.uploads.sendNextBatch(nowMs)
    if (this.uploads.queuedCount < before) this.madeProgress = true
    return requestWaitMs === 0 || uploadWaitMs === 0
      ? requestWaitMs + uploadWaitMs
      : Math.min(requestWaitMs, uploadWaitMs)
  }

  /**
   * Sends the throttled block requests as far as the rate limit allows. Returns the time to wait in
   * milliseconds, or 0 if none are left.
   */
  private sendThrottledRequests(nowMs: number): number {
    const { down } = this.limiters
    while (this.throttledRequests.count > 0) {
      const wait = down.waitMs(nowMs)
      if (wait > 0) return wait
      const { piece, begin, length } = this.throttledRequests
      this.sendMessage(MESSAGE.request, piece, begin, length)
      down.spend(length)
      this.throttledRequests.shift()
      this.madeProgress = true
      // Send one request per round, so that rate-limited peers share the bandwidth.
      if (down.isLimited && this.throttledRequests.count > 0) return Math.max(YIELD_MS, down.waitMs(nowMs))
    }
    return 0
  }

  /** Handles timeouts and keep-alives. Must be called once per second. */
  tick(): void {
    this.secondsSinceReceive++
    this.secondsSinceSend++
    if (this.outputBytes > 0) this.scheduler.add(this)
    if (this.secondsSinceReceive > IDLE_TIMEOUT_SECONDS && this.pendingInput === null)
      this.close(`no message for ${IDLE_TIMEOUT_SECONDS} seconds`)
    else if (this.secondsSinceSend >= KEEP_ALIVE_SECONDS) {
      this.transport.write(KEEP_ALIVE_MESSAGE)
      this.secondsSinceSend = 0
    }
  }

  close(reason: string): void {
    if (this.isClosed) return
    this.end(reason)
    this.transport.close()
  }

  /** Called when the peer or the network closes the connection. */
  onClose(reason: string): void {
    if (!this.isClosed) this.end(reason)
  }

  private end(reason: string): void {
    this.isClosed = true
    this.decoder.stop()
    this.incomingBlock.abandon()
    this.scheduler.remove(this)
    this.pendingInput = null
    this.owner.onConnectionClosed(this, reason)
  }
}
