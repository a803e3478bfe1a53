// Floods a simulated cluster from one address, from one network, and from everywhere on one torrent. All
// other clients must be served and stored, including 500 peers behind one address, and the replicas must stay
// identical.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FLOOD_SOURCES, simulateFlood } from './floods.ts'

for (const source of Object.keys(FLOOD_SOURCES) as (keyof typeof FLOOD_SOURCES)[])
  test(`during a flood from ${source}, all other clients are stored on every replica`, async () => {
    const { violation, neighbors, flood: flooded } = await simulateFlood(1, source)
    assert.equal(violation, null)
    assert.equal(neighbors.responded, neighbors.requests)
    assert.ok(
      flooded.rateLimited > flooded.responded / 4,
      `${flooded.rateLimited} of ${flooded.responded} announces were rate-limited`,
    )
  })
