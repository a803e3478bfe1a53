// The state machine's side of a passkey import. Log entries stage the rows in the credential table, where
// they are not valid yet. One commit entry then makes them all valid by incrementing a counter. An import
// that fails or stalls is discarded in steps, so that no entry takes long to apply. One import can be open at
// a time.
//
// Applying all rows in the last entry, as a restore does, would block changes long enough to cause an
// election. Only changes of existing passkeys are applied there, so their number is limited. Each waits in a
// record of KIND_STAGED_UPDATE, which has the passkey's name and new rules, and its new hash or zeros.

import { CREDENTIAL_WORDS, CTRL_PASSKEY_IMPORT_OFFSET } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import type { ImportRowOptions, PasskeyImportChange } from './credential-entry.ts'
import {
  CREDENTIAL_CREATED_AT_OFFSET,
  CREDENTIAL_EXPIRY_OFFSET,
  CREDENTIAL_HASH_OFFSET,
  CREDENTIAL_IMPORT_SERIAL_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_MAX_PEERS_OFFSET,
  CREDENTIAL_NAME_OFFSET,
  CredentialLookup,
  committedImportCount,
  EXISTED_BEFORE_IMPORT_FLAG,
  hasStoredHash,
  IMPORTED_FLAG,
  isStagedRecord,
  KIND_PASSKEY,
  KIND_STAGED_UPDATE,
  MAX_CREDENTIAL_NAME_BYTES,
  ONE_RESET,
  SEED_ONLY_FLAG,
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
const STAGED_UPDATES_OFFSET = CTRL_PASSKEY_IMPORT_OFFSET + 6
/** In a staged update, this word holds the number of the passkey to change. */
const UPDATED_NUMBER_OFFSET = CREDENTIAL_EXPIRY_OFFSET
/** The import serial of a staged update, which keeps it hidden after any commit. */
const NEVER_COMMITTED = 0x7fffffff

/** Maximum number of existing passkeys that one import changes. */
export const MAX_UPDATES_PER_IMPORT = 100_000

/** An open import is discarded if it stages nothing for this many seconds of cluster time. */
export const STALLED_IMPORT_TIMEOUT_SECONDS = 30
/** Number of table slots that one discard step checks. */
const SLOTS_PER_DISCARD_STEP = 16_384

export type PasskeyImportStatus = {
  /** ID of the open import, or 0 if there is none. */
  readonly openId: number
  /** Number of rows that the open or the most recent import staged. */
  readonly stagedRows: number
  /** Number of those rows that change an existing passkey. */
  readonly stagedUpdates: number
  /** True while rows of a failed import remain in the table. No import can start until they are gone. */
  readonly isDiscarding: boolean
  readonly lastCommittedId: number
}

export function passkeyImportStatusOf({ controlWords }: Store): PasskeyImportStatus {
  return {
    openId: controlWords[OPEN_ID_OFFSET]! >>> 0,
    stagedRows: controlWords[STAGED_ROWS_OFFSET]!,
    stagedUpdates: controlWords[STAGED_UPDATES_OFFSET]!,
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
  /** The row changes only the rules of a passkey. */
  | 'changes rules'
  /** The row gives a name another passkey, and may change its rules. */
  | 'replaces hash'
  /** The name already has this passkey and these rules. */
  | 'unchanged'
  | 'unknown name'
  | 'name was issued'
  | 'repeated name'
  | 'repeated passkey'
  | 'name exists'
  | 'passkey exists'

/**
 * Compares a row with the table. `hash` is all zero if the row has no passkey. If the row changes an existing
 * passkey, `lookup` holds its record afterwards.
 */
export function effectOfImportRow(
  lookup: CredentialLookup,
  name: string,
  hash: Int32Array,
  { maxPeers, canDownload, replace }: ImportRowOptions,
): ImportRowEffect {
  if (lookup.loadByName(KIND_STAGED_UPDATE, name)) return 'repeated name'
  if (lookup.loadByPasskeyHash(hash, KIND_STAGED_UPDATE)) return 'repeated passkey'
  const numberWithHash = lookup.loadByPasskeyHash(hash) ? lookup.number : 0
  const isHashStaged = numberWithHash !== 0 && lookup.isStaged
  const nameExists = lookup.loadByName(KIND_PASSKEY, name)
  if (nameExists && lookup.isStaged) return 'repeated name'
  if (isHashStaged) return 'repeated passkey'
  if (numberWithHash !== 0 && !(nameExists && lookup.number === numberWithHash)) return 'passkey exists'
  const keepsPasskey = numberWithHash !== 0 || hash.every((word) => word === 0)
  if (!nameExists) return keepsPasskey ? 'unknown name' : 'new'
  const keepsRules =
    (maxPeers ?? lookup.maxPeers) === lookup.maxPeers &&
    (canDownload ?? lookup.canDownload) === lookup.canDownload
  if (keepsPasskey) return keepsRules ? 'unchanged' : 'changes rules'
  if (!lookup.isImported) return 'name was issued'
  if (!hasStoredHash(lookup.recordWords, 0)) return keepsRules ? 'restores hash' : 'replaces hash'
  return replace ? 'replaces hash' : 'name exists'
}

/** True if a row with this effect is staged as an update. */
export function isUpdate(effect: ImportRowEffect): boolean {
  return effect === 'changes rules' || effect === 'replaces hash'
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
      c[STAGED_UPDATES_OFFSET] = 0
    }
    const isOpen = change.id !== 0 && c[OPEN_ID_OFFSET] === (change.id | 0)
    if (change.action === 'discard') {
      if (isOpen) this.beginDiscard()
      this.discardNextSlots()
    } else if (!isOpen) this.store.incrementCounter('credentials_refused')
    else if (change.action === 'commit') this.commit()
    else {
      this.stageRows(change)
      if (change.isLast && this.store.supportsSiteRules && c[OPEN_ID_OFFSET] !== 0) this.commit()
    }
  }

  private commit(): void {
    const c = this.store.controlWords
    this.applyStagedUpdates()
    Atomics.add(c, COMMITTED_COUNT_OFFSET, 1)
    c[LAST_COMMITTED_ID_OFFSET] = c[OPEN_ID_OFFSET]!
    c[OPEN_ID_OFFSET] = 0
  }

  /** Discards a stalled import, one step per call. Call it once per second of cluster time. */
  discardIfStalled(): void {
    const c = this.store.controlWords
    const idleSeconds = Math.floor(this.store.timeMs / 1000) - c[LAST_STAGED_SECONDS_OFFSET]!
    if (c[OPEN_ID_OFFSET] !== 0 && idleSeconds > STALLED_IMPORT_TIMEOUT_SECONDS) this.beginDiscard()
    if (c[SLOTS_TO_DISCARD_OFFSET] !== 0) changeCredentials(this.store, () => this.discardNextSlots())
  }

  private stageRows({
    names,
    hashes,
    options,
    createdAtSeconds,
  }: PasskeyImportChange & { action: 'stage' }): void {
    const { store } = this
    const hashWords = new Int32Array(names.length * PASSKEY_HASH_WORDS)
    Buffer.from(hashWords.buffer).write(hashes, 'base64')
    store.controlWords[LAST_STAGED_SECONDS_OFFSET] = Math.floor(store.timeMs / 1000)
    for (const [i, name] of names.entries()) {
      const hash = hashWords.subarray(i * PASSKEY_HASH_WORDS, (i + 1) * PASSKEY_HASH_WORDS)
      if (!this.stageRow(name, hash, options?.[i] ?? {}, createdAtSeconds)) {
        store.incrementCounter('credentials_refused')
        this.beginDiscard()
        return
      }
      store.controlWords[STAGED_ROWS_OFFSET]!++
    }
  }

  /** Stages one row. Returns false if it conflicts with the table or the table is full. */
  private stageRow(
    name: string,
    hash: Int32Array,
    options: ImportRowOptions,
    createdAtSeconds: number,
  ): boolean {
    const { store, lookup, newRecord } = this
    const effect = effectOfImportRow(lookup, name, hash, options)
    if (effect === 'restores hash') {
      newRecord.set(lookup.recordWords)
      newRecord[CREDENTIAL_KIND_OFFSET]! |= EXISTED_BEFORE_IMPORT_FLAG
    } else if (effect === 'new') {
      this.beginRecord(KIND_PASSKEY, name, options.maxPeers ?? 0, options.canDownload ?? true)
      newRecord[CREDENTIAL_CREATED_AT_OFFSET] = createdAtSeconds
    } else if (isUpdate(effect)) {
      const { maxPeers = lookup.maxPeers, canDownload = lookup.canDownload } = options
      this.beginRecord(KIND_STAGED_UPDATE, name, maxPeers, canDownload)
      newRecord[UPDATED_NUMBER_OFFSET] = lookup.number
      store.controlWords[STAGED_UPDATES_OFFSET]!++
    } else return false
    newRecord[CREDENTIAL_IMPORT_SERIAL_OFFSET] = isUpdate(effect)
      ? NEVER_COMMITTED
      : committedImportCount(store) + 1
    if (effect !== 'changes rules') newRecord.set(hash, CREDENTIAL_HASH_OFFSET)
    if (effect !== 'restores hash') return insertRecord(store, newRecord)
    replaceRecord(store, lookup.slot * CREDENTIAL_WORDS, newRecord)
    return true
  }

  private beginRecord(kind: number, name: string, maxPeers: number, canDownload: boolean): void {
    const { newRecord } = this
    newRecord.fill(0)
    newRecord[CREDENTIAL_KIND_OFFSET] = kind | IMPORTED_FLAG | (canDownload ? 0 : SEED_ONLY_FLAG)
    newRecord[CREDENTIAL_MAX_PEERS_OFFSET] = maxPeers
    this.newRecordBytes.write(name, CREDENTIAL_NAME_OFFSET * 4, MAX_CREDENTIAL_NAME_BYTES)
  }

  private applyStagedUpdates(): void {
    const { store, lookup } = this
    const { controlWords: c, credentialRecords: C } = store
    const passkey = lookup.recordWords
    let remaining = c[STAGED_UPDATES_OFFSET]!
    for (let slot = c[CREDENTIAL_HIGH_WATER_OFFSET]! - 1; slot >= 0 && remaining > 0; slot--) {
      const k = slot * CREDENTIAL_WORDS
      const flags = C[k + CREDENTIAL_KIND_OFFSET]!
      if ((flags & 0xff) !== KIND_STAGED_UPDATE) continue
      remaining--
      // The passkey may have been revoked since its row was staged.
      if (lookup.loadByNumber(C[k + UPDATED_NUMBER_OFFSET]!)) {
        passkey[CREDENTIAL_KIND_OFFSET] =
          (passkey[CREDENTIAL_KIND_OFFSET]! & ~SEED_ONLY_FLAG) | (flags & SEED_ONLY_FLAG)
        passkey[CREDENTIAL_MAX_PEERS_OFFSET] = C[k + CREDENTIAL_MAX_PEERS_OFFSET]!
        if (hasStoredHash(C, k)) {
          if (hasStoredHash(passkey, 0)) passkey[CREDENTIAL_KIND_OFFSET] += ONE_RESET
          passkey.set(
            C.subarray(k + CREDENTIAL_HASH_OFFSET, k + CREDENTIAL_NAME_OFFSET),
            CREDENTIAL_HASH_OFFSET,
          )
        }
        replaceRecord(store, lookup.slot * CREDENTIAL_WORDS, passkey)
      }
      removeRecord(store, k)
    }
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
