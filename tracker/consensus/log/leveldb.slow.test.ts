// Tests the log on classic-level with real files: the shared cases, torn writes and bit flips.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { cp, mkdtemp, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { describeLog, makeEntries, registerLogTests, SINGLE_VOTER_CONF_STATE } from './fixtures/log.ts'
import { FORMAT_FILE_CONTENTS, formatFileOf } from './format.ts'
import { levelDbDisk } from './leveldb.ts'
import type { LogStore } from './log.ts'
import { LogDamaged, LogFormatUnsupported } from './log.ts'
import { openLog } from './store.ts'

/** Prefer tmpfs for speed. The tests simulate crashes and corruption, so they need no real disk. */
const TEMP_ROOT = existsSync('/dev/shm') ? '/dev/shm' : tmpdir()

registerLogTests('classic-level', async () => {
  const dir = await mkdtemp(join(TEMP_ROOT, 'skep-log-'))
  return {
    openDisk: () => levelDbDisk(join(dir, 'log')),
    remove: () => rm(dir, { recursive: true, force: true }),
  }
})

async function withTempDir(body: (dir: string) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(TEMP_ROOT, 'skep-log-'))
  try {
    await body(dir)
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

/**
 * Writes a log with every kind of record, and copies its files as `kill -9` would leave them, `before` and
 * `after` the last batch.
 */
async function createCrashImages(
  dir: string,
): Promise<{ before: unknown; after: unknown; wal: string; walBytes: number }> {
  const log = await openLog(levelDbDisk(join(dir, 'live')))
  await log.setIdentity(Buffer.from('member'))
  await log.append({
    hardState: { term: 1, vote: 1, commit: 0 },
    entries: makeEntries(1, 40, 1, 500),
  })
  const w = await log.createSnapshot({ index: 10, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
  await w.write(Buffer.alloc(3000, 7))
  await w.commit()
  for (let i = 41; i < 60; i++)
    await log.append({
      hardState: { term: 1, vote: 1, commit: i - 1 },
      entries: makeEntries(i, i, 1, 900),
    })
  await cp(join(dir, 'live'), join(dir, 'before'), { recursive: true })
  const before = describeLog(log)
  const files = (await readdir(join(dir, 'live', 'store'))).filter((f) => f.endsWith('.log')).sort()
  const wal = join('store', files.at(-1)!)
  const walBytes = (await stat(join(dir, 'before', wal))).size
  await log.append({
    hardState: { term: 1, vote: 1, commit: 59 },
    entries: makeEntries(60, 64, 1, 700),
  })
  await cp(join(dir, 'live'), join(dir, 'after'), { recursive: true })
  const after = describeLog(log)
  await log.close()
  return { before, after, wal, walBytes }
}

test('a partly written last batch is discarded if it was not synced, and reported as corruption if it was', () =>
  withTempDir(async (dir) => {
    const { before, after, wal, walBytes } = await createCrashImages(dir)
    const whole = (await stat(join(dir, 'after', wal))).size
    const at = join(dir, 'try')
    let cut = 0
    for (let size = walBytes; size <= whole; size += Math.max(1, Math.floor((whole - walBytes) / 12))) {
      // Use the checkpoint file from before the last batch, as if that batch's sync had not returned.
      await cp(join(dir, 'after'), at, { recursive: true })
      await cp(join(dir, 'before', 'checkpoint'), join(at, 'checkpoint'))
      await truncate(join(at, wal), size)
      const log = await openLog(levelDbDisk(at))
      assert.deepEqual(describeLog(log), log.lastIndex === 64 ? after : before)
      if (log.lastIndex === 59) cut++
      await log.close()
      await rm(at, { recursive: true })
      if (size === whole) continue
      await cp(join(dir, 'after'), at, { recursive: true })
      await truncate(join(at, wal), size)
      await assert.rejects(openLog(levelDbDisk(at)), LogDamaged)
      await rm(at, { recursive: true })
    }
    assert.ok(cut >= 10)
  }))

test('a bit flip in any file is either harmless or detected', () =>
  withTempDir(async (dir) => {
    const { after } = await createCrashImages(dir)
    const at = join(dir, 'try')
    let detected = 0
    let same = 0
    for (const name of await readdir(join(dir, 'after'), { recursive: true })) {
      const path = join(dir, 'after', name)
      // Skip LevelDB's LOG and LOCK files and the owner file, which hold no Raft data.
      if (!(await stat(path)).isFile() || /LOG(\.old)?$|LOCK$|owner$/.test(name)) continue
      const bytes = await readFile(path)
      const step = Math.max(1, Math.floor(bytes.length / 25))
      for (let offset = 0; offset < bytes.length; offset += step) {
        await cp(join(dir, 'after'), at, { recursive: true })
        const flipped = Buffer.from(bytes)
        flipped[offset]! ^= 1 << (offset % 8)
        await writeFile(join(at, name), flipped)
        let log: LogStore | undefined
        try {
          log = await openLog(levelDbDisk(at))
          assert.deepEqual(describeLog(log), after, `${name} byte ${offset}`)
          assert.equal(Buffer.from(log.encodedIdentity!).toString(), 'member')
          for await (const _ of log.readSnapshot(log.snapshot!));
          same++
        } catch (error) {
          assert.ok(
            error instanceof LogDamaged || error instanceof LogFormatUnsupported,
            `${name} ${offset}: ${error}`,
          )
          detected++
        } finally {
          await log?.close()
        }
        await rm(at, { recursive: true })
      }
    }
    assert.ok(detected > 40, `${detected} corruptions were detected, ${same} had no effect`)
  }))

test('a missing file is either harmless or detected', () =>
  withTempDir(async (dir) => {
    const { after } = await createCrashImages(dir)
    const at = join(dir, 'try')
    for (const name of await readdir(join(dir, 'after'), { recursive: true })) {
      if (!(await stat(join(dir, 'after', name))).isFile() || /LOG(\.old)?$|LOCK$|owner$/.test(name)) continue
      await cp(join(dir, 'after'), at, { recursive: true })
      await rm(join(at, name))
      // LevelDB recreates CURRENT and still finds its write-ahead log.
      if (name === 'store/CURRENT') {
        const log = await openLog(levelDbDisk(at))
        assert.deepEqual(describeLog(log), after)
        await log.close()
      } else await assert.rejects(openLog(levelDbDisk(at)), LogDamaged, name)
      await rm(at, { recursive: true })
    }
  }))

test('a directory with another format is rejected, and a flipped bit in the format counts as damage', () =>
  withTempDir(async (dir) => {
    const log = await openLog(levelDbDisk(dir))
    await log.close()
    await writeFile(join(dir, 'FORMAT'), formatFileOf('skep log 9 classic-level'))
    await assert.rejects(openLog(levelDbDisk(dir)), LogFormatUnsupported)
    await writeFile(join(dir, 'FORMAT'), FORMAT_FILE_CONTENTS.replace('3', '2'))
    await assert.rejects(openLog(levelDbDisk(dir)), LogDamaged)
  }))

test('a directory of an earlier format is left unchanged, and the error says what to do', () =>
  withTempDir(async (dir) => {
    const files = {
      FORMAT: formatFileOf('skep log 2 classic-level'),
      owner: 'process 1\n',
      checkpoint: 'checkpoint',
    }
    for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text)
    await assert.rejects(openLog(levelDbDisk(dir)), {
      name: 'LogFormatUnsupported',
      message: /"skep log 2 .*Nothing was changed. Run the version that wrote it/,
    })
    const after = (await readdir(dir)).map(async (name) => [name, await readFile(join(dir, name), 'utf8')])
    assert.deepEqual(Object.fromEntries(await Promise.all(after)), files)
  }))
