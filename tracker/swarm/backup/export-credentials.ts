// Reads the credentials of a backup (export.ts), and their totals.

import { StepMeter } from '@skep/wire/steps.ts'
import { hasPasskeyHash, isHidden, isStaged } from '../credentials/credentials.ts'
import type { FrozenCredentials } from '../credentials/frozen-view.ts'
import { CREDENTIAL } from '../records/credential.ts'
import { copyFields, fieldMaskOf } from '../records/field-mask.ts'
import { exportTotals } from '../slots/hand-over.ts'
import type { Store } from '../table/store.ts'
import type { BackupChunk } from './records.ts'

const RECORDS_PER_CHUNK = 1024
const PUBLIC_FIELD_NAMES = [
  'kind',
  'role',
  'isImported',
  'existedBeforeImport',
  'isSeedOnly',
  'resetCount',
  'expirySeconds',
  'createdAtSeconds',
  'maxPeers',
  'name',
] as const
const PUBLIC_FIELDS = fieldMaskOf(CREDENTIAL, PUBLIC_FIELD_NAMES)
const PUBLIC_FIELDS_AND_HASH = fieldMaskOf(CREDENTIAL, [...PUBLIC_FIELD_NAMES, 'hash'])

/**
 * Yields a record for each slot of the credential table, without usage counters. A credential that is left
 * out keeps its number, like a revoked one, so that the number is not issued again.
 */
export function* credentialChunksOf(
  view: FrozenCredentials,
  hasCredentials: boolean,
): Generator<BackupChunk> {
  for (let first = 0; first < view.slotCount; first += RECORDS_PER_CHUNK) {
    const count = Math.min(RECORDS_PER_CHUNK, view.slotCount - first)
    yield { kind: 'credentials', words: exportNextRecords(view, count, hasCredentials) }
  }
}

function exportNextRecords(view: FrozenCredentials, count: number, hasCredentials: boolean): Int32Array {
  const words = new Int32Array(count * CREDENTIAL.wordCount)
  const exported = CREDENTIAL.over(words)
  for (let at = 0; at < words.length; at += CREDENTIAL.wordCount) {
    const stored = view.readNext()
    exported.moveTo(at).number = stored.number
    if (stored.kind === 'free' || isHidden(view, stored) || (stored.kind === 'token' && !hasCredentials))
      continue
    const hasHash = !hasPasskeyHash(stored) || (hasCredentials && !isStaged(view, stored))
    copyFields(hasHash ? PUBLIC_FIELDS_AND_HASH : PUBLIC_FIELDS, stored, exported)
    // An imported passkey gets the import serial 0, which counts as committed.
    if (!stored.isImported) exported.proposalId = stored.proposalId
  }
  return words
}

/** Yields the usage counters, and null after a step without any. */
export function* totalsChunksOf(store: Store): Generator<BackupChunk | null> {
  const { credentials } = store
  const meter = new StepMeter()
  for (let slot = 0; slot < credentials.state.highWater;)
    if (credentials.peek(slot).lastSeen !== 0) {
      const first = slot
      slot = Math.min(first + RECORDS_PER_CHUNK, credentials.state.highWater)
      yield { kind: 'totals', words: exportTotals(store, first, slot) }
    } else {
      slot++
      if (meter.isDue()) yield null
    }
}
