// Copies shard 0's configuration to another shard: settings, keys, access lists, credentials and hybrid
// torrents (docs/decisions/0051-configuration-across-shards.md). Shard 0 counts its changes in a version, and
// stamps each record or page with the version of its last change, so that only the changes are sent.
//
// Versions are comparable only within an epoch. Shard 0 starts a random new one when it may have lost
// changes, and a shard of another epoch gets everything again.
//
// Each part of a copy names the tag of the part before it, and is ignored after any other. Delayed, repeated
// and interleaved parts therefore do no harm. The last part sets the version, so a failed copy restarts.

import { type Message, text, word } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { HYBRID_PAIRS_PER_PAGE } from '../../swarm/accounting/hybrid-pairs.ts'
import { CONNECTION_ID_KEY_STATE_WORDS } from '../../swarm/credentials/connection-id.ts'
import * as credentials from '../../swarm/credentials/credentials.ts'
import {
  changeCredentials,
  replaceRecord,
  startRevocationSweep,
} from '../../swarm/credentials/record-writer.ts'
import type { TableWriter } from '../../swarm/peers/table.ts'
import * as access from '../../swarm/table/access.ts'
import { hasClientLists, readClientLists, writeClientLists } from '../../swarm/table/client-lists.ts'
import * as layout from '../../swarm/table/layout.ts'
import * as networks from '../../swarm/table/networks.ts'
import type { Store } from '../../swarm/table/store.ts'
import {
  type ConfigCommand,
  type ConfigPart,
  type ConfigProgress,
  configProgressSchema,
  type NewEpochCommand,
  shardEntry,
  toWords,
} from './commands.ts'

const { CREDENTIAL_WORDS, CTRL_CONFIG_EPOCH_OFFSET, CTRL_CONFIG_TAG_OFFSET, CTRL_CONFIG_VERSION_OFFSET } =
  layout
const { CTRL_CREDENTIALS_OFFSET, CTRL_HYBRID_PAGE_VERSIONS_OFFSET } = layout
const { ACTIVE_LISTS_MASK_OFFSET, ALLOW_LIST, DENY_LIST, REVISIONS_BASE_OFFSET } = access
const { CREDENTIAL_CONFIG_VERSION_OFFSET, CREDENTIAL_KIND_OFFSET, CREDENTIAL_NUMBER_OFFSET } = credentials

/** The control words that belong to the configuration, as [offset, count]. */
export const CONFIG_CONTROL_WORDS = [
  [layout.CTRL_SETTINGS_OFFSET, layout.CTRL_CONNECTION_ID_KEYS_OFFSET - layout.CTRL_SETTINGS_OFFSET],
  [layout.CTRL_CONNECTION_ID_KEYS_OFFSET, CONNECTION_ID_KEY_STATE_WORDS],
  // The number of committed passkey imports, which makes their staged rows valid.
  [layout.CTRL_PASSKEY_IMPORT_OFFSET, 1],
  [layout.CTRL_SIGNING_KEY_GENERATION_OFFSET, 1],
  [layout.CTRL_SIGNING_KEYS_OFFSET, layout.ALL_SIGNING_KEYS_WORDS],
  [REVISIONS_BASE_OFFSET + ALLOW_LIST, 2],
  [CTRL_CONFIG_VERSION_OFFSET, 1],
  [CTRL_CONFIG_EPOCH_OFFSET, 1],
] as const
const MAX_CREDENTIALS_PER_ENTRY = 2048

export function configProgressOf({ controlWords: c }: Store): ConfigProgress {
  return {
    epoch: c[CTRL_CONFIG_EPOCH_OFFSET]!,
    version: c[CTRL_CONFIG_VERSION_OFFSET]!,
  }
}

/** True if `other` may lack a change that `own` has. */
export function isConfigBehind(other: ConfigProgress, own: ConfigProgress): boolean {
  return other.epoch !== own.epoch || other.version < own.version
}

export const configReportSchema = v.object({
  ...configProgressSchema.entries,
  tag: word,
  accessRevisions: text,
  networksRevision: word,
  credentialRecords: word,
  hybridRecords: word,
  accessRecords: word,
})
/** What shard 0 must know about a shard to update it. */
export type ConfigReport = Message<typeof configReportSchema>

export function configReportOf({ store, accounting }: TableWriter): ConfigReport {
  const c = store.controlWords
  return {
    ...configProgressOf(store),
    tag: c[CTRL_CONFIG_TAG_OFFSET]!,
    accessRevisions: `${c[REVISIONS_BASE_OFFSET + ALLOW_LIST]} ${c[REVISIONS_BASE_OFFSET + DENY_LIST]}`,
    networksRevision: c[networks.NETWORKS_REVISION_OFFSET]!,
    // The numbers of records ever used. Where they exceed shard 0's, empty records replace its lost changes.
    credentialRecords: c[CTRL_CREDENTIALS_OFFSET + 1]!,
    hybridRecords: accounting.hybridPairs.table.highWaterMark,
    accessRecords: c[access.ACCESS_HIGH_WATER_OFFSET]!,
  }
}

/**
 * Yields the entries that bring another shard up to this table's configuration. The table may change between
 * entries. Each entry must be committed before the next. `tag` is a random word.
 */
export function* configEntriesFor(
  table: TableWriter,
  other: ConfigReport,
  tag: number,
): Generator<Uint8Array> {
  const { store, accounting } = table
  const c = store.controlWords
  const own = configReportOf(table)
  const controlWords = CONFIG_CONTROL_WORDS.map(([at, count]) => [...c.subarray(at, at + count)])
  let activeLists = c[ACTIVE_LISTS_MASK_OFFSET]!
  const clients = hasClientLists(c) && { clientLists: readClientLists(c) }
  let after = other.tag
  const entryOf = (part: ConfigPart, payload?: Int32Array): Uint8Array => {
    activeLists &= c[ACTIVE_LISTS_MASK_OFFSET]!
    const entry = shardEntry({ ...part, activeLists, after, tag }, payload)
    after = tag
    tag = (tag + 1) | 0
    return entry
  }
  // What existed before the cluster was sharded has the stamp 0.
  const since = other.version === 0 || other.epoch !== own.epoch ? -1 : other.version
  const changed: number[] = []
  const credentialsEntry = () => entryOf({ action: 'credentials' }, Int32Array.from(changed.splice(0)))
  const credentialsEnd = Math.max(own.credentialRecords, other.credentialRecords) * CREDENTIAL_WORDS
  for (let k = 0; k < credentialsEnd; k += CREDENTIAL_WORDS) {
    if (store.credentialRecords[k + CREDENTIAL_CONFIG_VERSION_OFFSET]! <= since) continue
    // The record's offset takes the place of its seqlock.
    changed.push(k, ...store.credentialRecords.subarray(k + 1, k + CREDENTIAL_WORDS))
    if (changed.length === MAX_CREDENTIALS_PER_ENTRY * CREDENTIAL_WORDS) yield credentialsEntry()
  }
  if (changed.length > 0) yield credentialsEntry()
  const hybridsEnd = Math.max(own.hybridRecords, other.hybridRecords)
  for (let page = 0; page * HYBRID_PAIRS_PER_PAGE < hybridsEnd; page++)
    if (c[CTRL_HYBRID_PAGE_VERSIONS_OFFSET + page]! > since)
      yield entryOf({ action: 'hybrids', page }, accounting.hybridPairs.readPage(page, hybridsEnd))
  if (since < 0 || other.networksRevision !== own.networksRevision) {
    const denied = toWords(Buffer.concat(networks.deniedNetworks(store)))
    yield entryOf({ action: 'networks', ...networks.deniedNetworksStatus(store) }, denied)
  }
  if (since < 0 || other.accessRevisions !== own.accessRevisions)
    for (const records of access.changedAccessRecords(
      store,
      since,
      Math.max(own.accessRecords, other.accessRecords),
    ))
      yield entryOf({ action: 'access' }, records)
  yield entryOf({ action: 'config', controlWords, ...clients })
}

/**
 * Makes shard 0 repeat its last change if it has client lists. Call when this shard's cluster version begins
 * to support them, because it has ignored their text so far.
 */
export function requestClientLists({ controlWords: c }: Store): void {
  if (hasClientLists(c)) c[CTRL_CONFIG_VERSION_OFFSET]!--
}

/** Starts a new epoch in shard 0. */
export function startConfigEpoch(store: Store, { epoch, ahead }: NewEpochCommand): void {
  const c = store.controlWords
  const own = configProgressOf(store)
  if (c[layout.CTRL_LOCAL_SHARD_OFFSET] !== 0) return
  if (ahead === undefined || (ahead.epoch === own.epoch && ahead.version > own.version))
    c[CTRL_CONFIG_EPOCH_OFFSET] = epoch
}

export function applyConfigCommand(
  { store, accounting }: TableWriter,
  command: ConfigCommand,
  payload: Int32Array,
): void {
  const c = store.controlWords
  if (command.after !== c[CTRL_CONFIG_TAG_OFFSET]) return
  c[CTRL_CONFIG_TAG_OFFSET] = command.tag
  // An incomplete allow list would reject torrents, so a list is deactivated first and activated last.
  c[ACTIVE_LISTS_MASK_OFFSET]! &= command.activeLists
  if (command.action === 'credentials')
    changeCredentials(store, () => {
      for (let at = 0; at < payload.length; at += CREDENTIAL_WORDS)
        copyCredential(store, payload.slice(at, at + CREDENTIAL_WORDS))
    })
  else if (command.action === 'hybrids') accounting.hybridPairs.replacePage(command.page, payload)
  else if (command.action === 'access') access.copyAccessRecords(store, payload)
  else if (command.action === 'networks') {
    const operation = command.active ? 'replace' : 'off'
    networks.changeDeniedNetworks(store, operation, 0, new Uint8Array(payload.slice().buffer))
    c[networks.NETWORKS_REVISION_OFFSET] = command.revision
  } else
    changeCredentials(store, () => {
      c[ACTIVE_LISTS_MASK_OFFSET] = command.activeLists
      if (store.supportsSiteRules) writeClientLists(c, command.clientLists ?? ['', ''])
      for (const [i, [at]] of CONFIG_CONTROL_WORDS.entries()) c.set(command.controlWords[i]!, at)
    })
}

/** Stores a credential of shard 0 at the offset in its word 0. The usage counters remain this shard's own. */
function copyCredential(store: Store, record: Int32Array): void {
  const { credentialRecords: C, controlWords: c } = store
  const k = record[0]!
  const [wasUsed, isUsed] = [C[k + CREDENTIAL_KIND_OFFSET] !== 0, record[CREDENTIAL_KIND_OFFSET] !== 0]
  const identity = [CREDENTIAL_NUMBER_OFFSET, credentials.CREDENTIAL_CREATED_AT_OFFSET]
  const isSame = wasUsed && isUsed && identity.every((i) => C[k + i] === record[i])
  for (let i = credentials.CREDENTIAL_PEER_COUNT_OFFSET; i <= credentials.CREDENTIAL_LAST_SEEN_OFFSET; i++)
    record[i] = isSame ? C[k + i]! : 0
  const feedLines = credentials.CREDENTIAL_FEED_LINES_OFFSET
  if (isUsed) record[feedLines] = isSame ? C[k + feedLines]! : 0
  c[CTRL_CREDENTIALS_OFFSET + 1] = Math.max(c[CTRL_CREDENTIALS_OFFSET + 1]!, k / CREDENTIAL_WORDS + 1)
  c[CTRL_CREDENTIALS_OFFSET + 3]! += Number(isUsed) - Number(wasUsed)
  replaceRecord(store, k, record)
  if (wasUsed && !isSame) startRevocationSweep(store)
}
