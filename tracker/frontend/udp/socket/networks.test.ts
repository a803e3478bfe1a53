// Tests that the binary network masks match their CIDR notation.

import assert from 'node:assert/strict'
import { BlockList } from 'node:net'
import { test } from 'node:test'
import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import fc from 'fast-check'
import { CidrSet, trustedProxiesFor } from './networks.ts'

function has(networks: CidrSet, address: string): boolean {
  const [a, b, c, d] = new Int32Array(Uint8Array.from(mappedAddress(address)!).buffer)
  return networks.has(a!, b!, c!, d!)
}

test("an address is in a network exactly if it has the network's prefix", () => {
  const v4 = fc.tuple(fc.ipV4(), fc.integer({ min: 0, max: 32 }), fc.ipV4())
  const v6 = fc.tuple(fc.ipV6(), fc.integer({ min: 0, max: 128 }), fc.ipV6())
  const cases: [fc.Arbitrary<[string, number, string]>, 'ipv4' | 'ipv6'][] = [
    [v4, 'ipv4'],
    [v6, 'ipv6'],
  ]
  for (const [arbitrary, family] of cases)
    fc.assert(
      fc.property(arbitrary, ([network, bits, address]) => {
        // Skip addresses that our parser does not accept.
        fc.pre(mappedAddress(address) !== null && mappedAddress(network) !== null)
        const list = new BlockList()
        list.addSubnet(network, bits, family)
        const networks = new CidrSet([`${network}/${bits}`])
        assert.equal(has(networks, address), list.check(address, family))
        assert.ok(has(networks, network))
      }),
    )
})

test('trusts proxies on loopback only if the port is bound to loopback, and other networks only if configured', () => {
  assert.ok(has(trustedProxiesFor('127.0.0.1', []), '127.0.0.9'))
  assert.ok(has(trustedProxiesFor('::1', []), '::1'))
  assert.ok(!has(trustedProxiesFor('127.0.0.1', []), '10.0.0.1'))
  for (const host of ['0.0.0.0', '::', '10.0.0.1']) assert.ok(!has(trustedProxiesFor(host, []), '127.0.0.1'))
  assert.ok(has(trustedProxiesFor('0.0.0.0', ['10.1.0.0/16', '2001:db8::7']), '10.1.2.3'))
  assert.ok(has(trustedProxiesFor('::', ['10.1.0.0/16', '2001:db8::7']), '2001:db8::7'))
  assert.ok(!has(trustedProxiesFor('::', ['10.1.0.0/16', '2001:db8::7']), '2001:db8::8'))
})

test('throws for an entry that is not a valid network', () => {
  for (const entry of ['10.0.0.0/33', '10.0.0.0/', 'x', '::/129', '10.0.0.0/1.5'])
    assert.throws(() => new CidrSet([entry]), /is not a valid network/)
})
