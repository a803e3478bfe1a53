// Fuzz target for backup files. A changed file must be rejected. A file with changed records and a matching
// checksum must either be rejected, or give a table whose own backup is valid.

import assert from 'node:assert/strict'
import type { Random } from '@skep/testing/sim/random.ts'
import { BackupDamaged, encodeBackup, openBackup } from '@skep/tracker/replica-thread/backup-file.ts'
import { TestSite } from '@skep/tracker/swarm/accounting/fixtures/site.ts'
import {
  type Backup,
  backupOf,
  mergedBackupOf,
  streamOf,
} from '@skep/tracker/swarm/backup/fixtures/backup.ts'
import { emptyClusterFor, importBackup } from '@skep/tracker/swarm/backup/import.ts'
import { RECORD_KINDS } from '@skep/tracker/swarm/backup/records.ts'
import { accessListChangeEntry, hybridPairsEntry } from '@skep/tracker/swarm/entries/entry.ts'
import { DENY_LIST } from '@skep/tracker/swarm/table/access.ts'
import { changeDeniedNetworks, DeniedNetworks } from '@skep/tracker/swarm/table/networks.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_FILE_BYTES = 16_000
/** Allocating tables is slow, so only one in this many cases has a matching checksum. */
const RESTORED_ONE_IN = 64
const ODD_WORDS = [0, 1, 2, 3, -1, 0x10001, 2 ** 31 - 1]
const ODD_VALUES = [null, -1, 0, 1.5, 1e300, '', true, [], [null], {}]

function validBackup(): Backup {
  const site = new TestSite()
  site.applier.apply(hybridPairsEntry(false, new Uint8Array(40).fill(9)))
  site.applier.apply(accessListChangeEntry(DENY_LIST, 'replace', 1, new Uint8Array(20).fill(8)))
  changeDeniedNetworks(site.store, 'add', 0, new Uint8Array(20).fill(1))
  for (let torrent = 1; torrent < 4; torrent++)
    site.announce({ torrent, event: 'started' }, {}, { address: '2001:db8::1' }, { user: 'solo', port: 1 })
  return backupOf(site.store, true)
}

async function fileOf({ header, chunks }: Backup): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(encodeBackup(header, chunks)))
}

/** Returns null if the file is rejected. */
async function parse(file: Uint8Array): Promise<Backup | null> {
  try {
    const { header, chunks } = await openBackup(streamOf([file]))
    return { header, chunks: await Array.fromAsync(chunks) }
  } catch (error) {
    if (error instanceof BackupDamaged) return null
    throw error
  }
}

function withChangedRecords(random: Random, good: Backup): Backup {
  const chunks = good.chunks.map(({ kind, words }) => ({ kind, words: words.slice() }))
  for (let n = 1 + random.below(4); n > 0; n--) {
    const chunk = random.pick(chunks)
    const choice = random.below(10)
    if (choice === 0) chunk.kind = random.pick(RECORD_KINDS)
    else if (choice === 1) chunks.splice(random.below(chunks.length), random.below(2), chunk)
    else chunk.words[random.below(chunk.words.length)] = random.pick([...ODD_WORDS, random.nextUint32()])
  }
  const field = random.chance(0.2) ? { [random.pick(Object.keys(good.header))]: random.pick(ODD_VALUES) } : {}
  return { header: { ...good.header, ...field }, chunks }
}

export function backupFileTarget(): FuzzTarget {
  const good = validBackup()
  const encoded = fileOf(good)
  return defineTarget('backup files', async (random, keep) => {
    if (random.below(RESTORED_ONE_IN) > 0) {
      const file = Buffer.from(mutateBytes(random, await encoded, MAX_FILE_BYTES))
      keep(file)
      return assert.equal((await parse(file)) !== null, file.equals(await encoded))
    }
    const file = await fileOf(withChangedRecords(random, good))
    keep(file)
    const parsed = await parse(file)
    if (parsed === null) return
    const { header, chunks } = random.chance(0.2) ? await mergedBackupOf(parsed, good) : parsed
    const { table } = emptyClusterFor(header, good.header.memoryBytes, new Int32Array(10))
    if ((await importBackup(table, header, streamOf(chunks))) === null) return
    new DeniedNetworks(table.store)
    const site = new TestSite(table.store)
    site.announce({ user: null })
    site.advanceSeconds(4)
    assert.notEqual(await parse(await fileOf(backupOf(table.store, true))), null)
  })
}
