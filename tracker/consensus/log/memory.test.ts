// Tests the log on the in-memory disk: the shared cases, and simulated crashes and data loss.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeLog, makeEntries, registerLogTests, SINGLE_VOTER_CONF_STATE } from './fixtures/log.ts'
import { memoryDisk } from './fixtures/memory.ts'
import { LogDamaged } from './log.ts'
import { openLog } from './store.ts'

registerLogTests('memory', async () => {
  const disk = memoryDisk()
  return { openDisk: () => disk, remove: async () => {} }
})

const HARD_STATE = { term: 1, vote: 1, commit: 0 }

test('a crash while a write batch is being synced keeps either all of the batch or none', async () => {
  for (const kept of [false, true]) {
    const disk = memoryDisk()
    const log = await openLog(disk)
    await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 5, 1) })
    disk.simulateWriteLatency = () => new Promise(() => {})
    void log.append({ hardState: null, entries: makeEntries(6, 9, 1) })
    const again = await openLog(disk.crashAndReboot({ unsyncedWriteSurvives: () => kept }))
    assert.equal(again.lastIndex, kept ? 9 : 5)
  }
})

test('the loss of a synced batch is detected, even if it held only a vote', async () => {
  for (const last of [makeEntries(6, 9, 1), []]) {
    const disk = memoryDisk()
    const log = await openLog(disk)
    await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 5, 1) })
    const earlier = new Map(disk.valuesByHexKey)
    await log.append({ hardState: { ...HARD_STATE, vote: 2 }, entries: last })
    const next = disk.crashAndReboot()
    next.valuesByHexKey.clear()
    for (const [k, v] of earlier) next.valuesByHexKey.set(k, v)
    await assert.rejects(openLog(next), (e: unknown) => e instanceof LogDamaged && /batch/.test(e.message))
  }
})

test('the loss of any one record is detected', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk)
  await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 4, 1) })
  for (const key of disk.valuesByHexKey.keys()) {
    const damaged = disk.crashAndReboot()
    damaged.valuesByHexKey.delete(key)
    await assert.rejects(openLog(damaged), LogDamaged, key)
  }
})

test('the reappearance of an overwritten entry is detected', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk)
  await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 8, 1) })
  const earlier = new Map(disk.valuesByHexKey)
  await log.append({ hardState: { ...HARD_STATE, term: 2 }, entries: makeEntries(4, 8, 2) })
  await log.append({ hardState: null, entries: makeEntries(9, 9, 2) })
  for (const [key, old] of earlier) {
    const stale = disk.crashAndReboot()
    if (Buffer.compare(stale.valuesByHexKey.get(key)!, old) === 0) continue
    stale.valuesByHexKey.set(key, old)
    await assert.rejects(openLog(stale), LogDamaged, key)
  }
})

test('a checkpoint file that lags behind the log is not reported as corruption', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk)
  await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 5, 1) })
  const again = await openLog(disk.crashAndReboot({ keepsUnsyncedCheckpoint: false }))
  assert.equal(again.lastIndex, 5)
})

test('deleting any stored value or altering any of its bytes is detected', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk)
  await log.setIdentity(Buffer.from('member'))
  await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 5, 1) })
  const w = await log.createSnapshot({ index: 2, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
  await w.write(Buffer.from('state'))
  await w.commit()
  await log.append({ hardState: null, entries: makeEntries(6, 7, 1) })
  for (const key of disk.valuesByHexKey.keys()) {
    const lost = disk.crashAndReboot()
    lost.valuesByHexKey.delete(key)
    await assert.rejects(openLog(lost), LogDamaged, `without ${key}`)
    for (let at = 0; at < disk.valuesByHexKey.get(key)!.byteLength; at++) {
      const flipped = disk.crashAndReboot()
      const bytes = Uint8Array.from(disk.valuesByHexKey.get(key)!)
      bytes[at]! ^= 4
      flipped.valuesByHexKey.set(key, bytes)
      await assert.rejects(openLog(flipped), LogDamaged, `${key} byte ${at}`)
    }
  }
  const lost = disk.crashAndReboot()
  lost.snapshotFilesByName.clear()
  await assert.rejects(openLog(lost), LogDamaged)
})

test('a bit flip in a snapshot is detected while reading it', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk)
  await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 5, 1) })
  const w = await log.createSnapshot({ index: 5, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
  for (let i = 0; i < 3; i++) await w.write(Buffer.alloc(50, i))
  await w.commit()
  const blob = disk.snapshotFilesByName.get('snapshot-5-1')!
  for (let at = 0; at < blob.byteLength; at += 3) {
    const bytes = Uint8Array.from(blob)
    bytes[at]! ^= 1
    disk.snapshotFilesByName.set('snapshot-5-1', bytes)
    await assert.rejects(async () => {
      for await (const _ of log.readSnapshot(log.snapshot!));
    }, LogDamaged)
  }
})

test('after a crash at any point of a snapshot, the log opens with the old or the new one', async () => {
  const points: string[] = []
  for (let stop = 0; stop < 6; stop++) {
    const disk = memoryDisk()
    const log = await openLog(disk)
    await log.append({ hardState: HARD_STATE, entries: makeEntries(1, 9, 1) })
    const before = describeLog(log)
    const steps = async (): Promise<void> => {
      const w = await log.createSnapshot({ index: 7, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
      if (stop === 0) return
      await w.write(Buffer.from('x'))
      if (stop === 1) return
      if (stop === 2) disk.simulateWriteLatency = () => new Promise(() => {})
      const done = w.commit()
      if (stop === 2) return
      await done
      if (stop === 3) return
      if (stop === 4) disk.simulateWriteLatency = () => new Promise(() => {})
      const compacted = log.compactTo(7)
      if (stop === 5) await compacted
    }
    await steps()
    await new Promise((resolve) => setImmediate(resolve))
    for (const kept of [false, true]) {
      const again = await openLog(disk.crashAndReboot({ unsyncedWriteSurvives: () => kept }))
      points.push(`${stop}: snapshot ${again.snapshot?.index ?? 0}, first ${again.firstIndex}`)
      assert.equal(again.lastIndex, 9)
      if (again.firstIndex === 1) assert.deepEqual(describeLog(again), before)
      assert.ok(again.firstIndex - 1 <= (again.snapshot?.index ?? 0))
    }
  }
  assert.ok(points.some((p) => p.includes('snapshot 7, first 1')))
  assert.ok(points.some((p) => p.includes('snapshot 7, first 8')))
})

test('the log still opens after repeated crashes before its checkpoint file is first synced', async () => {
  let disk = memoryDisk()
  for (let attempt = 0; attempt < 3; attempt++) {
    const syncing = Promise.withResolvers<void>()
    disk.syncCheckpointFile = () => new Promise(() => syncing.resolve())
    await Promise.race([openLog(disk), syncing.promise])
    disk = disk.crashAndReboot({ keepsUnsyncedCheckpoint: false })
  }
  await (await openLog(disk)).append({
    hardState: HARD_STATE,
    entries: [],
  })
  disk = disk.crashAndReboot()
  disk.readCheckpointFile = () => null
  await assert.rejects(openLog(disk), /the sync checkpoint file is missing/)
})
