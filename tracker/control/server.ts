// The control API's port: HTTP/1.1 and HTTP/2 without TLS on one port, told apart by their first bytes.
// Connections that have not shown the token are few and short-lived (strangers.ts), so that whoever has it
// always finds room; those that have shown it have places of their own. Refuses: whoever has no token
// (guard.ts) or one whose role does not allow the call (roles.ts), large bodies, requests that do not end,
// and connections that a token opened that counts no more. The one door to connect-node.

import { createServer as createHttp1, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createHttp2, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { type AddressInfo, createServer, isIP, type Socket } from 'node:net'
import { hostname } from 'node:os'
import { pipeline } from 'node:stream'
import { type ConnectRouter, createContextValues } from '@connectrpc/connect'
import { connectNodeAdapter } from '@connectrpc/connect-node'
import type { Certificate } from '@skep/cli/certificates.ts'
import { Securing, TLS_FIRST } from '@skep/cli/securing.ts'
import { RELAYED_HEADER } from '@skep/wire/relaying.ts'
import { KnownNetworks, Strangers } from '../replica/transport/strangers.ts'
import { monotonicMs } from '../threads/state.ts'
import { Sweeper } from '../threads/sweeper.ts'
import { ASKER, type Asker, type Audited, admitting, auditing } from './audit.ts'
import { judge, type Refusal } from './guard.ts'
import type { Shown, Tokens } from './tokens.ts'
import { WrongTokens } from './wrong-tokens.ts'

/** Before the token: from the connection to the last header, and how many there may be. */
const STRANGERS = { most: 64, mostOfNetwork: 32, forMs: 10_000 }
/** Open connections that have shown the token. */
const PROVEN_MOST = 64
/** Largest request: a list of 131,072 info_hashes is 3 MiB. */
const REQUEST_MOST_BYTES = 8 * 1024 * 1024
/**
 * From the last header of a request to its last byte; of a table that comes, between two looks whether it
 * does.
 */
const BODY_MS = 60_000
const TABLE = '/skep.cluster.v1.Cluster/RestoreSwarms'
const TICKET_METRICS_PATH = '/metrics/tickets'
/** Between two requests, the headers of the next one included. */
const IDLE_MS = 60_000
const LOOPBACK = /^(::ffff:)?127\.|^::1$/
/** Between two looks whether the tokens that opened connections still count. */
const TOKENS_MS = 100

export type ControlServerOptions = {
  readonly controlHost: string
  readonly controlPort: number
  /** Asked at each request: tokens are revoked, and keys replaced, while this runs. */
  readonly tokens: Pick<Tokens, 'shown' | 'counts'>
  /** Told of each change that somebody asked for. */
  readonly audit: (audited: Audited) => void
  /** Names under which others reach it, beside that of the machine. */
  readonly names?: readonly string[]
  readonly routes: (router: ConnectRouter) => void
  /**
   * Spoken beside plain HTTP, or alone: `required` takes that from this machine only, where nobody else reads
   * it. Null: none is spoken.
   */
  readonly tls?: ControlTls | null
  /** Asked by GET /health, which needs no token. */
  readonly live: () => { readonly ok: boolean; readonly reason: string }
  /** Asked by GET /metrics/tickets, which any token opens. */
  readonly ticketMetrics?: () => AsyncIterable<string>
}

export type ControlTls = {
  readonly mode: 'optional' | 'required'
  readonly certificate: { readonly value: Certificate }
}

/** What the port counts since start, with what each means. */
export const CONTROL_COUNTERS = {
  strangersCrowded: 'Connections that had not shown the token and gave way to newer ones',
  strangersLate: 'Connections that did not show the token in time',
  wrongTokens: 'Requests with a wrong token',
  wrongTokensLimited: 'Those beyond what one address may show, answered later and by 429',
} as const

export type ControlCounts = Record<keyof typeof CONTROL_COUNTERS, number>

export const controlCounts = (): ControlCounts => ({
  strangersCrowded: 0,
  strangersLate: 0,
  wrongTokens: 0,
  wrongTokensLimited: 0,
})

export type ControlServer = {
  readonly port: number
  readonly counts: Readonly<ControlCounts>
  /** For people. */
  warnings(): string[]
  stop(): Promise<void>
}

type Request = IncomingMessage | Http2ServerRequest
type Response = ServerResponse | Http2ServerResponse

type Answer = {
  readonly status: number
  /** A text as it is, or JSON. */
  readonly body: object | string
  readonly headers?: Readonly<Record<string, string>>
  /** It is held back for so long, milliseconds. */
  readonly afterMs?: number
}

/** One connection. */
type Visitor = {
  readonly socket: Socket
  readonly address: string
  /** Those it has shown, by digest; none yet: a stranger. */
  readonly shown: Map<string, Shown>
  /** It speaks TLS. */
  secure: boolean
  requests: number
  idle: NodeJS.Timeout | undefined
}

/** Rejects with the error of `listen` (EADDRINUSE and others). */
export async function startControlServer(options: ControlServerOptions): Promise<ControlServer> {
  const entrance = new Entrance(options)
  const { server } = entrance
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject)
    server.listen(options.controlPort, options.controlHost, () => {
      server.off('error', reject)
      resolve()
    })
  })
  return {
    port: (server.address() as AddressInfo).port,
    counts: entrance.counts,
    warnings: () => entrance.wrong.warnings(),
    stop: () => entrance.stop(),
  }
}

class Entrance {
  readonly counts = controlCounts()
  readonly wrong = new WrongTokens(monotonicMs)
  readonly server = createServer((socket) => this.came(socket))
  private readonly options: ControlServerOptions
  private readonly names: readonly string[]
  private readonly securing: Securing | null
  private readonly calls: ReturnType<typeof connectNodeAdapter>
  private readonly visitors = new Map<object, Visitor>()
  /** Who asks, by request. */
  private readonly askers = new WeakMap<object, Asker>()
  private readonly proven = new Set<Visitor>()
  private readonly known = new KnownNetworks(PROVEN_MOST)
  private readonly strangers = new Strangers<Visitor>(
    STRANGERS,
    ({ socket }, why) => {
      this.counts[why === 'late' ? 'strangersLate' : 'strangersCrowded']++
      socket.destroy()
    },
    (network) => this.known.has(network),
  )
  private readonly http1 = createHttp1((request, response) =>
    this.asked(this.visitors.get(request.socket), request, response),
  )
  private readonly http2 = createHttp2({ settings: { maxConcurrentStreams: 64 } }, (request, response) =>
    this.asked(this.visitors.get(request.stream.session!), request, response),
  )
  private readonly looking = new Sweeper(TOKENS_MS, () => this.look())

  constructor(options: ControlServerOptions) {
    this.options = options
    this.securing = options.tls ? new Securing(options.tls.certificate) : null
    this.names = [hostname(), options.controlHost, ...(options.names ?? [])]
    this.calls = connectNodeAdapter({
      routes: options.routes,
      readMaxBytes: REQUEST_MOST_BYTES,
      grpcWeb: true,
      contextValues: (request) => createContextValues().set(ASKER, this.askers.get(request)!),
      // Before a body is read.
      requestGate: admitting(options.audit),
      interceptors: [auditing(options.audit)],
    })
  }

  stop(): Promise<void> {
    this.looking.stop()
    return new Promise((resolve) => {
      this.server.close(() => resolve())
      for (const { socket } of this.visitors.values()) socket.destroy()
    })
  }

  private came(socket: Socket): void {
    const address = socket.remoteAddress ?? ''
    const visitor: Visitor = {
      socket,
      address,
      secure: false,
      shown: new Map(),
      requests: 0,
      idle: undefined,
    }
    this.visitors.set(socket, visitor)
    socket.once('close', () => {
      clearTimeout(visitor.idle)
      this.strangers.left(visitor)
      this.proven.delete(visitor)
      this.visitors.delete(socket)
    })
    socket.on('error', () => socket.destroy())
    this.strangers.came(visitor, address)
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) return socket.destroy()
      if (this.securing === null || first[0] !== TLS_FIRST) this.hear(visitor, socket, first)
      else
        this.securing.accept(socket, first, (secured) => secured !== null && this.secured(visitor, secured))
    })
  }

  private secured(visitor: Visitor, socket: Socket): void {
    visitor.secure = true
    this.visitors.set(socket, visitor)
    socket.once('close', () => this.visitors.delete(socket))
    socket.on('error', () => socket.destroy())
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) socket.destroy()
      else this.hear(visitor, socket, first)
    })
  }

  /** Its first bytes, without TLS. */
  private hear(visitor: Visitor, socket: Socket, first: Buffer): void {
    // "PRI * HTTP/2.0" begins every HTTP/2 connection (RFC 9113, 3.4); no HTTP/1.1 method does.
    const is2 = first.subarray(0, 3).toString('latin1') === 'PRI'
    if (is2)
      this.http2.once('session', (session) => {
        this.visitors.set(session, visitor)
        session.once('close', () => this.visitors.delete(session))
      })
    const http = is2 ? this.http2 : this.http1
    socket.unshift(first)
    http.emit('connection', socket)
  }

  /** The headers of a request are there. */
  private asked(visitor: Visitor | undefined, request: Request, response: Response): void {
    if (visitor === undefined) {
      request.destroy()
      return
    }
    const said = this.judge(visitor, request)
    if (said !== null) {
      if (said.afterMs === undefined) this.answer(visitor, request, response, said)
      else setTimeout(() => this.answer(visitor, request, response, said), said.afterMs)
      return
    }
    this.follow(visitor, request, response)
    if (request.url === TICKET_METRICS_PATH && request.method === 'GET') {
      const headers = { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }
      ;(response as ServerResponse).writeHead(200, { ...headers, 'cache-control': 'no-store' })
      request.resume()
      // Who goes away in the middle has what it wanted.
      pipeline(this.options.ticketMetrics?.() ?? [], response as ServerResponse, () => undefined)
    } else this.calls(request as IncomingMessage, response as ServerResponse)
  }

  /** Null: it is let through to the calls. */
  private judge(visitor: Visitor, request: Request): Answer | null {
    if (this.options.tls?.mode === 'required' && !visitor.secure && !LOOPBACK.test(visitor.address)) {
      const message = 'only TLS is spoken here: ask by https (--tls required)'
      return { status: 403, body: { code: 'permission_denied', message } }
    }
    const path = (request.url ?? '').replace(/\?.*$/, '')
    const open = path === '/health' && request.method === 'GET'
    const { authorization, origin } = request.headers
    const host = (request.headers[':authority'] as string | undefined) ?? request.headers.host
    const headers = { authorization, origin: origin as string | undefined, host }
    const judged = judge(headers, (token) => this.options.tokens.shown(token), this.names, open)
    if (judged.kind === 'refused') return this.refuse(visitor, judged)
    if (judged.kind === 'open') {
      const { ok, reason } = this.options.live()
      return { status: ok ? 200 : 503, body: { status: ok ? 'ok' : reason } }
    }
    if (this.prove(visitor, judged.shown)) {
      const from = String(request.headers[RELAYED_HEADER] ?? '')
      const address = isIP(from) === 0 ? visitor.address : `${from} by ${visitor.address}`
      this.askers.set(request, { caller: judged.shown.caller, address })
      return null
    }
    const message = `${PROVEN_MOST} connections with the token are open, which is the most: close some`
    return { status: 503, body: { code: 'unavailable', message } }
  }

  private refuse(visitor: Visitor, { status, code, message, wrongToken }: Refusal): Answer {
    if (!wrongToken) return { status, body: { code, message } }
    this.counts.wrongTokens++
    const { seconds, holdMs } = this.wrong.another(visitor.address)
    if (seconds === 0) return { status, body: { code, message } }
    this.counts.wrongTokensLimited++
    const more = `too many wrong tokens from ${visitor.address}: show the right one, or wait ${seconds} s`
    return {
      status: 429,
      body: { code: 'resource_exhausted', message: more },
      headers: { 'retry-after': String(seconds) },
      afterMs: holdMs,
    }
  }

  /** False: there is no place for it. */
  private prove(visitor: Visitor, shown: Shown): boolean {
    this.known.proved(visitor.address)
    if (visitor.shown.size === 0 && this.proven.size >= PROVEN_MOST) {
      const idle = [...this.proven].find((each) => each.requests === 0)
      if (idle === undefined) return false
      this.proven.delete(idle)
      idle.socket.destroy()
    }
    visitor.shown.set(Buffer.from(shown.digest).toString('base64'), shown)
    this.strangers.left(visitor)
    this.looking.wake()
    this.proven.add(visitor)
    return true
  }

  /** A request comes to its end in time, and the next one begins in time. */
  private follow(visitor: Visitor, request: Request, response: Response): void {
    const { socket } = visitor
    clearTimeout(visitor.idle)
    visitor.requests++
    const body = request.url === TABLE ? whileItComes(socket) : setTimeout(() => socket.destroy(), BODY_MS)
    request.once('end', () => clearTimeout(body))
    request.once('close', () => clearTimeout(body))
    response.once('close', () => {
      clearTimeout(body)
      if (--visitor.requests === 0) visitor.idle = setTimeout(() => socket.destroy(), IDLE_MS)
      visitor.idle?.unref()
    })
  }

  /**
   * Whoever is answered here asks once a connection. What it still sends is read, so that it sees the answer,
   * for as long as strangers may take.
   */
  private answer(visitor: Visitor, request: Request, response: Response, said: Answer): void {
    const { status } = said
    const body = typeof said.body === 'string' ? said.body : `${JSON.stringify(said.body)}\n`
    const headers = {
      'content-type': 'application/json',
      'cache-control': 'no-store',
      'content-length': Buffer.byteLength(body),
      ...said.headers,
    }
    const once = visitor.shown.size === 0
    if (request.httpVersionMajor === 1) {
      const http1 = response as ServerResponse
      http1.writeHead(status, once ? { ...headers, connection: 'close' } : headers)
      http1.write(body)
      request.once('end', () => http1.end())
    } else {
      const http2 = response as Http2ServerResponse
      const { session } = http2.stream
      http2.writeHead(status, headers)
      http2.end(body)
      if (once) http2.once('close', () => session?.close())
    }
    request.resume()
  }

  /**
   * Ends what was opened by a token that counts no more. A connection that asks nothing at the moment opens
   * nothing, and its client may be about to ask with the next token.
   */
  private look(): boolean {
    const { tokens } = this.options
    for (const { shown, socket, requests } of this.proven)
      for (const [digest, each] of shown)
        if (!tokens.counts(each)) {
          shown.delete(digest)
          if (requests > 0) socket.destroy()
        }
    return this.proven.size > 0
  }
}

/** Ends the connection once nothing has come for a while. */
function whileItComes(socket: Socket): NodeJS.Timeout {
  let seen = socket.bytesRead
  return setInterval(() => {
    if (socket.bytesRead === seen) socket.destroy()
    seen = socket.bytesRead
  }, BODY_MS)
}
