// Tests the patterns of the files to skip.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nameMatcherOf } from './skip-patterns.ts'

test('matches whole names in any case, and takes only * and ? as wildcards', () => {
  for (const [pattern, matching, others] of [
    ['*.lnk', ['a.lnk', 'a.mkv.LNK', '.lnk', 'a\nb.lnk', 'a.lnk.lnk'], ['a.lnk.mkv', 'alnk', 'a.lnk\n']],
    ['sample', ['Sample'], ['samples', 'a sample']],
    ['a*a', ['aa', 'aba'], ['a']],
    ['a?c', ['abc', 'a😀c'], ['ac', 'abbc']],
    ['[a]+(b)\\*$', ['[a]+(b)\\x$'], ['ab', '[a]+(b)x$']],
    ['**é-1 *', ['É-1 '], ['e-1 ']],
  ] as const)
    assert.deepEqual([...matching, ...others].filter(nameMatcherOf(pattern)), matching, pattern)
})

test('finishes on a name for which a backtracking matcher needs exponential time', () => {
  assert.equal(nameMatcherOf(`${'*a'.repeat(100)}*b`)('a'.repeat(100_000)), false)
})
