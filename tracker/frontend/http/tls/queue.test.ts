// Tests the scheduling of TLS handshakes and the refusal of an overload, without sockets or a clock.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OverloadDetector } from './overload.ts'
import { TlsHandshakeQueue } from './queue.ts'

test('limits TLS handshakes per event loop iteration and alternates between addresses', () => {
  const handshakes = new TlsHandshakeQueue<string>()
  const started: string[] = []
  const schedule = (address: string) => handshakes.schedule(address, { start: () => started.push(address) })
  for (let n = 0; n < 10; n++) schedule('f')
  schedule('h')
  assert.equal(started.join(''), 'ffff')
  assert.equal(handshakes.startQueuedHandshakes(), true)
  assert.equal(started.join(''), 'fffffhff')
  assert.equal(handshakes.startQueuedHandshakes(), false)
  assert.equal(started.join(''), 'fffffhfffff')
  handshakes.startQueuedHandshakes()
  schedule('h')
  assert.equal(started.length, 12)
})

test('takes the oldest handshakes of the busiest addresses first', () => {
  const handshakes = new TlsHandshakeQueue<string, { name: string; start(): void }>(() => false)
  for (const name of ['a1', 'b1', 'b2', 'b3', 'b4', 'c1', 'c2'])
    handshakes.schedule(name[0]!, { name, start: () => {} })
  const take = (count: number) => handshakes.takeFromBusiest(count).map(({ name }) => name)
  assert.deepEqual(take(4), ['b1', 'b2', 'b3', 'c1'])
  assert.deepEqual(take(4), ['a1', 'b4', 'c2'])
  assert.equal(handshakes.startQueuedHandshakes(), false)
})

/** Handshakes per second that the simulated server performs. */
const CAPACITY = 100

/**
 * Simulates a minute. `arrivalsAt` returns the addresses that connect in a second. Returns the refused
 * addresses, and how many seconds each of the others has waited.
 */
function simulate(
  arrivalsAt: (second: number, waitingCount: number) => string[],
  capacityAt = (_: number) => CAPACITY,
) {
  const [refused, served] = [[] as string[], [] as { address: string; atSecond: number; waited: number }[]]
  let [second, room] = [0, 0]
  const queue = new TlsHandshakeQueue<string, { address: string; start(): void }>(() => room > 0)
  const detector = new OverloadDetector()
  for (; second < 60; second++) {
    const since = second
    room = 0
    for (const address of arrivalsAt(second, queue.count()))
      queue.schedule(address, {
        address,
        start: () => {
          room--
          served.push({ address, atSecond: second, waited: second - since })
        },
      })
    room = capacityAt(second)
    queue.startQueuedHandshakes()
    const excess = detector.countExcess(queue.count(), capacityAt(second) - room)
    refused.push(...queue.takeFromBusiest(excess).map(({ address }) => address))
  }
  const longestWait = Math.max(...served.filter(({ atSecond }) => atSecond >= 20).map(({ waited }) => waited))
  return { refused, served, longestWait }
}

function crowd(second: number, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${second}-${i}`)
}

test('a lasting overload is served at full capacity and after a short wait', () => {
  for (const factor of [1.2, 2, 10]) {
    const { served, longestWait } = simulate((second) => crowd(second, factor * CAPACITY))
    assert.equal(served.length, 60 * CAPACITY)
    assert.ok(longestWait <= 4, `${longestWait} s at ${factor} times the capacity`)
  }
})

test('too many clients that retry at once do not keep the queue long', () => {
  const { longestWait } = simulate((second, waitingCount) => crowd(second, 15 * CAPACITY - waitingCount))
  assert.ok(longestWait <= 4, `${longestWait} s`)
})

test('only the flooding address is refused', () => {
  const { refused } = simulate((second) => [
    ...Array(5 * CAPACITY).fill('flood'),
    ...crowd(second, CAPACITY / 2),
  ])
  assert.deepEqual(new Set(refused), new Set(['flood']))
})

test('a burst that takes half a minute is served beside other clients', () => {
  const burstAt = (second: number) => Array(second === 5 || second === 6 ? 8 * CAPACITY : 0).fill('seedbox')
  const { refused, served } = simulate((second) => [...burstAt(second), ...crowd(second, CAPACITY / 2)])
  assert.deepEqual(refused, [])
  assert.equal(served.filter(({ address }) => address === 'seedbox').length, 16 * CAPACITY)
})

test('a pause at a busy hour refuses no client', () => {
  const capacityAt = (second: number) => (second === 10 || second === 11 ? 0 : CAPACITY)
  assert.deepEqual(simulate((second) => crowd(second, 0.95 * CAPACITY), capacityAt).refused, [])
})

test('a handshake is too late only during an overload', () => {
  const detector = new OverloadDetector()
  const isTooLateAfter = (seconds: number, waitingCount: number): boolean => {
    for (let i = 0; i < seconds; i++) detector.countExcess(waitingCount, CAPACITY)
    return detector.isTooLate(8000)
  }
  assert.equal(isTooLateAfter(10, CAPACITY), false)
  assert.equal(isTooLateAfter(5, 10 * CAPACITY), true)
  assert.equal(detector.isTooLate(3000), false)
  assert.equal(isTooLateAfter(1, 0), true)
  assert.equal(isTooLateAfter(5, 0), false)
})
