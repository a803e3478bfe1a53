// Tests duplicate connections: exactly one must survive, regardless of direction, arrival order and traffic.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeContents } from '../sim/world.ts'
import type { Effects, PeerNumber, TorrentEvent } from './state/events.ts'
import { newTorrent, type Torrent } from './state/torrent.ts'
import { step } from './step.ts'

type TestSide = {
  readonly torrent: Torrent
  readonly closed: PeerNumber[]
  handleEvent(event: TorrentEvent): void
}

/** Creates one side. Both sides share `clock`. */
function newTestSide(id: number, clock: { nowMs: number }): TestSide {
  const closed: PeerNumber[] = []
  const effects = new Proxy({} as Effects, {
    get: (_, name) => (name === 'disconnect' ? (peer: PeerNumber) => closed.push(peer) : () => {}),
  })
  const torrent = newTorrent(makeContents(4, 65_536), null, () => 0.5, {
    peerId: new Uint8Array(20).fill(id),
  })
  return { torrent, closed, handleEvent: (event) => step(torrent, event, clock.nowMs, effects) }
}

/** Returns which of connections 1 and 2 each side still has after 20 seconds. */
function survivingConnections(
  dialedByA: readonly [boolean, boolean],
  firstAtB: 1 | 2,
  busy: boolean,
): number[][] {
  const clock = { nowMs: 1000 }
  const [a, b] = [newTestSide(1, clock), newTestSide(2, clock)]
  const meet = (end: TestSide, peer: 1 | 2): void => {
    const id = end === a ? 2 : 1
    const incoming = dialedByA[peer - 1] !== (end === a)
    const endpoint = { address: `10.0.0.${id}`, port: 6881, incoming }
    const peerId = new Uint8Array(20).fill(id)
    end.handleEvent({ kind: 'connected', peer, ...endpoint, peerId, fast: true, extended: true })
  }
  meet(a, 1)
  meet(b, firstAtB)
  // A has sent a block that B has not received yet.
  if (busy) a.handleEvent({ kind: 'served', peer: 1, blocks: 1, bytes: 16_384 })
  meet(a, 2)
  meet(b, firstAtB === 1 ? 2 : 1)
  for (let second = 0; second < 20; second++, clock.nowMs += 1000) {
    for (const peer of a.closed.splice(0)) b.handleEvent({ kind: 'disconnected', peer })
    for (const peer of b.closed.splice(0)) a.handleEvent({ kind: 'disconnected', peer })
    for (const end of [a, b]) end.handleEvent({ kind: 'tick' })
  }
  return [a, b].map(({ torrent }) => [...torrent.peers.keys()])
}

test('when two peers have two connections to each other, both keep the same one', () => {
  for (const firstDialedByA of [true, false])
    for (const secondDialedByA of [true, false])
      for (const firstAtB of [1, 2] as const)
        for (const busy of [true, false]) {
          const dialed = [firstDialedByA, secondDialedByA] as const
          const [atA, atB] = survivingConnections(dialed, firstAtB, busy)
          const label = `dialled by A: ${dialed}, first at B: ${firstAtB}, busy: ${busy}`
          assert.equal(atA!.length, 1, label)
          assert.deepEqual(atA, atB, label)
        }
})

test('allows at most two connections with the same peer ID, and after a grace period keeps only the first', () => {
  const clock = { nowMs: 1000 }
  const end = newTestSide(1, clock)
  const same = { port: 6881, incoming: true, peerId: new Uint8Array(20).fill(2), fast: true, extended: true }
  for (let peer = 1; peer <= 9; peer++)
    end.handleEvent({ kind: 'connected', peer, address: `10.0.0.${peer}`, ...same })
  assert.equal(end.torrent.peers.size, 2)
  clock.nowMs += 6000
  end.handleEvent({ kind: 'tick' })
  assert.deepEqual([...end.torrent.peers.keys()], [1])
})
