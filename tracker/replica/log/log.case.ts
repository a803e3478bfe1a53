// Test cases shared by all log backends: classic-level and memory. Backend-specific cases, such as bit
// flips in real files, are in each backend's own tests.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Entry } from '@skep/raft'
import fc from 'fast-check'
import type { KeyValueStore, LogDisk } from './disk.ts'
import type { LogStore } from './log.ts'
import { LogDamaged, LogLocked, LogWriteFailed } from './log.ts'
import { openLog } from './store.ts'

export type LogLocation = {
  /** Returns a disk at the same location on every call, with the data that the last log left there. */
  openDisk(): LogDisk
  remove(): Promise<void>
}

export const SINGLE_VOTER_CONF_STATE = {
  voters: [1],
  learners: [],
  votersOutgoing: [],
  learnersNext: [],
  autoLeave: false,
}

function makeEntry(index: number, term: number, size = 10): Entry {
  return {
    index,
    term,
    type: 0,
    data: Uint8Array.from({ length: size }, (_, i) => (index * 31 + term * 7 + i) & 255),
  }
}

export function makeEntries(from: number, to: number, term: number, size?: number): Entry[] {
  return Array.from({ length: to - from + 1 }, (_, i) => makeEntry(from + i, term, size))
}

/** Returns all observable state of a log, for comparisons. */
export function describeLog(log: LogStore): unknown {
  return {
    hardState: log.hardState,
    first: log.firstIndex,
    last: log.lastIndex,
    bytes: log.bytes,
    entries: (log.readEntries(log.firstIndex, log.lastIndex + 1, 1e9) ?? []).map((e) => [
      e.index,
      e.term,
      e.type,
      Buffer.from(e.data).toString('hex'),
    ]),
  }
}

/**
 * Wraps a disk so that its key-value store fails before a write, after a write or on open, depending on the
 * current value of `fault.now`.
 */
function withStoreFault(disk: LogDisk, fault: { now: 'none' | 'before' | 'after' | 'open' }): LogDisk {
  const openStore = async (): Promise<KeyValueStore> => {
    if (fault.now === 'open') throw new Error('ENOSPC: no space left on device')
    const kv = await disk.openStore()
    return {
      get: (k) => kv.get(k),
      range: (a, b) => kv.range(a, b),
      reclaimDeletedSpace: (a, b) => kv.reclaimDeletedSpace(a, b),
      close: () => kv.close(),
      write: async (puts, deletes, sync) => {
        if (fault.now === 'before') throw new Error('ENOSPC: no space left on device')
        await kv.write(puts, deletes, sync)
        if (fault.now === 'after') throw new Error('EIO: i/o error')
      },
    }
  }
  return withOverrides(disk, { openStore })
}

/** Returns a proxy for `disk` with some methods overridden. */
function withOverrides(disk: LogDisk, calls: Partial<LogDisk>): LogDisk {
  return new Proxy(disk, {
    get: (target, name) => {
      const own = calls[name as keyof LogDisk] ?? target[name as keyof LogDisk]
      return typeof own === 'function' ? own.bind(target) : own
    },
  })
}

export function registerLogTests(name: string, newLocation: () => Promise<LogLocation>): void {
  const withLocation = (title: string, body: (at: LogLocation) => Promise<void>): void => {
    test(`${name}: ${title}`, async () => {
      const at = await newLocation()
      try {
        await body(at)
      } finally {
        await at.remove()
      }
    })
  }
  const put = (log: LogStore, list: readonly Entry[], hardState: LogStore['hardState'] = null) =>
    log.append({ hardState, entries: list })

  withLocation('a new log is empty', async (at) => {
    const log = await openLog(at.openDisk())
    assert.deepEqual([log.hardState, log.firstIndex, log.lastIndex, log.encodedIdentity], [null, 1, 0, null])
    assert.equal(log.readEntries(1, 2, 100), null)
    await log.close()
  })

  withLocation('appended entries survive a reopen', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 5, 1), { term: 1, vote: 7, commit: 0 })
    await put(log, makeEntries(6, 6, 2, 0), { term: 2, vote: 2 ** 52 + 1, commit: 4 })
    const before = describeLog(log)
    assert.equal(log.term(5), 1)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    assert.deepEqual(again.hardState, { term: 2, vote: 2 ** 52 + 1, commit: 4 })
    await again.close()
  })

  withLocation('reads respect the byte limit but return at least one entry', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 10, 1, 100))
    assert.deepEqual(
      log.readEntries(3, 9, 250)?.map((e) => e.index),
      [3, 4],
    )
    assert.equal(log.readEntries(3, 9, 1)?.length, 1)
    assert.equal(log.readEntries(11, 12, 1000), null)
    await log.close()
  })

  withLocation('conflicting entries replace the end of the log, also after a reopen', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 8, 1))
    await put(log, makeEntries(4, 5, 2))
    assert.equal(log.lastIndex, 5)
    assert.equal(log.readEntries(6, 7, 100), null)
    await put(log, makeEntries(6, 6, 3))
    const before = describeLog(log)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    await again.close()
  })

  withLocation('stores one huge entry and many small entries', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, [makeEntry(1, 1, 5_000_000)])
    await put(log, makeEntries(2, 3000, 1, 20))
    const before = describeLog(log)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    await again.close()
  })

  withLocation(
    'persists the hard state, start count and identity even if the log has no entries',
    async (at) => {
      const log = await openLog(at.openDisk())
      await put(log, [], { term: 9, vote: 3, commit: 0 })
      await log.setIdentity(Buffer.from('who'))
      assert.equal(await log.incrementStartCount(), 1)
      await log.close()
      const again = await openLog(at.openDisk())
      assert.deepEqual(again.hardState, { term: 9, vote: 3, commit: 0 })
      assert.equal(Buffer.from(again.encodedIdentity!).toString(), 'who')
      assert.equal(await again.incrementStartCount(), 2)
      await again.close()
    },
  )

  withLocation('rejects a second open while the log is in use', async (at) => {
    const log = await openLog(at.openDisk())
    await assert.rejects(openLog(at.openDisk()), LogLocked)
    await put(log, makeEntries(1, 1, 1))
    await log.close()
    await (await openLog(at.openDisk())).close()
  })

  withLocation('the entries of a Raft group are unchanged after a reopen', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 3, 1))
    const first = describeLog(log)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), first)
    await again.close()
  })

  registerSnapshotTests(withLocation, put)
  registerFailureTests(withLocation, put)

  withLocation(
    'matches an array model for any sequence of appends, conflicts, compactions and reopens',
    async (at) => {
      const step = fc.oneof(
        fc.record({
          kind: fc.constant('append' as const),
          back: fc.nat(6),
          count: fc.nat(7),
          size: fc.nat(60),
        }),
        fc.record({ kind: fc.constant('compact' as const), keep: fc.nat(4) }),
        fc.record({ kind: fc.constant('reopen' as const) }),
      )
      await fc.assert(
        fc.asyncProperty(fc.array(step, { maxLength: 12 }), async (steps) => {
          let log = await openLog(at.openDisk())
          let model: Entry[] = []
          let first = 1
          let term = 1
          for (const s of steps) {
            if (s.kind === 'append') {
              const from = Math.max(first, first + model.length - s.back)
              const list = makeEntries(from, from + s.count - 1, ++term, s.size)
              await put(log, list, { term, vote: 1, commit: from - 1 })
              if (list.length > 0) model = [...model.slice(0, from - first), ...list]
            } else if (s.kind === 'compact') {
              const index = Math.max(first - 1, first + model.length - 1 - s.keep)
              if (index <= (log.snapshot?.index ?? 0)) continue
              const w = await log.createSnapshot(
                { index, term: log.term(index)!, confState: SINGLE_VOTER_CONF_STATE },
                true,
              )
              await w.write(Buffer.from(`at ${index}`))
              await w.commit()
              await log.compactTo(index)
              model = model.slice(index - first + 1)
              first = index + 1
            } else {
              await log.close()
              log = await openLog(at.openDisk())
            }
            assert.deepEqual([log.firstIndex, log.lastIndex], [first, first + model.length - 1])
            assert.deepEqual(
              (log.readEntries(first, first + model.length, 1e9) ?? []).map((e) => [e.index, e.term]),
              model.map((e) => [e.index, e.term]),
            )
          }
          await log.closeAndDeleteData()
        }),
        { numRuns: 25 },
      )
    },
  )
}

type RegisterTest = (title: string, body: (at: LogLocation) => Promise<void>) => void
type AppendEntries = (
  log: LogStore,
  list: readonly Entry[],
  hardState?: LogStore['hardState'],
) => Promise<void>

async function readSnapshotChunks(log: LogStore): Promise<string[]> {
  const out: string[] = []
  for await (const c of log.readSnapshot(log.snapshot!)) out.push(Buffer.from(c).toString())
  return out
}

function registerSnapshotTests(withLocation: RegisterTest, put: AppendEntries): void {
  withLocation('a snapshot replaces the entries it covers', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 20, 1), { term: 1, vote: 1, commit: 20 })
    const w = await log.createSnapshot({ index: 15, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
    await w.write(Buffer.from('one'))
    await w.write(Buffer.from('two'))
    const bytes = log.bytes
    await w.commit()
    await log.compactTo(99)
    assert.deepEqual([log.firstIndex, log.lastIndex], [16, 20])
    assert.equal(log.bytes, bytes / 4)
    assert.equal(log.term(15), 1)
    await put(log, makeEntries(21, 22, 1))
    const before = describeLog(log)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    assert.deepEqual(again.snapshot?.confState, SINGLE_VOTER_CONF_STATE)
    assert.deepEqual(await readSnapshotChunks(again), ['one', 'two'])
    await again.close()
  })

  withLocation('does not compact without a snapshot', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 20, 1))
    await log.compactTo(10)
    assert.equal(log.firstIndex, 1)
    await log.close()
  })

  withLocation('an unfinished snapshot leaves the previous snapshot in place', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 9, 1))
    const first = await log.createSnapshot({ index: 3, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
    await first.write(Buffer.from('old'))
    await first.commit()
    const second = await log.createSnapshot({ index: 8, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
    await second.write(Buffer.from('new, unfinished'))
    await log.close()
    const again = await openLog(at.openDisk())
    assert.equal(again.snapshot?.index, 3)
    assert.deepEqual(await readSnapshotChunks(again), ['old'])
    const third = await again.createSnapshot({ index: 8, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
    await third.write(Buffer.from('gone'))
    await third.abort()
    assert.deepEqual(await readSnapshotChunks(again), ['old'])
    await again.close()
    assert.deepEqual(await at.openDisk().listSnapshotFiles(), ['snapshot-3-1'])
    await second.abort()
  })

  withLocation('discards a local snapshot that finishes after a newer snapshot was received', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 5, 1), { term: 1, vote: 1, commit: 5 })
    const own = await log.createSnapshot({ index: 5, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
    await own.write(Buffer.from('old'))
    const received = await log.createSnapshot(
      { index: 100, term: 3, confState: SINGLE_VOTER_CONF_STATE },
      false,
    )
    await received.write(Buffer.from('state'))
    const record = await received.commit()
    const hardState = { term: 4, vote: 0, commit: 100 }
    const appended = log.append({
      hardState,
      entries: makeEntries(101, 102, 4),
      snapshot: record,
    })
    await own.commit()
    await appended
    assert.equal(log.snapshot?.index, 100)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual([again.snapshot?.index, again.firstIndex, again.lastIndex], [100, 101, 102])
    assert.deepEqual(await at.openDisk().listSnapshotFiles(), ['snapshot-100-3'])
    await again.close()
  })

  withLocation(
    'a compaction that starts while a received snapshot is being written has no effect',
    async (at) => {
      const log = await openLog(at.openDisk())
      const hardState = { term: 3, vote: 0, commit: 100 }
      await log.append({ hardState: { term: 1, vote: 1, commit: 5 }, entries: makeEntries(1, 5, 1) })
      await (
        await log.createSnapshot({ index: 5, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
      ).commit()
      const writer = await log.createSnapshot(
        { index: 100, term: 3, confState: SINGLE_VOTER_CONF_STATE },
        false,
      )
      const snapshot = await writer.commit()
      await Promise.all([
        log.append({ hardState, entries: makeEntries(101, 102, 3), snapshot }),
        log.compactTo(3),
      ])
      const before = describeLog(log)
      await log.close()
      const again = await openLog(at.openDisk())
      assert.deepEqual([again.firstIndex, again.lastIndex, describeLog(again)], [101, 102, before])
      await again.close()
    },
  )

  withLocation('a local and a received snapshot of the same index never share a file', async (at) => {
    const log = await openLog(at.openDisk())
    await log.append({ hardState: null, entries: makeEntries(1, 10, 1) })
    const position = { index: 5, term: 1, confState: SINGLE_VOTER_CONF_STATE }
    const received = await log.createSnapshot(position, false)
    await assert.rejects(log.createSnapshot(position, true), /in use/)
    await received.abort()
    const own = await log.createSnapshot(position, true)
    await own.write(Buffer.from('own'))
    await assert.rejects(log.createSnapshot(position, false), /in use/)
    await own.commit()
    await assert.rejects(log.createSnapshot(position, false), /in use/)
    assert.equal(String((await Array.fromAsync(log.readSnapshot(log.snapshot!)))[0]), 'own')
    await log.close()
  })

  withLocation('the log restarts after the index of a received snapshot', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 9, 1), { term: 1, vote: 1, commit: 5 })
    const w = await log.createSnapshot({ index: 100, term: 4, confState: SINGLE_VOTER_CONF_STATE }, false)
    await w.write(Buffer.from('from the leader'))
    const record = await w.commit()
    assert.equal(log.snapshot, null)
    const hardState = { term: 4, vote: 0, commit: 100 }
    await log.append({ hardState, entries: makeEntries(101, 102, 4), snapshot: record })
    const before = describeLog(log)
    assert.deepEqual([log.firstIndex, log.lastIndex, log.term(100)], [101, 102, 4])
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    assert.deepEqual(await readSnapshotChunks(again), ['from the leader'])
    await again.close()
  })
}

function registerFailureTests(withLocation: RegisterTest, put: AppendEntries): void {
  for (const now of ['before', 'after', 'open'] as const)
    withLocation(`a failed write is completed when the log recovers (injected fault: ${now})`, async (at) => {
      const fault: Parameters<typeof withStoreFault>[1] = { now: 'none' }
      const log = await openLog(withStoreFault(at.openDisk(), fault))
      await put(log, makeEntries(1, 5, 1), { term: 1, vote: 1, commit: 3 })
      fault.now = now === 'open' ? 'before' : now
      const failed = put(log, makeEntries(4, 9, 2), { term: 2, vote: 1, commit: 4 })
      await assert.rejects(
        failed,
        (e: unknown) => e instanceof LogWriteFailed && e.isDiskFull === (now !== 'after'),
      )
      await assert.rejects(put(log, makeEntries(10, 10, 2)), LogWriteFailed)
      fault.now = now
      await assert.rejects(log.recoverFromWriteFailure(), LogWriteFailed)
      assert.ok(log.writeFailure)
      fault.now = 'none'
      await log.recoverFromWriteFailure()
      assert.equal(log.writeFailure, null)
      await put(log, makeEntries(10, 11, 2))
      const before = describeLog(log)
      assert.equal(log.lastIndex, 11)
      await log.close()
      const again = await openLog(at.openDisk())
      assert.deepEqual(describeLog(again), before)
      assert.deepEqual(again.hardState, { term: 2, vote: 1, commit: 4 })
      await again.close()
    })

  withLocation('closing the log during a pending write keeps all acknowledged entries', async (at) => {
    const fault: Parameters<typeof withStoreFault>[1] = { now: 'none' }
    const log = await openLog(withStoreFault(at.openDisk(), fault))
    await put(log, makeEntries(1, 5, 1), { term: 1, vote: 1, commit: 3 })
    const before = describeLog(log)
    fault.now = 'before'
    await assert.rejects(put(log, makeEntries(6, 9, 1)), LogWriteFailed)
    await log.close()
    const again = await openLog(at.openDisk())
    assert.deepEqual(describeLog(again), before)
    await again.close()
  })

  withLocation('rejects entries that are not consecutive', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 2, 1))
    assert.throws(() => put(log, makeEntries(4, 5, 1)), RangeError)
    await log.close()
  })

  withLocation('purge deletes all data', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 2, 1))
    await log.closeAndDeleteData()
    const again = await openLog(at.openDisk())
    assert.equal(again.lastIndex, 0)
    await again.close()
  })

  withLocation(
    'the recorded starts of other members and the write batch counter survive a reopen',
    async (at) => {
      const log = await openLog(at.openDisk())
      assert.deepEqual([log.writeBatchCountAtOpen, log.encodedMemberStarts], [0, null])
      await put(log, makeEntries(1, 3, 1))
      const { lastSyncedWriteBatch } = log
      await log.storeMemberStarts(Uint8Array.of(1, 2), true)
      assert.ok(log.lastSyncedWriteBatch > lastSyncedWriteBatch)
      await log.storeMemberStarts(Uint8Array.of(3), false)
      assert.equal(log.lastSyncedWriteBatch, lastSyncedWriteBatch + 1)
      await put(log, makeEntries(4, 4, 1))
      assert.equal(log.lastSyncedWriteBatch, lastSyncedWriteBatch + 3)
      const before = log.lastSyncedWriteBatch
      await log.close()
      const again = await openLog(at.openDisk())
      assert.deepEqual([...again.encodedMemberStarts!], [3])
      assert.ok(again.writeBatchCountAtOpen >= before)
      assert.equal(again.lastIndex, 4)
      await again.close()
    },
  )

  withLocation('reports a missing checkpoint file as corruption', async (at) => {
    const log = await openLog(at.openDisk())
    await put(log, makeEntries(1, 2, 1))
    await log.close()
    await assert.rejects(
      openLog(withOverrides(at.openDisk(), { readCheckpointFile: () => null })),
      LogDamaged,
    )
  })
}
