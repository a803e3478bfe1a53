// Allocates, writes and frees the records of the credential table (credentials.ts), and keeps its indexes
// (credential-index.ts) up to date. Only the state machine uses it. `k` is the word offset of a record.

import {
  CREDENTIAL_WORDS,
  CTRL_ACCOUNTS_OFFSET,
  CTRL_CONFIG_VERSION_OFFSET,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_REVOCATION_BACKLOG_OFFSET,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { bufferIndexOf, type Store } from '../table/store.ts'
import {
  addToChain,
  BY_NAME,
  BY_PASSKEY_HASH,
  NAME_WORDS,
  nameChainHeadOffset,
  passkeyHashChainHeadOffset,
  removeFromChain,
} from './credential-index.ts'
import {
  CREDENTIAL_CONFIG_VERSION_OFFSET,
  CREDENTIAL_HASH_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_NAME_OFFSET,
  CREDENTIAL_NEXT_FREE_OFFSET,
  CREDENTIAL_NUMBER_OFFSET,
  CREDENTIAL_PEER_COUNT_OFFSET,
  hasStoredHash,
  IMPORTED_FLAG,
  SLOT_GROUP_SHIFT,
  SLOTS_PER_GROUP,
} from './credentials.ts'

export const CREDENTIAL_HIGH_WATER_OFFSET = CTRL_CREDENTIALS_OFFSET + 1
const FREE_LIST_HEAD_OFFSET = CTRL_CREDENTIALS_OFFSET + 2
export const CREDENTIAL_COUNT_OFFSET = CTRL_CREDENTIALS_OFFSET + 3
/** The generation bits of a credential number, shifted down. A slot that reaches this value is retired. */
const LAST_GENERATION = 0x7ff
const CREDENTIALS_BUFFER_INDEX = bufferIndexOf('credentialRecords')

/** Runs a change of the credential table. The table's revision is odd while it runs. */
export function changeCredentials(store: Store, change: () => void): void {
  store.countConfigChange()
  Atomics.add(store.controlWords, CTRL_CREDENTIALS_OFFSET, 1)
  change()
  Atomics.add(store.controlWords, CTRL_CREDENTIALS_OFFSET, 1)
}

/** Stores `words` in a free slot and sets their credential number. Returns false if the table is full. */
export function insertRecord(store: Store, words: Int32Array): boolean {
  for (let slot = takeFreeSlot(store); slot >= 0; slot = takeFreeSlot(store)) {
    const number = nextNumberOfSlot(store, slot)
    if (number === 0) continue
    words[CREDENTIAL_NUMBER_OFFSET] = number
    replaceRecord(store, slot * CREDENTIAL_WORDS, words)
    store.controlWords[CREDENTIAL_COUNT_OFFSET]!++
    return true
  }
  return false
}

/** Takes a slot from the free list, or one that was never used. Returns -1 if there is none. */
function takeFreeSlot(store: Store): number {
  const c = store.controlWords
  const free = c[FREE_LIST_HEAD_OFFSET]! - 1
  if (free < 0)
    return c[CREDENTIAL_HIGH_WATER_OFFSET]! < MAX_CREDENTIALS ? c[CREDENTIAL_HIGH_WATER_OFFSET]!++ : -1
  c[FREE_LIST_HEAD_OFFSET] = store.credentialRecords[free * CREDENTIAL_WORDS + CREDENTIAL_NEXT_FREE_OFFSET]!
  return free
}

/**
 * Returns a credential number for a slot that no credential has had before. Returns 0 if there is none, which
 * retires the slot: a repeated number would make an old passkey valid again.
 */
function nextNumberOfSlot(store: Store, slot: number): number {
  const last = store.credentialRecords[slot * CREDENTIAL_WORDS + CREDENTIAL_NUMBER_OFFSET]!
  if (((last >>> 16) & LAST_GENERATION) === LAST_GENERATION) return 0
  if (last !== 0) return (last + SLOTS_PER_GROUP) | 0
  const group = Math.floor(slot / SLOTS_PER_GROUP)
  const position = slot % SLOTS_PER_GROUP
  return (group << SLOT_GROUP_SHIFT) | SLOTS_PER_GROUP | position
}

/** Removes a credential and puts its slot on the free list. */
export function removeRecord(store: Store, k: number): void {
  const c = store.controlWords
  const number = store.credentialRecords[k + CREDENTIAL_NUMBER_OFFSET]!
  const words = new Int32Array(CREDENTIAL_WORDS)
  words[CREDENTIAL_NUMBER_OFFSET] = number
  words[CREDENTIAL_NEXT_FREE_OFFSET] = c[FREE_LIST_HEAD_OFFSET]!
  c[FREE_LIST_HEAD_OFFSET] = k / CREDENTIAL_WORDS + 1
  replaceRecord(store, k, words)
  c[CREDENTIAL_COUNT_OFFSET]!--
}

/** Removes a credential that may have peers, and starts the sweep that evicts them (accounting.ts). */
export function revokeRecord(store: Store, k: number): void {
  removeRecord(store, k)
  startRevocationSweep(store)
}

export function startRevocationSweep(store: Store): void {
  store.controlWords[CTRL_REVOCATION_BACKLOG_OFFSET] = store.controlWords[CTRL_ACCOUNTS_OFFSET]!
}

/** Overwrites a record under its seqlock. Word 0 of `words` is ignored. */
export function replaceRecord(store: Store, k: number, words: Int32Array): void {
  const { credentialRecords, cow } = store
  // The peers of a changed passkey may break its new rules.
  if (store.supportsSiteRules && words[CREDENTIAL_PEER_COUNT_OFFSET] !== 0) startRevocationSweep(store)
  // A passkey whose rules change stays in the indexes, so that no concurrent lookup misses it.
  const isReindexed = !hasSameIndexKeys(credentialRecords, k, words)
  if (isReindexed) forEachChainOf(store, k, removeFromChain)
  if (cow.isSnapshotActive) cow.copyBeforeWrite(CREDENTIALS_BUFFER_INDEX, k * 4, (k + CREDENTIAL_WORDS) * 4)
  Atomics.add(credentialRecords, k, 1)
  for (let i = 1; i < CREDENTIAL_WORDS; i++) credentialRecords[k + i] = words[i]!
  credentialRecords[k + CREDENTIAL_CONFIG_VERSION_OFFSET] = store.controlWords[CTRL_CONFIG_VERSION_OFFSET]!
  Atomics.add(credentialRecords, k, 1)
  if (isReindexed) forEachChainOf(store, k, addToChain)
}

/** True if `words` has the kind, the hash and the name of the record at C[k]. */
function hasSameIndexKeys(C: Int32Array, k: number, words: Int32Array): boolean {
  for (let i = CREDENTIAL_HASH_OFFSET; i < CREDENTIAL_NAME_OFFSET + NAME_WORDS; i++)
    if (C[k + i] !== words[i]) return false
  return ((C[k + CREDENTIAL_KIND_OFFSET]! ^ words[CREDENTIAL_KIND_OFFSET]!) & (IMPORTED_FLAG | 0xff)) === 0
}

/** Calls `visit` for each index chain that a record belongs in. */
function forEachChainOf(store: Store, k: number, visit: typeof addToChain): void {
  const C = store.credentialRecords
  const slot = k / CREDENTIAL_WORDS
  if (C[k + CREDENTIAL_KIND_OFFSET] === 0) return
  visit(store, BY_NAME, nameChainHeadOffset(store, C, k + CREDENTIAL_NAME_OFFSET), slot)
  if ((C[k + CREDENTIAL_KIND_OFFSET]! & IMPORTED_FLAG) !== 0 && hasStoredHash(C, k))
    visit(store, BY_PASSKEY_HASH, passkeyHashChainHeadOffset(C, k + CREDENTIAL_HASH_OFFSET), slot)
}

function forEachChainOfAllRecords(store: Store, visit: typeof addToChain): void {
  for (let slot = 0; slot < store.controlWords[CREDENTIAL_HIGH_WATER_OFFSET]!; slot++)
    forEachChainOf(store, slot * CREDENTIAL_WORDS, visit)
}

/**
 * Empties the indexes. Call it before the records are overwritten in bulk. It writes only the chain heads in
 * use, so that the rest of the buffer does not become resident.
 */
export function clearCredentialIndexes(store: Store): void {
  forEachChainOfAllRecords(store, ({ credentialIndex }, _index, head) => {
    credentialIndex[head] = 0
  })
}

/** Adds all records to the empty indexes. Call it after the records and the hash key were loaded in bulk. */
export function buildCredentialIndexes(store: Store): void {
  forEachChainOfAllRecords(store, addToChain)
}
