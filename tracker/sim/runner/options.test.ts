// Tests the simulator's command-line options and its replay commands.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatReplayCommand, parseSimulatorArguments, RunTotals, runOptionsForSeed } from './options.ts'

test('defaults to 200 seeds with mixed cluster sizes; --seed runs one seed in one process', () => {
  const plain = parseSimulatorArguments([], 0)!
  assert.deepEqual([plain.firstSeed, plain.seedCount, plain.members, plain.soakHours], [1, 200, 'mixed', 0])
  const sizes = [1, 2, 3, 4, 5, 6].map((seed) => runOptionsForSeed(plain, seed).memberCount)
  assert.deepEqual(sizes, [3, 3, 5, 3, 3, 5])
  const one = parseSimulatorArguments(['--seed', '9', '--jobs', '4'], 0)!
  assert.deepEqual([one.firstSeed, one.seedCount, one.workerCount], [9, 1, 1])
})

test('a soak run starts at a seed derived from the current time', () => {
  const at = (seconds: number): number => parseSimulatorArguments(['--hours', '1'], seconds)!.firstSeed
  assert.ok(at(1_700_000_001) > at(1_700_000_000))
})

for (const wrong of [
  '--members 4',
  '--seeds x',
  '--seeds 0',
  '--jobs 1.5',
  '--canary none',
  '--faults kill,none',
])
  test(`${wrong} is rejected with an error that names it`, () => {
    const [option, value] = wrong.split(' ')
    assert.throws(() => parseSimulatorArguments([option!, value!], 0), {
      name: 'RangeError',
      message: new RegExp(`${option}|none`),
    })
  })

test('the printed replay command reproduces the run', () => {
  const args = [
    '--seed',
    '7',
    '--members',
    '5',
    '--ticks',
    '30',
    '--canary',
    'skip-fsync',
    '--faults',
    'kill,jumpClock',
  ]
  const run = runOptionsForSeed(parseSimulatorArguments(args, 0)!, 7)
  const typed = formatReplayCommand(run).split(' ').slice(5)
  assert.deepEqual(runOptionsForSeed(parseSimulatorArguments(typed, 0)!, 7), run)
})

test('the summary lists failures by seed with replay commands, and ends with the totals', () => {
  const sums = new RunTotals()
  const o = parseSimulatorArguments(['--members', '3', '--jobs', '1'], 0)!
  const outcome = {
    firstViolation: null,
    responseCount: 0,
    committedChangeCount: 0,
    faultCount: 0,
    simulatedMs: 0,
    recoveryMs: 0,
    longestJoinGapMs: 0,
    eventCountsByKind: new Map(),
  }
  const end = { faultPlanDescription: '', trace: [], traceHash: 0, eventCount: 0 }
  sums.add(runOptionsForSeed(o, 5), { ...outcome, ...end, firstViolation: 'violation on m1\nsecond line' })
  sums.add(runOptionsForSeed(o, 4), { ...outcome, ...end, firstViolation: 'violation on m2' })
  sums.add(runOptionsForSeed(o, 6), { ...outcome, ...end })
  const lines = sums.formatSummary(o, 2)
  assert.equal(lines.at(-1), 'sim: 1 passed, 2 failed')
  const failed = lines
    .slice(
      0,
      lines.findIndex((l) => l.includes('schedules of')),
    )
    .join('\n')
  assert.ok(
    failed.indexOf('violation on m2') < failed.indexOf('violation on m1') && !failed.includes('second line'),
  )
  assert.match(failed, /--seed 4 --members 3 --mode safety --ticks 100 --trace/)
})
