// The replicated credential table: passkeys for standard clients, client keys for agents, and control API
// tokens. The state machine writes it (issuer.ts, accounting.ts), and any thread can read consistent records
// through this module. The table holds no secrets. Passkeys and client keys are derived from a record number
// and the cluster's keys in `control`, and only the SHA-256 of a token is stored.
//
// Each record in the `credentials` array has 32 words (CREDENTIAL_WORDS):
//   0      seqlock sequence (odd while being written)
//   1      kind | role << 8, 0 if the slot is free
//   2      number: slot | generation << 16
//   3      expiry in Unix seconds, 0 for never
//   4      creation time in Unix seconds
//   5      maximum concurrent clients per torrent, 0 for no limit
//   6      current peers
//   7      number of accounted announces
//   8-9    bytes downloaded (float64)
//   10-11  bytes uploaded (float64)
//   12     cluster time of the last accounted announce in seconds + 1, 0 for never
//   13     mark that identifies the proposal that created it
//   14-18  info_hash, all zero for any torrent; for a token, 14-21 hold its SHA-256
//   22-29  name in UTF-8, zero-padded
//   30     free list link
//
// A reused slot gets a new generation, so an old passkey matches no record.

import {
  C_CREDENTIAL_KEYS,
  C_CREDENTIALS,
  C_PASSKEY_GENERATION,
  CREDENTIAL_WORDS,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { PASSKEY_MODE_WORD } from '../table/settings.ts'
import type { Store } from '../table/store.ts'

/** First cluster version that supports credentials. */
export const CREDENTIALS_MIN_VERSION = 4
/** Maximum length of a name, in UTF-8 bytes. */
export const MAX_CREDENTIAL_NAME_BYTES = 32

export const KIND_PASSKEY = 1
export const KIND_KEY = 2
export const KIND_TOKEN = 3
export const CREDENTIAL_KINDS = ['', 'passkey', 'key', 'token'] as const
export const ROLES = ['', 'reader', 'operator', 'admin'] as const
export type CredentialKind = 'passkey' | 'key' | 'token'
export type Role = 'reader' | 'operator' | 'admin'

/** Values of the `passkeys` setting, as returned by `passkeyMode`. */
export const PASSKEYS_OFF = 0
export const PASSKEYS_REQUIRED = 2

export const R_KIND = 1
export const R_NUMBER = 2
export const R_EXPIRY = 3
export const R_CREATED = 4
export const R_MAX_PEERS = 5
export const R_PEERS = 6
export const R_ANNOUNCES = 7
export const R_DOWN = 8
export const R_UP = 10
export const R_SEEN = 12
export const R_MARK = 13
export const R_HASH = 14
export const R_NAME = 22
export const R_FREE = 30
const HASH_WORDS = 5
const NAME_WORDS = 8
/**
 * Maximum number of attempts to read a credential record while it is being written. These attempts take far
 * longer than the write.
 */
const MAX_READ_TRIES = 1 << 16

export type Credential = {
  readonly kind: CredentialKind
  readonly number: number
  /** Unique among credentials of the same kind. */
  readonly name: string
  /** The torrent that a passkey is limited to. Null if it is valid for all torrents. */
  readonly infoHash: Uint8Array | null
  /** The role of a token. Null for other kinds. */
  readonly role: Role | null
  /** The SHA-256 of a token. Null for other kinds. */
  readonly tokenHash: Uint8Array | null
  /** Unix time of expiry, or 0 for never. */
  readonly expirySeconds: number
  readonly madeSeconds: number
  /** Maximum number of concurrent clients per torrent, or 0 for no limit. */
  readonly maxPeers: number
  /** Current number of peers over all torrents. */
  readonly peers: number
  readonly announces: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** Seconds of cluster time since the last accounted announce. Null if there has been none. */
  readonly seenSecondsAgo: number | null
  readonly mark: number
}

/** The secrets from which passkeys and client keys are derived. A key is null until it has been generated. */
export type CredentialKeys = {
  /** Generation of `passkeyKey`, the passkey signing key. The previous key's generation is one less. */
  readonly generation: number
  readonly passkeyKey: Uint8Array | null
  readonly previousPasskeyKey: Uint8Array | null
  readonly clientSecret: Uint8Array | null
}

export const passkeyMode = (store: Store): number => store.control[PASSKEY_MODE_WORD]!

/**
 * Returns the revision of the credential table. It changes when a credential is added or revoked or the
 * signing key is rotated, but not with traffic accounting.
 */
export const credentialsRevision = (store: Store): number => Atomics.load(store.control, C_CREDENTIALS)

/**
 * Returns the word offset of the record with this number, or -1 if there is none. The read is unsynchronized,
 * so other threads than the writer may use it only as a hint.
 */
export function credentialOffsetOf(store: Store, number: number): number {
  const k = (number & 0xffff) * CREDENTIAL_WORDS
  const C = store.credentials
  return C[k + R_KIND] !== 0 && C[k + R_NUMBER] === (number | 0) ? k : -1
}

/**
 * Reads one credential at a time into its fields, safely against the concurrent writer and without
 * allocating.
 */
export class CredentialLookup {
  kind = 0
  number = 0
  expirySeconds = 0
  maxPeers = 0
  peers = 0
  allTorrents = false
  readonly infoHash = new Int32Array(HASH_WORDS)
  private readonly words = new Int32Array(CREDENTIAL_WORDS)
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
  }

  /** Loads the credential with this number. Returns false if it does not exist or was revoked. */
  find(number: number): boolean {
    const { words, infoHash } = this
    if (!readRecord(this.store, (number & 0xffff) * CREDENTIAL_WORDS, words)) return false
    if (words[R_KIND] === 0 || words[R_NUMBER] !== (number | 0)) return false
    this.kind = words[R_KIND]! & 0xff
    this.number = number >>> 0
    this.expirySeconds = words[R_EXPIRY]! >>> 0
    this.maxPeers = words[R_MAX_PEERS]!
    this.peers = words[R_PEERS]!
    let any = 0
    for (let i = 0; i < HASH_WORDS; i++) any |= infoHash[i] = words[R_HASH + i]!
    this.allTorrents = any === 0
    return true
  }
}

/**
 * Copies a consistent version of the record at word offset `k`. Returns false if every attempt overlapped a
 * write.
 */
function readRecord(store: Store, k: number, to: Int32Array): boolean {
  const C = store.credentials
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(C, k)
    if ((sequence & 1) !== 0) continue
    for (let i = 1; i < CREDENTIAL_WORDS; i++) to[i] = C[k + i]!
    // On weakly ordered CPUs, plain reads can be reordered after an atomic load. A compare-exchange acts as a
    // fence.
    const now = store.buffers.ordered ? Atomics.load(C, k) : Atomics.compareExchange(C, k, sequence, sequence)
    if (now === sequence) return true
  }
  return false
}

export const findCredentialByNumber = (store: Store, number: number): Credential | null => {
  const words = new Int32Array(CREDENTIAL_WORDS)
  const found = readRecord(store, (number & 0xffff) * CREDENTIAL_WORDS, words)
  return found && words[R_NUMBER] === (number | 0) ? decodeCredential(store, words) : null
}

export const findCredentialByName = (store: Store, kind: CredentialKind, name: string): Credential | null =>
  scanCredentials(store, kind, encodeName(name)).found.find((found) => found.name === name) ?? null

/** Returns all credentials of a kind, sorted by name. */
export const listCredentials = (store: Store, kind: CredentialKind): Credential[] =>
  scanCredentials(store, kind, null).found.sort((a, b) => (a.name < b.name ? -1 : 1))

/** One page of credentials. `next` is the first slot of the next page, or 0 on the last page. */
export type CredentialPage = { readonly found: Credential[]; readonly next: number }

/**
 * Returns up to `limit` credentials of a kind, starting at `slot`. Paging yields exactly once every
 * credential that exists throughout.
 */
export const readCredentialPage = (
  store: Store,
  kind: CredentialKind,
  slot: number,
  limit: number,
): CredentialPage => scanCredentials(store, kind, null, slot, limit)

/** Scans the table for credentials of a kind. If `name` is not null, returns only those with that name. */
function scanCredentials(
  store: Store,
  kind: CredentialKind,
  name: Int32Array | null,
  from = 0,
  limit = MAX_CREDENTIALS,
): CredentialPage {
  const words = new Int32Array(CREDENTIAL_WORDS)
  const found: Credential[] = []
  const C = store.credentials
  const wanted = CREDENTIAL_KINDS.indexOf(kind)
  const end = Math.min(store.control[C_CREDENTIALS + 1]!, MAX_CREDENTIALS)
  for (let slot = from; slot < end; slot++) {
    const k = slot * CREDENTIAL_WORDS
    if ((C[k + R_KIND]! & 0xff) !== wanted) continue
    if (name !== null && !wordsEqual(C, k + R_NAME, name)) continue
    if (found.length === limit) return { found, next: slot }
    const credential = readRecord(store, k, words) ? decodeCredential(store, words) : null
    if (credential?.kind === kind) found.push(credential)
  }
  return { found, next: 0 }
}

function wordsEqual(words: Int32Array, at: number, other: Int32Array): boolean {
  for (let i = 0; i < other.length; i++) if (words[at + i] !== other[i]) return false
  return true
}

function decodeCredential(store: Store, words: Int32Array<ArrayBuffer>): Credential | null {
  const kind = CREDENTIAL_KINDS[words[R_KIND]! & 0xff] ?? ''
  if (kind === '') return null
  const amounts = new Float64Array(words.buffer)
  const hash = words.subarray(R_HASH, R_HASH + HASH_WORDS)
  const seen = words[R_SEEN]!
  return {
    kind,
    number: words[R_NUMBER]! >>> 0,
    name: decodeName(words),
    infoHash:
      kind !== 'passkey' || hash.every((word) => word === 0) ? null : new Uint8Array(hash.slice().buffer),
    role: ROLES[words[R_KIND]! >>> 8] || null,
    tokenHash: kind === 'token' ? new Uint8Array(words.slice(R_HASH, R_NAME).buffer) : null,
    expirySeconds: words[R_EXPIRY]! >>> 0,
    madeSeconds: words[R_CREATED]! >>> 0,
    maxPeers: words[R_MAX_PEERS]!,
    peers: words[R_PEERS]!,
    announces: words[R_ANNOUNCES]! >>> 0,
    downloadedBytes: amounts[R_DOWN / 2]!,
    uploadedBytes: amounts[R_UP / 2]!,
    seenSecondsAgo: seen === 0 ? null : Math.max(0, Math.floor(store.timeMs / 1000) - (seen - 1)),
    mark: words[R_MARK]! >>> 0,
  }
}

/** Decodes the name of a record. */
function decodeName(words: Int32Array<ArrayBuffer>): string {
  const bytes = new Uint8Array(words.buffer, R_NAME * 4, NAME_WORDS * 4)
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
export function credentialKeys(store: Store): CredentialKeys {
  for (;;) {
    const before = credentialsRevision(store)
    const key = (i: number): Uint8Array | null => {
      const at = C_CREDENTIAL_KEYS + i * 8
      const words = new Int32Array(store.control.subarray(at, at + 8))
      return words.every((word) => word === 0) ? null : new Uint8Array(words.buffer)
    }
    const keys = {
      generation: store.control[C_PASSKEY_GENERATION]!,
      passkeyKey: key(0),
      previousPasskeyKey: key(1),
      clientSecret: key(2),
    }
    if ((before & 1) === 0 && credentialsRevision(store) === before) return keys
  }
}
