// Tests announces that arrive between the steps of a restore, at each possible place.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedStore, type TestAnnounce, TestSite } from '../accounting/fixtures/site.ts'
import { backupOf, restoreChunksOfBackup } from '../backup/fixtures/backup.ts'
import { revokeCredentialEntry } from '../credentials/credential-entry.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { replaceSwarms } from './replace.ts'

const [LARGE_SWARM, LATER_SWARM] = [1, 2]
const OTHER_PEERS = 20_000
/** The backup has these after the other peers of the large swarm. */
const SEEDER = { user: null, peerId: 2, address: '223.255.255.253', event: 'completed', left: 0 } as const
const PASSKEY_CLIENTS = [LARGE_SWARM, LATER_SWARM].map((torrent) => ({ torrent, address: '223.255.255.254' }))
/** Members of different releases must pause alike, so another number needs a new cluster version. */
const PAUSES = 5

function newSite(): TestSite {
  return new TestSite(bootstrappedStore(tableLimitsForMemory(24 << 20, true)))
}

const source = newSite()
for (let i = 1; i <= OTHER_PEERS; i++)
  source.announce({ user: null, torrent: LARGE_SWARM, peerId: -i, address: `8.0.${i >> 8}.${i & 255}` })
source.announce({}, SEEDER, ...PASSKEY_CLIENTS)
const chunks = restoreChunksOfBackup(backupOf(source.store))

/** For each pause of the restore, yields a site that has restored the backup and got the announces then. */
function* restoredSites(...announces: TestAnnounce[]): Generator<TestSite> {
  for (let pause = 0; pause < PAUSES; pause++) {
    const site = newSite()
    let pauses = 0
    for (const _ of replaceSwarms(site.applier.tableWriter, () => chunks))
      if (pauses++ === pause) site.announce({}, ...announces)
    assert.equal(pauses, PAUSES)
    yield site
  }
}

test('a revocation removes the restored peers of clients that stop during the restore', () => {
  for (const site of restoredSites(
    ...PASSKEY_CLIENTS.map((each) => ({ ...each, event: 'stopped' as const })),
  )) {
    site.applier.apply(revokeCredentialEntry({ kind: 'passkey', name: 'ada' }))
    site.advanceSeconds(5)
    assert.equal(site.store.peerCount, OTHER_PEERS + 1)
  }
})

for (const [name, announce] of [
  ['starts again as a leecher', { ...SEEDER, event: 'started', left: 5 }],
  ['repeats its completion', SEEDER],
] as const)
  test(`a large swarm gains no completion from a seeder that ${name} during the restore`, () => {
    for (const { store } of restoredSites(announce))
      assert.deepEqual([store.downloadCountOf(0), store.peerCount], [1, source.store.peerCount])
  })
