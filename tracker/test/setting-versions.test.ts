// Tests that a new setting moves no stored byte, and takes effect only with its cluster version.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { SETTING_NAMES, SETTINGS, settingOf } from '@skep/wire/tracker/settings.ts'
import { createClusterStateEditor } from '../admin/control/changes.ts'
import { acceptNextClusterVersion, NEXT_CLUSTER_VERSION } from '../sim/next-version.ts'
import { clusterVersionEntry, settingsEntry } from '../swarm/entries/entry.ts'
import { bootstrappedTable } from '../swarm/fixtures/bootstrap.ts'
import { CONFIGURATION, CONTROL } from '../swarm/records/control.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { tableLimitsForMemory } from '../swarm/table/layout.ts'
import { DEFAULT_SETTINGS, settingsOfVersion } from '../swarm/table/settings.ts'

const LIMITS = tableLimitsForMemory(16 << 20, true)

/** The settings of cluster version 10 in their order, each with a value other than its default. */
const SETTINGS_OF_VERSION_10 = {
  intervalSeconds: 11,
  intervalMaxSeconds: 12,
  numwantDefault: 13,
  numwantMax: 14,
  allowPrivate: 'off',
  publish: 'token',
  passkeys: 'required',
  presence: true,
  hideOwnPeers: true,
  allowClients: '-qB',
  denyClients: '-TR',
  allowOrigins: 'https://example.org',
} as const

acceptNextClusterVersion()

/** Declares `hideOwnPeers` as a setting of the next cluster version, until the test ends. */
function declareInNextVersion(t: TestContext): void {
  t.mock.property(SETTINGS.hideOwnPeers, 'clusterVersion', NEXT_CLUSTER_VERSION)
}

test('the settings of version 10 keep their words in the control block, and their JSON', () => {
  const { store, apply } = bootstrappedTable(LIMITS)
  apply.apply(settingsEntry(SETTINGS_OF_VERSION_10))
  const { intervalSeconds: first, clientListsChecksum: end } = CONTROL.offsets
  assert.deepEqual(
    [...store.controlWords.subarray(first, end)],
    [11, 12, 13, 14, 0x03020102, ...Array(16).fill(0)],
  )
  assert.equal(CONFIGURATION.offsets.intervalSeconds, 0)
  assert.equal(JSON.stringify(settingsOfVersion(10, store.settings)), JSON.stringify(SETTINGS_OF_VERSION_10))
  assert.deepEqual(
    Object.keys(DEFAULT_SETTINGS).filter((name) => name in SETTINGS_OF_VERSION_10),
    Object.keys(SETTINGS_OF_VERSION_10).slice(0, 7),
  )
})

test('each later setting has a new and supported cluster version, and is its default in older snapshots', () => {
  let lowest = 11
  for (const name of SETTING_NAMES.filter((each) => !(each in SETTINGS_OF_VERSION_10))) {
    const { clusterVersion = 0 } = settingOf(name)
    assert.ok(
      clusterVersion >= lowest,
      `${name} needs a clusterVersion that no release has, at least ${lowest}`,
    )
    assert.ok(
      clusterVersion <= MAX_CLUSTER_VERSION,
      `raise MAX_CLUSTER_VERSION to ${clusterVersion} for ${name}`,
    )
    assert.equal(
      Reflect.get(CONTROL.create(), name),
      settingOf(name).default,
      `${name} must be no list, and have the default that the zeros of older snapshots give`,
    )
    lowest = clusterVersion
  }
})

test('below its version, an entry changes the table as if it lacked the setting', (t) => {
  declareInNextVersion(t)
  const [newer, older] = [bootstrappedTable(LIMITS), bootstrappedTable(LIMITS)]
  const entry = settingsEntry({ hideOwnPeers: true, numwantMax: 99 })
  newer.apply.apply(entry)
  older.apply.apply(settingsEntry({ numwantMax: 99 }))
  assert.equal(newer.store.control.numwantMax, 99)
  assert.deepEqual(newer.store.controlWords, older.store.controlWords)
  newer.apply.apply(clusterVersionEntry(NEXT_CLUSTER_VERSION))
  assert.equal(newer.store.control.hideOwnPeers, false)
  newer.apply.apply(entry)
  assert.equal(newer.store.control.hideOwnPeers, true)
})

test('a bootstrap record sets only the settings of its version', (t) => {
  declareInNextVersion(t)
  const settings = { ...DEFAULT_SETTINGS, hideOwnPeers: true }
  const settingsAt = (clusterVersion: number) =>
    bootstrappedTable(LIMITS, { settings, clusterVersion }).store.settings
  assert.deepEqual(settingsAt(MAX_CLUSTER_VERSION), DEFAULT_SETTINGS)
  assert.deepEqual(settingsAt(NEXT_CLUSTER_VERSION), settings)
})

test('below its version, the control API rejects a change with the setting, unless it is the default', async (t) => {
  declareInNextVersion(t)
  const { store, apply } = bootstrappedTable(LIMITS)
  const { changeSettings } = createClusterStateEditor(store, async (entry) => {
    apply.apply(entry)
    return 'committed'
  })
  for (const isDryRun of [true, false])
    assert.match(
      JSON.stringify(await changeSettings({ hideOwnPeers: true, numwantMax: 99 }, isDryRun)),
      new RegExp(
        `"invalid".*hideOwnPeers needs cluster version ${NEXT_CLUSTER_VERSION}, .*upgrade all replicas`,
      ),
    )
  assert.deepEqual(store.settings, DEFAULT_SETTINGS)
  assert.deepEqual(await changeSettings({ hideOwnPeers: false, numwantMax: 99 }), { kind: 'done' })
  apply.apply(clusterVersionEntry(NEXT_CLUSTER_VERSION))
  assert.deepEqual(await changeSettings({ hideOwnPeers: true }), { kind: 'done' })
  assert.deepEqual(store.settings, { ...DEFAULT_SETTINGS, hideOwnPeers: true, numwantMax: 99 })
})

test('entries and backups omit a later choice while it is the default, as older releases do', (t) => {
  Object.assign(SETTINGS.publish, { clusterVersion: NEXT_CLUSTER_VERSION })
  t.after(() => Reflect.deleteProperty(SETTINGS.publish, 'clusterVersion'))
  const { store, apply } = bootstrappedTable(LIMITS, { clusterVersion: NEXT_CLUSTER_VERSION })
  assert.equal(store.settings.publish, undefined)
  apply.apply(settingsEntry({ publish: 'token' }))
  assert.equal(store.settings.publish, 'token')
})
