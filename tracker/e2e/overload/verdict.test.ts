// Tests the verdict on a replica's recovery, and how many runs it takes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Rates, verdictOf } from './verdict.ts'

/** Adds runs with these rates after a rate of 100 until there is a verdict. The last rate repeats. */
function decide(...rates: number[]): string {
  const runs: Rates[] = []
  while (verdictOf(runs) === 'undecided')
    runs.push({ before: 100, after: [0, rates[runs.length] ?? rates.at(-1)!] })
  return `${verdictOf(runs)} after ${runs.length}`
}

test('a clear recovery needs fewer runs than a narrow one', () => {
  assert.equal(decide(130), 'recovered after 1')
  assert.equal(decide(101), 'recovered after 4')
  assert.equal(decide(91), 'recovered after 17')
})

test('one lucky run does not hide a loss, and one unlucky run is no loss', () => {
  assert.equal(decide(110, 85), 'not recovered after 20')
  assert.equal(decide(75, 100), 'recovered after 7')
})

test('a collapse in a single run fails, although the others would make up for it', () => {
  assert.equal(decide(100, 30, 150), 'not recovered after 2')
})

test('a run after a recovery, which another case has needed, counts only if it collapses', () => {
  const verdictAfter = (...rates: number[]) =>
    verdictOf(rates.map((rate) => ({ before: 100, after: [rate] })))
  assert.equal(verdictAfter(130, 80), 'recovered')
  assert.equal(verdictAfter(130, 30), 'not recovered')
})
