// Tests presence and changes of passkeys on a real state machine: the lines of the feed, its cursors, and
// what survives snapshots, growth and backups.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runAtOnce } from '@skep/wire/steps.ts'
import type { FeedLine } from '../../shard/api/accounting.ts'
import { bootstrappedStore, MB, SMALL_LIMITS, TestSite } from '../../swarm/accounting/fixtures/site.ts'
import { backupOf, restoredTable } from '../../swarm/backup/fixtures/backup.ts'
import { revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import * as entries from '../../swarm/entries/entry.ts'
import { SwarmPeersReader } from '../../swarm/queries/peers-row.ts'
import { toWords } from '../../swarm/records/record.ts'
import { decodeShardEntry } from '../../swarm/slots/commands.ts'
import * as config from '../../swarm/slots/config.ts'
import { tableChecksum } from '../../swarm/snapshot/fixtures/snapshot.ts'
import { replaceSwarms } from '../../swarm/snapshot/replace.ts'
import { restoreChunksOf } from '../../swarm/snapshot/restore-chunks.ts'
import { SnapshotRestorer, takeSnapshot } from '../../swarm/snapshot/snapshot.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { readOwnTransfers } from './accounting.ts'
import { createClusterStateEditor } from './changes.ts'
import type { ImportRow } from './columns.ts'
import { listOwnSessions, readOwnLines } from './presence.ts'

const LIMITS = { ...SMALL_LIMITS, details: true }
const STARTED = { event: 'started' } as const

class Site extends TestSite {
  cursor = ''
  readonly editor = createClusterStateEditor(this.store, async (entry) => {
    this.applier.apply(entry)
    return 'committed'
  })

  constructor(store = bootstrappedStore(LIMITS)) {
    super(store)
    this.applier.apply(entries.settingsEntry({ presence: true, intervalSeconds: 10, intervalMaxSeconds: 10 }))
    this.read()
  }

  /** Returns the new lines. It reads one at a time, and checks that one large page has the same. */
  read(): FeedLine[] {
    const { transfers } = readOwnLines(this.store, this.cursor, 10_000)
    for (const line of transfers) {
      assert.deepEqual(readOwnLines(this.store, this.cursor, 1).transfers, [line])
      this.cursor = line.cursor
    }
    return [...transfers]
  }

  events(): string[] {
    return this.read().map(({ event, name }) => `${event ?? 'transfer'} ${name}`.trim())
  }

  sessions() {
    return listOwnSessions(this.store, '', 0, 1000).sessions.map(({ name, session }) => ({
      name,
      ...session,
    }))
  }

  async import(rows: Partial<ImportRow>[], isLast = true, importId = 0) {
    const batch = {
      importId,
      isLast,
      rows: rows.map((row) => ({ name: 'ada', passkey: '', line: 0, ...row })),
    }
    return { importId, reason: '', ...(await this.editor.credentials.importPasskeys(batch)) }
  }
}

test('a session has a line for each change, with its time and its transfer', () => {
  const site = new Site()
  const announces = [
    STARTED,
    STARTED,
    { address: '2001:db8::1' },
    { down: 4, left: 6 },
    { down: 10, left: 0 },
    { event: 'stopped', down: 10, up: 3 },
    { event: 'stopped', down: 10, up: 3 },
  ] as const
  for (const announce of announces) {
    site.unixSeconds++
    site.announce({ left: 10, ...announce })
  }
  assert.deepEqual(
    site
      .read()
      .map(({ time, event, session, downloadedBytes, uploadedBytes }) =>
        [time, event, session!.address, session!.leftBytes / MB, (downloadedBytes + uploadedBytes) / MB].join(
          ' ',
        ),
      ),
    [
      '1 started 8.0.0.1 10 0',
      '3 updated 2001:db8::1 10 0',
      '4 updated 8.0.0.1 6 4',
      '5 completed 8.0.0.1 0 6',
      '6 stopped 8.0.0.1 0 3',
    ],
  )
  assert.deepEqual(
    readOwnTransfers(site.store, '', 9).transfers.map(({ time, event }) => event ?? time),
    [4, 5, 6],
  )
})

test('a session expires when its passkey is revoked or its client falls silent', () => {
  const site = new Site()
  site.announce(STARTED, {}, { user: 'solo', port: 2 }, { user: null, port: 3 })
  site.applier.apply(revokeCredentialEntry({ kind: 'passkey', name: 'solo' }))
  site.advanceSeconds(60)
  assert.deepEqual(site.events(), ['started ada', 'started solo', 'expired solo', 'expired ada'])
  assert.deepEqual(site.sessions(), [])
})

test('10,000 presence lines evict no transfer and use no quota, and a late reader is told to resync', () => {
  const site = new Site()
  site.announce({}, STARTED, { up: 1 })
  for (let i = 0; i < 5000; i++) site.announce({ torrent: 2 }, STARTED, { event: 'stopped' })
  assert.deepEqual(site.events().slice(0, 3), ['resync', 'transfer ada', 'started ada'])
  const { number } = findCredentialByName(site.store, 'passkey', 'ada')!
  assert.equal(site.applier.tableWriter.accounting.feed.hasUsedShare(number), false)
})

test('cursors with and without presence work for both kinds of reader', () => {
  const site = new Site()
  site.announce({}, STARTED, { up: 1 }, { up: 3 })
  const [first, second] = readOwnTransfers(site.store, '', 9).transfers
  assert.deepEqual(readOwnTransfers(site.store, site.read()[1]!.cursor, 9).transfers, [second])
  site.cursor = first!.cursor
  assert.deepEqual(site.events(), ['resync', 'updated ada'])
})

test('the feed continues a listing, and a replica that is behind the cursor refuses to list', () => {
  const [site, behind] = [new Site(), new Site()]
  site.announce(STARTED)
  site.cursor = listOwnSessions(site.store, '', 0, 9).startCursor
  assert.throws(() => listOwnSessions(behind.store, site.cursor, 0, 9), /behind the cursor/)
  assert.deepEqual(readOwnLines(behind.store, site.cursor, 9).transfers, [])
  site.announce({ event: 'stopped' })
  assert.deepEqual(site.events(), ['stopped ada'])
})

test('what changed while presence was off is reported when it is on again', () => {
  const site = new Site()
  site.announce(STARTED)
  site.applier.apply(entries.settingsEntry({ presence: false }))
  site.announce({}, { event: 'stopped' }, { ...STARTED, user: 'solo', left: 0 })
  site.advanceSeconds(2)
  assert.deepEqual(site.events(), ['started ada'])
  assert.throws(() => site.sessions(), /presence is off/)
  site.applier.apply(entries.settingsEntry({ presence: true }))
  site.advanceSeconds(2)
  assert.deepEqual(site.events(), ['resync', 'started solo'])
  assert.partialDeepStrictEqual(site.sessions(), [{ name: 'solo', address: '8.0.0.1', leftBytes: 0 }])
})

test('each swarm of a registered hybrid torrent has its own session, under the v1 info_hash', () => {
  const site = new Site()
  site.applier.apply(entries.hybridPairsEntry(false, new Uint8Array(40).fill(1).fill(2, 20)))
  site.announce(STARTED, { torrent: 1 }, { torrent: 2 })
  site.announce({ torrent: 2 }, { left: 5 }, { event: 'stopped' })
  const lines = site.read()
  const [v1, v2, ...later] = lines.map(({ session }) => session!.id)
  assert.notEqual(v1, v2)
  assert.deepEqual([later, site.sessions().map(({ id }) => id)], [[v2, v2], [v1]])
  assert.ok(lines.every(({ infoHash }) => infoHash[0] === 1))
})

for (const presence of [true, false])
  test(`a restore with presence ${presence ? 'on' : 'off'} replaces the sessions and asks for a resync`, () => {
    const site = new Site()
    site.announce(STARTED)
    const [saved, chunks] = [site.sessions(), [...restoreChunksOf(site.store)]]
    site.announce({}, { address: '8.0.0.3', left: 0 }, { ...STARTED, torrent: 2 })
    site.read()
    site.applier.apply(entries.settingsEntry({ presence }))
    runAtOnce(replaceSwarms(site.applier.tableWriter, () => chunks))
    site.applier.apply(entries.settingsEntry({ presence: true }))
    site.advanceSeconds(2)
    assert.deepEqual(
      [site.sessions(), site.events()],
      [saved, presence ? ['resync'] : ['resync', 'started ada']],
    )
  })

test('lines and sessions survive a growth during a snapshot, and a loading replica lists nothing', () => {
  const [site, copy] = [0, 1].map(() => new Site(bootstrappedStore(LIMITS, 16))) as [Site, Site]
  site.unixSeconds = 7
  site.announce({}, STARTED, ...Array.from({ length: 700 }, (_, up) => ({ up })))
  const observe = (each: Site) => [readOwnLines(each.store, '', 1000), each.sessions()]
  const [before, checksum, snapshot] = [observe(site), tableChecksum(site.store), takeSnapshot(site.store)]
  site.applier.apply(entries.growthEntry({ memoryMiB: 16, atMs: 0 }))
  assert.deepEqual(observe(site), before)
  site.announce({ event: 'stopped', up: 900 })
  const restorer = new SnapshotRestorer(copy.store)
  const chunks = Array.from(snapshot.chunks(), (chunk) => chunk.slice())
  for (const [i, chunk] of chunks.entries()) {
    restorer.addChunk(chunk)
    if (i < chunks.length - 2) assert.throws(() => copy.sessions(), /try again/)
  }
  restorer.finish()
  assert.deepEqual([observe(copy), tableChecksum(copy.store)], [before, checksum])
})

test('the feed grows beyond the sessions, to an hour of 550 lines per second at 3 GiB', () => {
  const site = new Site(bootstrappedStore(tableLimitsForMemory(2 ** 31, true), 3072))
  site.announce({}, STARTED, { up: 1 })
  site.applier.apply(entries.growthEntry({ memoryMiB: 3072, atMs: 0 }))
  assert.ok(site.store.limits.feedLines > 550 * 3600)
  assert.deepEqual(site.events(), ['started ada', 'updated ada'])
})

test('a backup keeps the rules, the settings and the sessions', async () => {
  const site = new Site()
  await site.editor.changeSettings({ hideOwnPeers: true, allowClients: '-qB', denyClients: '-qB3' })
  await site.import([{ canDownload: false, maxPeers: 2 }])
  await site.editor.credentials.resetPasskey('ada')
  site.announce(STARTED, { left: 0 }, { user: 'solo', torrent: 2, address: '2001:db8::1' })
  const restored = new Site(await restoredTable(backupOf(site.store, true)))
  restored.announce({ ...STARTED, torrent: 3 })
  restored.advanceSeconds(2)
  assert.deepEqual([restored.store.settings, restored.sessions()], [site.store.settings, site.sessions()])
})

test('a peer list names the passkey, but not for an anonymous client that imitates its peer', () => {
  const site = new Site()
  site.announce(
    {},
    {},
    { user: null, port: 2, key: findCredentialByName(site.store, 'passkey', 'ada')!.number },
  )
  const reader = new SwarmPeersReader(site.store)
  reader.tryReadTorrent(0)
  assert.deepEqual(
    reader
      .peers()
      .map(({ passkeyName }) => passkeyName)
      .sort(),
    ['', 'ada'],
  )
})

test('a new peer limit applies to 50 peers that joined without one', async () => {
  const site = new Site()
  const clients = Array.from({ length: 50 }, (_, i) => ({ peerId: i, port: i + 1 }))
  site.announce(STARTED, ...clients)
  await site.import([{ maxPeers: 3 }])
  site.announce({ up: 1 }, ...clients)
  assert.deepEqual(site.totalsOf(), { down: 0, up: 50, peers: 50 })
  site.advanceSeconds(1)
  site.announce({ up: 1 }, ...clients)
  assert.deepEqual([site.totalsOf().peers, site.store.peerCount, site.sessions().length], [3, 3, 3])
})

test('an import changes 10,000 passkeys together or not at all', async () => {
  const site = new Site()
  const stageAll = async (fields: Partial<ImportRow>): Promise<number> => {
    let id = 0
    for (let batch = 0; batch < 5; batch++) {
      const names = Array.from({ length: 2000 }, (_, i) => `user-${batch}-${i}`)
      id = (
        await site.import(
          names.map((name) => ({ name, passkey: name, ...fields })),
          false,
          id,
        )
      ).importId
    }
    return id
  }
  const countBarred = () => site.editor.credentials.list('passkey').filter((each) => !each.canDownload).length
  await site.import([], true, await stageAll({ maxPeers: 2 }))
  const failed = await site.import(
    [{ name: 'user-0-0', maxPeers: 1 }],
    true,
    await stageAll({ canDownload: false }),
  )
  assert.match(failed.reason, /also on an earlier line/)
  const id = await stageAll({ canDownload: false })
  assert.equal(countBarred(), 0)
  await site.editor.credentials.revoke('passkey', 'user-0-0')
  await site.import([], true, id)
  // No staged update remains, but the revoked passkey has left a record.
  assert.deepEqual([countBarred(), site.store.credentials.state.count], [9999, 10_002])
  assert.equal(findCredentialByName(site.store, 'passkey', 'user-0-1')!.maxPeers, 2)
})

test('an import of one call blocks no other, wherever its leader fails', async () => {
  for (let failsAfter = 1; failsAfter <= 3; failsAfter++) {
    const site = new Site()
    let applied = 0
    const failing = createClusterStateEditor(site.store, async (entry) => {
      if (applied++ < failsAfter) site.applier.apply(entry)
      return applied < failsAfter ? 'committed' : 'unknown'
    })
    const rows = [{ name: 'bob', passkey: 'bobbobbob', line: 0 }]
    await failing.credentials.importPasskeys({ importId: 0, isLast: true, rows })
    assert.equal((await site.import(rows)).reason, '')
    assert.notEqual(findCredentialByName(site.store, 'passkey', 'bob'), null)
  }
})

test('a leader that refuses a change blames its disk only if that is full', async () => {
  for (const isFull of [false, true]) {
    const editor = createClusterStateEditor(bootstrappedStore(), async () => 'refused', {
      isDiskFull: () => isFull,
    })
    assert.match(
      JSON.stringify(await editor.changeSettings({ hideOwnPeers: false })),
      isFull ? /disk is full/ : /leader is changing/,
    )
  }
})

test('an import replaces only an imported passkey, on request, and with one that no user has', async () => {
  const site = new Site()
  await site.import(['bob', 'eve'].map((name) => ({ name, passkey: name.repeat(3) })))
  const reset = { name: 'bob', passkey: 'new-passkey', replace: true }
  for (const [row, reason] of [
    [{ ...reset, replace: false }, /replace option/],
    [{ ...reset, name: 'ada' }, /which Skep issued/],
    [{ ...reset, passkey: 'eveeveeve' }, /another name/],
    [{ name: 'unknown', maxPeers: 1 }, /needs a passkey/],
    [{ maxPeers: 1001 }, /invalid peer limit/],
  ] as const)
    assert.match((await site.import([row])).reason, reason)
  const { importId } = await site.import([reset], false)
  assert.match((await site.import([{ ...reset, name: 'new' }], true, importId)).reason, /earlier line/)
})

test('another shard gets the client lists and the rules of passkeys', async () => {
  const [first, other] = [new Site(), new Site()]
  other.announce(STARTED)
  await first.editor.changeSettings({ denyClients: '-XX', allowOrigins: 'https://a.example' })
  await first.import([{ canDownload: false }])
  const table = other.applier.tableWriter
  for (const entry of config.configEntriesFor(first.store, config.configReportOf(table.store), 1))
    config.applyConfigCommand(table.store, ...(decodeShardEntry(toWords(entry)) as [never, Int32Array]))
  other.advanceSeconds(1)
  assert.deepEqual([other.store.peerCount, other.store.settings.denyClients], [0, '-XX'])
  assert.equal(other.store.settings.allowOrigins, 'https://a.example')
})
