// Copies shard 0's configuration to another shard: settings, keys, access lists, credentials and hybrid
// torrents. Shard 0 counts its changes in a configuration version, and stamps each credential and each page
// of hybrid torrents with the version of its last change. Only newer ones are sent, and an older one never
// replaces a newer one. The other shard takes the new version last, so an interrupted copy starts again.

import { HYBRID_PAIRS_PER_PAGE } from '../../swarm/accounting/hybrid-pairs.ts'
import { CONNECTION_ID_KEY_STATE_WORDS } from '../../swarm/credentials/connection-id.ts'
import * as credentials from '../../swarm/credentials/credentials.ts'
import {
  changeCredentials,
  replaceRecord,
  startRevocationSweep,
} from '../../swarm/credentials/record-writer.ts'
import { accessListChangeEntry, deniedNetworksChangeEntry } from '../../swarm/entries/entry.ts'
import type { TableWriter } from '../../swarm/peers/table.ts'
import { ALLOW_LIST, accessListStatus, DENY_LIST, listedInfoHashes } from '../../swarm/table/access.ts'
import * as layout from '../../swarm/table/layout.ts'
import { deniedNetworks, deniedNetworksStatus } from '../../swarm/table/networks.ts'
import type { Store } from '../../swarm/table/store.ts'
import { type ConfigCommand, shardEntry } from './commands.ts'

const {
  CREDENTIAL_WORDS,
  CTRL_CONFIG_VERSION_OFFSET,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_HYBRID_PAGE_VERSIONS_OFFSET,
} = layout
const { CREDENTIAL_CONFIG_VERSION_OFFSET, CREDENTIAL_KIND_OFFSET, CREDENTIAL_NUMBER_OFFSET } = credentials

/** The control words that belong to the configuration, as [offset, count]. */
const CONFIG_CONTROL_WORDS = [
  [layout.CTRL_SETTINGS_OFFSET, layout.CTRL_CONNECTION_ID_KEYS_OFFSET - layout.CTRL_SETTINGS_OFFSET],
  [layout.CTRL_CONNECTION_ID_KEYS_OFFSET, CONNECTION_ID_KEY_STATE_WORDS],
  // The number of committed passkey imports, which makes their staged rows valid.
  [layout.CTRL_PASSKEY_IMPORT_OFFSET, 1],
  [layout.CTRL_SIGNING_KEY_GENERATION_OFFSET, 1],
  [layout.CTRL_SIGNING_KEYS_OFFSET, layout.ALL_SIGNING_KEYS_WORDS],
] as const
const MAX_CREDENTIALS_PER_ENTRY = 2048

/** How much of the configuration a shard has: its version, and the revisions of the three access lists. */
export type ConfigProgress = { readonly version: number; readonly listRevisions: readonly number[] }

const listStatusesOf = (store: Store) => [
  accessListStatus(store, ALLOW_LIST),
  accessListStatus(store, DENY_LIST),
  deniedNetworksStatus(store),
]

export const configProgressOf = (store: Store): ConfigProgress => ({
  version: store.controlWords[CTRL_CONFIG_VERSION_OFFSET]!,
  listRevisions: listStatusesOf(store).map(({ revision }) => revision),
})

export const isConfigBehind = (other: ConfigProgress, own: ConfigProgress): boolean =>
  other.version < own.version || own.listRevisions.some((revision, i) => other.listRevisions[i]! < revision)

/**
 * Yields the entries that bring another shard up to this table's configuration. The table may change between
 * entries. Each entry must be committed before the next.
 */
export function* configEntriesFor(
  { store, accounting }: TableWriter,
  other: ConfigProgress,
): Generator<Uint8Array> {
  const c = store.controlWords
  const version = c[CTRL_CONFIG_VERSION_OFFSET]!
  const controlWords = CONFIG_CONTROL_WORDS.map(([at, count]) => [...c.subarray(at, at + count)])
  // What existed before the cluster was sharded has the stamp 0.
  const since = other.version === 0 ? -1 : other.version
  const changed: number[] = []
  const credentialsEntry = () =>
    shardEntry({ action: 'credentials', version }, Int32Array.from(changed.splice(0)))
  for (let k = 0; k < c[CTRL_CREDENTIALS_OFFSET + 1]! * CREDENTIAL_WORDS; k += CREDENTIAL_WORDS) {
    if (store.credentialRecords[k + CREDENTIAL_CONFIG_VERSION_OFFSET]! <= since) continue
    // The record's offset takes the place of its seqlock.
    changed.push(k, ...store.credentialRecords.subarray(k + 1, k + CREDENTIAL_WORDS))
    if (changed.length === MAX_CREDENTIALS_PER_ENTRY * CREDENTIAL_WORDS) yield credentialsEntry()
  }
  if (changed.length > 0) yield credentialsEntry()
  const { hybridPairs } = accounting
  for (let page = 0; page * HYBRID_PAIRS_PER_PAGE < hybridPairs.table.highWaterMark; page++) {
    const pageVersion = c[CTRL_HYBRID_PAGE_VERSIONS_OFFSET + page]!
    if (pageVersion > since)
      yield shardEntry({ action: 'hybrids', version: pageVersion, page }, hybridPairs.readPage(page))
  }
  for (const [i, list] of ([ALLOW_LIST, DENY_LIST, null] as const).entries()) {
    const { active, revision } = listStatusesOf(store)[i]!
    if (revision <= other.listRevisions[i]!) continue
    const operation = active ? 'replace' : 'off'
    yield list === null
      ? deniedNetworksChangeEntry(operation, revision, Buffer.concat(deniedNetworks(store)))
      : accessListChangeEntry(list, operation, revision, Buffer.concat(listedInfoHashes(store, list)))
  }
  yield shardEntry({ action: 'config', version, controlWords })
}

export function applyConfigCommand(
  { store, accounting }: TableWriter,
  command: ConfigCommand,
  payload: Int32Array,
): void {
  const c = store.controlWords
  if (command.action === 'credentials')
    changeCredentials(store, () => {
      for (let at = 0; at < payload.length; at += CREDENTIAL_WORDS)
        copyCredential(store, payload.slice(at, at + CREDENTIAL_WORDS))
    })
  else if (command.action === 'hybrids') {
    if (command.version < c[CTRL_HYBRID_PAGE_VERSIONS_OFFSET + command.page]!) return
    c[CTRL_HYBRID_PAGE_VERSIONS_OFFSET + command.page] = command.version
    accounting.hybridPairs.replacePage(command.page, payload)
  } else if (command.version > c[CTRL_CONFIG_VERSION_OFFSET]!) {
    changeCredentials(store, () => {
      for (const [i, [at]] of CONFIG_CONTROL_WORDS.entries()) c.set(command.controlWords[i]!, at)
    })
    Atomics.store(c, CTRL_CONFIG_VERSION_OFFSET, command.version)
  }
}

/** Stores a credential of shard 0 at the offset in its word 0. The usage counters remain this shard's own. */
function copyCredential(store: Store, record: Int32Array): void {
  const { credentialRecords: C, controlWords: c } = store
  const k = record[0]!
  const version = record[CREDENTIAL_CONFIG_VERSION_OFFSET]!
  if (version < C[k + CREDENTIAL_CONFIG_VERSION_OFFSET]!) return
  const [wasUsed, isUsed] = [C[k + CREDENTIAL_KIND_OFFSET] !== 0, record[CREDENTIAL_KIND_OFFSET] !== 0]
  const isSame = wasUsed && isUsed && C[k + CREDENTIAL_NUMBER_OFFSET] === record[CREDENTIAL_NUMBER_OFFSET]
  for (let i = credentials.CREDENTIAL_PEER_COUNT_OFFSET; i <= credentials.CREDENTIAL_LAST_SEEN_OFFSET; i++)
    record[i] = isSame ? C[k + i]! : 0
  const feedLines = credentials.CREDENTIAL_FEED_LINES_OFFSET
  if (isUsed) record[feedLines] = isSame ? C[k + feedLines]! : 0
  c[CTRL_CREDENTIALS_OFFSET + 1] = Math.max(c[CTRL_CREDENTIALS_OFFSET + 1]!, k / CREDENTIAL_WORDS + 1)
  c[CTRL_CREDENTIALS_OFFSET + 3]! += Number(isUsed) - Number(wasUsed)
  replaceRecord(store, k, record, version)
  if (wasUsed && !isSame) startRevocationSweep(store)
}
