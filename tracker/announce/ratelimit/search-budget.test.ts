// Tests that busy senders use up their own share of the searches, and that all searches together are limited.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SearchBudget } from './search-budget.ts'

const PAGES_PER_SEARCH = 128

/** Tries a search for each of these IPv4 addresses, and returns the number of those that were allowed. */
function searchesOf(budget: SearchBudget, count: number, addressOf: (i: number) => number): number {
  let allowed = 0
  for (let i = 0; i < count; i++) {
    const record = Int32Array.of(0, addressOf(i), 0)
    if (!budget.allowsSearch(record, 0)) continue
    budget.chargeSearch(record, 0, PAGES_PER_SEARCH)
    allowed++
  }
  return allowed
}

test('a flood from a few addresses gets few searches, and other clients get all of theirs', () => {
  const budget = new SearchBudget(1)
  let flood = 0
  for (let second = 1; second <= 100; second++) {
    budget.setTime(1000 * second)
    flood += searchesOf(budget, 2000, (i) => 1 + (i % 3))
    if (second > 2)
      assert.equal(
        searchesOf(budget, 100, (i) => 1000 * second + i),
        100,
      )
  }
  assert.ok(flood < 7000, `${flood} of 200,000`)
})

test('many senders together get a limited number of searches per second', () => {
  const budget = new SearchBudget(1)
  for (const nowMs of [1000, 2000, 60_000]) {
    budget.setTime(nowMs)
    assert.equal(Math.round(searchesOf(budget, 5000, (i) => i + 1) / 100), 16)
  }
})
