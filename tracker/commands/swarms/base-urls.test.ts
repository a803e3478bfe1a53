// Tests parsing of the `--http` option.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UsageError } from '@skep/runtime/command.ts'
import { parseEndpoints } from './base-urls.ts'

test('accepts host names, IPv4 and IPv6 addresses with or without ports, and HTTPS URLs', () => {
  const cases = {
    '127.0.0.1': ['http://127.0.0.1:8168'],
    't.example:80': ['http://t.example'],
    '::1': ['http://[::1]:8168'],
    '[fd00::1]:9000, t0.example,t0.example:8168': ['http://[fd00::1]:9000', 'http://t0.example:8168'],
    'https://t.example': ['https://t.example'],
    'http://t.example:8178/': ['http://t.example:8178'],
  }
  for (const [text, urls] of Object.entries(cases)) assert.deepEqual(parseEndpoints(text, 8168), urls, text)
})

test('rejects malformed addresses', () => {
  for (const text of [
    '',
    'a b',
    't.example:99999',
    't.example/announce',
    'udp://t.example:6969',
    'u:p@t.example',
    't,',
  ])
    assert.throws(() => parseEndpoints(text, 8168), UsageError, text)
})
