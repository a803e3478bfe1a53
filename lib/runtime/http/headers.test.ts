// Compares `StandaloneHeaders` with the `Headers` of Node.js on random sequences of calls.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { StandaloneHeaders } from './headers.ts'

const names = fc.constantFrom(
  'a',
  'A',
  'b-c',
  'Set-Cookie',
  'cookie',
  "!#$%&'*+.^_`|~",
  '',
  'a b',
  ':a',
  'é',
  'a\n',
)
const values = fc.string({ unit: fc.constantFrom(...'ab, \t\r\n\0\x7fé€'), maxLength: 4 })
const calls = fc.tuple(fc.constantFrom('append', 'append', 'set', 'delete', 'get', 'has'), names, values)

function resultOf(call: () => unknown): unknown {
  try {
    return call()
  } catch (error) {
    return (error as Error).name
  }
}

test('StandaloneHeaders has the same results and errors as Headers', () => {
  fc.assert(
    fc.property(fc.array(calls, { size: 'medium' }), (sequence) => {
      const [actual, expected] = [new StandaloneHeaders(), new Headers()].map((headers) => [
        sequence.map(([method, name, value]) => resultOf(() => headers[method](name, value))),
        [[...headers], [...headers.keys()], [...headers.values()], headers.getSetCookie()],
        [[...new StandaloneHeaders(headers)], [...new StandaloneHeaders(Object.fromEntries(headers))]],
      ])
      assert.deepEqual(actual, expected)
    }),
  )
})
