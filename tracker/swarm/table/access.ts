// The replicated allow and deny lists of info_hashes. A denied info_hash is always rejected. While the allow
// list is active, any info_hash that is not on it is rejected too. A seqlock guards both lists. The swarm
// of a rejected info_hash is hidden (peers/hidden-swarms.ts).
//
// The lists share the records in `accessRecords`, which never move. A link is a record's number + 1.
//
// `accessIndex` has the head of each hash chain, and then the link that follows each record in its chain. It
// is not in snapshots.

import { StepMeter } from '@skep/wire/steps.ts'
import { ACCESS_RECORD, COPIED_ACCESS_RECORD } from '../records/access.ts'
import { CONTROL } from '../records/control.ts'
import { areWordsEqual, copyWords, type ReadonlyWords } from '../records/record.ts'
import { INFO_HASH_WORDS } from '../records/torrent.ts'
import { type AccessOperation, EFFECT_ON_ENTRIES, isActiveAfter } from './list-operations.ts'
import type { Store } from './store.ts'

const RECORD_WORDS = ACCESS_RECORD.wordCount
/** The field `lists` has the lowest bits of this word. */
const LISTS_OFFSET = ACCESS_RECORD.offsets.lists
const SEQLOCK = CONTROL.offsets.accessSeqlock

export const ALLOW_LIST = 1
export const DENY_LIST = 2
export type AccessList = typeof ALLOW_LIST | typeof DENY_LIST
const BOTH_LISTS = ALLOW_LIST | DENY_LIST
/** The names of each list's fields in the control block. */
const ENTRIES = { [ALLOW_LIST]: 'allowListEntries', [DENY_LIST]: 'denyListEntries' } as const
const REVISION = { [ALLOW_LIST]: 'allowListRevision', [DENY_LIST]: 'denyListRevision' } as const

/** Maximum number of info_hashes in one log entry, and so in an atomic change. */
export const MAX_INFO_HASHES_PER_ENTRY = 32_768
/** The size of each step of longer work. It is small, because every lookup misses the CPU's caches. */
export const INFO_HASHES_PER_STEP = 4096
/** Maximum number of attempts to read the lists during a change. They take far longer than one change. */
const MAX_READ_TRIES = 1 << 24

/** True if the lists allow the info_hash at words[at]. */
export function isTorrentAllowed(store: Store, words: ReadonlyWords, at: number): boolean {
  const { control, controlWords } = store
  if (control.activeAccessLists === 0) return true
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(controlWords, SEQLOCK)
    if ((sequence & 1) === 1) continue
    const active = control.activeAccessLists
    const lists = listsOf(store, findRecord(store, words, at)) & active
    if (Atomics.load(controlWords, SEQLOCK) === sequence) return lists === (active & ALLOW_LIST)
  }
  return true // The lists kept changing. The state machine checks them again at commit.
}

/** True if the deny list is active and has the info_hash at words[at]. It may miss a concurrent change. */
export function isOnDenyList(store: Store, words: Int32Array, at: number): boolean {
  return (listsOf(store, findRecord(store, words, at)) & store.control.activeAccessLists & DENY_LIST) !== 0
}

/** True if the allow list, on or off, has the info_hash at words[at]. It may miss a concurrent change. */
export function isOnAllowList(store: Store, words: ReadonlyWords, at: number): boolean {
  return (listsOf(store, findRecord(store, words, at)) & ALLOW_LIST) !== 0
}

export function accessListStatus({ control }: Store, list: AccessList) {
  const active = (control.activeAccessLists & list) !== 0
  return { active, entries: control[ENTRIES[list]], revision: control[REVISION[list]] }
}

/** Returns the number of entries on both lists together. */
export function accessEntryCount({ control }: Store): number {
  return control.allowListEntries + control.denyListEntries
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
  for (let record = from; record < store.accessRecords.state.highWater && found.length < max; record++)
    if ((listsOf(store, record) & lists) !== 0 && startsWithDigits(store, record, digits)) found.push(record)
  return found
}

function startsWithDigits({ accessRecords }: Store, record: number, digits: readonly number[]): boolean {
  for (let i = 0; i < digits.length; i++) {
    // A word is little-endian, and the first digit of a byte is its high half.
    const word = accessRecords.region.words[record * RECORD_WORDS + (i >> 3)]!
    if (((word >>> (4 * ((i % 8) ^ 1))) & 15) !== digits[i]) return false
  }
  return true
}

/** Returns the info_hashes of records, with five words each. */
export function infoHashesOf({ accessRecords }: Store, records: readonly number[]): Int32Array {
  const hashes = new Int32Array(records.length * INFO_HASH_WORDS)
  for (const [i, record] of records.entries())
    copyWords(accessRecords.region.words, record * RECORD_WORDS, hashes, i * INFO_HASH_WORDS, INFO_HASH_WORDS)
  return hashes
}

/** Returns all info_hashes of a list, with five words each. Call it on the replica thread. */
export function copyAccessList(store: Store, list: AccessList): Int32Array {
  const hashes = new Int32Array(store.control[ENTRIES[list]] * INFO_HASH_WORDS)
  const { words } = store.accessRecords.region
  const end = store.accessRecords.state.highWater * RECORD_WORDS
  // A backup copies the lists in one step, so this loop uses no views.
  for (let from = 0, to = 0; from < end && to < hashes.length; from += RECORD_WORDS)
    if ((words[from + LISTS_OFFSET]! & list) !== 0)
      for (let i = 0; i < INFO_HASH_WORDS; i++) hashes[to++] = words[from + i]!
  return hashes
}

/** Returns true if a list has all of `hashes`. Yields whenever the caller should let other work run. */
export function* hasAllInfoHashes(store: Store, list: AccessList, hashes: Int32Array) {
  const meter = new StepMeter(INFO_HASHES_PER_STEP)
  for (let at = 0; at < hashes.length; at += INFO_HASH_WORDS) {
    if (meter.isDue()) yield
    if ((listsOf(store, findRecord(store, hashes, at)) & list) === 0) return false
  }
  return true
}

/**
 * Compares a list with `hashes`, which has five words per info_hash. Returns the info_hashes that the list
 * lacks, and those that only the list has. Yields whenever the caller should let other work run.
 */
export function* compareAccessList(store: Store, list: AccessList, hashes: Int32Array) {
  const { region, state } = store.accessRecords
  const isWanted = new Uint8Array(state.highWater)
  const missing = new Int32Array(hashes.length)
  const extra = new Int32Array(isWanted.length * INFO_HASH_WORDS)
  const meter = new StepMeter(INFO_HASHES_PER_STEP)
  let [missingEnd, extraEnd] = [0, 0]
  for (let at = 0; at < hashes.length; at += INFO_HASH_WORDS) {
    if (meter.isDue()) yield
    const record = findRecord(store, hashes, at)
    if ((listsOf(store, record) & list) !== 0) isWanted[record] = 1
    else for (let i = 0; i < INFO_HASH_WORDS; i++) missing[missingEnd++] = hashes[at + i]!
  }
  for (let record = 0; record < isWanted.length; record++) {
    if (isWanted[record] === 1 || (listsOf(store, record) & list) === 0) continue
    for (let i = 0; i < INFO_HASH_WORDS; i++) extra[extraEnd++] = region.words[record * RECORD_WORDS + i]!
    if (meter.isDue()) yield
  }
  return { missing: missing.subarray(0, missingEnd), extra: extra.subarray(0, extraEnd) }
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
  const { control, controlWords } = store
  const before = accessListStatus(store, list)
  const effect = EFFECT_ON_ENTRIES[operation]
  const isAddition = effect !== 'remove' && operation !== 'clear'
  const kept = accessEntryCount(store) - (effect === 'replace' ? before.entries : 0)
  if (revision !== 0 && revision <= before.revision) return
  if (isAddition && kept + hashes.length / INFO_HASH_WORDS > store.limits.access) return
  Atomics.add(controlWords, SEQLOCK, 1)
  if (effect === 'replace') {
    // The records that stay are not written, so other shards get only the difference.
    const staying = new Set<number>()
    for (let at = 0; isAddition && at < hashes.length; at += INFO_HASH_WORDS)
      staying.add(findRecord(store, hashes, at))
    for (const record of listedRecords(store, list))
      if (!staying.has(record))
        setMembership(store, list, store.accessRecords.region.words, record * RECORD_WORDS, false)
  }
  for (let at = 0; at < hashes.length; at += INFO_HASH_WORDS)
    setMembership(store, list, hashes, at, isAddition)
  const deniesNothing = list === DENY_LIST && control.denyListEntries === 0
  if (isActiveAfter(operation, before, deniesNothing)) control.activeAccessLists |= list
  else control.activeAccessLists &= ~list
  control[REVISION[list]] = revision || before.revision + 1
  Atomics.add(controlWords, SEQLOCK, 1)
}

/**
 * Yields the records below `end` that changed after the configuration version `since`, for another shard.
 * Each is a COPIED_ACCESS_RECORD.
 */
export function* changedAccessRecords({ accessRecords }: Store, since: number, end: number) {
  const { wordCount, offsets } = COPIED_ACCESS_RECORD
  // These steps are longer, because each costs a round trip between the shards.
  const changed = new Int32Array(Math.min(end, 2 * INFO_HASHES_PER_STEP) * wordCount)
  let length = 0
  for (let record = 0; record < end; record++) {
    if (accessRecords.peek(record).configVersion <= since) continue
    copyWords(accessRecords.region.words, record * RECORD_WORDS, changed, length, RECORD_WORDS)
    changed[length + offsets.index] = record
    length += wordCount
    if (length < changed.length) continue
    yield changed.slice()
    length = 0
  }
  if (length > 0) yield changed.slice(0, length)
}

/** Stores what `changedAccessRecords` yielded on shard 0, which checks that its lists fit every shard. */
export function copyAccessRecords(store: Store, payload: Int32Array): void {
  Atomics.add(store.controlWords, SEQLOCK, 1)
  for (const { index, infoHash, lists } of COPIED_ACCESS_RECORD.decodeAll(payload))
    if (index < store.limits.access) writeRecord(store, index, infoHash, 0, lists)
  Atomics.add(store.controlWords, SEQLOCK, 1)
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
  const { accessRecords } = store
  const { state } = accessRecords
  let record = findRecord(store, hashes, at)
  const before = listsOf(store, record)
  const lists = on ? before | list : before & ~list
  if (lists === before) return
  if (record < 0) {
    record = state.firstFree === 0 ? state.highWater : state.firstFree - 1
    state.firstFree = accessRecords.peek(record).nextFree
  }
  writeRecord(store, record, hashes, at, lists)
  if (lists !== 0) return
  accessRecords.editAt(record).nextFree = state.firstFree
  state.firstFree = record + 1
}

/** Gives a record the info_hash at hashes[at] and its lists, and updates the index and the counts. */
function writeRecord(store: Store, record: number, hashes: ReadonlyWords, at: number, lists: number): void {
  const { control, accessRecords, accessIndex } = store
  const { words } = accessRecords.region
  const before = listsOf(store, record)
  if (before !== 0) {
    let previous = headOffsetOf(store, words, record * RECORD_WORDS)
    while (accessIndex[previous] !== record + 1) previous = nextOffsetOf(store, accessIndex[previous]! - 1)
    accessIndex[previous] = accessIndex[nextOffsetOf(store, record)]!
  }
  const written = accessRecords.editAt(record)
  for (let i = 0; i < INFO_HASH_WORDS; i++) words[written.offset + i] = lists === 0 ? 0 : hashes[at + i]!
  written.lists = lists
  written.configVersion = control.configVersion
  if (lists !== 0) addToChain(store, record)
  control.allowListEntries += Math.sign((lists & ALLOW_LIST) - (before & ALLOW_LIST))
  control.denyListEntries += Math.sign((lists & DENY_LIST) - (before & DENY_LIST))
}

function addToChain(store: Store, record: number): void {
  const head = headOffsetOf(store, store.accessRecords.region.words, record * RECORD_WORDS)
  store.accessIndex[nextOffsetOf(store, record)] = store.accessIndex[head]!
  store.accessIndex[head] = record + 1
}

/**
 * Returns the number of the record with the info_hash at words[at], or -1. While a shard copies the lists, it
 * may have two. The highest counts, because the order of a chain differs between replicas.
 */
function findRecord(store: Store, words: ReadonlyWords, at: number): number {
  const { accessRecords, accessIndex } = store
  let found = -1
  let record = accessIndex[headOffsetOf(store, words, at)]! - 1
  for (; record >= 0; record = accessIndex[nextOffsetOf(store, record)]! - 1)
    if (
      record > found &&
      areWordsEqual(accessRecords.region.words, record * RECORD_WORDS, words, at, INFO_HASH_WORDS)
    )
      found = record
  return found
}

function listsOf(store: Store, record: number): number {
  return record < 0 ? 0 : store.accessRecords.peek(record).lists
}

function headOffsetOf(store: Store, words: ReadonlyWords, at: number): number {
  return (store.hashInfoHash(words, at) >>> 1) % chainCountOf(store)
}

function nextOffsetOf(store: Store, record: number): number {
  return chainCountOf(store) + record
}

/** The index fills its whole buffer, so it stays valid when the table grows. */
function chainCountOf({ accessIndex }: Store): number {
  return accessIndex.length >>> 1
}
