// Tests the limits on unauthenticated connections: eviction order, timeout, and the separate pool for known
// networks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HandshakeLimiter, ipNetworkKeyOf, KnownNetworks } from './handshake-limits.ts'

const TEST_HANDSHAKE_LIMITS = { maxPendingHandshakes: 4, maxPendingPerIpNetwork: 3, timeoutMs: 60_000 }

function createLimiterFixture(known: readonly string[] = []) {
  const evictions: string[] = []
  const networks = new KnownNetworks(2)
  for (const address of known) networks.add(address)
  const limiter = new HandshakeLimiter<string>(
    TEST_HANDSHAKE_LIMITS,
    (who) => evictions.push(who),
    (network) => networks.has(network),
  )
  return { evictions, limiter, connect: (who: string, address: string) => limiter.add(who, address) }
}

test('an address with too many pending handshakes loses its own oldest connection', () => {
  const { evictions, connect, limiter } = createLimiterFixture()
  connect('other', '10.0.0.2')
  for (const n of [1, 2, 3, 4, 5]) connect(`a${n}`, '10.0.0.1')
  assert.deepEqual(evictions, ['a1', 'a2'])
  limiter.remove('a3')
  connect('a6', '10.0.0.1')
  assert.deepEqual(evictions, ['a1', 'a2'])
})

test('when the limit on pending handshakes is reached, the address with the most connections loses one', () => {
  const { evictions, connect } = createLimiterFixture()
  connect('a1', '10.0.0.1')
  for (const n of [1, 2, 3]) connect(`b${n}`, '10.0.0.2')
  connect('c1', '10.0.0.3')
  connect('d1', '10.0.0.4')
  connect('e1', '10.0.0.5')
  assert.deepEqual(evictions, ['b1', 'b2', 'a1'])
})

test('a flood from unknown addresses does not evict connections from known ones', () => {
  const { evictions, connect } = createLimiterFixture(['10.0.0.9'])
  connect('member', '::ffff:10.0.0.9')
  for (let n = 0; n < 100; n++) connect(`s${n}`, `10.1.0.${n}`)
  assert.equal(evictions.length, 96)
  assert.ok(!evictions.includes('member'))
})

test('a connection that does not authenticate in time is evicted', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const evicted: string[] = []
  const limiter = new HandshakeLimiter<string>(
    { ...TEST_HANDSHAKE_LIMITS, timeoutMs: 5 },
    (who, reason) => void evicted.push(`${who} ${reason}`),
    () => false,
  )
  limiter.add('slow', '10.0.0.1')
  t.mock.timers.tick(4)
  assert.deepEqual(evicted, [])
  t.mock.timers.tick(1)
  assert.deepEqual(evicted, ['slow timeout'])
  assert.equal(limiter.pendingHandshakeCount, 0)
})

test('networkOf unmaps IPv4 addresses and groups IPv6 addresses by /64', () => {
  assert.equal(ipNetworkKeyOf('::ffff:10.0.0.1'), '10.0.0.1')
  assert.equal(ipNetworkKeyOf('2001:db8:0:7:1::9'), ipNetworkKeyOf('2001:DB8::7:ffff:0:0:1'))
  assert.notEqual(ipNetworkKeyOf('2001:db8:0:7::1'), ipNetworkKeyOf('2001:db8:0:8::1'))
  assert.equal(ipNetworkKeyOf('fe80::1%eth0'), 'fe80:0:0:0::/64')
  assert.equal(ipNetworkKeyOf('::1'), '0:0:0:0::/64')
})

test('the least recently seen known network is evicted first', () => {
  const known = new KnownNetworks(2)
  for (const address of ['10.0.0.1', '10.0.0.2', '10.0.0.1', '10.0.0.3']) known.add(address)
  assert.deepEqual(
    ['10.0.0.1', '10.0.0.2', '10.0.0.3'].map((address) => known.has(address)),
    [true, false, true],
  )
})
