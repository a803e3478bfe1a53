// Quick check that the simulator detects three injected bugs. canaries.slow.test.ts covers all of them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CANARIES, type Canary } from './host.ts'
import { runSeed } from './runner/run.ts'

const MAX_SEEDS = 100
const EXPECTED_VIOLATIONS: Partial<Record<Canary, RegExp>> = {
  'acks-before-commit': /its change is not in the history/,
  'keeps-incarnation': /share incarnation/,
  'sends-old-changes': /a stale proposal overwrites a newer change/,
}

for (const [canary, check] of Object.entries(EXPECTED_VIOLATIONS) as [Canary, RegExp][])
  test(`the simulator detects an injected bug: ${CANARIES[canary]}`, async () => {
    for (let seed = 1; seed <= MAX_SEEDS; seed++) {
      const { violation } = await runSeed({ seed, members: 3, ticks: 80, canary, faults: null, print: null })
      if (violation === null) continue
      assert.match(violation, check)
      return
    }
    assert.fail(`${canary} was not found in ${MAX_SEEDS} seeds`)
  })
