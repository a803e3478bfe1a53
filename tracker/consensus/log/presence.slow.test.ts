// Deletes and replaces the files of an open log on a real file system.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { CHECK_LIFETIME_MS } from './files.ts'
import { describeLog, makeEntries, SINGLE_VOTER_CONF_STATE } from './fixtures/log.ts'
import { levelDbDisk } from './leveldb.ts'
import type { LogStore } from './log.ts'
import { openLog } from './store.ts'

const LOST = { name: 'LogWriteFailed', areFilesLost: true }
const NEEDS_MERGERFS = {
  skip:
    process.getuid?.() !== 0
      ? 'root: needed to mount mergerfs'
      : !hasProgram('mergerfs') && 'mergerfs: not installed',
}

/** Opens a log that has a snapshot, a table file and a write-ahead log. */
async function openFilledLog(t: TestContext) {
  const parent = fs.mkdtempSync(join(tmpdir(), 'skep-log-'))
  const dir = join(parent, 'replica')
  const first = await openLog(levelDbDisk(dir))
  await first.setIdentity(Buffer.from('member'))
  await append(first)
  const writer = await first.createSnapshot({ index: 1, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
  await writer.write(Buffer.alloc(3000, 7))
  await writer.commit()
  await first.close()
  const log = await openLog(levelDbDisk(dir))
  t.after(() => log.close().finally(() => fs.rmSync(parent, { recursive: true })))
  await append(log)
  return { log, dir, parent }
}

function append(log: LogStore): Promise<void> {
  const entries = makeEntries(log.lastIndex + 1, log.lastIndex + 10, 1, 500)
  return log.append({ hardState: { term: 1, vote: 1, commit: log.lastIndex }, entries })
}

async function retryUntil(log: LogStore, isDone = () => log.writeFailure === null): Promise<void> {
  for (let i = 0; i < 600 && !isDone(); i++) await log.recoverFromWriteFailure().catch(() => sleep(50))
  assert.ok(isDone(), log.writeFailure?.message)
}

/** Checks what a start would find after `kill -9`. */
async function assertOpensAs(dir: string, expected: unknown): Promise<void> {
  fs.cpSync(dir, `${dir}.image`, { recursive: true })
  const log = await openLog(levelDbDisk(`${dir}.image`))
  const [found, chunks] = [describeLog(log), await Array.fromAsync(log.readSnapshot(log.snapshot!))]
  await log.close()
  assert.deepEqual([found, chunks.length], [expected, 1])
}

function contentsOf(dir: string): unknown {
  return fs
    .globSync('**', { cwd: dir })
    .sort()
    .map((name) => [name, fs.statSync(join(dir, name)).isFile() && fs.readFileSync(join(dir, name))])
}

describe('an open log', { concurrency: true }, () => {
  const files = ['CURRENT', 'LOCK', 'MANIFEST-*', '*.log', '*.ldb'].map((name) => `store/${name}`)
  for (const pattern of ['.', '*', 'FORMAT', 'checkpoint', 'snapshots', 'snapshots/*', 'store', ...files])
    test(`fails after the deletion of ${pattern}, and then writes its files again`, async (t) => {
      const { log, dir } = await openFilledLog(t)
      for (const round of ['write', 'flush']) {
        const names = pattern === '.' ? [pattern] : fs.globSync(pattern, { cwd: dir })
        assert.notDeepEqual(names, [])
        // A directory's time of change can be coarse, and a flush trusts a recent check.
        await sleep(CHECK_LIFETIME_MS + 10)
        for (const name of names) fs.rmSync(join(dir, name), { recursive: true })
        await assert.rejects(round === 'write' ? append(log) : log.flush(), LOST)
        await retryUntil(log)
        await append(log)
      }
      assert.equal(log.lastIndex, 50)
      await assertOpensAs(dir, describeLog(log))
    })

  for (const how of ['in its place', 'over its files'])
    test(`leaves an older copy ${how} unchanged, and saves itself beside it`, async (t) => {
      const { log, dir, parent } = await openFilledLog(t)
      const older = join(parent, 'older')
      fs.cpSync(dir, older, { recursive: true })
      await append(log)
      const acknowledged = describeLog(log)
      // A write that follows another at once is checked only afterward.
      await sleep(CHECK_LIFETIME_MS + 10)
      if (how === 'in its place') fs.rmSync(dir, { recursive: true })
      for (const name of fs.globSync('**', { cwd: older }))
        if (fs.statSync(join(older, name)).isFile()) {
          fs.mkdirSync(join(dir, name, '..'), { recursive: true })
          fs.writeFileSync(join(dir, name), fs.readFileSync(join(older, name)))
        }
      await assert.rejects(append(log), LOST)
      await retryUntil(log, () => log.writeFailure!.message.includes('is saved in'))
      assert.deepEqual(contentsOf(dir), contentsOf(older))
      await assertOpensAs(fs.globSync(`${dir}.saved-*`)[0]!, acknowledged)

      fs.renameSync(dir, join(parent, 'away'))
      await retryUntil(log)
      await assertOpensAs(dir, describeLog(log))
    })

  test("does not take the store's own compactions for a loss", async (t) => {
    const { log } = await openFilledLog(t)
    for (let i = 0; i < 60; i++) {
      const entries = makeEntries(log.lastIndex + 1, log.lastIndex + 10, 1, 50_000)
      await Promise.all([log.append({ hardState: null, entries }), log.flush()])
    }
    assert.equal(log.writeFailure, null)
  })
})

test('a file system that hangs stalls the writes of a log, but not its thread', NEEDS_MERGERFS, async (t) => {
  const parent = fs.mkdtempSync(join(tmpdir(), 'skep-log-'))
  const [branch, mountPoint] = [join(parent, 'branch'), join(parent, 'mount')]
  for (const dir of [join(branch, 'data'), mountPoint]) fs.mkdirSync(dir, { recursive: true })
  const server = spawn('mergerfs', ['-f', '-o', 'minfreespace=1M', branch, mountPoint])
  // This frees a thread that is blocked.
  const rescue = spawn('sh', ['-c', 'timeout 60 head -c 1; kill -CONT $0', `${server.pid}`])
  t.after(() => {
    rescue.stdin.end()
    server.kill('SIGKILL')
    execFileSync('umount', ['-l', mountPoint])
    fs.rmSync(parent, { recursive: true })
  })
  await until('mergerfs is mounted', 30_000, () => fs.existsSync(join(mountPoint, 'data')))
  const log = await openLog(levelDbDisk(join(mountPoint, 'data/replica')))
  await append(log)
  server.kill('SIGSTOP')
  // Longer than the kernel keeps the attributes of files.
  await sleep(1500)
  const writes = Promise.all([append(log), log.flush()])
  const isRescued = () => !/\) T /.test(fs.readFileSync(`/proc/${server.pid}/stat`, 'utf8'))
  await sleep(100)
  assert.ok(!isRescued(), 'the thread was blocked')
  server.kill('SIGCONT')
  await writes
  assert.equal(log.lastIndex, 20)
  await log.close()
})
