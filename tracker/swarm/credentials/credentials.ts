// The replicated credential table: passkeys for standard clients, client keys for agents, and control API
// tokens (records/credential.ts). The state machine writes it (record-writer.ts), and any thread can read
// consistent records through this module. The table holds no secrets. Passkeys and client keys are derived
// from a record number and the cluster's keys in the control block, and only the hash of a token or an
// imported passkey is stored.
//
// A reused slot gets a new generation, so an old passkey matches no record. After a recovery or a restore,
// the numbers of lost credentials are issued again. The salt keeps their secrets invalid.

import { CONTROL } from '../records/control.ts'
import {
  CREDENTIAL,
  type CredentialRecord,
  type EditableCredential,
  MAX_CREDENTIAL_NAME_BYTES,
} from '../records/credential.ts'
import {
  areWordsEqual,
  copyRecord,
  copyWords,
  type EditableRecord,
  type ReadonlyWords,
} from '../records/record.ts'
import { CHANGE_BODY, HAS_PASSKEY_FLAG, isLeave, isSeeder, isWebPeer, readUint64 } from '../table/change.ts'
import { MAX_CREDENTIALS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import {
  BY_NAME,
  BY_PASSKEY_HASH,
  CREDENTIAL_NAME_WORDS,
  linkOffsetOf,
  nameChainHeadOffset,
  passkeyHashChainHeadOffset,
  TOKEN_CHANGES,
} from './credential-index.ts'
import { PASSKEY_HASH_WORDS, packAscii } from './passkey-hash.ts'

const { left: LEFT, passkey: PASSKEY } = CHANGE_BODY.offsets

export const NO_HASH: ReadonlyWords = new Int32Array(PASSKEY_HASH_WORDS)

export type CredentialKind = 'passkey' | 'key' | 'token'
export type Role = 'reader' | 'operator' | 'admin'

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

/**
 * Returns the revision of the credential table. It changes when a credential is added or revoked or the
 * signing key is rotated, but not with traffic accounting.
 */
export function credentialsRevision(store: Store): number {
  return Atomics.load(store.controlWords, CONTROL.offsets.credentialsRevision)
}

/** Like `credentialsRevision`, but it need not change with passkeys and client keys. */
export function tokensRevision(store: Store): string {
  const changes = Atomics.load(store.credentialIndex, TOKEN_CHANGES)
  return changes % 2 === 0 ? `${changes}` : `${changes} ${credentialsRevision(store)}`
}

/** Returns the table's record of the credential with this number, or null. Replica thread only. */
export function findCredential(store: Store, number: number): CredentialRecord | null {
  return peekCredential(store, number) && store.credentials.read(slotOfNumber(number))
}

/**
 * Like `findCredential`, but does not allocate, and the view is valid only until the next call. The read is
 * unsynchronized, so other threads than the writer may use it only as a hint.
 */
export function peekCredential(store: Store, number: number): CredentialRecord | null {
  const record = store.credentials.peek(slotOfNumber(number))
  return record.kind !== 'free' && record.number === number >>> 0 ? record : null
}

/**
 * True if the change record at words[at], whose body is at words[body], is of a leecher whose passkey may
 * only seed.
 */
export function isBarredLeecher(store: Store, words: Int32Array, at: number, body: number): boolean {
  const word0 = words[at]!
  if ((word0 & HAS_PASSKEY_FLAG) === 0 || isLeave(word0)) return false
  // A browser's first connection decides whether it is stored as a seeder, but each reports its own `left`.
  const isSeeding = isSeeder(word0) && (!isWebPeer(word0) || readUint64(words, body + LEFT) === 0)
  return !isSeeding && peekCredential(store, words[body + PASSKEY]!)?.isSeedOnly === true
}

/** Returns the only slot that can hold the credential with this number. */
export function slotOfNumber(number: number): number {
  const position = number & (SLOTS_PER_GROUP - 1)
  const slot = (number >>> SLOT_GROUP_SHIFT) * SLOTS_PER_GROUP + position
  // No record matches a number beyond the table, so any slot will do for it.
  return slot < MAX_CREDENTIALS ? slot : 0
}

/** A table, or a copy of its credentials. */
type ImportState = { readonly control: { readonly committedImports: number } }

/** True if a record belongs to an import that is not committed. Its passkey is not valid. */
export function isStaged(store: ImportState, record: CredentialRecord): boolean {
  return record.isImported && record.importSerial > store.control.committedImports
}

/** True if a record exists only for an import that is not committed. Readers skip it. */
export function isHidden(store: ImportState, record: CredentialRecord): boolean {
  return isStaged(store, record) && !record.existedBeforeImport
}

/** True if `hash` is for a passkey from another tracker, valid or not. */
export function hasPasskeyHash(record: CredentialRecord): boolean {
  return record.isImported || record.kind === 'revoked passkey'
}

/** False if the hash of a token or an imported passkey was removed for a backup. */
export function hasStoredHash({ memory, offset }: CredentialRecord): boolean {
  return !areWordsEqual(memory.words, offset + CREDENTIAL.offsets.hash, NO_HASH, 0, PASSKEY_HASH_WORDS)
}

/** Changes a copy of a passkey's record as a `staged update` says. */
export function applyStagedUpdate(update: CredentialRecord, passkey: EditableCredential): void {
  passkey.isSeedOnly = update.isSeedOnly
  passkey.maxPeers = update.maxPeers
  if (!hasStoredHash(update)) return
  if (hasStoredHash(passkey)) passkey.resetCount++
  passkey.hash = update.hash
}

/**
 * Copies one credential at a time to `record`, safely against the concurrent writer and without allocating.
 */
export class CredentialLookup {
  readonly record = CREDENTIAL.create()
  /** The same as `record.infoHash`, which would allocate. */
  readonly infoHash = this.record.infoHash
  slot = 0
  /** A hash of the last name that was searched for. */
  nameHash = 0
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
  }

  /** True if the credential belongs to an import that is not committed. */
  get isStaged(): boolean {
    return isStaged(this.store, this.record)
  }

  get isValidForAllTorrents(): boolean {
    return this.record.isImported || areWordsEqual(this.infoHash, 0, ANY_TORRENT, 0, ANY_TORRENT.length)
  }

  /** Loads the credential with this number. Returns false if it does not exist or was revoked. */
  loadByNumber(number: number): boolean {
    return this.loadSlot(slotOfNumber(number)) && this.record.number === number >>> 0
  }

  findByNumber(number: number): Credential | null {
    return this.loadByNumber(number) ? decodeCredential(this.store, this.record) : null
  }

  /** True if no record of any kind has this name or this hash, which is not zero. */
  isUnused(name: string, hash: Int32Array): boolean {
    return (
      !this.loadByName(null, name) &&
      !this.search(BY_PASSKEY_HASH, passkeyHashChainHeadOffset(hash), null, CREDENTIAL.offsets.hash, hash)
    )
  }

  /** Loads the credential with this name, of a kind unless that is null. Returns false if there is none. */
  loadByName(kind: CredentialRecord['kind'] | null, name: string): boolean {
    encodeName(name, searchedName)
    this.nameHash = nameChainHeadOffset(this.store, searchedName)
    return this.search(BY_NAME, this.nameHash, kind, CREDENTIAL.offsets.name, searchedName)
  }

  /** Loads the imported passkey with this hash (passkey-hash.ts). Returns false if there is none. */
  loadByPasskeyHash(hash: Int32Array, kind: CredentialRecord['kind'] = 'passkey'): boolean {
    const head = passkeyHashChainHeadOffset(hash)
    return (
      this.search(BY_PASSKEY_HASH, head, kind, CREDENTIAL.offsets.hash, hash) && hasPasskeyHash(this.record)
    )
  }

  /** Loads the record in a slot. Returns false if it is free, or if every attempt overlapped a write. */
  loadSlot(slot: number): boolean {
    this.slot = slot
    return tryCopyUnderSeqlock(this.store, slot, this.record) && this.record.kind !== 'free'
  }

  /** Searches an index chain for the record of a kind that has `key` at the word offset `field`. */
  private search(index: number, head: number, kind: string | null, field: number, key: Int32Array): boolean {
    const { store, record } = this
    const { credentialIndex } = store
    const { words } = store.credentials.region
    for (let tries = 0; tries < MAX_SEARCH_TRIES; tries++) {
      const revision = credentialsRevision(store)
      let slot = credentialIndex[head]! - 1
      for (let steps = 0; slot >= 0 && steps < MAX_CHAIN_STEPS; steps++) {
        const isCandidate = words[slot * CREDENTIAL.wordCount + field] === key[0] && this.loadSlot(slot)
        if (
          isCandidate &&
          (kind === null || record.kind === kind) &&
          areWordsEqual(record.memory.words, field, key, 0, key.length)
        )
          return true
        slot = credentialIndex[linkOffsetOf(index, slot)]! - 1
      }
      // If a slot was reused meanwhile, its link may have led into another chain.
      if (credentialsRevision(store) === revision) break
    }
    return false
  }
}

/**
 * Returns the number of the valid imported passkey with this hash, or 0 if it finds none. It is the fast path
 * for announces and compares records in place. It can miss a passkey whose record or chain is being written,
 * so confirm a miss with `CredentialLookup.loadByPasskeyHash`.
 */
export function tryFindImportedPasskeyNumber(store: Store, hash: Int32Array): number {
  const { credentialIndex, credentials } = store
  const { words } = credentials.region
  // Weakly ordered CPUs need the fence in `tryCopyUnderSeqlock`.
  if (!store.buffers.hasStrongMemoryOrder) return 0
  let slot = credentialIndex[passkeyHashChainHeadOffset(hash)]! - 1
  for (let steps = 0; slot >= 0 && steps < MAX_CHAIN_STEPS; steps++) {
    const record = credentials.peek(slot)
    const seqlock = record.offset + CREDENTIAL.offsets.seqlock
    const storedHash = record.offset + CREDENTIAL.offsets.hash
    if (words[storedHash] === hash[0]) {
      const sequence = Atomics.load(words, seqlock)
      let difference = sequence & 1
      for (let i = 0; i < hash.length; i++) difference |= words[storedHash + i]! ^ hash[i]!
      const number = record.isImported && !isStaged(store, record) ? record.number : 0
      return difference === 0 && Atomics.load(words, seqlock) === sequence ? number : 0
    }
    slot = credentialIndex[linkOffsetOf(BY_PASSKEY_HASH, slot)]! - 1
  }
  return 0
}

const ANY_TORRENT = CREDENTIAL.create().infoHash
/** The name that `loadByName` searches for, encoded as in a record. */
const searchedName = encodeName('')

/** Copies a consistent version of the record in a slot. Returns false if every attempt overlapped a write. */
function tryCopyUnderSeqlock(store: Store, slot: number, to: EditableRecord): boolean {
  const record = store.credentials.peek(slot)
  const { words } = store.credentials.region
  const seqlock = record.offset + CREDENTIAL.offsets.seqlock
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(words, seqlock)
    if ((sequence & 1) !== 0) {
      if (tries >= READ_TRIES_WITHOUT_PAUSE) Atomics.wait(words, seqlock, sequence, 1)
      continue
    }
    copyRecord(record, to)
    // On weakly ordered CPUs, plain reads can be reordered after an atomic load. A compare-exchange acts as a
    // fence.
    const now = store.buffers.hasStrongMemoryOrder
      ? Atomics.load(words, seqlock)
      : Atomics.compareExchange(words, seqlock, sequence, sequence)
    if (now === sequence) return true
  }
  return false
}

export function findCredentialByNumber(store: Store, number: number): Credential | null {
  return new CredentialLookup(store).findByNumber(number)
}

export function findCredentialByName(store: Store, kind: CredentialKind, name: string): Credential | null {
  const lookup = new CredentialLookup(store)
  const found = lookup.loadByName(kind, name)
  const credential = found ? decodeCredential(store, lookup.record) : null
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
  const lookup = new CredentialLookup(store)
  const credentials: Credential[] = []
  for (let slot = from; slot < store.credentials.state.highWater; slot++) {
    const record = store.credentials.peek(slot)
    if (record.kind !== kind || isHidden(store, record)) continue
    if (credentials.length === limit || (matchesName && slot - from >= MAX_SEARCHED_SLOTS_PER_PAGE))
      return { credentials, nextPageSlot: slot }
    const credential = lookup.loadSlot(slot) ? decodeCredential(store, lookup.record) : null
    if (credential?.kind === kind && matchesName?.(credential.name) !== false) credentials.push(credential)
  }
  return { credentials, nextPageSlot: 0 }
}

function decodeCredential(store: Store, record: CredentialRecord): Credential | null {
  const { kind, isImported, lastSeen } = record
  if (kind === 'free' || kind === 'staged update' || kind === 'revoked passkey' || isHidden(store, record))
    return null
  return {
    kind,
    number: record.number,
    name: decodeName(record.memory.words, record.offset + CREDENTIAL.offsets.name),
    infoHash: kind === 'passkey' && !isImported ? bytesUnlessZero(record.infoHash) : null,
    isImported,
    role: record.role || null,
    tokenHash: kind === 'token' ? new Uint8Array(record.hash.slice().buffer) : null,
    expirySeconds: record.expirySeconds,
    createdAtSeconds: record.createdAtSeconds,
    maxPeers: record.maxPeers,
    canDownload: !record.isSeedOnly,
    peers: record.peers,
    announces: record.announces,
    downloadedBytes: record.downloadedBytes,
    uploadedBytes: record.uploadedBytes,
    seenSecondsAgo: lastSeen === 0 ? null : Math.max(0, store.timeSeconds - (lastSeen - 1)),
    proposalId: record.proposalId,
    salt: record.salt,
  }
}

function bytesUnlessZero(words: ReadonlyWords): Uint8Array | null {
  return words.some(Boolean) ? new Uint8Array(new Int32Array(words).buffer) : null
}

/** Decodes the name that begins at words[at]. */
export function decodeName(words: ReadonlyWords, at = 0): string {
  copyWords(words, at, decodedName, 0, CREDENTIAL_NAME_WORDS)
  let end = 0
  while (end < MAX_CREDENTIAL_NAME_BYTES && decodedNameBytes[end] !== 0) end++
  return decodedNameBytes.toString('utf8', 0, end)
}

const decodedName = encodeName('')
const decodedNameBytes = Buffer.from(decodedName.buffer)

/** Encodes a name as it is stored in a record. */
export function encodeName(
  name: string,
  words = new Int32Array(CREDENTIAL_NAME_WORDS),
): Int32Array<ArrayBuffer> {
  if (!packAscii(name, words)) Buffer.from(words.fill(0).buffer).write(name)
  return words
}

/** Returns the cluster's signing keys. Call it again when `credentialsRevision` has changed. */
export function readSigningKeys(store: Store): CredentialSigningKeys {
  for (;;) {
    const before = credentialsRevision(store)
    const { control } = store
    const keys = {
      generation: control.signingKeyGeneration,
      signingKey: bytesUnlessZero(control.signingKey),
      previousSigningKey: bytesUnlessZero(control.previousSigningKey),
      clientKeySecret: bytesUnlessZero(control.clientKeySecret),
    }
    if ((before & 1) === 0 && credentialsRevision(store) === before) return keys
  }
}
