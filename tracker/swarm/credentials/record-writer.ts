// Allocates, writes and frees the records of the credential table (credentials.ts), and keeps its indexes
// (credential-index.ts) up to date. Only the state machine uses it.

import { CONTROL } from '../records/control.ts'
import { CREDENTIAL, type CredentialRecord, type EditableCredential } from '../records/credential.ts'
import { areWordsEqual, copyWords } from '../records/record.ts'
import { MAX_CREDENTIALS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import {
  addToChain,
  BLOCK_VERSIONS,
  BY_NAME,
  BY_PASSKEY_HASH,
  blockVersionOffsetOf,
  CREDENTIAL_NAME_WORDS,
  nameChainHeadOffset,
  passkeyHashChainHeadOffset,
  removeFromChain,
  TOKEN_CHANGES,
} from './credential-index.ts'
import { hasPasskeyHash, hasStoredHash, SLOT_GROUP_SHIFT, SLOTS_PER_GROUP } from './credentials.ts'
import { keepForFrozenViews } from './frozen-view.ts'
import { PASSKEY_HASH_WORDS } from './passkey-hash.ts'

/** The generation bits of a credential number, shifted down. A slot that reaches this value is retired. */
const LAST_GENERATION = 0x7ff
const { name: NAME, hash: HASH } = CREDENTIAL.offsets
const freeRecord = CREDENTIAL.create()

/** Runs a change of the credential table. The table's revision is odd while it runs. */
export function changeCredentials(store: Store, change: () => void): void {
  store.countConfigChange()
  Atomics.add(store.controlWords, CONTROL.offsets.credentialsRevision, 1)
  change()
  Atomics.add(store.controlWords, CONTROL.offsets.credentialsRevision, 1)
}

/** Gives a credential its number, and stores it in a free slot. Returns false if the table is full. */
export function insertCredential(store: Store, credential: EditableCredential): boolean {
  for (let slot = takeFreeSlot(store); slot >= 0; slot = takeFreeSlot(store)) {
    credential.number = nextNumberOfSlot(store, slot)
    if (credential.number === 0) continue
    writeCredential(store, slot, credential)
    return true
  }
  return false
}

/** Takes a slot from the free list, or one that was never used. Returns -1 if there is none. */
function takeFreeSlot({ credentials }: Store): number {
  const { state } = credentials
  if (state.firstFree === 0) return state.highWater < MAX_CREDENTIALS ? state.highWater++ : -1
  const slot = state.firstFree - 1
  state.firstFree = credentials.peek(slot).nextFree
  return slot
}

/**
 * Returns a credential number for a slot that no credential has had before. Returns 0 if there is none, which
 * retires the slot: a repeated number would make an old passkey valid again.
 */
function nextNumberOfSlot(store: Store, slot: number): number {
  const last = store.credentials.peek(slot).number
  if (((last >>> 16) & LAST_GENERATION) === LAST_GENERATION) return 0
  if (last !== 0) return last + SLOTS_PER_GROUP
  const group = Math.floor(slot / SLOTS_PER_GROUP)
  const position = slot % SLOTS_PER_GROUP
  return (group << SLOT_GROUP_SHIFT) | SLOTS_PER_GROUP | position
}

/** Removes a credential and puts its slot on the free list. */
export function removeCredential(store: Store, slot: number): void {
  const { credentials } = store
  freeRecord.number = credentials.peek(slot).number
  freeRecord.nextFree = credentials.state.firstFree
  credentials.state.firstFree = slot + 1
  writeCredential(store, slot, freeRecord)
}

/** Makes the sweep check all sessions soon, and evict the peers that break a rule (session-sweep.ts). */
export function startRevocationSweep({ control, sessions }: Store): void {
  control.revocationBacklog = sessions.state.highWater
}

/** Overwrites the record in a slot. `source` must not be a view of the table. */
export function writeCredential(store: Store, slot: number, source: CredentialRecord): void {
  keepForFrozenViews(store, slot)
  const record = store.credentials.editAt(slot)
  const changesToken = record.kind === 'token' || source.kind === 'token'
  store.credentials.state.count += Number(source.kind !== 'free') - Number(record.kind !== 'free')
  // The peers of a changed passkey may break its new rules.
  if (source.peers !== 0) startRevocationSweep(store)
  // A passkey whose rules change stays in the indexes, so that no concurrent lookup misses it.
  const isReindexed = !hasSameIndexKeys(record, source)
  if (isReindexed) forEachChainOf(store, slot, removeFromChain)
  toggleSeqlock(record)
  const first = CREDENTIAL.offsets.kind
  copyWords(
    source.memory.words,
    source.offset + first,
    record.memory.words,
    record.offset + first,
    record.wordCount - first,
  )
  record.configVersion = store.control.configVersion
  toggleSeqlock(record)
  if (isReindexed) forEachChainOf(store, slot, addToChain)
  if (changesToken) Atomics.add(store.credentialIndex, TOKEN_CHANGES, 2)
  raiseBlockVersion(store, slot)
}

function raiseBlockVersion({ credentialIndex, credentials }: Store, slot: number): void {
  const at = blockVersionOffsetOf(slot)
  credentialIndex[at] = Math.max(credentialIndex[at]!, credentials.peek(slot).configVersion)
}

type Usage = Pick<CredentialRecord, 'downloadedBytes' | 'uploadedBytes' | 'announces' | 'lastSeen'>

/** Adds to the totals of a credential in the table. */
export function addUsage(store: Store, credential: CredentialRecord, usage: Usage): void {
  const record = store.credentials.edit(credential)
  toggleSeqlock(record)
  record.downloadedBytes += usage.downloadedBytes
  record.uploadedBytes += usage.uploadedBytes
  record.announces += usage.announces
  record.lastSeen = Math.max(record.lastSeen, usage.lastSeen)
  toggleSeqlock(record)
}

function toggleSeqlock({ memory, offset }: EditableCredential): void {
  Atomics.add(memory.words, offset + CREDENTIAL.offsets.seqlock, 1)
}

function hasSameIndexKeys(a: CredentialRecord, b: CredentialRecord): boolean {
  return (
    a.kind === b.kind &&
    a.isImported === b.isImported &&
    areWordsEqual(a.memory.words, a.offset + HASH, b.memory.words, b.offset + HASH, PASSKEY_HASH_WORDS) &&
    areWordsEqual(a.memory.words, a.offset + NAME, b.memory.words, b.offset + NAME, CREDENTIAL_NAME_WORDS)
  )
}

/** Calls `visit` for each index chain that the record in a slot belongs in. */
function forEachChainOf(store: Store, slot: number, visit: typeof addToChain): void {
  const record = store.credentials.peek(slot)
  if (record.kind === 'free') return
  const { words } = record.memory
  visit(store, BY_NAME, nameChainHeadOffset(store, words, record.offset + NAME), slot)
  if (hasPasskeyHash(record) && hasStoredHash(record))
    visit(store, BY_PASSKEY_HASH, passkeyHashChainHeadOffset(words, record.offset + HASH), slot)
}

/**
 * Empties the indexes. Call it before the records are overwritten in bulk. It writes only the chain heads in
 * use, so that the rest of the buffer does not become resident.
 */
export function clearCredentialIndexes(store: Store): void {
  const { credentialIndex, credentials } = store
  const clearHead: typeof addToChain = (_store, _index, head) => {
    credentialIndex[head] = 0
  }
  Atomics.or(credentialIndex, TOKEN_CHANGES, 1)
  credentialIndex.fill(0, BLOCK_VERSIONS)
  for (let slot = 0; slot < credentials.state.highWater; slot++) forEachChainOf(store, slot, clearHead)
}

/** Adds all records to the empty indexes. Call it after the records and the hash key were loaded in bulk. */
export function buildCredentialIndexes(store: Store): void {
  const { credentialIndex, credentials } = store
  for (let slot = 0; slot < credentials.state.highWater; slot++) {
    forEachChainOf(store, slot, addToChain)
    raiseBlockVersion(store, slot)
  }
  Atomics.store(credentialIndex, TOKEN_CHANGES, (credentialIndex[TOKEN_CHANGES]! | 1) + 1)
}
