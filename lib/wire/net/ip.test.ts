// Tests IP address parsing.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatIPv4, parseIPv4 } from './ip.ts'

test('parses only strict dotted-decimal IPv4 addresses', () => {
  for (const text of ['0.0.0.0', '255.255.255.255', '10.0.200.9', '1.2.3.4'])
    assert.equal(formatIPv4(parseIPv4(text)!), text)
  for (const text of ['', '1', '1.2.3', '1.2.3.', '.1.2.3', '1..2.3', '1.2.3.4.', '1.2.3.4.5', '1.2.3.256'])
    assert.equal(parseIPv4(text), null, text)
  for (const text of [
    '01.2.3.4',
    '1.2.3.00',
    '1.2.3.1000',
    '1.2.3.-4',
    ' 1.2.3.4',
    '1.2.3.4 ',
    '1.2.3.٤',
    '1:2',
  ])
    assert.equal(parseIPv4(text), null, text)
})
