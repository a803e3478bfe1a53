// Tests client address parsing, IPv4-mapped addresses and the rule for a client behind proxies.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ClientAddress, clientAddressOf, parseAddress } from './client-address.ts'
import { parseNetworks } from './network.ts'
import { NetworkSet } from './network-set.ts'

function hex(client: ClientAddress | null) {
  return client === null
    ? null
    : Buffer.from(client.words.buffer)
        .toString('hex')
        .slice(0, client.v6 ? 32 : 8)
}

const addressCases: readonly (readonly [string, string | null])[] = [
  ['127.0.0.1', '7f000001'],
  ['::ffff:10.1.2.3', '0a010203'],
  ['::ffff:a01:203', '0a010203'],
  ['::1', `${'0'.repeat(31)}1`],
  ['2001:db8::7', '20010db8000000000000000000000007'],
  ['fe80::1%eth0', 'fe800000000000000000000000000001'],
  ['1.2.3', null],
  ['', null],
  ['localhost', null],
]
for (const [text, expected] of addressCases)
  test(`parses or rejects the address ${text || '(empty)'}`, () => {
    assert.equal(hex(parseAddress(text)), expected)
  })

test('encodes the external IP as a bencoded string', () => {
  assert.equal(parseAddress('65.66.67.68')!.bencodedExternalIp, '4:ABCD')
  assert.equal(parseAddress('::ffff:65.66.67.68')!.bencodedExternalIp, '4:ABCD')
})

const trusted = new NetworkSet().load(parseNetworks(['10.0.0.0/8', '2001:db8:1::/48', '192.0.2.7']))

const forwardedForCases: readonly (readonly [string, string, string | null])[] = [
  ['one client', '198.51.100.4', 'c6336404'],
  ['addresses that the client claims are ignored', '1.1.1.1, 198.51.100.4', 'c6336404'],
  ['trusted hops are skipped', '1.1.1.1, 198.51.100.4, 10.9.9.9, 2001:db8:1::5', 'c6336404'],
  ['the first hop if all are trusted', '10.2.2.2, 10.9.9.9', '0a020202'],
  ['an IPv4-mapped trusted hop', '198.51.100.4, ::ffff:10.9.9.9', 'c6336404'],
  ['a zone after IPv4', '198.51.100.4%eth0', null],
  ['a port', '198.51.100.4:5555', 'c6336404'],
  ['a port after IPv6', '[2001:db8:9::1]:5555', '20010db8000900000000000000000001'],
  ['an invalid port', '198.51.100.4:port', null],
  ['IPv4 in brackets', '[198.51.100.4]', null],
  ['text after brackets', '[2001:db8:9::1]5555', null],
  ['an empty entry after an address', '198.51.100.4,', null],
  ['no address at the end', '198.51.100.4, unknown', null],
  ['no address before a trusted hop', 'unknown, 10.1.1.1', null],
  ['nothing', '', null],
]
for (const [name, header, expected] of forwardedForCases)
  test(`finds the client address in X-Forwarded-For, or none if it is malformed: ${name}`, () => {
    assert.equal(hex(clientAddressOf(parseAddress('192.0.2.7')!, header, trusted)), expected)
  })

test('ignores X-Forwarded-For from an untrusted address of a socket or a PROXY header', () => {
  for (const isFromProxyHeader of [false, true])
    for (const [, header] of forwardedForCases) {
      const sender = { ...parseAddress('192.0.2.8')!, isFromProxyHeader }
      assert.equal(clientAddressOf(sender, header, trusted), sender)
    }
})

test('a trusted address in a PROXY header is the client only if X-Forwarded-For is absent', () => {
  const sender = { ...parseAddress('10.0.0.1')!, isFromProxyHeader: true }
  assert.deepEqual(
    ['', '198.51.100.4', 'unknown'].map((header) => hex(clientAddressOf(sender, header, trusted))),
    ['0a000001', 'c6336404', null],
  )
})
