// Tests which datagrams are served at once, deferred or dropped.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { talkersBuffer } from '../../../ratelimit/top-talkers.ts'
import { allocate, limitsFor } from '../../../swarm/table/layout.ts'
import { changeNetworks } from '../../../swarm/table/networks.ts'
import { Store } from '../../../swarm/table/store.ts'
import { ANNOUNCE, EVENT_STOPPED } from '../protocol/constants.ts'
import {
  BACKLOG_DROPPED,
  counterBuffer,
  countsOf,
  DENIED_NETWORK,
  DEPRIORITIZED,
} from '../socket/counters.ts'
import { ADDRESS_WORDS, Inbox, ROUTE_WORDS } from '../socket/slots.ts'
import { Backlog } from './backlog.ts'
import { SenderFilter } from './sender-filter.ts'

const BATCH_SIZE = 128
const times = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i))

function setUp(family: 4 | 6, changesPerSecond = 1000) {
  const store = new Store(allocate(limitsFor(1 << 20, false), true))
  const counts = countsOf(counterBuffer())
  const senderFilter = new SenderFilter(counts, store, {
    changesPerSecond,
    seed: 7,
    talkers: talkersBuffer(),
  })
  const [inbox, backlog] = [new Inbox(family, BATCH_SIZE), new Backlog()]
  const from = new Uint8Array(inbox.from.buffer, inbox.from.byteOffset)
  const sent: string[] = []
  /** Sends one announce from each address and returns the addresses that are served in this iteration. */
  const iterate = (addresses: readonly string[], nowMs = 0, event = 0): string[] => {
    addresses.forEach((text, i) => {
      const raw = parseNetwork(text)!.subarray(family === 4 ? 16 : 4)
      from.set(raw, i * ADDRESS_WORDS * 4 + (family === 4 ? 4 : 8))
      inbox.lengths[i * 16 + 14] = 98
      inbox.words[i * inbox.strideWords + 2] = ANNOUNCE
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
    const served = times(n, (i) => i).filter((i) => inbox.lengths[i * 16 + 14]! >= 0)
    return served.map((i) => sent[inbox.words[i * inbox.strideWords]!]!)
  }
  const drainBacklog = (): string[] => {
    const served: string[] = []
    while (backlog.count > 0) served.push(...iterate([]))
    return served
  }
  const dropDenied = (...networks: string[]): void => {
    changeNetworks(store, 'add', 0, Buffer.concat(networks.map((text) => parseNetwork(text)!)))
    senderFilter.refresh(0)
  }
  return { counts, turn: iterate, rest: drainBacklog, dropDenied }
}

test('drops datagrams from denied networks, including IPv4 clients on a dual-stack socket', () => {
  const four = setUp(4)
  four.dropDenied('192.0.2.0/24')
  assert.deepEqual(four.turn(['192.0.2.7', '192.0.3.7', '10.0.0.1']), ['192.0.3.7', '10.0.0.1'])
  const both = setUp(6)
  both.dropDenied('192.0.2.0/24', '2001:db8::/32')
  const served = both.turn(['192.0.2.7', '2001:db8::7', '2001:db9::7', '10.0.0.1'])
  assert.deepEqual(served, ['2001:db9::7', '10.0.0.1'])
  assert.equal(both.counts[DENIED_NETWORK], 2)
})

for (const family of [4, 6] as const) {
  const address = (a: number, network: number, host = 1): string =>
    family === 4 ? `${a}.${network >> 8}.${network & 255}.${host}` : `20${a}:1:${network}:${host}::1`

  for (const [label, flood] of [
    ['a few addresses', times(100, (i) => address(20, i % 10))],
    ['one network', times(100, (i) => address(20, 0, i))],
  ] as const)
    test(`defers a flood from ${label} behind other clients and drops nothing while the backlog has room (IPv${family})`, () => {
      const { turn: iterate, rest: drainBacklog, counts } = setUp(family)
      const served = iterate(flood)
      const honest = times(28, (i) => address(10, i))
      const now = iterate([...flood, ...honest])
      assert.deepEqual(now.slice(4), honest)
      assert.deepEqual([...served, ...now.slice(0, 4), ...drainBacklog()], [...flood, ...flood])
      assert.ok(counts[DEPRIORITIZED]! > 100)
      assert.deepEqual(
        iterate([...flood.slice(0, 10), ...honest], 10_000).length,
        38,
        'a former flooder is served normally',
      )
    })

  test(`drops only the heaviest senders' datagrams and none from a busy shared address (IPv${family})`, () => {
    const { turn: iterate, rest: drainBacklog, counts } = setUp(family)
    const shared = address(30, 1)
    const batch = [...times(BATCH_SIZE - 1, (i) => address(20, i % 8)), shared]
    const served = [...times(300, (ms) => iterate(batch, ms)).flat(), ...drainBacklog()]
    assert.equal(served.filter((text) => text === shared).length, 300)
    assert.ok(counts[BACKLOG_DROPPED]! > 10_000)
    assert.equal(served.length + counts[BACKLOG_DROPPED]!, 300 * BATCH_SIZE)
  })
}

test("a stopped announce does not overtake the sender's deferred ones, and stale datagrams are dropped", () => {
  const { turn: iterate, counts } = setUp(4)
  const client = '198.51.100.1'
  iterate([...times(BATCH_SIZE - 4, () => '192.0.2.7'), ...times(4, () => client)])
  assert.ok(!iterate([client], 600, EVENT_STOPPED).includes(client))
  assert.deepEqual(iterate([], 5000), [])
  assert.ok(counts[BACKLOG_DROPPED]! > 0)
})

test('defers nothing when rate limiting is disabled', () => {
  assert.equal(setUp(4, 0).turn(times(BATCH_SIZE, () => '192.0.2.7')).length, BATCH_SIZE)
})

test('the backlog preserves each datagram and its routing data across wraparound and when full', () => {
  const [inbox, backlog] = [new Inbox(6, 2, undefined, { routeWords: ROUTE_WORDS }), new Backlog()]
  const slot = (i: number) => [
    inbox.bytes.subarray(i * inbox.strideWords * 4).subarray(0, inbox.lengths[i * 16 + 14]),
    ...[inbox.from, inbox.control, inbox.routes].map((all) =>
      all.subarray((i * all.length) / 2, ((i + 1) * all.length) / 2),
    ),
  ]
  const write = (n: number): void => {
    inbox.lengths[14] = (n * 37) % 1501
    for (const [k, part] of slot(0).entries()) part.fill(n + k)
  }
  let [pushed, shifted] = [0, 0]
  while (shifted < 10_000) {
    write(pushed)
    if (backlog.push(inbox, 0, 1, 2 ** 32 - 3)) pushed++
    else {
      assert.equal(backlog.shift(inbox, 1, 2 ** 32 + 4), 7)
      write(shifted++)
      assert.deepEqual(slot(1), slot(0))
    }
  }
})
