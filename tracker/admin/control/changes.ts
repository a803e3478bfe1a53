// Reads the cluster's settings and access lists, and changes them through the Raft log, one change at a time.
// Rejects out-of-range settings and list updates with a stale revision.

import { accessListChangeEntry, deniedNetworksChangeEntry, settingsEntry } from '../../swarm/entries/entry.ts'
import {
  type AccessOperation,
  ALLOW_LIST,
  accessListStatus,
  DENY_LIST,
  listedInfoHashes,
} from '../../swarm/table/access.ts'
import { CTRL_ACCESS_LISTS_OFFSET, MAX_DENIED_NETWORKS } from '../../swarm/table/layout.ts'
import {
  type AccessOrNetworkList,
  DENIED_NETWORKS_LIST,
  deniedNetworks,
  deniedNetworksStatus,
} from '../../swarm/table/networks.ts'
import { type Settings, validateSettings } from '../../swarm/table/settings.ts'
import type { Store } from '../../swarm/table/store.ts'
import { CredentialManager } from './credentials.ts'
import { createRestoreFunction } from './restore.ts'

/** Outcome of an administrative change. */
export type AdminChangeResult =
  | { readonly kind: 'done' }
  /** The request was rejected, and retrying it unchanged will not help. */
  | { readonly kind: 'invalid' | 'conflict' | 'full' | 'missing'; readonly reason: string }
  /** The change was not applied, for example because this replica is a follower. A retry may succeed. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The change may or may not have been applied. */
  | { readonly kind: 'unknown'; readonly reason: string }

export type AdminChangeFailure = Exclude<AdminChangeResult, { kind: 'done' }>

export type ProposeEntry = (entry: Uint8Array) => Promise<'committed' | 'refused' | 'unknown'>

/** The swarm table, and the functions that run changes one at a time and commit them to the Raft log. */
export type TableEditor = {
  readonly store: Store
  readonly runExclusively: <T>(change: () => Promise<T>) => Promise<T>
  readonly commitEntry: (entry: Uint8Array) => Promise<AdminChangeResult>
}

type AccessListSummary = {
  readonly active: boolean
  readonly revision: number
  readonly entries: number
}

export type ClusterStateEditor = ReturnType<typeof createClusterStateEditor>

/**
 * Creates the operations that read and change the replicated settings, access lists and credentials. `store`
 * is this thread's view of the swarm table. `propose` resolves once the entry is applied to it. `leaderHint`
 * returns a message that names the replica to contact instead, or '' if this one is the leader.
 */
export function createClusterStateEditor(
  store: Store,
  propose: ProposeEntry,
  leaderHint: () => Promise<string> = async () => '',
  /** Like `leaderHint`, but for a restore, which the leader of any shard accepts. */
  restoreLeaderHint = leaderHint,
) {
  const commitEntry = async (entry: Uint8Array): Promise<AdminChangeResult> => {
    // Before bootstrap, the table that a change was validated against is not the cluster's state.
    const outcome = store.clusterId === '' ? 'refused' : await propose(entry)
    return toChangeResult(outcome, outcome === 'refused' ? await leaderHint() : '')
  }
  let last: Promise<unknown> = Promise.resolve()
  /** Serializes changes, so that a change's preconditions still hold when it is applied. */
  const runExclusively = <T>(change: () => Promise<T>): Promise<T> => {
    const result = last.then(change)
    last = result.catch(() => {})
    return result
  }
  return {
    credentials: new CredentialManager({ store, runExclusively, commitEntry }),
    restoreBackup: createRestoreFunction(store, propose, restoreLeaderHint),
    store,
    runExclusively,
    commitEntry,
    changeSettings: (change: Partial<Settings>): Promise<AdminChangeResult> =>
      runExclusively(async () => {
        const problem = validateSettings({ ...store.settings, ...change })
        if (problem !== null) return { kind: 'invalid', reason: problem }
        if (Object.keys(change).length === 0) return { kind: 'done' }
        return await commitEntry(settingsEntry(change))
      }),
    accessListSummary: (list: AccessOrNetworkList) => accessListSummaryOf(store, list),
    /**
     * Returns an access list's sorted 20-byte entries: info hashes, or networks (lib/wire/net/network.ts).
     */
    entries: (list: AccessOrNetworkList) =>
      list === DENIED_NETWORKS_LIST
        ? deniedNetworks(store)
        : readUnderSeqlock(store, () => listedInfoHashes(store, list)).sort((a, b) => Buffer.compare(a, b)),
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
          const existing = operation === 'replace' ? 0 : before.entries
          if (existing + hashes.length / 20 > MAX_DENIED_NETWORKS && operation !== 'remove')
            return { kind: 'full', reason: `at most ${MAX_DENIED_NETWORKS} networks can be denied` }
          return await commitEntry(deniedNetworksChangeEntry(operation, before.revision + 1, hashes))
        }
        const limit = store.buffers.limits.access
        const others = accessListStatus(store, list === ALLOW_LIST ? DENY_LIST : ALLOW_LIST).entries
        const adding = operation === 'replace' || operation === 'add' ? hashes.length / 20 : 0
        const remaining = operation === 'replace' || operation === 'off' ? others : others + before.entries
        if (adding > 0 && remaining + adding > limit)
          return {
            kind: 'full',
            reason: `the allow list and deny list can hold ${limit} info_hashes in total, but this change needs ${remaining + adding}`,
          }
        return await commitEntry(accessListChangeEntry(list, operation, before.revision + 1, hashes))
      }),
  }
}

const accessListSummaryOf = (store: Store, list: AccessOrNetworkList): AccessListSummary =>
  list === DENIED_NETWORKS_LIST ? deniedNetworksStatus(store) : accessListStatus(store, list)

function toChangeResult(outcome: 'committed' | 'refused' | 'unknown', leaderHint: string): AdminChangeResult {
  if (outcome === 'committed') return { kind: 'done' }
  if (outcome === 'refused')
    return {
      kind: 'refused',
      reason:
        leaderHint ||
        'this replica cannot store changes because its disk is full; free some space and try again',
    }
  return {
    kind: 'unknown',
    reason:
      'the change was not committed in time and may still be applied; check its result before you retry',
  }
}

/**
 * Reads the access table under its seqlock: retries until the sequence number is even and unchanged across
 * the read.
 */
function readUnderSeqlock<T>(store: Store, read: () => T): T {
  for (;;) {
    const before = Atomics.load(store.controlWords, CTRL_ACCESS_LISTS_OFFSET)
    if ((before & 1) === 1) continue
    const value = read()
    if (Atomics.load(store.controlWords, CTRL_ACCESS_LISTS_OFFSET) === before) return value
  }
}
