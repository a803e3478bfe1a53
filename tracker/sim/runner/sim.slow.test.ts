// Runs some seeds of the simulator, and those that once found bugs. A failure prints its replay command.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import type { Fault } from './faults.ts'
import { describeFailure, parseFaultsOption } from './options.ts'
import { type RunMode, runSimulation } from './run.ts'

async function runOneSeed(
  seed: number,
  memberCount: number,
  faultPeriodTicks: number,
  faults: readonly Fault[] | null,
  mode: RunMode = 'safety',
) {
  const options = { seed, memberCount, faultPeriodTicks, injectedBug: null, faults, mode }
  const outcome = await runSimulation({ ...options, printTraceLine: null })
  assert.equal(outcome.firstViolation, null, describeFailure(options, outcome))
}

async function runSeedRange(first: number, last: number, members: number, ticks: number): Promise<void> {
  for (let seed = first; seed <= last; seed++) await runOneSeed(seed, members, ticks, null)
}

test('three members keep all invariants under faults and recover afterwards', () =>
  runSeedRange(1, 60, 3, 30))

test('five members keep all invariants under faults and recover afterwards', () => runSeedRange(1, 16, 5, 25))

test('a healthy majority keeps serving joins while the other members are sick', async () => {
  // These seeds once found bugs: stale offers to lead, expired leases, flapping, a damaged log, a skipped
  // transfer to the preferred leader, a follower that never learned the current term, a replaced snapshot
  // that counted as damaged, a fault that counted twice or was reported late, and a re-elected sick leader.
  const regressions = [15, 33, 102, 144, 265, 732, 2071, 1955, 4285, 1545, 30, 3800, 4440, 465]
  // A lossy leader that counted as usable, and a stuck snapshot that counted as moving.
  regressions.push(1780, 3050)
  for (const seed of [...regressions, 4, 5, 17, 28, 29, 43])
    await runOneSeed(seed, seed % 3 === 0 ? 5 : 3, 0, null, 'liveness')
})

test('elections stay rare and joins prompt under faults that come and go', async () => {
  // In seeds 182 and 299, two members fail in turn. In 2759, only a large probe shows one bad link.
  for (const seed of [1, 2, 3, 4, 5, 6, 7, 8, 182, 299, 2759])
    await runOneSeed(seed, seed % 3 === 0 ? 5 : 3, 0, null, 'intermittent')
})

test('the regression seeds in testdata/seeds.txt pass', async () => {
  const lines = readFileSync(new URL('../testdata/seeds.txt', import.meta.url), 'utf8').split('\n')
  for (const line of lines.map((l) => l.trim()).filter((l) => l !== '' && !l.startsWith('#'))) {
    const [seed, members, ticks, faults] = line.split(/\s+/)
    await runOneSeed(Number(seed), Number(members), Number(ticks), parseFaultsOption(faults))
  }
})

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
