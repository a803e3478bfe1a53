// The state machine's side of a passkey import. Log entries stage the rows in the credential table, where
// they are not valid yet. One commit entry then makes them all valid by incrementing a counter. An import
// that fails or stalls is discarded in steps, so that no entry takes long to apply. One import can be open at
// a time.
//
// Applying all rows in the last entry, as a restore does, would block changes long enough to cause an
// election.

import { CREDENTIAL_WORDS, CTRL_PASSKEY_IMPORT_OFFSET } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import type { PasskeyImportChange } from './credential-entry.ts'
import {
  CREDENTIAL_CREATED_AT_OFFSET,
  CREDENTIAL_HASH_OFFSET,
  CREDENTIAL_IMPORT_SERIAL_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_NAME_OFFSET,
  CredentialLookup,
  committedImportCount,
  EXISTED_BEFORE_IMPORT_FLAG,
  hasStoredHash,
  IMPORTED_FLAG,
  isStagedRecord,
  KIND_PASSKEY,
  MAX_CREDENTIAL_NAME_BYTES,
} from './credentials.ts'
import { PASSKEY_HASH_WORDS } from './passkey-hash.ts'
import {
  CREDENTIAL_HIGH_WATER_OFFSET,
  changeCredentials,
  insertRecord,
  removeRecord,
  replaceRecord,
} from './record-writer.ts'

const COMMITTED_COUNT_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET
const OPEN_ID_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 1
const STAGED_ROWS_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 2
const LAST_STAGED_SECONDS_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 3
const SLOTS_TO_DISCARD_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 4
const LAST_COMMITTED_ID_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 5

/** An open import is discarded if it stages nothing for this many seconds of cluster time. */
export const STALLED_IMPORT_TIMEOUT_SECONDS = 30
/** Number of table slots that one discard step checks. */
const SLOTS_PER_DISCARD_STEP = 16_384

export type PasskeyImportStatus = {
  /** ID of the open import, or 0 if there is none. */
  readonly openId: number
  /** Number of rows that the open or the most recent import staged. */
  readonly stagedRows: number
  /** True while rows of a failed import remain in the table. No import can start until they are gone. */
  readonly isDiscarding: boolean
  readonly lastCommittedId: number
}

export function passkeyImportStatusOf({ controlWords }: Store): PasskeyImportStatus {
  return {
    openId: controlWords[OPEN_ID_OFFSET]! >>> 0,
    stagedRows: controlWords[STAGED_ROWS_OFFSET]!,
    isDiscarding: controlWords[SLOTS_TO_DISCARD_OFFSET] !== 0,
    lastCommittedId: controlWords[LAST_COMMITTED_ID_OFFSET]! >>> 0,
  }
}

/** What importing one row would do to the table. */
export type ImportRowEffect =
  /** The row adds a passkey. */
  | 'new'
  /** The row gives a hash back to a passkey that was restored from a backup without credentials. */
  | 'restores hash'
  /** An earlier import already added this name with this passkey. */
  | 'unchanged'
  | 'repeated name'
  | 'repeated passkey'
  | 'name exists'
  | 'passkey exists'

/** Compares a row with the table. If the row's name exists, `lookup` holds its record afterwards. */
export function effectOfImportRow(lookup: CredentialLookup, name: string, hash: Int32Array): ImportRowEffect {
  const numberWithHash = lookup.loadByPasskeyHash(hash) ? lookup.number : 0
  const isHashStaged = numberWithHash !== 0 && lookup.isStaged
  const nameExists = lookup.loadByName(KIND_PASSKEY, name)
  if (nameExists && lookup.isStaged) return 'repeated name'
  if (isHashStaged) return 'repeated passkey'
  if (numberWithHash !== 0)
    return nameExists && lookup.number === numberWithHash ? 'unchanged' : 'passkey exists'
  if (!nameExists) return 'new'
  return lookup.isImported && !hasStoredHash(lookup.recordWords, 0) ? 'restores hash' : 'name exists'
}

export class PasskeyImporter {
  private readonly store: Store
  private readonly lookup: CredentialLookup
  private readonly newRecord = new Int32Array(CREDENTIAL_WORDS)
  private readonly newRecordBytes = Buffer.from(this.newRecord.buffer)

  constructor(store: Store) {
    this.store = store
    this.lookup = new CredentialLookup(store)
  }

  /** Applies an import entry. Call it within `changeCredentials`. */
  applyChange(change: PasskeyImportChange): void {
    const c = this.store.controlWords
    const canOpen = c[OPEN_ID_OFFSET] === 0 && c[SLOTS_TO_DISCARD_OFFSET] === 0
    if (change.action === 'stage' && change.isFirst && canOpen) {
      c[OPEN_ID_OFFSET] = change.id
      c[STAGED_ROWS_OFFSET] = 0
    }
    const isOpen = change.id !== 0 && c[OPEN_ID_OFFSET] === (change.id | 0)
    if (change.action === 'discard') {
      if (isOpen) this.beginDiscard()
      this.discardNextSlots()
    } else if (!isOpen) this.store.incrementCounter('credentials_refused')
    else if (change.action === 'stage') this.stageRows(change)
    else {
      Atomics.add(c, COMMITTED_COUNT_OFFSET, 1)
      c[LAST_COMMITTED_ID_OFFSET] = change.id
      c[OPEN_ID_OFFSET] = 0
    }
  }

  /** Discards a stalled import, one step per call. Call it once per second of cluster time. */
  discardIfStalled(): void {
    const c = this.store.controlWords
    const idleSeconds = Math.floor(this.store.timeMs / 1000) - c[LAST_STAGED_SECONDS_OFFSET]!
    if (c[OPEN_ID_OFFSET] !== 0 && idleSeconds > STALLED_IMPORT_TIMEOUT_SECONDS) this.beginDiscard()
    if (c[SLOTS_TO_DISCARD_OFFSET] !== 0) changeCredentials(this.store, () => this.discardNextSlots())
  }

  private stageRows({ names, hashes, createdAtSeconds }: PasskeyImportChange & { action: 'stage' }): void {
    const { store } = this
    const hashWords = new Int32Array(names.length * PASSKEY_HASH_WORDS)
    Buffer.from(hashWords.buffer).write(hashes, 'base64')
    store.controlWords[LAST_STAGED_SECONDS_OFFSET] = Math.floor(store.timeMs / 1000)
    for (const [i, name] of names.entries()) {
      const hash = hashWords.subarray(i * PASSKEY_HASH_WORDS, (i + 1) * PASSKEY_HASH_WORDS)
      if (!this.stageRow(name, hash, createdAtSeconds)) {
        store.incrementCounter('credentials_refused')
        this.beginDiscard()
        return
      }
      store.controlWords[STAGED_ROWS_OFFSET]!++
    }
  }

  /** Stages one row. Returns false if it conflicts with the table or the table is full. */
  private stageRow(name: string, hash: Int32Array, createdAtSeconds: number): boolean {
    const { store, lookup, newRecord } = this
    const effect = effectOfImportRow(lookup, name, hash)
    if (effect === 'restores hash') {
      newRecord.set(lookup.recordWords)
      newRecord[CREDENTIAL_KIND_OFFSET]! |= EXISTED_BEFORE_IMPORT_FLAG
    } else if (effect === 'new') {
      newRecord.fill(0)
      newRecord[CREDENTIAL_KIND_OFFSET] = KIND_PASSKEY | IMPORTED_FLAG
      newRecord[CREDENTIAL_CREATED_AT_OFFSET] = createdAtSeconds
      this.newRecordBytes.write(name, CREDENTIAL_NAME_OFFSET * 4, MAX_CREDENTIAL_NAME_BYTES)
    } else return false
    newRecord[CREDENTIAL_IMPORT_SERIAL_OFFSET] = committedImportCount(store) + 1
    newRecord.set(hash, CREDENTIAL_HASH_OFFSET)
    if (effect === 'new') return insertRecord(store, newRecord)
    replaceRecord(store, lookup.slot * CREDENTIAL_WORDS, newRecord)
    return true
  }

  private beginDiscard(): void {
    const c = this.store.controlWords
    c[OPEN_ID_OFFSET] = 0
    c[SLOTS_TO_DISCARD_OFFSET] = c[STAGED_ROWS_OFFSET] === 0 ? 0 : c[CREDENTIAL_HIGH_WATER_OFFSET]!
  }

  /** Undoes the staged rows in the next slots, from the end of the table to its start. */
  private discardNextSlots(): void {
    const { store, newRecord } = this
    const { controlWords: c, credentialRecords: C } = store
    for (let n = 0; n < SLOTS_PER_DISCARD_STEP && c[SLOTS_TO_DISCARD_OFFSET]! > 0; n++) {
      const k = --c[SLOTS_TO_DISCARD_OFFSET]! * CREDENTIAL_WORDS
      if (!isStagedRecord(store, C, k)) continue
      if ((C[k + CREDENTIAL_KIND_OFFSET]! & EXISTED_BEFORE_IMPORT_FLAG) === 0) removeRecord(store, k)
      else {
        newRecord.set(C.subarray(k, k + CREDENTIAL_WORDS))
        newRecord[CREDENTIAL_IMPORT_SERIAL_OFFSET] = 0
        replaceRecord(store, k, newRecord.fill(0, CREDENTIAL_HASH_OFFSET, CREDENTIAL_NAME_OFFSET))
      }
    }
  }
}
