// Tests the simulated network: reliable delivery by default, and seeded loss, duplication and reordering.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type DeliveryEvent, Network, type NetworkConditions, RELIABLE_CONDITIONS } from './network.ts'

function setUp(seed: number, weather: Partial<NetworkConditions> = {}) {
  const clock = new VirtualClock()
  const got: string[] = []
  const events: DeliveryEvent[] = []
  const broken: string[] = []
  const network = new Network<number>(clock, new Random(seed), {
    deliver: (from, to, payload) => got.push(`${from}>${to}:${payload}`),
    result: (result) => events.push(result),
    broken: (from, to) => broken.push(`${from}>${to}`),
  })
  network.conditions = { ...RELIABLE_CONDITIONS, ...weather }
  const count = (result: DeliveryEvent): number => events.filter((f) => f === result).length
  return { clock, network, got, events, broken, count }
}

function integersBelow(n: number): number[] {
  return Array.from({ length: n }, (_, i) => i)
}

test('delivers every message once and in order when no faults are configured', () => {
  const w = setUp(1, { jitterMs: 50 })
  for (const i of integersBelow(100)) w.network.send(1, 2, i)
  w.clock.advance(10_000)
  assert.deepEqual(
    w.got,
    integersBelow(100).map((i) => `1>2:${i}`),
  )
})

test('loses, duplicates and reorders messages deterministically for a seed', () => {
  const run = (seed: number) => {
    const w = setUp(seed, { jitterMs: 20, loss: 0.2, repeat: 0.2, reorder: 0.5 })
    for (const i of integersBelow(500)) w.network.send(1, 2, i)
    w.clock.advance(10_000)
    return w
  }
  const w = run(3)
  const order = w.got.map((g) => Number(g.split(':')[1]))
  const known = new Set(order)
  assert.equal(500 - known.size, w.count('lost'))
  assert.equal(order.length - known.size, w.count('repeated'))
  for (const n of [w.count('lost'), w.count('repeated')]) assert.ok(n > 50 && n < 150, `${n}`)
  assert.ok(order.some((n, i) => i > 0 && n < order[i - 1]!))
  assert.deepEqual(run(3).got, w.got)
  assert.notDeepEqual(run(4).got, w.got)
})

test('a cut drops in-flight and new messages in one direction until it is repaired', () => {
  const w = setUp(1)
  w.network.send(1, 2, 1)
  w.network.cut(1, 2)
  w.network.send(1, 2, 2)
  w.network.send(2, 1, 3)
  w.clock.advance(100)
  assert.deepEqual(w.got, ['2>1:3'])
  assert.equal(w.count('cut'), 2)
  w.network.healLink(1, 2)
  w.network.send(1, 2, 4)
  w.clock.advance(100)
  assert.deepEqual(w.got, ['2>1:3', '1>2:4'])
})

test('a partition allows traffic only within each group, and heal restores all links', () => {
  const w = setUp(1)
  const all = (): string[] => {
    w.got.length = 0
    for (const a of [1, 2, 3, 4]) for (const b of [1, 2, 3, 4]) if (a !== b) w.network.send(a, b, 0)
    w.clock.advance(100)
    return [...w.got].sort()
  }
  w.network.partition([[1, 2], [3], [4]])
  assert.deepEqual(all(), ['1>2:0', '2>1:0'])
  w.network.heal()
  assert.equal(all().length, 12)
})

test('a stalled link delivers late but in order', () => {
  const w = setUp(1)
  w.network.stallLink(1, 2, 1000)
  for (const i of integersBelow(5)) w.network.send(1, 2, i)
  w.clock.advance(999)
  assert.deepEqual(w.got, [])
  w.clock.advance(100)
  assert.deepEqual(
    w.got,
    integersBelow(5).map((i) => `1>2:${i}`),
  )
})

test('an ordered connection never has gaps, because a loss breaks the connection', () => {
  for (let seed = 1; seed <= 30; seed++) {
    const w = setUp(seed, { jitterMs: 5, loss: 0.05, repeat: 0.3, reorder: 0.5 })
    let connection = 0
    const sent: string[] = []
    for (const i of integersBelow(200)) {
      const breaks = w.broken.length
      w.network.sendInOrder(1, 2, i)
      if (w.broken.length > breaks) connection++
      else sent.push(`${connection}:${i}`)
      w.clock.advance(1)
    }
    w.clock.advance(10_000)
    assert.ok(connection > 0)
    // For each connection, the messages that arrived are a prefix of those sent.
    const arrived = w.got.map((g) => Number(g.split(':')[1]))
    assert.deepEqual(
      arrived,
      [...arrived].sort((a, b) => a - b),
    )
    for (let c = 0; c <= connection; c++) {
      const of = sent.filter((s) => s.startsWith(`${c}:`)).map((s) => Number(s.split(':')[1]))
      const delivered = of.filter((n) => arrived.includes(n))
      assert.deepEqual(delivered, of.slice(0, delivered.length), `seed ${seed} connection ${c}`)
    }
  }
})

test('a connection breaks, and reports it, when a cut drops one of its messages', () => {
  const w = setUp(1, { delayMs: 10 })
  w.network.sendInOrder(1, 2, 1)
  w.clock.advance(5)
  w.network.sendInOrder(1, 2, 2)
  w.network.cut(1, 2)
  w.clock.advance(6)
  w.network.healLink(1, 2)
  w.clock.advance(100)
  assert.deepEqual([w.got, w.broken], [[], ['1>2']])
})

test('breaking one channel does not affect another between the same nodes', () => {
  const w = setUp(1, { delayMs: 10 })
  w.network.sendInOrder(1, 2, 1, 0)
  w.network.sendInOrder(1, 2, 2, 7)
  w.network.break(1, 2, 0)
  w.network.sendInOrder(1, 2, 3, 0)
  w.clock.advance(100)
  assert.deepEqual(w.got.sort(), ['1>2:2', '1>2:3'])
})
