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
import type { PeerTransport, TransportListener } from '../peer/transport/transport.ts'
import { BLOCK_BYTES } from '../torrent/state/partial-piece.ts'
import type { Failures } from './failures.ts'
import { fileRangesOf } from './ranges.ts'
import { FileError, Reader, type ReaderOptions, type ServerError } from './reader.ts'

/** Maximum number of queued block requests, about 16 MiB. */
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
export const hostOfUrl = (url: string): string => new URL(url).hostname.replace(/^\[(.*)\]$/, '$1')

type Block = {
  readonly piece: number
  readonly begin: number
  readonly length: number
  /** True if the torrent cancelled the request. It must still get a `reject` message (BEP 6). */
  canceled: boolean
}

export class WebSeed implements PeerTransport {
  readonly address: string
  /** Port 0 marks the web seed as not connectable, which keeps it out of PEX. */
  readonly port = 0
  readonly incoming = true
  readonly encrypted: boolean
  readonly bufferedBytes = 0
  listener: TransportListener = { onData: () => {}, onClose: () => {} }
  /** The error that ended the session. Null if it is still open or the torrent closed it. */
  failure: ServerError | null = null
  /** Called once when the session closes. */
  onEnded: () => void = () => {}
  /** Block payload bytes received. */
  receivedBytes = 0
  private readonly options: ReaderOptions
  private readonly failures: Failures
  private readonly reader: Reader
  private closed = false
  private readonly requests: Block[] = []
  private isFetching = false
  private readonly decoder: PeerDecoder
  /** The `piece` message that is being assembled. */
  private readonly pieceMessage = Buffer.alloc(BLOCK_HEAD_BYTES + BLOCK_BYTES)
  private paused: PromiseWithResolvers<void> | null = null

  constructor(options: ReaderOptions, failures: Failures) {
    this.options = options
    this.failures = failures
    this.reader = new Reader(options)
    this.address = hostOfUrl(options.url)
    this.encrypted = new URL(options.url).protocol === 'https:'
    this.decoder = new PeerDecoder(
      { ...NOOP_MESSAGE_HANDLERS, onShortMessage: (...args) => this.onMessage(...args) },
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
      port: 0,
      yourAddress: null,
      metadataBytes: 0,
    })
    this.deliver(Buffer.from(encodeLongMessage(MESSAGE.extended, extended)))
  }

  unchoke(): void {
    this.deliverShortMessage(MESSAGE.unchoke)
  }

  /** Sends the torrent a keep-alive, so that it does not drop an idle web seed. HTTP has its own timeout. */
  keepAlive(): void {
    if (this.paused === null) this.deliver(KEEP_ALIVE_MESSAGE)
  }

  handshake(infoHash: Uint8Array, peerId: Uint8Array): Handshake {
    return { infoHash, peerId, dht: false, fast: true, extended: true, v2: false }
  }

  // The following methods handle peer wire messages that the torrent writes to this web seed.

  cork(): void {}

  send(): void {}

  write(bytes: Uint8Array, onWritten?: () => void): void {
    this.decoder.feed(bytes, 0, bytes.length)
    if (onWritten !== undefined) queueMicrotask(onWritten)
  }

  private onMessage(kind: number, piece: number, begin: number, length: number): void {
    if (kind === MESSAGE.request) {
      this.requests.push({ piece, begin, length, canceled: false })
      if (this.isFetching) return
      this.isFetching = true
      // Defer, so that the other requests from this event loop iteration are queued first.
      setImmediate(() => void this.fetchRequestedBlocks())
    } else if (kind === MESSAGE.cancel) {
      const block = this.requests.find(
        (request) => request.piece === piece && request.begin === begin && !request.canceled,
      )
      if (block !== undefined) block.canceled = true
    }
  }

  pause(): void {
    this.paused ??= Promise.withResolvers()
  }

  resume(): void {
    this.paused?.resolve()
    this.paused = null
  }

  close(): void {
    if (this.closed) return
    this.closed = true
    this.reader.close()
    this.resume()
    this.listener.onClose(this.failure?.message ?? 'closed')
    this.onEnded()
  }

  // The following methods fetch blocks from the HTTP server and deliver them to the torrent.

  private async fetchRequestedBlocks(): Promise<void> {
    while (this.requests.length > 0 && !this.closed) {
      const { piece, begin, length, canceled } = this.requests.shift()!
      const fetched =
        !canceled && this.failures.isAvailable(piece) && (await this.fetchBlock(piece, begin, length))
      while (this.paused !== null) await this.paused.promise
      if (fetched) this.deliver(this.pieceMessage.subarray(0, BLOCK_HEAD_BYTES + length))
      else this.deliverShortMessage(MESSAGE.reject, piece, begin, length)
    }
    this.isFetching = false
  }

  /** Assembles a block in `pieceMessage`. Resolves with false if that fails. */
  private async fetchBlock(piece: number, begin: number, length: number): Promise<boolean> {
    const { contents } = this.options
    encodeBlockHead(this.pieceMessage, 0, piece, begin, length)
    const block = this.pieceMessage.subarray(BLOCK_HEAD_BYTES).fill(0)
    for (const range of fileRangesOf(contents, piece * contents.pieceLengthBytes + begin, length))
      try {
        await this.reader.read(range, block)
        this.failures.recordDelivered(range.file, range.fromBytes + range.lengthBytes)
      } catch (error) {
        if (!this.closed) this.fail(range.file, error as FileError | ServerError)
        return false
      }
    this.receivedBytes += length
    return true
  }

  private fail(file: number, error: FileError | ServerError): void {
    if (error instanceof FileError) {
      this.failures.requestFailed(file, error.fromBytes, error.message, performance.now())
      return
    }
    this.failure = error
    this.close()
    // The file may be the cause, so the next session requests the other files first.
    this.failures.requestFailed(file, 0, null, performance.now())
  }

  private deliverShortMessage(kind: number, piece = 0, begin = 0, length = 0): void {
    const message = Buffer.alloc(MAX_SHORT_MESSAGE_BYTES)
    this.deliver(message.subarray(0, encodeShortMessage(message, 0, kind, piece, begin, length)))
  }

  private deliver(message: Buffer): void {
    if (!this.closed) this.listener.onData(message, 0, message.length)
  }
}
