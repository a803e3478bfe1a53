// The WebSocket to an agent: opens it, opens it again, and notices when it is silent without being closed, as
// mobile networks do it. Refuses: to keep commands; what has no answer yet is the outbox's (commands.ts).

import type { CommandInput, FromAgent } from '@skep/wire/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenProtocol } from '@skep/wire/control-socket.ts'

export type LinkState = 'connecting' | 'open' | 'closed' | 'refused'

export type LinkEnds = {
  readonly heard: (message: FromAgent) => void
  readonly changed: (state: LinkState) => void
}

/** As much of a WebSocket as is needed here. */
export type Socket = {
  /** Either number changes while a long message is in transit. */
  readonly bufferedAmount?: number
  readonly recordsReceived?: number
  readonly readyState: number
  onmessage: ((message: { readonly data: unknown }) => void) | null
  onclose: ((end: { readonly code: number; readonly reason: string }) => void) | null
  send(text: string): void
  close(): void
}

/** Of the agent from which this page came. */
export function dialHome(token: string): Socket {
  const url = new URL(CONTROL_PATH, location.href)
  url.protocol = location.protocol === 'https:' ? 'wss:' : 'ws:'
  return new WebSocket(url, [PROTOCOL, tokenProtocol(token)]) as Socket
}

/** Between two tries, milliseconds: doubled each time. */
const RETRY_LEAST_MS = 500
const RETRY_MOST_MS = 15_000
/** After so long without a word the agent is asked for one, and then has as long to answer. Milliseconds. */
const SILENCE_MS = 12_000
/** Ids of questions that only prove that somebody is there: beyond those of commands. */
const KNOCK = Number.MAX_SAFE_INTEGER

export class Link {
  private readonly dial: () => Socket
  private readonly ends: LinkEnds
  private socket: Socket | null = null
  private timer = 0
  private retryMs = RETRY_LEAST_MS
  private knocked = false
  private lastProgress: number | undefined
  private ended = false

  constructor(dial: () => Socket, ends: LinkEnds) {
    this.dial = dial
    this.ends = ends
    addEventListener('online', this.hurry)
    document.addEventListener('visibilitychange', this.hurry)
    this.open()
  }

  /** False: nobody hears it now. */
  send(command: CommandInput): boolean {
    if (this.socket?.readyState !== WebSocket.OPEN) return false
    this.socket.send(JSON.stringify(command))
    return true
  }

  end(): void {
    this.ended = true
    clearTimeout(this.timer)
    removeEventListener('online', this.hurry)
    document.removeEventListener('visibilitychange', this.hurry)
    this.drop()
  }

  private open(): void {
    this.ends.changed('connecting')
    const socket = this.dial()
    this.socket = socket
    this.listen()
    socket.onmessage = ({ data }) => {
      if (socket !== this.socket) return
      this.listen()
      const message = JSON.parse(data as string) as FromAgent
      if (message.kind === 'welcome') {
        this.retryMs = RETRY_LEAST_MS
        this.ends.changed('open')
      }
      if (message.kind !== 'reply' || message.id !== KNOCK) this.ends.heard(message)
    }
    socket.onclose = ({ code }) => {
      if (socket !== this.socket) return
      this.socket = null
      clearTimeout(this.timer)
      if (code === CLOSE.unauthorized) return this.ends.changed('refused')
      this.ends.changed('closed')
      this.timer = window.setTimeout(() => this.open(), this.retryMs * (0.75 + Math.random() / 2))
      this.retryMs = Math.min(this.retryMs * 2, RETRY_MOST_MS)
    }
  }

  /** Something was heard: silence is counted from now on. */
  private listen(): void {
    this.knocked = false
    clearTimeout(this.timer)
    this.timer = window.setTimeout(() => this.silent(), SILENCE_MS)
  }

  private progress(): number | undefined {
    return this.socket?.recordsReceived ?? this.socket?.bufferedAmount
  }

  private silent(): void {
    // A large .torrent file can take minutes, and a reconnect would start it over.
    if (this.knocked && this.progress() !== this.lastProgress) {
      this.listen()
      return
    }
    if (!this.knocked && this.send({ id: KNOCK, command: 'settings' })) {
      this.knocked = true
      this.lastProgress = this.progress()
      this.timer = window.setTimeout(() => this.silent(), SILENCE_MS)
      return
    }
    this.drop()
    if (!this.ended) this.open()
  }

  private drop(): void {
    const { socket } = this
    this.socket = null
    socket?.close()
  }

  /** The network is back, or somebody looks: nobody wants to see the rest of a pause. */
  private readonly hurry = (): void => {
    if (document.visibilityState === 'hidden' || this.ended) return
    this.retryMs = RETRY_LEAST_MS
    if (this.socket === null) {
      clearTimeout(this.timer)
      this.open()
    } else if (this.socket.readyState === WebSocket.OPEN && !this.knocked) this.silent()
  }
}
