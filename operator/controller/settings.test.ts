// Tests that cluster-wide settings are updated when they differ from the spec, and left alone when the spec
// omits them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Code, ConnectError } from '@connectrpc/connect'
import type { SettingValues } from '@skep/wire/tracker/settings.ts'
import type { AccessListClient, ObservedAccessList } from './access-lists.ts'
import { createDemoCluster, createRunningDemoPods, createTestContext } from './fixtures/context.ts'
import { syncSettings } from './settings.ts'

function fakeLeaderSettingsClient() {
  const settings: Partial<SettingValues> = { allowPrivate: 'auto', passkeys: 'optional' }
  const requests: string[] = []
  let networks: ObservedAccessList = { isEnabled: true, revision: 7, hexEntries: ['00'.repeat(20)] }
  const lists: Pick<AccessListClient, 'getSettings' | 'setSettings' | 'readList' | 'replaceList'> = {
    getSettings: async () => settings,
    async setSettings(at, desired) {
      requests.push(`${at.podName} ${JSON.stringify(desired)}`)
      Object.assign(settings, desired)
    },
    readList: async () => networks,
    async replaceList(_at, list, hexEntries, revision) {
      assert.deepEqual([list, revision], ['Networks', networks.revision])
      requests.push(`${list} ${hexEntries.join(' ')}`)
      networks = { isEnabled: true, revision: revision + 1, hexEntries }
      return revision + 1
    },
  }
  return { lists, requests }
}

test('the passkey mode and denied networks are set from the spec, and not written again while they match', async () => {
  const w = createTestContext()
  const { lists, requests } = fakeLeaderSettingsClient()
  createDemoCluster(
    w,
    { passkeys: 'required', denyNetworks: ['2001:db8::/32', '192.0.2.0/24', '192.0.2.0/24'] },
    { leader: 'demo-1', term: 3 },
  )
  createRunningDemoPods(w, 2)
  await syncSettings(w, lists, 'ns', 'demo')
  assert.equal(requests[0], 'demo-1 {"passkeys":"required"}')
  assert.match(requests[1]!, /^Networks 0000002020010db8[0]{24} 00000078[0]{20}ffffc0000200$/)
  assert.ok(w.writeAndEventLog.some((line) => line.includes('updated the deny list: 2 networks')))
  w.currentTimeMs += 120_000
  await syncSettings(w, lists, 'ns', 'demo')
  assert.equal(requests.length, 2)
})

test('a setting that the cluster rejects becomes a warning, and the others are applied', async () => {
  const w = createTestContext()
  const { lists, requests } = fakeLeaderSettingsClient()
  const setSettings: typeof lists.setSettings = (at, desired) =>
    desired.presence
      ? Promise.reject(new ConnectError('too old', Code.InvalidArgument))
      : lists.setSettings(at, desired)
  createDemoCluster(
    w,
    { presence: true, allowClients: ['-qB', '-TR'], allowOrigins: ['https://a.example'] },
    { leader: 'demo-0', term: 3 },
  )
  createRunningDemoPods(w, 1)
  await syncSettings(w, { ...lists, setSettings }, 'ns', 'demo')
  assert.deepEqual(requests, [
    'demo-0 {"allowClients":"-qB,-TR"}',
    'demo-0 {"allowOrigins":"https://a.example"}',
  ])
  assert.ok(w.writeAndEventLog.some((line) => line.includes('too old')))
})

test('settings that the spec omits keep their manually set values', async () => {
  const w = createTestContext()
  const { lists, requests } = fakeLeaderSettingsClient()
  createDemoCluster(w, {}, { leader: 'demo-0', term: 3 })
  createRunningDemoPods(w, 1)
  await syncSettings(w, lists, 'ns', 'demo')
  assert.deepEqual(requests, [])
})
