// Write side of the credential table, used only by the state machine: adds and revokes credentials and
// rotates the passkey signing key. An impossible change, such as a duplicate name or a full table, is counted
// and ignored, and the proposer checks the result. To stay deterministic, it uses neither randomness nor the
// local clock.

import {
  C_ACCOUNTS,
  C_CREDENTIAL_KEYS,
  C_CREDENTIALS,
  C_PASSKEY_GENERATION,
  C_REVOKED,
  CREDENTIAL_WORDS,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { bufferNumber, type Store } from '../table/store.ts'
import { type CredentialChange, fromStoredKind } from './credential-entry.ts'
import {
  CREDENTIAL_KINDS,
  CREDENTIALS_MIN_VERSION,
  credentialsRevision,
  encodeName,
  KIND_TOKEN,
  R_CREATED,
  R_EXPIRY,
  R_FREE,
  R_HASH,
  R_KIND,
  R_MARK,
  R_MAX_PEERS,
  R_NAME,
  R_NUMBER,
  ROLES,
} from './credentials.ts'

const CREDENTIAL_TOP_WORD = C_CREDENTIALS + 1
const FREE_LIST_WORD = C_CREDENTIALS + 2
const IN_USE_COUNT_WORD = C_CREDENTIALS + 3
/**
 * Size of each key in `control`: the passkey signing key, its predecessor, and the secret for client keys.
 */
const KEY_WORDS = 8
const PREVIOUS_KEY_OFFSET = C_CREDENTIAL_KEYS + KEY_WORDS
const CLIENT_SECRET_OFFSET = C_CREDENTIAL_KEYS + 2 * KEY_WORDS
/** Number of times that a slot of the credential table can be used before it is retired. */
const MAX_SLOT_GENERATIONS = 0xffff
const CREDENTIALS_BUFFER = bufferNumber('credentials')

export class CredentialIssuer {
  private readonly store: Store
  /** Index from kind and name to record offset, valid for the table at `revision`. */
  private readonly offsetsByName = new Map<string, number>()
  private revision = -1

  constructor(store: Store) {
    this.store = store
  }

  applyChange(change: CredentialChange): void {
    const { store } = this
    if (store.clusterVersion < CREDENTIALS_MIN_VERSION) return
    if (this.revision !== credentialsRevision(store)) this.rebuildNameIndex()
    Atomics.add(store.control, C_CREDENTIALS, 1)
    if (change.do === 'add') this.add(change)
    else if (change.do === 'revoke')
      this.revoke(
        nameIndexKey(CREDENTIAL_KINDS.indexOf(fromStoredKind(change.kind)), encodeName(change.name)),
      )
    else if (change.do === 'rotate') this.rotateKey(wordsOfHex(change.key, KEY_WORDS))
    Atomics.add(store.control, C_CREDENTIALS, 1)
    this.revision = credentialsRevision(store)
  }

  private add(request: CredentialChange & { do: 'add' }): void {
    const { store } = this
    const c = store.control
    const kind = CREDENTIAL_KINDS.indexOf(fromStoredKind(request.kind))
    const name = encodeName(request.name)
    const key = nameIndexKey(kind, name)
    const k = kind <= 0 || name[0] === 0 || this.offsetsByName.has(key) ? -1 : this.allocateSlot()
    if (k < 0) {
      store.count('credentials_refused')
      return
    }
    const words = new Int32Array(CREDENTIAL_WORDS)
    words[R_KIND] = kind | (Math.max(0, ROLES.indexOf(request.role)) << 8)
    const generation = store.credentials[k + R_NUMBER]! >>> 16
    words[R_NUMBER] = (k / CREDENTIAL_WORDS) | ((generation + 1) << 16)
    words[R_EXPIRY] = request.expirySeconds
    words[R_CREATED] = request.madeSeconds
    words[R_MAX_PEERS] = request.peersMost
    words[R_MARK] = request.mark
    words.set(
      request.kind === 'token' ? wordsOfHex(request.tokenHash, 8) : wordsOfHex(request.infoHash, 5),
      R_HASH,
    )
    words.set(name, R_NAME)
    this.writeRecord(k, words)
    this.offsetsByName.set(key, k)
    c[IN_USE_COUNT_WORD]!++
    const spare = wordsOfHex(request.spare, 2 * KEY_WORDS)
    if (isKeyUnset(c, C_CREDENTIAL_KEYS)) this.rotateKey(spare.subarray(0, KEY_WORDS))
    if (isKeyUnset(c, CLIENT_SECRET_OFFSET)) c.set(spare.subarray(KEY_WORDS), CLIENT_SECRET_OFFSET)
  }

  /** Allocates a record and returns its word offset, or -1 if the table is full. */
  private allocateSlot(): number {
    const c = this.store.control
    const free = c[FREE_LIST_WORD]! - 1
    if (free >= 0) {
      c[FREE_LIST_WORD] = this.store.credentials[free * CREDENTIAL_WORDS + R_FREE]!
      return free * CREDENTIAL_WORDS
    }
    if (c[CREDENTIAL_TOP_WORD]! >= MAX_CREDENTIALS) return -1
    return c[CREDENTIAL_TOP_WORD]!++ * CREDENTIAL_WORDS
  }

  private revoke(key: string): void {
    const { store } = this
    const c = store.control
    const k = this.offsetsByName.get(key)
    if (k === undefined) {
      store.count('credentials_refused')
      return
    }
    this.writeRecord(k, releaseCredentialSlot(store.credentials[k + R_NUMBER]!, c))
    c[IN_USE_COUNT_WORD]!--
    c[C_REVOKED] = c[C_ACCOUNTS]!
    this.offsetsByName.delete(key)
  }

  private rotateKey(key: Int32Array): void {
    const c = this.store.control
    c.copyWithin(PREVIOUS_KEY_OFFSET, C_CREDENTIAL_KEYS, PREVIOUS_KEY_OFFSET)
    c.set(key, C_CREDENTIAL_KEYS)
    c[C_PASSKEY_GENERATION]!++
  }

  /** Overwrites a record under its seqlock. */
  private writeRecord(k: number, words: Int32Array): void {
    const { credentials, cow } = this.store
    if (cow.active) cow.beforeWrite(CREDENTIALS_BUFFER, k * 4, (k + CREDENTIAL_WORDS) * 4)
    Atomics.add(credentials, k, 1)
    credentials.set(words.subarray(1), k + 1)
    Atomics.add(credentials, k, 1)
  }

  private rebuildNameIndex(): void {
    const { credentials, control } = this.store
    this.offsetsByName.clear()
    for (let slot = 0; slot < control[CREDENTIAL_TOP_WORD]!; slot++) {
      const k = slot * CREDENTIAL_WORDS
      const kind = credentials[k + R_KIND]! & 0xff
      if (kind === 0) continue
      this.offsetsByName.set(nameIndexKey(kind, credentials.subarray(k + R_NAME, k + R_NAME + KEY_WORDS)), k)
    }
  }
}

/**
 * Copies the credentials into a backup table that has no readers yet (tracker/swarm/machine/copy.ts).
 * Passkeys and client keys keep their numbers and totals, but no secrets are copied. Tokens are left out, so
 * that a backup cannot grant control of a cluster.
 */
export function copyCredentials(from: Store, to: Store): void {
  const [a, b] = [from.control, to.control]
  b[C_PASSKEY_GENERATION] = a[C_PASSKEY_GENERATION]!
  for (const word of [C_CREDENTIALS, CREDENTIAL_TOP_WORD, FREE_LIST_WORD, IN_USE_COUNT_WORD])
    b[word] = a[word]!
  to.credentials.set(from.credentials.subarray(0, a[CREDENTIAL_TOP_WORD]! * CREDENTIAL_WORDS))
  for (let slot = 0; slot < a[CREDENTIAL_TOP_WORD]!; slot++) {
    const k = slot * CREDENTIAL_WORDS
    if ((to.credentials[k + R_KIND]! & 0xff) !== KIND_TOKEN) continue
    to.credentials.set(releaseCredentialSlot(to.credentials[k + R_NUMBER]!, b), k)
    b[IN_USE_COUNT_WORD]!--
  }
}

/**
 * Returns an empty record for a removed credential and pushes its slot onto the free list in `control`. A
 * slot that has used all generations is retired instead, because reusing a number would make its first
 * passkey valid again.
 */
function releaseCredentialSlot(number: number, control: Int32Array): Int32Array {
  const words = new Int32Array(CREDENTIAL_WORDS)
  words[R_NUMBER] = number
  if (number >>> 16 < MAX_SLOT_GENERATIONS) {
    words[R_FREE] = control[FREE_LIST_WORD]!
    control[FREE_LIST_WORD] = (number & 0xffff) + 1
  }
  return words
}

/** Returns a copy of credential records with the hashes of API tokens zeroed. */
export function withoutTokens(records: Uint8Array): Uint8Array {
  const copy = Uint8Array.from(records)
  const words = new Int32Array(copy.buffer)
  for (let k = 0; k < words.length; k += CREDENTIAL_WORDS)
    if ((words[k + R_KIND]! & 0xff) === KIND_TOKEN) words.fill(0, k + R_HASH, k + R_NAME)
  return copy
}

const nameIndexKey = (kind: number, name: Int32Array): string => `${kind} ${name.join()}`

const isKeyUnset = (c: Int32Array, at: number): boolean =>
  c.subarray(at, at + KEY_WORDS).every((word) => word === 0)

function wordsOfHex(text: string, words: number): Int32Array {
  const bytes = new Uint8Array(words * 4)
  bytes.set(Buffer.from(text, 'hex').subarray(0, bytes.length))
  return new Int32Array(bytes.buffer)
}
