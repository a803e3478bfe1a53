// Tests the CRD reference renderer. crd.test.ts checks that the committed page is up to date.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderCrdReference } from './crd-reference.ts'

test('lists nested fields with their types, defaults, rules and escaped descriptions', () => {
  const spec = {
    required: ['name'],
    properties: {
      name: { type: 'string', description: 'Such as <name>-tls or `<a>`, x|y.' },
      storage: {
        type: 'object',
        default: { count: 3 },
        properties: { count: { type: 'integer', minimum: 1, maximum: 5, default: 3 } },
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
    '| `name` | string | required | Such as \\<name>-tls or `<a>`, x\\|y. |',
    '| `storage` | object |  |  |',
    '| `storage.count` | integer, 1 to 5 | `3` |  |',
    '- must not shrink',
    '| `members` | array of object |  |',
    '| `members[].role` | `A` |  |',
  ])
    assert.ok(lines.includes(line), line)
})
