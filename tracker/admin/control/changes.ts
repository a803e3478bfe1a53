// Reads the cluster's settings and access lists, and changes them through the Raft log, one change at a time.
// Rejects out-of-range settings and list updates with a stale revision.

import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { runInSteps } from '@skep/runtime/steps.ts'
import { keysOf } from '@skep/wire/objects.ts'
import { settingOf, validateSettings } from '@skep/wire/tracker/settings.ts'
import { accessListChangeEntry, deniedNetworksChangeEntry, settingsEntry } from '../../swarm/entries/entry.ts'
import { CONTROL } from '../../swarm/records/control.ts'
import { toBytes, toWords } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import * as access from '../../swarm/table/access.ts'
import { MAX_DENIED_NETWORKS } from '../../swarm/table/layout.ts'
import { type AccessOperation, EFFECT_ON_ENTRIES, isActiveAfter } from '../../swarm/table/list-operations.ts'
import {
  type AccessOrNetworkList,
  DENIED_NETWORKS_LIST,
  deniedNetworks,
  deniedNetworksStatus,
  networksAfter,
} from '../../swarm/table/networks.ts'
import type { Settings } from '../../swarm/table/settings.ts'
import type { Store } from '../../swarm/table/store.ts'
import { CredentialManager } from './credentials.ts'
import { createRestoreFunction } from './restore.ts'
import { type AdminChangeResult, type ProposeEntry, partlyApplied, type TableEditor } from './table-editor.ts'

const NO_HASHES = new Int32Array(0)
const WORDS_PER_ENTRY = access.MAX_INFO_HASHES_PER_ENTRY * 5
const WORDS_PER_STEP = access.INFO_HASHES_PER_STEP * 5

/** What the editor asks its replica to explain a refusal. */
type RefusalCauses = {
  /** Returns a message that names the replica to contact instead, or '' if this one is the leader. */
  readonly leaderHint?: () => Promise<string>
  /** Like `leaderHint`, but for a restore, which the leader of any shard accepts. */
  readonly restoreLeaderHint?: () => Promise<string>
  readonly isDiskFull?: () => boolean
}

export type ClusterStateEditor = ReturnType<typeof createClusterStateEditor>

/**
 * Creates the operations that read and change the replicated settings, access lists and credentials. `store`
 * is this thread's view of the swarm table. `propose` resolves once the entry is applied to it.
 */
export function createClusterStateEditor(
  store: Store,
  propose: ProposeEntry,
  {
    leaderHint = async () => '',
    restoreLeaderHint = leaderHint,
    isDiskFull = () => false,
  }: RefusalCauses = {},
) {
  const refusalReason = async (): Promise<string> =>
    (await leaderHint()) ||
    (isDiskFull()
      ? 'this replica cannot store changes because its disk is full or failing, or its data directory is gone; see skep ctl status'
      : 'this replica accepts no changes now, for example because the leader is changing; try again')
  const commitEntry = async (entry: Uint8Array): Promise<AdminChangeResult> => {
    // Before bootstrap, the table that a change was validated against is not the cluster's state.
    const outcome = store.clusterId === '' ? 'refused' : await propose(entry)
    if (outcome === 'committed') return { kind: 'done' }
    if (outcome === 'refused') return { kind: 'refused', reason: await refusalReason() }
    return {
      kind: 'unknown',
      reason:
        'the change was not committed in time and may still be applied; check its result before you retry',
    }
  }
  // Serializes changes, so that a change's preconditions still hold when it is applied.
  const runExclusively = limitConcurrency(1)
  return {
    credentials: new CredentialManager({ store, runExclusively, commitEntry }),
    restoreBackup: createRestoreFunction(store, propose, restoreLeaderHint),
    store,
    runExclusively,
    commitEntry,
    /** With `isDryRun`, it only validates the change. */
    changeSettings: (change: Partial<Settings>, isDryRun = false): Promise<AdminChangeResult> =>
      runExclusively(async () => {
        const problem =
          validateSettings({ ...store.settings, ...change }) ?? findUnusableSetting(store, change)
        if (problem !== null) return { kind: 'invalid', reason: problem }
        if (isDryRun || Object.keys(change).length === 0) return { kind: 'done' }
        return await commitEntry(settingsEntry(change))
      }),
    accessListSummary: (list: AccessOrNetworkList) => accessListSummaryOf(store, list),
    leaderHint,
    readAccessList: (list: AccessOrNetworkList, pageToken: number, pageSize: number, prefix = '') =>
      readAccessList(store, list, pageToken, pageSize, prefix),
    checkAccessCapacity: (count: number) => checkAccessCapacity(store, count),
    /** Resolves with true if a list is active and has exactly these sorted 20-byte entries. */
    async isAccessListEqual(list: AccessOrNetworkList, bytes: Uint8Array): Promise<boolean> {
      const { active, entries } = accessListSummaryOf(store, list)
      if (!active || entries !== bytes.length / 20) return false
      return list === DENIED_NETWORKS_LIST
        ? Buffer.concat(deniedNetworks(store)).equals(bytes)
        : await runInSteps(access.hasAllInfoHashes(store, list, toWords(bytes)))
    },
    /**
     * Changes an access list. A null `expectedRevision` skips the revision check. `hashes` holds concatenated
     * 20-byte entries.
     */
    changeAccessList: (
      list: AccessOrNetworkList,
      operation: AccessOperation,
      expectedRevision: number | null,
      hashes: Uint8Array,
    ): Promise<AdminChangeResult> =>
      runExclusively(async () => {
        const before = accessListSummaryOf(store, list)
        if (expectedRevision !== null && expectedRevision !== before.revision)
          return {
            kind: 'conflict',
            reason: `the list is at revision ${before.revision}, not the expected revision ${expectedRevision}`,
          }
        if (list === DENIED_NETWORKS_LIST) {
          if (networksAfter(store, operation, hashes).length > MAX_DENIED_NETWORKS)
            return { kind: 'full', reason: `at most ${MAX_DENIED_NETWORKS} networks can be denied` }
          return await commitEntry(deniedNetworksChangeEntry(operation, before.revision + 1, hashes))
        }
        return await changeInfoHashList({ store, commitEntry }, list, operation, toWords(hashes))
      }),
  }
}

/** Returns why this cluster cannot use one of the settings, or null. Every cluster accepts a default. */
function findUnusableSetting({ clusterVersion, limits }: Store, change: Partial<Settings>): string | null {
  for (const name of keysOf(change)) {
    const setting = settingOf(name)
    if (change[name] === setting.default) continue
    if (clusterVersion < (setting.clusterVersion ?? 0))
      return `${name} needs cluster version ${setting.clusterVersion}, but the cluster has ${clusterVersion}: upgrade all replicas, and wait until skep ctl status shows the new version`
    if (setting.needsPeerDetails && !limits.details)
      return `${name} needs a cluster that was bootstrapped with --peer-details on`
  }
  return null
}

/** Returns a page of sorted 20-byte entries: info hashes, or all networks (lib/wire/net/network.ts). */
function readAccessList(
  store: Store,
  list: AccessOrNetworkList,
  pageToken: number,
  pageSize: number,
  prefix: string,
) {
  if (list === DENIED_NETWORKS_LIST) return { entries: deniedNetworks(store), nextPageToken: 0 }
  const [hashes, nextPageToken = 0] = readUnderSeqlock(store, () => {
    const records = access.listedRecords(store, list, pageToken, pageSize + 1, prefix)
    return [access.infoHashesOf(store, records.slice(0, pageSize)), records[pageSize]] as const
  })
  const entries = Array.from(
    { length: hashes.length / 5 },
    (_, i) => new Uint8Array(hashes.buffer, i * 20, 20),
  )
  // Two bytes decide most comparisons, at a fraction of the cost of the call.
  entries.sort((a, b) => a[0]! - b[0]! || a[1]! - b[1]! || Buffer.compare(a, b))
  return { entries, nextPageToken }
}

/**
 * Changes the allow or deny list. A long change takes several log entries. They hold only the difference, so
 * each torrent is treated either as before or as after the change, even if the change is interrupted.
 */
async function changeInfoHashList(
  { store, commitEntry }: Pick<TableEditor, 'store' | 'commitEntry'>,
  list: access.AccessList,
  operation: AccessOperation,
  hashes: Int32Array,
): Promise<AdminChangeResult> {
  const before = access.accessListStatus(store, list)
  const { entries, revision } = before
  const replaces = EFFECT_ON_ENTRIES[operation] === 'replace'
  const adds = EFFECT_ON_ENTRIES[operation] !== 'remove' && operation !== 'clear'
  const kept = access.accessEntryCount(store) - (replaces ? entries : 0)
  const capacity = checkAccessCapacity(store, adds ? kept + hashes.length / 5 : 0)
  if (capacity.kind !== 'done') return capacity
  let steps: [AccessOperation, Int32Array][] = [[operation, hashes]]
  if (hashes.length > WORDS_PER_ENTRY || (replaces && entries * 5 > WORDS_PER_ENTRY)) {
    const { missing, extra } = await runInSteps(
      access.compareAccessList(store, list, adds ? hashes : NO_HASHES),
    )
    steps = [
      ...inSteps('delete', replaces ? extra : adds ? NO_HASHES : hashes),
      ...inSteps('insert', missing),
      [adds ? (isActiveAfter(operation, before) ? 'activate' : 'insert') : operation, NO_HASHES],
    ]
    if (operation === 'clear') steps.unshift(['deactivate', NO_HASHES])
  }
  for (const [i, [step, words]] of steps.entries()) {
    const endsReplacement = replaces && adds && i === steps.length - 1
    const result: AdminChangeResult =
      access.accessListStatus(store, list).revision === revision + i
        ? await commitEntry(
            accessListChangeEntry(list, step, revision + i + 1, toBytes(words), endsReplacement),
          )
        : { kind: 'conflict', reason: 'the list was changed meanwhile' }
    if (result.kind === 'done') continue
    // The list is no longer empty, so a repeated `add` leaves it off.
    const advice = operation === 'add' && entries === 0 ? 'repeat it and turn the list on' : 'repeat it'
    return i === 0 ? result : partlyApplied(result, advice)
  }
  return { kind: 'done' }
}

function inSteps(operation: AccessOperation, hashes: Int32Array) {
  return Array.from(
    { length: Math.ceil(hashes.length / WORDS_PER_STEP) },
    (_, i): [AccessOperation, Int32Array] => [
      operation,
      hashes.subarray(i * WORDS_PER_STEP, (i + 1) * WORDS_PER_STEP),
    ],
  )
}

/** Checks that this many entries fit into the allow and deny lists of every shard. */
function checkAccessCapacity(store: Store, count: number): AdminChangeResult {
  const shards = new ShardRoutes(store).shards()
  const limit = Math.min(store.limits.access, ...shards.map((shard) => shard.accessCapacity))
  if (count <= limit) return { kind: 'done' }
  return {
    kind: 'full',
    reason: `the allow list and deny list can hold ${limit} info_hashes in total, but this change needs at least ${count}; every shard needs 2 KiB of --memory for each`,
  }
}

function accessListSummaryOf(store: Store, list: AccessOrNetworkList) {
  return list === DENIED_NETWORKS_LIST ? deniedNetworksStatus(store) : access.accessListStatus(store, list)
}

/**
 * Reads the access table under its seqlock: retries until the sequence number is even and unchanged across
 * the read.
 */
function readUnderSeqlock<T>(store: Store, read: () => T): T {
  for (;;) {
    const before = Atomics.load(store.controlWords, CONTROL.offsets.accessSeqlock)
    if ((before & 1) === 1) continue
    const value = read()
    if (Atomics.load(store.controlWords, CONTROL.offsets.accessSeqlock) === before) return value
  }
}
