// The bridge's API for scripts. It listens only on loopback, requires the token and rejects requests from
// browsers. Message sizes are limited.
//
// - `POST /batch` sends requests (../scripts/messages.ts) and returns their results.
// - `POST /begin` resets the statistics, and `GET /report` returns them.

import { timingSafeEqual } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import * as v from 'valibot'
import { TargetError } from '../../generator/target.ts'
import { JobRequest } from './job.ts'
import { Load, type LoadSettings } from './load.ts'

/** Maximum number of loads (tracker and peer population) per bridge. */
const MAX_LOADS = 16
const MAX_MESSAGE_BYTES = 1 << 20
const Batch = v.pipe(v.string(), v.parseJson(), v.array(JobRequest))
const MAX_CONNECTIONS = 20_000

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
  const loadOf: LoadLookup = (trackerUrl, peerGroup) => {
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
  // Virtual users may pause for a whole announce interval, so idle connections are never closed.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    serveRequest(request, token, loadOf).then(
      (result) => response.end(JSON.stringify(result)),
      (error: Error) => response.writeHead(httpStatusOf(error)).end(`${error.message}\n`),
    )
  })
  server.maxConnections = MAX_CONNECTIONS
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return {
    port: (server.address() as AddressInfo).port,
    loads: () => open,
    async close() {
      for (const load of open) load.close()
      server.close()
      server.closeAllConnections()
    },
  }
}

/** Returns the load for a tracker URL and the number of the peer population that announces to it. */
type LoadLookup = (trackerUrl: string, peerGroup: number) => Promise<Load>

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

/** Returns the body of the response, or throws the reason why the request is rejected. */
async function serveRequest(request: IncomingMessage, token: string, loadOf: LoadLookup): Promise<unknown> {
  const { method, url = '', headers } = request
  if (headers.origin !== undefined) throw new RequestError(403, 'browsers may not use the bridge')
  const presented = Buffer.from(headers.authorization ?? '')
  const expected = Buffer.from(`Bearer ${token}`)
  if (presented.length !== expected.length || !timingSafeEqual(presented, expected))
    throw new RequestError(401, 'the token is missing or invalid: use the address that the bridge printed')
  const { pathname, searchParams } = new URL(url, 'http://bridge')
  const route = `${method} ${pathname}`
  if (!['POST /batch', 'POST /begin', 'GET /report'].includes(route))
    throw new RequestError(404, 'not found: use POST /batch, POST /begin or GET /report')
  const load = await loadOf(searchParams.get('to') ?? '', Number(searchParams.get('crowd')))
  if (route === 'POST /begin') load.stats.reset()
  if (route !== 'POST /batch') return load.stats.report()
  const batch = v.safeParse(Batch, String(await readBody(request)), { abortEarly: true })
  if (!batch.success) throw new RequestError(400, v.summarize(batch.issues))
  return await load.send(batch.output)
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
