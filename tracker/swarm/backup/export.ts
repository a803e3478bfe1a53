// Reads the records of a backup (records.ts) from a table that is in use. Only the fields that are named here
// are exported, so a new secret stays out of backups unless it is added on purpose.
//
// An export from a Raft snapshot would show one point in time, but the replica would have to load a second
// table.

import * as credentials from '../credentials/credentials.ts'
import { CREDENTIAL_HIGH_WATER_OFFSET } from '../credentials/record-writer.ts'
import type { TableWriter } from '../peers/table.ts'
import { toWords } from '../slots/commands.ts'
import { readHandOverChunk } from '../slots/hand-over.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { exportAccounting, fillOf } from '../slots/slot-data.ts'
import { restoreChunksOf } from '../snapshot/restore-chunks.ts'
import { ALLOW_LIST, DENY_LIST, infoHashesOf, listedRecords } from '../table/access.ts'
import * as layout from '../table/layout.ts'
import { deniedNetworks } from '../table/networks.ts'
import type { Store } from '../table/store.ts'
import {
  type BackupChunk,
  type BackupHeader,
  RECORD_WORDS,
  type RecordKind,
  STATE_OFFSETS,
} from './records.ts'

const { CREDENTIAL_WORDS, CTRL_SIGNING_KEYS_OFFSET } = layout
const { CREDENTIAL_KIND_OFFSET, CREDENTIAL_NUMBER_OFFSET, CREDENTIAL_NAME_OFFSET } = credentials
const RECORDS_PER_CHUNK = 1024

/** Returns the header of a backup that begins at the applied log index `index`. */
export function backupHeaderOf(store: Store, index: number, hasCredentials: boolean): BackupHeader {
  const routes = new ShardRoutes(store)
  const memoryBytes = layout.memoryForTableLimits(store.limits)
  return {
    clusterId: store.clusterId,
    index,
    timeMs: Math.floor(store.timeMs),
    shard: routes.localShard,
    deploymentId: routes.deploymentId,
    missingShards: [...new Set(routes.owners())]
      .filter((id) => id !== routes.localShard)
      .sort((a, b) => a - b),
    isMerged: false,
    hasCredentials,
    settings: store.settings,
    memoryBytes,
    peerDetails: store.limits.details,
    torrents: store.torrentCount,
    peers: store.peerCount,
    neededBytes: Math.ceil(fillOf(store) * memoryBytes),
  }
}

/**
 * Yields the chunks of a backup, and null after a step without one. The table may change whenever it yields.
 * The configuration is read at one time, and so is each swarm. Totals are read before sessions, so bytes that
 * are announced in between never count twice after a restore.
 */
export function* exportBackup(table: TableWriter, hasCredentials: boolean): Generator<BackupChunk | null> {
  const { store } = table
  const routes = new ShardRoutes(store)
  const isKept = (words: Int32Array, at: number): boolean => !routes.isLeftover(words, at)
  for (const [kind, words] of Object.entries(configurationOf(table, hasCredentials)) as [
    RecordKind,
    Int32Array,
  ][])
    for (let at = 0; at < words.length; )
      yield { kind, words: words.subarray(at, (at += RECORDS_PER_CHUNK * RECORD_WORDS[kind])) }
  for (const words of restoreChunksOf(store, isKept)) yield { kind: 'swarms', words }
  for (let from = 0; from < layout.MAX_CREDENTIALS; ) {
    const { to, payload } = readHandOverChunk(store, from, 0)
    // The words up to the time of the last announce hold the counters, and no secret.
    const words = payload.map((word, at) =>
      at % CREDENTIAL_WORDS <= credentials.CREDENTIAL_LAST_SEEN_OFFSET ? word : 0,
    )
    yield { kind: 'totals', words }
    from = to
  }
  yield* exportAccounting(table, isKept)
}

function configurationOf({ store, accounting }: TableWriter, hasCredentials: boolean) {
  const c = store.controlWords
  return {
    credentials: credentialsOf(store, hasCredentials),
    'signing keys': c.slice(
      CTRL_SIGNING_KEYS_OFFSET,
      CTRL_SIGNING_KEYS_OFFSET + (hasCredentials ? layout.ALL_SIGNING_KEYS_WORDS : 0),
    ),
    allowed: infoHashesOf(store, listedRecords(store, ALLOW_LIST)),
    denied: infoHashesOf(store, listedRecords(store, DENY_LIST)),
    networks: toWords(Buffer.concat(deniedNetworks(store))),
    hybrids: accounting.hybridPairs.listPairs(),
    state: Int32Array.from(STATE_OFFSETS, (at) => c[at]!),
  } satisfies Partial<Record<RecordKind, Int32Array>>
}

/**
 * Returns a record for each slot of the credential table, without usage counters. A credential that is left
 * out keeps its number, like a revoked one, so that the number is not issued again.
 */
function credentialsOf(store: Store, hasCredentials: boolean): Int32Array {
  const C = store.credentialRecords
  const records = new Int32Array(store.controlWords[CREDENTIAL_HIGH_WATER_OFFSET]! * CREDENTIAL_WORDS)
  for (let k = 0; k < records.length; k += CREDENTIAL_WORDS) {
    const copy = (from: number, end: number): void => {
      for (let at = k + from; at < k + end; at++) records[at] = C[at]!
    }
    const isToken = (C[k + CREDENTIAL_KIND_OFFSET]! & 0xff) === credentials.KIND_API_TOKEN
    copy(CREDENTIAL_NUMBER_OFFSET, CREDENTIAL_NUMBER_OFFSET + 1)
    if (credentials.isHiddenRecord(store, C, k) || (isToken && !hasCredentials)) continue
    copy(CREDENTIAL_KIND_OFFSET, credentials.CREDENTIAL_PEER_COUNT_OFFSET)
    copy(CREDENTIAL_NAME_OFFSET, credentials.CREDENTIAL_FEED_LINES_OFFSET)
    // An imported passkey gets the import serial 0, which counts as committed.
    if ((C[k + CREDENTIAL_KIND_OFFSET]! & credentials.IMPORTED_FLAG) === 0)
      copy(credentials.CREDENTIAL_PROPOSAL_ID_OFFSET, CREDENTIAL_NAME_OFFSET)
    else if (hasCredentials && !credentials.isStagedRecord(store, C, k))
      copy(credentials.CREDENTIAL_HASH_OFFSET, CREDENTIAL_NAME_OFFSET)
  }
  return records
}
