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
  const items = [{ metadata: { name: 'a', resourceVersion: '1' }, status: { conditions: [], images: [] } }]
  const nodes = await listWith(async () => ({ metadata: { resourceVersion: '1' }, items }))
  assert.deepEqual(
    nodes?.map(({ status }) => status),
    [{ conditions: [] }],
  )
})
