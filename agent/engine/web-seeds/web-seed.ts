// One session with a web seed (BEP 19), which the torrent sees as a peer: block requests are answered with
// bytes from HTTP responses. Rate limits, statistics and hash checks therefore work as for any other peer.

import { encodeExtendedHandshake } from '@skep/wire/bittorrent/extensions.ts'
import {
  BLOCK_HEAD_BYTES,
  encodeBlockHead,
  encodeLongMessage,
  encodeShortMessage,
  type Handshake,
  MAX_SHORT_MESSAGE_BYTES,
  MESSAGE,
  PeerDecoder,
  type PeerMessages,
} from '@skep/wire/bittorrent/peer-wire.ts'
import type { PeerTransport, TransportListener } from '../../network/transport/transport.ts'
import { FileLayout, type FileRange } from '../../storage/fs/layout.ts'
import { BLOCK_BYTES } from '../../torrent/state/partial-piece.ts'
import type { WebSeedFileFailures } from './failures.ts'
import {
  FileUnavailableError,
  WebSeedReader,
  type WebSeedReaderOptions,
  type WebSeedServerError,
} from './reader.ts'

/** The limit on queued block requests (`reqq`) that the web seed advertises. It amounts to about 16 MiB. */
const MAX_QUEUED_REQUESTS = 1000
const KEEP_ALIVE_MESSAGE = Buffer.alloc(4)
const NOOP_MESSAGE_HANDLERS: PeerMessages = {
  onShortMessage: () => {},
  onLongMessage: () => {},
  onBlockStart: () => {},
  onBlockData: () => true,
  onBlockEnd: () => {},
}

/** Returns the host of a URL without brackets, as peer addresses are written. */
export function hostOfUrl(url: string): string {
  return new URL(url).hostname.replace(/^\[(.*)\]$/, '$1')
}

type QueuedBlockRequest = {
  readonly piece: number
  readonly begin: number
  readonly length: number
  /** True if the torrent cancelled the request. It must still get a `reject` message (BEP 6). */
  isCanceled: boolean
}

export class WebSeed implements PeerTransport {
  readonly address: string
  /** Port 0 marks the web seed as not connectable, which keeps it out of PEX. */
  readonly port = 0
  readonly isIncoming = true
  readonly isEncrypted: boolean
  readonly unsentBytes = 0
  listener: TransportListener = { onData: () => {}, onClose: () => {} }
  /** The error that ended the session. Null if it is still open or the torrent closed it. */
  serverError: WebSeedServerError | null = null
  /** Called once when the session closes. */
  onEnded: () => void = () => {}
  /** Block payload bytes received. */
  receivedBlockBytes = 0
  private readonly options: WebSeedReaderOptions
  private readonly fileFailures: WebSeedFileFailures
  private readonly reader: WebSeedReader
  private isClosed = false
  private readonly queuedBlockRequests: QueuedBlockRequest[] = []
  private isFetching = false
  private readonly peerMessageDecoder: PeerDecoder
  /** The `piece` message that is being assembled. */
  private readonly pieceMessageBuffer = Buffer.alloc(BLOCK_HEAD_BYTES + BLOCK_BYTES)
  private pendingResume: PromiseWithResolvers<void> | null = null

  constructor(options: WebSeedReaderOptions, failures: WebSeedFileFailures) {
    this.options = options
    this.fileFailures = failures
    this.reader = new WebSeedReader(options)
    this.address = hostOfUrl(options.url)
    this.isEncrypted = new URL(options.url).protocol === 'https:'
    this.peerMessageDecoder = new PeerDecoder(
      { ...NOOP_MESSAGE_HANDLERS, onShortMessage: (...args) => this.onRequestOrCancel(...args) },
      null,
    )
  }

  /** Sends `have all` and the extension handshake. */
  sendInitialMessages(): void {
    this.deliverShortMessage(MESSAGE.haveAll)
    const extended = encodeExtendedHandshake({
      client: 'web seed',
      name: '',
      maxRequests: MAX_QUEUED_REQUESTS,
      uploadOnly: true,
      metadata: 0,
      pex: 0,
      holePunch: 0,
      port: 0,
      yourAddress: null,
      metadataBytes: 0,
    })
    this.deliverToTorrent(Buffer.from(encodeLongMessage(MESSAGE.extended, extended)))
  }

  sendUnchoke(): void {
    this.deliverShortMessage(MESSAGE.unchoke)
  }

  /** Sends the torrent a keep-alive, so that it does not drop an idle web seed. HTTP has its own timeout. */
  sendKeepAlive(): void {
    if (this.pendingResume === null) this.deliverToTorrent(KEEP_ALIVE_MESSAGE)
  }

  createHandshake(infoHash: Uint8Array, peerId: Uint8Array): Handshake {
    return { infoHash, peerId, dht: false, fast: true, extended: true, v2: false }
  }

  // The following methods handle peer wire messages that the torrent writes to this web seed.

  cork(): void {}

  uncork(): void {}

  write(bytes: Uint8Array, onWritten?: () => void): void {
    this.peerMessageDecoder.feed(bytes, 0, bytes.length)
    if (onWritten !== undefined) queueMicrotask(onWritten)
  }

  private onRequestOrCancel(kind: number, piece: number, begin: number, length: number): void {
    if (kind === MESSAGE.request) {
      this.queuedBlockRequests.push({ piece, begin, length, isCanceled: false })
      if (this.isFetching) return
      this.isFetching = true
      // Defer, so that the other requests from this event loop iteration are queued first.
      setImmediate(() => void this.fetchRequestedBlocks())
    } else if (kind === MESSAGE.cancel) {
      const block = this.queuedBlockRequests.find(
        (request) => request.piece === piece && request.begin === begin && !request.isCanceled,
      )
      if (block !== undefined) block.isCanceled = true
    }
  }

  pause(): void {
    this.pendingResume ??= Promise.withResolvers()
  }

  resume(): void {
    this.pendingResume?.resolve()
    this.pendingResume = null
  }

  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.reader.close()
    this.resume()
    this.listener.onClose(this.serverError?.message ?? 'closed')
    this.onEnded()
  }

  // The following methods fetch blocks from the HTTP server and deliver them to the torrent.

  private async fetchRequestedBlocks(): Promise<void> {
    while (this.queuedBlockRequests.length > 0 && !this.isClosed) {
      const { piece, begin, length, isCanceled } = this.queuedBlockRequests.shift()!
      const fetched =
        !isCanceled &&
        this.fileFailures.isPieceAvailable(piece) &&
        (await this.tryFetchBlock(piece, begin, length))
      while (this.pendingResume !== null) await this.pendingResume.promise
      if (fetched) this.deliverToTorrent(this.pieceMessageBuffer.subarray(0, BLOCK_HEAD_BYTES + length))
      else this.deliverShortMessage(MESSAGE.reject, piece, begin, length)
    }
    this.reader.cancelEarlyRequests()
    this.isFetching = false
  }

  /** Downloads a block over HTTP into `pieceMessageBuffer`. Resolves to false if that fails. */
  private async tryFetchBlock(piece: number, begin: number, length: number): Promise<boolean> {
    encodeBlockHead(this.pieceMessageBuffer, 0, piece, begin, length)
    const block = this.pieceMessageBuffer.subarray(BLOCK_HEAD_BYTES).fill(0)
    const ranges = this.rangesOf(piece, begin, length)
    for (const [i, range] of ranges.entries())
      try {
        await this.reader.read(range, block, () => this.rangesAfter(ranges, i))
        this.fileFailures.recordDeliveredBytes(range.fileIndex, range.offsetInFile + range.lengthBytes)
      } catch (error) {
        if (!this.isClosed)
          this.handleFetchError(range.fileIndex, error as FileUnavailableError | WebSeedServerError)
        return false
      }
    this.receivedBlockBytes += length
    return true
  }

  private rangesOf(piece: number, begin: number, length: number): FileRange[] {
    const { contents } = this.options
    return new FileLayout(contents).splitRangeByFile(piece * contents.pieceLengthBytes + begin, length)
  }

  /** Yields the ranges of the current block that follow number `current`, and those of the queued blocks. */
  private *rangesAfter(ranges: readonly FileRange[], current: number): Iterable<FileRange> {
    for (let i = current + 1; i < ranges.length; i++) yield ranges[i]!
    for (const { piece, begin, length, isCanceled } of this.queuedBlockRequests)
      if (!isCanceled && this.fileFailures.isPieceAvailable(piece)) yield* this.rangesOf(piece, begin, length)
  }

  private handleFetchError(file: number, error: FileUnavailableError | WebSeedServerError): void {
    if (error instanceof FileUnavailableError) {
      this.fileFailures.recordFailedRequest(
        file,
        error.unavailableFromOffset,
        error.message,
        performance.now(),
      )
      return
    }
    this.serverError = error
    this.close()
    // This file may have caused the server error, so postpone it: after reconnecting, others come first.
    this.fileFailures.recordFailedRequest(file, 0, null, performance.now())
  }

  private deliverShortMessage(kind: number, piece = 0, begin = 0, length = 0): void {
    const message = Buffer.alloc(MAX_SHORT_MESSAGE_BYTES)
    this.deliverToTorrent(message.subarray(0, encodeShortMessage(message, 0, kind, piece, begin, length)))
  }

  private deliverToTorrent(message: Buffer): void {
    if (!this.isClosed) this.listener.onData(message, 0, message.length)
  }
}
