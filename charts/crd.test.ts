// Tests that the CRDs match the operator's types and defaults. kube/crd.kube.ts tests them against a real API
// server.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { withDefaults } from '../operator/model/defaults.ts'
import { definitions, type Schema } from './crd.ts'
import { differing, plainFiles, ROOT } from './generate.ts'
import { fieldsOf, readTypes } from './types-parser.ts'

const types = readFileSync(join(ROOT, 'operator/model/types.ts'), 'utf8')
const crds = definitions(types)
const schemaOf = (index: number): Schema =>
  (crds[index]!.object.spec as { versions: { schema: { openAPIV3Schema: Schema } }[] }).versions[0]!.schema
    .openAPIV3Schema

test('generated files are up to date (run `npm run generate -- manifests` to update them)', () => {
  assert.deepEqual(differing(plainFiles()), [])
})

test('the CRD has exactly the fields of types.ts, and generation fails for stale rules or missing descriptions', () => {
  const properties = schemaOf(0).properties as Record<string, Schema>
  const fields = fieldsOf(readTypes(types), 'TrackerClusterSpec').map((f) => f.name)
  assert.deepEqual(Object.keys(properties.spec!.properties as Schema), fields)
  const extended = types.replace(
    'export type TrackerClusterSpec = {',
    '$&\n  /** New. */\n  readonly fresh?: number',
  )
  const spec = (clusterSchemaFrom(extended).properties as Record<string, Schema>).spec!
  assert.deepEqual((spec.properties as Schema).fresh, {
    description: 'New.',
    type: 'integer',
    format: 'int32',
  })
  assert.throws(() => definitions(types.replace('readonly hibernated?', 'readonly asleep?')), /hibernated/)
  assert.throws(
    () => definitions(types.replace('export type TrackerClusterSpec = {', '$&\n  readonly mute?: number')),
    /missing description for TrackerCluster.spec.mute/,
  )
})

const clusterSchemaFrom = (text: string): Schema =>
  (definitions(text)[0]!.object.spec as { versions: { schema: { openAPIV3Schema: Schema } }[] }).versions[0]!
    .schema.openAPIV3Schema

test('unsupported type syntax is rejected with its line number', () => {
  assert.throws(() => readTypes('\nexport type A = {\n  readonly x: keyof B\n}'), /types.ts:3/)
})

test('CRD defaults match the defaults that the operator applies', () => {
  const mismatches: string[] = []
  const compare = (path: string, schema: Schema, defaulted: unknown): void => {
    const properties = schema.properties as Record<string, Schema> | undefined
    for (const [name, field] of Object.entries(properties ?? {})) {
      const value = (defaulted as Record<string, unknown> | null | undefined)?.[name]
      const crdDefault = field.default
      if (field.properties !== undefined) compare(`${path}.${name}`, field, value)
      else if (crdDefault !== undefined && crdDefault !== value)
        mismatches.push(`${path}.${name}: ${JSON.stringify(crdDefault)}, settled ${JSON.stringify(value)}`)
      else if (crdDefault === undefined && ['number', 'boolean'].includes(typeof value))
        mismatches.push(`${path}.${name}: no default, settled ${JSON.stringify(value)}`)
    }
  }
  const properties = schemaOf(0).properties as Record<string, Schema>
  compare('spec', properties.spec!, withDefaults({ autoscaling: {} }, '1.0.0'))
  assert.deepEqual(mismatches, [])
})
