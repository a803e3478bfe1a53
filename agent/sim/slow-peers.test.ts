// Tests downloads from very slow peers, a flash crowd on a slow seeder, and redialing, in simulated time.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { requestEndgame } from '../torrent/picking/endgame.ts'
import { peerHasPiece } from '../torrent/picking/interest.ts'
import type { SimulatedAgent, SimulatedAgentOptions } from './member.ts'
import { SimulatedPeerNetwork } from './world.ts'

const PIECE_COUNT = 128
const PIECE_BYTES = 256 * 1024
const SEEDER = { initialBitfield: new Uint8Array(PIECE_COUNT / 8).fill(255) }
const FAST_BYTES_PER_SECOND = 6e6

function newWorld(seed: number) {
  const world = new SimulatedPeerNetwork(new Random(seed), PIECE_COUNT, PIECE_BYTES)
  let count = 0
  const join = (upBytesPerSecond: number, more: Partial<SimulatedAgentOptions> = {}): SimulatedAgent =>
    world.addAgent({
      name: `member ${++count}`,
      address: `10.0.0.${count}`,
      upBytesPerSecond,
      downBytesPerSecond: 25e6,
      latencyMs: 10,
      maxPieceBuffers: 128,
      initialBitfield: null,
      ...more,
    })
  /** Returns the time in which a link with this rate carries one copy, in milliseconds. */
  const copyMs = (bytesPerSecond: number): number => (world.contents.lengthBytes * 1000) / bytesPerSecond
  return { world, join, copyMs }
}

for (const [slowPeers, slowBytesPerSecond, maxPieceBuffers] of [
  [12, 5000, 128],
  [60, 1000, 128],
  [12, 1, 128],
  [12, 20_000, 128],
  [12, 2000, 8],
] as const)
  test(`${slowPeers} seeders at ${slowBytesPerSecond} B/s hardly delay a download with ${maxPieceBuffers} buffers`, () => {
    const { world, join, copyMs } = newWorld(1)
    const leecher = join(1e6, { maxPieceBuffers })
    for (let i = 0; i < slowPeers; i++) world.connect(leecher, join(slowBytesPerSecond, SEEDER))
    world.connect(leecher, join(FAST_BYTES_PER_SECOND, SEEDER))
    world.clock.advance(copyMs(FAST_BYTES_PER_SECOND) + 2500)
    const { hasAllWantedPieces, verifiedPieceCount } = leecher.torrent
    assert.ok(hasAllWantedPieces, `${verifiedPieceCount} pieces are complete`)
    assert.ok(leecher.torrent.wastedBytes < 0.05 * world.contents.lengthBytes)
    assert.deepEqual(world.invariantViolations, [])
  })

test('a fast seeder that arrives in the endgame takes over blocks that two slow peers were asked for', () => {
  const { world, join } = newWorld(1)
  const allButLastPieces = SEEDER.initialBitfield.slice().fill(0b1111_1100, -1)
  const leecher = join(1e6, { initialBitfield: allButLastPieces })
  for (let i = 0; i < 12; i++) world.connect(leecher, join(100, SEEDER))
  world.clock.advance(4000)
  world.connect(leecher, join(FAST_BYTES_PER_SECOND, SEEDER))
  world.clock.advance(3000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
})

test('a web seed takes over blocks in ascending order, so that one HTTP response covers them', () => {
  const { world, join } = newWorld(1)
  const leecher = join(1e6, { initialBitfield: SEEDER.initialBitfield.slice().fill(0b0111_1111, 0, 1) })
  for (let i = 0; i < 12; i++) world.connect(leecher, join(100, SEEDER))
  world.clock.advance(4000)
  world.connect(leecher, join(FAST_BYTES_PER_SECOND, SEEDER))
  const { torrent } = leecher
  const newestPeer = () => [...torrent.peers.values()][12]
  while (newestPeer() === undefined || !peerHasPiece(newestPeer()!, 0)) world.clock.advance(1)
  torrent.nowMs += 5000
  const webSeed = Object.assign(newestPeer()!, { isWebSeed: true, lastProgressAtMs: torrent.nowMs })
  const offsets: number[] = []
  const sendRequest = (_peer: number, _piece: number, begin: number) => void offsets.push(begin / 16_384)
  requestEndgame(torrent, webSeed, 4, { sendRequest, sendCancel: () => {} } as never)
  assert.deepEqual(offsets, [0, 1, 2, 3])
})

test("keeps one request less outstanding than the peer's reqq", () => {
  const { world, join } = newWorld(1)
  const leecher = join(1e6)
  world.connect(leecher, join(FAST_BYTES_PER_SECOND, SEEDER))
  world.clock.advance(15)
  const peer = leecher.torrent.peers.values().next().value!
  const handshake = { maxRequests: 20, metadataBytes: 0, listenPort: 6881, uploadOnly: false, pex: false }
  leecher.handleEvent({ kind: 'extended-handshake', peer: peer.peerNumber, ...handshake })
  let maxOutstanding = 0
  for (let ms = 0; ms < 1000; ms++) {
    world.clock.advance(1)
    maxOutstanding = Math.max(maxOutstanding, peer.outstandingRequests)
  }
  assert.equal(maxOutstanding, 19)
})

test('in a flash crowd, the seeder suggests few pieces at a time and sends little more than one copy', () => {
  const { world, join, copyMs } = newWorld(1)
  const torrentSettings = { sha1: (bytes: Uint8Array) => hash('sha1', bytes, 'buffer') }
  const seeder = join(1.2e6, { ...SEEDER, torrentSettings })
  const leechers = Array.from({ length: 8 }, () => join(2.4e6, { torrentSettings }))
  for (const [i, leecher] of leechers.entries())
    for (const other of [seeder, ...leechers.slice(0, i)]) world.connect(leecher, other)
  world.clock.advance(5000)
  for (const { torrent } of leechers)
    for (const peer of torrent.peers.values()) assert.ok(peer.piecesSuggestedByPeer.length <= 2)
  world.clock.advance(1.08 * copyMs(1.2e6) - 5000)
  assert.ok(leechers.every(({ torrent }) => torrent.hasAllWantedPieces))
  assert.ok(seeder.torrent.uploadedBytes < 1.08 * world.contents.lengthBytes)
})

test('a seeder dials a former seeder again when the tracker reports it', () => {
  const { world, join } = newWorld(1)
  const [seeder, other] = [join(FAST_BYTES_PER_SECOND, SEEDER), join(1e6, SEEDER)]
  const found = { kind: 'found', source: 'tracker', peers: [{ address: other.address, port: 6881 }] } as const
  seeder.handleEvent(found)
  world.clock.advance(1000)
  world.removeAgent(other)
  const leecher = join(1e6, { address: other.address })
  seeder.handleEvent(found)
  world.clock.advance(1000)
  assert.ok(leecher.torrent.downloadedBytes > 0)
})
