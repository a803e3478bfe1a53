// Runs a few dozen simulator seeds and checks determinism. sim.slow.test.ts and `npm run sim -- tracker
// --seeds 2000` run more. A failure prints its replay command.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeFailure } from './options.ts'
import { runSimulation } from './run.ts'

async function runOneSeed(seed: number, memberCount: number, faultPeriodTicks: number) {
  const options = { seed, memberCount, faultPeriodTicks, injectedBug: null, faults: null }
  const outcome = await runSimulation({ ...options, printTraceLine: null })
  assert.equal(outcome.firstViolation, null, describeFailure(options, outcome))
}

async function runSeedRange(first: number, count: number, members: number, ticks: number): Promise<void> {
  for (let seed = first; seed < first + count; seed++) await runOneSeed(seed, members, ticks)
}

test('three members keep all invariants under faults and recover afterwards', () =>
  runSeedRange(1, 24, 3, 30))

test('five members keep all invariants under faults and recover afterwards', () => runSeedRange(1, 6, 5, 25))

test('a seed always produces the same trace, and another seed a different one', async () => {
  const hash = async (seed: number): Promise<number> =>
    (
      await runSimulation({
        seed,
        memberCount: 3,
        faultPeriodTicks: 40,
        injectedBug: null,
        faults: null,
        printTraceLine: null,
      })
    ).traceHash
  const [first, other, again] = [await hash(7), await hash(8), await hash(7)]
  assert.equal(first, again)
  assert.notEqual(first, other)
})
