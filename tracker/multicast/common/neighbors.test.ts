// Tests neighbor discovery between sidecars and its replay protection.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Neighbor, NeighborMessage } from '@skep/wire/tracker/neighbor.ts'
import { GONE_MS, Neighbours } from './neighbors.ts'

const neighbor = (name: string): Neighbor => ({ name, addresses: ['192.0.2.1'], udpPort: 1, httpPort: 2 })

let sessions = 0
const newcomer = (name: string) => {
  const core = new Neighbours(() => (++sessions).toString(16).padStart(16, '0'))
  const word = (nowMs: number): NeighborMessage => ({ neighbor: neighbor(name), ...core.speak(nowMs) })
  const known = (nowMs: number): string[] => core.now(nowMs).map((one) => one.name)
  return { core, word, known }
}

test('two sidecars discover each other in three messages, and expire a silent neighbor', () => {
  const [a, b] = [newcomer('a'), newcomer('b')]
  assert.equal(b.core.take(a.word(0), 0), 'unproven')
  assert.equal(a.core.take(b.word(1), 1), 'new')
  assert.equal(b.core.take(a.word(2), 2), 'new')
  assert.equal(b.core.take(a.word(3), 3), 'known')
  assert.equal(a.core.take(a.word(4), 4), 'own')
  assert.deepEqual([a.known(5), b.known(5)], [['b'], ['a']])
  assert.deepEqual(b.known(3 + GONE_MS), [])
})

test('neighbors stay known across session changes', () => {
  const [a, b] = [newcomer('a'), newcomer('b')]
  for (let nowMs = 0; nowMs < 600_000; nowMs += 2000) {
    const [ofA, ofB] = [a.word(nowMs), b.word(nowMs)]
    a.core.take(ofB, nowMs)
    b.core.take(ofA, nowMs)
    if (nowMs >= 4000) assert.deepEqual([a.known(nowMs), b.known(nowMs)], [['b'], ['a']], `${nowMs}`)
  }
})

test('duplicates are rejected, while reordering within the window is accepted', () => {
  const [a, b] = [newcomer('a'), newcomer('b')]
  a.core.take(b.word(0), 0)
  const messages = Array.from({ length: 40 }, () => a.word(0))
  const take = (i: number): string => b.core.take(messages[i]!, 0)
  assert.deepEqual([take(2), take(0), take(1), take(0), take(2)], ['new', 'known', 'known', 'again', 'again'])
  assert.deepEqual([take(39), take(38), take(7), take(39)], ['known', 'known', 'again', 'again'])
})

test('a replayed message is rejected after a restart and after its session is evicted', () => {
  const [a, b] = [newcomer('a'), newcomer('b')]
  a.core.take(b.word(0), 0)
  const recording = a.word(1)
  assert.equal(b.core.take(recording, 1), 'new')
  const restarted = newcomer('b')
  restarted.word(2)
  assert.equal(restarted.core.take(recording, 2), 'unproven')
  for (let nowMs = 1000; nowMs < 1_000_000; nowMs += 1000) {
    b.word(nowMs)
    // Create many other sessions, so that old ones are evicted.
    b.core.take(newcomer('c').word(nowMs), nowMs)
    assert.notEqual(b.core.take(recording, nowMs), 'new', `${nowMs}`)
  }
})
