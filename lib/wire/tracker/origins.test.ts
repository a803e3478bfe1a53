// Tests the entries of the allow list of origins.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isValidOriginEntry, matchesOrigin } from './origins.ts'

test('accepts only entries that an origin can match', () => {
  const valid = ['https://a.org', 'https://*.a.org:8443', 'http://[::1]:443', 'capacitor://localhost']
  const invalid = [
    'a.org',
    'https://a.org/',
    'https://A.org',
    'https://a.org:443',
    'https://*a.org',
    'null',
    '',
  ]
  assert.deepEqual([...valid, ...invalid].filter(isValidOriginEntry), valid)
})

test('compares the scheme, the host and the port, and a wildcard matches only subdomains', () => {
  const subdomains = ['https://x.a.org', 'https://y.x.a.org']
  const others = ['http://x.a.org', 'https://xa.org', 'https://x.a.org:1', 'https://x.a.org.evil.org', 'null']
  const matching = (entry: string) =>
    ['https://a.org', ...subdomains, ...others].filter((origin) => matchesOrigin(entry, origin))
  assert.deepEqual(matching('https://a.org'), ['https://a.org'])
  assert.deepEqual(matching('https://*.a.org'), subdomains)
})
