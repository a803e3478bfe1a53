// Runs a few seeds of the shard simulator, and checks that it finds each planted bug. `npm run sim -- shards
// --seeds 10000` runs more.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CANARIES, COMPARISON_CANARIES } from './canaries.ts'
import { runComparison } from './comparison.ts'
import { runShardSimulation } from './run.ts'

const MAX_SEEDS_PER_CANARY = 300
/** The seeds that last found the rare bugs. Their search starts there instead of at 1. */
const FIRST_SEEDS: Record<string, number> = {
  'apply-ignores-ownership': 127,
  'slots-stay-with-a-removed-shard': 126,
  'recovered-source-forgets-its-attempts': 599,
  'moved-sessions-need-no-resync': 50,
  'moving-hybrid-is-served': 89,
}

const SIMULATIONS = [
  [
    'migrations keep all invariants while leaders are killed and partitioned',
    '',
    runShardSimulation,
    CANARIES,
  ],
  ['users see the same with shards as without', ' --compare', runComparison, COMPARISON_CANARIES],
] as const

for (const [title, option, run, canaries] of SIMULATIONS) {
  test(title, async () => {
    for (let seed = 1; seed <= 30; seed++)
      assert.equal(
        (await run(seed)).violation,
        null,
        `replay: npm run sim -- shards${option} --seed ${seed} --trace`,
      )
  })

  test(`a seed of shards${option} always produces the same trace`, async () => {
    const traceOf = async (seed: number): Promise<string[]> => {
      const lines: string[] = []
      await run(seed, (line) => lines.push(line))
      return lines
    }
    assert.deepEqual(await traceOf(7), await traceOf(7))
  })

  for (const [name, plant] of Object.entries(canaries))
    test(`the simulator finds the planted bug ${name}`, async (t) => {
      t.after(plant())
      const firstSeed = FIRST_SEEDS[name] ?? 1
      for (let seed = firstSeed; seed < firstSeed + MAX_SEEDS_PER_CANARY; seed++) {
        const { violation } = await run(seed)
        if (violation !== null) return t.diagnostic(`seed ${seed}: ${violation}`)
      }
      assert.fail(`not found in ${MAX_SEEDS_PER_CANARY} seeds`)
    })
}
