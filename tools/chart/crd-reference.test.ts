// Tests the CRD reference renderer. crd.test.ts checks that the committed page is up to date.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderCrdReference } from './crd-reference.ts'

test('lists nested fields with their types, defaults, rules and escaped descriptions', () => {
  const range = { type: 'integer', minimum: 1, maximum: 5, default: 3 }
  const port = { ...range, description: 'Port, from 1 to 5. Defaults to 3.' }
  const spec = {
    required: ['name'],
    properties: {
      name: { type: 'string', description: 'Such as <name>-tls or `<a>`.' },
      udp: { type: 'object', description: 'UDP.', properties: { port } },
      http: { type: 'object', description: 'HTTP.', properties: { port } },
      storage: {
        type: 'object',
        description: 'Volume.',
        default: { count: 3 },
        properties: { count: { ...range, description: 'Count.' } },
        'x-kubernetes-validations': [{ message: 'must not shrink' }],
      },
    },
  }
  const status = {
    properties: {
      members: { type: 'array', items: { type: 'object', properties: { role: { enum: ['A'] } } } },
    },
  }
  const versions = [{ name: 'v1', schema: { openAPIV3Schema: { properties: { spec, status } } } }]
  const object = { spec: { group: 'example.org', names: { kind: 'Thing', shortNames: ['th'] }, versions } }
  const lines = renderCrdReference([{ file: 'thing.yaml', object }]).split('\n')
  for (const line of [
    '- `name` (string, required): Such as \\<name>-tls or `<a>`.',
    '- `udp.port`, `http.port` (integer, 1 to 5): Port. Defaults to 3.',
    '- `storage` (object): Volume.',
    '- `storage.count` (integer, 1 to 5, default `3`): Count.',
    '- must not shrink',
    '`members`.',
  ])
    assert.ok(lines.includes(line), line)
})
