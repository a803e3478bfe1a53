// Tests what `skep share` says about who can download.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatPublishReport } from './reachability.ts'

for (const [audience, state, localAddress, expected] of [
  ['machine', 'loopback', null, /^Only programs on this machine/],
  ['network', 'mapping-failed', null, /no IPv4 route to the Internet/],
  ['network', 'mapping-off', '10.0.0.2', /probably blocked: the router was not asked.*no relay/],
  ['network', 'mapping-failed', '10.0.0.2', /probably blocked: the router did not.*no relay/],
  ['network', 'double-nat', '10.0.0.2', /probably blocked: .*another NAT.*no relay/],
  ['network', 'proxied', null, /^Through a proxy, only recipients that accept connections/],
  ['everyone', 'mapped', '10.0.0.2', /can probably download.*No peer has connected/],
  ['everyone', 'reachable', '10.0.0.2', /A peer has connected/],
] as const)
  test(`says "${expected.source}" in the state ${state}`, () => {
    const reachability = { state, localAddress, mapping: null, problem: null }
    const text = formatPublishReport({
      audience,
      reachability,
      dht: true,
      skipped: [],
      skippedCount: 0,
    }).join('\n')
    assert.match(text, expected)
    assert.doesNotMatch(text, /is announced/)
  })
