// Tests that cluster.proto has the settings of the table, and that each value survives its conversion.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create, type DescField, fromBinary, ScalarType, toBinary } from '@bufbuild/protobuf'
import { FeatureSet_FieldPresence } from '@bufbuild/protobuf/wkt'
import { ChangeSettingsRequestSchema, SettingsSchema } from '../proto/gen/skep/cluster/v1/cluster_pb.js'
import { fromSettingsMessage, toSettingsMessage } from './setting-messages.ts'
import { SETTING_NAMES, type SettingName, settingOf } from './settings.ts'

const PROTO_TYPE_BY_KIND = { count: 'uint32', seconds: 'uint32', switch: 'bool', list: 'string' }

function expectedDeclarationOf(name: SettingName): string {
  const setting = settingOf(name)
  const type =
    setting.kind === 'choice'
      ? enumOf(
          ['unspecified', ...setting.choices].map(
            (choice, i) => `${choice.toUpperCase().replaceAll('-', '_')} = ${i}`,
          ),
        )
      : PROTO_TYPE_BY_KIND[setting.kind]
  return `${type} ${(setting.apiField ?? name).replaceAll(/[A-Z]/g, '_$&').toLowerCase()}`
}

function declarationOf({ name, presence, scalar, enum: choices }: DescField): string {
  const type = choices
    ? enumOf(choices.values.map(({ localName, number }) => `${localName} = ${number}`))
    : ScalarType[scalar!].toLowerCase()
  return `${presence === FeatureSet_FieldPresence.EXPLICIT ? 'optional ' : ''}${type} ${name}`
}

function enumOf(values: readonly string[]): string {
  return `<an enum of ${values.join(', ')}>`
}

test('the messages of cluster.proto have exactly the settings of the table', () => {
  const problems = [SettingsSchema, ChangeSettingsRequestSchema].flatMap((message) => {
    const fields = message.fields.filter(({ name }) => name !== 'dry_run')
    const label = message === SettingsSchema ? '' : 'optional '
    const expected = new Set(SETTING_NAMES.map((name) => label + expectedDeclarationOf(name)))
    const actual = new Set(fields.map(declarationOf))
    const next = Math.max(...fields.map(({ number }) => number)) + 1
    return [
      ...[...expected.difference(actual)].map((line, i) => `add to ${message.name}: ${line} = ${next + i};`),
      ...[...actual.difference(expected)].map((line) => `not in the table, but in ${message.name}: ${line}`),
    ]
  })
  assert.ok(problems.length === 0, [...problems, 'then run npm run generate -- proto'].join('\n'))
})

test('a request carries each value of a setting, and no other setting', () => {
  for (const name of SETTING_NAMES) {
    const setting = settingOf(name)
    const values =
      'choices' in setting
        ? setting.choices
        : 'max' in setting
          ? [setting.min, setting.max]
          : [setting.default, setting.kind === 'switch' || 'text']
    for (const value of values) {
      const request = create(ChangeSettingsRequestSchema, toSettingsMessage({ [name]: value }))
      const received = fromBinary(ChangeSettingsRequestSchema, toBinary(ChangeSettingsRequestSchema, request))
      assert.deepEqual(fromSettingsMessage(received), { [name]: value })
    }
  }
})
