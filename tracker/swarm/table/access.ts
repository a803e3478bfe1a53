// The replicated allow and deny lists of info_hashes. A denied info_hash is always rejected. While the allow
// list is active, any info_hash that is not on it is rejected too. A seqlock guards both lists.
//
// The lists share the records in `accessRecords`, which never move. A record has 6 words: the info_hash, and
// then the bit mask of its lists | the configuration version of its last change << VERSION_SHIFT. A record
// that is on no list is free, and its word 0 links to the next free one. A link is a record's number + 1.
//
// `accessIndex` has the head of each hash chain, and then the link that follows each record in its chain. It
// is not in snapshots.

import { CONTROL } from '../records/control.ts'
import * as layout from './layout.ts'
import type { Store } from './store.ts'

const { ACCESS_RECORD_WORDS } = layout

export const ALLOW_LIST = 1
export const DENY_LIST = 2
export type AccessList = typeof ALLOW_LIST | typeof DENY_LIST
const BOTH_LISTS = ALLOW_LIST | DENY_LIST
const LISTS_OFFSET = 5
const VERSION_SHIFT = 3

/** Offsets of the lists' state in the control block. The counts and revisions are at the base + the list. */
const SEQLOCK_OFFSET = CONTROL.offsets.accessSeqlock
export const ACTIVE_LISTS_MASK_OFFSET = CONTROL.offsets.activeAccessLists
const ENTRY_COUNTS_BASE_OFFSET = CONTROL.offsets.accessListEntries - 1
export const REVISIONS_BASE_OFFSET = CONTROL.offsets.accessListRevisions - 1
const ACCESS_HIGH_WATER_OFFSET = CONTROL.offsets.accessHighWater
const FREE_LIST_OFFSET = CONTROL.offsets.accessFreeList

/** Maximum number of info_hashes in one log entry. Applying that many takes a few milliseconds. */
export const MAX_INFO_HASHES_PER_ENTRY = 32_768
/** Maximum number of attempts to read the lists during a change. They take far longer than one change. */
const MAX_READ_TRIES = 1 << 24

/**
 * The last three are the steps of a change that needs several log entries. `insert` and `delete` neither
 * activate nor deactivate the list, and `deactivate` keeps its entries.
 */
export type AccessOperation = 'replace' | 'add' | 'remove' | 'off' | 'insert' | 'delete' | 'deactivate'

/** True if the lists allow the info_hash at words[at]. */
export function isTorrentAllowed(store: Store, words: Int32Array, at: number): boolean {
  const c = store.controlWords
  if (c[ACTIVE_LISTS_MASK_OFFSET] === 0) return true
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(c, SEQLOCK_OFFSET)
    if ((sequence & 1) === 1) continue
    const active = c[ACTIVE_LISTS_MASK_OFFSET]!
    const lists = listsOf(store, findRecord(store, words, at)) & active
    if (Atomics.load(c, SEQLOCK_OFFSET) === sequence) return lists === (active & ALLOW_LIST)
  }
  return true // The lists kept changing. The state machine checks them again at commit.
}

export function accessListStatus(store: Store, list: AccessList) {
  return {
    active: (store.controlWords[ACTIVE_LISTS_MASK_OFFSET]! & list) !== 0,
    entries: store.controlWords[ENTRY_COUNTS_BASE_OFFSET + list]!,
    revision: store.controlWords[REVISIONS_BASE_OFFSET + list]! >>> 0,
  }
}

/** Returns the number of entries on both lists together. */
export function accessEntryCount(store: Store): number {
  return accessListStatus(store, ALLOW_LIST).entries + accessListStatus(store, DENY_LIST).entries
}

/**
 * Returns the numbers of up to `max` records that are on any of `lists`, from the record `from` on. Their
 * info_hashes start with the hex digits of `prefix`.
 */
export function listedRecords(
  store: Store,
  lists: number,
  from = 0,
  max = Number.POSITIVE_INFINITY,
  prefix = '',
): number[] {
  const digits = Array.from(prefix, (digit) => Number.parseInt(digit, 16))
  const found: number[] = []
  for (
    let record = from;
    record < store.controlWords[ACCESS_HIGH_WATER_OFFSET]! && found.length < max;
    record++
  )
    if ((listsOf(store, record) & lists) !== 0 && startsWithDigits(store, record, digits)) found.push(record)
  return found
}

function startsWithDigits({ accessRecords }: Store, record: number, digits: readonly number[]): boolean {
  for (let i = 0; i < digits.length; i++) {
    // A word is little-endian, and the first digit of a byte is its high half.
    const word = accessRecords[record * ACCESS_RECORD_WORDS + (i >> 3)]!
    if (((word >>> (4 * ((i % 8) ^ 1))) & 15) !== digits[i]) return false
  }
  return true
}

/** Returns the info_hashes of records, with five words each. */
export function infoHashesOf({ accessRecords }: Store, records: readonly number[]): Int32Array {
  const hashes = new Int32Array(records.length * 5)
  for (let i = 0; i < hashes.length; i++)
    hashes[i] = accessRecords[records[Math.floor(i / 5)]! * ACCESS_RECORD_WORDS + (i % 5)]!
  return hashes
}

/**
 * Compares a list with `hashes`, which has five words per info_hash. Returns the info_hashes that the list
 * lacks, and those that only the list has. Yields whenever the caller should let other work run.
 */
export function* compareAccessList(store: Store, list: AccessList, hashes: Int32Array) {
  const isWanted = new Uint8Array(store.controlWords[ACCESS_HIGH_WATER_OFFSET]!)
  const missing = new Int32Array(hashes.length)
  let end = 0
  for (let at = 0; at < hashes.length; at += 5) {
    if (at % MAX_INFO_HASHES_PER_ENTRY === 0) yield
    const record = findRecord(store, hashes, at)
    if ((listsOf(store, record) & list) !== 0) isWanted[record] = 1
    else for (let i = 0; i < 5; i++) missing[end++] = hashes[at + i]!
  }
  const unwanted = listedRecords(store, list).filter((record) => !isWanted[record])
  return { missing: missing.subarray(0, end), extra: infoHashesOf(store, unwanted) }
}

/**
 * Changes one list. Call on the replica thread. `hashes` holds five words per info_hash. Revision 0 means the
 * next revision. Changes nothing if `revision` is not newer than the list's, or if the lists would exceed
 * their capacity.
 */
export function changeAccessList(
  store: Store,
  list: AccessList,
  operation: AccessOperation,
  revision: number,
  hashes: Int32Array,
): void {
  const c = store.controlWords
  const before = accessListStatus(store, list)
  const isAddition = operation === 'replace' || operation === 'add' || operation === 'insert'
  const kept = accessEntryCount(store) - (operation === 'replace' ? before.entries : 0)
  if (revision !== 0 && revision <= before.revision) return
  if (isAddition && kept + hashes.length / 5 > store.limits.access) return
  Atomics.add(c, SEQLOCK_OFFSET, 1)
  if (operation === 'replace' || operation === 'off') {
    // The records that stay are not written, so other shards get only the difference.
    const staying = new Set<number>()
    for (let at = 0; isAddition && at < hashes.length; at += 5) staying.add(findRecord(store, hashes, at))
    for (const record of listedRecords(store, list))
      if (!staying.has(record))
        setMembership(store, list, store.accessRecords, record * ACCESS_RECORD_WORDS, false)
  }
  for (let at = 0; at < hashes.length; at += 5) setMembership(store, list, hashes, at, isAddition)
  const deniesNothing =
    operation === 'remove' && list === DENY_LIST && c[ENTRY_COUNTS_BASE_OFFSET + list] === 0
  if (operation === 'off' || operation === 'deactivate' || deniesNothing)
    c[ACTIVE_LISTS_MASK_OFFSET]! &= ~list
  else if (operation !== 'insert' && operation !== 'delete') c[ACTIVE_LISTS_MASK_OFFSET]! |= list
  c[REVISIONS_BASE_OFFSET + list] = revision || before.revision + 1
  Atomics.add(c, SEQLOCK_OFFSET, 1)
}

/**
 * Yields the records below `end` that changed after the configuration version `since`, for another shard.
 * Each is its number followed by its words.
 */
export function* changedAccessRecords({ accessRecords }: Store, since: number, end: number) {
  const changed: number[] = []
  for (let record = 0, k = 0; record < end; record++, k += ACCESS_RECORD_WORDS) {
    if (accessRecords[k + LISTS_OFFSET]! >> VERSION_SHIFT <= since) continue
    changed.push(record)
    for (let i = 0; i < ACCESS_RECORD_WORDS; i++) changed.push(accessRecords[k + i]!)
    if (changed.length >= MAX_INFO_HASHES_PER_ENTRY * 5) yield Int32Array.from(changed.splice(0))
  }
  if (changed.length > 0) yield Int32Array.from(changed)
}

/** Stores what `changedAccessRecords` yielded on shard 0, which checks that its lists fit every shard. */
export function copyAccessRecords(store: Store, payload: Int32Array): void {
  Atomics.add(store.controlWords, SEQLOCK_OFFSET, 1)
  for (let at = 0; at < payload.length; at += 1 + ACCESS_RECORD_WORDS)
    if (payload[at]! < store.limits.access)
      writeRecord(store, payload[at]!, payload, at + 1, payload[at + 1 + LISTS_OFFSET]! & BOTH_LISTS)
  Atomics.add(store.controlWords, SEQLOCK_OFFSET, 1)
}

/** Empties the index. Call it before the records are overwritten in bulk. */
export function clearAccessIndex(store: Store): void {
  if (accessEntryCount(store) > 0) store.accessIndex.fill(0, 0, chainCountOf(store))
}

/** Adds all records to the empty index. Call it after the records and the hash key were loaded in bulk. */
export function buildAccessIndex(store: Store): void {
  for (const record of listedRecords(store, BOTH_LISTS)) addToChain(store, record)
}

function setMembership(store: Store, list: AccessList, hashes: Int32Array, at: number, on: boolean): void {
  const { controlWords: c, accessRecords } = store
  let record = findRecord(store, hashes, at)
  const before = listsOf(store, record)
  const lists = on ? before | list : before & ~list
  if (lists === before) return
  if (record < 0) {
    record = (c[FREE_LIST_OFFSET] || c[ACCESS_HIGH_WATER_OFFSET]! + 1) - 1
    c[FREE_LIST_OFFSET] = accessRecords[record * ACCESS_RECORD_WORDS]!
  }
  writeRecord(store, record, hashes, at, lists)
  if (lists !== 0) return
  accessRecords[record * ACCESS_RECORD_WORDS] = c[FREE_LIST_OFFSET]!
  c[FREE_LIST_OFFSET] = record + 1
}

/** Gives a record the info_hash at hashes[at] and its lists, and updates the index and the counts. */
function writeRecord(store: Store, record: number, hashes: Int32Array, at: number, lists: number): void {
  const { controlWords: c, accessRecords, accessIndex } = store
  const k = record * ACCESS_RECORD_WORDS
  const before = listsOf(store, record)
  if (before !== 0) {
    let previous = headOffsetOf(store, accessRecords, k)
    while (accessIndex[previous] !== record + 1) previous = nextOffsetOf(store, accessIndex[previous]! - 1)
    accessIndex[previous] = accessIndex[nextOffsetOf(store, record)]!
  }
  store.regions.accessRecords.copyBeforeWrite(k, ACCESS_RECORD_WORDS)
  for (let i = 0; i < 5; i++) accessRecords[k + i] = lists === 0 ? 0 : hashes[at + i]!
  accessRecords[k + LISTS_OFFSET] = lists | (c[layout.CTRL_CONFIG_VERSION_OFFSET]! << VERSION_SHIFT)
  if (lists !== 0) addToChain(store, record)
  c[ENTRY_COUNTS_BASE_OFFSET + ALLOW_LIST]! += (lists & 1) - (before & 1)
  c[ENTRY_COUNTS_BASE_OFFSET + DENY_LIST]! += (lists >> 1) - (before >> 1)
  c[ACCESS_HIGH_WATER_OFFSET] = Math.max(c[ACCESS_HIGH_WATER_OFFSET]!, record + 1)
}

function addToChain(store: Store, record: number): void {
  const head = headOffsetOf(store, store.accessRecords, record * ACCESS_RECORD_WORDS)
  store.accessIndex[nextOffsetOf(store, record)] = store.accessIndex[head]!
  store.accessIndex[head] = record + 1
}

/**
 * Returns the number of the record with the info_hash at words[at], or -1. While a shard copies the lists, it
 * may have two. The highest counts, because the order of a chain differs between replicas.
 */
function findRecord(store: Store, words: Int32Array, at: number): number {
  const { accessRecords, accessIndex } = store
  let found = -1
  let record = accessIndex[headOffsetOf(store, words, at)]! - 1
  for (; record >= 0; record = accessIndex[nextOffsetOf(store, record)]! - 1) {
    let i = 0
    while (i < 5 && accessRecords[record * ACCESS_RECORD_WORDS + i] === words[at + i]) i++
    if (i === 5 && record > found) found = record
  }
  return found
}

function listsOf(store: Store, record: number): number {
  return record < 0 ? 0 : store.accessRecords[record * ACCESS_RECORD_WORDS + LISTS_OFFSET]! & BOTH_LISTS
}

function headOffsetOf(store: Store, words: Int32Array, at: number): number {
  return (store.hashInfoHash(words, at) >>> 1) % chainCountOf(store)
}

function nextOffsetOf(store: Store, record: number): number {
  return chainCountOf(store) + record
}

/** The index fills its whole buffer, so it stays valid when the table grows. */
function chainCountOf({ accessIndex }: Store): number {
  return accessIndex.length >>> 1
}
