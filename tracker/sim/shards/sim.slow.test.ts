// Runs a few seeds of the shard simulator. `npm run search -- shards` runs more.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runComparison } from './comparison.ts'
import { runShardSimulation } from './run.ts'

const SEED_COUNT = 10

for (const [title, option, run] of [
  ['migrations keep all invariants while leaders are killed and partitioned', '', runShardSimulation],
  ['users see the same with shards as without', ' --compare', runComparison],
] as const) {
  test(title, async () => {
    for (let seed = 1; seed <= SEED_COUNT; seed++)
      assert.equal((await run(seed)).violation, null, `npm run sim -- shards${option} --seed ${seed} --trace`)
  })

  test(`a seed of shards${option} always produces the same trace`, async () => {
    const traceOf = async (seed: number): Promise<string[]> => {
      const lines: string[] = []
      await run(seed, (line) => lines.push(line))
      return lines
    }
    assert.deepEqual(await traceOf(7), await traceOf(7))
  })
}
