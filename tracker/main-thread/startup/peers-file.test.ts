// Tests peers file parsing. Errors must name the file and the offending entry.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parsePeersFile } from './peers-file.ts'

test('parses addresses with and without names', () => {
  const text =
    '["10.0.0.1:5560", {"name": "r1", "address": "[fd00::1]:5560"}, {"address": "r2.example:5560"}]'
  assert.deepEqual(parsePeersFile(text, 'p'), ['10.0.0.1:5560', '[fd00::1]:5560', 'r2.example:5560'])
})

for (const [text, expectedError] of [
  ['', /peers file p: invalid JSON: /],
  ['["10.0.0.1:5560",\n  10]]', /invalid JSON: .*line 2 column \d+/],
  ['{"peers": []}', /expected an array such as/],
  ['[]', /the array is empty/],
  ['["a:1", "b"]', /entry 2: "b" is not a valid address: expected the host:port/],
  ['["a:0"]', /entry 1: "a:0" is not a valid address/],
  ['["a:1", 7]', /entry 2: 7 is neither "host:port" nor/],
  ['["a:1", ["b:1"]]', /entry 2: \["b:1"\] is neither/],
  ['[{"adress": "a:1"}]', /entry 1: unknown field "adress": expected "name" or "address"/],
  ['[{"name": "r1"}]', /entry 1: "address" is required/],
  ['[{"name": 1, "address": "a:1"}]', /entry 1: "name" must be a string, not 1/],
  ['["a:1", "b:1", {"address": "a:1"}]', /entry 3: a:1 is listed twice/],
  [JSON.stringify(Array.from({ length: 65 }, (_, i) => `h${i}:1`)), /65 entries, but the limit is 64/],
] as const)
  test(`rejects a peers file that contains ${text.slice(0, 40)}`, () => {
    assert.throws(() => parsePeersFile(text, 'p'), expectedError)
  })
