// Tests the log on lmdb with real files: the shared cases and bit flips. lmdb maps its file without
// validation, so a bit flip can crash the process. Corrupted logs are therefore opened in a child process.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { lmdbDisk } from './lmdb.ts'
import { describeLog, entries, logCases, OPTIONS } from './log.case.ts'
import { openLog } from './store.ts'

/** Prefer tmpfs for speed. The tests simulate crashes and corruption, so they need no real disk. */
const TEMP_ROOT = existsSync('/dev/shm') ? '/dev/shm' : tmpdir()

logCases('lmdb', async () => {
  const dir = await mkdtemp(join(TEMP_ROOT, 'skep-log-'))
  return { disk: () => lmdbDisk(join(dir, 'log')), remove: () => rm(dir, { recursive: true, force: true }) }
})

const DATA = join('store', 'lmdb', 'data.mdb')

test('lmdb: a bit flip is harmless, is detected, or crashes the process', async () => {
  const dir = await mkdtemp(join(TEMP_ROOT, 'skep-log-'))
  try {
    const live = join(dir, 'live')
    const log = await openLog(lmdbDisk(live), OPTIONS)
    for (let i = 0; i < 10; i++)
      await log.append({
        hardState: { term: 1, vote: 1, commit: i * 3 },
        entries: entries(i * 3 + 1, i * 3 + 3, 1, 800),
        sync: true,
      })
    const good = JSON.stringify(describeLog(log))
    await cp(live, join(dir, 'killed'), { recursive: true })
    await log.close()
    const bytes = await readFile(join(dir, 'killed', DATA))
    const tries = Array.from({ length: 40 }, (_, i) => Math.floor(((i + 0.37) * bytes.length) / 40))
    for (const [i, offset] of tries.entries()) {
      await mkdir(join(dir, `${i}`))
      await cp(join(dir, 'killed'), join(dir, `${i}`, 'log'), { recursive: true })
      const flipped = Buffer.from(bytes)
      flipped[offset]! ^= 0x10
      await writeFile(join(dir, `${i}`, 'log', DATA), flipped)
    }
    let left = tries.map((_, i) => join(dir, `${i}`, 'log'))
    let refused = 0
    let died = 0
    while (left.length > 0) {
      const args = [join(import.meta.dirname, 'lmdb.case.ts'), ...left]
      // The child prints 1-2 MB, and the default maxBuffer would kill it in the middle of a line.
      const child = spawnSync(process.execPath, args, { maxBuffer: 1 << 26 })
      assert.equal(child.error, undefined)
      const lines = child.stdout
        .toString()
        .split('\n')
        .filter((l) => l !== '')
      for (const line of lines)
        if (line.startsWith('refused')) refused++
        else assert.equal(line, `same ${good}`)
      // The child crashed on the first directory for which it printed nothing.
      if (lines.length < left.length) died++
      left = left.slice(lines.length + 1)
    }
    assert.ok(refused + died > 3, `${refused} refused, ${died} processes died`)
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})
