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
import type { PeerTransport, TransportListener } from '../network/transport/transport.ts'
import type { PeerNumber, TorrentEvent } from '../torrent/state/events.ts'
import { BlockQueue } from './block-queue.ts'
import { type BlockSink, IncomingBlock } from './block-receiver.ts'
import { HolePunchState } from './hole-punch.ts'
import type { RateLimiter } from './rate-limit.ts'
import { type BlockSource, MAX_QUEUED_REQUESTS, UploadQueue } from './upload-queue.ts'
import { type SchedulableSender, type SendScheduler, YIELD_TO_OTHER_SENDERS_MS } from './write-scheduler.ts'

/**
 * A peer that sends nothing for this long is disconnected. rTorrent sends a keep-alive only every two
 * minutes, and Transmission 4 and aria2 send none.
 */
const IDLE_TIMEOUT_SECONDS = 300
/** Keep-alive interval, safely below the peer's timeout. */
const KEEP_ALIVE_INTERVAL_SECONDS = 90
const MIN_OUTPUT_BUFFER_BYTES = 256
/** An output buffer larger than this is not reused. */
const MAX_REUSED_BUFFER_BYTES = 4096
/**
 * A peer is disconnected if a flush finds more than this many bytes unsent. Queued blocks are not counted.
 */
const MAX_SEND_BUFFER_BYTES = 4 * 1024 * 1024
const KEEP_ALIVE_MESSAGE = new Uint8Array(4)

/** The torrent that owns a peer connection. */
export type PeerOwner = BlockSink &
  BlockSource & {
    handleEvent(event: TorrentEvent): void
    /** Handles a BEP 10 message other than the extended handshake. `number` is its extended message ID. */
    onExtensionMessage(peer: PeerConnection, number: number, body: Uint8Array): void
    /** Handles a hash request, hashes or hash reject message (BEP 52). */
    onHashMessage(peer: PeerConnection, kind: number, body: Uint8Array): void
    /** Handles a `port` message with the peer's DHT port (BEP 5). */
    onDhtPort(peer: PeerConnection, port: number): void
    onConnectionClosed(peer: PeerConnection, reason: string): void
  }

export type PeerRateLimiters = { readonly down: RateLimiter; readonly up: RateLimiter }

/** Event kinds of the messages without a payload, indexed by message ID. */
const EVENT_KIND_BY_MESSAGE_ID: readonly ('choke' | 'unchoke' | 'interested' | 'not-interested')[] = [
  'choke',
  'unchoke',
  'interested',
  'not-interested',
]

export class PeerConnection implements PeerMessages, TransportListener, SchedulableSender {
  readonly peerNumber: PeerNumber
  readonly transport: PeerTransport
  readonly remoteHandshake: Handshake
  /** The peer's extended handshake (BEP 10), or null if none has arrived. */
  extendedHandshake: ExtendedHandshake | null = null
  readonly holePunchState = new HolePunchState()
  /** Number of metadata requests that the peer has sent for existing pieces. */
  metadataRequestCount = 0
  isScheduledForFlush = false
  didSendRateLimitedData = false
  private owningTorrent: PeerOwner
  private readonly scheduler: SendScheduler
  private rateLimiters: PeerRateLimiters
  private readonly decoder: PeerDecoder
  private incomingBlock: IncomingBlock
  private uploadQueue: UploadQueue
  /** Our requests that the download rate limit is holding back. */
  private readonly throttledRequests = new BlockQueue(MAX_QUEUED_REQUESTS)
  /** The encoders of the messages from `queueExtensionMessage`. The first one is being written. */
  private readonly queuedExtensionMessages: (() => Uint8Array)[] = []
  private outputBuffer: Buffer | null = null
  private outputBytes = 0
  /** Received bytes that cannot be processed until a piece buffer is free. */
  private unprocessedInput: Buffer | null = null
  private isClosed = false
  private hasSentMessages = false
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
    limiters: PeerRateLimiters,
    piecesCount: number | null,
  ) {
    this.peerNumber = number
    this.transport = transport
    this.remoteHandshake = handshake
    this.owningTorrent = owner
    this.scheduler = scheduler
    this.rateLimiters = limiters
    this.decoder = new PeerDecoder(this, piecesCount)
    this.incomingBlock = new IncomingBlock(number, owner)
    this.uploadQueue = this.newUploadQueue()
    this.reusedBlockEvent = { kind: 'block', peer: number, piece: 0, begin: 0, length: 0 }
    this.reusedRequestEvent = { kind: 'request', peer: number, piece: 0, begin: 0, length: 0 }
    transport.listener = this
  }

  private newUploadQueue(): UploadQueue {
    return new UploadQueue(this.transport, this.owningTorrent, this.rateLimiters.up, (blocks, bytes) => {
      this.scheduler.scheduleFlush(this)
      if (!this.isClosed)
        this.owningTorrent.handleEvent({ kind: 'served', peer: this.peerNumber, blocks, bytes })
    })
  }

  /**
   * Hands the connection to a new owner once the metadata is known. No blocks may have been requested or
   * served yet.
   */
  transferToOwner(owner: PeerOwner, limiters: PeerRateLimiters, piecesCount: number): void {
    this.owningTorrent = owner
    this.rateLimiters = limiters
    this.incomingBlock = new IncomingBlock(this.peerNumber, owner)
    this.uploadQueue = this.newUploadQueue()
    this.decoder.setPieceCount(piecesCount)
  }

  // The following methods handle messages from the peer.

  onData(bytes: Buffer, from: number, to: number): void {
    this.secondsSinceReceive = 0
    const end = this.decoder.feed(bytes, from, to)
    if (this.decoder.error !== null) this.close(this.decoder.error)
    else if (end < to) {
      this.unprocessedInput = Buffer.from(bytes.subarray(end, to))
      this.transport.pause()
    }
  }

  /** Processes the received bytes that were waiting for a piece buffer, after one was freed. */
  onPieceBufferFreed(): void {
    const pendingInput = this.unprocessedInput
    if (pendingInput === null) return
    this.unprocessedInput = null
    this.onData(pendingInput, 0, pendingInput.length)
    if (this.unprocessedInput === null && !this.isClosed) this.transport.resume()
  }

  onBlockStart(piece: number, begin: number, length: number): void {
    this.incomingBlock.start(piece, begin, length)
  }

  onBlockData(bytes: Uint8Array, from: number, to: number): boolean {
    return this.incomingBlock.storeChunk(bytes as Buffer, from, to)
  }

  onBlockEnd(): void {
    const { piece, begin, length } = this.incomingBlock
    if (!this.incomingBlock.finish()) {
      this.owningTorrent.handleEvent({ kind: 'unrequested-block', peer: this.peerNumber, bytes: length })
      return
    }
    this.reusedBlockEvent.piece = piece
    this.reusedBlockEvent.begin = begin
    this.reusedBlockEvent.length = length
    this.owningTorrent.handleEvent(this.reusedBlockEvent)
  }

  onShortMessage(kind: number, first: number, second: number, third: number): void {
    const simpleEvent = EVENT_KIND_BY_MESSAGE_ID[kind]
    if (kind === MESSAGE.request) this.emitRequestEvent('request', first, second, third)
    else if (kind === MESSAGE.have)
      this.owningTorrent.handleEvent({ kind: 'have', peer: this.peerNumber, piece: first })
    else if (kind === MESSAGE.choke) this.onChoked()
    else if (simpleEvent !== undefined)
      this.owningTorrent.handleEvent({ kind: simpleEvent, peer: this.peerNumber })
    else if (kind === MESSAGE.cancel) this.emitRequestEvent('cancel', first, second, third)
    else if (kind === MESSAGE.port) this.owningTorrent.onDhtPort(this, first)
    else if (!this.remoteHandshake.fast) this.close('sent a Fast Extension message without negotiating it')
    else if (kind === MESSAGE.reject) this.emitRequestEvent('reject', first, second, third)
    else if (kind === MESSAGE.haveAll)
      this.owningTorrent.handleEvent({ kind: 'have-all', peer: this.peerNumber })
    else if (kind === MESSAGE.haveNone)
      this.owningTorrent.handleEvent({ kind: 'have-none', peer: this.peerNumber })
    else {
      const hint = kind === MESSAGE.suggest ? 'suggest' : 'allowed-fast'
      this.owningTorrent.handleEvent({ kind: hint, peer: this.peerNumber, piece: first })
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
    this.owningTorrent.handleEvent(this.reusedRequestEvent)
  }

  /**
   * Handles a `choke` from the peer. With the fast extension, the peer rejects each request explicitly (BEP
   * 6), so this emits `reject` events for the requests that our rate limit kept us from sending.
   */
  private onChoked(): void {
    const throttled: [number, number, number][] = []
    if (this.remoteHandshake.fast)
      this.throttledRequests.visitWhile((piece, begin, length) => throttled.push([piece, begin, length]) > 0)
    this.throttledRequests.clear()
    this.owningTorrent.handleEvent({ kind: 'choke', peer: this.peerNumber })
    for (const [piece, begin, length] of throttled) this.emitRequestEvent('reject', piece, begin, length)
  }

  onLongMessage(kind: number, body: Uint8Array): void {
    if (kind === MESSAGE.bitfield)
      this.owningTorrent.handleEvent({ kind: 'bitfield', peer: this.peerNumber, bitfield: body })
    else if (kind === MESSAGE.extended && this.remoteHandshake.extended) {
      if (body[0] === EXTENDED_MESSAGE_ID.handshake) this.onExtendedHandshake(body.subarray(1))
      else this.owningTorrent.onExtensionMessage(this, body[0]!, body.subarray(1))
    } else if (kind >= MESSAGE.hashRequest) this.owningTorrent.onHashMessage(this, kind, body)
  }

  private onExtendedHandshake(body: Uint8Array): void {
    const decoded = decodeExtendedHandshake(body, this.extendedHandshake)
    if (decoded === null) return
    this.extendedHandshake = decoded
    this.owningTorrent.handleEvent({
      kind: 'extended-handshake',
      peer: this.peerNumber,
      maxRequests: decoded.maxRequests,
      listenPort: decoded.port,
      uploadOnly: decoded.uploadOnly,
      pex: decoded.pex > 0,
      metadataBytes: decoded.metadata > 0 ? decoded.metadataBytes : 0,
    })
  }

  // The following methods send messages to the peer.

  sendMessage(kind: number, first = 0, second = 0, third = 0): void {
    const out = this.ensureOutputCapacity(MAX_SHORT_MESSAGE_BYTES)
    this.outputBytes = encodeShortMessage(out, this.outputBytes, kind, first, second, third)
    this.scheduler.scheduleFlush(this)
  }

  /**
   * Buffers a message without scheduling a write. It goes out with the next message or within a second, since
   * a separate write costs as much CPU as sending a block.
   */
  bufferMessageWithoutFlush(kind: number, first: number): void {
    const out = this.ensureOutputCapacity(MAX_SHORT_MESSAGE_BYTES)
    this.outputBytes = encodeShortMessage(out, this.outputBytes, kind, first, 0, 0)
  }

  sendMessageWithPayload(kind: number, body: Uint8Array): void {
    const message = encodeLongMessage(kind, body)
    this.ensureOutputCapacity(message.length).set(message, this.outputBytes)
    this.outputBytes += message.length
    this.scheduler.scheduleFlush(this)
  }

  /**
   * Queues a large extension message. It is encoded only once the previous one is written, so a peer that
   * reads slowly holds little memory. The caller must limit the number of messages.
   */
  queueExtensionMessage(encodeBody: () => Uint8Array): void {
    if (this.queuedExtensionMessages.push(encodeBody) === 1) this.writeNextExtensionMessage()
  }

  private writeNextExtensionMessage(): void {
    this.flushMessages()
    const [encodeBody] = this.queuedExtensionMessages
    if (encodeBody === undefined || this.isClosed) return
    this.transport.write(encodeLongMessage(MESSAGE.extended, encodeBody()), () => {
      this.queuedExtensionMessages.shift()
      this.writeNextExtensionMessage()
    })
  }

  /** Bytes queued but not yet accepted by the OS. */
  private get unsentBytes(): number {
    return this.outputBytes + this.transport.unsentBytes
  }

  private ensureOutputCapacity(bytes: number): Buffer {
    if (this.outputBuffer === null || this.outputBuffer.length < this.outputBytes + bytes) {
      const larger = Buffer.allocUnsafeSlow(Math.max(MIN_OUTPUT_BUFFER_BYTES, 2 * (this.outputBytes + bytes)))
      this.outputBuffer?.copy(larger, 0, 0, this.outputBytes)
      this.outputBuffer = larger
    }
    return this.outputBuffer
  }

  /** Requests a block, immediately or once the rate limit allows it. */
  requestBlock(piece: number, begin: number, length: number): void {
    if (this.throttledRequests.blockCount === 0 && !this.rateLimiters.down.hasLimit)
      this.sendMessage(MESSAGE.request, piece, begin, length)
    else if (this.throttledRequests.push(piece, begin, length)) this.scheduler.scheduleFlush(this)
    else this.sendMessage(MESSAGE.request, piece, begin, length)
  }

  cancelRequest(piece: number, begin: number, length: number): void {
    if (!this.throttledRequests.remove(piece, begin, length))
      this.sendMessage(MESSAGE.cancel, piece, begin, length)
  }

  queueUpload(piece: number, begin: number, length: number): void {
    if (this.uploadQueue.add(piece, begin, length)) this.scheduler.scheduleFlush(this)
    else this.rejectRequest(piece, begin, length)
  }

  cancelUpload(piece: number, begin: number, length: number): void {
    if (this.uploadQueue.cancel(piece, begin, length)) this.rejectRequest(piece, begin, length)
  }

  /** Chokes the peer and drops its queued requests. */
  choke(): void {
    this.sendMessage(MESSAGE.choke)
    this.uploadQueue.clear((piece, begin, length) => {
      if (this.remoteHandshake.fast) this.sendMessage(MESSAGE.reject, piece, begin, length)
    })
  }

  private rejectRequest(piece: number, begin: number, length: number): void {
    if (this.remoteHandshake.fast) this.sendMessage(MESSAGE.reject, piece, begin, length)
    this.owningTorrent.handleEvent({ kind: 'served', peer: this.peerNumber, blocks: 1, bytes: 0 })
  }

  /** Rejects the peer's queued requests for a piece that we no longer have. */
  onPieceLost(piece: number): void {
    for (const { begin, length } of this.uploadQueue.queuedRequestsOf(piece))
      this.cancelUpload(piece, begin, length)
    this.onPieceLoaded(piece)
  }

  /** Forgets the half-received block and the awaited read, because the torrent's store is replaced. */
  detachFromStore(): void {
    this.incomingBlock.abandon()
    this.onPieceLoaded(this.uploadQueue.pieceAwaitedFromDisk)
  }

  /** Resumes uploading once the awaited piece has been read from disk. */
  onPieceLoaded(piece: number): void {
    if (this.uploadQueue.pieceAwaitedFromDisk !== piece) return
    this.uploadQueue.pieceAwaitedFromDisk = -1
    this.scheduler.scheduleFlush(this)
  }

  flushMessages(): void {
    if (this.outputBytes === 0 || this.isClosed) return
    if (this.unsentBytes > MAX_SEND_BUFFER_BYTES) {
      this.close('send buffer limit exceeded')
      return
    }
    const out = this.outputBuffer!
    this.transport.write(out.subarray(0, this.outputBytes))
    // Over uTP, Transmission 3.00 may not process the bitfield until another packet arrives.
    if (!this.hasSentMessages && this.transport.isUtp) this.transport.write(KEEP_ALIVE_MESSAGE)
    this.hasSentMessages = true
    this.outputBytes = 0
    this.secondsSinceSend = 0
    // The output buffer is reused only if it is small and the OS has accepted all of its bytes.
    if (this.transport.unsentBytes > 0 || out.length > MAX_REUSED_BUFFER_BYTES) this.outputBuffer = null
  }

  sendRateLimitedAndGetWaitMs(nowMs: number): number {
    this.didSendRateLimitedData = false
    if (this.isClosed) return 0
    const before = this.uploadQueue.queuedRequestCount
    const requestWaitMs = this.sendThrottledRequests(nowMs)
    const uploadWaitMs = this.uploadQueue.sendNextBatch(nowMs)
    if (this.uploadQueue.queuedRequestCount < before) this.didSendRateLimitedData = true
    return requestWaitMs === 0 || uploadWaitMs === 0
      ? requestWaitMs + uploadWaitMs
      : Math.min(requestWaitMs, uploadWaitMs)
  }

  /**
   * Sends the throttled block requests as far as the rate limit allows. Returns the time to wait in
   * milliseconds, or 0 if none are left.
   */
  private sendThrottledRequests(nowMs: number): number {
    const { down } = this.rateLimiters
    while (this.throttledRequests.blockCount > 0) {
      const wait = down.msUntilAllowed(nowMs)
      if (wait > 0) return wait
      const { headPiece, headBegin, headLength } = this.throttledRequests
      this.sendMessage(MESSAGE.request, headPiece, headBegin, headLength)
      down.spend(headLength)
      this.throttledRequests.shift()
      this.didSendRateLimitedData = true
      // Yield after each request, so that all rate-limited peers get a share of the bandwidth.
      if (down.hasLimit && this.throttledRequests.blockCount > 0)
        return Math.max(YIELD_TO_OTHER_SENDERS_MS, down.msUntilAllowed(nowMs))
    }
    return 0
  }

  /** Handles timeouts and keep-alives. Must be called once per second. */
  checkIdleAndKeepAlive(): void {
    this.secondsSinceReceive++
    this.secondsSinceSend++
    if (this.outputBytes > 0) this.scheduler.scheduleFlush(this)
    if (this.secondsSinceReceive > IDLE_TIMEOUT_SECONDS && this.unprocessedInput === null)
      this.close(`no message for ${IDLE_TIMEOUT_SECONDS} seconds`)
    else if (this.secondsSinceSend >= KEEP_ALIVE_INTERVAL_SECONDS) {
      this.transport.write(KEEP_ALIVE_MESSAGE)
      this.secondsSinceSend = 0
    }
  }

  close(reason: string): void {
    if (this.isClosed) return
    this.handleDisconnect(reason)
    this.transport.close()
  }

  /** Called when the peer or the network closes the connection. */
  onClose(reason: string): void {
    if (!this.isClosed) this.handleDisconnect(reason)
  }

  private handleDisconnect(reason: string): void {
    this.isClosed = true
    this.decoder.stop()
    this.incomingBlock.abandon()
    this.scheduler.remove(this)
    this.unprocessedInput = null
    this.owningTorrent.onConnectionClosed(this, reason)
  }
}
