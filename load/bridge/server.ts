// The bridge's API for scripts. It listens only on loopback, requires the token and rejects requests from
// browsers. Message sizes and pending requests are limited.
//
// - `POST /batch` sends records and returns when all have completed.
// - `GET /talk` opens a WebSocket that streams records and results.
// - `POST /begin` resets the statistics, and `GET /report` returns them.

import { timingSafeEqual } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { type WebSocket, WebSocketServer } from 'ws'
import { TargetError } from '../generator/target.ts'
import { MAX_RECORDS, RECORD_BYTES } from '../k6/records.ts'
import { type Head, type Refusal, type Refuse, type Reply, type Route, serveHttp } from './http.ts'
import { encodeJobResult, type Job, type JobRequest, readJobRequest } from './job.ts'
import { Load, type LoadSettings } from './load.ts'

/** Maximum number of loads (tracker and peer population) per bridge. */
const MAX_LOADS = 16
/** Maximum number of pending records per WebSocket. */
const MAX_PENDING_RECORDS = 4 * MAX_RECORDS
const MAX_MESSAGE_BYTES = MAX_RECORDS * RECORD_BYTES
/** WebSocket close codes (RFC 6455, section 7.4.1). */
const [GOING_AWAY, POLICY] = [1001, 1008]

export type Bridge = { readonly port: number; readonly loads: () => readonly Load[]; close(): Promise<void> }

export async function openBridge(port: number, token: string, settings: LoadSettings): Promise<Bridge> {
  const loads = new Map<string, Promise<Load>>()
  const open: Load[] = []
  const loadOf: LoadOf = ({ to, crowd }) => {
    const key = `${crowd} ${to}`
    let load = loads.get(key)
    if (load !== undefined) return load
    if (loads.size >= MAX_LOADS)
      return Promise.reject(new TargetError(`one bridge loads at most ${MAX_LOADS} trackers`))
    if (!(crowd >= 0 && crowd < MAX_LOADS)) return Promise.reject(new TargetError('there is no such crowd'))
    load = Load.open(to, crowd, settings)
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
  const server = await serveHttp(port, MAX_MESSAGE_BYTES, (head) => routeOf(head, token, loadOf, webSockets))
  return {
    port: server.port,
    loads: () => open,
    async close() {
      for (const load of open) load.close()
      for (const webSocket of webSockets.clients) webSocket.close(GOING_AWAY)
      server.close()
    },
  }
}

/** A tracker URL and the number of the peer population (`crowd`) that announces to it. */
type LoadTarget = { readonly to: string; readonly crowd: number }
type LoadOf = (target: LoadTarget) => Promise<Load>

function routeOf(head: Head, token: string, loadOf: LoadOf, webSockets: WebSocketServer): Route {
  const refusal = checkAccess(head, token)
  if (refusal !== undefined) return { refusal }
  const { pathname, searchParams } = new URL(head.url, 'http://bridge')
  const target = { to: searchParams.get('to') ?? '', crowd: Number(searchParams.get('crowd') ?? 0) }
  switch (`${head.method} ${pathname}`) {
    case 'POST /batch':
      return { answer: batches(target, loadOf) }
    case 'POST /begin':
    case 'GET /report':
      return {
        answer: (_, reply, refuse) => {
          loadOf(target).then(
            (load) => {
              if (pathname === '/begin') load.begin()
              reply('application/json', Buffer.from(JSON.stringify(load.report())))
            },
            (error: Error) => refuse(...errorResponse(error)),
          )
        },
      }
    case 'GET /talk':
      return { upgrade: (socket, refuse) => void accept(webSockets, head, socket, loadOf(target), refuse) }
    default:
      return {
        refusal: [404, 'there is POST /batch, POST /begin, GET /report and a WebSocket at /talk'],
      }
  }
}

/** Returns the status and message with which to reject a request, or undefined if it is authorized. */
function checkAccess({ headers }: Head, token: string): Refusal | undefined {
  if (headers.origin !== undefined) return [403, 'browsers have no business here']
  const presented = Buffer.from(headers.authorization ?? '')
  const expected = Buffer.from(`Bearer ${token}`)
  if (presented.length !== expected.length || !timingSafeEqual(presented, expected))
    return [401, 'the token is missing or wrong: it is in the address that the bridge printed']
  return undefined
}

const errorResponse = (error: Error): Refusal => [error instanceof TargetError ? 400 : 500, error.message]

/** Returns the handler of `POST /batch`. It responds once all records of the message have completed. */
function batches(target: LoadTarget, loadOf: LoadOf): Extract<Route, { answer: unknown }>['answer'] {
  let known: Load | undefined
  const submit = (load: Load, requests: readonly JobRequest[], reply: Reply): void => {
    const results: Uint8Array[] = []
    load.ask(requests, (job) => {
      results.push(encodeJobResult(job))
      if (results.length === requests.length)
        reply('application/octet-stream', results.length === 1 ? results[0]! : Buffer.concat(results))
    })
  }
  return (body, reply, refuse) => {
    const requests = parseRequests(body)
    if (typeof requests === 'string') return refuse(400, requests)
    if (known !== undefined) return submit(known, requests, reply)
    loadOf(target).then(
      (load) => {
        known = load
        submit(load, requests, reply)
      },
      (error: Error) => refuse(...errorResponse(error)),
    )
  }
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

/**
 * Completes the WebSocket handshake once the load is open. The client sends nothing before then (RFC 6455,
 * section 4.1).
 */
async function accept(
  webSockets: WebSocketServer,
  head: Head,
  socket: Socket,
  load: Promise<Load>,
  refuse: Refuse,
): Promise<void> {
  try {
    const known = await load
    // `handleUpgrade` reads only the method, URL and headers of the request.
    webSockets.handleUpgrade(head as unknown as IncomingMessage, socket, Buffer.alloc(0), (webSocket) =>
      serveWebSocket(webSocket, known),
    )
  } catch (error) {
    refuse(...errorResponse(error as Error))
  }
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
    if (typeof requests === 'string') return webSocket.close(POLICY, requests)
    waiting += requests.length
    if (waiting > MAX_PENDING_RECORDS)
      return webSocket.close(POLICY, `more than ${MAX_PENDING_RECORDS} records wait for answers`)
    load.ask(requests, done)
  })
}
