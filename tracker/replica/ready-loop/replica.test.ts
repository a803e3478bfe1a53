// Tests the Raft loop with a counter state machine and simulated crashes. Applied entries must never be lost.

import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Core, RaftPanic } from '@skep/raft'
import { settle, startReplica, testCore } from '../counter.case.ts'
import { levelDisk } from '../log/leveldb.ts'
import { OPTIONS } from '../log/log.case.ts'
import { LogWriteFailed } from '../log/log.ts'
import { memoryDisk } from '../log/memory.ts'
import { openLog } from '../log/store.ts'
import { WRITING } from './replica.ts'

test('a single replica becomes leader, commits and applies in order', async () => {
  const w = await startReplica(await openLog(memoryDisk(), OPTIONS))
  await settle(w)
  assert.ok(w.replica.isLeader)
  assert.deepEqual(w.numbers.events, ['leading'])
  w.numbers.queue = [3, 4, 5]
  await settle(w)
  assert.equal(w.counter.sum, 12)
  const numbers = w.counter.seen.filter((s) => s.includes(':')).map((s) => Number(s.split(':')[0]))
  assert.deepEqual(numbers, [3, 4, 5])
})

test('an entry is not applied before it is on disk', async () => {
  const disk = memoryDisk()
  const w = await startReplica(await openLog(disk, OPTIONS))
  await settle(w)
  let release = (): void => {}
  disk.delay = () => new Promise((resolve) => (release = resolve))
  w.numbers.queue = [7]
  assert.equal(w.replica.runOnce(0), WRITING)
  assert.equal(w.counter.sum, 0)
  assert.throws(() => w.replica.runOnce(0), /finish/)
  disk.delay = null
  release()
  await w.replica.writing
  assert.equal(w.counter.sum, 0)
  w.replica.finish(0)
  await settle(w)
  assert.equal(w.counter.sum, 7)
})

test('committed entries are applied while the next write is in progress', async () => {
  const disk = memoryDisk()
  const w = await startReplica(await openLog(disk, OPTIONS))
  await settle(w)
  w.numbers.queue = [1, 2]
  assert.equal(w.replica.runOnce(0), WRITING)
  await w.replica.writing
  w.replica.finish(0)
  disk.delay = () => new Promise(() => {})
  assert.equal(w.replica.runOnce(0), WRITING)
  assert.equal(w.counter.sum, 1)
})

test('advancing only the commit index causes no disk write', async () => {
  const disk = memoryDisk()
  const w = await startReplica(await openLog(disk, OPTIONS))
  await settle(w)
  const before = disk.writes
  w.numbers.queue = [1]
  await settle(w)
  assert.equal(disk.writes, before + 1)
})

test('after a crash at any step, a prefix that includes all applied entries is recovered', async () => {
  for (let stop = 0; stop < 12; stop++)
    for (const kept of [false, true]) {
      const disk = memoryDisk()
      const w = await startReplica(await openLog(disk, OPTIONS), { snapshotLogBytes: 200 })
      w.numbers.queue = [1, 10, 100, 1000, 10_000]
      for (let step = 0; step < stop; step++) {
        const what = w.replica.runOnce(0)
        if (what !== WRITING) continue
        if (++step === stop) break
        await w.replica.writing
        if (++step === stop) break
        w.replica.finish(0)
      }
      const applied = w.counter.sum
      const again = await startReplica(await openLog(disk.crash({ survives: () => kept }), OPTIONS))
      await settle(again)
      // The sum must be that of a prefix: 0, 1, 11, 111, ...
      assert.match(String(again.counter.sum), /^(0|1+)$/)
      assert.ok(again.counter.sum >= applied, `step ${stop}: ${again.counter.sum} after ${applied}`)
      again.numbers.queue = [100_000]
      await settle(again)
      assert.ok(again.counter.sum >= 100_000)
    }
})

test('a long log is compacted into a snapshot under load, and a restart resumes from it', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk, OPTIONS)
  const w = await startReplica(log, { snapshotLogBytes: 4000 })
  await settle(w)
  for (let i = 0; i < 40; i++) {
    w.numbers.queue = [1, 1, 1, 1, 1]
    await settle(w)
    await w.replica.snapshots.running
  }
  assert.ok(w.replica.snapshots.takenCount > 1)
  assert.ok(log.bytes < 4500, `${log.bytes} bytes of log`)
  assert.ok(log.firstIndex > 100)
  const again = await startReplica(await openLog(disk.crash(), OPTIONS))
  await settle(again)
  assert.equal(again.counter.sum, 200)
  again.numbers.queue = [5]
  await settle(again)
  assert.equal(again.counter.sum, 205)
})

test("a restart replays a log that is larger than the core's cache", async () => {
  const disk = memoryDisk()
  const w = await startReplica(await openLog(disk, OPTIONS))
  await settle(w)
  w.numbers.size = 400_000
  w.numbers.queue = Array.from({ length: 30 }, () => 1)
  await settle(w)
  const again = await startReplica(await openLog(disk.crash(), OPTIONS))
  await settle(again)
  assert.equal(again.counter.sum, 30)
})

test('a failed write blocks the Raft loop until the log recovers', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk, OPTIONS)
  const w = await startReplica(log)
  await settle(w)
  w.numbers.queue = [1, 2]
  disk.fault = 'full'
  assert.equal(w.replica.runOnce(0), WRITING)
  await assert.rejects(w.replica.writing, LogWriteFailed)
  await assert.rejects(log.recover(), LogWriteFailed)
  assert.equal(w.counter.sum, 0)
  disk.fault = 'none'
  await log.recover()
  w.replica.finish(0)
  await settle(w)
  assert.equal(w.counter.sum, 3)
})

test('a panic in the Raft core is thrown before that iteration writes or sends anything', async () => {
  const disk = memoryDisk()
  const core = await testCore()
  let panics = false
  const breaking: Core = new Proxy(core, {
    get: (target, name) => {
      if (name === 'ready' && panics)
        return () => {
          throw new RaftPanic('index out of range', '')
        }
      return target[name as keyof Core]
    },
  })
  const sent: number[] = []
  const transport = { send: (_group: number, to: number) => void sent.push(to) }
  const w = await startReplica(await openLog(disk, OPTIONS), { core: breaking, transport })
  await settle(w)
  const before = disk.writes
  w.numbers.queue = [1]
  panics = true
  assert.throws(() => w.replica.runOnce(0), RaftPanic)
  assert.deepEqual([disk.writes, w.counter.sum, sent.length], [before, 0, 0])
})

test('proposals outside batches resolve as committed, rejected or unknown', async () => {
  const w = await startReplica(await openLog(memoryDisk(), OPTIONS))
  assert.equal(await w.replica.propose(new Uint8Array(8)), 'refused')
  await settle(w)
  const outcome = w.replica.propose(Uint8Array.of(9, 0, 0, 0, 0, 0, 0, 0))
  await settle(w)
  assert.equal(await outcome, 'committed')
  assert.equal(w.counter.sum, 9)
  const lost = w.replica.propose(new Uint8Array(8))
  w.replica.proposals.abandon()
  assert.equal(await lost, 'unknown')
})

test('Raft ticks follow the clock, and those missed during a long stall are dropped', async () => {
  const w = await startReplica(await openLog(memoryDisk(), OPTIONS))
  await settle(w)
  w.now = 250
  await settle(w)
  assert.equal(w.replica.nextDueMs(w.now), 300)
  w.now = 100_000
  await settle(w)
  assert.ok(w.replica.isLeader)
})

test('on a real disk, the state survives repeated restarts', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skep-replica-'))
  try {
    let expected = 0
    for (let run = 1; run <= 4; run++) {
      const log = await openLog(levelDisk(dir), OPTIONS)
      const w = await startReplica(log, { snapshotLogBytes: 2000 })
      await settle(w)
      assert.equal(w.counter.sum, expected)
      w.numbers.queue = Array.from({ length: 30 }, (_, i) => i)
      await settle(w)
      await w.replica.snapshots.running
      expected += 435
      await log.close()
    }
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})
