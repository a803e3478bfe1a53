// Imports existing passkeys through the Raft log, on the leader. Rows are checked, hashed and staged in
// batches, and the last batch commits them all (swarm/credentials/passkey-import.ts). A bad row discards the
// whole import, and a revoked passkey is skipped. Passkeys reach neither the log nor an error message.

import { randomInt } from 'node:crypto'
import type { ImportRowOptions } from '../../swarm/credentials/credential-entry.ts'
import { passkeyImportEntry, validateImportRow } from '../../swarm/credentials/credential-entry.ts'
import { CredentialLookup, hasStoredHash } from '../../swarm/credentials/credentials.ts'
import {
  hashPasskeyText,
  PASSKEY_HASH_BYTES,
  PASSKEY_HASH_WORDS,
} from '../../swarm/credentials/passkey-hash.ts'
import {
  effectOfImportRow,
  type ImportRowEffect,
  isAddition,
  isUpdate,
  MAX_UPDATES_PER_IMPORT,
  passkeyImportStatusOf,
  STALLED_IMPORT_TIMEOUT_SECONDS,
} from '../../swarm/credentials/passkey-import.ts'
import { copyWords } from '../../swarm/records/record.ts'
import { MAX_CREDENTIALS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { type ImportRow, MAX_IMPORT_ROWS_PER_CALL } from './columns.ts'
import type { AdminChangeFailure, AdminChangeResult } from './table-editor.ts'

export type ImportBatch = {
  /** The ID that the previous batch returned, or 0 to start an import. */
  readonly importId: number
  readonly rows: readonly ImportRow[]
  /** True if the import is committed after this batch. */
  readonly isLast: boolean
}

/** `stagedRows` counts the rows of all batches so far, except those that change nothing. */
export type ImportProgress = {
  readonly kind: 'done'
  readonly importId: number
  readonly stagedRows: number
  readonly stagedUpdates: number
  /** The rows of this batch that were skipped. */
  readonly revokedNames: string[]
}

type CommitEntry = (entry: Uint8Array) => Promise<AdminChangeResult>
type HashedRows = { readonly names: string[]; readonly hashes: string; readonly options?: ImportRowOptions[] }

const IMPORT_NOT_OPEN: AdminChangeFailure = {
  kind: 'conflict',
  reason:
    `the import was discarded, because it paused for more than ${STALLED_IMPORT_TIMEOUT_SECONDS} s or conflicted ` +
    'with another change; nothing was imported, so start it again',
}

/** Stages one batch of rows, and commits the import if it is the last. Only one call may run at a time. */
export async function importPasskeyBatch(
  store: Store,
  commitEntry: CommitEntry,
  { importId, rows, isLast }: ImportBatch,
  createdAtSeconds: number,
  newImportId = randomInt(1, 2 ** 32),
): Promise<ImportProgress | AdminChangeFailure> {
  const isFirst = importId === 0
  const id = isFirst ? newImportId : importId
  const status = () => passkeyImportStatusOf(store)
  const stage = (hashed: HashedRows, position: { isFirst: boolean; isLast?: boolean }) =>
    commitEntry(passkeyImportEntry({ action: 'stage', id, ...position, ...hashed, createdAtSeconds }))
  const discard = () => commitEntry(passkeyImportEntry({ action: 'discard', id }))
  /** Discards this import if it is open, and takes the remaining steps of any. */
  const finish = async (): Promise<AdminChangeResult> => {
    let result: AdminChangeResult = { kind: 'done' }
    while (result.kind === 'done' && (status().openId === id || status().isFinishing))
      result = await discard()
    return result
  }
  if (status().openId !== id) {
    // This entry changes nothing, but it fails on a follower and makes a new leader apply all earlier ones.
    let synced = await (isFirst ? discard() : stage({ names: [], hashes: '' }, { isFirst: false }))
    if (synced.kind === 'done' && isFirst) synced = await finish()
    if (synced.kind !== 'done') return synced
    if (status().openId !== importId) return isFirst ? ANOTHER_IMPORT_IS_OPEN : IMPORT_NOT_OPEN
  }
  const checked = checkAndHashRows(store, rows, isFirst ? 0 : status().stagedUpdates)
  if ('kind' in checked) {
    // Only the leader can discard the import. A follower's refusal makes the client resend the batch to it.
    const discarded = await finish()
    if (discarded.kind === 'refused') return discarded
    if (isFirst && isLast && isSingleRuleChange(rows)) return checked
    return { ...checked, reason: `${checked.reason}; nothing was imported` }
  }
  const { hashed, revokedNames } = checked
  // The entry of the rows also opens or commits the import, so that a refused call can be repeated.
  const staged = await stage(hashed, { isFirst, isLast })
  const { stagedRows, stagedUpdates, openId, lastCommittedId } = status()
  const isCommitted = isLast && lastCommittedId === id
  if (staged.kind !== 'done' && !isCommitted) return staged
  const progress = { kind: 'done', importId: id, stagedRows, stagedUpdates, revokedNames } as const
  if (!isCommitted) return openId === id && !isLast ? progress : IMPORT_NOT_OPEN
  if ((await finish()).kind === 'done') return progress
  return {
    kind: 'unknown',
    reason: 'the import was committed, but its last changes may take a few seconds more',
  }
}

const ANOTHER_IMPORT_IS_OPEN: AdminChangeFailure = {
  kind: 'conflict',
  reason:
    'another import is in progress; nothing was imported, so try again when it has finished ' +
    `(an interrupted import is discarded after ${STALLED_IMPORT_TIMEOUT_SECONDS} s)`,
}

/** Returns the names and hashes of the rows that change the table, or the failure for the first bad row. */
function checkAndHashRows(
  store: Store,
  rows: readonly ImportRow[],
  earlierUpdates: number,
): { hashed: HashedRows; revokedNames: string[] } | AdminChangeFailure {
  if (rows.length > MAX_IMPORT_ROWS_PER_CALL)
    return {
      kind: 'invalid',
      reason: `a call has too many rows: the maximum is ${MAX_IMPORT_ROWS_PER_CALL}`,
    }
  const lookup = new CredentialLookup(store)
  const options: ImportRowOptions[] = []
  let stagedUpdates = earlierUpdates
  const hash = new Int32Array(PASSKEY_HASH_WORDS)
  const hashes = new Int32Array(rows.length * PASSKEY_HASH_WORDS)
  const [names, revokedNames] = [[] as string[], [] as string[]]
  const [seenNames, seenPasskeys] = [new SeenTexts(), new SeenTexts()]
  let freeSlots = MAX_CREDENTIALS - store.credentials.state.count
  let i = 0
  const failure = (kind: 'invalid' | 'full', problem: string) => ({
    kind,
    reason: isSingleRuleChange(rows) ? problem : `line ${rows[i]!.line || i + 1}: ${problem}`,
  })
  for (; i < rows.length; i++) {
    const { name: rawName, passkey, maxPeers, canDownload, replace = false, reinstate } = rows[i]!
    const rowOptions = { maxPeers, canDownload, replace }
    const name = rawName.normalize()
    const invalid = validateImportRow(name, passkey, rowOptions)
    if (invalid !== null) return failure('invalid', invalid)
    if (passkey === '') hash.fill(0)
    else hashPasskeyText(passkey, hash)
    let effect = effectOfImportRow(lookup, name, hash, rowOptions)
    const { nameHash } = lookup
    if (seenNames.has(name, nameHash)) effect = 'repeated name'
    else if (seenPasskeys.has(passkey, hash[0]!)) effect = 'repeated passkey'
    if (!reinstate && revivesPasskey(lookup, effect, name, hash)) {
      revokedNames.push(name)
      continue
    }
    const conflict = CONFLICT_MESSAGES[effect]?.(name)
    if (conflict !== undefined) return failure('invalid', conflict)
    if (isUpdate(effect) && ++stagedUpdates > MAX_UPDATES_PER_IMPORT)
      return failure('full', `one import can change ${MAX_UPDATES_PER_IMPORT} existing passkeys, so split it`)
    if ((isAddition(effect) || isUpdate(effect)) && --freeSlots < 0)
      return failure('full', `the limit of ${MAX_CREDENTIALS} credentials is reached`)
    seenNames.add(name, nameHash)
    if (passkey !== '') seenPasskeys.add(passkey, hash[0]!)
    if (effect === 'unchanged') continue
    copyWords(hash, 0, hashes, names.length * PASSKEY_HASH_WORDS, PASSKEY_HASH_WORDS)
    names.push(name)
    options.push(rowOptions)
  }
  const hasOptions = rows.some((row) => row.replace || (row.maxPeers ?? row.canDownload) !== undefined)
  const hashed = {
    ...(hasOptions && { options }),
    names,
    hashes: Buffer.from(hashes.buffer, 0, names.length * PASSKEY_HASH_BYTES).toString('base64'),
  }
  return { hashed, revokedNames }
}

/** A set of texts whose hashes are known. A `Set` of the texts would take a fifth of the leader's time. */
class SeenTexts {
  private readonly hashes = new Set<number>()
  private readonly texts: string[] = []

  add(text: string, hash: number): void {
    this.hashes.add(hash)
    this.texts.push(text)
  }

  has(text: string, hash: number): boolean {
    return this.hashes.has(hash) && this.texts.includes(text)
  }
}

/**
 * True if a row may be that of a revoked passkey. The name decides where either side has no hash, and for a
 * user who had earlier passkeys, because their hashes are gone but an old export still has them.
 */
function revivesPasskey(
  lookup: CredentialLookup,
  effect: ImportRowEffect,
  name: string,
  hash: Int32Array,
): boolean {
  if (effect === 'new') return false
  if (effect === 'unknown name') return lookup.loadByName('revoked passkey', name)
  if (lookup.loadByPasskeyHash(hash, 'revoked passkey')) return !lookup.loadByPasskeyHash(hash)
  if (effect !== 'new again' || !lookup.loadByName('revoked passkey', name)) return false
  return !hasStoredHash(lookup.record) || lookup.record.resetCount > 0
}

/** True for a change of one user's rules that comes from no file, so that its errors have no line. */
function isSingleRuleChange(rows: readonly ImportRow[]): boolean {
  return rows.length === 1 && !rows[0]!.line && rows[0]!.passkey === ''
}

const CONFLICT_MESSAGES: { readonly [E in ImportRowEffect]?: (name: string) => string } = {
  'repeated name': (name) => `the name ${name} is also on an earlier line`,
  'repeated passkey': (name) => `the passkey of ${name} is also on an earlier line`,
  'name exists': (name) => `${name} already has a different passkey (import it with the replace option)`,
  'name was issued': (name) =>
    `${name} already has a different passkey, which Skep issued (reset it, or revoke it first)`,
  'unknown name': (name) => `${name} is a new name, so its row needs a passkey`,
  'passkey exists': (name) => `the passkey of ${name} already belongs to another name`,
}
