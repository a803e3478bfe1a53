// Hands a retiring shard's accounting over to shard 0: first the totals of each credential, and then the
// transfer feed. Shard 0 stores the position that it has reached, so each part is added exactly once. A
// position counts credential slots, and from MAX_CREDENTIALS on the records of the feed.

import { TransferFeed } from '../../swarm/accounting/feed.ts'
import * as credentials from '../../swarm/credentials/credentials.ts'
import * as layout from '../../swarm/table/layout.ts'
import { bufferIndexOf, type Store } from '../../swarm/table/store.ts'
import type { HandOverCommand } from './commands.ts'

const { CREDENTIAL_WORDS, MAX_CREDENTIALS, TRANSFER_FEED_RECORD_WORDS } = layout
const { CREDENTIAL_ANNOUNCES_OFFSET, CREDENTIAL_LAST_SEEN_OFFSET } = credentials

/** The position of a finished hand-over. */
export const HAND_OVER_DONE = -1
const RECORDS_PER_CHUNK = 1024

/**
 * Returns the chunk that follows the position `from`, and the position after it. Only the newest
 * `maxTransfers` records of the feed are included.
 */
export function readHandOverChunk(
  store: Store,
  from: number,
  maxTransfers: number,
): Pick<HandOverCommand, 'to' | 'times'> & { payload: Int32Array } {
  const feed = new TransferFeed(store)
  if (from >= MAX_CREDENTIALS) {
    const [first, end] = [
      from - MAX_CREDENTIALS,
      Math.min(from - MAX_CREDENTIALS + RECORDS_PER_CHUNK, feed.length),
    ]
    return {
      to: end === feed.length ? HAND_OVER_DONE : MAX_CREDENTIALS + end,
      payload: feed.copyRecords(first, end),
      ...(store.supportsSiteRules && { times: feed.read(first, end - first).map(({ time = 0 }) => time) }),
    }
  }
  const used = store.controlWords[layout.CTRL_CREDENTIALS_OFFSET + 1]!
  const end = Math.min(from + RECORDS_PER_CHUNK, used)
  const payload = store.credentialRecords.slice(from * CREDENTIAL_WORDS, end * CREDENTIAL_WORDS)
  // Word 0 of each record carries the seconds since its last announce.
  for (let k = 0; k < payload.length; k += CREDENTIAL_WORDS)
    payload[k] = Math.floor(store.timeMs / 1000) + 1 - payload[k + CREDENTIAL_LAST_SEEN_OFFSET]!
  const firstTransfer = Math.max(feed.oldestSequence, feed.length - maxTransfers)
  return { to: end < used ? end : MAX_CREDENTIALS + firstTransfer, payload }
}

export function applyHandOver(
  store: Store,
  { serial, from, times }: HandOverCommand,
  payload: Int32Array,
): void {
  if (from < MAX_CREDENTIALS) {
    addTotals(store, payload)
    return
  }
  const feed = new TransferFeed(store)
  for (let i = 0; i * TRANSFER_FEED_RECORD_WORDS < payload.length; i++)
    feed.appendHandedOver(
      payload.subarray(i * TRANSFER_FEED_RECORD_WORDS),
      {
        serial,
        sequence: from - MAX_CREDENTIALS + i,
      },
      times?.[i],
    )
}

/** Adds the totals in credential records from `readHandOverChunk` to those in `store`. */
export function addTotals(store: Store, records: Int32Array): void {
  for (let at = 0; at < records.length; at += CREDENTIAL_WORDS)
    addTotalsOfRecord(store, records.slice(at, at + CREDENTIAL_WORDS))
}

function addTotalsOfRecord(store: Store, record: Int32Array): void {
  const { credentialRecords: C, cow } = store
  const k = credentials.credentialOffsetOf(store, record[credentials.CREDENTIAL_NUMBER_OFFSET]!)
  if (k < 0 || record[CREDENTIAL_LAST_SEEN_OFFSET] === 0) return
  if (cow.isSnapshotActive)
    cow.copyBeforeWrite(bufferIndexOf('credentialRecords'), k * 4, (k + CREDENTIAL_WORDS) * 4)
  const [sums, added] = [new Float64Array(C.buffer, k * 4), new Float64Array(record.buffer)]
  const lastSeen = Math.max(1, Math.floor(store.timeMs / 1000) + 1 - record[0]!)
  Atomics.add(C, k, 1)
  for (const at of [credentials.CREDENTIAL_DOWNLOADED_OFFSET, credentials.CREDENTIAL_UPLOADED_OFFSET])
    sums[at / 2]! += added[at / 2]!
  C[k + CREDENTIAL_ANNOUNCES_OFFSET]! += record[CREDENTIAL_ANNOUNCES_OFFSET]!
  C[k + CREDENTIAL_LAST_SEEN_OFFSET] = Math.max(C[k + CREDENTIAL_LAST_SEEN_OFFSET]!, lastSeen)
  Atomics.add(C, k, 1)
}
