// Reads the cluster's settings and access lists, and changes them through the Raft log, one change at a time.
// Rejects out-of-range settings and list updates with a stale revision.

import { accessEntry, networksEntry, settingsEntry } from '../../swarm/entries/entry.ts'
import { type AccessOperation, ALLOW, accessEntries, accessState, DENY } from '../../swarm/table/access.ts'
import { C_ACCESS, MAX_DENIED_NETWORKS } from '../../swarm/table/layout.ts'
import {
  type AnyList,
  DENIED_NETWORKS,
  DENIED_NETWORKS_MIN_VERSION,
  deniedNetworks,
  networksState,
} from '../../swarm/table/networks.ts'
import { type Settings, settingsForClusterVersion, validateSettings } from '../../swarm/table/settings.ts'
import type { Store } from '../../swarm/table/store.ts'
import { Credentials, clusterVersionMessage } from './credentials.ts'
import { createRestore, type Restore } from './restore.ts'

/** Outcome of an administrative change. */
export type ChangeResult =
  | { readonly kind: 'done' }
  /** The request was rejected, and retrying it unchanged will not help. */
  | { readonly kind: 'invalid' | 'conflict' | 'full' | 'missing'; readonly reason: string }
  /** The change was not applied, for example because this replica is a follower. A retry may succeed. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** The change may or may not have been applied. */
  | { readonly kind: 'unknown'; readonly reason: string }

export type ChangeFailure = Exclude<ChangeResult, { kind: 'done' }>

export type Propose = (entry: Uint8Array) => Promise<'committed' | 'refused' | 'unknown'>

export type AccessView = { readonly active: boolean; readonly revision: number; readonly entries: number }

export type Changes = {
  settings(): Settings
  changeSettings(change: Partial<Settings>): Promise<ChangeResult>
  access(list: AnyList): AccessView
  /** Returns a list's sorted 20-byte entries: info hashes, or networks (wire/net/network.ts). */
  entries(list: AnyList): Uint8Array[]
  /**
   * Changes a list. A null `expectedRevision` skips the revision check. `hashes` holds concatenated 20-byte
   * entries.
   */
  changeAccess(
    list: AnyList,
    operation: AccessOperation,
    expectedRevision: number | null,
    hashes: Uint8Array,
  ): Promise<ChangeResult>
  readonly credentials: Credentials
  restore: Restore
  /** Returns the current numbers of torrents and peers. */
  swarms(): { readonly torrents: number; readonly peers: number }
}

/**
 * Creates the change operations. `store` is this thread's view of the swarm table. `propose` resolves once
 * the entry is applied to it. `leaderHint` returns a message that names the replica to contact instead, or ''
 * if this one is the leader.
 */
export function createChanges(
  store: Store,
  propose: Propose,
  leaderHint: () => Promise<string> = async () => '',
): Changes {
  const commit = async (entry: Uint8Array): Promise<ChangeResult> => {
    const outcome = await propose(entry)
    return resultOf(outcome, outcome === 'refused' ? await leaderHint() : '')
  }
  let last: Promise<unknown> = Promise.resolve()
  /** Serializes changes, so that a change's preconditions still hold when it is applied. */
  const serialize = <T>(change: () => Promise<T>): Promise<T> => {
    const result = last.then(change)
    last = result.catch(() => {})
    return result
  }
  return {
    credentials: new Credentials({ store, serialize, commit }),
    restore: createRestore(store, propose, leaderHint),
    swarms: () => ({ torrents: store.torrentCount, peers: store.peerCount }),
    settings: () => store.settings,
    changeSettings: (change) =>
      serialize(async () => {
        const problem = validateSettings({ ...store.settings, ...change })
        if (problem !== null) return { kind: 'invalid', reason: problem }
        if (Object.keys(change).length === 0) return { kind: 'done' }
        const supported = settingsForClusterVersion(store.clusterVersion, change)
        const unsupported = Object.keys(change).find(
          (key) => supported[key as keyof Settings] !== change[key as keyof Settings],
        )
        if (unsupported !== undefined)
          return { kind: 'refused', reason: `${unsupported}: ${clusterVersionMessage(store.clusterVersion)}` }
        return await commit(settingsEntry(change))
      }),
    access: (list) => stateOf(store, list),
    entries: (list) =>
      list === DENIED_NETWORKS
        ? deniedNetworks(store)
        : readConsistently(store, () => accessEntries(store, list)).sort((a, b) => Buffer.compare(a, b)),
    changeAccess: (list, operation, expectedRevision, hashes) =>
      serialize(async () => {
        const before = stateOf(store, list)
        if (expectedRevision !== null && expectedRevision !== before.revision)
          return {
            kind: 'conflict',
            reason: `the list is at revision ${before.revision}, not the expected revision ${expectedRevision}`,
          }
        if (list === DENIED_NETWORKS) {
          if (store.clusterVersion < DENIED_NETWORKS_MIN_VERSION)
            return { kind: 'refused', reason: clusterVersionMessage(store.clusterVersion) }
          const existing = operation === 'replace' ? 0 : before.entries
          if (existing + hashes.length / 20 > MAX_DENIED_NETWORKS && operation !== 'remove')
            return { kind: 'full', reason: `at most ${MAX_DENIED_NETWORKS} networks can be denied` }
          return await commit(networksEntry(operation, before.revision + 1, hashes))
        }
        const limit = store.buffers.limits.access
        const others = accessState(store, list === ALLOW ? DENY : ALLOW).entries
        const adding = operation === 'replace' || operation === 'add' ? hashes.length / 20 : 0
        const remaining = operation === 'replace' || operation === 'off' ? others : others + before.entries
        if (adding > 0 && remaining + adding > limit)
          return {
            kind: 'full',
            reason: `the allow list and deny list can hold ${limit} info_hashes in total, but this change needs ${remaining + adding}`,
          }
        return await commit(accessEntry(list, operation, before.revision + 1, hashes))
      }),
  }
}

const stateOf = (store: Store, list: AnyList): AccessView =>
  list === DENIED_NETWORKS ? networksState(store) : accessState(store, list)

function resultOf(outcome: 'committed' | 'refused' | 'unknown', leaderHint: string): ChangeResult {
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
function readConsistently<T>(store: Store, read: () => T): T {
  for (;;) {
    const before = Atomics.load(store.control, C_ACCESS)
    if ((before & 1) === 1) continue
    const value = read()
    if (Atomics.load(store.control, C_ACCESS) === before) return value
  }
}
