// Tests how a torrent reacts to individual events, by observing the traffic in a small simulated swarm.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { hasBit } from '../torrent/state/bitfield.ts'
import type { SimulatedAgent, SimulatedAgentOptions } from './member.ts'
import { SimulatedPeerNetwork } from './world.ts'

const PIECE_COUNT = 64
const PIECE_BYTES = 256 * 1024
const FULL_BITFIELD = new Uint8Array(PIECE_COUNT / 8).fill(255)

/** Creates a simulation. A private torrent disables PEX, so peers connect only where the test says. */
function newWorld(isPrivate = false): {
  world: SimulatedPeerNetwork
  join: (more?: Partial<SimulatedAgentOptions>) => SimulatedAgent
} {
  const world = new SimulatedPeerNetwork(new Random(7), PIECE_COUNT, PIECE_BYTES)
  Object.assign(world.contents, { private: isPrivate })
  let count = 0
  const join = (more: Partial<SimulatedAgentOptions> = {}): SimulatedAgent =>
    world.addAgent({
      name: `member ${++count}`,
      address: `10.0.0.${count}`,
      upBytesPerSecond: 2e6,
      downBytesPerSecond: 50e6,
      latencyMs: 10,
      maxPieceBuffers: 64,
      initialBitfield: null,
      ...more,
    })
  return { world, join }
}

function bytesDownloadedIn(world: SimulatedPeerNetwork, member: SimulatedAgent, ms: number): number {
  const before = member.torrent.downloadedBytes
  world.clock.advance(ms)
  return member.torrent.downloadedBytes - before
}

test('pausing stops all downloads within a round trip, and resuming completes the torrent', () => {
  const { world, join } = newWorld()
  const [seeder, leecher] = [join({ initialBitfield: FULL_BITFIELD }), join()]
  world.connect(leecher, seeder)
  world.clock.advance(3000)
  leecher.handleEvent({ kind: 'pause' })
  // Wait one round trip (40 ms), plus 10 ms for the block that the seeder is already sending.
  world.clock.advance(40 + 10)
  assert.equal(bytesDownloadedIn(world, leecher, 5000), 0)
  assert.ok(
    leecher.wastedBlockCount <= 50 / ((16384 * 1000) / 2e6) + 1,
    `${leecher.wastedBlockCount} blocks were wasted`,
  )
  leecher.handleEvent({ kind: 'resume' })
  world.clock.advance(10_000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
})

for (const stop of [
  { kind: 'pause' },
  { kind: 'disk-failed', problem: { code: 'ENOSPC', message: 'full' } },
] as const)
  test(`after ${stop.kind} on a saturated downlink, little arrives that a cancel could have stopped`, () => {
    const { world, join } = newWorld()
    const leecher = join({ downBytesPerSecond: 3.3e6 })
    for (let i = 0; i < 4; i++)
      world.connect(leecher, join({ initialBitfield: FULL_BITFIELD, upBytesPerSecond: 1e6 }))
    world.clock.advance(3000)
    leecher.handleEvent(stop)
    world.clock.advance(5000)
    const inTransitCount = leecher.inTransitAtStopBytes / 16384
    assert.ok(inTransitCount > 50, `${inTransitCount} blocks were in transit`)
    // Each seeder may finish the block that it has begun.
    assert.ok(
      leecher.wastedBlockCount - inTransitCount <= 4,
      `${leecher.wastedBlockCount} blocks were wasted`,
    )
  })

test('snubs an unresponsive peer within a second of the timeout and gets its blocks elsewhere', () => {
  const { world, join } = newWorld()
  const [silent, seeder, leecher] = [
    join({ initialBitfield: FULL_BITFIELD }),
    // This seeder is slow enough that the timeout comes before the endgame.
    join({ initialBitfield: FULL_BITFIELD, upBytesPerSecond: 1e6 }),
    join(),
  ]
  world.connect(leecher, silent)
  world.clock.advance(1000)
  silent.hasLeft = true
  world.clock.advance(100)
  const number = leecher.linksByPeerNumber.keys().next().value!
  const { lastProgressAtMs } = leecher.torrent.peers.get(number)!
  world.connect(leecher, seeder)
  world.clock.advance(lastProgressAtMs + 8000 + 1000 - world.clock.now())
  assert.equal(leecher.torrent.peers.get(number)!.isSnubbed, true)
  assert.equal(leecher.torrent.peers.get(number)!.outstandingRequests <= 1, true)
  world.clock.advance(10_000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
})

test("requests a disconnected peer's blocks from another peer immediately", () => {
  const { world, join } = newWorld()
  const [first, second, leecher] = [
    join({ initialBitfield: FULL_BITFIELD }),
    join({ initialBitfield: FULL_BITFIELD }),
    join(),
  ]
  world.connect(leecher, first)
  world.connect(leecher, second)
  world.clock.advance(2000)
  world.removeAgent(first)
  const linkMs = (world.contents.lengthBytes * 1000) / 2e6
  world.clock.advance(linkMs)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
  assert.ok(leecher.torrent.wastedBytes < 0.02 * world.contents.lengthBytes)
})

test('bans the sole sender of a corrupt piece and keeps none of its data', () => {
  const { world, join } = newWorld()
  const [corrupter, leecher] = [
    join({ initialBitfield: FULL_BITFIELD, shouldCorruptBlock: () => true }),
    join(),
  ]
  leecher.handleEvent({
    kind: 'found',
    source: 'tracker',
    peers: [{ address: corrupter.address, port: 6881 }],
  })
  world.clock.advance(60_000)
  assert.equal(leecher.torrent.anomalyCounts.banned, 1)
  assert.equal(leecher.torrent.verifiedPieceCount, 0)
  assert.ok(leecher.torrent.wastedBytes <= 3 * PIECE_BYTES)
})

test('smart ban identifies the corrupting peer among several contributors and keeps the honest ones', () => {
  const { world, join } = newWorld()
  // One block in 16 is corrupt, so piece hashes alone cannot identify the sender.
  const shouldCorruptBlock = (piece: number, begin: number): boolean =>
    (piece * 16 + begin / 16384) % 16 === 3
  const corrupter = join({ initialBitfield: FULL_BITFIELD, shouldCorruptBlock, upBytesPerSecond: 4e6 })
  const honest = [
    join({ initialBitfield: FULL_BITFIELD }),
    join({ initialBitfield: FULL_BITFIELD }),
    join({ initialBitfield: FULL_BITFIELD }),
  ]
  const leecher = join()
  for (const one of [corrupter, ...honest]) world.connect(leecher, one)
  world.clock.advance(30_000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
  assert.equal(leecher.torrent.candidates.isBanned(corrupter.address), true)
  for (const { address } of honest) assert.equal(leecher.torrent.candidates.isBanned(address), false)
})

test('downloads a piece again after it is lost on disk', () => {
  const { world, join } = newWorld()
  const [seeder, leecher] = [join({ initialBitfield: FULL_BITFIELD }), join()]
  leecher.handleEvent({ kind: 'found', source: 'tracker', peers: [{ address: seeder.address, port: 6881 }] })
  world.clock.advance(30_000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
  leecher.handleEvent({ kind: 'lost', piece: 5 })
  assert.equal(leecher.torrent.hasAllWantedPieces, false)
  world.clock.advance(2000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
  assert.deepEqual(world.invariantViolations, [])
})

test('prioritizes the pieces that a streaming reader is waiting for', () => {
  const { world, join } = newWorld()
  const [seeder, leecher] = [join({ initialBitfield: FULL_BITFIELD }), join()]
  world.connect(leecher, seeder)
  world.clock.advance(1000)
  leecher.handleEvent({ kind: 'read', reader: 1, first: 40, last: 49 })
  // Wait long enough to download the pieces that were already requested, plus the reader's ten pieces.
  world.clock.advance(((10 + 16) * PIECE_BYTES * 1000) / 2e6)
  for (let piece = 40; piece < 50; piece++) assert.ok(hasBit(leecher.torrent.have, piece), `piece ${piece}`)
})

test('peers that the user boosts or pins get much more upload than others, and a banned peer stays disconnected', () => {
  const { world, join } = newWorld(true)
  const torrentSettings = { uploadSlots: 2 }
  const seeder = join({ initialBitfield: FULL_BITFIELD, torrentSettings, upBytesPerSecond: 1e6 })
  const leechers = Array.from({ length: 6 }, () => join({ downBytesPerSecond: 0.3e6 }))
  const [boosted, pinned, banned] = leechers as [SimulatedAgent, SimulatedAgent, SimulatedAgent]
  for (const one of leechers) world.connect(one, seeder)
  seeder.handleEvent({ kind: 'rank', address: boosted.address, rank: 'boosted' })
  seeder.handleEvent({ kind: 'rank', address: pinned.address, rank: 'pinned' })
  seeder.handleEvent({ kind: 'rank', address: banned.address, rank: 'banned' })
  world.clock.advance(30_000)
  const downloaded = leechers.map(({ torrent }) => torrent.downloadedBytes)
  assert.ok(downloaded[0]! > 3 * downloaded[4]! && downloaded[1]! > 3 * downloaded[5]!, `${downloaded}`)
  assert.equal(seeder.torrent.peers.size, 5)
  world.connect(banned, seeder)
  assert.equal(seeder.torrent.peers.size, 5)
})

test('PEX spreads peers from a single contact, except in a private torrent', () => {
  for (const isPrivate of [false, true]) {
    const { world, join } = newWorld(isPrivate)
    const [hub, ...others] = Array.from({ length: 8 }, () => join()) as [SimulatedAgent, ...SimulatedAgent[]]
    for (const one of others)
      one.handleEvent({ kind: 'found', source: 'tracker', peers: [{ address: hub.address, port: 6881 }] })
    world.clock.advance(130_000)
    assert.equal(others[3]!.torrent.peers.size, isPrivate ? 1 : 7)
  }
})

test('many idle connections from one address do not lock out another peer', () => {
  const { world, join } = newWorld(true)
  const leecher = join({ torrentSettings: { maxConnections: 10 } })
  for (let i = 0; i < 30; i++) world.connect(join({ address: '10.0.0.66', upBytesPerSecond: 1 }), leecher)
  world.connect(join({ initialBitfield: FULL_BITFIELD }), leecher)
  world.clock.advance(20_000)
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
})
