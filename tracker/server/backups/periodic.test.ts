// Tests periodic backups on a real file system: retention, and an unusable backup directory.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import {
  backupFileName,
  backupFilesToDelete,
  type PeriodicBackups,
  startPeriodicBackups,
} from './periodic.ts'

const silentLog = { info: () => {}, warn: () => {} }

function createTempFolder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'skep-saves-'))
  t.after(() => rmSync(path, { recursive: true, force: true }))
  return path
}

/**
 * Starts backups of a fake replica. `saved(n)` resolves when backup n starts, so backup n - 1 has finished.
 */
function startFakeBackups(t: TestContext, backupDir: string, maxBackupFiles = 2) {
  let count = 0
  const waiting = new Map<number, () => void>()
  const replica = {
    startBackup: async () => {
      count++
      waiting.get(count)?.()
      const text = `save ${count}`
      return {
        totalBytes: text.length,
        chunks: (async function* () {
          yield Buffer.from(text)
        })(),
      }
    },
  }
  const backups: PeriodicBackups = startPeriodicBackups(
    {
      name: 'r0',
      backupDir,
      backupIntervalMs: 1,
      maxBackupFiles,
      backupCredentials: false,
    },
    replica,
    () => true,
    silentLog,
  )
  t.after(backups.stop)
  return { backups, saved: (n: number) => new Promise<void>((resolve) => waiting.set(n, resolve)) }
}

test("file names sort by time; retention keeps this replica's newest backups and the one just written", () => {
  const at = (minute: number, name = 'r0') => backupFileName(name, Date.UTC(2026, 0, 31, 12, minute))
  assert.equal(at(5), '20260131T120500Z-r0.skep')
  const files = [
    at(3),
    at(1),
    at(2),
    at(1, 'r1'),
    'mine.skep',
    `${at(0)}.part`,
    `${at(0, 'r1')}.part`,
    at(0, 'x-r0'),
  ]
  assert.deepEqual(backupFilesToDelete(files, 'r0', at(3), 2), [at(1), `${at(0)}.part`])
  assert.deepEqual(backupFilesToDelete(files, 'r0', at(1), 2), [at(2), `${at(0)}.part`])
  assert.deepEqual(backupFilesToDelete(files, 'r0', at(1), 1), [at(2), at(3), `${at(0)}.part`])
  assert.deepEqual(backupFilesToDelete(files, 'r0', at(3), 9), [`${at(0)}.part`])
})

test('backups to a missing directory are reported and retried, leave no partial files and keep unrelated files', async (t) => {
  const parent = createTempFolder(t)
  const path = join(parent, 'saves')
  const { backups, saved } = startFakeBackups(t, path)
  await saved(2)
  assert.match(backups.lastFailureMessage(), /^backup to .*saves failed: the directory does not exist$/)
  assert.deepEqual([backups.stats()?.ageSeconds, backups.stats()!.failureCount > 0], [null, true])
  mkdirSync(path)
  writeFileSync(join(path, 'other'), '')
  const old = join(path, backupFileName('r0', 0))
  writeFileSync(old, 'old')
  utimesSync(old, 0, 0)
  while (backups.lastFailureMessage() !== '') await new Promise(setImmediate)
  await backups.stop()
  const files = readdirSync(path).sort()
  assert.ok(files.includes('other') && files.length >= 2 && files.length <= 3, files.join())
  assert.ok(!files.some((file) => file.endsWith('.part')))
  assert.match(readFileSync(join(path, files.at(-2)!), 'utf8'), /^save \d+$/)
  assert.deepEqual([backups.stats()!.sizeBytes! >= 6, backups.stats()!.ageSeconds! < 60], [true, true])
})

test('backups of an earlier release are kept', async (t) => {
  const path = createTempFolder(t)
  const [earlier, current] = [0, 1000].map((ms) => backupFileName('r0', ms)) as [string, string]
  writeFileSync(join(path, earlier), 'SKEPSNAP\x02\0\0\0')
  writeFileSync(join(path, current), 'SKEPSNAP\x03\0\0\0')
  const { backups, saved } = startFakeBackups(t, path, 1)
  await saved(2)
  await backups.stop()
  assert.deepEqual(
    [earlier, current].map((name) => readdirSync(path).includes(name)),
    [true, false],
  )
})

test('takes no backups if no directory is configured', () => {
  const options = {
    name: 'r0',
    backupDir: null,
    backupIntervalMs: 1,
    maxBackupFiles: 1,
    backupCredentials: false,
  }
  const backups = startPeriodicBackups(
    options,
    { startBackup: () => Promise.reject(new Error('no')) },
    () => true,
    silentLog,
  )
  assert.deepEqual([backups.stats(), backups.lastFailureMessage()], [null, ''])
})
