// Tests parsing and formatting of CIDR networks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatNetwork, parseNetwork } from './network.ts'

test('normalizes each network to one canonical form', () => {
  for (const [text, formatted] of [
    ['192.0.2.77/24', '192.0.2.0/24'],
    ['10.1.2.3', '10.1.2.3/32'],
    ['128.0.0.0/1', '128.0.0.0/1'],
    ['2001:db8:ffff::1/33', '2001:db8:8000::/33'],
    ['::1', '::1/128'],
    ['::ffff:0:0/95', '::fffe:0:0/95'],
  ] as const)
    assert.equal(formatNetwork(parseNetwork(text)!), formatted)
})

test('rejects invalid networks and those that match all addresses', () => {
  for (const text of [
    '',
    '10.0.0.0/33',
    '10.0.0.0/0',
    '::ffff:0:0/96',
    '::/0',
    '::/129',
    '10.0.0.0/',
    '10.0.0.0/8/8',
    '10.0/8',
    'x',
  ])
    assert.equal(parseNetwork(text), null, text)
})
