// Tests the rounds, the ratios and the failure handling of the benchmark runner.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Bench } from './runner.ts'

/** Compares subjects that return the given values in turn, and fail at a null. Returns the report. */
async function compare(values: Record<string, (number | null)[]>): Promise<string> {
  const bench = new Bench({ folder: '', isolated: false }, { rivals: ['rival'] }, 3)
  const subjects = Object.keys(values).map((name) => ({ name }))
  await bench.compare('table', subjects, async ({ name }) => ({
    speed: values[name]!.shift() ?? assert.fail('wrong response'),
  }))
  return bench.report.format().replace(/ +/g, ' ')
}

test('pairs ratios by round, also after a round in which a rival failed', async () => {
  const report = await compare({ skep: [1, 10, 100], rival: [null, 20, 200] })
  assert.match(report, /^speed skep 10 1 to 100\n rival 110 20 to 200 2$/m)
  assert.match(report, /no result for rival: wrong response/)
})

test('fails the scenario when Skep fails', () =>
  assert.rejects(compare({ skep: [1, null, 1] }), /wrong response/))
