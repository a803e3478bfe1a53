// The control port: commands by WebSocket, media by GET, probes and metrics. The agent's one door to ws.
// Refuses: strangers' pages (access.ts), requests that are slow or long, and more connections than a limit.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import { PAGE_PROTOCOL } from '@skep/wire/agent-relay.ts'
import type { Media as MediaPlaced, PairingOffer } from '@skep/wire/control.ts'
import {
  CLOSE,
  CONTROL_PATH,
  MESSAGE_MOST_BYTES,
  PROTOCOL,
  RELAY_PATH,
  reasonOf,
} from '@skep/wire/control-socket.ts'
import { PAIRING_PATH } from '@skep/wire/pairing.ts'
import { type RawData, type WebSocket, WebSocketServer } from 'ws'
import { PageFiles } from '../../pwa/files.ts'
import type { Access } from './access.ts'
import type { Controlled, Pushing } from './agent.ts'
import { Answers } from './answers.ts'
import { type ClusterRelay, refuse, takesCall } from './cluster.ts'
import type { Devices, Holder } from './devices.ts'
import { Feed, SPARING_MS } from './feed.ts'
import { Media } from './media.ts'
import { type DeviceDesk, Page, type Result, type Socket } from './page.ts'
import { answerPairing } from './pairing-door.ts'
import { Refusal } from './refusal.ts'

/** Programs and pages that are connected at once. */
const PAGES_MOST = 64
/** Connections of any kind. */
const CONNECTIONS_MOST = 256
/** Who has more to read than this is ended, bytes: the whole state of many torrents fits well. */
const UNREAD_MOST_BYTES = 64 * 1024 * 1024
/** Between pings; one that is not answered until the next ends the connection. Milliseconds. */
const PING_MS = 20_000
/** A closed connection that the other side does not close is ended after so long, milliseconds. */
const CLOSE_MS = 1000
const LOOPBACK = /^(::ffff:)?127\.|^::1$/
const ENCRYPTED = 'remote clients must use https:// or wss:// on this port'

export type Answer = { readonly code: number; readonly text: string; readonly type?: string }

export type ControlOptions = {
  readonly agent: Controlled
  readonly access: Access
  readonly devices: Devices
  readonly push: Pushing
  /** Where the page is to be had, as in `PairingOffer`. */
  readonly reached: () => Omit<PairingOffer, 'code' | 'expiresAt'>
  /** Somebody was given this code. */
  readonly offered: (code: string) => void
  /** What other paths answer (probes, metrics); null: there is nothing. */
  readonly get: (path: string) => Promise<Answer | null>
  readonly now: () => number
  /** Null: none runs beside it. */
  readonly cluster: ClusterRelay | null
  /** Makes the server take TLS on its port, too, and returns what ends all connections; null: it does not. */
  readonly secure: ((server: Server) => () => void) | null
  /** A bug: what a command met that is no refusal. */
  readonly bug: (error: unknown, command: string) => void
}

export type Entered = { hear(text: string): void; closed(): void }

export class ControlServer {
  private readonly o: ControlOptions
  private readonly http: Server
  private readonly webSockets = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: MESSAGE_MOST_BYTES,
    handleProtocols: () => PROTOCOL,
  })
  /** For those who are told only why they are not let in. */
  private readonly refusing = new WebSocketServer({
    ...{ noServer: true, clientTracking: false, maxPayload: 1024, handleProtocols: () => PROTOCOL },
  })
  private readonly pages = new Map<WebSocket, { answeredPing: boolean }>()
  private readonly feed: Feed
  private readonly sparingFeed: Feed
  private readonly media: Media
  private readonly answers = new Answers<Result>()
  private readonly pageFiles = new PageFiles()
  private pinging: NodeJS.Timeout | undefined
  private readonly cut: () => void

  constructor(options: ControlOptions) {
    this.o = options
    this.feed = new Feed(options.agent)
    this.sparingFeed = new Feed(options.agent, SPARING_MS)
    this.media = new Media(options.agent, options.access, options.now)
    this.http = createServer((request, response) => void this.request(request, response))
    this.http.maxConnections = CONNECTIONS_MOST
    this.http.headersTimeout = 10_000
    this.http.requestTimeout = 10_000
    this.cut = options.secure?.(this.http) ?? (() => this.http.closeAllConnections())
    this.http.on('upgrade', (request, socket, rest) => this.upgrade(request, socket, rest))
  }

  /** Resolves with the port; rejects where it cannot be had. */
  listen(host: string, port: number): Promise<number> {
    return new Promise((resolve, reject) => {
      this.http.once('error', reject)
      this.http.listen(port, host, () => {
        this.http.off('error', reject)
        this.pinging = setInterval(() => this.ping(), PING_MS)
        resolve((this.http.address() as AddressInfo).port)
      })
    })
  }

  /** How many programs and pages are connected. */
  get connected(): number {
    return this.pages.size
  }

  async stop(): Promise<void> {
    clearInterval(this.pinging)
    const closed = new Promise((resolve) => this.http.close(resolve))
    for (const webSocket of this.pages.keys()) end(webSocket, CLOSE.stopping, 'the agent is shutting down')
    this.media.stop()
    this.http.closeIdleConnections()
    const late = setTimeout(this.cut, CLOSE_MS)
    await closed
    clearTimeout(late)
  }

  private async request(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', headers, url = '' } = request
    response.setHeader('x-content-type-options', 'nosniff')
    const say = ({ code, text, type = 'text/plain; charset=utf-8' }: Answer): void => {
      response.writeHead(code, { 'content-type': type })
      response.end(method === 'HEAD' ? undefined : text)
    }
    const strange = this.o.access.strange(headers.host, headers.origin)
    if (strange !== null) return say({ code: 403, text: `${strange}\n` })
    if (this.isOpen(request)) {
      response.setHeader('location', `https://${headers.host}${url}`)
      return say({ code: 308, text: `${ENCRYPTED}\n` })
    }
    if (takesCall(url)) return await this.callCluster(request, response)
    const pairs = method === 'POST' && url === PAIRING_PATH
    if (!pairs && method !== 'GET' && method !== 'HEAD') return say({ code: 405, text: 'GET only\n' })
    try {
      if (pairs) return say(await answerPairing(request, this.o.devices, this.o.now()))
      if (await this.media.answer(request, response)) return
      if (this.answerPage(request, response)) return
      say((await this.o.get(url.split('?')[0]!)) ?? { code: 404, text: 'not found\n' })
    } catch (error) {
      this.o.bug(error, `GET ${url.split('?')[0]}`)
      if (response.headersSent) response.destroy()
      else say({ code: 500, text: 'internal error; see the agent log\n' })
    }
  }

  private async callCluster(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { access, cluster } = this.o
    const holder = access.bearer(request.headers.authorization)
    if (holder === null)
      return refuse(response, 401, 'unauthenticated', 'a valid token is required (authorization: Bearer ...)')
    if (cluster === null)
      return refuse(response, 404, 'unimplemented', 'this agent has no local tracker cluster')
    const revoked = (): void => void response.destroy()
    holder.revoked.addEventListener('abort', revoked)
    await cluster.answer(request, response).catch((error: Error) => response.destroy(error))
    holder.revoked.removeEventListener('abort', revoked)
  }

  /** False: it asks for no part of the page. */
  private answerPage({ method, headers, url = '' }: IncomingMessage, response: ServerResponse): boolean {
    const asked = {
      encoding: String(headers['accept-encoding'] ?? ''),
      etag: headers['if-none-match'] ?? '',
    }
    const answer = this.pageFiles.answer(url.split('?')[0]!, asked)
    if (answer === null) return false
    response.writeHead(answer.code, answer.headers)
    response.end(method === 'HEAD' ? undefined : answer.body)
    return true
  }

  /** Others could read it on its way, though this port has TLS. */
  private isOpen({ socket }: IncomingMessage): boolean {
    const { remoteAddress = '', localAddress } = socket
    const isHere = remoteAddress === localAddress || LOOPBACK.test(remoteAddress)
    return this.o.secure !== null && !('encrypted' in socket) && !isHere
  }

  private upgrade(request: IncomingMessage, socket: Duplex, rest: Buffer): void {
    const { headers, url } = request
    socket.on('error', () => socket.destroy())
    const { access } = this.o
    const strange = access.strange(headers.host, headers.origin) ?? (this.isOpen(request) ? ENCRYPTED : null)
    if (strange === null && url === RELAY_PATH && this.o.cluster !== null) {
      this.callAway(this.o.cluster, request, socket, rest)
      return
    }
    if (strange !== null || url !== CONTROL_PATH) {
      const [code, text] =
        strange === null
          ? ['404 Not Found', `the WebSocket endpoint is ${CONTROL_PATH}`]
          : ['403 Forbidden', strange]
      socket.end(`HTTP/1.1 ${code}\r\nconnection: close\r\ncontent-type: text/plain\r\n\r\n${text}\n`)
      return
    }
    const holder = access.holder(headers['sec-websocket-protocol'])
    const [code, reason] =
      holder === null
        ? [CLOSE.unauthorized, 'invalid token; pair this device with skep agent pair']
        : this.pages.size >= PAGES_MOST
          ? [CLOSE.busy, `too many connections (limit ${PAGES_MOST})`]
          : [null, '']
    // Browsers tell a page no more of a refused handshake than that it failed; a close code they do tell.
    const server = code === null ? this.webSockets : this.refusing
    server.handleUpgrade(request, socket, rest, (webSocket) => {
      webSocket.on('error', () => webSocket.terminate())
      if (code === null) this.open(webSocket, holder!, socket)
      else end(webSocket, code, reason)
    })
  }

  /** A page that came from here calls an agent that dialled out to the cluster beside this one. */
  private callAway(cluster: ClusterRelay, request: IncomingMessage, socket: Duplex, rest: Buffer): void {
    const holder = this.o.access.holder(request.headers['sec-websocket-protocol'], PAGE_PROTOCOL)
    if (holder === null) {
      socket.end('HTTP/1.1 401 Unauthorized\r\nconnection: close\r\n\r\n')
      return
    }
    const revoked = (): void => void socket.destroy()
    holder.revoked.addEventListener('abort', revoked)
    socket.once('close', () => holder.revoked.removeEventListener('abort', revoked))
    cluster.handOn(request, socket, rest)
  }

  private open(webSocket: WebSocket, holder: Holder, socket: Duplex): void {
    const entered = this.enter(holder, {
      send: (text: string) => {
        if (webSocket.bufferedAmount > UNREAD_MOST_BYTES) webSocket.terminate()
        else webSocket.send(text)
      },
      get unread() {
        return webSocket.bufferedAmount
      },
      close: (code: number, reason: string) => end(webSocket, code, reason),
    })
    const connected = { answeredPing: true }
    this.pages.set(webSocket, connected)
    webSocket.on('message', (data: RawData, binary) => {
      if (binary) end(webSocket, CLOSE.malformed, 'binary messages are not supported')
      else if (webSocket.readyState === webSocket.OPEN) entered.hear(String(data))
    })
    // Any bytes count as a pong, which may be queued behind the slow upload of a large .torrent file.
    socket.on('data', () => {
      connected.answeredPing = true
    })
    webSocket.once('close', () => {
      this.pages.delete(webSocket)
      entered.closed()
    })
  }

  /** Whoever may command is connected: here, or (`isFar`) through a cluster. Returns who hears it. */
  enter(holder: Holder, socket: Socket, isFar = false): Entered {
    const { agent, devices, push, now, bug } = this.o
    const media = (infoHash: string, file: number): MediaPlaced => {
      if (isFar) throw new Refusal('impossible', 'media URLs are not available through the relay; use `read`')
      return this.media.urlOf(infoHash, file, holder)
    }
    const desk: DeviceDesk = {
      offer: () => this.offer(holder),
      rows: () => devices.rows(holder),
      revoke: (device) => devices.revoke(device),
    }
    const { feed, sparingFeed, answers } = this
    const page = new Page({
      ...{ socket, agent, feed, answers, media, devices: desk, now, bug },
      ...{ push, sparingFeed, device: holder.device },
      read: (wanted, signal) => this.media.read(wanted, signal),
    })
    const revoked = (): void => socket.close(CLOSE.unauthorized, 'this device was revoked')
    holder.revoked.addEventListener('abort', revoked)
    const left = devices.connected(holder, now)
    return {
      hear: (text) => page.hear(text),
      closed: () => {
        holder.revoked.removeEventListener('abort', revoked)
        left()
        page.closed()
      },
    }
  }

  /** A code for one more device; `holder`: who asks for it. */
  offer(holder: Holder): PairingOffer {
    const begun = this.o.devices.begin(holder, this.o.now())
    this.o.offered(begun.code)
    return { ...begun, ...this.o.reached() }
  }

  private ping(): void {
    for (const [webSocket, connected] of this.pages)
      if (!connected.answeredPing) webSocket.terminate()
      else {
        connected.answeredPing = false
        webSocket.ping()
      }
  }
}

/** Says why, and does not wait long for the other side. */
function end(webSocket: WebSocket, code: number, reason: string): void {
  webSocket.close(code, Buffer.from(reasonOf(reason)))
  const late = setTimeout(() => webSocket.terminate(), CLOSE_MS)
  webSocket.once('close', () => clearTimeout(late))
}
