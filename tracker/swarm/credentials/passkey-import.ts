// The state machine's side of a passkey import. Log entries stage the rows in the credential table, where
// they are not valid yet. One commit entry then makes them all valid by incrementing a counter. An import
// that fails or stalls is discarded in steps, so that no entry takes long to apply. One import can be open at
// a time.
//
// Applying all rows in the last entry would block changes long enough to cause an election. Only changes of
// existing passkeys are applied from there on, in steps, and their number is limited. Each waits in a record
// of the kind `staged update`, which has the passkey's name and new rules, and its new hash or zeros.

import { CONTROL } from '../records/control.ts'
import { CREDENTIAL, type CredentialRecord } from '../records/credential.ts'
import { areWordsEqual, clearRecord, copyRecord, copyWords } from '../records/record.ts'
import { RECORDS_PER_ENTRY, STEPWISE_IMPORT_VERSION } from '../table/cluster-version.ts'
import type { Store } from '../table/store.ts'
import type { ImportRowOptions, PasskeyImportChange } from './credential-entry.ts'
import {
  applyStagedUpdate,
  CredentialLookup,
  encodeName,
  hasStoredHash,
  isStaged,
  NO_HASH,
} from './credentials.ts'
import { PASSKEY_HASH_WORDS } from './passkey-hash.ts'
import { changeCredentials, insertCredential, removeCredential, writeCredential } from './record-writer.ts'

/** The import serial of a staged update, which keeps it hidden after any commit. */
const NEVER_COMMITTED = 0x7fffffff

/** Maximum number of existing passkeys that one import changes. */
export const MAX_UPDATES_PER_IMPORT = 100_000

/** An open import is discarded if it stages nothing for this many seconds of cluster time. */
export const STALLED_IMPORT_TIMEOUT_SECONDS = 30
/** An update writes two records. */
const UPDATES_PER_STEP = RECORDS_PER_ENTRY / 2

export type PasskeyImportStatus = {
  /** ID of the open import, or 0 if there is none. */
  readonly openId: number
  /** Number of rows that the open or the most recent import staged. */
  readonly stagedRows: number
  /** Number of those rows that change an existing passkey. */
  readonly stagedUpdates: number
  /** True while staged rows of an import that has ended remain. No import can start until they are gone. */
  readonly isFinishing: boolean
  readonly lastCommittedId: number
}

export function passkeyImportStatusOf({ control }: Store): PasskeyImportStatus {
  return {
    openId: control.openImportId,
    stagedRows: control.stagedRows,
    stagedUpdates: control.stagedUpdates,
    isFinishing: isFinishing(control),
    lastCommittedId: control.lastCommittedImportId,
  }
}

function isFinishing({ slotsToDiscard, pendingUpdates }: Store['control']): boolean {
  return slotsToDiscard !== 0 || pendingUpdates !== 0
}

/** What importing one row would do to the table. */
export type ImportRowEffect =
  /** The row adds a passkey. */
  | 'new'
  /** The same, but another record has its name or hash, such as that of a revoked passkey. */
  | 'new again'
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
  const { record } = lookup
  const hasPasskey = !areWordsEqual(hash, 0, NO_HASH, 0, PASSKEY_HASH_WORDS)
  if (hasPasskey && lookup.isUnused(name, hash)) return 'new'
  if (lookup.loadByName('staged update', name)) return 'repeated name'
  if (lookup.loadByPasskeyHash(hash, 'staged update')) return 'repeated passkey'
  const numberWithHash = lookup.loadByPasskeyHash(hash) ? record.number : 0
  const isHashStaged = numberWithHash !== 0 && lookup.isStaged
  const nameExists = lookup.loadByName('passkey', name)
  if (nameExists && lookup.isStaged) return 'repeated name'
  if (isHashStaged) return 'repeated passkey'
  if (numberWithHash !== 0 && !(nameExists && record.number === numberWithHash)) return 'passkey exists'
  const keepsPasskey = numberWithHash !== 0 || !hasPasskey
  if (!nameExists) return keepsPasskey ? 'unknown name' : 'new again'
  const keepsRules = (maxPeers ?? record.maxPeers) === record.maxPeers && canDownload !== record.isSeedOnly
  if (keepsPasskey) return keepsRules ? 'unchanged' : 'changes rules'
  if (!record.isImported) return 'name was issued'
  if (!hasStoredHash(record)) return keepsRules ? 'restores hash' : 'replaces hash'
  return replace ? 'replaces hash' : 'name exists'
}

export function isAddition(effect: ImportRowEffect): boolean {
  return effect === 'new' || effect === 'new again'
}

/** True if a row with this effect is staged as an update. */
export function isUpdate(effect: ImportRowEffect): boolean {
  return effect === 'changes rules' || effect === 'replaces hash'
}

export class PasskeyImporter {
  private readonly store: Store
  private readonly lookup: CredentialLookup
  private readonly newRecord = CREDENTIAL.create()
  private readonly newName = encodeName('')

  constructor(store: Store) {
    this.store = store
    this.lookup = new CredentialLookup(store)
  }

  /** Applies an import entry. Call it within `changeCredentials`. */
  applyChange(change: PasskeyImportChange): void {
    const { control } = this.store
    const canOpen = control.openImportId === 0 && !isFinishing(control)
    if (change.action === 'stage' && change.isFirst && canOpen) {
      control.openImportId = change.id
      control.stagedRows = control.stagedUpdates = 0
    }
    const isOpen = change.id !== 0 && control.openImportId === change.id >>> 0
    if (change.action === 'discard') {
      if (isOpen) this.beginDiscard()
      this.finishNextRows()
    } else if (!isOpen) this.store.incrementCounter('credentials_refused')
    else if (change.action === 'commit') this.commit()
    else {
      this.stageRows(change)
      if (change.isLast && control.openImportId !== 0) this.commit()
    }
  }

  private commit(): void {
    const { control, controlWords } = this.store
    Atomics.add(controlWords, CONTROL.offsets.committedImports, 1)
    control.pendingUpdates = control.stagedUpdates
    this.applyNextUpdates()
    control.lastCommittedImportId = control.openImportId
    control.openImportId = 0
  }

  /** Discards a stalled import, or finishes one, a step per call. Call it once per second of cluster time. */
  discardIfStalled(): void {
    const { control, timeSeconds } = this.store
    const idleSeconds = timeSeconds - control.lastStagedAtSeconds
    if (control.openImportId !== 0 && idleSeconds > STALLED_IMPORT_TIMEOUT_SECONDS) this.beginDiscard()
    if (isFinishing(control)) changeCredentials(this.store, () => this.finishNextRows())
  }

  private finishNextRows(): void {
    this.applyNextUpdates()
    this.discardNextSlots()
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
    store.control.lastStagedAtSeconds = store.timeSeconds
    const hash = new Int32Array(PASSKEY_HASH_WORDS)
    for (let i = 0; i < names.length; i++) {
      copyWords(hashWords, i * PASSKEY_HASH_WORDS, hash, 0, PASSKEY_HASH_WORDS)
      if (!this.stageRow(names[i]!, hash, options?.[i] ?? {}, createdAtSeconds)) {
        store.incrementCounter('credentials_refused')
        this.beginDiscard()
        return
      }
      store.control.stagedRows++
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
    const existing = lookup.record
    if (effect === 'restores hash') {
      copyRecord(existing, newRecord)
      newRecord.existedBeforeImport = true
    } else if (isAddition(effect)) {
      this.beginRecord('passkey', name, options.maxPeers ?? 0, options.canDownload ?? true)
      newRecord.createdAtSeconds = createdAtSeconds
    } else if (isUpdate(effect)) {
      const { maxPeers = existing.maxPeers, canDownload = !existing.isSeedOnly } = options
      this.beginRecord('staged update', name, maxPeers, canDownload)
      newRecord.updatedNumber = existing.number
      store.control.stagedUpdates++
    } else return false
    newRecord.importSerial = isUpdate(effect) ? NEVER_COMMITTED : store.control.committedImports + 1
    if (effect !== 'changes rules') newRecord.hash = hash
    if (effect !== 'restores hash') return insertCredential(store, newRecord)
    writeCredential(store, lookup.slot, newRecord)
    return true
  }

  private beginRecord(
    kind: CredentialRecord['kind'],
    name: string,
    maxPeers: number,
    canDownload: boolean,
  ): void {
    const { newRecord } = this
    clearRecord(newRecord)
    newRecord.kind = kind
    newRecord.isImported = true
    newRecord.isSeedOnly = !canDownload
    newRecord.maxPeers = maxPeers
    newRecord.name = encodeName(name, this.newName)
  }

  private applyNextUpdates(): void {
    const { store, lookup } = this
    const { control, credentials } = store
    const isStepwise = store.clusterVersion >= STEPWISE_IMPORT_VERSION
    const left = isStepwise ? Math.max(0, control.pendingUpdates - UPDATES_PER_STEP) : 0
    for (let slot = credentials.state.highWater - 1; slot >= 0 && control.pendingUpdates > left; slot--) {
      if (credentials.peek(slot).kind !== 'staged update') continue
      const update = credentials.read(slot)
      // The passkey may have been revoked since its row was staged.
      if (lookup.loadByNumber(update.updatedNumber)) {
        applyStagedUpdate(update, lookup.record)
        writeCredential(store, lookup.slot, lookup.record)
      }
      removeCredential(store, slot)
      control.pendingUpdates--
    }
    control.pendingUpdates = left
  }

  private beginDiscard(): void {
    const { control, credentials } = this.store
    control.openImportId = 0
    control.slotsToDiscard = control.stagedRows === 0 ? 0 : credentials.state.highWater
  }

  /** Undoes the staged rows in the next slots, from the end of the table to its start. */
  private discardNextSlots(): void {
    const { store, newRecord } = this
    const { control } = store
    for (let n = 0; n < RECORDS_PER_ENTRY && control.slotsToDiscard > 0; n++) {
      const slot = --control.slotsToDiscard
      const record = store.credentials.peek(slot)
      if (!isStaged(store, record)) continue
      if (record.existedBeforeImport) {
        copyRecord(record, newRecord)
        newRecord.importSerial = 0
        newRecord.hash = NO_HASH
        writeCredential(store, slot, newRecord)
      } else removeCredential(store, slot)
    }
  }
}
