// Checks that the tables in docs/reference/http.md match expectations.ts. `npm run e2e -- clients` checks the
// same data against real clients.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { EXPECTED_REACTIONS, FAILURES, reactionsTable, SYMPTOM_TEXT } from './expectations.ts'

const httpReferenceLines = readFileSync(
  new URL('../../../docs/reference/http.md', import.meta.url),
  'utf8',
).split('\n')

function splitTableRow(line: string): string[] {
  return line
    .split('|')
    .slice(1, -1)
    .map((cell) => cell.trim())
}

test('the documented client retry table matches the expectations', () => {
  const from = httpReferenceLines.findIndex((line) => line.startsWith('| client |'))
  const table = reactionsTable()
  assert.deepEqual(httpReferenceLines.slice(from, from + table.length), table)
})

test('every tested failure has one documented row with the expected HTTP and UDP symptoms', () => {
  for (const { docsRowPrefix, symptoms } of FAILURES) {
    const rows = httpReferenceLines.filter((line) => line.startsWith(`| ${docsRowPrefix}`))
    assert.equal(rows.length, 1, `one row begins with "${docsRowPrefix}"`)
    const [, http, udp] = splitTableRow(rows[0]!)
    if (symptoms.http !== undefined)
      assert.ok(http!.startsWith(SYMPTOM_TEXT[symptoms.http]), `${docsRowPrefix} by HTTP: ${http}`)
    const byUdp = udp === 'the same' ? http! : udp!
    if (symptoms.udp === undefined) assert.equal(udp, '', `${docsRowPrefix} is no failure by UDP`)
    else assert.ok(byUdp.startsWith(SYMPTOM_TEXT[symptoms.udp]), `${docsRowPrefix} by UDP: ${udp}`)
  }
})

test('each table cell mentions the retry delay that is asserted for the client', () => {
  for (const [symptom, clients] of Object.entries(EXPECTED_REACTIONS))
    for (const [client, { first, text, repeats }] of Object.entries(clients)) {
      assert.match(
        text,
        first === 'interval' ? /interval/ : new RegExp(`\\b${first}\\b`),
        `${client} ${symptom}`,
      )
      if (repeats !== undefined)
        assert.match(text, new RegExp(`repeats after ${repeats} s`), `${client} ${symptom}`)
    }
})
