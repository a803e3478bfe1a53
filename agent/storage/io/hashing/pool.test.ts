// Tests the hashing thread pool's batches, and the pool at shutdown and when its threads cannot start.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { createTempDir } from '../../sim/torrent.ts'
import { HashPool } from './pool.ts'

test('small jobs share a message and get their own results, and a few `stat` calls need no thread', async (t) => {
  const [pool, folder] = [new HashPool(), createTempDir()]
  t.after(() => pool.close())
  const texts = Array.from({ length: 100 }, (_, i) => 'x'.repeat(i + 1))
  for (const text of texts) writeFileSync(join(folder, text), text)
  const { mock } = t.mock.method(Worker.prototype, 'postMessage')
  // The threads of other tests in this process get messages too, but those are no lists of jobs.
  const countBatches = () => mock.calls.filter(({ arguments: [sent] }) => sent?.[0] instanceof Object).length
  const sizeOf = async (text: string) =>
    Number((await pool.statFiles([null, join(folder, text)]))[1]!.sizeBytes)
  const hashOf = async (text: string) => {
    const inputRanges = [{ path: join(folder, text), offsetBytes: 0, lengthBytes: text.length }]
    return (await pool.hash({ inputRanges, pieceLengthBytes: 16_384, kind: 'sha1' })).hashes.toHex()
  }
  assert.deepEqual([await Promise.all(['xx', 'x'].map(sizeOf)), countBatches()], [[2, 1], 0])
  assert.deepEqual(
    await Promise.all(texts.map(sizeOf)),
    texts.map(({ length }) => length),
  )
  assert.deepEqual(
    await Promise.all(texts.map(hashOf)),
    texts.map((text) => hash('sha1', text)),
  )
  assert.equal(countBatches(), 2)
})

test('a closed pool rejects new jobs', async () => {
  const pool = new HashPool()
  const job = { inputRanges: [], pieceLengthBytes: 16_384, kind: 'sha1' } as const
  await pool.hash(job)
  await pool.close()
  await assert.rejects(pool.hash(job), /the hash pool is closed/)
})

test('hashes and creates files after the working directory is deleted', () => {
  const script = `
    const { HashPool } = await import(${JSON.stringify(import.meta.resolve('./pool.ts'))})
    fs.rmdirSync(process.cwd())
    const inputRanges = [{ path: process.argv[1], offsetBytes: 0, lengthBytes: 3 }]
    const [{ sizeBytes }] = await new HashPool().runFileTask('create', [process.argv[1]])
    fs.writeFileSync(process.argv[1], 'abc')
    const { hashes } = await new HashPool().hash({ inputRanges, pieceLengthBytes: 3, kind: 'sha1' })
    fs.rmSync(process.argv[1])
    console.log(sizeBytes, hashes.toHex())`
  const cwd = mkdtempSync(join(tmpdir(), 'skep-cwd-'))
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', script, `${cwd}.file`], { cwd })
  assert.equal(String(output).trim(), `0n ${hash('sha1', 'abc')}`)
})
