// Tests shutdown of the hashing thread pool.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HashPool } from './pool.ts'

test('a closed pool rejects new jobs', async () => {
  const pool = new HashPool()
  const job = { inputRanges: [], pieceLengthBytes: 16_384, kind: 'sha1' } as const
  await pool.hash(job)
  await pool.close()
  await assert.rejects(pool.hash(job), /the hash pool is closed/)
})
