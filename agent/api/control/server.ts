// The control port's HTTP server. It serves commands over WebSocket, media, the web UI, probes and metrics,
// and is the agent's only user of the `ws` package. Rejects unknown origins (see auth/access.ts), slow or
// oversized requests, and connections over a client's share.

import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { bindHostOf, isLoopbackHost } from '@skep/runtime/addresses.ts'
import { FairSlots } from '@skep/runtime/limits/fair-slots.ts'
import { limitUnauthenticatedConnections } from '@skep/runtime/limits/server-connections.ts'
import { createSourceCheck, LOOPBACK_NETWORKS } from '@skep/runtime/metrics-access.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { WebUiFiles } from '@skep/runtime/web-ui-files.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import {
  CLOSE,
  CONTROL_PATH,
  encodeCloseReason,
  MAX_CONTROL_MESSAGE_BYTES,
  PROTOCOL,
} from '@skep/wire/agent/control-socket.ts'
import { PAIRING_PATH } from '@skep/wire/agent/pairing.ts'
import { type RawData, type WebSocket, WebSocketServer } from 'ws'
import type { AccessControl } from '../auth/access.ts'
import { type Principal, slotOwnerOf } from '../auth/devices.ts'
import type { ControlHttpResponse } from './body.ts'
import { type ClusterProxy, isClusterApiPath, sendConnectError } from './cluster-proxy.ts'
import { ControlConnection, type ControlServices, type ControlSocket } from './connection.ts'
import { MediaServer } from './media.ts'
import { handlePairingRequest } from './pairing-endpoint.ts'
import { CommandReceipts } from './receipts.ts'
import { DATA_SAVER_INTERVAL_MS, StateFeed } from './state-feed.ts'

/** Maximum number of control WebSockets. */
const MAX_WEBSOCKETS = 64
/** Maximum number of authenticated TCP connections, and also of unauthenticated ones. */
const MAX_TCP_CONNECTIONS = 256
/**
 * A connection is terminated if more than this many bytes are buffered. A full snapshot of many torrents fits
 * easily.
 */
const MAX_SEND_BUFFER_BYTES = 64 * 1024 * 1024
/** The snapshot of 10,000 torrents has 9 MB, and the patches of a few dozen can fill a slow link. */
const MIN_COMPRESSED_MESSAGE_BYTES = 1024
/** Ping interval in milliseconds. A connection that has not responded by the next ping is terminated. */
const PING_INTERVAL_MS = 20_000
/** Time to wait for the client to complete the close handshake, in milliseconds. */
const CLOSE_HANDSHAKE_TIMEOUT_MS = 1000
const LOOPBACK_ADDRESS_PATTERN = /^(::ffff:)?127\.|^::1$/
/** The wildcard does not cover `authorization` (Fetch Standard, "CORS non-wildcard request-header name"). */
const CORS_PREFLIGHT_HEADERS = {
  'access-control-allow-headers': 'authorization, *',
  'access-control-max-age': '600',
}
const isFromLoopback = createSourceCheck(LOOPBACK_NETWORKS)
const TLS_REQUIRED_MESSAGE = 'remote clients must use https:// or wss:// on this port'

export const QBITTORRENT_API_PREFIX = '/api/v2/'

export type ControlServerOptions = ControlServices & {
  readonly accessControl: AccessControl
  /** Returns the addresses at which the web UI is reachable, for a `PairingOffer`. */
  readonly webUiAddresses: () => Omit<PairingOffer, 'code' | 'expiresAt'>
  /** Handles a GET request for a health probe or the metrics. Resolves to null if the path is unknown. */
  readonly handleProbeOrMetrics: (path: string) => Promise<ControlHttpResponse | null>
  /**
   * Handles the requests below `QBITTORRENT_API_PREFIX`, if that API is on. It must not reject. `admit`
   * charges the connection to a user or device, or closes it and returns false.
   */
  readonly qbittorrentApi?:
    | {
        handleRequest(
          request: IncomingMessage,
          response: ServerResponse,
          admit: (principal: Principal) => boolean,
        ): Promise<void>
      }
    | undefined
  /** Proxy to the local tracker cluster, or null if there is none. */
  readonly clusterProxy: ClusterProxy | null
  /** Enables TLS on the server's port and returns a function that closes all connections. */
  readonly enableTls: (server: Server) => () => void
  /** If true, only local clients may use plaintext. */
  readonly requiresTls: boolean
}

export class ControlServer {
  private readonly options: ControlServerOptions
  private readonly httpServer: Server
  private readonly webSocketServer = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: { serverNoContextTakeover: true },
    maxPayload: MAX_CONTROL_MESSAGE_BYTES,
    handleProtocols: () => PROTOCOL,
  })
  /** A second WebSocket server, which accepts rejected clients only to send them a close code. */
  private readonly closeCodeOnlyServer = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    maxPayload: 1024,
    handleProtocols: () => PROTOCOL,
  })
  private readonly pingStateByWebSocket = new Map<WebSocket, { hasRespondedToPing: boolean }>()
  private readonly webSocketSlots = new FairSlots<Socket>(MAX_WEBSOCKETS, (socket) => socket.destroy())
  private readonly authenticatedSlots = new FairSlots<Socket>(MAX_TCP_CONNECTIONS, (socket) =>
    socket.destroy(),
  )
  private readonly authenticatedSockets = new WeakSet<Socket>()
  private readonly markAuthenticated: (socket: Socket) => void
  private readonly stateFeed: StateFeed
  private readonly dataSaverFeed: StateFeed
  private readonly mediaServer: MediaServer
  private readonly uploadReceipts = new CommandReceipts()
  private readonly webUiFiles = new WebUiFiles()
  private pingTimer: NodeJS.Timeout | undefined
  private readonly closeAllSockets: () => void

  constructor(options: ControlServerOptions) {
    this.options = options
    this.stateFeed = new StateFeed(options.agent)
    this.dataSaverFeed = new StateFeed(options.agent, DATA_SAVER_INTERVAL_MS)
    this.mediaServer = new MediaServer(options.agent, options.accessControl, options.now)
    this.httpServer = createServer((request, response) => void this.handleRequest(request, response))
    this.httpServer.headersTimeout = 10_000
    this.httpServer.requestTimeout = 10_000
    this.closeAllSockets = options.enableTls(this.httpServer)
    this.markAuthenticated = limitUnauthenticatedConnections(this.httpServer, MAX_TCP_CONNECTIONS)
    this.httpServer.on('upgrade', (request, socket, head) => this.handleUpgrade(request, socket, head))
  }

  /** Resolves to the bound port, or rejects if binding fails. */
  async listen(host: string, port: number): Promise<number> {
    await once(this.httpServer.listen(port, bindHostOf(host)), 'listening')
    this.pingTimer = setInterval(() => this.pingConnections(), PING_INTERVAL_MS)
    return (this.httpServer.address() as AddressInfo).port
  }

  async stop(): Promise<void> {
    clearInterval(this.pingTimer)
    this.options.receipts.stop()
    const closed = new Promise((resolve) => this.httpServer.close(resolve))
    for (const webSocket of this.pingStateByWebSocket.keys())
      closeWebSocket(webSocket, CLOSE.stopping, 'the agent is shutting down')
    this.mediaServer.stop()
    this.httpServer.closeIdleConnections()
    const timeout = setTimeout(this.closeAllSockets, CLOSE_HANDSHAKE_TIMEOUT_MS)
    await closed
    clearTimeout(timeout)
  }

  /**
   * Charges an authenticated connection to its user or device. If that has no share left, closes the
   * connection and returns false.
   */
  private admitOrClose(socket: Socket, principal: Principal): boolean {
    if (socket.destroyed || !this.authenticatedSlots.tryAcquire(socket, slotOwnerOf(principal))) {
      socket.destroy()
      return false
    }
    if (this.authenticatedSockets.has(socket)) return true
    this.authenticatedSockets.add(socket)
    this.markAuthenticated(socket)
    socket.once('close', () => {
      this.authenticatedSlots.release(socket)
      this.webSocketSlots.release(socket)
    })
    return true
  }

  private async handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', headers, url = '' } = request
    response.setHeader('x-content-type-options', 'nosniff')
    const respond = ({ code, text, type = 'text/plain; charset=utf-8' }: ControlHttpResponse): void => {
      response.writeHead(code, { 'content-type': type })
      response.end(method === 'HEAD' ? undefined : text)
    }
    const rejection = this.options.accessControl.findOriginViolation(headers.host, headers.origin)
    // Any page may read why its pairing request is rejected, so that a web UI can say what to allow.
    if (headers.origin !== undefined && (rejection === null || url === PAIRING_PATH))
      response.setHeader('access-control-allow-origin', headers.origin)
    if (rejection !== null) return respond({ code: 403, text: `${rejection}\n` })
    if (this.isRemotePlaintext(request)) {
      response.setHeader('location', `https://${headers.host}${url}`)
      return respond({ code: 308, text: `${TLS_REQUIRED_MESSAGE}\n` })
    }
    if (method === 'OPTIONS') return void response.writeHead(204, CORS_PREFLIGHT_HEADERS).end()
    if (isClusterApiPath(url)) return await this.authenticateAndProxyCall(request, response)
    const admit = (principal: Principal): boolean => this.admitOrClose(request.socket, principal)
    if (url.startsWith(QBITTORRENT_API_PREFIX))
      return await (this.options.qbittorrentApi?.handleRequest(request, response, admit) ??
        respond({
          code: 404,
          text: `the qBittorrent API is off; set ${agentOptionName('qbittorrent-api')} to on and restart the agent\n`,
        }))
    const isPairingRequest = method === 'POST' && url === PAIRING_PATH
    if (!isPairingRequest && method !== 'GET' && method !== 'HEAD')
      return respond({ code: 405, text: 'method not allowed: use GET or HEAD\n' })
    try {
      if (isPairingRequest)
        return respond(await handlePairingRequest(request, this.options.devices, this.options.now()))
      if (await this.mediaServer.handleRequest(request, response, admit)) return
      if (this.tryServeWebUiFile(request, response)) return
      const path = url.split('?')[0]!
      if (path === '/metrics' && !this.mayReadMetrics(request))
        return respond({
          code: 401,
          text: 'metrics need a token (authorization: Bearer ...), or use --health-port\n',
        })
      respond((await this.options.handleProbeOrMetrics(path)) ?? { code: 404, text: 'not found\n' })
    } catch (error) {
      this.options.onInternalError(error, `GET ${url.split('?')[0]}`)
      if (response.headersSent) response.destroy()
      else respond({ code: 500, text: 'internal error; see the agent log\n' })
    }
  }

  /** Only a local program needs no token. A reverse proxy is local too, but keeps the Host header. */
  private mayReadMetrics(request: IncomingMessage): boolean {
    const { host, authorization } = request.headers
    const isLocal = isFromLoopback(request) && isLoopbackHost(URL.parse(`http://${host}`)?.hostname ?? '')
    return isLocal || this.options.accessControl.authenticateBearer(authorization) !== null
  }

  private async authenticateAndProxyCall(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { accessControl, clusterProxy } = this.options
    const principal = accessControl.authenticateBearer(request.headers.authorization)
    if (principal === null)
      return sendConnectError(
        response,
        401,
        'unauthenticated',
        'a valid token is required (authorization: Bearer ...)',
      )
    if (!this.admitOrClose(request.socket, principal)) return
    if (clusterProxy === null)
      return sendConnectError(response, 404, 'unimplemented', 'this agent has no local tracker cluster')
    const revoked = (): void => void response.destroy()
    principal.revokedSignal.addEventListener('abort', revoked)
    await clusterProxy.proxyCall(request, response).catch((error: Error) => response.destroy(error))
    principal.revokedSignal.removeEventListener('abort', revoked)
  }

  /** Serves a web UI file. Returns false if the path is not part of the web UI. */
  private tryServeWebUiFile(
    { method, headers, url = '' }: IncomingMessage,
    response: ServerResponse,
  ): boolean {
    const requestInfo = {
      encoding: String(headers['accept-encoding'] ?? ''),
      etag: headers['if-none-match'] ?? '',
    }
    const fileResponse = this.webUiFiles.answer(url.split('?')[0]!, requestInfo)
    if (fileResponse === null) return false
    response.writeHead(fileResponse.code, fileResponse.headers)
    response.end(method === 'HEAD' ? undefined : fileResponse.body)
    return true
  }

  /** True if a remote client uses plaintext although this port requires TLS. */
  private isRemotePlaintext({ socket }: IncomingMessage): boolean {
    const { remoteAddress = '', localAddress } = socket
    const isLocalClient = remoteAddress === localAddress || LOOPBACK_ADDRESS_PATTERN.test(remoteAddress)
    return this.options.requiresTls && !('encrypted' in socket) && !isLocalClient
  }

  private handleUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { headers, url } = request
    socket.on('error', () => socket.destroy())
    const { accessControl } = this.options
    const rejection =
      accessControl.findOriginViolation(headers.host, headers.origin) ??
      (this.isRemotePlaintext(request) ? TLS_REQUIRED_MESSAGE : null)
    if (rejection !== null || url !== CONTROL_PATH) {
      const [code, text] =
        rejection === null
          ? ['404 Not Found', `the WebSocket endpoint is ${CONTROL_PATH}`]
          : ['403 Forbidden', rejection]
      rejectUpgrade(socket, code, text)
      return
    }
    const principal = accessControl.authenticateWebSocket(headers['sec-websocket-protocol'])
    if (principal !== null && !this.admitOrClose(request.socket, principal)) return
    const [code, reason] =
      principal === null
        ? [CLOSE.unauthorized, 'invalid token; pair this device with skep agent pair']
        : !this.webSocketSlots.tryAcquire(request.socket, slotOwnerOf(principal))
          ? [CLOSE.busy, `too many connections (limit ${MAX_WEBSOCKETS})`]
          : [null, '']
    // Browsers do not expose why a handshake failed, so accept it and send a close code instead.
    const server = code === null ? this.webSocketServer : this.closeCodeOnlyServer
    server.handleUpgrade(request, socket, head, (webSocket) => {
      webSocket.on('error', () => webSocket.terminate())
      if (code === null) this.acceptWebSocket(webSocket, principal!, socket, headers.origin !== undefined)
      else closeWebSocket(webSocket, code, reason)
    })
  }

  private acceptWebSocket(
    webSocket: WebSocket,
    principal: Principal,
    socket: Duplex,
    isBrowser: boolean,
  ): void {
    const connection = this.createConnection(principal, isBrowser, {
      send: (message) => {
        if (webSocket.bufferedAmount > MAX_SEND_BUFFER_BYTES) webSocket.terminate()
        else
          webSocket.send(message, { compress: isBrowser && message.length >= MIN_COMPRESSED_MESSAGE_BYTES })
      },
      get bufferedAmount() {
        return webSocket.bufferedAmount
      },
      close: (code: number, reason: string) => closeWebSocket(webSocket, code, reason),
    })
    const connected = { hasRespondedToPing: true }
    this.pingStateByWebSocket.set(webSocket, connected)
    webSocket.on('message', (data: RawData, binary) => {
      if (binary) closeWebSocket(webSocket, CLOSE.malformed, 'binary messages are not supported')
      else if (webSocket.readyState === webSocket.OPEN) connection.receive(String(data))
    })
    // Any received bytes count as a pong, because the real pong may be queued behind the slow upload of a
    // large .torrent file.
    socket.on('data', () => {
      connected.hasRespondedToPing = true
    })
    const revoked = (): void => closeWebSocket(webSocket, CLOSE.unauthorized, 'this device was revoked')
    principal.revokedSignal.addEventListener('abort', revoked)
    const onDisconnect = this.options.devices.trackConnection(principal, this.options.now)
    webSocket.once('close', () => {
      this.pingStateByWebSocket.delete(webSocket)
      principal.revokedSignal.removeEventListener('abort', revoked)
      onDisconnect()
      connection.onClose()
    })
  }

  private createConnection(
    principal: Principal,
    isBrowser: boolean,
    socket: ControlSocket,
  ): ControlConnection {
    const { stateFeed, dataSaverFeed, uploadReceipts, mediaServer } = this
    return new ControlConnection({
      ...this.options,
      socket,
      principal,
      stateFeed,
      dataSaverFeed,
      isBrowser,
      uploadReceipts,
      mediaServer,
      issuePairingOffer: () => this.issuePairingOffer(principal),
    })
  }

  /** Issues a pairing code on behalf of the given user or device. */
  issuePairingOffer(principal: Principal): PairingOffer {
    const issued = this.options.devices.issuePairingCode(principal, this.options.now())
    return { ...issued, ...this.options.webUiAddresses() }
  }

  private pingConnections(): void {
    for (const [webSocket, connected] of this.pingStateByWebSocket)
      if (!connected.hasRespondedToPing) webSocket.terminate()
      else {
        connected.hasRespondedToPing = false
        webSocket.ping()
      }
  }
}

/**
 * Responds to an upgrade request with an error. It destroys the socket afterwards, because the timeouts of
 * node:http no longer apply to it.
 */
function rejectUpgrade(socket: Duplex, status: string, text: string): void {
  const head = `HTTP/1.1 ${status}\r\nconnection: close\r\ncontent-type: text/plain`
  socket.end(`${head}\r\n\r\n${text}\n`, () => socket.destroy())
}

/** Closes a WebSocket with a code and reason, and terminates it if the client does not respond in time. */
function closeWebSocket(webSocket: WebSocket, code: number, reason: string): void {
  webSocket.close(code, Buffer.from(encodeCloseReason(reason)))
  const timeout = setTimeout(() => webSocket.terminate(), CLOSE_HANDSHAKE_TIMEOUT_MS)
  webSocket.once('close', () => clearTimeout(timeout))
}
