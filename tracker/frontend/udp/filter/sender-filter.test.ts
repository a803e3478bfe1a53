// Tests which datagrams are served at once, deferred or dropped.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { RateLimiter } from '../../../announce/ratelimit/rate-limiter.ts'
import { createTopTalkersBuffer } from '../../../announce/ratelimit/top-talkers.ts'
import { tableLimitsForMemory } from '../../../swarm/table/layout.ts'
import { changeDeniedNetworks } from '../../../swarm/table/networks.ts'
import { allocateTableBuffers, Store } from '../../../swarm/table/store.ts'
import { ACTION_ANNOUNCE, EVENT_STARTED, EVENT_STOPPED } from '../protocol/constants.ts'
import {
  counterArrayOver,
  createCounterBuffer,
  DENIED_NETWORK,
  HEAVY_SENDER_DEFERRED,
  HEAVY_SENDER_DROPPED,
} from '../socket/counters.ts'
import { Inbox, PROXY_ROUTE_WORDS } from '../socket/slots.ts'
import { HeavySenderBacklog } from './backlog.ts'
import { SenderFilter } from './sender-filter.ts'

const BATCH_SIZE = 128

function arrayOfLength<T>(length: number, item: (i: number) => T): T[] {
  return Array.from({ length }, (_, i) => item(i))
}

function setUp(family: 4 | 6, floodThreshold = 1000) {
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(1 << 20, false), true))
  const counts = counterArrayOver(createCounterBuffer())
  const senderFilter = new SenderFilter(counts, store, {
    rateLimiter: floodThreshold === 0 ? null : new RateLimiter(floodThreshold, 7),
    requestTimeoutMs: 3500,
    seed: 7,
    topTalkers: createTopTalkersBuffer(),
  })
  const [inbox, backlog] = [new Inbox(family, BATCH_SIZE), new HeavySenderBacklog()]
  const from = new Uint8Array(inbox.senders.buffer, inbox.senders.byteOffset)
  const sent: string[] = []
  /** Sends one announce from each address and returns the addresses that are served in this iteration. */
  const iterate = (addresses: readonly string[], nowMs = 0, event = 0): string[] => {
    addresses.forEach((text, i) => {
      const raw = parseNetwork(text)!.subarray(family === 4 ? 16 : 4)
      from.set(raw, i * SOCKADDR_WORDS * 4 + (family === 4 ? 4 : 8))
      inbox.setLength(i, 98)
      inbox.words[i * inbox.strideWords + 2] = ACTION_ANNOUNCE
      inbox.words[i * inbox.strideWords + 20] = event
      inbox.words[i * inbox.strideWords] = sent.push(text) - 1
    })
    const n = senderFilter.filterBatch(
      inbox,
      addresses.length,
      addresses.length === BATCH_SIZE,
      backlog,
      nowMs,
    )
    const served = arrayOfLength(n, (i) => i).filter((i) => inbox.lengthOf(i) >= 0)
    return served.map((i) => sent[inbox.words[i * inbox.strideWords]!]!)
  }
  const drainBacklog = (): string[] => {
    const served: string[] = []
    while (backlog.datagramCount > 0) served.push(...iterate([]))
    return served
  }
  const dropDeniedNetworks = (...networks: string[]): void => {
    changeDeniedNetworks(store, 'add', 0, Buffer.concat(networks.map((text) => parseNetwork(text)!)))
    senderFilter.runUpkeep(0)
  }
  return { senderFilter, counts, iterate, drainBacklog, dropDeniedNetworks }
}

test('drops datagrams from denied networks, including IPv4 clients on a dual-stack socket', () => {
  const four = setUp(4)
  four.dropDeniedNetworks('192.0.2.0/24')
  assert.deepEqual(four.iterate(['192.0.2.7', '192.0.3.7', '10.0.0.1']), ['192.0.3.7', '10.0.0.1'])
  const both = setUp(6)
  both.dropDeniedNetworks('192.0.2.0/24', '2001:db8::/32')
  const served = both.iterate(['192.0.2.7', '2001:db8::7', '2001:db9::7', '10.0.0.1'])
  assert.deepEqual(served, ['2001:db9::7', '10.0.0.1'])
  assert.equal(both.counts[DENIED_NETWORK], 2)
})

test('datagrams that accumulated during a poll delay are no overload, but further ones are', () => {
  const { senderFilter, iterate } = setUp(4)
  const burst = arrayOfLength(100, () => '192.0.2.7')
  senderFilter.expectedDatagramCount = 200
  assert.deepEqual([iterate(burst).length, iterate(burst).length], [100, 100])
  assert.ok(iterate(burst).length < 100)
})

for (const family of [4, 6] as const) {
  const address = (a: number, network: number, host = 1): string =>
    family === 4 ? `${a}.${network >> 8}.${network & 255}.${host}` : `20${a}:1:${network}:${host}::1`

  for (const [label, flood] of [
    ['a few addresses', arrayOfLength(100, (i) => address(20, i % 10))],
    ['one network', arrayOfLength(100, (i) => address(20, 0, i))],
  ] as const)
    test(`defers a flood from ${label} behind other clients and drops nothing while the backlog has room (IPv${family})`, () => {
      const { iterate, drainBacklog, counts } = setUp(family)
      const served = iterate(flood)
      const honest = arrayOfLength(28, (i) => address(10, i))
      const now = iterate([...flood, ...honest])
      assert.deepEqual(now.slice(4), honest)
      assert.deepEqual([...served, ...now.slice(0, 4), ...drainBacklog()], [...flood, ...flood])
      assert.ok(counts[HEAVY_SENDER_DEFERRED]! > 100)
      assert.deepEqual(
        iterate([...flood.slice(0, 10), ...honest], 10_000).length,
        38,
        'a former flooder is served normally',
      )
    })

  test(`during a flood, drops only the heaviest senders' datagrams and none from a moderately busy address (IPv${family})`, () => {
    const { iterate, drainBacklog, counts } = setUp(family)
    const shared = address(30, 1)
    const batch = [...arrayOfLength(BATCH_SIZE - 1, (i) => address(20, i % 8)), shared]
    const served = [...arrayOfLength(300, (ms) => iterate(batch, ms)).flat(), ...drainBacklog()]
    assert.equal(served.filter((text) => text === shared).length, 300)
    assert.ok(counts[HEAVY_SENDER_DROPPED]! > 10_000)
    assert.equal(served.length + counts[HEAVY_SENDER_DROPPED]!, 300 * BATCH_SIZE)
  })
}

test("a stopped announce queues behind its sender's deferred announces, and datagrams deferred too long are dropped", () => {
  const { iterate, counts } = setUp(4)
  const client = '198.51.100.1'
  iterate([...arrayOfLength(BATCH_SIZE - 4, () => '192.0.2.7'), ...arrayOfLength(4, () => client)])
  assert.ok(!iterate([client], 600, EVENT_STOPPED).includes(client))
  assert.deepEqual(iterate([], 5000), [])
  assert.ok(counts[HEAVY_SENDER_DROPPED]! > 0)
})

test('a slow worker serves a burst until its deadline, and a later event does not overtake it', () => {
  const { iterate, counts } = setUp(4)
  const seedbox = '198.51.100.1'
  for (let n = 0; n < 3; n++) iterate(arrayOfLength(BATCH_SIZE, () => seedbox))
  const deferred = counts[HEAVY_SENDER_DEFERRED]!
  // By now the sender's request count has decayed to that of a light sender.
  iterate([seedbox], 3500, EVENT_STARTED)
  assert.deepEqual([counts[HEAVY_SENDER_DEFERRED], counts[HEAVY_SENDER_DROPPED]], [deferred + 1, 0])
})

test('serves a whole batch from one flooding sender at once when rate limiting is disabled', () => {
  assert.equal(setUp(4, 0).iterate(arrayOfLength(BATCH_SIZE, () => '192.0.2.7')).length, BATCH_SIZE)
})

test('the backlog preserves each datagram and its routing data across wraparound and when full', () => {
  const [inbox, backlog] = [
    new Inbox(6, 2, undefined, { proxyRouteWords: PROXY_ROUTE_WORDS }),
    new HeavySenderBacklog(),
  ]
  const slot = (i: number) => [
    inbox.bytes.subarray(i * inbox.strideWords * 4).subarray(0, inbox.lengthOf(i)),
    ...[inbox.senders, inbox.pktinfo, inbox.proxyRoutes].map((all) =>
      all.subarray((i * all.length) / 2, ((i + 1) * all.length) / 2),
    ),
  ]
  const write = (n: number): void => {
    inbox.setLength(0, (n * 37) % 1501)
    for (const [k, part] of slot(0).entries()) part.fill(n + k)
  }
  let [pushed, shifted] = [0, 0]
  while (shifted < 10_000) {
    write(pushed)
    if (backlog.tryPush(inbox, 0, 1, 2 ** 32 - 3)) pushed++
    else {
      assert.equal(backlog.moveOldestToInbox(inbox, 1, 2 ** 32 + 4), 7)
      write(shifted++)
      assert.deepEqual(slot(1), slot(0))
    }
  }
})
