// Quick check that the simulator detects three injected bugs. canaries.slow.test.ts covers all of them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { INJECTED_BUG_DESCRIPTIONS, type InjectedBug } from './host.ts'
import { runSimulation } from './runner/run.ts'

const MAX_SEEDS_TO_FIND_BUG = 100
const EXPECTED_VIOLATIONS: Partial<Record<InjectedBug, RegExp>> = {
  'acks-before-commit': /its change is not in the history/,
  'keeps-incarnation': /share incarnation/,
  'sends-old-changes': /a stale proposal overwrites a newer change/,
}

for (const [injectedBug, check] of Object.entries(EXPECTED_VIOLATIONS) as [InjectedBug, RegExp][])
  test(`the simulator detects an injected bug: ${INJECTED_BUG_DESCRIPTIONS[injectedBug]}`, async () => {
    for (let seed = 1; seed <= MAX_SEEDS_TO_FIND_BUG; seed++) {
      const { firstViolation } = await runSimulation({
        seed,
        memberCount: 3,
        faultPeriodTicks: 80,
        injectedBug,
        faults: null,
        printTraceLine: null,
      })
      if (firstViolation === null) continue
      assert.match(firstViolation, check)
      return
    }
    assert.fail(`${injectedBug} was not found in ${MAX_SEEDS_TO_FIND_BUG} seeds`)
  })
