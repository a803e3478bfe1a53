// Tests the proxy port with an in-memory socket and a manual clock: which address counts as the client, which
// header a response has, and that only the leader responds to multicast requests, at most once.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { trust } from '../../../threads/fixtures/trusted-proxies.ts'
import { WAITING_FOR_LEADER_OR_LEASE } from '../../../threads/state.ts'
import {
  connectionIdOf,
  connectRequest,
  createProxiedWorker,
  describeResponses,
  describeSppResponses,
  MULTICAST_GROUP,
  multicastRequest,
  scrapeRequest,
  startedAnnounce,
  withProxyV2Header,
  withProxyV2LocalHeader,
  withSppHeader,
} from '../fixtures/proxied-worker.ts'

test('treats a client behind a proxy like a direct client with its own address', () => {
  const w = createProxiedWorker()
  const first = w.exchange(withProxyV2Header(connectRequest(1)))
  assert.deepEqual([describeResponses(first), first[0]!.to], [['connect 1'], '127.0.0.1:9'])
  assert.deepEqual(w.exchange(withProxyV2Header(startedAnnounce(connectionIdOf(first), 2))), [])
  const joined = w.commit()
  assert.deepEqual([describeResponses(joined), joined[0]!.to], [['announce 2'], '127.0.0.1:9'])
  const id6 = connectionIdOf(w.exchange(withProxyV2Header(connectRequest(3), { client: '5.6.7.8' })))
  w.exchange(withProxyV2Header(startedAnnounce(id6, 4), { client: '5.6.7.8' }))
  const response = decodeUdpResponse(w.commit()[0]!.bytes, 4)
  assert.deepEqual(response.kind === 'announce' && response.peers, [{ address: '5.6.7.7', port: 1002 }])
})

test("binds a connection ID to the client's address, not the proxy's", () => {
  const w = createProxiedWorker()
  const id = connectionIdOf(w.exchange(withProxyV2Header(connectRequest(1))))
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(scrapeRequest(id, 2)))), ['scrape 2'])
  assert.deepEqual(w.exchange(withProxyV2Header(scrapeRequest(id, 3), { client: '5.6.7.8' })), [])
  assert.equal(w.count('badConnectionId'), 1)
})

test('adds a Simple Proxy Protocol (SPP) header to immediate and deferred responses to SPP requests', () => {
  const w = createProxiedWorker()
  const first = w.exchange(withSppHeader(connectRequest(1), { client: '2001:db8::7', to: '2001:db8::1' }))
  assert.deepEqual(describeSppResponses(first), ['v6:7000 via v6:5556: connect 1'])
  const id = connectionIdOf(w.exchange(withSppHeader(connectRequest(2))))
  w.exchange(withSppHeader(startedAnnounce(id, 3)))
  assert.deepEqual(describeSppResponses(w.commit()), ['5.6.7.7:7000 via 198.51.100.1:5556: announce 3'])
  // The response to a PROXY v2 request with an arrival time also gets a Simple Proxy Protocol header.
  assert.deepEqual(
    describeSppResponses(w.exchange(withProxyV2Header(scrapeRequest(id, 4), { arrivedMs: 9999 }))),
    ['5.6.7.7:7000 via 198.51.100.1:5556: scrape 4'],
  )
})

test('treats a request with the PROXY v2 LOCAL command as coming from the proxy itself', () => {
  const w = createProxiedWorker()
  const id = connectionIdOf(w.exchange(withProxyV2LocalHeader(connectRequest(1))))
  assert.deepEqual(describeResponses(w.exchange(withProxyV2LocalHeader(scrapeRequest(id, 2)))), ['scrape 2'])
  assert.deepEqual(
    describeResponses(w.exchange(withProxyV2Header(scrapeRequest(id, 3), { client: '127.0.0.1' }))),
    ['scrape 3'],
  )
})

test('drops datagrams from untrusted senders and datagrams without a proxy header', () => {
  const w = createProxiedWorker()
  assert.deepEqual(
    w.exchange(connectRequest(1), new Uint8Array(0), withSppHeader(connectRequest(1)).subarray(0, 37)),
    [],
  )
  assert.equal(w.count('proxiedMalformed'), 3)
  w.arriving.push({ from: [10, 0, 0, 1], port: 9, bytes: withProxyV2Header(connectRequest(1)) })
  assert.deepEqual(w.exchange(), [])
  assert.equal(w.count('proxiedUntrusted'), 1)

  const open = createProxiedWorker('0.0.0.0', trust(['10.0.0.0/8']))
  assert.deepEqual(
    open.exchange(withProxyV2Header(connectRequest(1))),
    [],
    'loopback is trusted on loopback only',
  )
  open.arriving.push({ from: [10, 0, 0, 1], port: 9, bytes: withProxyV2Header(connectRequest(2)) })
  assert.deepEqual(describeResponses(open.exchange()), ['connect 2'])
})

test('serves a client that a PROXY v1 line names, and does not read a second line', () => {
  const w = createProxiedWorker()
  const withLine = (client: string, request: Uint8Array) =>
    Buffer.concat([Buffer.from(`PROXY TCP4 ${client} 198.51.100.1 7000 6969\r\n`), request])
  const id = connectionIdOf(w.exchange(withLine('5.6.7.7', connectRequest(1))))
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(scrapeRequest(id, 2)))), ['scrape 2'])
  assert.deepEqual(w.exchange(withLine('5.6.7.8', scrapeRequest(id, 3))), [])
  assert.deepEqual(w.exchange(withLine('5.6.7.8', withLine('5.6.7.7', scrapeRequest(id, 4)))), [])
})

test('follows changes of the trusted networks', () => {
  const proxies = trust([])
  const w = createProxiedWorker('0.0.0.0', proxies)
  const others = Array.from({ length: 5000 }, (_, i) => `11.${i >> 7}.${(i & 127) * 2}.0/24`)
  const served = [[...others, '127.0.0.1'], others, ['127.0.0.0/8'], []].map((networks) => {
    trust(networks, proxies)
    return w.exchange(withProxyV2Header(connectRequest(1))).length
  })
  assert.deepEqual(served, [1, 0, 1, 0])
})

test('only the leader responds to a multicast request', () => {
  const w = createProxiedWorker()
  const id = connectionIdOf(w.exchange(multicastRequest(connectRequest(1), 9999)))
  assert.deepEqual(describeSppResponses(w.exchange(multicastRequest(scrapeRequest(id, 2), 9999))), [
    `5.6.7.7:7000 via ${MULTICAST_GROUP}:5556: scrape 2`,
  ])
  w.control.setLeadershipPeriod(Number.POSITIVE_INFINITY, 0)
  assert.deepEqual(
    w.exchange(multicastRequest(connectRequest(3), 9999), multicastRequest(scrapeRequest(id, 4), 9999)),
    [],
  )
  assert.equal(w.count('multicastNotLeader'), 2)
  assert.deepEqual(
    describeResponses(w.exchange(withProxyV2Header(scrapeRequest(id, 5)))),
    ['scrape 5'],
    'a follower still serves direct requests',
  )
})

test('drops a multicast request whose proxy header has no arrival timestamp', () => {
  const w = createProxiedWorker()
  assert.deepEqual(
    w.exchange(
      withProxyV2Header(connectRequest(1), { to: MULTICAST_GROUP }),
      withSppHeader(connectRequest(2), { to: 'ff15::efc0:4545' }),
    ),
    [],
  )
  assert.equal(w.count('proxiedMalformed'), 2)
})

test('drops multicast requests that arrived before this replica became leader', () => {
  const w = createProxiedWorker()
  w.control.setLeadershipPeriod(9000, Number.POSITIVE_INFINITY)
  assert.deepEqual(
    describeSppResponses(
      w.exchange(multicastRequest(connectRequest(1), 8999.9), multicastRequest(connectRequest(2), 9000)),
    ),
    [`5.6.7.7:7000 via ${MULTICAST_GROUP}:5556: connect 2`],
  )
  assert.equal(w.count('multicastStale'), 1)
})

test('without a leader, queues multicast requests including connects, then serves only those that arrived after this replica became leader', () => {
  const w = createProxiedWorker()
  w.control.setState(WAITING_FOR_LEADER_OR_LEASE)
  w.control.setLeadershipPeriod(Number.POSITIVE_INFINITY, 0)
  assert.deepEqual(
    w.exchange(multicastRequest(connectRequest(1), 9990), multicastRequest(connectRequest(2), 9995)),
    [],
  )
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(connectRequest(3)))), ['connect 3'])
  w.control.setState(1)
  w.control.setLeadershipPeriod(9992, Number.POSITIVE_INFINITY)
  assert.deepEqual(describeSppResponses(w.exchange()), [
    `5.6.7.7:7000 via ${MULTICAST_GROUP}:5556: connect 2`,
  ])
  assert.deepEqual([w.count('multicastStale'), w.count('waited')], [1, 2])
})

test('without a leader, queues multicast requests and drops them once another member leads', () => {
  const w = createProxiedWorker()
  w.control.setLeaseUntil(0)
  w.control.setLeadershipPeriod(Number.POSITIVE_INFINITY, 0)
  assert.deepEqual(
    w.exchange(multicastRequest(connectRequest(1), 9990), multicastRequest(connectRequest(2), 9995)),
    [],
  )
  w.control.setLeaseUntil(Number.POSITIVE_INFINITY)
  assert.deepEqual(w.exchange(), [])
  assert.deepEqual([w.count('multicastNotLeader'), w.count('waitingNow')], [2, 0])
})

test('drops multicast requests that are older than the request timeout', () => {
  const w = createProxiedWorker()
  assert.deepEqual(w.exchange(multicastRequest(connectRequest(1), 10_000 - 3501)), [])
  assert.equal(w.count('connectsDropped'), 1)
  w.control.setLeaseUntil(0)
  w.exchange(multicastRequest(connectRequest(2), 9000))
  w.clock[0] = 12_501
  w.exchange()
  assert.deepEqual([w.count('connectsDropped'), w.count('waitingNow')], [2, 0])
})

test('drops the response to a multicast request if leadership ends before it is sent', () => {
  const w = createProxiedWorker()
  const id = connectionIdOf(w.exchange(multicastRequest(connectRequest(1), 9999)))
  w.control.setLeadershipPeriod(9000, 10_001)
  w.clock.splice(0, 1, 10_000, 10_002)
  assert.deepEqual(w.exchange(multicastRequest(scrapeRequest(id, 2), 9999)), [])
  assert.equal(w.count('leaseLost'), 1)
})

test('drops the response to a multicast announce that commits after leadership ended, even in a later term', () => {
  const w = createProxiedWorker()
  const id = connectionIdOf(w.exchange(multicastRequest(connectRequest(1), 9999)))
  w.control.setLeadershipPeriod(9000, Number.POSITIVE_INFINITY)
  w.exchange(multicastRequest(startedAnnounce(id, 2), 9999))
  w.control.setLeadershipPeriod(Number.POSITIVE_INFINITY, 0)
  assert.deepEqual(w.commit(), [])
  w.control.setLeadershipPeriod(10_000, Number.POSITIVE_INFINITY)
  w.exchange(multicastRequest(startedAnnounce(id, 3), 10_000))
  w.clock[0] = 10_500
  w.control.setLeadershipPeriod(Number.POSITIVE_INFINITY, 0)
  w.control.setLeadershipPeriod(10_400, Number.POSITIVE_INFINITY)
  assert.deepEqual(w.commit(), [])
  assert.equal(w.count('leaseLost'), 2)
  // The pending slots of the dropped responses were freed, so the next announce gets a response.
  w.exchange(multicastRequest(startedAnnounce(id, 4), 10_450))
  assert.deepEqual(describeSppResponses(w.commit()), [`5.6.7.7:7000 via ${MULTICAST_GROUP}:5556: announce 4`])
  assert.equal(w.replica.processedChangeCount, 3)
})
