// Runs more seeds and crash points than sim.test.ts. `npm run sim -- operator` runs thousands.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LIFECYCLE_SCRIPT, LIFECYCLE_SECONDS, simulate } from './simulation.ts'

const reproCommand = (seed: number): string => `npm run sim -- operator --seeds 1 --from ${seed} --trace`

// Random seeds whose simulations once exposed a bug in the operator.
for (const [seed, what] of [
  [20220, 'a majority is lost while learners still respond'],
  [20070, 'a majority is lost, and a manual scale-down removes the pod with the data'],
] as const)
  test(`regression seed ${seed}: ${what}`, async () => {
    assert.equal((await simulate({ seed })).violation, null, reproCommand(seed))
  })

test('simulations with seeds 3 to 12 violate no invariant, reach the spec and then make no more API writes', async () => {
  for (let seed = 3; seed <= 12; seed++) {
    const { violation } = await simulate({ seed })
    assert.equal(violation, null, `seed ${seed}: ${violation}\n${reproCommand(seed)}`)
  }
})

test('scaling, upgrade, key rotation and hibernation survive an operator crash, tried at every 41st crash point', async () => {
  for (let at = 20; ; at += 41) {
    const o = await simulate({
      seed: 1,
      noFaults: true,
      crashAtPoint: at,
      specChanges: LIFECYCLE_SCRIPT,
      faultSeconds: LIFECYCLE_SECONDS,
    })
    assert.equal(o.violation, null, `crash at write ${at}: ${o.violation}\nnpm run sim -- operator --crashes`)
    if (o.operatorCrashCount === 0) break
  }
})
