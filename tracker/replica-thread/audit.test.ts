// Tests that an audit event reaches the local event log if it may not reach the Raft log.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EventLog } from '../consensus/member/events.ts'
import { recordAuditEvent } from './audit.ts'

for (const [outcome, expected] of [
  ['committed', []],
  ['refused', ['Stop']],
  ['unknown', ['Stop']],
] as const)
  test(`an audit event whose outcome is ${outcome} gets ${expected.length} local entries`, async () => {
    const events = new EventLog()
    await recordAuditEvent({ term: 1, events }, 'Stop', async () => outcome)
    assert.deepEqual(
      events.eventsAfterNumber(0).map(({ detail }) => detail),
      expected,
    )
  })
