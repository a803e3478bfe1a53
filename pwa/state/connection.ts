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
const HIDDEN_DIAL_INTERVAL_MS = 15_000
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
  private isProbing = false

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
      if (!this.isProbing) void this.probe()
    }
    const isDue = !document.hidden || Date.now() - this.lastDialAtMs >= HIDDEN_DIAL_INTERVAL_MS
    if (isDue && this.attempts.length < MAX_ATTEMPTS) this.dial()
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
      // An agent of 0.7.0 sends no heartbeats, but replies to each ping.
      this.handlers.onMessage(
        message.kind === 'reply' && message.id === PING_ID ? { kind: 'heartbeat' } : message,
      )
    }
    socket.onclose = ({ code }) => {
      this.abandon(socket)
      if (code === CLOSE.unauthorized) this.end()
      this.setState(code === CLOSE.unauthorized ? 'refused' : 'closed')
    }
  }

  /** Tells a slow network from one that drops packets, where a longer timeout would delay the recovery. */
  private async probe(): Promise<void> {
    this.isProbing = true
    const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS)
    const response = await fetch(`${this.url}/readyz`, { mode: 'no-cors', cache: 'no-store', signal }).catch(
      () => null,
    )
    this.isProbing = false
    // A reverse proxy responds with 502 or 504 if it cannot reach the agent.
    if (response && response.status !== 502 && response.status !== 504 && this.state !== 'open')
      this.handshakeTicksLeft = SLOW_HANDSHAKE_TIMEOUT_TICKS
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
