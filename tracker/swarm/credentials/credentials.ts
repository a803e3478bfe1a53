// The replicated credential table: passkeys for standard clients, client keys for agents, and control API
// tokens. The state machine writes it (issuer.ts, accounting.ts), and any thread can read consistent records
// through this module. The table holds no secrets. Passkeys and client keys are derived from a record number
// and the cluster's keys in the control block, and only the SHA-256 of a token is stored.
//
// Each record in the `credentialRecords` buffer has 32 words (CREDENTIAL_WORDS):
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
  CREDENTIAL_WORDS,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_SIGNING_KEY_GENERATION_OFFSET,
  CTRL_SIGNING_KEYS_OFFSET,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { CTRL_PASSKEY_MODE_OFFSET } from '../table/settings.ts'
import type { Store } from '../table/store.ts'

/** First cluster version that supports credentials. */
export const CREDENTIALS_MIN_VERSION = 4
/** Maximum length of a credential's name, in UTF-8 bytes. */
export const MAX_CREDENTIAL_NAME_BYTES = 32

export const KIND_PASSKEY = 1
export const KIND_CLIENT_KEY = 2
export const KIND_API_TOKEN = 3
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
export const CREDENTIAL_HASH_OFFSET = 14
export const CREDENTIAL_NAME_OFFSET = 22
export const CREDENTIAL_NEXT_FREE_OFFSET = 30
const INFO_HASH_WORDS = 5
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
  readonly createdAtSeconds: number
  /** Maximum number of concurrent clients per torrent, or 0 for no limit. */
  readonly maxPeers: number
  /** Current number of peers over all torrents. */
  readonly peers: number
  readonly announces: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** Seconds of cluster time since the last accounted announce. Null if there has been none. */
  readonly seenSecondsAgo: number | null
  readonly proposalId: number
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

export const passkeyMode = (store: Store): number => store.controlWords[CTRL_PASSKEY_MODE_OFFSET]!

/**
 * Returns the revision of the credential table. It changes when a credential is added or revoked or the
 * signing key is rotated, but not with traffic accounting.
 */
export const credentialsRevision = (store: Store): number =>
  Atomics.load(store.controlWords, CTRL_CREDENTIALS_OFFSET)

/**
 * Returns the word offset of the record with this number, or -1 if there is none. The read is unsynchronized,
 * so other threads than the writer may use it only as a hint.
 */
export function credentialOffsetOf(store: Store, number: number): number {
  const k = (number & 0xffff) * CREDENTIAL_WORDS
  const C = store.credentialRecords
  return C[k + CREDENTIAL_KIND_OFFSET] !== 0 && C[k + CREDENTIAL_NUMBER_OFFSET] === (number | 0) ? k : -1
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
  isValidForAllTorrents = false
  readonly infoHash = new Int32Array(INFO_HASH_WORDS)
  private readonly recordScratch = new Int32Array(CREDENTIAL_WORDS)
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
  }

  /** Loads the credential with this number. Returns false if it does not exist or was revoked. */
  loadByNumber(number: number): boolean {
    const { recordScratch, infoHash } = this
    if (!tryReadCredentialRecord(this.store, (number & 0xffff) * CREDENTIAL_WORDS, recordScratch))
      return false
    if (
      recordScratch[CREDENTIAL_KIND_OFFSET] === 0 ||
      recordScratch[CREDENTIAL_NUMBER_OFFSET] !== (number | 0)
    )
      return false
    this.kind = recordScratch[CREDENTIAL_KIND_OFFSET]! & 0xff
    this.number = number >>> 0
    this.expirySeconds = recordScratch[CREDENTIAL_EXPIRY_OFFSET]! >>> 0
    this.maxPeers = recordScratch[CREDENTIAL_MAX_PEERS_OFFSET]!
    this.peers = recordScratch[CREDENTIAL_PEER_COUNT_OFFSET]!
    let any = 0
    for (let i = 0; i < INFO_HASH_WORDS; i++) any |= infoHash[i] = recordScratch[CREDENTIAL_HASH_OFFSET + i]!
    this.isValidForAllTorrents = any === 0
    return true
  }
}

/**
 * Copies a consistent version of the record at word offset `k`. Returns false if every attempt overlapped a
 * write.
 */
function tryReadCredentialRecord(store: Store, k: number, to: Int32Array): boolean {
  const C = store.credentialRecords
  for (let tries = 0; tries < MAX_READ_TRIES; tries++) {
    const sequence = Atomics.load(C, k)
    if ((sequence & 1) !== 0) continue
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

export const findCredentialByNumber = (store: Store, number: number): Credential | null => {
  const words = new Int32Array(CREDENTIAL_WORDS)
  const found = tryReadCredentialRecord(store, (number & 0xffff) * CREDENTIAL_WORDS, words)
  return found && words[CREDENTIAL_NUMBER_OFFSET] === (number | 0) ? decodeCredential(store, words) : null
}

export const findCredentialByName = (store: Store, kind: CredentialKind, name: string): Credential | null =>
  scanCredentials(store, kind, encodeName(name)).credentials.find((found) => found.name === name) ?? null

/** Returns all credentials of a kind, sorted by name. */
export const listCredentials = (store: Store, kind: CredentialKind): Credential[] =>
  scanCredentials(store, kind, null).credentials.sort((a, b) => (a.name < b.name ? -1 : 1))

/**
 * One page of credentials. `nextPageSlot` is the table slot where the next page starts, or 0 on the last
 * page.
 */
export type CredentialPage = { readonly credentials: Credential[]; readonly nextPageSlot: number }

/**
 * Returns up to `limit` credentials of a kind, starting at table slot `slot`. A credential that exists during
 * the whole listing appears on exactly one page.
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
  const credentials: Credential[] = []
  const C = store.credentialRecords
  const wanted = CREDENTIAL_KINDS.indexOf(kind)
  const end = Math.min(store.controlWords[CTRL_CREDENTIALS_OFFSET + 1]!, MAX_CREDENTIALS)
  for (let slot = from; slot < end; slot++) {
    const k = slot * CREDENTIAL_WORDS
    if ((C[k + CREDENTIAL_KIND_OFFSET]! & 0xff) !== wanted) continue
    if (name !== null && !wordsEqual(C, k + CREDENTIAL_NAME_OFFSET, name)) continue
    if (credentials.length === limit) return { credentials, nextPageSlot: slot }
    const credential = tryReadCredentialRecord(store, k, words) ? decodeCredential(store, words) : null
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
  if (kind === '') return null
  const amounts = new Float64Array(words.buffer)
  const hash = words.subarray(CREDENTIAL_HASH_OFFSET, CREDENTIAL_HASH_OFFSET + INFO_HASH_WORDS)
  const seen = words[CREDENTIAL_LAST_SEEN_OFFSET]!
  return {
    kind,
    number: words[CREDENTIAL_NUMBER_OFFSET]! >>> 0,
    name: decodeName(words),
    infoHash:
      kind !== 'passkey' || hash.every((word) => word === 0) ? null : new Uint8Array(hash.slice().buffer),
    role: ROLES[words[CREDENTIAL_KIND_OFFSET]! >>> 8] || null,
    tokenHash:
      kind === 'token'
        ? new Uint8Array(words.slice(CREDENTIAL_HASH_OFFSET, CREDENTIAL_NAME_OFFSET).buffer)
        : null,
    expirySeconds: words[CREDENTIAL_EXPIRY_OFFSET]! >>> 0,
    createdAtSeconds: words[CREDENTIAL_CREATED_AT_OFFSET]! >>> 0,
    maxPeers: words[CREDENTIAL_MAX_PEERS_OFFSET]!,
    peers: words[CREDENTIAL_PEER_COUNT_OFFSET]!,
    announces: words[CREDENTIAL_ANNOUNCES_OFFSET]! >>> 0,
    downloadedBytes: amounts[CREDENTIAL_DOWNLOADED_OFFSET / 2]!,
    uploadedBytes: amounts[CREDENTIAL_UPLOADED_OFFSET / 2]!,
    seenSecondsAgo: seen === 0 ? null : Math.max(0, Math.floor(store.timeMs / 1000) - (seen - 1)),
    proposalId: words[CREDENTIAL_PROPOSAL_ID_OFFSET]! >>> 0,
  }
}

/** Decodes the name of a record. */
function decodeName(words: Int32Array<ArrayBuffer>): string {
  const bytes = new Uint8Array(words.buffer, CREDENTIAL_NAME_OFFSET * 4, NAME_WORDS * 4)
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
