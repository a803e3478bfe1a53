// The WebSocket connection to an agent. It reconnects with backoff and detects connections that go silent
// without closing, as happens on mobile networks. Pending commands are kept by the outbox (outbox.ts).

import type { CommandInput, MessageFromAgent } from '@skep/wire/agent/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'

export type LinkState = 'connecting' | 'open' | 'closed' | 'refused'

export type LinkHandlers = {
  readonly onMessage: (message: MessageFromAgent) => void
  readonly onStateChange: (state: LinkState) => void
}

/** Initial reconnect delay in milliseconds. It doubles after each failure. */
const MIN_RETRY_MS = 500
const MAX_RETRY_MS = 15_000
/** After this many milliseconds of silence the agent is pinged, and it then has as long again to reply. */
const IDLE_TIMEOUT_MS = 12_000
/** Command ID for pings, outside the range of real commands. */
const PING_ID = Number.MAX_SAFE_INTEGER

export class AgentLink {
  private readonly dial: () => WebSocket
  private readonly handlers: LinkHandlers
  private socket: WebSocket | null = null
  private timer = 0
  private retryMs = MIN_RETRY_MS
  private isPingPending = false
  private lastBufferedAmount: number | undefined
  private isEnded = false

  constructor(url: string, token: string, handlers: LinkHandlers) {
    this.dial = () =>
      new WebSocket(`${url.replace('http', 'ws')}${CONTROL_PATH}`, [PROTOCOL, tokenSubprotocol(token)])
    this.handlers = handlers
    addEventListener('online', this.checkNow)
    document.addEventListener('visibilitychange', this.checkNow)
    this.open()
  }

  /** Sends a command. Returns false if the socket is not open. */
  send(command: CommandInput): boolean {
    if (this.socket?.readyState !== WebSocket.OPEN) return false
    this.socket.send(JSON.stringify(command))
    return true
  }

  end(): void {
    this.isEnded = true
    clearTimeout(this.timer)
    removeEventListener('online', this.checkNow)
    document.removeEventListener('visibilitychange', this.checkNow)
    this.dropSocket()
  }

  private open(): void {
    this.handlers.onStateChange('connecting')
    const socket = this.dial()
    this.socket = socket
    this.resetIdleTimer()
    socket.onmessage = ({ data }) => {
      if (socket !== this.socket) return
      this.resetIdleTimer()
      const message = JSON.parse(data as string) as MessageFromAgent
      if (message.kind === 'welcome') {
        this.retryMs = MIN_RETRY_MS
        this.handlers.onStateChange('open')
      }
      if (message.kind !== 'reply' || message.id !== PING_ID) this.handlers.onMessage(message)
    }
    socket.onclose = ({ code }) => {
      if (socket !== this.socket) return
      this.socket = null
      clearTimeout(this.timer)
      if (code === CLOSE.unauthorized) return this.handlers.onStateChange('refused')
      this.handlers.onStateChange('closed')
      this.timer = window.setTimeout(() => this.open(), this.retryMs * (0.75 + Math.random() / 2))
      this.retryMs = Math.min(this.retryMs * 2, MAX_RETRY_MS)
    }
  }

  /** Restarts the idle timer. */
  private resetIdleTimer(): void {
    this.isPingPending = false
    clearTimeout(this.timer)
    this.timer = window.setTimeout(() => this.onIdle(), IDLE_TIMEOUT_MS)
  }

  private onIdle(): void {
    // A large .torrent file can take minutes, and a reconnect would start it over.
    if (this.isPingPending && this.socket?.bufferedAmount !== this.lastBufferedAmount) {
      this.resetIdleTimer()
      return
    }
    if (!this.isPingPending && this.send({ id: PING_ID, command: 'settings' })) {
      this.isPingPending = true
      this.lastBufferedAmount = this.socket?.bufferedAmount
      this.timer = window.setTimeout(() => this.onIdle(), IDLE_TIMEOUT_MS)
      return
    }
    this.dropSocket()
    if (!this.isEnded) this.open()
  }

  private dropSocket(): void {
    const { socket } = this
    this.socket = null
    socket?.close()
  }

  /** Reconnects or pings immediately when the network returns or the tab becomes visible. */
  private readonly checkNow = (): void => {
    if (document.visibilityState === 'hidden' || this.isEnded) return
    this.retryMs = MIN_RETRY_MS
    if (this.socket === null) {
      clearTimeout(this.timer)
      this.open()
    } else if (this.socket.readyState === WebSocket.OPEN && !this.isPingPending) this.onIdle()
  }
}
