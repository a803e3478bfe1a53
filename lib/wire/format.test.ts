// Tests pluralization and rounding of numbers in messages.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatCount, formatRounded } from './format.ts'

test('pluralizes the noun and groups digits', () => {
  const formatted = [0, 1, 2, 1234n, 1n].map((n) => formatCount(n, 'entry', 'entries'))
  assert.deepEqual(formatted, ['0 entries', '1 entry', '2 entries', '1,234 entries', '1 entry'])
  assert.equal(formatCount(1, 'peer'), '1 peer')
  assert.equal(formatCount(21, 'peer'), '21 peers')
})

test('rounds to one decimal below 100 and to an integer from 100', () => {
  const formatted = [0, 0.26, 1, 9.96, 10.04, 99.94, 123.4, 12_345.6].map(formatRounded)
  assert.deepEqual(formatted, ['0', '0.3', '1', '10', '10', '99.9', '123', '12,346'])
})
