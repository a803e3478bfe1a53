// Runs the real torrent state machine in simulated swarms.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { allocatedBytesPerBlock } from './allocations.ts'
import type { SimulatedAgentOptions } from './member.ts'
import { DEFAULT_SWARM_OPTIONS, SwarmSimulation } from './swarm.ts'
import { SimulatedPeerNetwork } from './world.ts'

function makeMemberOptions(
  name: string,
  address: string,
  initialBitfield: Uint8Array | null,
): SimulatedAgentOptions {
  return {
    name,
    address,
    upBytesPerSecond: 10e6,
    downBytesPerSecond: 20e6,
    latencyMs: 10,
    maxPieceBuffers: 8,
    initialBitfield,
  }
}

test('a leecher downloads every block once, at link speed', () => {
  const world = new SimulatedPeerNetwork(new Random(1), 64, 256 * 1024)
  const all = new Uint8Array(8).fill(255)
  const seeder = world.addAgent(makeMemberOptions('seeder', '10.0.0.1', all))
  const leecher = world.addAgent(makeMemberOptions('leecher', '10.0.0.2', null))
  world.connect(leecher, seeder)
  world.clock.advance(10_000)
  assert.deepEqual(world.invariantViolations, [])
  assert.equal(leecher.torrent.hasAllWantedPieces, true)
  assert.equal(leecher.torrent.downloadedBytes, world.contents.lengthBytes)
  assert.equal(leecher.wastedBlockCount, 0)
  const linkMs = (world.contents.lengthBytes * 1000) / 10e6
  assert.ok(leecher.completedAtMs! < 1.25 * linkMs, `${leecher.completedAtMs} ms, the link needs ${linkMs}`)
})

test('three leechers share pieces so that the seeder uploads little more than one copy', () => {
  const world = new SimulatedPeerNetwork(new Random(1), 64, 256 * 1024)
  const seeder = world.addAgent(makeMemberOptions('seeder', '10.0.0.1', new Uint8Array(8).fill(255)))
  const leechers = [2, 3, 4].map((i) =>
    world.addAgent(makeMemberOptions(`leecher ${i}`, `10.0.0.${i}`, null)),
  )
  for (const [i, leecher] of leechers.entries())
    for (const other of [seeder, ...leechers.slice(0, i)]) world.connect(leecher, other)
  world.clock.advance(10_000)
  const { lengthBytes } = world.contents
  const copies = seeder.torrent.uploadedBytes / lengthBytes
  assert.ok(copies < 1.4, `the seeder sent ${copies} copies`)
  const linkMs = (lengthBytes * 1000) / 10e6
  for (const { name, completedAtMs } of leechers)
    assert.ok(
      completedAtMs! < 1.5 * linkMs,
      `${name}: ${completedAtMs} ms, the seeder's link needs ${linkMs}`,
    )
})

const SMALL_SWARM = { ...DEFAULT_SWARM_OPTIONS, agentCount: 24, pieceCount: 400, randomSeed: 1 }

test('a swarm with churn finishes although its only seeder leaves early', () => {
  assert.deepEqual(new SwarmSimulation(SMALL_SWARM).run().failedChecks, [])
})

test('a swarm finishes although some peers send corrupt blocks', () => {
  assert.deepEqual(
    new SwarmSimulation({ ...SMALL_SWARM, corruptingAgentCount: 3, randomSeed: 2 }).run().failedChecks,
    [],
  )
})

test('the simulation detects that sequential downloading leaves too few copies when the seeder leaves', () => {
  const { failedChecks } = new SwarmSimulation({ ...SMALL_SWARM, downloadsSequentially: true }).run()
  assert.ok(failedChecks.some((failure) => failure.includes('copies when the seeder left')))
})

test('the torrent state machine allocates less than 64 bytes per downloaded block', () => {
  // Take the lowest of five runs, because V8 allocates numbers on the heap until it has optimized the code.
  const bytes = Math.min(...Array.from({ length: 5 }, () => allocatedBytesPerBlock(20, 1024)))
  assert.ok(bytes < 64, `${bytes} bytes`)
})
