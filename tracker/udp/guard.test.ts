// Who is dropped unread: the denied always, the heaviest while this worker does not keep up, nobody else.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseNetwork } from '@skep/wire/network.ts'
import { talkersBuffer } from '../budget/talkers.ts'
import { allocate, limitsFor } from '../swarm/layout.ts'
import { changeNetworks } from '../swarm/networks.ts'
import { Store } from '../swarm/store.ts'
import { counterBuffer, countsOf, DENIED_NETWORK, OVER_BUDGET } from './counters.ts'
import { Guard } from './guard.ts'
import { ADDRESS_WORDS, Inbox } from './slots.ts'

const BATCH = 128

function world(family: 4 | 6) {
  const store = new Store(allocate(limitsFor(1 << 20, false), true))
  const counts = countsOf(counterBuffer())
  const guard = new Guard(counts, store, { changesPerSecond: 1000, seed: 7, talkers: talkersBuffer() })
  const inbox = new Inbox(family, BATCH)
  const from = new Uint8Array(inbox.from.buffer, inbox.from.byteOffset)
  return {
    guard,
    counts,
    deny: (...networks: string[]) => {
      changeNetworks(store, 'add', 0, Buffer.concat(networks.map((text) => parseNetwork(text)!)))
      guard.refresh(0)
    },
    /** Who of these is dropped, a datagram of `bytes` each? */
    dropped: (addresses: readonly string[], bytes = 98): string[] => {
      addresses.forEach((text, i) => {
        const raw = parseNetwork(text)!
        from.set(
          family === 4 ? raw.subarray(16) : raw.subarray(4),
          i * ADDRESS_WORDS * 4 + (family === 4 ? 4 : 8),
        )
        inbox.lengths[i * 16 + 14] = bytes
      })
      guard.drop(inbox, addresses.length)
      return addresses.filter((_, i) => inbox.lengths[i * 16 + 14]! < 0)
    },
  }
}

test('datagrams from denied networks, also of IPv4 clients on a socket of both families', () => {
  const four = world(4)
  assert.equal(four.guard.active, false)
  four.deny('192.0.2.0/24')
  assert.equal(four.guard.active, true)
  assert.deepEqual(four.dropped(['192.0.2.7', '192.0.3.7', '10.0.0.1']), ['192.0.2.7'])
  const both = world(6)
  both.deny('192.0.2.0/24', '2001:db8::/32')
  assert.deepEqual(both.dropped(['192.0.2.7', '2001:db8::7', '2001:db9::7', '10.0.0.1']), [
    '192.0.2.7',
    '2001:db8::7',
  ])
  assert.equal(both.counts[DENIED_NETWORK], 2)
})

for (const family of [4, 6] as const)
  test(`who sends most is dropped while the worker is behind, and not afterwards (IPv${family})`, () => {
    const { guard, dropped, counts } = world(family)
    const address = (a: number, b: number, c: number): string =>
      family === 4 ? `${a}.${b}.${c}.1` : `2001:${a}:${b}:${c}::1`
    let nowMs = 1000
    let honest = 0
    const play = (seconds: number): string[] => {
      const gone: string[] = []
      for (const end = nowMs + seconds * 1000; nowMs < end; nowMs += 5) {
        guard.fellBehind(nowMs)
        guard.look(nowMs)
        const some = Array.from({ length: 20 }, () => address(10, honest & 255, honest++ >> 8))
        const heavy = Array.from({ length: 100 }, (_, i) => address(20, i, 1))
        gone.push(...dropped([...some, ...heavy]))
      }
      return gone
    }
    const gone = play(2)
    assert.ok(gone.length > 20_000, `${gone.length} of 40,000 dropped`)
    const heavy = family === 4 ? '20.' : '2001:20:'
    assert.ok(gone.every((text) => text.startsWith(heavy)))
    assert.equal(counts[OVER_BUDGET], gone.length)
    guard.look(nowMs + 10_000)
    assert.equal(guard.active, true)
    guard.look(nowMs + 30_000)
    assert.equal(guard.active, false)
  })

test('a flood of joins is answered until others queue behind it; who wants the same torrent always is', () => {
  const { guard } = world(4)
  const budget = guard.changes!
  const [FLOOD, TORRENT] = [20, 5]
  let nowMs = 1000
  /** Whether the flood and a newcomer, both held, are left without an answer after so long. */
  const silenced = (ms: number, queuedBytes: number): boolean[] => {
    for (const end = nowMs + ms; nowMs < end; nowMs++) {
      budget.look(nowMs, 0)
      guard.filled({ queuedBytes: () => queuedBytes, receiveBufferBytes: 1 << 24 })
      for (let i = 0; i < 100; i++)
        budget.grants(FLOOD | (((nowMs * 100 + i) % 1000) << 8), 0, false, TORRENT, 1)
    }
    return [FLOOD, 30 | (nowMs << 8)].map((address) => {
      assert.equal(budget.grants(address, 0, false, TORRENT, 1), false)
      return budget.silenced
    })
  }
  assert.deepEqual(silenced(1000, 200_000), [false, false])
  assert.deepEqual(silenced(100, 1_000_000), [true, false])
  assert.deepEqual(silenced(3000, 0), [false, false])
})
