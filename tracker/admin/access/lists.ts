// Replicates the files named by `--allow-list`, `--deny-list` and `--deny-networks` through the Raft log and
// watches them for changes. The lists are applied before the replica serves its first request. A missing or
// invalid file fails startup. A list whose flag is not set is left alone, because `skep ctl access` may
// manage it.

import { once } from 'node:events'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { Code, ConnectError } from '@connectrpc/connect'
import { ExitError, UsageError } from '@skep/runtime/command.ts'
import { TEMPORARY, USAGE } from '@skep/runtime/exit-codes.ts'
import { SettledFile } from '@skep/runtime/files/settled-file.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { lacksContent } from '@skep/wire/lines.ts'
import { AccessList, AccessOperation } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { describeConsequences } from '@skep/wire/tracker/consequences.ts'
import type { TrackerConfig } from '../../config/options.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import { serveAffectedSwarms } from '../../shard/api/affected-swarms.ts'
import { ALLOW_LIST, DENY_LIST } from '../../swarm/table/access.ts'
import { type AccessOrNetworkList, DENIED_NETWORKS_LIST } from '../../swarm/table/networks.ts'
import { Store } from '../../swarm/table/store.ts'
import { type ClusterStateEditor, createClusterStateEditor } from '../control/changes.ts'
import { previewListChange } from '../control/list-preview.ts'
import {
  type AccessFileWatcher,
  MAX_LIST_FILE_BYTES,
  parseListFile,
  readCommittedDigest,
  saveCommittedDigest,
  watchAccessFile,
} from './file.ts'
import { type AccessListEntries, INFO_HASH_ENTRY_TYPE, NETWORK_ENTRY_TYPE } from './info-hash-list.ts'
import { type ChangeAccess, uploadListChange } from './upload.ts'

/** Delay between attempts to commit a list at startup, in milliseconds. */
const COMMIT_RETRY_DELAY_MS = 100
/**
 * How long a follower waits for the leader to commit the same list from its own file, in milliseconds. The
 * leader may have no such file, for example during a rolling change of flags, and that must not block the
 * follower forever.
 */
const LEADER_COMMIT_WAIT_MS = 10_000

const API_LISTS = { allow: AccessList.ALLOW, deny: AccessList.DENY, networks: AccessList.NETWORKS }

export type AccessListName = keyof typeof API_LISTS

type StartupListFile = Awaited<ReturnType<typeof readStartupListFile>>

type ListFile = Pick<StartupListFile, 'path' | 'listId' | 'flagName'>

export type AccessFileWatchers = {
  /**
   * Commits the access lists that were read at startup, and then starts watching their files. Rejects with an
   * ExitError if a list cannot be applied. `audit` gets each change that this replica commits.
   */
  applyAndWatch(
    replica: ReplicaHandle,
    atLeader: ChangeAccess,
    audit: (request: string) => void,
    signal: AbortSignal,
  ): Promise<void>
  /** True if `applyAndWatch` needs a majority of the replicas. */
  readonly hasFiles: boolean
  /** Returns, for each list, the reason why its file is not applied, or '' if it is applied. */
  errorsByList(): Readonly<Record<AccessListName, string>>
  stop(): void
}

/** Reads the configured list files. Rejects with an ExitError if one is unreadable or invalid. */
export async function loadAccessListFiles(
  config: TrackerConfig,
  log: Logger,
  signal: AbortSignal,
): Promise<AccessFileWatchers> {
  const initialLists: StartupListFile[] = []
  for (const [name, path, list] of [
    ['allow', config.allowListFile, ALLOW_LIST],
    ['deny', config.denyListFile, DENY_LIST],
    ['networks', config.denyNetworksFile, DENIED_NETWORKS_LIST],
  ] as const)
    if (path !== null && config.shard !== 0)
      log.info({ file: path }, 'ignoring the list file, because shard 0 provides the lists')
    else if (path !== null) initialLists.push(await readStartupListFile(name, path, list, signal))
  const watched = new Map<AccessListName, AccessFileWatcher>()
  const errorOf = (name: AccessListName): string => watched.get(name)?.loadError() ?? ''
  const digestPathOf = (name: string): string => join(config.dataDir, `${name}-list.seen`)
  return {
    async applyAndWatch(replica, atLeader, audit, until) {
      // An option that returns is a change, even with the same file.
      for (const name of Object.keys(API_LISTS))
        if (!initialLists.some(({ listName }) => listName === name))
          await rm(digestPathOf(name), { force: true })
      if (initialLists.length === 0) return
      const store = new Store(replica.swarmTableBuffers)
      const editor = createClusterStateEditor(store, replica.propose)
      await Promise.race([
        replica.whenFirstServing,
        replica.whenFailed,
        until.aborted || once(until, 'abort'),
      ])
      for (const initial of initialLists) {
        if (until.aborted) return
        const changes: ClusterStateEditor = {
          ...editor,
          async changeAccessList(...change) {
            const result = await editor.changeAccessList(...change)
            if (result.kind === 'done') audit(`ChangeAccess list=${initial.listName} operation=replace`)
            return result
          },
        }
        // A newly bootstrapped cluster has empty lists, even if an earlier cluster committed this file. The
        // digest of the committed list is therefore stored with the cluster ID.
        const clusterId = store.clusterId
        const digestPath = digestPathOf(initial.listName)
        await commitStartupList(initial, { clusterId, digestPath }, changes, replica, atLeader, until, log)
        const options = {
          ...initial,
          clusterId,
          digestPath,
          parsed: { stamp: initial.stamp, entries: initial.parsedEntries },
          log,
          commitList: ({ packedEntries }: AccessListEntries) =>
            commitList(changes, replica, initial, packedEntries, log),
          activeEntryCount: () => changes.accessListSummary(initial.listId).entries,
        }
        watched.set(initial.listName, await watchAccessFile(options))
      }
    },
    hasFiles: initialLists.length > 0,
    errorsByList: () => ({ allow: errorOf('allow'), deny: errorOf('deny'), networks: errorOf('networks') }),
    stop() {
      for (const file of watched.values()) file.stop()
    },
  }
}

async function readStartupListFile(
  listName: AccessListName,
  path: string,
  listId: AccessOrNetworkList,
  signal: AbortSignal,
) {
  const [flagName, entryType] =
    listName === 'networks'
      ? ['--deny-networks', NETWORK_ENTRY_TYPE]
      : [`--${listName}-list`, INFO_HASH_ENTRY_TYPE]
  const found = await new SettledFile(path, MAX_LIST_FILE_BYTES).readWhenSettled(signal)

  if (found.kind === 'error')
    throw new ExitError(
      `${flagName} ${path}: ${found.error}. ${UNREADABLE_LIST_HINT}`,
      found.isTransient ? TEMPORARY : USAGE,
    )
  // If the replica is stopped during the read, the list is never applied.
  const text = found.kind === 'text' ? found.text : ''
  const read = await parseListFile(text, 0, entryType)
  if (!read.ok)
    throw new UsageError(`${flagName} ${path}, ${read.errors.join('; ')}. ${UNREADABLE_LIST_HINT}`)
  return {
    path,
    listName,
    listId,
    entryType,
    flagName,
    isEmptyFile: lacksContent(text),
    parsedEntries: read.entries,
    stamp: found.kind === 'text' && !lacksContent(text) ? found.stamp : '',
  }
}

const UNREADABLE_LIST_HINT = 'The replica cannot start with this list: fix the file or remove the option'

async function commitList(
  changes: ClusterStateEditor,
  replica: ReplicaHandle,
  file: ListFile,
  bytes: Uint8Array,
  log: Logger,
): Promise<void> {
  // Only the leader can change a list, and it may have committed the same one from its own file.
  if (await changes.isAccessListEqual(file.listId, bytes)) return
  if ((await replica.status()).role !== 'leader')
    throw new Error("no leader has applied this list yet; if that lasts, check the leader's file and log")
  const changed = await replaceList(changes, file, bytes, log)
  if (changed.kind !== 'done') throw new Error(changed.reason)
}

/** Replaces a list with its file's entries. No user can confirm that, so its consequences are logged. */
async function replaceList(
  changes: ClusterStateEditor,
  { path, listId, flagName }: ListFile,
  bytes: Uint8Array,
  log: Logger,
) {
  const { store } = changes
  const preview = await previewListChange(store, serveAffectedSwarms(store, null), listId, 'replace', bytes)
  const changed = await changes.changeAccessList(listId, 'replace', null, bytes)
  const list = listId === DENIED_NETWORKS_LIST ? 'ACCESS_LIST_NETWORKS' : undefined
  const text = describeConsequences('ChangeAccess', { list }, preview).join(' ')
  if (changed.kind === 'done' && text !== '')
    log[preview.swarms > 0 ? 'warn' : 'info']({ file: path }, `${flagName}: the list was replaced. ${text}`)
  return changed
}

/**
 * Proposes an access list that was read at startup, until this replica or the leader has committed it. If the
 * leader does not, a follower keeps the cluster's active list with a warning. Without an active list it would
 * serve everyone, so it sends its own to the leader.
 */
async function commitStartupList(
  { path, listName, listId, entryType, flagName, isEmptyFile, parsedEntries }: StartupListFile,
  digestLocation: { readonly clusterId: string; readonly digestPath: string },
  changes: ClusterStateEditor,
  replica: ReplicaHandle,
  atLeader: ChangeAccess,
  signal: AbortSignal,
  log: Logger,
): Promise<void> {
  if ((await readCommittedDigest(digestLocation)) === parsedEntries.sha256Hex) return
  const read = await parseListFile('', changes.accessListSummary(listId).entries, entryType)
  if (isEmptyFile && !read.ok)
    throw new UsageError(`${flagName} ${path}, ${read.errors.join('; ')}. ${UNREADABLE_LIST_HINT}`)
  const until = performance.now() + LEADER_COMMIT_WAIT_MS
  while (!signal.aborted) {
    const { revision } = changes.accessListSummary(listId)
    if (await changes.isAccessListEqual(listId, parsedEntries.packedEntries)) break
    const changed = await replaceList(changes, { path, listId, flagName }, parsedEntries.packedEntries, log)
    if (changed.kind === 'done') break
    if (changed.kind === 'full' || changed.kind === 'invalid')
      throw new UsageError(`${flagName} ${path}: ${changed.reason}. ${UNREADABLE_LIST_HINT}`)
    const { role } = await replica.status()
    await wait(COMMIT_RETRY_DELAY_MS, undefined, { signal }).catch(() => {})
    // The leader commits a long list in several steps.
    const { active, entries, revision: newest } = changes.accessListSummary(listId)
    const hasOtherList = revision > 0 && (active || entries === 0)
    if (role === 'leader' || newest !== revision || !(hasOtherList || performance.now() > until)) continue
    if (active) {
      log.warn(
        { file: path },
        `${flagName} ${path}: the leader did not apply this list; keeping the cluster's current list`,
      )
      return
    }
    const change = { list: API_LISTS[listName], operation: AccessOperation.REPLACE, keepOff: false }
    try {
      await uploadListChange(atLeader, { ...change, expectedRevision: revision }, parsedEntries.packedEntries)
      break
    } catch (error) {
      const { code, rawMessage } = ConnectError.from(error)
      if (code === Code.InvalidArgument || code === Code.ResourceExhausted)
        throw new UsageError(`${flagName} ${path}: ${rawMessage}. ${UNREADABLE_LIST_HINT}`)
    }
  }
  if (signal.aborted) return
  await saveCommittedDigest(digestLocation, parsedEntries.sha256Hex)
  log.info({ file: path, entries: parsedEntries.entryCount }, `${flagName}: list applied`)
}
