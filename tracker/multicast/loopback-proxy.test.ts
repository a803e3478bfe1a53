// Tests the local BEP 15 proxy: request forwarding, response routing and retransmission. The fake cluster
// ignores requests that do not use its latest connection ID.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import {
  decodeUdpResponse,
  EVENT_STARTED,
  encodeRequest,
  encodeUdpResponse,
  type UdpResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { LoopbackProxy, type OutgoingDatagram } from './loopback-proxy.ts'

const infoHash = new Uint8Array(20).fill(7)

function encodeAnnounce(transactionId: number, connectionId = 5n): Uint8Array {
  return encodeRequest({
    kind: 'announce',
    connectionId,
    transactionId,
    infoHash,
    peerId: infoHash,
    ip: 0,
    key: 9,
    downloaded: 0n,
    left: 1n,
    uploaded: 0n,
    event: EVENT_STARTED,
    numWant: 50,
    port: 6881,
    urlData: new Uint8Array(0),
  })
}

function encodeConnect(transactionId: number): Uint8Array {
  return encodeRequest({ kind: 'connect', transactionId })
}

/**
 * Creates a proxy and a fake cluster that accepts one connection ID at a time and can be made unresponsive.
 */
function createProxyWithFakeCluster() {
  let drawn = 100
  const proxy = new LoopbackProxy(() => drawn++)
  const cluster = { id: 1n, silent: false, requests: [] as string[] }
  /** Delivers datagrams to the cluster, and returns the responses that reach clients. */
  const deliver = (sent: readonly OutgoingDatagram[], now: number): string[] =>
    sent.flatMap(({ destinationClientAddress, bytes }) => {
      if (destinationClientAddress !== null) {
        const response = decodeUdpResponse(bytes, 4)
        return response.kind === 'refused'
          ? []
          : [`${destinationClientAddress}: ${response.kind} ${response.transactionId}`]
      }
      const request = decodeRequest(bytes)
      assert.ok(request.kind !== 'refused')
      cluster.requests.push(request.kind)
      const { transactionId } = request
      if (cluster.silent) return []
      if (request.kind !== 'connect' && request.connectionId !== cluster.id) return []
      const response: UdpResponse =
        request.kind === 'connect'
          ? { kind: 'connect', transactionId, connectionId: cluster.id }
          : { kind: 'announce', transactionId, intervalSeconds: 60, seeders: 1, leechers: 2, peers: [] }
      return deliver(proxy.handleResponse(encodeUdpResponse(response, 4), now), now)
    })
  return {
    proxy,
    cluster,
    request: (client: string, request: Uint8Array, now = 0) =>
      deliver(proxy.handleRequest(client, request, now), now),
    /** Advances time in steps of 250 ms. */
    wait: (from: number, until: number): string[] => {
      const responses: string[] = []
      for (let now = from; now <= until; now += 250)
        responses.push(...deliver(proxy.retransmitAndExpire(now), now).map((line) => `${now} ms ${line}`))
      return responses
    },
    requests: () => cluster.requests.splice(0).join(' '),
  }
}

test('clients with the same transaction ID get their own responses over one upstream connection', () => {
  const w = createProxyWithFakeCluster()
  assert.deepEqual(w.request('a', encodeConnect(1)), ['a: connect 1'])
  assert.deepEqual(w.request('a', encodeAnnounce(2)), ['a: announce 2'])
  assert.deepEqual(
    w.request('b', encodeAnnounce(2, 99n)),
    ['b: announce 2'],
    'any connection ID from a local client is accepted',
  )
  assert.equal(w.requests(), 'connect announce announce')
  assert.equal(w.proxy.pendingRequestCount, 0)
})

test('the proxy retransmits an unanswered request, and the client gets exactly one response', () => {
  const w = createProxyWithFakeCluster()
  w.cluster.silent = true
  assert.deepEqual(w.request('a', encodeAnnounce(2)), [])
  assert.deepEqual(w.wait(0, 5000), [])
  w.cluster.silent = false
  assert.deepEqual(w.wait(5250, 9000), ['7000 ms a: announce 2'])
  assert.deepEqual(w.wait(9250, 30_000), [])
  assert.deepEqual([w.proxy.pendingRequestCount, w.proxy.upstreamSilentSinceMs], [0, null])
})

test('if the cluster ignores a stale connection ID, the proxy renews it and responds a second later', () => {
  const w = createProxyWithFakeCluster()
  w.request('a', encodeAnnounce(2))
  w.cluster.id = 2n
  assert.deepEqual(w.request('a', encodeAnnounce(3), 10_000), [])
  assert.deepEqual(w.wait(10_250, 12_000), ['11000 ms a: announce 3'])
})

test("a client's retransmission does not create a second pending request in the proxy", () => {
  const w = createProxyWithFakeCluster()
  w.cluster.silent = true
  w.request('a', encodeAnnounce(2))
  w.request('a', encodeAnnounce(2), 100)
  assert.equal(w.proxy.pendingRequestCount, 1)
  w.cluster.silent = false
  assert.deepEqual(w.wait(250, 3000), ['1000 ms a: announce 2'])
})

test('pending requests are resent after switching to another tracker address', () => {
  const w = createProxyWithFakeCluster()
  w.request('a', encodeAnnounce(1))
  w.cluster.silent = true
  w.request('a', encodeAnnounce(2), 1000)
  assert.equal(w.proxy.upstreamSilentSinceMs, 1000)
  Object.assign(w.cluster, { silent: false, id: 7n })
  const sent = w.proxy.resetUpstream(4000)
  assert.equal(sent.length, 1)
  const response = encodeUdpResponse(
    { kind: 'connect', transactionId: readTransactionId(sent[0]!), connectionId: 7n },
    4,
  )
  assert.equal(w.proxy.handleResponse(response, 4000).length, 1)
})

test('the number of unanswered requests is limited, and they expire', () => {
  const w = createProxyWithFakeCluster()
  w.cluster.silent = true
  for (let i = 0; i < 5000; i++) w.request(`client ${i}`, encodeAnnounce(i))
  assert.deepEqual([w.proxy.pendingRequestCount, w.proxy.droppedRequestCount], [1024, 5000 - 1024])
  w.requests()
  w.wait(250, 60_250)
  assert.equal(w.proxy.pendingRequestCount, 0)
  assert.ok(w.requests().split(' ').length < 20, 'pending requests share one connect request')
})

test('malformed requests and responses are ignored', () => {
  const w = createProxyWithFakeCluster()
  const odd = encodeAnnounce(3)
  odd[11] = 9
  for (const bytes of [new Uint8Array(0), new Uint8Array(16), odd, new Uint8Array(3000)])
    assert.deepEqual(w.proxy.handleRequest('a', bytes, 0), [])
  w.cluster.silent = true
  w.request('a', encodeAnnounce(2))
  for (const bytes of [new Uint8Array(4), new Uint8Array(20), new Uint8Array(20).fill(1)])
    assert.deepEqual(w.proxy.handleResponse(bytes, 0), [])
  assert.equal(w.proxy.pendingRequestCount, 1)
})

function readTransactionId({ bytes }: OutgoingDatagram): number {
  return new DataView(bytes.buffer, bytes.byteOffset).getUint32(12)
}
