// Tests the gRPC/Connect API from Node.js: Connect over HTTP/1.1 and HTTP/2, gRPC, and plain JSON without a
// library.

import { Code, ConnectError, createClient, type Interceptor, type Transport } from '@connectrpc/connect'
import { createConnectTransport, createGrpcTransport } from '@connectrpc/connect-node'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { runConformanceSteps, type StepResult } from './conformance.ts'
import type { RunningTracker } from './trackers.ts'

type TransportFactory = (interceptors: Interceptor[]) => Transport

export async function testApiInNode({ url, token }: RunningTracker): Promise<StepResult[]> {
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
  const steps: StepResult[] = []
  for (const [label, number, open] of transports) {
    const client = createClient(Tracker, open([]))
    const reader = createClient(Tracker, open([withToken]))
    for (const { name, failure } of await runConformanceSteps({ client, reader, number, Code, ConnectError }))
      steps.push({ name: `${label}: ${name}`, failure })
  }
  return [...steps, await testPlainJson(url)]
}

/** Checks the JSON field names and encodings that clients such as curl depend on. */
async function testPlainJson(url: string): Promise<StepResult> {
  const name = 'hand-written JSON with hex hashes, and byte counts as strings or numbers'
  const post = async (call: string, body: object): Promise<Record<string, unknown>> => {
    const response = await fetch(`${url}/skep.tracker.v1.Tracker/${call}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    })
    if (!response.ok) throw new Error(`${call}: ${response.status} ${await response.text()}`)
    return (await response.json()) as Record<string, unknown>
  }
  try {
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
    return { name, failure: got === wanted ? null : `${got} instead of ${wanted}` }
  } catch (error) {
    return { name, failure: String(error) }
  }
}
