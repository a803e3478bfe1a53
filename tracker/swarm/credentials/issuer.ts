// Write side of the credential table, used only by the state machine: adds and revokes credentials and
// rotates the passkey signing key. An impossible change, such as a duplicate name or a full table, is counted
// and ignored, and the proposer checks the result. To stay deterministic, it uses neither randomness nor the
// local clock.

import {
  CREDENTIAL_WORDS,
  CTRL_SIGNING_KEY_GENERATION_OFFSET,
  CTRL_SIGNING_KEYS_OFFSET,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import type { CredentialChange } from './credential-entry.ts'
import {
  CREDENTIAL_CREATED_AT_OFFSET,
  CREDENTIAL_EXPIRY_OFFSET,
  CREDENTIAL_HASH_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_KINDS,
  CREDENTIAL_MAX_PEERS_OFFSET,
  CREDENTIAL_NAME_OFFSET,
  CREDENTIAL_PROPOSAL_ID_OFFSET,
  CREDENTIAL_SALT_OFFSET,
  CredentialLookup,
  encodeName,
  isHiddenRecord,
  KIND_PASSKEY,
  ONE_RESET,
  ROLES,
} from './credentials.ts'
import { PasskeyImporter } from './passkey-import.ts'
import { changeCredentials, insertRecord, replaceRecord, revokeRecord } from './record-writer.ts'

/**
 * Size of each key in the control block: the passkey signing key, its predecessor, and the secret for client
 * keys.
 */
const KEY_WORDS = 8
const PREVIOUS_SIGNING_KEY_OFFSET = CTRL_SIGNING_KEYS_OFFSET + KEY_WORDS
const CLIENT_KEY_SECRET_OFFSET = CTRL_SIGNING_KEYS_OFFSET + 2 * KEY_WORDS

export class CredentialIssuer {
  readonly passkeyImporter: PasskeyImporter
  private readonly store: Store
  private readonly lookup: CredentialLookup

  constructor(store: Store) {
    this.store = store
    this.lookup = new CredentialLookup(store)
    this.passkeyImporter = new PasskeyImporter(store)
  }

  applyChange(change: CredentialChange): void {
    changeCredentials(this.store, () => {
      if (change.action === 'add') this.add(change)
      else if (change.action === 'revoke') this.revoke(change)
      else if (change.action === 'reset') this.reset(change)
      else if (change.action === 'rotate') this.rotateSigningKey(wordsOfHex(change.key, KEY_WORDS))
      else this.passkeyImporter.applyChange(change)
    })
  }

  private add(request: CredentialChange & { action: 'add' }): void {
    const { store } = this
    const c = store.controlWords
    const kind = CREDENTIAL_KINDS.indexOf(request.kind)
    const name = encodeName(request.name)
    const words = new Int32Array(CREDENTIAL_WORDS)
    words[CREDENTIAL_KIND_OFFSET] = kind | (Math.max(0, ROLES.indexOf(request.role)) << 8)
    words[CREDENTIAL_EXPIRY_OFFSET] = request.expirySeconds
    words[CREDENTIAL_CREATED_AT_OFFSET] = request.createdAtSeconds
    words[CREDENTIAL_MAX_PEERS_OFFSET] = request.maxPeers
    words[CREDENTIAL_PROPOSAL_ID_OFFSET] = request.proposalId
    words[CREDENTIAL_SALT_OFFSET] = request.proposalId
    words.set(
      request.kind === 'token' ? wordsOfHex(request.tokenHash, 8) : wordsOfHex(request.infoHash, 5),
      CREDENTIAL_HASH_OFFSET,
    )
    words.set(name, CREDENTIAL_NAME_OFFSET)
    if (
      kind <= 0 ||
      name[0] === 0 ||
      this.lookup.loadByName(kind, request.name) ||
      !insertRecord(store, words)
    ) {
      store.incrementCounter('credentials_refused')
      return
    }
    const initialKeys = wordsOfHex(request.initialKeys, 2 * KEY_WORDS)
    if (isKeyUnset(c, CTRL_SIGNING_KEYS_OFFSET)) this.rotateSigningKey(initialKeys.subarray(0, KEY_WORDS))
    if (isKeyUnset(c, CLIENT_KEY_SECRET_OFFSET))
      c.set(initialKeys.subarray(KEY_WORDS), CLIENT_KEY_SECRET_OFFSET)
  }

  private revoke({ kind, name }: CredentialChange & { action: 'revoke' }): void {
    const { store, lookup } = this
    const found = lookup.loadByName(CREDENTIAL_KINDS.indexOf(kind), name)
    if (found && !isHiddenRecord(store, lookup.recordWords, 0))
      revokeRecord(store, lookup.slot * CREDENTIAL_WORDS)
    else store.incrementCounter('credentials_refused')
  }

  private reset({ name, salt }: CredentialChange & { action: 'reset' }): void {
    const { store, lookup } = this
    if (!lookup.loadByName(KIND_PASSKEY, name) || lookup.isImported)
      return void store.incrementCounter('credentials_refused')
    lookup.recordWords[CREDENTIAL_KIND_OFFSET]! += ONE_RESET
    lookup.recordWords[CREDENTIAL_SALT_OFFSET] = salt
    replaceRecord(store, lookup.slot * CREDENTIAL_WORDS, lookup.recordWords)
  }

  private rotateSigningKey(key: Int32Array): void {
    const c = this.store.controlWords
    c.copyWithin(PREVIOUS_SIGNING_KEY_OFFSET, CTRL_SIGNING_KEYS_OFFSET, PREVIOUS_SIGNING_KEY_OFFSET)
    c.set(key, CTRL_SIGNING_KEYS_OFFSET)
    c[CTRL_SIGNING_KEY_GENERATION_OFFSET]!++
  }
}

function isKeyUnset(c: Int32Array, at: number): boolean {
  return c.subarray(at, at + KEY_WORDS).every((word) => word === 0)
}

function wordsOfHex(text: string, words: number): Int32Array {
  const bytes = new Uint8Array(words * 4)
  bytes.set(Buffer.from(text, 'hex').subarray(0, bytes.length))
  return new Int32Array(bytes.buffer)
}
