// Tests the hashing thread pool at shutdown, and when its threads cannot start.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { HashPool } from './pool.ts'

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
    const inputRanges = [{ descriptorOrBytes: Buffer.from('abc'), offsetBytes: 0, lengthBytes: 3 }]
    const [{ sizeBytes }] = await new HashPool().runFileTask('create', [process.argv[1]])
    fs.rmSync(process.argv[1])
    console.log(sizeBytes, (await new HashPool().hash({ inputRanges, pieceLengthBytes: 3, kind: 'sha1' })).toHex())`
  const cwd = mkdtempSync(join(tmpdir(), 'skep-cwd-'))
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', script, `${cwd}.file`], { cwd })
  assert.equal(String(output).trim(), `0n ${hash('sha1', 'abc')}`)
})
