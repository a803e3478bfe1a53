// Tests the gRPC/Connect API from Node.js: Connect over HTTP/1.1 and HTTP/2, gRPC, and plain JSON without a
// library.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Code, ConnectError, createClient, type Interceptor, type Transport } from '@connectrpc/connect'
import { createConnectTransport, createGrpcTransport } from '@connectrpc/connect-node'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { STEPS } from './conformance.ts'
import type { RunningTracker } from './trackers.ts'

type TransportFactory = (interceptors: Interceptor[]) => Transport

export function testApiInNode({ url, token }: RunningTracker): void {
  const withToken: Interceptor = (next) => (request) => {
    request.header.set('authorization', `Bearer ${token}`)
    return next(request)
  }
  const transports: readonly (readonly [string, number, TransportFactory])[] = [
    [
      'JSON over HTTP/1.1',
      10,
      (interceptors) =>
        createConnectTransport({ baseUrl: url, httpVersion: '1.1', useBinaryFormat: false, interceptors }),
    ],
    [
      'Connect over HTTP/2',
      20,
      (interceptors) => createConnectTransport({ baseUrl: url, httpVersion: '2', interceptors }),
    ],
    ['gRPC', 30, (interceptors) => createGrpcTransport({ baseUrl: url, interceptors })],
  ]
  for (const [label, number, open] of transports)
    test(label, async (t) => {
      const client = createClient(Tracker, open([]))
      const reader = createClient(Tracker, open([withToken]))
      for (const [name, run] of STEPS)
        await t.test(name, () => run({ client, reader, number, Code, ConnectError }))
    })
  test('hand-written JSON with hex hashes, and byte counts as strings or numbers', () => testPlainJson(url))
}

/** Checks the JSON field names and encodings that clients such as curl depend on. */
async function testPlainJson(url: string): Promise<void> {
  const post = async (call: string, body: object): Promise<Record<string, unknown>> => {
    const response = await fetch(`${url}/skep.tracker.v1.Tracker/${call}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    })
    if (!response.ok) throw new Error(`${call}: ${response.status} ${await response.text()}`)
    return (await response.json()) as Record<string, unknown>
  }
  const infoHash = '28'.repeat(20)
  const peerId = '2d'.repeat(20)
  await post('Publish', { infoHash, name: 'by curl', sizeBytes: 123, peerId, port: 4001 })
  const base64 = Buffer.from(infoHash, 'hex').toString('base64')
  const joined = { infoHash: base64, peerId: '2e'.repeat(20), port: 4002, leftBytes: '1', event: 'started' }
  const { peers, seeders, leechers, completed } = await post('Announce', joined)
  const { swarms } = await post('Scrape', { infoHashes: [infoHash] })
  const got = JSON.stringify([peers, seeders, leechers, completed, swarms])
  const wanted = JSON.stringify([
    [{ address: '127.0.0.1', port: 4001 }],
    1,
    1,
    0,
    [{ infoHash: base64, seeders: 1, leechers: 1, completed: 0 }],
  ])
  assert.equal(got, wanted)
}
