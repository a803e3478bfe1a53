// Tests which request headers the demo's proxy passes to an agent.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MEMBER_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { forwardedHeadersOf } from './server.ts'

test('forwards the headers that the agent checks, and drops unknown ones', () => {
  const needed = {
    host: 'a',
    origin: 'b',
    authorization: 'c',
    'sec-websocket-key': 'd',
    [MEMBER_HEADER]: 'r0',
  }
  assert.deepEqual(forwardedHeadersOf({ ...needed, 'x-forwarded-for': '192.0.2.1', other: 'e' }), needed)
})
