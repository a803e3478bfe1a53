// Test helpers for this folder: an HTTP front end on a local replica, and clients for it.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request as httpRequest } from 'node:http'
import { connect, type Socket } from 'node:net'
import { after, type TestContext } from 'node:test'
import {
  type AnnounceReply,
  announceQuery,
  type FailureReply,
  type ScrapeReply,
  scrapeQuery,
  strictAnnounceReply,
  strictScrapeReply,
} from '@skep/wire/tracker/http-tracker.ts'
import { APPLIED } from '../../threads/outcome.ts'
import { monotonicMs } from '../../threads/state.ts'
import { trust } from '../../threads/trusted-proxies.case.ts'
import type { RpcPermission } from '../rpc/permissions.ts'
import { type TrackerServiceOptions, trackerRpcHandlerFactory } from '../rpc/tracker-service.ts'
import type { TrackedConnection } from './connection-owner.ts'
import { LocalReplica, type LocalReplicaOptions } from './local-replica.case.ts'
import { ForwardingWarnings } from './request/forwarding-warnings.ts'
import { connectErrorResponse } from './request/messages.ts'
import { type HttpFrontEnd, type HttpOptions, startHttp } from './server.ts'

export type HttpTestSetup = Pick<HttpOptions, 'trustedProxies' | 'forwardingWarnings'> & {
  readonly replica: LocalReplica
  readonly frontEnd: HttpFrontEnd
  readonly port: number
}

export type HttpTestOptions = Partial<
  Omit<HttpOptions, 'trustedProxies'> &
    Pick<TrackerServiceOptions, 'serveSwarmListing'> & { readonly trustedProxies: readonly string[] }
>

export async function setUp(
  t: TestContext | null,
  http: HttpTestOptions = {},
  local: LocalReplicaOptions = {},
): Promise<HttpTestSetup> {
  const replica = new LocalReplica(local)
  const trustedProxies = trust(http.trustedProxies ?? [])
  const forwardingWarnings = new ForwardingWarnings(trustedProxies, () => {})
  const frontEnd = await startHttp({
    hosts: ['127.0.0.1'],
    port: 0,
    store: replica.storeBuffers,
    servingState: replica.sharedStateBuffer,
    changeRingBuffers: replica.changeRingBuffers,
    requestTimeoutMs: 30_000,
    maxAwaitingLeader: 100,
    maxConnections: 100,
    minIntervalSeconds: 60,
    fullScrape: false,
    version: '9.9.9',
    udpPort: 6969,
    stats: () => ({ role: 'leader' }),
    metricsText: async () => 'skep_info 1\n',
    ready: () => ({ ok: true, reason: '' }),
    live: () => ({ ok: true, reason: '' }),
    rpc: trackerRpcHandlerFactory({
      publish: replica.publish,
      serveSwarmListing:
        http.serveSwarmListing ??
        (async () => connectErrorResponse(501, 'unimplemented', 'this test has no listing handler')),
      serveControlApi: async () => connectErrorResponse(501, 'unimplemented', 'this test has no control API'),
      permissionOf: (authorization) => PERMISSION_BY_AUTHORIZATION[authorization] ?? 'invalid',
    }),
    webUiFile: () => null,
    ...http,
    trustedProxies,
    forwardingWarnings,
  })
  const end = async () => {
    replica.commitResultToReport = APPLIED
    replica.sharedState.wakeReplicaThread()
    await frontEnd.stop()
    await replica.stop()
  }
  if (t === null) after(end)
  else t.after(end)
  return { replica, frontEnd, port: frontEnd.port, trustedProxies, forwardingWarnings }
}

/** The RPC permission that each test token grants, by the value of the `authorization` header. */
const PERMISSION_BY_AUTHORIZATION: { readonly [authorization: string]: RpcPermission } = {
  'Bearer reads': 'read',
  'Bearer writes': 'write',
}

export type HttpTestResponse = {
  readonly status: number
  readonly headers: NodeJS.Dict<string | string[]>
  readonly body: Buffer
}

export function get(
  port: number,
  path: string,
  options: { host?: string; method?: string; headers?: Record<string, string>; body?: string } = {},
): Promise<HttpTestResponse> {
  return new Promise((resolve, reject) => {
    const { host = '127.0.0.1', method = 'GET', headers = {}, body } = options
    const request = httpRequest({ host, port, path, method, headers, agent: false }, (response) => {
      const chunks: Buffer[] = []
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.on('end', () =>
        resolve({ status: response.statusCode!, headers: response.headers, body: Buffer.concat(chunks) }),
      )
    })
    request.on('error', reject)
    request.end(body)
  })
}

export function twentyBytesFilledWith(n: number) {
  return new Uint8Array(20).fill(n)
}

export type AnnounceOverrides = Partial<Parameters<typeof announceQuery>[0]>

export function testAnnounceQuery(n: number, overrides: AnnounceOverrides = {}) {
  return announceQuery({
    infoHash: twentyBytesFilledWith(1),
    peerId: twentyBytesFilledWith(64 + n),
    port: 7000 + n,
    uploaded: 0,
    downloaded: 0,
    left: 5,
    ...overrides,
  })
}

export async function announce(
  { port }: { port: number },
  n: number,
  overrides: AnnounceOverrides = {},
  options: Parameters<typeof get>[2] = {},
): Promise<AnnounceReply> {
  const { status, body } = await get(port, `/announce?${testAnnounceQuery(n, overrides)}`, options)
  assert.equal(status, 200)
  const reply = strictAnnounceReply(body)
  assert(reply.kind === 'announce', JSON.stringify(reply))
  return reply
}

export async function expectAnnounceFailure(
  port: number,
  path: string,
  options: Parameters<typeof get>[2] = {},
  status = 200,
): Promise<FailureReply> {
  const result = await get(port, path, options)
  assert.equal(result.status, status)
  const reply = strictAnnounceReply(result.body)
  assert(reply.kind === 'failure', JSON.stringify(reply))
  return reply
}

export async function scrape(port: number, ...hashes: Uint8Array[]): Promise<ScrapeReply> {
  const reply = strictScrapeReply((await get(port, `/scrape?${scrapeQuery(hashes)}`)).body)
  assert(reply.kind === 'scrape', JSON.stringify(reply))
  return reply
}

/** Waits until `condition` returns true, checking once per event loop iteration. */
export async function waitUntil(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve))
}

/** Runs the timeout check of every open connection as if `ms` milliseconds had passed. */
export function checkTimeoutsAsIfElapsed(front: object, ms: number, nearLimit = false): void {
  const { connections } = front as { connections: Set<TrackedConnection> }
  for (const each of connections) each.closeIfTimedOut(monotonicMs() + ms, nearLimit)
}

/**
 * Returns the total bytes of unprocessed requests and unsent responses that the HTTP server holds for its
 * clients.
 */
export function bufferedBytesOf(front: object): number {
  return (front as { bufferedBytes: number }).bufferedBytes
}

export function peerPorts(reply: AnnounceReply) {
  return reply.peers.map((peer) => peer.port).sort()
}

/**
 * Sends `text` on a raw socket and returns what is received until the server closes or `count` responses have
 * arrived.
 */
export async function sendRaw(
  port: number,
  text: string | readonly string[],
  count = Number.POSITIVE_INFINITY,
): Promise<string> {
  const socket: Socket = connect(port, '127.0.0.1')
  let got = ''
  socket.on('error', () => {})
  socket.on('data', (chunk) => {
    got += chunk.toString('latin1')
    if (got.split('HTTP/1.1 ').length > count) socket.end()
  })
  await once(socket, 'connect')
  const closed = new Promise((resolve) => socket.once('close', resolve))
  for (const piece of typeof text === 'string' ? [text] : text) {
    socket.write(piece)
    await new Promise((resolve) => setImmediate(resolve))
  }
  await closed
  return got
}

export function rawGetRequest(path: string, rest = '') {
  return `GET ${path} HTTP/1.1\r\nHost: t\r\n${rest}\r\n`
}

export function statusCodesIn(text: string) {
  return [...text.matchAll(/HTTP\/1\.1 (\d+)/g)].map((match) => Number(match[1]))
}
