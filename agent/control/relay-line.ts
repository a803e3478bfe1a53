// The connection that this agent keeps to a tracker cluster, so that its owner's pages reach it from
// anywhere: when the replica is gone, the next one is dialled at once. Refuses: more calls than a limit; to
// believe the replica anything but bytes on their way.

import {
  AGENT_PROTOCOL,
  BEAT_MS,
  decodeFrame,
  encodeFrame,
  FRAME,
  HOLD,
  PLATE_CHARACTERS,
} from '@skep/wire/agent-relay.ts'
import { CLOSE } from '@skep/wire/control-socket.ts'
import { answer, publicOf } from '@skep/wire/noise.ts'
import { GOOD_MS } from './pairing.ts'
import { type Calls, RelayedPage } from './relayed-page.ts'

/** Pages at once. */
const PAGES_MOST = 64
/** Between tries while nobody lets it in: doubled each time, milliseconds. */
const RETRY_LEAST_MS = 500
const RETRY_MOST_MS = 30_000
/** Without a beat for so long, the replica is gone. */
const SILENCE_MS = 2.5 * BEAT_MS

export type RelayOptions = {
  readonly calls: Calls
  /**
   * Replicas, or balancers before them, as `wss://HOST:PORT/relay`: made anew for each try, as they may be
   * signed.
   */
  readonly urls: readonly (() => string)[]
  /** For the log; a reason is told once until it changes. */
  readonly note: (reached: boolean, reason: string) => void
}

export class RelayLine {
  private readonly o: RelayOptions
  private socket: WebSocket | null = null
  private readonly pages = new Map<number, RelayedPage>()
  /** Of the code by which it can be paired now. */
  private plate = ''
  private offering: NodeJS.Timeout | undefined
  private next = 0
  private retryMs = 0
  private timer: NodeJS.Timeout | undefined
  private reached = false
  private ended = false

  constructor(options: RelayOptions) {
    this.o = options
    this.dial()
  }

  /** Whoever knows this code may call by it from now on. */
  offer(code: string): void {
    this.plate = code.slice(0, PLATE_CHARACTERS)
    this.tellPlate()
    // An old one would be taken for that of another agent.
    clearTimeout(this.offering)
    this.offering = setTimeout(() => {
      this.plate = ''
      this.tellPlate()
    }, GOOD_MS).unref()
  }

  private tellPlate(): void {
    if (this.reached) this.say(FRAME.plate, 0, new TextEncoder().encode(this.plate))
  }

  private say(kind: number, channel: number, body: Uint8Array): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(encodeFrame(kind, channel, body))
  }

  private dial(): void {
    const { urls, calls } = this.o
    const socket = new WebSocket(urls[this.next++ % urls.length]!(), AGENT_PROTOCOL)
    this.socket = socket
    socket.binaryType = 'arraybuffer'
    this.listen(socket)
    socket.onopen = () => socket.send(Uint8Array.from(publicOf(calls.secret)))
    let proven = false
    socket.onmessage = ({ data }) => {
      if (socket !== this.socket || typeof data === 'string') return
      this.listen(socket)
      const bytes = new Uint8Array(data as ArrayBuffer)
      if (proven) return this.hear(bytes)
      const proof = answer(calls.secret, HOLD, bytes)
      if (proof === null) return socket.close()
      proven = true
      socket.send(Uint8Array.from(proof.message))
    }
    socket.onclose = ({ code, reason }) => this.lost(socket, code, reason)
    // What it says is no more than that it failed; the end comes, too.
    socket.onerror = () => {}
  }

  /** Silence is counted from now on. */
  private listen(socket: WebSocket): void {
    clearTimeout(this.timer)
    this.timer = setTimeout(() => {
      this.lost(socket, 0, 'the relay timed out')
      socket.close()
    }, SILENCE_MS)
  }

  private hear(bytes: Uint8Array): void {
    const frame = decodeFrame(bytes)
    if (frame === null) return
    const { kind, channel, body } = frame
    if (kind === FRAME.beat && !this.reached) {
      this.reached = true
      this.retryMs = 0
      this.o.note(true, '')
      this.tellPlate()
    }
    const page = this.pages.get(channel)
    if (kind === FRAME.open && page === undefined && this.pages.size < PAGES_MOST) this.open(channel, body)
    else page?.take(kind, body)
    if (kind === FRAME.end) this.pages.delete(channel)
  }

  private open(channel: number, first: Uint8Array): void {
    const say = (kind: number, body: Uint8Array): void => {
      this.say(kind, channel, body)
      if (kind === FRAME.end) this.pages.delete(channel)
    }
    const page = new RelayedPage(first, this.o.calls, say)
    if (!page.isOver) this.pages.set(channel, page)
  }

  private lost(socket: WebSocket, code: number, reason: string): void {
    if (socket !== this.socket || this.ended) return
    this.socket = null
    clearTimeout(this.timer)
    clearTimeout(this.offering)
    for (const page of this.pages.values()) page.gone()
    this.pages.clear()
    // The next one at once; then slower while nobody is there, or lets it in.
    const wait = code === CLOSE.unauthorized ? RETRY_MOST_MS : this.retryMs
    this.retryMs = Math.min(Math.max(this.retryMs * 2, RETRY_LEAST_MS), RETRY_MOST_MS)
    this.reached = false
    this.o.note(false, reason || 'the relay is unreachable')
    this.timer = setTimeout(() => this.dial(), wait * (0.75 + Math.random() / 2))
  }

  stop(): void {
    this.ended = true
    clearTimeout(this.timer)
    for (const page of this.pages.values()) page.gone()
    this.socket?.close()
  }
}
