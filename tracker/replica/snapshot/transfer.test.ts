// Tests snapshot transfer over a faulty connection. A snapshot is installed completely or not at all, and
// each offer is reported to Raft once.

import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import fc from 'fast-check'
import { settle, startReplica } from '../counter.case.ts'
import { levelDisk } from '../log/leveldb.ts'
import { OPTIONS } from '../log/log.case.ts'
import type { LogStore } from '../log/log.ts'
import { memoryDisk } from '../log/memory.ts'
import { openLog } from '../log/store.ts'
import type { PartFault } from './transfer.case.ts'
import {
  encodeMsgSnap,
  headOf,
  newTransferFixture,
  readAll,
  runTransfer,
  SMALL_PART_BYTES,
  startReceiver,
  type TransferFixture,
  withSnapshot,
} from './transfer.case.ts'
import { decodeHead, openPart, PART_BYTES, partsOf, SendSchedule, transferProgress } from './transfer.ts'

const memoryLog = (): Promise<LogStore> => openLog(memoryDisk(), OPTIONS)

/** Returns chunks with distinct contents. */
const chunksOf = (count: number, bytes: number): Uint8Array[] =>
  Array.from({ length: count }, (_, i) => new Uint8Array(bytes).fill(i + 1))

const offerSnapshot = async (chunks: readonly Uint8Array[], term = 1): Promise<TransferFixture> => {
  const w = newTransferFixture(await memoryLog(), await memoryLog())
  const record = await withSnapshot(w.log, 9, chunks)
  w.sender.offer(2, encodeMsgSnap(record, term))
  return w
}

/** Asserts that the last installed snapshot equals the sender's, byte for byte. */
const assertArrived = async (w: TransferFixture): Promise<void> => {
  const record = w.installed.at(-1)?.record
  assert.ok(record)
  assert.deepEqual(record, w.log.snapshot)
  assert.ok((await readAll(w.to, record)).equals(await readAll(w.log, w.log.snapshot!)))
}

test('a snapshot arrives complete with its MsgSnap, and success is reported to Raft', async () => {
  const w = await offerSnapshot(chunksOf(20, 200))
  await runTransfer(w)
  await assertArrived(w)
  assert.deepEqual(w.reports, [true])
  assert.deepEqual(Buffer.from(w.installed[0]!.message), Buffer.from(encodeMsgSnap(w.log.snapshot!, 1)))
  // Each part holds four 200-byte chunks.
  assert.equal(w.parts, 5)
  // The log adopts the snapshot only when a Ready carries it.
  assert.equal(w.to.snapshot, null)
  assert.equal(w.pins, 1)
  w.sender.runOnce(w.nowMs + 30_000)
  assert.equal(w.pins, 0)
})

test('a broken stream resumes at the next part', async () => {
  const w = await offerSnapshot(chunksOf(20, 200))
  w.faults.push('ok', 'ok', 'ok', 'break')
  await runTransfer(w)
  await assertArrived(w)
  assert.equal(w.parts, 5)
  assert.deepEqual(w.reports, [true])
})

test('under any connection faults, only a complete snapshot is installed', async () => {
  const fault = fc.constantFrom<PartFault>('ok', 'ok', 'ok', 'break', 'delay', 'repeat', 'corrupt', 'swap')
  const sizes = fc.array(fc.integer({ min: 1, max: 1500 }), { minLength: 1, maxLength: 12 })
  await fc.assert(
    fc.asyncProperty(sizes, fc.array(fault, { maxLength: 14 }), async (lengths, faults) => {
      const w = await offerSnapshot(lengths.map((n, i) => new Uint8Array(n).fill(i + 1)))
      w.faults.push(...faults)
      for (let again = 0; again < 20 && !w.reports.includes(true); again++) {
        await runTransfer(w)
        // Raft offers the snapshot again after a reported failure.
        if (w.reports.at(-1) === false) w.sender.offer(2, encodeMsgSnap(w.log.snapshot!, 1))
      }
      await assertArrived(w)
      assert.equal(w.reports.filter((ok) => ok).length, 1)
    }),
    { numRuns: 60 },
  )
})

for (const stop of [0, 1, 2, 3, 4, 5, 6])
  test(`a receiver that stops after ${stop} parts keeps its old log and later gets the whole snapshot`, async () => {
    const dir = await mkdtemp(join(tmpdir(), 'skep-transfer-'))
    try {
      const w = newTransferFixture(await memoryLog(), await openLog(levelDisk(dir), OPTIONS))
      await w.to.append({ hardState: { term: 1, vote: 1, commit: 0 }, entries: [], sync: true })
      const record = await withSnapshot(w.log, 9, chunksOf(20, 200))
      w.sender.offer(2, encodeMsgSnap(record, 1))
      w.faults.push(...Array.from({ length: 1 + stop }, (): PartFault => 'ok'), 'break')
      w.sender.runOnce(0)
      while (w.sender.status(0)[0]?.state !== 'waiting' && w.reports.length === 0)
        await new Promise((resolve) => setImmediate(resolve))
      await w.to.close()
      w.to = await openLog(levelDisk(dir), OPTIONS)
      await w.receiver.stop()
      assert.deepEqual(w.to.hardState, { term: 1, vote: 1, commit: 0 })
      assert.equal(w.to.snapshot, null)
      startReceiver(w)
      if (w.reports.length > 0) w.sender.offer(2, encodeMsgSnap(record, 1))
      await runTransfer(w)
      await assertArrived(w)
      // Adopt the snapshot, as the Ready that carries it would.
      const snapshot = w.installed.at(-1)!.record!
      await w.to.append({ hardState: { term: 1, vote: 1, commit: 9 }, entries: [], snapshot, sync: true })
      await w.to.close()
      const again = await openLog(levelDisk(dir), OPTIONS)
      assert.equal(again.firstIndex, 10)
      assert.ok((await readAll(again, again.snapshot!)).equals(await readAll(w.log, record)))
      await again.close()
    } finally {
      await rm(dir, { recursive: true, force: true })
    }
  })

test('six attempts without progress, with growing backoff, are reported to Raft as a failure', async () => {
  const w = await offerSnapshot(chunksOf(3, 400))
  w.faults.push(...Array.from({ length: 6 }, (): PartFault => 'break'))
  const began: number[] = []
  for (let i = 0; i < 6; i++) {
    began.push(w.nowMs)
    await runTransfer(w, 1)
    w.nowMs = Math.max(w.nowMs, w.sender.nextDueMs())
  }
  assert.deepEqual(w.reports, [false])
  for (let i = 2; i < 6; i++) assert.ok(began[i]! - began[i - 1]! > began[i - 1]! - began[i - 2]!)
  // The backoff still applies if Raft offers again immediately.
  w.sender.offer(2, encodeMsgSnap(w.log.snapshot!, 1))
  assert.ok(w.sender.nextDueMs() > began[5]!)
  await runTransfer(w)
  await assertArrived(w)
})

test('a snapshot that a newer one has replaced is not sent, and a corrupt one is taken again', async () => {
  const w = await offerSnapshot(chunksOf(3, 400))
  await withSnapshot(w.log, 12, chunksOf(4, 400))
  await runTransfer(w)
  assert.deepEqual(w.reports, [false])
  // Replacement is not a failure, so there is no backoff.
  w.sender.offer(2, encodeMsgSnap(w.log.snapshot!, 1))
  assert.ok(w.sender.nextDueMs() <= w.nowMs)
  const disk = memoryDisk()
  const damaged = newTransferFixture(await openLog(disk, OPTIONS), await memoryLog())
  const record = await withSnapshot(damaged.log, 9, chunksOf(3, 400))
  for (const blob of disk.blobs.values()) blob[300]! ^= 1
  damaged.sender.offer(2, encodeMsgSnap(record, 1))
  await runTransfer(damaged)
  assert.deepEqual([damaged.reports, damaged.retakes, damaged.installed.length], [[false], 1, 0])
})

test('a full disk at the receiver is reported and leaves no partial file', async () => {
  const disk = memoryDisk()
  const w = newTransferFixture(await memoryLog(), await openLog(disk, OPTIONS))
  const record = await withSnapshot(w.log, 9, chunksOf(20, 200))
  w.sender.offer(2, encodeMsgSnap(record, 1))
  w.gate = async () => void (disk.fault = w.parts === 2 ? 'full' : 'none')
  await runTransfer(w)
  assert.deepEqual(w.reports, [false])
  assert.match(w.receiver.lastError, /ENOSPC/)
  disk.fault = 'none'
  w.gate = null
  assert.deepEqual([...disk.blobs.keys()], [])
  w.sender.offer(2, encodeMsgSnap(record, 1))
  assert.match(w.sender.status(w.nowMs)[0]!.lastError, /ENOSPC/)
  await runTransfer(w)
  await assertArrived(w)
})

test('a receiver that is up to date transfers no data but still responds to the leader', async () => {
  const w = await offerSnapshot(chunksOf(3, 400))
  w.commit = 9
  await runTransfer(w)
  assert.deepEqual([w.reports, w.parts], [[true], 0])
  assert.equal(w.installed[0]!.record, null)
})

test('a leader of an older term is rejected, and a newer one resumes the transfer', async () => {
  const w = await offerSnapshot(chunksOf(20, 200), 3)
  w.term = 4
  await runTransfer(w)
  assert.deepEqual([w.reports, w.parts], [[false], 0])
  w.term = 3
  const record = w.log.snapshot!
  const begin = { group: 0, from: 1, totalBytes: 0 }
  const old = w.receiver.stream({ ...begin, head: headOf(record, 3) })
  assert.ok(!('message' in old))
  const parts: Uint8Array[] = []
  for await (const part of partsOf(w.log.readSnapshot(record), SMALL_PART_BYTES))
    parts.push(Uint8Array.from(part))
  await old.write(parts[0]!)
  const late = w.receiver.stream({ ...begin, head: headOf({ ...record, index: 10 }, 2) })
  assert.ok('message' in late)
  const taken = w.receiver.stream({ ...begin, from: 3, head: headOf(record, 4) })
  assert.ok(!('message' in taken))
  assert.equal(taken.first, 1)
  await assert.rejects(old.write(parts[1]!), /newer stream/)
  for (const part of parts) await taken.write(part)
  await taken.end()
  await assertArrived(w)
})

test('removing a member cancels its transfer without telling Raft and lets the log be compacted again', async () => {
  const w = await offerSnapshot(chunksOf(20, 200))
  w.gate = async () => {
    if (w.parts === 2) w.sender.retainOnly(new Set([3]))
  }
  await runTransfer(w)
  for (let i = 0; i < 20; i++) await new Promise((resolve) => setImmediate(resolve))
  assert.deepEqual([w.reports, w.installed.length, w.pins], [[], 0, 0])
  assert.ok(w.parts < 5)
})

test('an abandoned partial snapshot is deleted', async () => {
  const disk = memoryDisk()
  const w = newTransferFixture(await memoryLog(), await openLog(disk, OPTIONS))
  w.sender.offer(2, encodeMsgSnap(await withSnapshot(w.log, 9, chunksOf(20, 200)), 1))
  w.faults.push('ok', 'ok', 'ok', 'break')
  await runTransfer(w, 1)
  assert.equal(disk.blobs.size, 1)
  assert.equal(w.receiver.status(w.nowMs)[0]!.state, 'waiting')
  w.nowMs = w.receiver.nextDueMs()
  w.receiver.runOnce(w.nowMs)
  await w.receiver.stop()
  assert.equal(disk.blobs.size, 0)
})

test('a corrupt snapshot part is rejected, and the received parts are kept if the stream ends early', async () => {
  const w = await offerSnapshot(chunksOf(20, 200))
  const record = w.log.snapshot!
  const parts: Uint8Array[] = []
  for await (const part of partsOf(w.log.readSnapshot(record), SMALL_PART_BYTES))
    parts.push(Uint8Array.from(part))
  const begin = { group: 0, from: 1, totalBytes: 0, head: headOf(record, 1) }
  const one = w.receiver.stream(begin)
  assert.ok(!('message' in one))
  await one.write(parts[0]!)
  const bad = Uint8Array.from(parts[1]!)
  bad[40]! ^= 8
  await assert.rejects(one.write(bad), /part 1 has an invalid checksum/)
  const two = w.receiver.stream(begin)
  assert.ok(!('message' in two))
  assert.equal(two.first, 1)
  await two.write(parts[1]!)
  await assert.rejects(two.end(), /ended after \d+ of 20 chunks/)
  const three = w.receiver.stream(begin)
  assert.ok(!('message' in three))
  assert.equal(three.first, 2)
})

test('at most two transfers run concurrently', async () => {
  const { log } = await offerSnapshot(chunksOf(1, 10))
  const schedule = new SendSchedule()
  for (const to of [2, 3, 4, 5]) schedule.schedule(to, log.snapshot!, new Uint8Array())
  const first = schedule.startDue(0)
  assert.deepEqual(
    first.map((s) => s.to),
    [2, 3],
  )
  assert.deepEqual([schedule.startDue(0), schedule.nextDueMs()], [[], Number.POSITIVE_INFINITY])
  schedule.recordSuccess(first[0]!)
  assert.ok(schedule.nextDueMs() <= 0)
  assert.deepEqual(
    schedule.startDue(0).map((s) => s.to),
    [4],
  )
})

test('the entries after a snapshot that is being sent stay in the log, up to a size limit', async () => {
  const log = await memoryLog()
  const w = await startReplica(log, { snapshotLogBytes: 4000 })
  const write = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      w.numbers.queue = [1]
      await settle(w)
      await w.replica.snapshots.running
    }
  }
  await write(200)
  const { index } = log.snapshot!
  const release = w.replica.snapshots.pin(index)
  await write(150)
  assert.equal(log.snapshot!.index, index)
  assert.ok(log.firstIndex <= index + 1)
  await write(400)
  assert.ok(log.snapshot!.index > index, 'the limit is kept')
  const before = w.replica.snapshots.takenCount
  release()
  await write(200)
  assert.ok(w.replica.snapshots.takenCount > before)
})

test('transferProgress computes the percentage, rate and remaining time', () => {
  assert.deepEqual(transferProgress(50, 200, 50, 1000, 2000), {
    percent: 25,
    bytesPerSecond: 50,
    secondsLeft: 3,
  })
  assert.deepEqual(transferProgress(50, 200, 0, 1000, 1000), {
    percent: 25,
    bytesPerSecond: 0,
    secondsLeft: null,
  })
  assert.equal(transferProgress(0, 0, 0, 0, 0).percent, 100)
})

test('malformed stream headers and snapshot parts yield an error message and never throw', () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      assert.equal(typeof decodeHead(bytes), 'string')
      const part = openPart(bytes, 0)
      assert.ok(part === 'duplicate' || 'error' in part || bytes.length >= 8)
    }),
  )
  assert.ok(PART_BYTES > 0)
})
