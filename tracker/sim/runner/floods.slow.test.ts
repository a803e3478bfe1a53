// Floods a simulated cluster from one address, from one network, and from everywhere on one torrent. All
// other clients must be served and stored, including 500 peers behind one address, and the replicas must stay
// identical.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FLOOD_ADDRESS_GENERATORS, simulateFlood } from './floods.ts'

for (const source of Object.keys(FLOOD_ADDRESS_GENERATORS) as (keyof typeof FLOOD_ADDRESS_GENERATORS)[])
  test(`during a flood from ${source}, all other clients are stored on every replica`, async () => {
    const { firstViolation, legitimatePeerStats, floodStats: flooded } = await simulateFlood(1, source)
    assert.equal(firstViolation, null)
    assert.equal(legitimatePeerStats.responseCount, legitimatePeerStats.requestCount)
    assert.ok(
      flooded.rateLimitedCount > flooded.responseCount / 4,
      `${flooded.rateLimitedCount} of ${flooded.responseCount} announces were rate-limited`,
    )
  })
