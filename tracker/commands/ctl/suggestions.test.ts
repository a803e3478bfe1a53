// Tests the suggestions for unknown names.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Code, ConnectError } from '@connectrpc/connect'
import { suggestClosestName } from './suggestions.ts'

test('an unknown name is reported even if the names cannot be listed, as while a shard is down', async () => {
  const notFound = new ConnectError('there is no passkey named ada', Code.NotFound)
  const list = () => Promise.reject(new ConnectError('shard 1 is unavailable', Code.Unavailable))
  await assert.rejects(suggestClosestName('ada', list)(notFound), { message: notFound.message })
})
