// Tests credentials through the state machine: lookups, numbering, key rotation, and what snapshots and
// backups contain.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backupOf, bytesOfBackup, restoredTable } from '../backup/fixtures/backup.ts'
import { bootstrapEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import {
  addCredentialEntry,
  type NewCredential,
  revokeCredentialEntry,
  rotateSigningKeyEntry,
  validateCredential,
} from './credential-entry.ts'
import {
  CredentialLookup,
  credentialsRevision,
  findCredentialByName,
  findCredentialByNumber,
  listCredentials,
  readSigningKeys,
} from './credentials.ts'

const LIMITS = tableLimitsForMemory(32 << 20, false)
const NOOP_APPLIER_CALLBACKS = { onChangesApplied() {}, onBatch() {} }

function filledBytes(length: number, byte: number): Uint8Array {
  return new Uint8Array(length).fill(byte)
}

function setUp() {
  const store = new Store(allocateTableBuffers(LIMITS, true))
  const apply = new EntryApplier(store, NOOP_APPLIER_CALLBACKS)
  const own = {
    clusterId: 'ab'.repeat(16),
    hashKey: [1, 2, 3, 4] as const,
    clusterVersion: MAX_CLUSTER_VERSION,
  }
  apply.apply(bootstrapEntry({ ...own, idKey: [11, 22], limits: LIMITS, settings: DEFAULT_SETTINGS }))
  const add = (fields: Partial<NewCredential> & { name: string }): void =>
    apply.apply(
      addCredentialEntry({
        kind: 'passkey',
        createdAtSeconds: 1_700_000_000,
        proposalId: 7,
        initialSigningKeyBytes: filledBytes(64, 9),
        ...fields,
      }),
    )
  return { store, apply, add }
}

test('finds a passkey by number and by name, with all its fields', () => {
  const { store, add } = setUp()
  add({ name: 'Anna', infoHash: filledBytes(20, 3), expirySeconds: 4_000_000_000, maxPeers: 3 })
  add({ name: 'Ümit' })
  const anna = findCredentialByName(store, 'passkey', 'Anna')!
  assert.deepEqual(
    [
      anna.number,
      anna.expirySeconds,
      anna.maxPeers,
      anna.createdAtSeconds,
      anna.proposalId,
      anna.seenSecondsAgo,
    ],
    [0x10000, 4_000_000_000, 3, 1_700_000_000, 7, null],
  )
  assert.deepEqual(anna.infoHash, filledBytes(20, 3))
  assert.deepEqual(findCredentialByNumber(store, anna.number), anna)
  assert.deepEqual(
    listCredentials(store, 'passkey').map(({ name, infoHash }) => [name, infoHash === null]),
    [
      ['Anna', false],
      ['Ümit', true],
    ],
  )
  const lookup = new CredentialLookup(store)
  assert.equal(lookup.loadByNumber(anna.number), true)
  assert.deepEqual(
    [lookup.record.expirySeconds, lookup.record.maxPeers, lookup.isValidForAllTorrents],
    [4_000_000_000, 3, false],
  )
  assert.equal(lookup.loadByNumber(0x10001) && lookup.isValidForAllTorrents, true)
  assert.equal(lookup.loadByNumber(0) || lookup.loadByNumber(0x20000) || lookup.loadByNumber(0x1ffff), false)
})

test('a revoked passkey stays invalid when its slot is reused', () => {
  const { store, apply, add } = setUp()
  add({ name: 'old' })
  const { number } = findCredentialByName(store, 'passkey', 'old')!
  const revision = credentialsRevision(store)
  apply.apply(revokeCredentialEntry({ kind: 'passkey', name: 'old' }))
  assert.notEqual(credentialsRevision(store), revision)
  assert.equal(new CredentialLookup(store).loadByNumber(number), false)
  add({ name: 'new' })
  assert.equal(findCredentialByName(store, 'passkey', 'new')!.number, number + 0x10000)
  assert.equal(new CredentialLookup(store).loadByNumber(number), false)
})

test('retires a slot that has used all generations, so that old passkeys cannot become valid again', () => {
  const { store, apply, add } = setUp()
  add({ name: 'last' })
  store.credentials.editAt(0).number = 0xffff0000
  assert.equal(findCredentialByName(store, 'passkey', 'last')!.number, 0xffff0000)
  apply.apply(revokeCredentialEntry({ kind: 'passkey', name: 'last' }))
  for (const name of ['new', 'newer']) add({ name })
  assert.deepEqual(
    listCredentials(store, 'passkey').map(({ number }) => number),
    [0x10001, 0x10002],
  )
})

test('ignores and counts a duplicate name within a credential kind and the revocation of an unknown name', () => {
  const { store, apply, add } = setUp()
  add({ name: 'a' })
  add({ name: 'a', proposalId: 8 })
  add({ name: 'a', kind: 'key' })
  apply.apply(revokeCredentialEntry({ kind: 'token', name: 'a' }))
  assert.equal(findCredentialByName(store, 'passkey', 'a')!.proposalId, 7)
  assert.equal(listCredentials(store, 'key').length, 1)
  assert.equal(store.readCounter('credentials_refused'), 2)
})

test("stores a token's role and SHA-256", () => {
  const { store, add } = setUp()
  add({ name: 'ops', kind: 'token', role: 'operator', tokenHash: filledBytes(32, 5) })
  add({ name: 'passkey', infoHash: filledBytes(20, 6) })
  const [token] = listCredentials(store, 'token')
  assert.deepEqual([token?.role, token?.tokenHash], ['operator', filledBytes(32, 5)])
})

test('the first credential sets the signing keys, and a rotation keeps the previous key', () => {
  const { store, apply, add } = setUp()
  assert.deepEqual(readSigningKeys(store).signingKey, null)
  add({ name: 'a', initialSigningKeyBytes: Uint8Array.from({ length: 64 }, (_, i) => (i < 32 ? 1 : 2)) })
  add({ name: 'b', initialSigningKeyBytes: filledBytes(64, 3) })
  const first = readSigningKeys(store)
  assert.deepEqual(first, {
    generation: 1,
    signingKey: filledBytes(32, 1),
    previousSigningKey: null,
    clientKeySecret: filledBytes(32, 2),
  })
  apply.apply(rotateSigningKeyEntry({ key: filledBytes(32, 4) }))
  const { generation, signingKey, previousSigningKey, clientKeySecret } = readSigningKeys(store)
  assert.deepEqual([generation, signingKey, previousSigningKey], [2, filledBytes(32, 4), filledBytes(32, 1)])
  assert.deepEqual(clientKeySecret, filledBytes(32, 2))
})

test('a snapshot keeps all credentials, and a backup keeps passkeys but drops signing keys and API tokens', async () => {
  const { store, add } = setUp()
  add({ name: 'gone', kind: 'token', role: 'admin', tokenHash: filledBytes(32, 0x5c) })
  add({ name: 'stays', initialSigningKeyBytes: filledBytes(64, 0xc5) })
  const copy = new Store(allocateTableBuffers(LIMITS, true))
  const restorer = new SnapshotRestorer(copy)
  const chunks = Array.from(takeSnapshot(store).chunks(), (chunk) => chunk.slice())
  for (const chunk of chunks) restorer.addChunk(chunk)
  restorer.finish()
  assert.equal(tableChecksum(copy), tableChecksum(store))

  const left = bytesOfBackup(backupOf(store))
  for (const keys of [filledBytes(8, 0x5c), filledBytes(8, 9)])
    assert.equal(left.includes(Buffer.from(keys)), false)

  const restored = await restoredTable(backupOf(store))
  assert.deepEqual(listCredentials(restored, 'token'), [])
  assert.deepEqual(listCredentials(restored, 'passkey'), listCredentials(store, 'passkey'))
  assert.deepEqual([readSigningKeys(restored).signingKey, readSigningKeys(restored).generation], [null, 1])
})

test('rejects invalid names and a token without a role before proposing', () => {
  const errorFor = (name: string) => validateCredential({ kind: 'passkey', name })
  assert.equal(errorFor('Anna Ümit 日本'), null)
  for (const name of ['', ' a', 'a\n', 'a\u0000b', 'ü'.repeat(17)])
    assert.notEqual(errorFor(name), null, name)
  assert.match(validateCredential({ kind: 'token', name: 'a' })!, /needs a role/)
})
