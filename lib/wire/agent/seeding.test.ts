// Tests when a seeding goal is reached.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { effectiveGoal, isGoalReached } from './seeding.ts'
import { DEFAULT_SETTINGS } from './settings.ts'

test('the mode all needs each limit that is set, and at least one', () => {
  const row = {
    uploadedBytes: 2,
    downloadedBytes: 1,
    sizeBytes: 1,
    progress: 1,
    seedingSeconds: 60,
    seedingSince: null,
  }
  for (const [limits, any, all] of [
    [{}, false, false],
    [{ ratio: 2 }, true, true],
    [{ ratio: 2, seedingSeconds: 61 }, true, false],
    [{ ratio: 3, seedingSeconds: 60 }, true, false],
    [{ ratio: 2, seedingSeconds: 60 }, true, true],
    [{ ratio: 2, seedingSeconds: 60, idleSeconds: 6 }, true, false],
  ] as const)
    for (const [mode, expected] of [
      ['any', any],
      ['all', all],
    ] as const) {
      const goal = effectiveGoal(DEFAULT_SETTINGS.seedingGoal, limits, { mode, ratio: undefined })
      assert.equal(isGoalReached(goal, row, 5, 0), expected, JSON.stringify(goal))
    }
})
