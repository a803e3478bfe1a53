// Tests how dormant torrents take turns to dial their peers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MAX_DIALING_TORRENTS, type Sleeper, WakeUpQueue } from './wake-ups.ts'

function startLibrary(count: number, dialStatus: Sleeper['dialStatus']) {
  const queue = new WakeUpQueue()
  const [open, dialed] = [new Set<number>(), new Set<number>()]
  const torrents = Array.from({ length: count }, (_, i) => ({
    dialStatus,
    wakeAndDial() {
      open.add(i)
      dialed.add(i)
    },
    rest: () => open.delete(i),
  }))
  for (const torrent of torrents) queue.add(torrent, 'tracker', [])
  return { queue, torrents, open, dialed }
}

test('each of 10,000 torrents dials its unreachable peers, but only a few are open at once', () => {
  const { queue, open, dialed } = startLibrary(10_000, 'idle')
  for (let i = 0; i < 10_000 / MAX_DIALING_TORRENTS; i++) {
    assert.ok(open.size <= MAX_DIALING_TORRENTS)
    queue.tick()
  }
  assert.equal(dialed.size, 10_000)
})

for (const status of ['connected', 'dialing'] as const)
  test(`torrents that stay ${status} remain open, and do not keep the others waiting for good`, () => {
    const { queue, torrents, open } = startLibrary(2 * MAX_DIALING_TORRENTS, status)
    for (let i = 0; i < 60; i++) queue.tick()
    assert.equal(open.size, torrents.length)
  })

test('a torrent that has left its swarm does not dial the peers of that swarm', () => {
  const { queue, torrents, dialed } = startLibrary(MAX_DIALING_TORRENTS + 1, 'connected')
  queue.delete(torrents.at(-1)!)
  queue.tick()
  assert.equal(dialed.size, MAX_DIALING_TORRENTS)
})
