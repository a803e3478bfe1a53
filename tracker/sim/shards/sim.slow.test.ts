// Runs a few seeds of the shard simulator, and checks that it finds each planted bug. `npm run sim -- shards
// --seeds 10000` runs more.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CANARIES } from './canaries.ts'
import { runShardSimulation } from './run.ts'

const MAX_SEEDS_PER_CANARY = 300

test('migrations keep all invariants while leaders are killed and partitioned', async () => {
  for (let seed = 1; seed <= 30; seed++)
    assert.equal(
      (await runShardSimulation(seed)).violation,
      null,
      `replay: npm run sim -- shards --seed ${seed} --trace`,
    )
})

test('a seed always produces the same trace', async () => {
  const traceOf = async (seed: number): Promise<string[]> => {
    const lines: string[] = []
    await runShardSimulation(seed, (line) => lines.push(line))
    return lines
  }
  assert.deepEqual(await traceOf(7), await traceOf(7))
})

for (const [name, plant] of Object.entries(CANARIES))
  test(`the simulator finds the planted bug ${name}`, async (t) => {
    t.after(plant())
    for (let seed = 1; seed <= MAX_SEEDS_PER_CANARY; seed++) {
      const { violation } = await runShardSimulation(seed)
      if (violation !== null) return t.diagnostic(`seed ${seed}: ${violation}`)
    }
    assert.fail(`not found in ${MAX_SEEDS_PER_CANARY} seeds`)
  })
