// Runs the real torrent state machine in simulated swarms.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import type { MemberOptions } from './member.ts'
import { costOfBlock } from './speed.ts'
import { DEFAULT_SWARM_OPTIONS, Swarm } from './swarm.ts'
import { World } from './world.ts'

const makeMemberOptions = (name: string, address: string, have: Uint8Array | null): MemberOptions => ({
  name,
  address,
  upBytesPerSecond: 10e6,
  downBytesPerSecond: 20e6,
  latencyMs: 10,
  buffers: 8,
  have,
})

test('a leecher downloads every block once, at link speed', () => {
  const world = new World(new Random(1), 64, 256 * 1024)
  const all = new Uint8Array(8).fill(255)
  const seeder = world.join(makeMemberOptions('seeder', '10.0.0.1', all))
  const leecher = world.join(makeMemberOptions('leecher', '10.0.0.2', null))
  world.connect(leecher, seeder)
  world.clock.advance(10_000)
  assert.deepEqual(world.failures, [])
  assert.equal(leecher.torrent.complete, true)
  assert.equal(leecher.torrent.downBytes, world.contents.lengthBytes)
  assert.equal(leecher.wastedBlocks, 0)
  const linkMs = (world.contents.lengthBytes * 1000) / 10e6
  assert.ok(leecher.finishedMs! < 1.25 * linkMs, `${leecher.finishedMs} ms, the link needs ${linkMs}`)
})

test('three leechers share pieces so that the seeder uploads little more than one copy', () => {
  const world = new World(new Random(1), 64, 256 * 1024)
  const seeder = world.join(makeMemberOptions('seeder', '10.0.0.1', new Uint8Array(8).fill(255)))
  const leechers = [2, 3, 4].map((i) => world.join(makeMemberOptions(`leecher ${i}`, `10.0.0.${i}`, null)))
  for (const [i, leecher] of leechers.entries())
    for (const other of [seeder, ...leechers.slice(0, i)]) world.connect(leecher, other)
  world.clock.advance(10_000)
  const { lengthBytes } = world.contents
  const copies = seeder.torrent.upBytes / lengthBytes
  assert.ok(copies < 1.4, `the seeder sent ${copies} copies`)
  const linkMs = (lengthBytes * 1000) / 10e6
  for (const { name, finishedMs } of leechers)
    assert.ok(finishedMs! < 1.5 * linkMs, `${name}: ${finishedMs} ms, the seeder's link needs ${linkMs}`)
})

const SMALL_SWARM = { ...DEFAULT_SWARM_OPTIONS, agents: 24, pieces: 400, seed: 1 }

test('a swarm with churn finishes although its only seeder leaves early', () => {
  assert.deepEqual(new Swarm(SMALL_SWARM).run().failures, [])
})

test('a swarm finishes although some peers send corrupt blocks', () => {
  assert.deepEqual(new Swarm({ ...SMALL_SWARM, corrupters: 3, seed: 2 }).run().failures, [])
})

test('the simulation detects that sequential downloading leaves too few copies when the seeder leaves', () => {
  const { failures } = new Swarm({ ...SMALL_SWARM, inOrder: true }).run()
  assert.ok(failures.some((failure) => failure.includes('copies when the seeder left')))
})

test('the torrent state machine allocates less than 64 bytes per downloaded block', () => {
  // Unoptimized code allocates for numbers, and JIT warm-up time varies by machine. Take the best run.
  const bytes = Math.min(...Array.from({ length: 5 }, () => costOfBlock(20, 1024).bytes))
  assert.ok(bytes < 64, `${bytes} bytes`)
})
