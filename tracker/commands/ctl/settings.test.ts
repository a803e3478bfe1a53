// Tests `skep ctl settings` against a replica of an older release, which lacks a setting.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create } from '@bufbuild/protobuf'
import { SettingsSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { toSettingsMessage } from '@skep/wire/tracker/setting-messages.ts'
import { SETTING_OPTIONS } from '../../config/settings.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { SETTINGS_COMMANDS } from './settings.ts'

// The choice `publish` stands in for a setting of the next release.
Object.assign(SETTING_OPTIONS.publish, { clusterVersion: MAX_CLUSTER_VERSION + 1 })
const { publish: _, ...olderSettings } = DEFAULT_SETTINGS

/** Returns what the command prints, followed by its error. */
async function run(...args: string[]): Promise<string> {
  const respond = async () => ({ settings: create(SettingsSchema, toSettingsMessage(olderSettings)) })
  let output = ''
  const context = {
    client: { getSettings: respond, changeSettings: respond },
    printResult: (_: unknown, text: string) => (output += text),
  }
  try {
    await SETTINGS_COMMANDS[0]!.run(context as never, ...args)
  } catch (error) {
    output += `\n${error}`
  }
  return output
}

test('a choice that the replica lacks is shown as its default, and can be set to that', async () => {
  assert.match(await run('get'), /^publish +anyone$/m)
  assert.equal(await run('set', 'publish=anyone'), await run('get'))
})

test('another value of it fails, after showing the other settings, which the leader has changed', async () => {
  assert.match(
    await run('set', 'publish=token', 'interval=30m'),
    /^interval +30m\n.*publish was not changed/s,
  )
})
