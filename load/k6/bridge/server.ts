// The bridge's API for scripts. It listens only on loopback, requires the token and rejects requests from
// browsers. Message sizes and pending requests are limited.
//
// - `POST /batch` sends records and returns when all have completed.
// - `GET /talk` opens a WebSocket that streams records and results.
// - `POST /begin` resets the statistics, and `GET /report` returns them.

import { timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse, STATUS_CODES } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import { type WebSocket, WebSocketServer } from 'ws'
import { TargetError } from '../../generator/target.ts'
import { MAX_RECORDS, RECORD_BYTES } from '../scripts/records.ts'
import { encodeJobResult, type Job, type JobRequest, readJobRequest } from './job.ts'
import { Load, type LoadSettings } from './load.ts'

/** Maximum number of loads (tracker and peer population) per bridge. */
const MAX_LOADS = 16
/** Maximum number of pending records per WebSocket. */
const MAX_PENDING_RECORDS = 4 * MAX_RECORDS
const MAX_MESSAGE_BYTES = MAX_RECORDS * RECORD_BYTES
const MAX_CONNECTIONS = 20_000
/** WebSocket close codes (RFC 6455, section 7.4.1). */
const [CLOSE_GOING_AWAY, CLOSE_POLICY_VIOLATION] = [1001, 1008]

export type Bridge = { readonly port: number; readonly loads: () => readonly Load[]; close(): Promise<void> }

/** Removes the bridge's simulated peers from their trackers, and reports the outcome for each load. */
export async function removeSimulatedPeers(bridge: Bridge, report: (text: string) => void): Promise<void> {
  for (const load of bridge.loads()) {
    const { host } = new URL(load.url)
    report(`removing the simulated peers from ${host}`)
    const count = await load.removePeers()
    if (count > 0)
      report(`${host} did not confirm the removal of ${count} peers; they stay until they expire`)
  }
}

export async function openBridge(port: number, token: string, settings: LoadSettings): Promise<Bridge> {
  const loads = new Map<string, Promise<Load>>()
  const open: Load[] = []
  const loadOf: LoadLookup = ({ trackerUrl, peerGroup }) => {
    const key = `${peerGroup} ${trackerUrl}`
    let load = loads.get(key)
    if (load !== undefined) return load
    if (loads.size >= MAX_LOADS)
      return Promise.reject(new TargetError(`one bridge can test at most ${MAX_LOADS} trackers`))
    if (!(peerGroup >= 0 && peerGroup < MAX_LOADS))
      return Promise.reject(new TargetError('unknown peer group'))
    load = Load.open(trackerUrl, peerGroup, settings)
    loads.set(key, load)
    load.then(
      (one) => open.push(one),
      // Do not cache failures. The host name may resolve later.
      () => loads.delete(key),
    )
    return load
  }
  const webSockets = new WebSocketServer({
    noServer: true,
    perMessageDeflate: false,
    maxPayload: MAX_MESSAGE_BYTES,
  })
  // Virtual users may pause for a whole announce interval, so idle connections are never closed.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    serveRequest(request, response, token, loadOf).catch((error: Error) => {
      response.writeHead(httpStatusOf(error), { 'content-type': 'text/plain' }).end(`${error.message}\n`)
    })
  })
  server.on('upgrade', (request: IncomingMessage, socket: Duplex, rest: Buffer) => {
    socket.on('error', () => {})
    loadForUpgrade(request, token, loadOf).then(
      (load) =>
        webSockets.handleUpgrade(request, socket, rest, (webSocket) => serveWebSocket(webSocket, load)),
      (error: Error) => {
        const head = `HTTP/1.1 ${httpStatusOf(error)} ${STATUS_CODES[httpStatusOf(error)]}\r\nconnection: close`
        socket.end(`${head}\r\n\r\n${error.message}\n`, () => socket.destroy())
      },
    )
  })
  server.maxConnections = MAX_CONNECTIONS
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return {
    port: (server.address() as AddressInfo).port,
    loads: () => open,
    async close() {
      for (const load of open) load.close()
      for (const webSocket of webSockets.clients) {
        webSocket.close(CLOSE_GOING_AWAY)
        webSocket.terminate()
      }
      server.close()
      server.closeAllConnections()
    },
  }
}

/** A tracker URL and the number of the peer population (`peerGroup`) that announces to it. */
type LoadTarget = { readonly trackerUrl: string; readonly peerGroup: number }
type LoadLookup = (target: LoadTarget) => Promise<Load>

/** A rejected request, with its HTTP status. */
class RequestError extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

function httpStatusOf(error: Error): number {
  return error instanceof RequestError ? error.status : error instanceof TargetError ? 400 : 500
}

function notFound(): RequestError {
  return new RequestError(404, 'not found: use POST /batch, POST /begin, GET /report or a WebSocket at /talk')
}

/** Returns a request's method and path, and its target. Throws a RequestError if it is not authorized. */
function authorize(
  { method, url = '', headers }: IncomingMessage,
  token: string,
): { route: string; target: LoadTarget } {
  if (headers.origin !== undefined) throw new RequestError(403, 'browsers may not use the bridge')
  const presented = Buffer.from(headers.authorization ?? '')
  const expected = Buffer.from(`Bearer ${token}`)
  if (presented.length !== expected.length || !timingSafeEqual(presented, expected))
    throw new RequestError(401, 'the token is missing or invalid: use the address that the bridge printed')
  const { pathname, searchParams } = new URL(url, 'http://bridge')
  const target = {
    trackerUrl: searchParams.get('to') ?? '',
    peerGroup: Number(searchParams.get('crowd') ?? 0),
  }
  return { route: `${method} ${pathname}`, target }
}

async function serveRequest(
  request: IncomingMessage,
  response: ServerResponse,
  token: string,
  loadOf: LoadLookup,
): Promise<void> {
  const { route, target } = authorize(request, token)
  const send = (type: string, body: Uint8Array): void =>
    void response.writeHead(200, { 'content-type': type, 'content-length': body.length }).end(body)
  if (route === 'POST /batch') {
    const requests = parseRequests(await readBody(request))
    if (typeof requests === 'string') throw new RequestError(400, requests)
    const results: Uint8Array[] = []
    const load = await loadOf(target)
    load.submitRequests(requests, (job) => {
      if (results.push(encodeJobResult(job)) === requests.length)
        send('application/octet-stream', Buffer.concat(results))
    })
  } else if (route === 'POST /begin' || route === 'GET /report') {
    const load = await loadOf(target)
    if (route === 'POST /begin') load.resetStatistics()
    send('application/json', Buffer.from(JSON.stringify(load.report())))
  } else throw notFound()
}

/** Returns the load that a WebSocket upgrade request names. */
async function loadForUpgrade(request: IncomingMessage, token: string, loadOf: LoadLookup): Promise<Load> {
  const { route, target } = authorize(request, token)
  if (route !== 'GET /talk') throw notFound()
  return await loadOf(target)
}

/** Reads the request body. Rejects if it exceeds MAX_MESSAGE_BYTES, and discards the remainder. */
function readBody(request: IncomingMessage): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    let bytes = 0
    request.on('data', (chunk: Buffer) => {
      bytes += chunk.length
      if (bytes <= MAX_MESSAGE_BYTES) chunks.push(chunk)
      else reject(new RequestError(413, `a message may have at most ${MAX_MESSAGE_BYTES} bytes`))
    })
    request.on('end', () => resolve(Buffer.concat(chunks)))
  })
}

/** Parses the records of a message. Returns an error message if it is malformed. */
function parseRequests(message: Buffer): JobRequest[] | string {
  const { length } = message
  if (length === 0 || length % RECORD_BYTES !== 0)
    return `a message consists of records of ${RECORD_BYTES} bytes`
  const words = new Uint32Array(length >> 2)
  new Uint8Array(words.buffer).set(message)
  const requests: JobRequest[] = []
  for (let at = 0; at < words.length; at += RECORD_BYTES >> 2) {
    const submit = readJobRequest(words, at)
    if (typeof submit === 'string') return submit
    requests.push(submit)
  }
  return requests
}

/** Serves a WebSocket. Results from one event loop iteration are sent in one message. */
function serveWebSocket(webSocket: WebSocket, load: Load): void {
  let results: Uint8Array[] = []
  let waiting = 0
  const flush = (): void => {
    const all = results
    results = []
    webSocket.send(all.length === 1 ? all[0]! : Buffer.concat(all))
  }
  const done = (job: Job): void => {
    waiting--
    if (webSocket.readyState !== webSocket.OPEN) return
    if (results.push(encodeJobResult(job)) === 1) setImmediate(flush)
  }
  webSocket.on('error', () => {})
  webSocket.on('message', (data: Buffer) => {
    const requests = parseRequests(data)
    if (typeof requests === 'string') return webSocket.close(CLOSE_POLICY_VIOLATION, requests)
    waiting += requests.length
    if (waiting > MAX_PENDING_RECORDS)
      return webSocket.close(
        CLOSE_POLICY_VIOLATION,
        `more than ${MAX_PENDING_RECORDS} requests are waiting for responses`,
      )
    load.submitRequests(requests, done)
  })
}
