// Tests passkey imports in the state machine: the hash, credential numbers beyond the first 65,536 slots,
// discarding, snapshots and backups.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { importPasskeyBatch } from '../../admin/control/passkey-import.ts'
import { exportBackup } from '../backup/export.ts'
import { backupOf, restoredTable } from '../backup/fixtures/backup.ts'
import { batchEntry, bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { TableWriter } from '../peers/table-writer.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import {
  MAX_CLUSTER_VERSION,
  REVOKED_PASSKEYS_VERSION,
  STEPWISE_IMPORT_VERSION,
} from '../table/cluster-version.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { addCredentialEntry, passkeyImportEntry, revokeCredentialEntry } from './credential-entry.ts'
import {
  CredentialLookup,
  findCredentialByName,
  findCredentialByNumber,
  listCredentials,
  tokensRevision,
} from './credentials.ts'
import { hashPasskeyText } from './passkey-hash.ts'
import { passkeyImportStatusOf, STALLED_IMPORT_TIMEOUT_SECONDS } from './passkey-import.ts'

const LIMITS = tableLimitsForMemory(1 << 20, false)

function namesUpTo(count: number): string[] {
  return Array.from({ length: count }, (_, i) => `user${i}`)
}

function hashOfUser(name: string): Buffer {
  return hash('blake2s256', `passkey-${name}`, 'buffer')
}

function tableOver(store: Store) {
  const applier = new EntryApplier(store, { onChangesApplied() {}, onBatch() {} })
  const apply = (entry: Uint8Array): void => applier.apply(entry)
  const stage = (id: number, names: readonly string[], isFirst = true): void => {
    const hashes = Buffer.concat(names.map(hashOfUser)).toString('base64')
    apply(passkeyImportEntry({ action: 'stage', id, isFirst, names, hashes, createdAtSeconds: 1 }))
  }
  const commit = (id: number): void => apply(passkeyImportEntry({ action: 'commit', id }))
  const isValid = (name: string): boolean => {
    const lookup = new CredentialLookup(store)
    return (
      lookup.loadByPasskeyHash(new Int32Array(Uint8Array.from(hashOfUser(name)).buffer)) && !lookup.isStaged
    )
  }
  const waitForDiscard = (): void => {
    for (let i = 0; i < STALLED_IMPORT_TIMEOUT_SECONDS + 3; i++) apply(batchEntry(store.timeMs + 1000, []))
  }
  return { store, apply, stage, commit, isValid, waitForDiscard }
}

function setUp(clusterVersion = MAX_CLUSTER_VERSION) {
  const table = tableOver(new Store(allocateTableBuffers(LIMITS, true)))
  const ids = { clusterId: 'ab'.repeat(16), hashKey: [1, 2, 3, 4], idKey: [1, 2] } as const
  table.apply(
    bootstrapEntry({
      ...ids,
      clusterVersion,
      limits: LIMITS,
      settings: DEFAULT_SETTINGS,
    }),
  )
  return table
}

test('the passkey hash is BLAKE2s-256 at every length', () => {
  const out = new Int32Array(8)
  for (let length = 64; length >= 8; length--) {
    const passkey = hash('sha512', String(length), 'base64url').slice(0, length)
    hashPasskeyText(passkey, out)
    assert.equal(Buffer.from(out.buffer).toString('hex'), hash('blake2s256', passkey))
  }
})

test('a passkey stays valid while the thread that writes its record is descheduled', async () => {
  const { store, stage, commit, isValid } = setUp()
  stage(1, ['ada'])
  commit(1)
  const slowWriter = `const { parentPort, workerData: records } = require('node:worker_threads')
    Atomics.add(records, 0, 1)
    parentPort.postMessage('writing')
    setTimeout(() => Atomics.add(records, 0, 1), 100)`
  await once(new Worker(slowWriter, { eval: true, workerData: store.credentials.region.words }), 'message')
  assert.ok(isValid('ada'))
})

test('slots beyond the first 65,536 never repeat a number of a slot that was reused until it retired', () => {
  const { store, apply, stage, commit, isValid } = setUp()
  const passkey = { kind: 'passkey', name: 'reused', createdAtSeconds: 1, proposalId: 1 } as const
  const oldNumbers = new Set<number>()
  for (let generation = 1; generation <= 2050; generation++) {
    apply(revokeCredentialEntry(passkey))
    apply(addCredentialEntry({ ...passkey, initialSigningKeyBytes: new Uint8Array(64).fill(1) }))
    oldNumbers.add(findCredentialByName(store, 'passkey', 'reused')!.number)
  }
  stage(2, namesUpTo(65_540))
  commit(2)
  assert.equal(oldNumbers.size, 2050)
  for (const name of namesUpTo(65_540).slice(-10)) {
    const { number } = findCredentialByName(store, 'passkey', name)!
    assert.deepEqual([oldNumbers.has(number), findCredentialByNumber(store, number)?.name], [false, name])
    assert.equal(isValid(name), true)
  }
})

test('a stalled or conflicting import is discarded and cannot be committed', () => {
  const { store, stage, commit, isValid, waitForDiscard } = setUp()
  stage(1, ['ada', 'bob'])
  waitForDiscard()
  commit(1)
  stage(2, ['ada'])
  stage(2, ['eve', 'ada'], false)
  commit(2)
  waitForDiscard()
  stage(3, ['bob'])
  commit(3)
  assert.deepEqual(['ada', 'bob', 'eve'].map(isValid), [false, true, false])
  assert.equal(listCredentials(store, 'passkey').length, 1)
  assert.deepEqual(passkeyImportStatusOf(store), {
    openId: 0,
    stagedRows: 1,
    stagedUpdates: 0,
    isFinishing: false,
    lastCommittedId: 3,
  })
})

test('a replica that loads a snapshot during an import continues it and ends with the same table', () => {
  const [leader, follower] = [setUp(), setUp()]
  follower.stage(9, ['stale', 'bob'])
  follower.commit(9)
  leader.stage(1, ['ada', 'bob'])
  const restorer = new SnapshotRestorer(follower.store)
  for (const chunk of takeSnapshot(leader.store).chunks()) restorer.addChunk(chunk)
  restorer.finish()
  for (const { stage, commit, apply, isValid } of [leader, follower]) {
    stage(1, ['eve'], false)
    commit(1)
    apply(revokeCredentialEntry({ kind: 'passkey', name: 'bob' }))
    assert.deepEqual(['ada', 'bob', 'eve', 'stale'].map(isValid), [true, false, true, false])
  }
  assert.equal(tableChecksum(follower.store), tableChecksum(leader.store))
})

test('a backup has the hashes only on request, and a new import gives them back to the same records', async () => {
  const source = setUp()
  source.stage(1, ['ada', 'bob'])
  source.commit(1)
  source.stage(4, ['eve'])
  const restore = async (keepCredentials: boolean) =>
    tableOver(await restoredTable(backupOf(source.store, keepCredentials)))
  assert.equal((await restore(true)).isValid('eve'), false)
  assert.equal((await restore(true)).isValid('ada'), true)
  const { store, stage, commit, isValid, waitForDiscard } = await restore(false)
  assert.equal(isValid('ada'), false)
  stage(2, ['ada', 'bob'])
  assert.equal(isValid('ada'), false)
  waitForDiscard()
  stage(3, ['ada'])
  commit(3)
  assert.deepEqual(['ada', 'bob'].map(isValid), [true, false])
  const numbersIn = (table: Store) => listCredentials(table, 'passkey').map(({ number }) => number)
  assert.deepEqual(numbersIn(store), numbersIn(source.store))
})

test('an import skips a revoked passkey from its cluster version on, also after a restore', async () => {
  const importInto = async ({ store, apply }: ReturnType<typeof tableOver>) => {
    const rows = ['ada', 'bob'].map((name) => ({ name, passkey: `passkey-${name}`, line: 0 }))
    const commit = async (entry: Uint8Array) => {
      apply(entry)
      return { kind: 'done' } as const
    }
    const result = await importPasskeyBatch(store, commit, { importId: 0, rows, isLast: true }, 1)
    return result.kind === 'done' && result.revokedNames
  }
  const [older, newer] = [setUp(REVOKED_PASSKEYS_VERSION - 1), setUp()]
  for (const table of [older, newer]) {
    await importInto(table)
    table.apply(revokeCredentialEntry({ kind: 'passkey', name: 'ada' }))
  }
  assert.deepEqual(
    [older, newer].map(({ store }) => store.credentials.state.count),
    [1, 2],
  )
  for (const withCredentials of [true, false]) {
    const restored = tableOver(await restoredTable(backupOf(newer.store, withCredentials)))
    assert.equal(restored.store.credentials.read(0).hash.some(Boolean), withCredentials)
    assert.deepEqual(await importInto(restored), ['ada'])
    assert.deepEqual(['ada', 'bob'].map(restored.isValid), [false, true])
  }
})

test('a backup has the credentials of the time when it began, whatever changes while it is read', () => {
  const { store, apply, stage, commit } = setUp()
  stage(1, namesUpTo(3000))
  commit(1)
  stage(2, ['staged'])
  const isCredentials = (chunk) => chunk?.kind === 'credentials'
  const expected = backupOf(store, true).chunks.filter(isCredentials)
  const chunks = exportBackup(new TableWriter(store), true).filter(isCredentials)
  const first = chunks.next().value
  commit(2)
  for (const name of ['user0', 'user2000']) apply(revokeCredentialEntry({ kind: 'passkey', name }))
  stage(3, ['user0', 'late'])
  commit(3)
  assert.deepEqual([first, ...chunks], expected)
})

/** Returns a table in which an import that makes 20,000 passkeys seed-only awaits its commit. */
function setUpUpdates(clusterVersion?: number) {
  const [table, names] = [setUp(clusterVersion), namesUpTo(20_000)]
  table.stage(1, names)
  table.commit(1)
  const options = names.map(() => ({ canDownload: false }))
  table.apply(
    passkeyImportEntry({
      action: 'stage',
      id: 2,
      isFirst: true,
      names,
      hashes: '',
      options,
      createdAtSeconds: 1,
    }),
  )
  return table
}

function countSeedOnly(store: Store): number {
  return listCredentials(store, 'passkey').filter(({ canDownload }) => !canDownload).length
}

test('many changes take several entries from their cluster version on, and finish without their leader', () => {
  const [older, newer] = [setUpUpdates(STEPWISE_IMPORT_VERSION - 1), setUpUpdates()]
  for (const table of [older, newer]) table.commit(2)
  assert.deepEqual([countSeedOnly(older.store), countSeedOnly(newer.store)], [20_000, 8192])
  newer.stage(3, ['early'])
  const follower = setUp()
  const restorer = new SnapshotRestorer(follower.store)
  for (const chunk of takeSnapshot(newer.store).chunks()) restorer.addChunk(chunk)
  restorer.finish()
  follower.waitForDiscard()
  assert.deepEqual([countSeedOnly(follower.store), follower.store.credentials.state.count], [20_000, 20_000])
})

test('an import responds after its last change, and a backup between two steps has them all', async () => {
  const { store, apply } = setUpUpdates()
  let chunks: ReturnType<typeof exportBackup> | undefined
  const read = []
  const commit = async (entry: Uint8Array) => {
    apply(entry)
    if (store.control.lastCommittedImportId === 2) {
      chunks ??= exportBackup(new TableWriter(store), true)
      read.push(chunks.next().value)
    }
    return { kind: 'done' } as const
  }
  await importPasskeyBatch(store, commit, { importId: 2, rows: [], isLast: true }, 1)
  assert.deepEqual([read.length, countSeedOnly(store)], [3, 20_000])
  const { header } = backupOf(store, true)
  assert.equal(
    countSeedOnly(await restoredTable({ header, chunks: [...read, ...chunks].filter(Boolean) })),
    20_000,
  )
})

test('a token or a snapshot changes the revision of the tokens, but an import does not', () => {
  const { store, apply, stage, commit } = setUp()
  const revisions = [tokensRevision(store)]
  stage(1, ['ada'])
  commit(1)
  assert.equal(tokensRevision(store), revisions[0])
  const token = { kind: 'token', name: 'site', role: 'reader', tokenHash: new Uint8Array(32).fill(1) }
  apply(
    addCredentialEntry({
      ...token,
      createdAtSeconds: 1,
      proposalId: 1,
      initialSigningKeyBytes: new Uint8Array(64),
    }),
  )
  revisions.push(tokensRevision(store))
  const chunks = Array.from(takeSnapshot(store).chunks(), (chunk) => new Uint8Array(chunk))
  apply(revokeCredentialEntry(token))
  revisions.push(tokensRevision(store))
  const restorer = new SnapshotRestorer(store)
  for (const chunk of chunks) restorer.addChunk(chunk)
  revisions.push(tokensRevision(store))
  restorer.finish()
  revisions.push(tokensRevision(store))
  assert.equal(new Set(revisions).size, revisions.length)
})
