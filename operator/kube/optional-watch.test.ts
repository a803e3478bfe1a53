// Tests the watch of a kind that the operator may not be permitted to read.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ApiError, HTTP_FORBIDDEN } from '../api/clients.ts'
import { REAL_CLOCK } from './clock.ts'
import { createOptionalWatch } from './optional-watch.ts'

test('gives null without permission, and trimmed objects with the permission to list but not to watch', async (t) => {
  const stop = new AbortController()
  t.after(() => stop.abort())
  const forbid = () => Promise.reject(new ApiError(HTTP_FORBIDDEN, 'forbidden'))
  const listWith = (request: () => Promise<unknown>) =>
    createOptionalWatch({ request, streamLines: forbid }, 'Node', REAL_CLOCK, stop.signal)()
  assert.equal(await listWith(forbid), null)
  const items = [
    {
      metadata: { name: 'a', resourceVersion: '1', managedFields: [] },
      status: { conditions: [], images: [] },
    },
  ]
  const nodes = await listWith(async () => ({ metadata: { resourceVersion: '1' }, items }))
  assert.deepEqual(
    nodes?.map(({ status }) => status),
    [{ conditions: [] }],
  )
  assert.deepEqual(nodes[0]!.metadata, { name: 'a', resourceVersion: '1' })
})

test('rejects if the list fails for another reason than a missing permission', async (t) => {
  const stop = new AbortController()
  t.after(() => stop.abort())
  const fail = () => Promise.reject(new ApiError(429, 'too many requests'))
  const list = createOptionalWatch({ request: fail, streamLines: fail }, 'Node', REAL_CLOCK, stop.signal)
  await assert.rejects(list(), /Node: .*too many requests/)
})
