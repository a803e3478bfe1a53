// Shared parts of the HTTP benchmarks: starting Skep and a constant-response node:http baseline on loopback,
// and a load driver with one request in flight per connection.

import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import type { KeyPair } from '@skep/cli/tls/certificate-authority.ts'
import { freePort } from '@skep/testing/harness/ports.ts'
import { type Program, toFlags } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { startServer } from '../common/pin.ts'

export const CONNECTION_COUNT = 32

export type Target = {
  readonly name: string
  readonly port: number
  readonly pid: number
  readonly server: Program | null
}
/** A `fresh` mode opens a new connection for each request. */
export type ConnectionMode = 'keep-alive' | 'fresh' | 'tls' | 'tls, fresh'

/** Returns a small seeded random generator (mulberry32), so that every run sends the same requests. */
export function createSeededRandom(seed: number): () => number {
  let state = seed
  return () => {
    state = (state + 0x6d2b79f5) | 0
    let t = Math.imul(state ^ (state >>> 15), 1 | state)
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296
  }
}

export type ResponseTotals = {
  completedRequestCount: number
  returnedPeerCount: number
  responseBytes: number
  errorMessages: string[]
}
export type ResponseCheck = (head: string, body: Uint8Array, tally: ResponseTotals) => void

/** Opens a connection. The certificate is not verified, because only the server's cost is measured. */
const openConnection = (port: number, connectionMode: ConnectionMode, opened: () => void): Socket =>
  !connectionMode.startsWith('tls')
    ? connect(port, '127.0.0.1', opened)
    : connectTls({ port, host: '127.0.0.1', rejectUnauthorized: false }, opened)

/**
 * Sends requests over `CONNECTION_COUNT` connections until `next` returns null. `check`, if given, is called
 * for each response.
 */
export function sendRequests(
  port: number,
  next: () => string | null,
  check: ResponseCheck | null,
  connectionMode: ConnectionMode = 'keep-alive',
): Promise<ResponseTotals> {
  const tally: ResponseTotals = {
    completedRequestCount: 0,
    returnedPeerCount: 0,
    responseBytes: 0,
    errorMessages: [],
  }
  const fresh = connectionMode.endsWith('fresh')
  const client = () =>
    new Promise<boolean>((done) => {
      const socket = openConnection(port, connectionMode, send)
      let more = false
      let got = Buffer.alloc(0)
      function send(): void {
        const request = next()
        if (request === null) socket.end()
        else socket.write(fresh ? `${request.slice(0, -2)}Connection: close\r\n\r\n` : request, 'latin1')
      }
      socket.setNoDelay(true)
      socket.on('error', (error) => tally.errorMessages.push(error.message))
      socket.on('close', () => done(more))
      socket.on('data', (chunk: Buffer<ArrayBuffer>) => {
        got = got.length === 0 ? chunk : Buffer.concat([got, chunk])
        const end = got.indexOf('\r\n\r\n')
        if (end < 0) return
        const head = got.toString('latin1', 0, end)
        const length = Number(/content-length: *(\d+)/i.exec(head)?.[1])
        if (got.length < end + 4 + length) return
        tally.completedRequestCount++
        tally.responseBytes += length
        if (check !== null) check(head, got.subarray(end + 4, end + 4 + length), tally)
        got = got.subarray(end + 4 + length)
        more = fresh
        if (fresh) socket.destroy()
        else send()
      })
    })
  const one = async (): Promise<void> => {
    while (await client());
  }
  return Promise.all(Array.from({ length: CONNECTION_COUNT }, one)).then(() => tally)
}

/** Returns an iterator that yields the requests in a scattered order for `seconds`, and then null. */
export function iterateScattered<T>(requests: readonly T[], seconds: number): () => T | null {
  const until = performance.now() + seconds * 1000
  let n = 0
  return () => (performance.now() > until ? null : requests[(n++ * 7919) % requests.length]!)
}

/**
 * Returns the source of the baseline: a node:http or node:https server that sends a fixed body of `bytes`.
 */
export const constantServerScript = (bytes: number, pem?: KeyPair): string => `
const body = Buffer.alloc(${bytes}, 97)
require('node:http${pem === undefined ? '' : 's'}').createServer(${JSON.stringify(pem ?? {})}, (request, response) => {
  response.writeHead(200, { 'Content-Length': ${bytes} })
  response.end(body)
}).listen(Number(process.argv[1]), '127.0.0.1')`

export async function waitUntilReachable(
  port: number,
  server: Program,
  connectionMode: ConnectionMode = 'keep-alive',
): Promise<void> {
  const isReady = () =>
    new Promise<boolean>((done) => {
      const probe = 'GET /readyz HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n'
      const socket = openConnection(port, connectionMode, () => socket.write(probe))
      let got = ''
      socket.on('data', (chunk: Buffer<ArrayBuffer>) => {
        got += chunk.toString('latin1')
      })
      socket.on('error', () => {})
      socket.on('close', () => done(got.startsWith('HTTP/1.1 200 ')))
    })
  await server.until('the server is ready', 30_000, isReady)
}

export async function startTargetServer(
  name: string,
  folder: string,
  core: string | undefined,
  command: (port: number) => string[],
  ready: (port: number, server: Program) => Promise<void> = waitUntilReachable,
): Promise<Target> {
  const port = await freePort()
  const server = startServer(command(port), {
    cores: core,
    log: join(folder, `${name}.log`),
    cwd: folder,
  })
  await ready(port, server)
  return { name, port, pid: server.pid, server }
}

export async function startSkep(
  folder: string,
  core: string | undefined,
  url: string | undefined,
  pid: string | undefined,
  more: readonly string[] = [],
): Promise<Target> {
  if (url !== undefined) {
    const { hostname, port } = new URL(url)
    if (hostname !== '127.0.0.1' && hostname !== 'localhost')
      throw new Error('only local trackers are measured')
    return { name: 'tracker', port: Number(port || 80), pid: Number(pid ?? 0), server: null }
  }
  const udpPort = await freePort()
  const flags = toFlags({
    'udp-port': udpPort,
    'control-port': 0,
    'replica-port': 0,
    'data-dir': join(folder, 'data'),
    'log-level': 'warn',
    // Load from a few addresses would be treated as a flood.
    'flood-threshold': 0,
  })
  return startTargetServer('skep', folder, core, (port) =>
    skepCommand(['tracker', '--host=127.0.0.1', `--http-port=${port}`, ...flags, ...more]),
  )
}
