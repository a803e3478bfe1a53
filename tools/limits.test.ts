// Tests that the documented limits are those of the code.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { LIMITS_PAGE, withCurrentLimits } from './limits.ts'

const page = readFileSync(LIMITS_PAGE, 'utf8')

test('docs/reference/limits.md is current; run `npm run generate -- docs` if not', () => {
  assert.equal(withCurrentLimits(page), page)
})

test('generates every value in the tables of the limits page', () => {
  const wrong = page.replaceAll(
    /(?<!\| ---.*)(?<=\| )[\d,.]+(?= (s |bytes |[KM]iB )?\|)(?!.*\n\| ---)/g,
    '7777',
  )
  assert.notEqual(wrong, page)
  assert.equal(withCurrentLimits(wrong), page)
})

test('the other pages give the default size of the transfer feed', () => {
  const lines = /^\| Transfer feed lines \| [\d,]+ \| ([\d,]+)/m.exec(page)![1]
  for (const path of ['fairness.md', '../operations/private-tracker.md'])
    assert.match(
      readFileSync(new URL(path, LIMITS_PAGE), 'utf8'),
      new RegExp(`${lines} (lines )?by default`),
      path,
    )
})
