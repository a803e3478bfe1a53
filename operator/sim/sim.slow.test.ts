// Runs some seeds and crash points. `npm run sim -- operator` runs thousands.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LIFECYCLE_DURATION_SECONDS, LIFECYCLE_SPEC_CHANGES, runSimulation } from './simulation.ts'

function reproCommand(seed: number): string {
  return `npm run sim -- operator --seeds 1 --from ${seed} --trace`
}

// Random seeds whose simulations once exposed a bug in the operator.
for (const [seed, what] of [
  [20220, 'a majority is lost while learners still respond'],
  [20070, 'a majority is lost, and a manual scale-down removes the pod with the data'],
] as const)
  test(`regression seed ${seed}: ${what}`, async () => {
    assert.equal((await runSimulation({ seed })).invariantViolation, null, reproCommand(seed))
  })

test('simulations with seeds 1 to 12 violate no invariant, reach the spec and then make no more API writes', async () => {
  for (let seed = 1; seed <= 12; seed++) {
    const { invariantViolation } = await runSimulation({ seed })
    assert.equal(invariantViolation, null, `seed ${seed}: ${invariantViolation}\n${reproCommand(seed)}`)
  }
})

test('scaling, upgrade, key rotation and hibernation survive an operator crash before or after a sample of its API writes', async () => {
  for (let at = 1; ; at += 41) {
    const o = await runSimulation({
      seed: 1,
      disableRandomFaults: true,
      operatorCrashPointNumber: at,
      scriptedSpecChanges: LIFECYCLE_SPEC_CHANGES,
      faultPhaseSeconds: LIFECYCLE_DURATION_SECONDS,
    })
    assert.equal(
      o.invariantViolation,
      null,
      `operator crash at crash point ${at} violated an invariant: ${o.invariantViolation}\nnpm run sim -- operator --crashes`,
    )
    if (o.operatorCrashCount === 0) break
  }
})
