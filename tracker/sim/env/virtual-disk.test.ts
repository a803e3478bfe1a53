// Tests the simulated disk. Synced data always survives a power cut, and unsynced writes may be whole, torn
// or lost.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type Crash, SECTOR_BYTES, VirtualDisk } from './virtual-disk.ts'

const SYNC_LATENCY = { syncMs: 5, syncJitterMs: 0 }

function instantDisk(seed: number): VirtualDisk {
  return new VirtualDisk(null, new Random(seed), SYNC_LATENCY)
}

function filledSectors(value: number, sectors = 1): Uint8Array {
  return new Uint8Array(sectors * SECTOR_BYTES).fill(value)
}

function decodeText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString()
}

test('a sync takes simulated time and covers only earlier writes', async () => {
  const clock = new VirtualClock()
  const disk = new VirtualDisk(clock, new Random(1), SYNC_LATENCY)
  disk.append('a', Buffer.from('before '))
  let done = false
  const synced = disk.sync('a').then(() => (done = true))
  disk.append('a', Buffer.from('after'))
  clock.advance(4)
  await null
  assert.equal(done, false)
  clock.advance(2)
  await synced
  assert.equal(decodeText(disk.read('a')), 'before after')
  const lefts = new Set<string>()
  for (let seed = 0; seed < 20; seed++) {
    const time = new VirtualClock()
    const other = new VirtualDisk(time, new Random(seed), SYNC_LATENCY)
    other.append('a', Buffer.from('before '))
    const covered = other.sync('a')
    other.append('a', Buffer.from('after'))
    time.advance(10)
    await covered
    lefts.add(decodeText(other.crash('power').read('a')))
  }
  assert.deepEqual([...lefts].sort(), ['before ', 'before after'])
})

test('a process crash loses no unsynced writes', () => {
  const disk = instantDisk(1)
  disk.append('a', Buffer.from('x'))
  const next = disk.crash('process')
  assert.equal(decodeText(next.read('a')), 'x')
  // The data is still unsynced, so a later power cut may lose it.
  const left = new Set(
    Array.from({ length: 20 }, (_, seed) => {
      const d = instantDisk(seed)
      d.append('a', Buffer.from('x'))
      return decodeText(d.crash('process').crash('power').read('a'))
    }),
  )
  assert.deepEqual([...left].sort(), ['', 'x'])
})

test('a power cut can lose, tear or reorder unsynced writes at sector granularity', async () => {
  const seen = { whole: 0, lost: 0, torn: 0, reordered: 0 }
  for (let seed = 1; seed <= 200; seed++) {
    const disk = instantDisk(seed)
    disk.append('a', filledSectors(9))
    await disk.sync('a')
    disk.append('a', filledSectors(1, 4))
    disk.append('a', filledSectors(2))
    const left = disk.crash('power').read('a')
    assert.equal(left.length % SECTOR_BYTES, 0)
    const sectors = Array.from({ length: left.length / SECTOR_BYTES }, (_, i) => {
      const sector = left.subarray(i * SECTOR_BYTES, (i + 1) * SECTOR_BYTES)
      assert.ok(sector.every((b) => b === sector[0]))
      return sector[0]!
    })
    assert.equal(sectors[0], 9, 'what was synced')
    const first = sectors.slice(1, 5).filter((s) => s === 1).length
    if (first === 4) seen.whole++
    else if (first === 0) seen.lost++
    else seen.torn++
    if (first < 4 && sectors[5] === 2) seen.reordered++
  }
  for (const [what, times] of Object.entries(seen)) assert.ok(times > 20, `${what} ${times}`)
})

test('a full or failing disk stores nothing, and fails-but-lands stores the data but reports an error', async () => {
  const disk = instantDisk(1)
  disk.append('a', Buffer.from('1'))
  disk.fault = 'full'
  assert.throws(() => disk.append('a', Buffer.from('2')), /ENOSPC/)
  disk.fault = 'fails'
  assert.throws(() => disk.append('a', Buffer.from('3')), /EIO/)
  await assert.rejects(disk.sync('a'), /EIO/)
  disk.fault = 'fails-but-lands'
  disk.append('a', Buffer.from('4'))
  await assert.rejects(disk.sync('a'), /EIO/)
  disk.fault = 'none'
  assert.equal(decodeText(disk.read('a')), '14')
  assert.equal(decodeText(disk.crash('power').read('a')), '14')
})

test('after a crash the old disk ignores all operations, and renames and removals persist', async () => {
  for (const how of ['process', 'power'] as Crash[]) {
    const clock = new VirtualClock()
    const disk = new VirtualDisk(clock, new Random(1), SYNC_LATENCY)
    disk.append('a.part', Buffer.from('x'))
    disk.append('b', Buffer.from('y'))
    const before = disk.sync('a.part')
    clock.advance(10)
    await before
    disk.rename('a.part', 'a')
    disk.remove('b')
    const hanging = disk.sync('a').then(() => 'answered')
    const next = disk.crash(how)
    disk.append('a', Buffer.from('late'))
    disk.remove('a')
    clock.advance(100)
    await new Promise((resolve) => setImmediate(resolve))
    assert.equal(await Promise.race([hanging, Promise.resolve('silent')]), 'silent')
    assert.deepEqual(next.fileNames(), ['a'])
    assert.equal(decodeText(next.read('a')), 'x')
    next.truncate('a', 0)
    assert.equal(next.size('a'), 0)
  }
})
