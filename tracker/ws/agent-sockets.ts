// The connections of agents that dialled out to this cluster, and of pages that call them. Refuses: agents
// that the cluster does not let in, or that cannot prove their key; who is silent, says too much, or does not
// read.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import {
  AGENT_PROTOCOL,
  BEAT_MS,
  decodeFrame,
  encodeFrame,
  FRAME,
  HOLD,
  PAGE_PROTOCOL,
  RELAY_CLOSE,
  RELAYED_MOST_BYTES,
} from '@skep/wire/agent-relay.ts'
import { CLOSE, reasonOf } from '@skep/wire/control-socket.ts'
import { call, KEY_BYTES } from '@skep/wire/noise.ts'
import { type RawData, type WebSocket, WebSocketServer } from 'ws'
import { AgentCalls } from './agent-calls.ts'
import { type Callee, calledOf, type HeldAgent, Lines } from './agent-lines.ts'
import type { WebCounts } from './counters.ts'
import type { Handshake, Share } from './server.ts'

/** Of each sort, at this replica. */
const AGENTS_MOST = 1000
const PAGES_MOST = 1000
/**
 * Bytes that may wait for one of them to read. Both sides stop by themselves long before (wire/sealed.ts).
 */
const PAGE_UNREAD_BYTES = 512 * 1024
const AGENT_UNREAD_BYTES = 8 * 1024 * 1024
/** Whoever has not said who he is, or whom he wants, milliseconds. */
const SILENT_MS = 10_000
/** Codes of RFC 6455 that say: it failed; come again. */
const FAILED = 1011
const AGAIN = 1012
const NOTHING = new Uint8Array(0)

export type AgentSocketsOptions = {
  readonly counts: WebCounts
  readonly now: () => number
  /** '': it may stay; else why not. */
  readonly refusal: (request: Handshake) => string
  /** Of who was let in just now: is the ticket or key that he showed still good? */
  readonly standing: () => () => boolean
  /** Something for another replica. */
  readonly relay: (to: number, body: Uint8Array) => void
}

type Guest = {
  readonly webSocket: WebSocket
  readonly sinceMs: number
  answered: boolean
  stands: () => boolean
  /** It has said who it is, or whom it wants. */
  known: boolean
}

export class AgentSockets {
  private readonly o: AgentSocketsOptions
  private readonly server = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    allowSynchronousEvents: false,
    maxPayload: RELAYED_MOST_BYTES,
    handleProtocols: (protocols) => (protocols.has(AGENT_PROTOCOL) ? AGENT_PROTOCOL : PAGE_PROTOCOL),
  })
  private readonly lines = new Lines()
  readonly calls: AgentCalls
  private readonly guests = new Set<Guest>()
  private pages = 0
  private beatMs = 0

  constructor(options: AgentSocketsOptions) {
    this.o = options
    this.calls = new AgentCalls(this.lines, options.relay)
    this.server.on('wsClientError', (_error, socket) => socket.destroy())
  }

  get agentsNow(): number {
    return this.lines.size
  }

  /** Sockets, also of those who have not said yet who they are. */
  get size(): number {
    return this.guests.size
  }

  get pagesNow(): number {
    return this.pages
  }

  take(socket: Duplex, asked: Handshake, rest: Buffer, share: Share): void {
    const headers = Object.fromEntries(asked.fields)
    const request = { method: asked.method, url: asked.path, headers } as unknown as IncomingMessage
    this.server.handleUpgrade(request, socket, rest, (webSocket) => {
      const guest = { webSocket, sinceMs: this.o.now(), answered: true, known: false, stands: () => true }
      this.guests.add(guest)
      webSocket.on('error', () => webSocket.terminate())
      webSocket.on('pong', () => {
        guest.answered = true
      })
      webSocket.once('close', () => this.guests.delete(guest))
      if (webSocket.protocol === AGENT_PROTOCOL) this.agent(guest, asked, share)
      else this.page(guest, headers, share)
      // It was handed over paused.
      webSocket.resume()
    })
  }

  private agent(guest: Guest, asked: Handshake, share: Share): void {
    const { counts } = this.o
    const { webSocket } = guest
    const refusal = this.o.refusal(asked)
    if (refusal !== '' || this.lines.size >= AGENTS_MOST) {
      counts.agentsRefused++
      if (refusal === '') webSocket.close(CLOSE.busy, `${AGENTS_MOST} agents are connected here`)
      else close(webSocket, CLOSE.unauthorized, refusal)
      return
    }
    guest.stands = this.o.standing()
    const send = (frame: Uint8Array): void => this.send(webSocket, frame, AGENT_UNREAD_BYTES)
    let proof: { readonly key: Uint8Array; readonly finish: (answer: Uint8Array) => object | null } | null =
      null
    let held: HeldAgent | null = null
    this.listen(webSocket, share, (bytes) => {
      const frame = held === null ? null : decodeFrame(bytes)
      if (held !== null) {
        if (frame === null || !held.heard(frame)) webSocket.close(CLOSE.malformed, 'no frame of an agent')
      } else if (proof === null) {
        const called = bytes.length === KEY_BYTES ? calledBy(bytes) : null
        if (called === null) return webSocket.close(CLOSE.malformed, 'this is no key')
        proof = { key: bytes, finish: called.finish }
        send(called.message)
      } else if (proof.finish(bytes) === null) webSocket.close(CLOSE.malformed, 'this is not your key')
      else {
        counts.agents++
        guest.known = true
        held = this.lines.hold(proof.key, send, () => webSocket.terminate())
        send(encodeFrame(FRAME.beat, 0, NOTHING))
      }
    })
    webSocket.once('close', () => {
      if (held !== null) this.lines.leave(held)
    })
  }

  private page(guest: Guest, headers: Record<string, string>, share: Share): void {
    const { webSocket } = guest
    const { counts, now } = this.o
    const { origin, host } = headers
    if (origin !== undefined && URL.parse(origin)?.host !== host) {
      webSocket.close(CLOSE.unauthorized, 'pages of other origins may not call from here')
      return
    }
    if (this.pages >= PAGES_MOST) {
      webSocket.close(CLOSE.busy, `${PAGES_MOST} pages are connected here`)
      return
    }
    this.pages++
    const caller = {
      hear: (bytes: Uint8Array) => this.send(webSocket, bytes, PAGE_UNREAD_BYTES),
      ended: (code: number, reason: string) => {
        if (code === RELAY_CLOSE.nobody) counts.agentCallsLost++
        close(webSocket, code, reason)
      },
    }
    let callee: Callee | null = null
    this.listen(webSocket, share, (bytes) => {
      if (callee !== null) return callee.hear(bytes)
      const called = calledOf(bytes)
      if (called === null) return webSocket.close(CLOSE.malformed, 'whom do you mean?')
      guest.known = true
      counts.agentCalls++
      callee = this.lines.call(called.who, called.first, caller) ?? this.calls.call(bytes, caller, now())
    })
    webSocket.once('close', () => {
      this.pages--
      callee?.ended()
    })
  }

  /** Each address has its share of the port's turns; who has had his is not read until the next. */
  private listen(webSocket: WebSocket, share: Share, hear: (bytes: Uint8Array) => void): void {
    webSocket.on('message', (data: RawData, isBinary) => {
      if (webSocket.readyState !== webSocket.OPEN) return
      if (!isBinary) return webSocket.close(CLOSE.malformed, 'messages are bytes')
      const bytes = Uint8Array.from(data as Buffer)
      this.o.counts.agentBytes += bytes.length
      hear(bytes)
      share.use(bytes.length, bytes.length)
      if (share.room()) return
      webSocket.pause()
      share.later({ turn: () => webSocket.resume() })
    })
  }

  private send(webSocket: WebSocket, bytes: Uint8Array, mostBytes: number): void {
    if (webSocket.bufferedAmount > mostBytes) {
      this.o.counts.closedUnread++
      webSocket.terminate()
    } else webSocket.send(bytes)
  }

  /** Several times a second. */
  sweep(nowMs: number): void {
    this.calls.sweep(nowMs)
    if (nowMs - this.beatMs < BEAT_MS) return
    this.beatMs = nowMs
    for (const guest of this.guests) {
      const { webSocket, known, answered, sinceMs } = guest
      if (!answered || (!known && nowMs - sinceMs > SILENT_MS)) {
        this.o.counts.closedSilent++
        webSocket.terminate()
        continue
      }
      if (!guest.stands()) close(webSocket, CLOSE.unauthorized, 'its ticket or key was revoked')
      guest.answered = false
      webSocket.ping()
      if (known && webSocket.protocol === AGENT_PROTOCOL)
        this.send(webSocket, encodeFrame(FRAME.beat, 0, NOTHING), AGENT_UNREAD_BYTES)
    }
  }

  /** They go to another replica at once. */
  stop(reason: string): void {
    for (const { webSocket } of this.guests) close(webSocket, CLOSE.stopping, reason)
  }

  end(): void {
    for (const { webSocket } of this.guests) webSocket.terminate()
  }
}

/** What others said goes on only as a close frame may have it: `ws` throws at anything else. */
function close(webSocket: WebSocket, code: number, reason: string): void {
  const may = code === CLOSE.stopping || code === FAILED || code === AGAIN || (code >= 4000 && code < 5000)
  webSocket.close(may ? code : FAILED, Buffer.from(reasonOf(reason)))
}

/** Null: nobody can have that key. */
function calledBy(key: Uint8Array): ReturnType<typeof call> | null {
  try {
    return call(key, HOLD)
  } catch {
    return null
  }
}
