// Tests the limit on TLS workers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tlsWorkerLimitOf } from './tls-workers.ts'

test('allows a TLS worker per whole core if there are several, as far as the memory suffices', () => {
  assert.deepEqual(
    [0.2, 1, 1.9, 2, 3.5, 64].map((cores) => tlsWorkerLimitOf(cores, 1000)),
    [0, 0, 0, 2, 3, 8],
  )
  assert.deepEqual(
    [-100, 0, 70].map((spareMiB) => tlsWorkerLimitOf(64, spareMiB)),
    [2, 2, 4],
  )
})
