// Tests the reachability states, the renewal schedule and the routing table parsers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ReachabilityFacts, reachabilityState, renewalDelayMs, retryDelayMs } from './policy.ts'
import { gatewayInNetstat, gatewayInProcNetRoute } from './route.ts'

test('reports the agent as reachable only after a recent incoming connection', () => {
  const stateWith = (facts: Partial<ReachabilityFacts>) =>
    reachabilityState({
      localAddress: '192.168.1.2',
      mapping: null,
      problem: null,
      isProxied: false,
      listenHost: '::',
      isMappingEnabled: true,
      msSinceIncoming: Number.POSITIVE_INFINITY,
      ...facts,
    })
  const mappedTo = (externalAddress: string | null) =>
    stateWith({ mapping: { protocol: 'PCP', externalAddress, tcpPort: 1, udpPort: 1 } })
  assert.equal(stateWith({}), 'searching')
  assert.equal(stateWith({ problem: 'no response' }), 'mapping-failed')
  assert.equal(stateWith({ problem: 'no response', msSinceIncoming: 1000 }), 'reachable')
  assert.equal(stateWith({ isMappingEnabled: false, msSinceIncoming: 25 * 3600_000 }), 'mapping-off')
  assert.equal(stateWith({ isMappingEnabled: false, localAddress: '11.0.0.1' }), 'public-address')
  assert.equal(stateWith({ listenHost: '::1' }), 'loopback')
  assert.equal(stateWith({ isProxied: true }), 'proxied')
  assert.deepEqual(['11.0.0.1', null, '100.64.0.9', '192.168.0.2'].map(mappedTo), [
    'mapped',
    'mapped',
    'double-nat',
    'double-nat',
  ])
})

test('renews at half of the granted lifetime and backs off after failures, within limits', () => {
  assert.deepEqual([1, 120, 2 ** 32 - 1].map(renewalDelayMs), [1000, 60_000, 300_000])
  assert.deepEqual([1, 2, 5000].map(retryDelayMs), [5000, 10_000, 300_000])
})

test("finds the gateway of the interface in use, not another interface's", () => {
  const linux = ['wg0\t00000000\t00000000', 'eth0\t0000000A\t0301A8C0', 'eth0\t00000000\tFE01A8C0'].join(
    '\t0003\n',
  )
  assert.equal(gatewayInProcNetRoute(linux, 'eth0'), '192.168.1.254')
  assert.equal(gatewayInProcNetRoute(linux, 'wg0'), null)
  const bsd = 'default   link#17   UCSg   utun3\ndefault   192.168.1.254   UGScIg   en0\n'
  assert.equal(gatewayInNetstat(bsd, ['en0', '192.168.1.2']), '192.168.1.254')
  assert.equal(gatewayInNetstat(bsd, ['utun3', '10.2.0.2']), null)
  const windows = '    0.0.0.0    0.0.0.0    192.168.1.254    192.168.1.2    25\r\n'
  assert.equal(gatewayInNetstat(windows, ['Ethernet', '192.168.1.2']), '192.168.1.254')
})
