// Floods a simulated cluster from one address, from one network, and from everywhere on one torrent. All
// other clients must be served and stored, including 500 peers behind one address, and the replicas must stay
// identical.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { flood, SOURCES } from './floods.ts'

for (const source of Object.keys(SOURCES) as (keyof typeof SOURCES)[])
  test(`during a flood from ${source}, all other clients are stored on every replica`, async () => {
    const { violation, neighbours, flood: flooded } = await flood(1, source)
    assert.equal(violation, null)
    assert.equal(neighbours.answered, neighbours.asked)
    assert.ok(flooded.held > flooded.answered / 4, `${flooded.held} of ${flooded.answered} announces were rate-limited`)
  })
