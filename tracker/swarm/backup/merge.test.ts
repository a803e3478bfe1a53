// Tests the merge of backups. restore-checks.slow.test.ts covers real shards.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MB, TestSite } from '../accounting/fixtures/site.ts'
import { findCredentialByName, readSigningKeys } from '../credentials/credentials.ts'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { importChunk } from '../slots/slot-data.ts'
import { RestoreChunkValidator } from '../snapshot/restore-chunks.ts'
import * as layout from '../table/layout.ts'
import { type Backup, backupOf, bytesOfBackup, mergedBackupOf, restoredTable } from './fixtures/backup.ts'

/** Returns the backup of a table for 1,024 torrents. Each of its torrents has a peer at each address. */
function backupWith(firstTorrent: number, count: number, addresses: number[], downloads: number): Backup {
  const { store, apply } = bootstrappedTable({ ...layout.tableLimitsForMemory(0, false), pages4: 1024 })
  for (let i = firstTorrent; i < firstTorrent + count; i++)
    for (const address of addresses) {
      const record = Int32Array.of(0, i, 0, 0, 0, 0, downloads, 0, 1, 0, 0, 0, address, 6881 << 16, 0)
      assert.ok(importChunk(apply.tableWriter, 'swarms', record))
    }
  return backupOf(store)
}

function assertValidSwarms({ chunks }: Backup): void {
  const validator = new RestoreChunkValidator()
  for (const { kind, words } of chunks) if (kind === 'swarms') assert.equal(validator.validate(words), null)
}

test('the capacity of a merged backup grows to hold all shards', async () => {
  const backup = await mergedBackupOf(...[0, 900, 1800].map((first) => backupWith(first, 900, [1], 0)))
  assertValidSwarms(backup)
  const merged = await restoredTable(backup)
  assert.deepEqual([merged.torrentCount, merged.peerCount, merged.limits.torrents], [2700, 2700, 4096])
})

test('a torrent in two backups keeps the peers of both and the higher download count', async () => {
  const merged = await restoredTable(await mergedBackupOf(backupWith(0, 1, [1], 7), backupWith(0, 1, [2], 3)))
  const downloads = merged.downloadCountOf(0)
  assert.deepEqual(
    [merged.torrentCount, merged.peerCount, downloads, merged.limits.torrents],
    [1, 2, 7, 1024],
  )
})

test('swarms that span chunks are merged with each peer once, also next to an empty backup', async () => {
  const range = (from: number, length: number) => Array.from({ length }, (_, i) => from + i)
  const backup = await mergedBackupOf(
    backupWith(0, 2, range(1, 12_000), 0),
    backupWith(0, 0, [], 0),
    backupWith(1, 2, range(6001, 12_000), 0),
  )
  assertValidSwarms(backup)
  const merged = await restoredTable(backup, { memoryBytes: 16 << 20 })
  assert.deepEqual([merged.torrentCount, merged.peerCount], [3, 12_000 + 18_000 + 12_000])
})

test('a merged backup adds up the totals, and has only the credentials of the first', async () => {
  const [first, second] = [new TestSite(), new TestSite()]
  first.announce({ torrent: 1 }, { event: 'started' }, { down: 3 })
  second.announce({ torrent: 2 }, { event: 'started' }, { down: 4 })
  const backup = await mergedBackupOf(backupOf(first.store), backupOf(second.store, true))
  assert.equal(bytesOfBackup(backup).includes(Buffer.from(readSigningKeys(second.store).signingKey!)), false)
  const { downloadedBytes, peers } = findCredentialByName(await restoredTable(backup), 'passkey', 'ada')!
  assert.deepEqual([downloadedBytes, peers], [7 * MB, 2])
})
