// Tests the DHT's invariants (fixtures/outages.ts) in chosen scenarios. `npm run search -- dht` runs random
// ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MINUTE_MS } from './fixtures/network.ts'
import { assertSurvivesOutage, countAnnouncesWhileFlapping, type Scenario } from './fixtures/outages.ts'

const SHORT_OUTAGE: Scenario = {
  seed: 1,
  nodeCount: 12,
  topology: 'internet',
  packetLossRate: 0,
  lanNodeCount: 0,
  outage: 'packets',
  uptimeMs: MINUTE_MS,
  outageMs: 10_000,
  restartAt: null,
  leaving: 'none',
}
const LONG = { outageMs: 22 * MINUTE_MS }

const SCENARIOS: Record<string, Partial<Scenario>> = {
  'a start in a short outage, without a bootstrap node': { restartAt: 0, leaving: 'bootstrap' },
  'a first start in a long DNS outage': { ...LONG, outage: 'dns', uptimeMs: 0, nodeCount: 2 },
  'a long outage before the first save': { ...LONG, restartAt: 1, nodeCount: 5 },
  'an outage in which all known nodes leave': { leaving: 'all' },
  'a start while only the LAN works': { outage: 'uplink', lanNodeCount: 10, restartAt: 0 },
  'an outage among three nodes in one /24': { topology: 'one subnet', nodeCount: 2 },
}

for (const [name, scenario] of Object.entries(SCENARIOS))
  test(`the DHT recovers from ${name}`, () => assertSurvivesOutage({ ...SHORT_OUTAGE, ...scenario }))

test('repeated outages do not repeat the announces of all torrents each time', async () => {
  const count = await countAnnouncesWhileFlapping({ ...SHORT_OUTAGE, outageMs: MINUTE_MS })
  assert.ok(count <= 3, `${count} announces`)
})
