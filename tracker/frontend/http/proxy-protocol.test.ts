// Tests the PROXY protocol parser with complete, truncated and malformed headers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addressText } from '@skep/wire/net/client-address.ts'
import { parseProxyPreamble } from './proxy-protocol.ts'

const REQUEST = 'GET / HTTP/1.1\r\n'
const V2_SIGNATURE_HEX = '0d0a0d0a000d0a515549540a'

function v2Header(hex: string): string {
  return Buffer.from(`${V2_SIGNATURE_HEX}${hex}`.replaceAll(' ', ''), 'hex').toString('latin1')
}

const IPV6_ADDRESSES_HEX = '20010db8000000000000000000000001 20010db8000000000000000000000002 1ae1 15b4'

/**
 * Parses a PROXY header. Returns 'partial', 'malformed', or the client address followed by the remaining
 * bytes.
 */
function parseAndDescribe(text: string): string {
  const result = parseProxyPreamble(Buffer.from(text, 'latin1'))
  if (typeof result === 'string') return result
  return `${result.client === null ? 'none' : addressText(result.client)}: ${result.bytesAfterHeader.toString('latin1')}`
}

const VALID_HEADERS: readonly (readonly [string, string])[] = [
  ['PROXY TCP4 192.0.2.1 203.0.113.5 6881 8168\r\n', '192.0.2.1'],
  ['PROXY TCP6 2001:db8::1 2001:db8::2 6881 8168\r\n', '2001:db8::1'],
  ['PROXY UNKNOWN\r\n', 'none'],
  [v2Header('21 11 000c c0000201 cb007105 1ae1 15b4'), '192.0.2.1'],
  [v2Header(`21 21 0024 ${IPV6_ADDRESSES_HEX}`), '2001:db8::1'],
  [v2Header('20 00 0000'), 'none'],
]

test('parses v1 and v2 headers and reports every truncated header as partial', () => {
  for (const [text, client] of VALID_HEADERS) {
    assert.equal(parseAndDescribe(text + REQUEST), `${client}: ${REQUEST}`)
    for (let cut = 1; cut < text.length; cut++) assert.equal(parseAndDescribe(text.slice(0, cut)), 'partial')
  }
  assert.equal(parseAndDescribe(REQUEST), `none: ${REQUEST}`)
  assert.equal(parseAndDescribe('\r\nGET'), 'none: \r\nGET')
})

test('reports malformed headers instead of treating them as a request', () => {
  const broken = [
    'PROXY TCP4 invalid 203.0.113.5 1 2\r\n',
    'PROXY\n',
    'PROXY \n',
    `PROXY ${'x'.repeat(120)}`,
    // Invalid version 2 headers: UDP transport, an unknown command, an excessive length, and a length too
    // short for the addresses.
    v2Header('21 12 000c c0000201 cb007105 1ae1 15b4'),
    v2Header('22 11 000c c0000201 cb007105 1ae1 15b4'),
    v2Header('21 11 ffff'),
    v2Header('21 11 0004 c0000201'),
  ]
  for (const text of broken) assert.notEqual(parseAndDescribe(text).split(':')[0], '192.0.2.1', text)
  assert.deepEqual(
    broken.map(parseAndDescribe).filter((result) => result !== 'malformed'),
    ['none: PROXY\n'],
  )
})
