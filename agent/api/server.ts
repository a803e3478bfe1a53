// The control port's HTTP server. It serves commands over WebSocket, media, the web UI, probes and metrics,
// and is the agent's only user of the `ws` package. Rejects cross-origin requests (see auth/access.ts), slow or
// oversized requests, and connections over the limit.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import { WEB_UI_PROTOCOL } from '@skep/wire/agent/agent-relay.ts'
import type { Media as MediaPlaced, PairingOffer } from '@skep/wire/agent/control.ts'
import {
  CLOSE,
  CONTROL_PATH,
  MAX_CONTROL_MESSAGE_BYTES,
  PROTOCOL,
  RELAY_PATH,
  reasonOf,
} from '@skep/wire/agent/control-socket.ts'
import { PAIRING_PATH } from '@skep/wire/agent/pairing.ts'
import { type RawData, type WebSocket, WebSocketServer } from 'ws'
import { WebUiFiles } from '../../pwa/files.ts'
import type { Access } from './auth/access.ts'
import type { ControlledAgent, PushApi } from './agent.ts'
import { IdempotencyCache } from './result-cache.ts'
import { type ClusterRelay, isProxiedCall, sendConnectError } from './cluster-proxy.ts'
import type { Devices, Principal } from './auth/devices.ts'
import { DATA_SAVER_INTERVAL_MS, Feed } from './feed.ts'
import { Media } from './media.ts'
import { ControlConnection, type DeviceApi, type Result, type Socket } from './connection.ts'
import { handlePairingRequest } from './pairing-endpoint.ts'
import { CommandError } from './auth/command-error.ts'

/** Maximum number of control WebSockets. */
const MAX_WEBSOCKETS = 64
/** Maximum number of TCP connections. */
const MAX_CONNECTIONS = 256
/**
 * A connection is terminated if more than this many bytes are buffered. A full snapshot of many torrents fits
 * easily.
 */
const MAX_BUFFERED_BYTES = 64 * 1024 * 1024
/** Ping interval in milliseconds. A connection that has not responded by the next ping is terminated. */
const PING_MS = 20_000
/** Time to wait for the client to complete the close handshake, in milliseconds. */
const CLOSE_TIMEOUT_MS = 1000
const LOOPBACK = /^(::ffff:)?127\.|^::1$/
const TLS_REQUIRED_MESSAGE = 'remote clients must use https:// or wss:// on this port'

export type ControlResponse = { readonly code: number; readonly text: string; readonly type?: string }

export type ControlOptions = {
  readonly agent: ControlledAgent
  readonly access: Access
  readonly devices: Devices
  readonly push: PushApi
  /** Returns the addresses at which the web UI is reachable, for a `PairingOffer`. */
  readonly reached: () => Omit<PairingOffer, 'code' | 'expiresAt'>
  /** Called when a pairing code has been issued. */
  readonly offered: (code: string) => void
  /** Handles other GET paths (probes, metrics). Resolves to null if the path is unknown. */
  readonly get: (path: string) => Promise<ControlResponse | null>
  readonly now: () => number
  /** Proxy to the local tracker cluster, or null if there is none. */
  readonly cluster: ClusterRelay | null
  /**
   * Enables TLS on the server's port and returns a function that closes all connections. Null disables TLS.
   */
  readonly secure: ((server: Server) => () => void) | null
  /** Reports an unexpected exception thrown by a command or request. */
  readonly bug: (error: unknown, command: string) => void
}

export type ConnectionHandlers = { hear(text: string): void; closed(): void }

export class ControlServer {
  private readonly o: ControlOptions
  private readonly http: Server
  private readonly webSockets = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: MAX_CONTROL_MESSAGE_BYTES,
    handleProtocols: () => PROTOCOL,
  })
  /** Accepts a WebSocket only to close it with a rejection code. */
  private readonly rejectingServer = new WebSocketServer({
    ...{ noServer: true, clientTracking: false, maxPayload: 1024, handleProtocols: () => PROTOCOL },
  })
  private readonly connections = new Map<WebSocket, { answeredPing: boolean }>()
  private readonly feed: Feed
  private readonly sparingFeed: Feed
  private readonly media: Media
  private readonly answers = new IdempotencyCache<Result>()
  private readonly pageFiles = new WebUiFiles()
  private pinging: NodeJS.Timeout | undefined
  private readonly closeAllSockets: () => void

  constructor(options: ControlOptions) {
    this.o = options
    this.feed = new Feed(options.agent)
    this.sparingFeed = new Feed(options.agent, DATA_SAVER_INTERVAL_MS)
    this.media = new Media(options.agent, options.access, options.now)
    this.http = createServer((request, response) => void this.request(request, response))
    this.http.maxConnections = MAX_CONNECTIONS
    this.http.headersTimeout = 10_000
    this.http.requestTimeout = 10_000
    this.closeAllSockets = options.secure?.(this.http) ?? (() => this.http.closeAllConnections())
    this.http.on('upgrade', (request, socket, head) => this.upgrade(request, socket, head))
  }

  /** Resolves to the bound port, or rejects if binding fails. */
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

  /** Number of open control WebSockets. */
  get connected(): number {
    return this.connections.size
  }

  async stop(): Promise<void> {
    clearInterval(this.pinging)
    const closed = new Promise((resolve) => this.http.close(resolve))
    for (const webSocket of this.connections.keys())
      closeWebSocket(webSocket, CLOSE.stopping, 'the agent is shutting down')
    this.media.stop()
    this.http.closeIdleConnections()
    const timeout = setTimeout(this.closeAllSockets, CLOSE_TIMEOUT_MS)
    await closed
    clearTimeout(timeout)
  }

  private async request(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', headers, url = '' } = request
    response.setHeader('x-content-type-options', 'nosniff')
    const respond = ({ code, text, type = 'text/plain; charset=utf-8' }: ControlResponse): void => {
      response.writeHead(code, { 'content-type': type })
      response.end(method === 'HEAD' ? undefined : text)
    }
    const rejection = this.o.access.strange(headers.host, headers.origin)
    if (rejection !== null) return respond({ code: 403, text: `${rejection}\n` })
    if (this.isRemotePlaintext(request)) {
      response.setHeader('location', `https://${headers.host}${url}`)
      return respond({ code: 308, text: `${TLS_REQUIRED_MESSAGE}\n` })
    }
    if (isProxiedCall(url)) return await this.callCluster(request, response)
    const pairs = method === 'POST' && url === PAIRING_PATH
    if (!pairs && method !== 'GET' && method !== 'HEAD') return respond({ code: 405, text: 'GET only\n' })
    try {
      if (pairs) return respond(await handlePairingRequest(request, this.o.devices, this.o.now()))
      if (await this.media.answer(request, response)) return
      if (this.serveWebUi(request, response)) return
      respond((await this.o.get(url.split('?')[0]!)) ?? { code: 404, text: 'not found\n' })
    } catch (error) {
      this.o.bug(error, `GET ${url.split('?')[0]}`)
      if (response.headersSent) response.destroy()
      else respond({ code: 500, text: 'internal error; see the agent log\n' })
    }
  }

  private async callCluster(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { access, cluster } = this.o
    const holder = access.bearer(request.headers.authorization)
    if (holder === null)
      return sendConnectError(
        response,
        401,
        'unauthenticated',
        'a valid token is required (authorization: Bearer ...)',
      )
    if (cluster === null)
      return sendConnectError(response, 404, 'unimplemented', 'this agent has no local tracker cluster')
    const revoked = (): void => void response.destroy()
    holder.revoked.addEventListener('abort', revoked)
    await cluster.answer(request, response).catch((error: Error) => response.destroy(error))
    holder.revoked.removeEventListener('abort', revoked)
  }

  /** Serves a web UI file. Returns false if the path is not part of the web UI. */
  private serveWebUi({ method, headers, url = '' }: IncomingMessage, response: ServerResponse): boolean {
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

  /** True if a remote client uses plaintext although this port supports TLS. */
  private isRemotePlaintext({ socket }: IncomingMessage): boolean {
    const { remoteAddress = '', localAddress } = socket
    const isHere = remoteAddress === localAddress || LOOPBACK.test(remoteAddress)
    return this.o.secure !== null && !('encrypted' in socket) && !isHere
  }

  private upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { headers, url } = request
    socket.on('error', () => socket.destroy())
    const { access } = this.o
    const rejection =
      access.strange(headers.host, headers.origin) ??
      (this.isRemotePlaintext(request) ? TLS_REQUIRED_MESSAGE : null)
    if (rejection === null && url === RELAY_PATH && this.o.cluster !== null) {
      this.proxyToRelay(this.o.cluster, request, socket, head)
      return
    }
    if (rejection !== null || url !== CONTROL_PATH) {
      const [code, text] =
        rejection === null
          ? ['404 Not Found', `the WebSocket endpoint is ${CONTROL_PATH}`]
          : ['403 Forbidden', rejection]
      socket.end(`HTTP/1.1 ${code}\r\nconnection: close\r\ncontent-type: text/plain\r\n\r\n${text}\n`)
      return
    }
    const holder = access.holder(headers['sec-websocket-protocol'])
    const [code, reason] =
      holder === null
        ? [CLOSE.unauthorized, 'invalid token; pair this device with skep agent pair']
        : this.connections.size >= MAX_WEBSOCKETS
          ? [CLOSE.busy, `too many connections (limit ${MAX_WEBSOCKETS})`]
          : [null, '']
    // Browsers do not expose why a handshake failed, so accept it and send a close code instead.
    const server = code === null ? this.webSockets : this.rejectingServer
    server.handleUpgrade(request, socket, head, (webSocket) => {
      webSocket.on('error', () => webSocket.terminate())
      if (code === null) this.open(webSocket, holder!, socket)
      else closeWebSocket(webSocket, code, reason)
    })
  }

  /** Proxies a web UI connection to another agent that is connected to the local cluster's relay. */
  private proxyToRelay(cluster: ClusterRelay, request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const holder = this.o.access.holder(request.headers['sec-websocket-protocol'], WEB_UI_PROTOCOL)
    if (holder === null) {
      socket.end('HTTP/1.1 401 Unauthorized\r\nconnection: close\r\n\r\n')
      return
    }
    const revoked = (): void => void socket.destroy()
    holder.revoked.addEventListener('abort', revoked)
    socket.once('close', () => holder.revoked.removeEventListener('abort', revoked))
    cluster.handOn(request, socket, head)
  }

  private open(webSocket: WebSocket, holder: Principal, socket: Duplex): void {
    const handlers = this.enter(holder, {
      send: (text: string) => {
        if (webSocket.bufferedAmount > MAX_BUFFERED_BYTES) webSocket.terminate()
        else webSocket.send(text)
      },
      get unread() {
        return webSocket.bufferedAmount
      },
      close: (code: number, reason: string) => closeWebSocket(webSocket, code, reason),
    })
    const connected = { answeredPing: true }
    this.connections.set(webSocket, connected)
    webSocket.on('message', (data: RawData, binary) => {
      if (binary) closeWebSocket(webSocket, CLOSE.malformed, 'binary messages are not supported')
      else if (webSocket.readyState === webSocket.OPEN) handlers.hear(String(data))
    })
    // Any bytes count as a pong, which may be queued behind the slow upload of a large .torrent file.
    socket.on('data', () => {
      connected.answeredPing = true
    })
    webSocket.once('close', () => {
      this.connections.delete(webSocket)
      handlers.closed()
    })
  }

  /**
   * Attaches an authenticated connection, either direct or through a cluster's relay. Returns its message and
   * close handlers.
   */
  enter(holder: Principal, socket: Socket, isRelayed = false): ConnectionHandlers {
    const { agent, devices, push, now, bug } = this.o
    const media = (infoHash: string, file: number): MediaPlaced => {
      if (isRelayed)
        throw new CommandError('impossible', 'media URLs are not available through the relay; use `read`')
      return this.media.urlOf(infoHash, file, holder)
    }
    const deviceApi: DeviceApi = {
      offer: () => this.offer(holder),
      rows: () => devices.rows(holder),
      revoke: (device) => devices.revoke(device),
    }
    const { feed, sparingFeed, answers } = this
    const page = new ControlConnection({
      ...{ socket, agent, feed, answers, media, devices: deviceApi, now, bug },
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

  /** Issues a pairing code on behalf of the given user or device. */
  offer(holder: Principal): PairingOffer {
    const issued = this.o.devices.begin(holder, this.o.now())
    this.o.offered(issued.code)
    return { ...issued, ...this.o.reached() }
  }

  private ping(): void {
    for (const [webSocket, connected] of this.connections)
      if (!connected.answeredPing) webSocket.terminate()
      else {
        connected.answeredPing = false
        webSocket.ping()
      }
  }
}

/** Closes a WebSocket with a code and reason, and terminates it if the client does not respond in time. */
function closeWebSocket(webSocket: WebSocket, code: number, reason: string): void {
  webSocket.close(code, Buffer.from(reasonOf(reason)))
  const timeout = setTimeout(() => webSocket.terminate(), CLOSE_TIMEOUT_MS)
  webSocket.once('close', () => clearTimeout(timeout))
}
