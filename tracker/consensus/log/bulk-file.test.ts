// Tests that direct I/O files round-trip at any length and on any file system.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { createBulkFileWriter, IO_BUFFER_BYTES, readBulkFileChunks } from './bulk-file.ts'

const skipUnlessLinux = process.platform !== 'linux' && 'linux: needs /proc and /dev'

async function readAll(path: string): Promise<Buffer> {
  const pieces: Buffer[] = []
  for await (const piece of await readBulkFileChunks(path)) pieces.push(Buffer.from(piece))
  return Buffer.concat(pieces)
}

test('files of any length contain exactly the bytes written', async (t) => {
  const dir = await mkdtemp(join(tmpdir(), 'skep-bulk-'))
  t.after(() => rm(dir, { recursive: true }))
  const path = join(dir, 'file')
  const all = randomBytes(9 * IO_BUFFER_BYTES + 5)
  for (const length of [
    all.length,
    2 * IO_BUFFER_BYTES,
    IO_BUFFER_BYTES + 1,
    IO_BUFFER_BYTES - 1,
    4096,
    1,
    0,
  ]) {
    const bytes = all.subarray(0, length)
    const file = await createBulkFileWriter(path)
    for (let at = 0; at < length; at += 700_001) {
      const mine = Buffer.from(bytes.subarray(at, at + 700_001))
      await file.write([mine.subarray(0, 8), mine.subarray(8)])
      mine.fill(0)
    }
    await file.finish()
    assert.ok(bytes.equals(await readFile(path)), `${length} bytes written`)
    assert.ok(bytes.equals(await readAll(path)), `${length} bytes read`)
  }
})

test('reads fall back to buffered I/O if O_DIRECT is not supported', { skip: skipUnlessLinux }, async () => {
  assert.deepEqual(await readAll('/proc/version'), await readFile('/proc/version'))
})

test('a failed write is reported by the next write and by finish', { skip: skipUnlessLinux }, async () => {
  const file = await createBulkFileWriter('/dev/full')
  await assert.rejects(file.write([new Uint8Array(2 * IO_BUFFER_BYTES)]), { code: 'ENOSPC' })
  await assert.rejects(file.finish(), { code: 'ENOSPC' })
  await file.abort()
})
