// The replicated credential table: passkeys for standard clients, client keys for agents, and control API
// tokens. The state machine writes it (issuer.ts, accounting.ts), and any thread can read consistent records
// through this module. The table holds no secrets. Passkeys and client keys are derived from a record number
// and the cluster's keys in the control block, and only the hash of a token or an imported passkey is stored.
//
// Each record in the `credentialRecords` buffer has 32 words (CREDENTIAL_WORDS):
//   0      seqlock sequence (odd while being written)
//   1      kind | role << 8 | flags, 0 if the slot is free
//   2      number: slot % 65536 | generation << 16 | floor(slot / 65536) << 27
//   3      expiry in Unix seconds, 0 for never
//   4      creation time in Unix seconds
//   5      maximum concurrent clients per torrent, 0 for no limit
//   6      current peers
//   7      number of accounted announces
//   8-9    bytes downloaded (float64)
//   10-11  bytes uploaded (float64)
//   12     cluster time of the last accounted announce in seconds + 1, 0 for never
//   13     ID of the proposal that created it; for an imported passkey, the serial of its import
//   14-18  info_hash, all zero for any torrent; for a token or an imported passkey, 14-21 hold its hash
//   21     salt of a passkey or client key that Skep issued, or 0 if it is unsalted
//   22-29  name in UTF-8, zero-padded
//   30     hour of cluster time << 21 | transfer feed lines in that hour; in a free slot, the free list link
//   31     with shards, the configuration version of the last change (tracker/swarm/slots/config.ts)
//
// A reused slot gets a new generation, so an old passkey matches no record. After a recovery or a restore,
// the numbers of lost credentials are issued again. The salt keeps their secrets invalid.

import { HAS_PASSKEY_FLAG, isLeave, SEEDER_FLAG } from '../table/change.ts'
import {
  CREDENTIAL_WORDS,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_PASSKEY_IMPORT_OFFSET,
  CTRL_SIGNING_KEY_GENERATION_OFFSET,
  CTRL_SIGNING_KEYS_OFFSET,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { CTRL_PASSKEY_MODE_OFFSET } from '../table/settings.ts'
import type { Store } from '../table/store.ts'
import {
  BY_NAME,
  BY_PASSKEY_HASH,
  linkOffsetOf,
  NAME_WORDS,
  nameChainHeadOffset,
  passkeyHashChainHeadOffset,
} from './credential-index.ts'

/** Maximum length of a credential's name, in UTF-8 bytes. */
export const MAX_CREDENTIAL_NAME_BYTES = 32

export const KIND_PASSKEY = 1
export const KIND_CLIENT_KEY = 2
export const KIND_API_TOKEN = 3
/** Not a credential, but what an open import will change in a passkey (passkey-import.ts). */
export const KIND_STAGED_UPDATE = 4
export const CREDENTIAL_KINDS = ['', 'passkey', 'key', 'token'] as const
export const ROLES = ['', 'reader', 'operator', 'admin'] as const
export type CredentialKind = 'passkey' | 'key' | 'token'
export type Role = 'reader' | 'operator' | 'admin'

/** Values of the `passkeys` setting, as returned by `passkeyMode`. */
export const PASSKEYS_OFF = 0
export const PASSKEYS_REQUIRED = 2

export const CREDENTIAL_KIND_OFFSET = 1
export const CREDENTIAL_NUMBER_OFFSET = 2
export const CREDENTIAL_EXPIRY_OFFSET = 3
export const CREDENTIAL_CREATED_AT_OFFSET = 4
export const CREDENTIAL_MAX_PEERS_OFFSET = 5
export const CREDENTIAL_PEER_COUNT_OFFSET = 6
export const CREDENTIAL_ANNOUNCES_OFFSET = 7
export const CREDENTIAL_DOWNLOADED_OFFSET = 8
export const CREDENTIAL_UPLOADED_OFFSET = 10
export const CREDENTIAL_LAST_SEEN_OFFSET = 12
export const CREDENTIAL_PROPOSAL_ID_OFFSET = 13
export const CREDENTIAL_IMPORT_SERIAL_OFFSET = 13
export const CREDENTIAL_HASH_OFFSET = 14
export const CREDENTIAL_SALT_OFFSET = 21
export const CREDENTIAL_NAME_OFFSET = 22
export const CREDENTIAL_FEED_LINES_OFFSET = 30
export const CREDENTIAL_NEXT_FREE_OFFSET = 30
export const CREDENTIAL_CONFIG_VERSION_OFFSET = 31
const INFO_HASH_WORDS = 5
/** Flag in the kind word: the passkey was imported from another tracker, and the record holds its hash. */
export const IMPORTED_FLAG = 1 << 16
/** Flag in the kind word: the import added only the hash, to a record that a backup had stripped of it. */
export const EXISTED_BEFORE_IMPORT_FLAG = 1 << 17
/** Flag in the kind word: the passkey may seed, but not download. */
export const SEED_ONLY_FLAG = 1 << 18
/** The top byte of the kind word counts how often the secret was replaced. Older peers are evicted. */
export const ONE_RESET = 1 << 24
export const RESET_COUNT_MASK = 0xff << 24
/** The low bits of a credential number select a slot within a group, and the top bits select the group. */
export const SLOTS_PER_GROUP = 0x10000
export const SLOT_GROUP_SHIFT = 27
/** Maximum number of records that a lookup visits in one index chain. Real chains have only a few. */
const MAX_CHAIN_STEPS = 4096
/** Maximum number of index searches for one lookup while the table keeps changing. */
const MAX_SEARCH_TRIES = 4
/**
 * A reader retries a record that is being written this often without a pause. After that, the writer is
 * probably descheduled, so the reader sleeps for a millisecond before each further attempt.
 */
const READ_TRIES_WITHOUT_PAUSE = 1024
const MAX_READ_TRIES = READ_TRIES_WITHOUT_PAUSE + 3000

export type Credential = {
  readonly kind: CredentialKind
  readonly number: number
  /** Unique among credentials of the same kind. */
  readonly name: string
  /** The torrent that a passkey is limited to. Null if it is valid for all torrents. */
  readonly infoHash: Uint8Array | null
  /** True for a passkey that was imported. Its text cannot be recovered. */
  readonly isImported: boolean
  /** The role of a token. Null for other kinds. */
  readonly role: Role | null
  /** The SHA-256 of a token. Null for other kinds. */
  readonly tokenHash: Uint8Array | null
  /** Unix time of expiry, or 0 for never. */
  readonly expirySeconds: number
  readonly createdAtSeconds: number
  /** Maximum number of concurrent clients per torrent, or 0 for no limit. */
  readonly maxPeers: number
  readonly canDownload: boolean
  /** Current number of peers over all torrents. */
  readonly peers: number
  readonly announces: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** Seconds of cluster time since the last accounted announce. Null if there has been none. */
  readonly seenSecondsAgo: number | null
  readonly proposalId: number
  /** Random word that the secret of an issued passkey or client key depends on. */
  readonly salt: number
}

/** The secrets from which passkeys and client keys are derived. A key is null until it has been generated. */
export type CredentialSigningKeys = {
  /**
   * Generation of the passkey signing key, which increases with each rotation. The previous key's generation
   * is one less.
   */
  readonly generation: number
  readonly signingKey: Uint8Array | null
  readonly previousSigningKey: Uint8Array | null
  readonly clientKeySecret: Uint8Array | null
}

export function passkeyMode(store: Store): number {
  return store.controlWords[CTRL_PASSKEY_MODE_OFFSET]!
}

/**
 * Returns the revision of the credential table. It changes when a credential is added or revoked or the
 * signing key is rotated, but not with traffic accounting.
 */
export function credentialsRevision(store: Store): number {
  return Atomics.load(store.controlWords, CTRL_CREDENTIALS_OFFSET)
}

/**
 * Returns the word offset of the record with this number, or -1 if there is none. The read is unsynchronized,
 * so other threads than the writer may use it only as a hint.
 */
export function credentialOffsetOf(store: Store, number: number): number {
  const k = slotOfNumber(number) * CREDENTIAL_WORDS
  const C = store.credentialRecords
  return C[k + CREDENTIAL_KIND_OFFSET] !== 0 && C[k + CREDENTIAL_NUMBER_OFFSET] === (number | 0) ? k : -1
}

/** Like `credentialOffsetOf`, but returns -1 for other credentials than passkeys. */
export function passkeyOffsetOf(store: Store, number: number): number {
  const k = credentialOffsetOf(store, number)
  return k >= 0 && (store.credentialRecords[k + CREDENTIAL_KIND_OFFSET]! & 0xff) === KIND_PASSKEY ? k : -1
}

/** Returns a view of the name of the passkey with this number, or null. Replica thread only. */
export function passkeyNameWordsOf(store: Store, number: number): Int32Array | null {
  const k = passkeyOffsetOf(store, number)
  const name = k + CREDENTIAL_NAME_OFFSET
  return k < 0 ? null : store.credentialRecords.subarray(name, name + NAME_WORDS)
}

/** True if the change record that begins with `word0` would store a leecher whose passkey may only seed. */
export function isBarredLeecher(store: Store, word0: number, passkey: number): boolean {
  if ((word0 & (HAS_PASSKEY_FLAG | SEEDER_FLAG)) !== HAS_PASSKEY_FLAG || isLeave(word0)) return false
  const k = store.supportsSiteRules ? credentialOffsetOf(store, passkey) : -1
  return k >= 0 && (store.credentialRecords[k + CREDENTIAL_KIND_OFFSET]! & SEED_ONLY_FLAG) !== 0
}

/** Returns the only slot that can hold the credential with this number. */
function slotOfNumber(number: number): number {
  const position = number & (SLOTS_PER_GROUP - 1)
  const slot = (number >>> SLOT_GROUP_SHIFT) * SLOTS_PER_GROUP + position
  // No record matches a number beyond the table, so any slot will do for it.
  return slot < MAX_CREDENTIALS ? slot : 0
}

/** Returns the number of committed passkey imports. It is also the serial of the most recent one. */
export function committedImportCount(store: Store): number {
  return store.controlWords[CTRL_PASSKEY_IMPORT_OFFSET]!
}

/** True if the record at words[k] belongs to an import that is not committed. Its passkey is not valid. */
export function isStagedRecord(store: Store, words: Int32Array, k: number): boolean {
  return (
    (words[k + CREDENTIAL_KIND_OFFSET]! & IMPORTED_FLAG) !== 0 &&
    words[k + CREDENTIAL_IMPORT_SERIAL_OFFSET]! > committedImportCount(store)
  )
}

/** True if the record at words[k] exists only for an import that is not committed. Readers skip it. */
export function isHiddenRecord(store: Store, words: Int32Array, k: number): boolean {
  return (
    isStagedRecord(store, words, k) && (words[k + CREDENTIAL_KIND_OFFSET]! & EXISTED_BEFORE_IMPORT_FLAG) === 0
  )
}

/** False if the hash of the token or imported passkey at words[k] was removed for a backup. */
export function hasStoredHash(words: Int32Array, k: number): boolean {
  for (let i = CREDENTIAL_HASH_OFFSET; i < CREDENTIAL_NAME_OFFSET; i++) if (words[k + i] !== 0) return true
  return false
}

/**
 * Reads one credential at a time into its fields, safely against the concurrent writer and without
 * allocating.
 */
export class CredentialLookup {
  kind = 0
  number = 0
  slot = 0
  expirySeconds = 0
  maxPeers = 0
  peers = 0
  isImported = false
  /** True if the credential belongs to an import that is not committed. */
  isStaged = false
  isValidForAllTorrents = false
  readonly infoHash = new Int32Array(INFO_HASH_WORDS)
  /** A copy of the whole record. */
  readonly recordWords = new Int32Array(CREDENTIAL_WORDS)
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
  }

  get canDownload(): boolean {
    return (this.recordWords[CREDENTIAL_KIND_OFFSET]! & SEED_ONLY_FLAG) === 0
  }

  get salt(): number {
    return this.recordWords[CREDENTIAL_SALT_OFFSET]!
  }

  /** Loads the credential with this number. Returns false if it does not exist or was revoked. */
  loadByNumber(number: number): boolean {
    return this.loadSlot(slotOfNumber(number)) && this.number === number >>> 0
  }

  /** Loads the credential of a kind (such as KIND_PASSKEY) with this name. Returns false if there is none. */
  loadByName(kind: number, name: string): boolean {
    searchedNameBytes.fill(0).write(name)
    const head = nameChainHeadOffset(this.store, searchedName, 0)
    return this.search(BY_NAME, head, kind, CREDENTIAL_NAME_OFFSET, searchedName)
  }

  /** Loads the imported passkey with this hash (passkey-hash.ts). Returns false if there is none. */
  loadByPasskeyHash(hash: Int32Array, kind = KIND_PASSKEY): boolean {
    const head = passkeyHashChainHeadOffset(hash, 0)
    return this.search(BY_PASSKEY_HASH, head, kind, CREDENTIAL_HASH_OFFSET, hash) && this.isImported
  }

  /** Searches an index chain for the record of a kind that has `key` at the word offset `field`. */
  private search(index: number, head: number, kind: number, field: number, key: Int32Array): boolean {
    const { store } = this
    const { credentialIndex, credentialRecords } = store
    for (let tries = 0; tries < MAX_SEARCH_TRIES; tries++) {
      const revision = credentialsRevision(store)
      let slot = credentialIndex[head]! - 1
      for (let steps = 0; slot >= 0 && steps < MAX_CHAIN_STEPS; steps++) {
        const isCandidate =
          credentialRecords[slot * CREDENTIAL_WORDS + field] === key[0] && this.loadSlot(slot)
        if (isCandidate && this.kind === kind && wordsEqual(this.recordWords, field, key)) return true
        slot = credentialIndex[linkOffsetOf(index, slot)]! - 1
      }
      // If a slot was reused meanwhile, its link may have led into another chain.
      if (credentialsRevision(store) === revision) break
    }
    return false
  }

  private loadSlot(slot: number): boolean {
    const { recordWords, infoHash } = this
    if (!tryReadCredentialRecord(this.store, slot * CREDENTIAL_WORDS, recordWords)) return false
    this.kind = recordWords[CREDENTIAL_KIND_OFFSET]! & 0xff
    this.number = recordWords[CREDENTIAL_NUMBER_OFFSET]! >>> 0
    this.slot = slot
    this.expirySeconds = recordWords[CREDENTIAL_EXPIRY_OFFSET]! >>> 0
    this.maxPeers = recordWords[CREDENTIAL_MAX_PEERS_OFFSET]!
    this.peers = recordWords[CREDENTIAL_PEER_COUNT_OFFSET]!
    this.isImported = (recordWords[CREDENTIAL_KIND_OFFSET]! & IMPORTED_FLAG) !== 0
    this.isStaged = isStagedRecord(this.store, recordWords, 0)
    let any = 0
    for (let i = 0; i < INFO_HASH_WORDS; i++) any |= infoHash[i] = recordWords[CREDENTIAL_HASH_OFFSET + i]!
    this.isValidForAllTorrents = this.isImported || any === 0
    return this.kind !== 0
  }
}

/**
 * Returns the number of the valid imported passkey with this hash, or 0 if it finds none. It is the fast path
 * for announces and compares records in place. It can miss a passkey whose record or chain is being written,
 * so confirm a miss with `CredentialLookup.loadByPasskeyHash`.
 */
export function tryFindImportedPasskeyNumber(store: Store, hash: Int32Array): number {
  const { credentialIndex, credentialRecords: C } = store
  // Weakly ordered CPUs need the fence in `tryReadCredentialRecord`.
  if (!store.buffers.hasStrongMemoryOrder) return 0
  let slot = credentialIndex[passkeyHashChainHeadOffset(hash, 0)]! - 1
  for (let steps = 0; slot >= 0 && steps < MAX_CHAIN_STEPS; steps++) {
    const k = slot * CREDENTIAL_WORDS
    const h = k + CREDENTIAL_HASH_OFFSET
    if (C[h] === hash[0]) {
      const sequence = Atomics.load(C, k)
      let difference = sequence & 1
      for (let i = 0; i < 8; i++) difference |= C[h + i]! ^ hash[i]!
      const isValid = (C[k + CREDENTIAL_KIND_OFFSET]! & IMPORTED_FLAG) !== 0 && !isStagedRecord(store, C, k)
      const number = C[k + CREDENTIAL_NUMBER_OFFSET]!
      return difference === 0 && isValid && Atomics.load(C, k) === sequence ? number >>> 0 : 0
    }
    slot = credentialIndex[linkOffsetOf(BY_PASSKEY_HASH, slot)]! - 1
  }
  return 0
}

/** The name that `loadByName` searches for, encoded as in a record. */
const searchedName = new Int32Array(NAME_WORDS)
const searchedNameBytes = Buffer.from(searchedName.buffer)

/**
 * Copies a consistent version of the record at word offset `k`. Returns false if every attempt overlapped a
 * write.
 */
function tryReadCredentialRecord(store: Store, k: number, to: Int32Array): boolean {
  const C = store.credentialRecords
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(C, k)
    if ((sequence & 1) !== 0) {
      if (tries >= READ_TRIES_WITHOUT_PAUSE) Atomics.wait(C, k, sequence, 1)
      continue
    }
    for (let i = 1; i < CREDENTIAL_WORDS; i++) to[i] = C[k + i]!
    // On weakly ordered CPUs, plain reads can be reordered after an atomic load. A compare-exchange acts as a
    // fence.
    const now = store.buffers.hasStrongMemoryOrder
      ? Atomics.load(C, k)
      : Atomics.compareExchange(C, k, sequence, sequence)
    if (now === sequence) return true
  }
  return false
}

export function findCredentialByNumber(store: Store, number: number): Credential | null {
  const lookup = new CredentialLookup(store)
  return lookup.loadByNumber(number) ? decodeCredential(store, lookup.recordWords) : null
}

export function findCredentialByName(store: Store, kind: CredentialKind, name: string): Credential | null {
  const lookup = new CredentialLookup(store)
  const found = lookup.loadByName(CREDENTIAL_KINDS.indexOf(kind), name)
  const credential = found ? decodeCredential(store, lookup.recordWords) : null
  // The lookup truncates a name that is too long.
  return credential?.name === name ? credential : null
}

/** Returns all credentials of a kind, sorted by name. */
export function listCredentials(store: Store, kind: CredentialKind): Credential[] {
  return readCredentialPage(store, kind, 0, MAX_CREDENTIALS).credentials.sort((a, b) =>
    a.name < b.name ? -1 : 1,
  )
}

/** Few enough that a search does not delay HTTP announces for long. */
const MAX_SEARCHED_SLOTS_PER_PAGE = 16_384

/**
 * One page of credentials. `nextPageSlot` is the table slot where the next page starts, or 0 on the last
 * page.
 */
export type CredentialPage = { readonly credentials: Credential[]; readonly nextPageSlot: number }

/**
 * Returns up to `limit` credentials of a kind, starting at table slot `from`. A credential that exists during
 * the whole listing appears on exactly one page. With `matchesName`, a page before the last may be short.
 */
export function readCredentialPage(
  store: Store,
  kind: CredentialKind,
  from: number,
  limit: number,
  matchesName?: (name: string) => boolean,
): CredentialPage {
  const words = new Int32Array(CREDENTIAL_WORDS)
  const credentials: Credential[] = []
  const C = store.credentialRecords
  const wanted = CREDENTIAL_KINDS.indexOf(kind)
  const end = Math.min(store.controlWords[CTRL_CREDENTIALS_OFFSET + 1]!, MAX_CREDENTIALS)
  for (let slot = from; slot < end; slot++) {
    const k = slot * CREDENTIAL_WORDS
    if ((C[k + CREDENTIAL_KIND_OFFSET]! & 0xff) !== wanted) continue
    if (isHiddenRecord(store, C, k)) continue
    if (credentials.length === limit || (matchesName && slot - from >= MAX_SEARCHED_SLOTS_PER_PAGE))
      return { credentials, nextPageSlot: slot }
    if (!tryReadCredentialRecord(store, k, words) || matchesName?.(decodeName(words)) === false) continue
    const credential = decodeCredential(store, words)
    if (credential?.kind === kind) credentials.push(credential)
  }
  return { credentials, nextPageSlot: 0 }
}

function wordsEqual(words: Int32Array, at: number, other: Int32Array): boolean {
  for (let i = 0; i < other.length; i++) if (words[at + i] !== other[i]) return false
  return true
}

function decodeCredential(store: Store, words: Int32Array<ArrayBuffer>): Credential | null {
  const kind = CREDENTIAL_KINDS[words[CREDENTIAL_KIND_OFFSET]! & 0xff] ?? ''
  if (kind === '' || isHiddenRecord(store, words, 0)) return null
  const isImported = (words[CREDENTIAL_KIND_OFFSET]! & IMPORTED_FLAG) !== 0
  const amounts = new Float64Array(words.buffer)
  const hash = words.subarray(CREDENTIAL_HASH_OFFSET, CREDENTIAL_HASH_OFFSET + INFO_HASH_WORDS)
  const seen = words[CREDENTIAL_LAST_SEEN_OFFSET]!
  return {
    kind,
    number: words[CREDENTIAL_NUMBER_OFFSET]! >>> 0,
    name: decodeName(words),
    infoHash:
      kind !== 'passkey' || isImported || hash.every((word) => word === 0)
        ? null
        : new Uint8Array(hash.slice().buffer),
    isImported,
    role: ROLES[(words[CREDENTIAL_KIND_OFFSET]! >>> 8) & 0xff] || null,
    tokenHash:
      kind === 'token'
        ? new Uint8Array(words.slice(CREDENTIAL_HASH_OFFSET, CREDENTIAL_NAME_OFFSET).buffer)
        : null,
    expirySeconds: words[CREDENTIAL_EXPIRY_OFFSET]! >>> 0,
    createdAtSeconds: words[CREDENTIAL_CREATED_AT_OFFSET]! >>> 0,
    maxPeers: words[CREDENTIAL_MAX_PEERS_OFFSET]!,
    canDownload: (words[CREDENTIAL_KIND_OFFSET]! & SEED_ONLY_FLAG) === 0,
    peers: words[CREDENTIAL_PEER_COUNT_OFFSET]!,
    announces: words[CREDENTIAL_ANNOUNCES_OFFSET]! >>> 0,
    downloadedBytes: amounts[CREDENTIAL_DOWNLOADED_OFFSET / 2]!,
    uploadedBytes: amounts[CREDENTIAL_UPLOADED_OFFSET / 2]!,
    seenSecondsAgo: seen === 0 ? null : Math.max(0, Math.floor(store.timeMs / 1000) - (seen - 1)),
    proposalId: words[CREDENTIAL_PROPOSAL_ID_OFFSET]! >>> 0,
    salt: words[CREDENTIAL_SALT_OFFSET]!,
  }
}

/** Decodes the name at words[at], by default that of a credential record. */
export function decodeName(words: Int32Array<ArrayBuffer>, at = CREDENTIAL_NAME_OFFSET): string {
  const bytes = new Uint8Array(words.buffer, at * 4, NAME_WORDS * 4)
  const end = bytes.indexOf(0)
  return decoder.decode(end < 0 ? bytes : bytes.subarray(0, end))
}

const decoder = new TextDecoder()

/** Encodes a name as it is stored in a record. */
export function encodeName(name: string): Int32Array<ArrayBuffer> {
  const bytes = new Uint8Array(MAX_CREDENTIAL_NAME_BYTES)
  new TextEncoder().encodeInto(name, bytes)
  return new Int32Array(bytes.buffer)
}

/** Returns the cluster's signing keys. Call it again when `credentialsRevision` has changed. */
export function readSigningKeys(store: Store): CredentialSigningKeys {
  for (;;) {
    const before = credentialsRevision(store)
    const key = (i: number): Uint8Array | null => {
      const at = CTRL_SIGNING_KEYS_OFFSET + i * 8
      const words = new Int32Array(store.controlWords.subarray(at, at + 8))
      return words.every((word) => word === 0) ? null : new Uint8Array(words.buffer)
    }
    const keys = {
      generation: store.controlWords[CTRL_SIGNING_KEY_GENERATION_OFFSET]!,
      signingKey: key(0),
      previousSigningKey: key(1),
      clientKeySecret: key(2),
    }
    if ((before & 1) === 0 && credentialsRevision(store) === before) return keys
  }
}
