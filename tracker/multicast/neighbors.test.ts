// Tests neighbor discovery between sidecars and its replay protection.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Neighbor, NeighborMessage } from '@skep/wire/tracker/neighbor.ts'
import { NEIGHBOR_TIMEOUT_MS, NeighborTable } from './neighbors.ts'

function neighborNamed(name: string): Neighbor {
  return {
    name,
    addresses: ['192.0.2.1'],
    udpPort: 1,
    httpPort: 2,
  }
}

let lastSessionNumber = 0

function createSidecar(name: string) {
  const core = new NeighborTable(() => (++lastSessionNumber).toString(16).padStart(16, '0'))
  const message = (nowMs: number): NeighborMessage => ({
    neighbor: neighborNamed(name),
    ...core.nextReplayFields(nowMs),
  })
  const known = (nowMs: number): string[] => core.liveNeighbors(nowMs).map((item) => item.name)
  return { core, announcement: message, known }
}

test('two sidecars discover each other in three messages, and expire a silent neighbor', () => {
  const [a, b] = [createSidecar('a'), createSidecar('b')]
  assert.equal(b.core.receive(a.announcement(0), 0), 'unproven')
  assert.equal(a.core.receive(b.announcement(1), 1), 'new')
  assert.equal(b.core.receive(a.announcement(2), 2), 'new')
  assert.equal(b.core.receive(a.announcement(3), 3), 'known')
  assert.equal(a.core.receive(a.announcement(4), 4), 'own')
  assert.deepEqual([a.known(5), b.known(5)], [['b'], ['a']])
  assert.deepEqual(b.known(3 + NEIGHBOR_TIMEOUT_MS), [])
})

test('two sidecars keep listing each other as neighbors when their session IDs rotate', () => {
  const [a, b] = [createSidecar('a'), createSidecar('b')]
  for (let nowMs = 0; nowMs < 600_000; nowMs += 2000) {
    const [ofA, ofB] = [a.announcement(nowMs), b.announcement(nowMs)]
    a.core.receive(ofB, nowMs)
    b.core.receive(ofA, nowMs)
    if (nowMs >= 4000) assert.deepEqual([a.known(nowMs), b.known(nowMs)], [['b'], ['a']], `${nowMs}`)
  }
})

test('duplicate messages are rejected, while reordered ones within the anti-replay window are accepted', () => {
  const [a, b] = [createSidecar('a'), createSidecar('b')]
  a.core.receive(b.announcement(0), 0)
  const messages = Array.from({ length: 40 }, () => a.announcement(0))
  const take = (i: number): string => b.core.receive(messages[i]!, 0)
  assert.deepEqual(
    [take(2), take(0), take(1), take(0), take(2)],
    ['new', 'known', 'known', 'duplicate', 'duplicate'],
  )
  assert.deepEqual([take(39), take(38), take(7), take(39)], ['known', 'known', 'duplicate', 'duplicate'])
})

test('a replayed message is rejected after a restart and after its session is evicted', () => {
  const [a, b] = [createSidecar('a'), createSidecar('b')]
  a.core.receive(b.announcement(0), 0)
  const recording = a.announcement(1)
  assert.equal(b.core.receive(recording, 1), 'new')
  const restarted = createSidecar('b')
  restarted.announcement(2)
  assert.equal(restarted.core.receive(recording, 2), 'unproven')
  for (let nowMs = 1000; nowMs < 1_000_000; nowMs += 1000) {
    b.announcement(nowMs)
    // Create many other sessions, so that old ones are evicted.
    b.core.receive(createSidecar('c').announcement(nowMs), nowMs)
    assert.notEqual(b.core.receive(recording, nowMs), 'new', `${nowMs}`)
  }
})
