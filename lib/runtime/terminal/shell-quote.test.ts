// Tests shell quoting of printed commands.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { quoteShellWord, quoteShellWords, skepCommand } from './shell-quote.ts'

const WORDS_TO_QUOTE = [
  'plain',
  '--data-dir=/var/lib/skep',
  'with blanks',
  "it's",
  '"both" \'sorts\'',
  '',
  '$HOME',
  '`id`',
  'a\\b',
  '*',
  '~',
  '[::1]:5560',
  '!x',
  'a;b|c&d',
  '<in>',
  '#no',
  'ümlaut',
  '\t',
]

test('a shell parses the quoted words back unchanged, including spaces and quotes', {
  skip: process.platform === 'win32' && 'posix: needs a POSIX shell',
}, () => {
  const script = `for w in ${quoteShellWords(WORDS_TO_QUOTE)}; do printf '%s\\0' "$w"; done`
  const { stdout } = spawnSync('sh', ['-c', script], { encoding: 'utf8' })
  assert.deepEqual(stdout.split('\0').slice(0, -1), WORDS_TO_QUOTE)
})

test('leaves safe words unquoted', () => {
  assert.equal(quoteShellWord('--join=10.0.0.1:5560,r1.example:5560'), '--join=10.0.0.1:5560,r1.example:5560')
})

test('uses `npx skep` under npm and `skep` otherwise', () => {
  assert.equal(skepCommand({ npm_command: 'run-script' }), 'npx skep')
  assert.equal(skepCommand({}), 'skep')
})
