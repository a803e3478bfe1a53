// WebSocket server (RFC 6455) for the sockets that the HTTP front end hands over. It completes the handshake
// and enforces per-client limits on message rate, unread output and idle time. Messages share the port's
// per-iteration work budget with other requests. Compression is disabled, because it costs a window of memory
// per client. A client is checked only when one of its timeouts is due, so an idle one costs only its pings.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { type WebSocket, WebSocketServer } from 'ws'
import { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import type { ClientIpAddress } from '../../../swarm/peers/browser-detail.ts'
import { DueQueue } from '../../../threads/due-queue.ts'
import { fitsBufferLimit } from '../../http/scheduling.ts'
import type { WebSocketWorkBudget } from '../../http/websocket-upgrade.ts'
import { type Client, peerCountOf } from '../peers/registry.ts'
import type { WebCounts } from './counters.ts'

/**
 * Maximum number of outgoing bytes that are buffered for a client that is not reading. Further messages to it
 * are dropped.
 */
const MAX_UNSENT_BYTES_PER_CLIENT = 128 * 1024
/** Maximum number of outgoing bytes that are buffered for all clients together. */
const MAX_TOTAL_UNSENT_BYTES = 64 * 1024 * 1024
/** A client that reads nothing for this long is disconnected, in milliseconds. */
const SLOW_READER_TIMEOUT_MS = 30_000
/**
 * A client that has been silent for this long gets a ping, and is disconnected if it stays silent for as long
 * again. In milliseconds.
 */
const PING_INTERVAL_MS = 30_000
/**
 * A longer gap between two calls of `runPeriodicChecks` means that this process has stalled, in milliseconds.
 * It is well above the time that it takes to ping all clients.
 */
const MIN_STALL_MS = 1500
/** Idle timeout for a client that has never had a torrent, in milliseconds. */
const UNUSED_TIMEOUT_MS = 60_000
/** The same for one whose torrents have ended. It may return after they have expired, as after a pause. */
const IDLE_TIMEOUT_MS = 360_000
/**
 * Maximum number of messages that a client may send between two calls of `runPeriodicChecks`. At the limit,
 * reading from it pauses until the next call.
 */
const MAX_CLIENT_MESSAGES_PER_TICK = 64
/**
 * Maximum number of bytes of incomplete and unprocessed messages over all clients. Above it, clients with
 * more than an equal share are disconnected.
 */
const MAX_TOTAL_QUEUED_INPUT_BYTES = 64 * 1024 * 1024
/** Estimated memory overhead per queued message, in bytes. */
const MESSAGE_OVERHEAD_BYTES = 128
/** How long clients have to close their side at shutdown, in milliseconds. */
const CLOSE_TIMEOUT_MS = 1000
/** Close code 1001, Going Away (RFC 6455, section 7.4.1). */
const GOING_AWAY = 1001

/**
 * Returns the options of `ws` that limit a message's size, its frames and its TCP segments. Each frame or
 * segment takes about 300 bytes of memory, however little data it has. Full segments have at least 536 bytes.
 */
function messageLimits(maxBytes: number) {
  return {
    maxPayload: maxBytes,
    maxFragments: 16,
    maxBufferedChunks: 16 + Math.ceil(maxBytes / 536),
  }
}

export type Handshake = {
  readonly method: string
  readonly path: string
  /** The passkey from the URL, or null if there is none. */
  readonly passkey: string | null
  /** Header fields, with lowercase names. */
  readonly headerFields: readonly (readonly [string, string])[]
}

export type WebSocketsOptions = {
  readonly counts: WebCounts
  /** Maximum message size in bytes. */
  readonly maxMessageBytes: number
  readonly now: () => number
  /** `arrivedAtMs` is earlier than `nowMs` if the message may have waited in a buffer. */
  readonly onMessage: (client: Client, text: string, nowMs: number, arrivedAtMs: number) => void
  readonly onClientClosed: (client: Client) => void
}

/** What all WebSocket clients share. */
class ClientGroup {
  readonly clients = new Set<WebSocketClient>()
  /** The clients that have reached their message rate since the last periodic check. */
  readonly throttledClients = new Set<WebSocketClient>()
  readonly dueChecks = new DueQueue<WebSocketClient>()
  /** Bytes of output and of unprocessed input that are buffered for all clients together. */
  unsentOutputBytes = 0
  queuedInputBytes = 0
  lastCheckedMs = 0
  checkCount = 0

  /** Tells all clients if this process has stalled. */
  detectStall(nowMs: number): void {
    const stalledAtMs = this.lastCheckedMs
    if (nowMs - stalledAtMs <= MIN_STALL_MS) return
    this.lastCheckedMs = nowMs
    for (const client of this.clients) client.onStall(stalledAtMs, nowMs)
  }
}

export class WebSockets {
  private readonly options: WebSocketsOptions
  private readonly server: WebSocketServer
  private readonly group = new ClientGroup()
  private readonly clients = this.group.clients
  private stopping = false

  constructor(options: WebSocketsOptions) {
    this.options = options
    this.server = new WebSocketServer({
      noServer: true,
      clientTracking: false,
      perMessageDeflate: false,
      // Emit at most one message per client and event loop iteration. The rest stays unparsed in the buffer.
      allowSynchronousEvents: false,
      ...messageLimits(options.maxMessageBytes),
    })
  }

  get size(): number {
    return this.clients.size
  }

  /** Completes the WebSocket handshake. `rest` holds the bytes read after the request. */
  upgrade(
    socket: Duplex,
    { method, path, passkey, headerFields }: Handshake,
    rest: Buffer,
    share: WebSocketWorkBudget,
  ): void {
    const headers: Record<string, string> = {}
    for (const [name, value] of headerFields)
      headers[name] = headers[name] === undefined ? value : `${headers[name]}, ${value}`
    const request = { method, url: path, headers } as unknown as IncomingMessage
    if (this.stopping) socket.destroy()
    else
      this.server.handleUpgrade(request, socket, rest, (webSocket) =>
        this.onOpen(webSocket, socket, passkey, share),
      )
  }

  private onOpen(
    webSocket: WebSocket,
    socket: Duplex,
    passkey: string | null,
    share: WebSocketWorkBudget,
  ): void {
    const { counts, now } = this.options
    counts.sockets++
    // A stall before the handshake has delayed no message of this client.
    this.group.detectStall(now())
    const client = new WebSocketClient(webSocket, this.options, share, this.group, now())
    if (passkey !== null) {
      client.passkey = passkey
      client.credential = new PresentedCredential()
      client.credential.parsePasskeyText(passkey, 0, passkey.length)
    }
    this.clients.add(client)
    // `ws` does not report how much it has buffered. This listener must run before that of `ws`.
    socket.prependListener('data', (chunk: Buffer) => client.onBytesReceived(chunk.length))
    webSocket.once('close', () => {
      this.clients.delete(client)
      client.onClosed()
      this.options.onClientClosed(client)
    })
    // The HTTP server paused the socket before handing it over, so resume reading.
    webSocket.resume()
  }

  /** Sends pings, enforces timeouts and resets the message rate limits. Call several times per second. */
  runPeriodicChecks(nowMs: number): void {
    const { group } = this
    group.detectStall(nowMs)
    group.lastCheckedMs = nowMs
    // Checking on arrival instead would close a client whose message merely comes in two segments.
    if (group.queuedInputBytes > MAX_TOTAL_QUEUED_INPUT_BYTES)
      for (const client of this.clients) client.enforceInputLimit()
    group.checkCount++
    for (const client of group.throttledClients) client.endThrottling()
    for (const client of group.dueChecks.takeDue(nowMs)) client.checkTimeouts(nowMs)
  }

  /**
   * Closes all clients with Going Away and the reason. Resolves when they have closed or the grace period is
   * over.
   */
  async stop(reason: string): Promise<void> {
    this.stopping = true
    for (const client of this.clients) client.close(GOING_AWAY, reason)
    const until = this.options.now() + CLOSE_TIMEOUT_MS
    while (this.clients.size > 0 && this.options.now() < until)
      await new Promise((done) => setTimeout(done, 10))
    for (const client of this.clients) client.terminate()
  }
}

/** The credential shared by all clients without a passkey. */
const NO_PASSKEY = new PresentedCredential()

class WebSocketClient implements Client {
  isClosed = false
  credential = NO_PASSKEY
  passkey: string | null = null
  remotePeerCount = 0
  readonly announcedPeers: Client['announcedPeers'] = new Map()
  private readonly webSocket: WebSocket
  private readonly options: WebSocketsOptions
  readonly from: ClientIpAddress
  private readonly workBudget: WebSocketWorkBudget
  private readonly group: ClientGroup
  /** Received messages that wait until the client's address has work budget again. */
  private queuedInputMessages: { readonly data: Buffer; readonly arrivedAtMs: number }[] = []
  /** Bytes of those messages, and of received data that is not a complete message yet. */
  private queuedInputBytes = 0
  /**
   * Bytes of the pings and pongs since the last message. They count as input until the next message, because
   * a fragment keeps the whole buffer in which it arrived.
   */
  private controlFrameBytes = 0
  /**
   * Start of a stall of this process whose buffered messages are still being read, or Infinity. They end with
   * the pong that carries `stallPingPayload`.
   */
  private stalledAtMs = Number.POSITIVE_INFINITY
  private stallPingPayload = ''
  /** Number of outgoing bytes that are still buffered for the client. */
  private unsentBytes = 0
  private lastSendProgressMs = 0
  /** When the last message or pong arrived. */
  private lastReceivedMs: number
  /** When the last message arrived. Pongs do not count, because browsers send them automatically. */
  private lastMessageMs: number
  private lastPingMs = Number.NEGATIVE_INFINITY
  /** The number of messages since the periodic check with the number `countedSinceCheck`. */
  private messageCount = 0
  private countedSinceCheck = 0
  private hasHadTorrent = false
  /** Total number of bytes sent to the client. */
  private totalSentBytes = 0
  private isReadingPaused = false
  private isTerminating = false

  constructor(
    webSocket: WebSocket,
    options: WebSocketsOptions,
    share: WebSocketWorkBudget,
    group: ClientGroup,
    nowMs: number,
  ) {
    this.webSocket = webSocket
    this.options = options
    this.from = share.clientAddress
    this.workBudget = share
    this.group = group
    this.lastReceivedMs = this.lastMessageMs = nowMs
    group.dueChecks.add(this, nowMs + PING_INTERVAL_MS)
    webSocket.on('message', (data) => this.onMessage(data as Buffer))
    webSocket.on('ping', (payload) => (this.controlFrameBytes += frameBytesOf(payload)))
    webSocket.on('pong', (payload) => {
      this.controlFrameBytes += frameBytesOf(payload)
      if (payload.toString() === this.stallPingPayload) this.stalledAtMs = Number.POSITIVE_INFINITY
      this.lastReceivedMs = options.now()
    })
    webSocket.on('error', () => {
      options.counts.closedProtocolError++
    })
  }

  onBytesReceived(bytes: number): void {
    this.countQueuedInput(bytes)
  }

  private onMessage(data: Buffer): void {
    if (this.isTerminating) return
    this.lastReceivedMs = this.lastMessageMs = this.options.now()
    this.group.detectStall(this.lastReceivedMs)
    this.countMessage()
    // A client that sends messages but no pongs must not stay marked after a stall.
    if (this.lastReceivedMs - this.lastPingMs > PING_INTERVAL_MS) this.stalledAtMs = Number.POSITIVE_INFINITY
    const arrivedAtMs = Math.min(this.lastReceivedMs, this.stalledAtMs)
    this.countQueuedInput(-frameBytesOf(data) - this.controlFrameBytes)
    this.controlFrameBytes = 0
    if (this.queuedInputMessages.length === 0 && this.workBudget.hasBudgetLeft())
      this.processMessage(data, arrivedAtMs)
    else {
      this.countQueuedInput(estimatedQueuedBytes(data))
      if (this.queuedInputMessages.push({ data, arrivedAtMs }) > 1) this.enforceInputLimit()
      else this.workBudget.deferToNextIteration(this)
    }
    this.pauseOrResumeReading()
  }

  private countMessage(): void {
    const { group } = this
    if (this.countedSinceCheck !== group.checkCount) this.messageCount = 0
    this.countedSinceCheck = group.checkCount
    if (++this.messageCount === MAX_CLIENT_MESSAGES_PER_TICK) group.throttledClients.add(this)
  }

  enforceInputLimit(): void {
    const { queuedInputBytes, clients } = this.group
    if (fitsBufferLimit(this.queuedInputBytes, queuedInputBytes, MAX_TOTAL_QUEUED_INPUT_BYTES, clients.size))
      return
    this.options.counts.closedProtocolError++
    this.terminate()
  }

  private countQueuedInput(bytes: number): void {
    if (this.isClosed || this.isTerminating) return
    this.queuedInputBytes += bytes
    this.group.queuedInputBytes += bytes
  }

  /** Sends a ping after a stall of this process. The client's pong follows all messages from the stall. */
  onStall(stalledAtMs: number, nowMs: number): void {
    this.stalledAtMs = Math.min(this.stalledAtMs, stalledAtMs)
    this.lastPingMs = nowMs
    this.stallPingPayload = String(Math.round(nowMs))
    this.webSocket.ping(this.stallPingPayload)
  }

  /** Processes as many queued messages as the budget allows. */
  runTimeSlice(): void {
    const { queuedInputMessages, workBudget } = this
    let processed = 0
    while (processed < queuedInputMessages.length && !this.isClosed && workBudget.hasBudgetLeft()) {
      const { data, arrivedAtMs } = queuedInputMessages[processed++]!
      this.countQueuedInput(-estimatedQueuedBytes(data))
      this.processMessage(data, arrivedAtMs)
    }
    this.queuedInputMessages = this.isClosed ? [] : queuedInputMessages.slice(processed)
    if (this.queuedInputMessages.length > 0) workBudget.deferToNextIteration(this)
    this.pauseOrResumeReading()
  }

  /** Binary messages are treated as text, because some clients send text that way. */
  private processMessage(data: Buffer, arrivedAtMs: number): void {
    const { options } = this
    const text = data.toString('utf8')
    const before = this.totalSentBytes
    options.onMessage(this, text, options.now(), arrivedAtMs)
    this.workBudget.chargeForMessage(text.length, this.totalSentBytes - before)
    this.hasHadTorrent ||= this.hasTorrent
  }

  private get hasTorrent(): boolean {
    return peerCountOf(this) > 0
  }

  /**
   * Pauses reading while the client is over its message rate or has queued messages, and resumes it
   * otherwise.
   */
  private pauseOrResumeReading(): void {
    const pause = this.messageCount >= MAX_CLIENT_MESSAGES_PER_TICK || this.queuedInputMessages.length > 0
    if (pause === this.isReadingPaused) return
    this.isReadingPaused = pause
    if (pause) {
      this.options.counts.paused++
      this.webSocket.pause()
    } else this.webSocket.resume()
  }

  send(text: string): boolean {
    if (this.isClosed || this.isTerminating || this.unsentBytes > MAX_UNSENT_BYTES_PER_CLIENT) return false
    const { unsentOutputBytes, clients } = this.group
    if (!fitsBufferLimit(this.unsentBytes, unsentOutputBytes, MAX_TOTAL_UNSENT_BYTES, clients.size)) {
      this.closeSlowReader()
      return false
    }
    const bytes = text.length
    if (this.unsentBytes === 0) this.lastSendProgressMs = this.options.now()
    this.unsentBytes += bytes
    this.group.unsentOutputBytes += bytes
    this.totalSentBytes += bytes
    this.webSocket.send(text, () => {
      if (this.isClosed) return
      this.unsentBytes -= bytes
      this.group.unsentOutputBytes -= bytes
      this.lastSendProgressMs = this.options.now()
    })
    return true
  }

  endThrottling(): void {
    this.group.throttledClients.delete(this)
    this.messageCount = 0
    this.pauseOrResumeReading()
  }

  /** Sends a ping or closes the connection if it is time to, and schedules the next check. */
  checkTimeouts(nowMs: number): void {
    if (this.isTerminating) return
    if (this.unsentBytes > 0 && nowMs - this.lastSendProgressMs >= SLOW_READER_TIMEOUT_MS)
      return void this.closeSlowReader()
    const idleTimeoutMs = this.hasHadTorrent ? IDLE_TIMEOUT_MS : UNUSED_TIMEOUT_MS
    const isPingDue = nowMs - Math.max(this.lastReceivedMs, this.lastPingMs) >= PING_INTERVAL_MS
    const hasMissedPing = isPingDue && this.lastReceivedMs < this.lastPingMs
    if (hasMissedPing || (!this.hasTorrent && nowMs - this.lastMessageMs >= idleTimeoutMs)) {
      this.options.counts.closedIdle++
      return void this.terminate()
    }
    if (isPingDue) {
      this.lastPingMs = nowMs
      this.stalledAtMs = Number.POSITIVE_INFINITY
      this.webSocket.ping()
    }
    this.group.dueChecks.add(this, Math.max(this.lastReceivedMs, this.lastPingMs) + PING_INTERVAL_MS)
  }

  private closeSlowReader(): void {
    this.options.counts.closedSlowReader++
    this.terminate()
  }

  /** Releases the client's buffers after its socket has closed. */
  onClosed(): void {
    this.countQueuedInput(-this.queuedInputBytes)
    this.isClosed = true
    this.group.dueChecks.delete(this)
    this.group.unsentOutputBytes -= this.unsentBytes
    this.unsentBytes = 0
    this.queuedInputMessages = []
  }

  close(code: number, reason: string): void {
    this.webSocket.close(code, reason)
  }

  terminate(): void {
    // Release the input at once, so that the same round of checks closes no more clients than necessary.
    this.countQueuedInput(-this.queuedInputBytes)
    this.isTerminating = true
    this.webSocket.terminate()
  }
}

function estimatedQueuedBytes(message: Buffer): number {
  return message.length + MESSAGE_OVERHEAD_BYTES
}

/**
 * Returns the size of one masked frame with this payload (RFC 6455, section 5.2). The additional headers of a
 * fragmented message stay counted as input until the connection closes.
 */
function frameBytesOf({ length }: Buffer): number {
  return length + (length < 126 ? 6 : length < 65_536 ? 8 : 14)
}
