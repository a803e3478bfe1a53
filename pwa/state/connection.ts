// The WebSocket connection to an agent. The age of the last message decides whether it is open, because
// a network can drop packets without closing anything. Pending commands are kept by the outbox (outbox.ts).

import type { CommandInput, MessageFromAgent } from '@skep/wire/agent/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'

export type LinkState = 'connecting' | 'open' | 'closed' | 'refused'

export type LinkHandlers = {
  readonly onMessage: (message: MessageFromAgent) => void
  readonly onStateChange: (state: LinkState) => void
}

const TICK_MS = 1000
/** The agent sends a heartbeat every two seconds, so this allows for several retransmissions. */
const MAX_SILENCE_MS = 6500
const PING_INTERVAL_TICKS = 4
/** Not counted in ticks, because a hidden tab may get only one tick per minute. */
const HIDDEN_RETRY_INTERVAL_MS = 15_000
/** Attempts overlap, because after many failures Chromium delays each one by up to five seconds. */
const MAX_ATTEMPTS = 3
/**
 * Browsers run one handshake per server at a time. It is abandoned after this long, because TCP waits ever
 * longer between its retries.
 */
const HANDSHAKE_TIMEOUT_TICKS = 6
/** A handshake gets this long once the agent has responded over HTTP, which shows that it is only slow. */
const SLOW_HANDSHAKE_TIMEOUT_TICKS = 30
/** Long, because an aborted request can hold one of the browser's six connections for two minutes. */
const PROBE_TIMEOUT_MS = 60_000
/**
 * A proxy may block the probe. So a socket is still tried whenever the outage has become this many times as
 * long, which is too rare for Firefox's delay to grow.
 */
const TRIAL_BACKOFF_FACTOR = 4
/** Command ID for pings, outside the range of real commands. */
const PING_ID = Number.MAX_SAFE_INTEGER

export class AgentLink {
  /** Unix time of the last message, or else of the first attempt. */
  lastMessageAtMs = Date.now()
  private readonly url: string
  private readonly createSocket: () => WebSocket
  private readonly handlers: LinkHandlers
  private readonly timer = setInterval(() => this.tick(), TICK_MS)
  private state: LinkState = 'connecting'
  /** A silent socket is kept until another one works, because it may only be slow. */
  private socket: WebSocket | null = null
  /** The sockets that have not received a message yet, oldest first. */
  private attempts: WebSocket[] = []
  private ticks = 0
  private handshakeTicksLeft = HANDSHAKE_TIMEOUT_TICKS
  private lastDialAtMs = 0
  private lastProbeAtMs = 0
  private isProbing = false
  /** Unix time at which a socket has failed, or null if the agent has responded since. */
  private failedAtMs: number | null = null

  constructor(url: string, token: string, handlers: LinkHandlers) {
    this.url = url
    this.createSocket = () =>
      new WebSocket(`${url.replace('http', 'ws')}${CONTROL_PATH}`, [PROTOCOL, tokenSubprotocol(token)])
    this.handlers = handlers
    this.setState('connecting')
    this.dial()
  }

  /** Sends a command if a socket is open. */
  send(command: CommandInput): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(JSON.stringify(command))
  }

  end(): void {
    clearInterval(this.timer)
    this.keepOnly(null)
  }

  private tick(): void {
    this.ticks++
    if (this.state !== 'closed' && Date.now() - this.lastMessageAtMs > MAX_SILENCE_MS) this.setState('closed')
    if (this.state === 'open') {
      // The agent must hear from the web UI even while its own ping waits behind a long message.
      if (this.ticks % PING_INTERVAL_TICKS === 0 && this.socket!.bufferedAmount === 0) this.ping()
      return
    }
    if (this.attempts.length > 0 && --this.handshakeTicksLeft === 0) {
      this.abandon(this.attempts[0]!)
      void this.probe()
    }
    const isDue = (lastAtMs: number) => !document.hidden || Date.now() - lastAtMs >= HIDDEN_RETRY_INTERVAL_MS
    if (this.waitsForHttp()) {
      if (isDue(this.lastProbeAtMs)) void this.probe()
    } else if (isDue(this.lastDialAtMs) && this.attempts.length < MAX_ATTEMPTS) this.dial()
  }

  /**
   * True if the next socket must wait until the agent responds over HTTP. Firefox delays a socket after each
   * one that has failed, by up to a minute. Sockets that are abandoned in a silent network do not count.
   */
  private waitsForHttp(): boolean {
    const { failedAtMs, lastMessageAtMs, lastDialAtMs, lastProbeAtMs } = this
    if (failedAtMs === null) return false
    const nowMs = Date.now()
    const isSilent = this.isProbing && nowMs - Math.max(lastProbeAtMs, failedAtMs) > MAX_SILENCE_MS
    return !isSilent && nowMs - lastMessageAtMs < TRIAL_BACKOFF_FACTOR * (lastDialAtMs - lastMessageAtMs)
  }

  private dial(): void {
    const socket = this.createSocket()
    const decoder = new TextDecoder()
    let parts = ''
    this.lastDialAtMs = Date.now()
    this.attempts.push(socket)
    socket.binaryType = 'arraybuffer'
    socket.onmessage = ({ data }) => {
      this.lastMessageAtMs = Date.now()
      if (this.state !== 'open') {
        this.failedAtMs = null
        this.keepOnly(socket)
        this.ping()
        this.setState('open')
      }
      if (typeof data !== 'string') {
        parts += decoder.decode(data, { stream: true })
        return
      }
      const message = JSON.parse(parts + data) as MessageFromAgent
      parts = ''
      // The reply to a ping counts as a heartbeat.
      this.handlers.onMessage(
        message.kind === 'reply' && message.id === PING_ID ? { kind: 'heartbeat' } : message,
      )
    }
    socket.onclose = ({ code }) => {
      this.failedAtMs = Date.now()
      this.abandon(socket)
      if (code === CLOSE.unauthorized) this.end()
      this.setState(code === CLOSE.unauthorized ? 'refused' : 'closed')
    }
  }

  /**
   * Finds out over HTTP whether the agent is up. That also tells a slow network from one that drops packets,
   * where a longer handshake timeout would delay the recovery.
   */
  private async probe(): Promise<void> {
    if (this.isProbing) return
    this.isProbing = true
    this.lastProbeAtMs = Date.now()
    const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS)
    const response = await fetch(`${this.url}/readyz`, { cache: 'no-store', signal }).catch(() => null)
    this.isProbing = false
    // A reverse proxy responds with a server error if it cannot reach the agent.
    if (!response || response.status >= 500) return
    this.failedAtMs = null
    if (this.attempts.length > 0) this.handshakeTicksLeft = SLOW_HANDSHAKE_TIMEOUT_TICKS
  }

  private ping(): void {
    this.send({ id: PING_ID, command: 'heartbeat' })
  }

  private setState(state: LinkState): void {
    this.state = state
    this.handlers.onStateChange(state)
  }

  private keepOnly(socket: WebSocket | null): void {
    for (const other of [this.socket, ...this.attempts]) if (other && other !== socket) this.abandon(other)
    this.socket = socket
    this.attempts = []
    this.handshakeTicksLeft = HANDSHAKE_TIMEOUT_TICKS
  }

  private abandon(socket: WebSocket): void {
    if (socket === this.attempts[0]) this.handshakeTicksLeft = HANDSHAKE_TIMEOUT_TICKS
    this.attempts = this.attempts.filter((other) => other !== socket)
    socket.onmessage = socket.onclose = null
    socket.close()
  }
}
