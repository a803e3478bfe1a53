// Write side of the credential table, used only by the state machine: adds and revokes credentials and
// rotates the passkey signing key. An impossible change, such as a duplicate name or a full table, is counted
// and ignored, and the proposer checks the result. To stay deterministic, it uses neither randomness nor the
// local clock.

import {
  CREDENTIAL_WORDS,
  CTRL_ACCOUNTS_OFFSET,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_REVOCATION_BACKLOG_OFFSET,
  CTRL_SIGNING_KEY_GENERATION_OFFSET,
  CTRL_SIGNING_KEYS_OFFSET,
  MAX_CREDENTIALS,
} from '../table/layout.ts'
import { bufferIndexOf, type Store } from '../table/store.ts'
import { type CredentialChange, fromStoredKind } from './credential-entry.ts'
import {
  CREDENTIAL_CREATED_AT_OFFSET,
  CREDENTIAL_EXPIRY_OFFSET,
  CREDENTIAL_HASH_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_KINDS,
  CREDENTIAL_MAX_PEERS_OFFSET,
  CREDENTIAL_NAME_OFFSET,
  CREDENTIAL_NEXT_FREE_OFFSET,
  CREDENTIAL_NUMBER_OFFSET,
  CREDENTIAL_PROPOSAL_ID_OFFSET,
  CREDENTIALS_MIN_VERSION,
  credentialsRevision,
  encodeName,
  KIND_API_TOKEN,
  ROLES,
} from './credentials.ts'

const CREDENTIAL_HIGH_WATER_OFFSET = CTRL_CREDENTIALS_OFFSET + 1
const FREE_LIST_HEAD_OFFSET = CTRL_CREDENTIALS_OFFSET + 2
const IN_USE_COUNT_OFFSET = CTRL_CREDENTIALS_OFFSET + 3
/**
 * Size of each key in the control block: the passkey signing key, its predecessor, and the secret for client
 * keys.
 */
const KEY_WORDS = 8
const PREVIOUS_SIGNING_KEY_OFFSET = CTRL_SIGNING_KEYS_OFFSET + KEY_WORDS
const CLIENT_KEY_SECRET_OFFSET = CTRL_SIGNING_KEYS_OFFSET + 2 * KEY_WORDS
/** Number of times that a slot of the credential table can be used before it is retired. */
const MAX_USES_PER_CREDENTIAL_SLOT = 0xffff
const CREDENTIALS_BUFFER_INDEX = bufferIndexOf('credentialRecords')

export class CredentialIssuer {
  private readonly store: Store
  /**
   * The record offset of each credential by kind and name. It is rebuilt when the table's revision differs
   * from `nameIndexRevision`.
   */
  private readonly recordOffsetsByKindAndName = new Map<string, number>()
  private nameIndexRevision = -1

  constructor(store: Store) {
    this.store = store
  }

  applyChange(change: CredentialChange): void {
    const { store } = this
    if (store.clusterVersion < CREDENTIALS_MIN_VERSION) return
    if (this.nameIndexRevision !== credentialsRevision(store)) this.rebuildNameIndex()
    Atomics.add(store.controlWords, CTRL_CREDENTIALS_OFFSET, 1)
    if (change.do === 'add') this.add(change)
    else if (change.do === 'revoke')
      this.revoke(
        nameIndexKey(CREDENTIAL_KINDS.indexOf(fromStoredKind(change.kind)), encodeName(change.name)),
      )
    else if (change.do === 'rotate') this.rotatePasskeySigningKey(wordsOfHex(change.key, KEY_WORDS))
    Atomics.add(store.controlWords, CTRL_CREDENTIALS_OFFSET, 1)
    this.nameIndexRevision = credentialsRevision(store)
  }

  private add(request: CredentialChange & { do: 'add' }): void {
    const { store } = this
    const c = store.controlWords
    const kind = CREDENTIAL_KINDS.indexOf(fromStoredKind(request.kind))
    const name = encodeName(request.name)
    const key = nameIndexKey(kind, name)
    const k =
      kind <= 0 || name[0] === 0 || this.recordOffsetsByKindAndName.has(key) ? -1 : this.allocateSlot()
    if (k < 0) {
      store.incrementCounter('credentials_refused')
      return
    }
    const words = new Int32Array(CREDENTIAL_WORDS)
    words[CREDENTIAL_KIND_OFFSET] = kind | (Math.max(0, ROLES.indexOf(request.role)) << 8)
    const generation = store.credentialRecords[k + CREDENTIAL_NUMBER_OFFSET]! >>> 16
    words[CREDENTIAL_NUMBER_OFFSET] = (k / CREDENTIAL_WORDS) | ((generation + 1) << 16)
    words[CREDENTIAL_EXPIRY_OFFSET] = request.expirySeconds
    words[CREDENTIAL_CREATED_AT_OFFSET] = request.madeSeconds
    words[CREDENTIAL_MAX_PEERS_OFFSET] = request.peersMost
    words[CREDENTIAL_PROPOSAL_ID_OFFSET] = request.mark
    words.set(
      request.kind === 'token' ? wordsOfHex(request.tokenHash, 8) : wordsOfHex(request.infoHash, 5),
      CREDENTIAL_HASH_OFFSET,
    )
    words.set(name, CREDENTIAL_NAME_OFFSET)
    this.writeRecord(k, words)
    this.recordOffsetsByKindAndName.set(key, k)
    c[IN_USE_COUNT_OFFSET]!++
    const spare = wordsOfHex(request.spare, 2 * KEY_WORDS)
    if (isKeyUnset(c, CTRL_SIGNING_KEYS_OFFSET)) this.rotatePasskeySigningKey(spare.subarray(0, KEY_WORDS))
    if (isKeyUnset(c, CLIENT_KEY_SECRET_OFFSET)) c.set(spare.subarray(KEY_WORDS), CLIENT_KEY_SECRET_OFFSET)
  }

  /** Allocates a record and returns its word offset, or -1 if the table is full. */
  private allocateSlot(): number {
    const c = this.store.controlWords
    const free = c[FREE_LIST_HEAD_OFFSET]! - 1
    if (free >= 0) {
      c[FREE_LIST_HEAD_OFFSET] =
        this.store.credentialRecords[free * CREDENTIAL_WORDS + CREDENTIAL_NEXT_FREE_OFFSET]!
      return free * CREDENTIAL_WORDS
    }
    if (c[CREDENTIAL_HIGH_WATER_OFFSET]! >= MAX_CREDENTIALS) return -1
    return c[CREDENTIAL_HIGH_WATER_OFFSET]!++ * CREDENTIAL_WORDS
  }

  private revoke(key: string): void {
    const { store } = this
    const c = store.controlWords
    const k = this.recordOffsetsByKindAndName.get(key)
    if (k === undefined) {
      store.incrementCounter('credentials_refused')
      return
    }
    this.writeRecord(k, releaseCredentialSlot(store.credentialRecords[k + CREDENTIAL_NUMBER_OFFSET]!, c))
    c[IN_USE_COUNT_OFFSET]!--
    c[CTRL_REVOCATION_BACKLOG_OFFSET] = c[CTRL_ACCOUNTS_OFFSET]!
    this.recordOffsetsByKindAndName.delete(key)
  }

  private rotatePasskeySigningKey(key: Int32Array): void {
    const c = this.store.controlWords
    c.copyWithin(PREVIOUS_SIGNING_KEY_OFFSET, CTRL_SIGNING_KEYS_OFFSET, PREVIOUS_SIGNING_KEY_OFFSET)
    c.set(key, CTRL_SIGNING_KEYS_OFFSET)
    c[CTRL_SIGNING_KEY_GENERATION_OFFSET]!++
  }

  /** Overwrites a record under its seqlock. */
  private writeRecord(k: number, words: Int32Array): void {
    const { credentialRecords, cow } = this.store
    if (cow.isSnapshotActive) cow.copyBeforeWrite(CREDENTIALS_BUFFER_INDEX, k * 4, (k + CREDENTIAL_WORDS) * 4)
    Atomics.add(credentialRecords, k, 1)
    credentialRecords.set(words.subarray(1), k + 1)
    Atomics.add(credentialRecords, k, 1)
  }

  private rebuildNameIndex(): void {
    const { credentialRecords, controlWords } = this.store
    this.recordOffsetsByKindAndName.clear()
    for (let slot = 0; slot < controlWords[CREDENTIAL_HIGH_WATER_OFFSET]!; slot++) {
      const k = slot * CREDENTIAL_WORDS
      const kind = credentialRecords[k + CREDENTIAL_KIND_OFFSET]! & 0xff
      if (kind === 0) continue
      this.recordOffsetsByKindAndName.set(
        nameIndexKey(
          kind,
          credentialRecords.subarray(k + CREDENTIAL_NAME_OFFSET, k + CREDENTIAL_NAME_OFFSET + KEY_WORDS),
        ),
        k,
      )
    }
  }
}

/**
 * Copies the credentials into a backup table that has no readers yet (tracker/swarm/machine/copy.ts).
 * Passkeys and client keys keep their numbers and totals, but no secrets are copied. Tokens are left out, so
 * that a backup cannot grant control of a cluster.
 */
export function copyCredentials(from: Store, to: Store): void {
  const [a, b] = [from.controlWords, to.controlWords]
  b[CTRL_SIGNING_KEY_GENERATION_OFFSET] = a[CTRL_SIGNING_KEY_GENERATION_OFFSET]!
  for (const word of [
    CTRL_CREDENTIALS_OFFSET,
    CREDENTIAL_HIGH_WATER_OFFSET,
    FREE_LIST_HEAD_OFFSET,
    IN_USE_COUNT_OFFSET,
  ])
    b[word] = a[word]!
  to.credentialRecords.set(
    from.credentialRecords.subarray(0, a[CREDENTIAL_HIGH_WATER_OFFSET]! * CREDENTIAL_WORDS),
  )
  for (let slot = 0; slot < a[CREDENTIAL_HIGH_WATER_OFFSET]!; slot++) {
    const k = slot * CREDENTIAL_WORDS
    if ((to.credentialRecords[k + CREDENTIAL_KIND_OFFSET]! & 0xff) !== KIND_API_TOKEN) continue
    to.credentialRecords.set(releaseCredentialSlot(to.credentialRecords[k + CREDENTIAL_NUMBER_OFFSET]!, b), k)
    b[IN_USE_COUNT_OFFSET]!--
  }
}

/**
 * Returns an empty record for a removed credential and pushes its slot onto the free list in the control
 * block. A slot that has used all generations is retired instead, because reusing a number would make its
 * first passkey valid again.
 */
function releaseCredentialSlot(number: number, control: Int32Array): Int32Array {
  const words = new Int32Array(CREDENTIAL_WORDS)
  words[CREDENTIAL_NUMBER_OFFSET] = number
  if (number >>> 16 < MAX_USES_PER_CREDENTIAL_SLOT) {
    words[CREDENTIAL_NEXT_FREE_OFFSET] = control[FREE_LIST_HEAD_OFFSET]!
    control[FREE_LIST_HEAD_OFFSET] = (number & 0xffff) + 1
  }
  return words
}

/** Returns a copy of credential records with the hashes of API tokens zeroed. */
export function withTokenHashesZeroed(records: Uint8Array): Uint8Array {
  const copy = Uint8Array.from(records)
  const words = new Int32Array(copy.buffer)
  for (let k = 0; k < words.length; k += CREDENTIAL_WORDS)
    if ((words[k + CREDENTIAL_KIND_OFFSET]! & 0xff) === KIND_API_TOKEN)
      words.fill(0, k + CREDENTIAL_HASH_OFFSET, k + CREDENTIAL_NAME_OFFSET)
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
