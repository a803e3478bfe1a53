// Reads the records of a backup (records.ts) from a table that is in use. Only the fields that are named here
// are exported, so a new secret stays out of backups unless it is added on purpose.
//
// An export from a Raft snapshot would show one point in time, but the replica would have to load a second
// table.

import { exportHybridPairs } from '../accounting/hybrid-pairs.ts'
import { FrozenCredentials } from '../credentials/frozen-view.ts'
import type { TableWriter } from '../peers/table-writer.ts'
import { CONTROL, SIGNING_KEYS } from '../records/control.ts'
import { COUNTER_NAMES } from '../records/counters.ts'
import { type ReadonlyWords, toWords, wordsOf } from '../records/record.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { exportAccounting, fillOf } from '../slots/slot-data.ts'
import { exportSwarms } from '../snapshot/restore-chunks.ts'
import { ALLOW_LIST, copyAccessList, DENY_LIST } from '../table/access.ts'
import * as layout from '../table/layout.ts'
import { deniedNetworks } from '../table/networks.ts'
import type { Store } from '../table/store.ts'
import { credentialChunksOf, totalsChunksOf } from './export-credentials.ts'
import {
  type BackupChunk,
  type BackupHeader,
  RECORD_WORDS,
  type RecordKind,
  STATE_FIELDS,
} from './records.ts'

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
    isForced: false,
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
 * The configuration is read at one time, and so is each swarm. Totals are read before runs, so bytes that
 * are announced in between never count twice after a restore.
 */
export function* exportBackup(table: TableWriter, hasCredentials: boolean): Generator<BackupChunk | null> {
  const { store } = table
  const routes = new ShardRoutes(store)
  const isKept = (words: ReadonlyWords, at: number): boolean => !routes.isLeftover(words, at)
  const [credentials, configuration] = [new FrozenCredentials(store), configurationOf(store, hasCredentials)]
  yield* credentialChunksOf(credentials, hasCredentials)
  for (const [kind, words] of Object.entries(configuration) as [RecordKind, Int32Array][])
    for (let at = 0; at < words.length;)
      yield { kind, words: words.subarray(at, (at += RECORDS_PER_CHUNK * RECORD_WORDS[kind])) }
  for (const words of exportSwarms(store, isKept)) yield words && { kind: 'swarms', words }
  yield* totalsChunksOf(store)
  yield* exportAccounting(table, isKept)
}

function configurationOf(store: Store, hasCredentials: boolean) {
  const signingKeys = wordsOf(SIGNING_KEYS.at(store.control.memory, CONTROL.offsets.signingKey))
  return {
    'signing keys': signingKeys.slice(0, hasCredentials ? undefined : 0),
    allowed: copyAccessList(store, ALLOW_LIST),
    denied: copyAccessList(store, DENY_LIST),
    networks: toWords(Buffer.concat(deniedNetworks(store))),
    hybrids: exportHybridPairs(store),
    state: Int32Array.of(
      ...STATE_FIELDS.map((name) => Number(store.control[name])),
      ...store.control.counters.subarray(0, COUNTER_NAMES.length),
    ),
  } satisfies Partial<Record<RecordKind, Int32Array>>
}
