// Tests the SSRF policy with a table of addresses and with attempts to bypass it.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { runCases } from '@skep/testing/datadriven.ts'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { hostPortOf, isOnOwnNetwork, maySourceAdvertisePeer, newAddressPolicy } from './address-policy.ts'
import { openFollowingRedirects } from './fetch.ts'

function makeNetwork(address: string, prefixBits: number) {
  return {
    prefix: (parseIPv4(address) ?? parseIPv6(address))!,
    prefixBits,
  }
}

/** The test machine's own networks. */
const OWN_NETWORKS = [makeNetwork('192.168.5.7', 24), makeNetwork('fd00:5::7', 64)]

test('classifies addresses by scope and decides whether a torrent may reach them', async () => {
  const addressPolicy = newAddressPolicy([], undefined, undefined, () => OWN_NETWORKS)
  await runCases(new URL('testdata/address-policy.txt', import.meta.url), (c) =>
    c.input
      .split('\n')
      .map((line) => line.split(/\s/)[0]!)
      .map((address) => {
        const refused = addressPolicy.rejectionReason(address, { host: address, port: 80 }) !== null
        return `${address.padEnd(32)}${scopeOf(address).padEnd(12)}${refused ? 'no' : 'yes'}`
      })
      .join('\n'),
  )
})

test('allows a private host and port that the user configured, but not another port or host name for that IP', async () => {
  const allowedUrls = ['udp://127.0.0.1:6969/announce', 'http://Tracker.lan/announce', 'http://[::1]:8168/']
  const names: Record<string, string[]> = { 'tracker.lan': ['10.1.1.1'], 'rebound.example': ['10.1.1.1'] }
  const addressPolicy = newAddressPolicy(
    allowedUrls,
    undefined,
    async (host) => names[host] ?? [],
    () => OWN_NETWORKS,
  )
  const ok = async (url: string) => (await addressPolicy.resolveAllowedAddresses(hostPortOf(url)!)).ok
  assert.equal(await ok('udp://127.0.0.1:6969'), true)
  assert.equal(await ok('udp://127.0.0.1:5550'), false)
  assert.equal(await ok('http://tracker.lan/'), true)
  assert.equal(await ok('http://tracker.lan:8080/'), false)
  assert.equal(await ok('http://[::1]:8168/announce'), true)
  assert.equal(await ok('http://rebound.example/'), false)
  addressPolicy.addToAllowlist(['udp://127.0.0.1:5550/'])
  assert.equal(await ok('udp://127.0.0.1:5550'), true)
  assert.deepEqual(await addressPolicy.resolveAllowedAddresses(hostPortOf('udp://10.0.0.1:1')!), {
    ok: false,
    reason: '10.0.0.1 is a private address; allow it with --tracker',
    isForbidden: true,
  })
  assert.deepEqual(await addressPolicy.resolveAllowedAddresses(hostPortOf('http://rebound.example/')!), {
    ok: false,
    reason: 'rebound.example resolves to 10.1.1.1, which is a private address; allow it with --tracker',
    isForbidden: true,
  })
})

test('returns only the allowed addresses of a name that also resolves to forbidden ones', async () => {
  const addressPolicy = newAddressPolicy(
    [],
    undefined,
    async () => ['127.0.0.1', '8.8.8.8', '::ffff:10.0.0.1', '2606:4700::1'],
    () => OWN_NETWORKS,
  )
  assert.deepEqual(await addressPolicy.resolveAllowedAddresses({ host: 'mixed.example', port: 80 }), {
    ok: true,
    addresses: ['8.8.8.8', '2606:4700::1'],
  })
})

test('treats a link-local address with a zone ID as being on the local network', () => {
  assert.equal(isOnOwnNetwork('fe80::1%eth0', []), true)
  assert.equal(isOnOwnNetwork('fe80::1', []), false)
  assert.equal(isOnOwnNetwork('2001:db8::1%eth0', []), false)
})

test('rejects peers whose address scope is more local than that of their source', () => {
  assert.equal(maySourceAdvertisePeer('8.8.8.8', '1.2.3.4'), true)
  assert.equal(maySourceAdvertisePeer('8.8.8.8', '192.168.5.9'), false)
  assert.equal(maySourceAdvertisePeer('8.8.8.8', '127.0.0.1'), false)
  assert.equal(maySourceAdvertisePeer('192.168.5.1', '192.168.5.9'), true)
  assert.equal(maySourceAdvertisePeer('192.168.5.1', '127.0.0.1'), false)
  assert.equal(maySourceAdvertisePeer('fe80::1%eth0', '127.0.0.1'), false)
  assert.equal(maySourceAdvertisePeer('127.0.0.1', '127.0.0.1'), true)
  assert.equal(maySourceAdvertisePeer('127.0.0.1', '224.0.0.1'), false)
  assert.equal(maySourceAdvertisePeer('127.0.0.1', 'a.name'), false)
})

test("only a local server may redirect to the machine's own network, unless the user has named the target", async () => {
  const policy = newAddressPolicy(['http://192.168.5.2'], undefined, undefined, () => OWN_NETWORKS)
  const may = async (referrer: string, host: string) =>
    (await policy.resolveAllowedAddresses({ host, port: 80 }, referrer)).ok
  for (const referrer of ['8.8.8.8', '2001:4860::1', 'behind-proxy.example'])
    assert.deepEqual(
      await Promise.all(
        ['192.168.5.1', 'fd00:5::1', '192.168.5.2', '1.1.1.1'].map((to) => may(referrer, to)),
      ),
      [false, false, true, true],
    )
  for (const referrer of ['192.168.5.3', '127.0.0.1']) assert.equal(await may(referrer, '192.168.5.1'), true)
})

test('the policy learns which server has redirected', async (t) => {
  const server = createServer((_, response) =>
    response.writeHead(302, { location: 'http://127.0.0.2' }).end(),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${server.address().port}`
  const addressPolicy = newAddressPolicy([url])
  const { mock } = t.mock.method(addressPolicy, 'resolveAllowedAddresses')
  await assert.rejects(openFollowingRedirects(url, { addressPolicy, signal: t.signal }), /loopback address/)
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[1]),
    [undefined, '127.0.0.1'],
  )
})
