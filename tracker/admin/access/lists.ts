// Replicates the files named by `--allow-list`, `--deny-list` and `--deny-networks` through the Raft log and
// watches them for changes. The lists are applied before the replica serves its first request. A missing or
// invalid file fails startup. A list whose flag is not set is left alone, because `skep ctl access` may
// manage it.

import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { TEMPORARY, USAGE } from '@skep/cli/exit-codes.ts'
import { SettledFile } from '@skep/cli/files/settled-file.ts'
import type { Logger } from '@skep/cli/log.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { ALLOW, DENY } from '../../swarm/table/access.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { type AnyList, DENIED_NETWORKS } from '../../swarm/table/networks.ts'
import { Store } from '../../swarm/table/store.ts'
import { type Changes, createChanges, type Propose } from '../control/changes.ts'
import {
  type AccessFile,
  parseListFile,
  readCommittedDigest,
  saveCommittedDigest,
  watchAccessFile,
} from './file.ts'
import {
  INFO_HASH_ENTRY_TYPE,
  type InfoHashes,
  type ListEntryType,
  NETWORK_ENTRY_TYPE,
} from './info-hash-list.ts'

/** Delay between attempts to commit a list at startup, in milliseconds. */
const COMMIT_RETRY_MS = 100
/**
 * How long a follower waits for the leader to commit the same list from its own file, in milliseconds. The
 * leader may have no such file, for example during a rolling change of flags, and that must not block the
 * follower forever.
 */
const LEADER_WAIT_MS = 10_000

/** A list file that prevents the replica from starting. The message names the file and any invalid lines. */
export class InvalidListError extends Error {
  readonly exitCode: number
  constructor(message: string, temporary: boolean) {
    super(message)
    this.exitCode = temporary ? TEMPORARY : USAGE
  }
}

export type ListName = 'allow' | 'deny' | 'networks'

type ListConfig = Pick<TrackerConfig, 'allowList' | 'denyList' | 'denyNetworks' | 'dataDir'>
type InitialList = {
  readonly path: string
  readonly name: ListName
  readonly list: AnyList
  readonly entryType: ListEntryType
  readonly option: string
  readonly text: string
  readonly hashes: InfoHashes
}

/** A replica that is open but does not serve clients yet. */
type OpenedReplica = {
  readonly store: StoreBuffers
  readonly propose: Propose
  status(): Promise<{ readonly role: string }>
  readonly serving: Promise<void>
  readonly failed: Promise<Error>
}

export type AccessFiles = {
  /**
   * Commits the initial lists and then starts watching their files. Rejects with an InvalidListError if a
   * list cannot be applied.
   */
  applyAndWatch(replica: OpenedReplica, signal: AbortSignal): Promise<void>
  /** Returns, for each list, the reason why its file is not applied, or '' if it is applied. */
  errors(): Readonly<Record<ListName, string>>
  stop(): void
}

/** Reads the configured list files. Rejects with an InvalidListError if one is unreadable or invalid. */
export async function openAccessFiles(
  config: ListConfig,
  log: Logger,
  signal: AbortSignal,
): Promise<AccessFiles> {
  const initialLists: InitialList[] = []
  for (const [name, path, list] of [
    ['allow', config.allowList, ALLOW],
    ['deny', config.denyList, DENY],
    ['networks', config.denyNetworks, DENIED_NETWORKS],
  ] as const)
    if (path !== null) initialLists.push(await readInitialList(name, path, list, signal))
  const watched = new Map<ListName, AccessFile>()
  const errorOf = (name: ListName): string => watched.get(name)?.error() ?? ''
  return {
    async applyAndWatch(replica, until) {
      if (initialLists.length === 0) return
      const store = new Store(replica.store)
      const changes = createChanges(store, replica.propose)
      await Promise.race([replica.serving, replica.failed, whenAborted(until)])
      for (const initial of initialLists) {
        if (until.aborted) return
        // A newly bootstrapped cluster has empty lists, even if an earlier cluster committed this file. The
        // digest of the committed list is therefore stored with the cluster ID.
        const clusterId = clusterIdOf(store)
        const digestPath = join(config.dataDir, `${initial.name}-list.seen`)
        await commitInitialList(initial, { clusterId, digestPath }, changes, replica, until, log)
        const options = {
          path: initial.path,
          option: initial.option,
          entryType: initial.entryType,
          clusterId,
          digestPath,
          log,
          commit: ({ bytes }: InfoHashes) => commitList(changes, initial.list, bytes),
          activeEntryCount: () => changes.access(initial.list).entries,
        }
        watched.set(initial.name, await watchAccessFile(options))
      }
    },
    errors: () => ({ allow: errorOf('allow'), deny: errorOf('deny'), networks: errorOf('networks') }),
    stop() {
      for (const file of watched.values()) file.stop()
    },
  }
}

async function readInitialList(
  name: ListName,
  path: string,
  list: AnyList,
  signal: AbortSignal,
): Promise<InitialList> {
  const [option, entryType] =
    name === 'networks' ? ['--deny-networks', NETWORK_ENTRY_TYPE] : [`--${name}-list`, INFO_HASH_ENTRY_TYPE]
  const found = await new SettledFile(path).readWhenSettled(signal)
  if (found.kind === 'stopped' || found.kind === 'unchanged')
    return { path, name, list, entryType, option, text: '', hashes: NO_HASHES }
  if (found.kind === 'error')
    throw new InvalidListError(
      `${option} ${path}: ${found.error}. ${UNREADABLE_LIST_HINT}`,
      found.isTransient,
    )
  const read = parseListFile(found.text, 0, entryType)
  if (!read.ok)
    throw new InvalidListError(`${option} ${path}, ${read.errors.join('; ')}. ${UNREADABLE_LIST_HINT}`, false)
  return { path, name, list, entryType, option, text: found.text, hashes: read.hashes }
}

const NO_HASHES: InfoHashes = { bytes: new Uint8Array(0), count: 0, digest: '' }
const UNREADABLE_LIST_HINT = 'The replica cannot start with this list: fix the file or remove the option'

const whenAborted = (signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve()
    signal.addEventListener('abort', () => resolve(), { once: true })
  })

const isApplied = (changes: Changes, list: AnyList, bytes: Uint8Array): boolean =>
  changes.access(list).active && Buffer.concat(changes.entries(list)).equals(bytes)

async function commitList(changes: Changes, list: AnyList, bytes: Uint8Array): Promise<void> {
  // Skip the commit if the leader already committed the same list from its own file. On a follower the commit
  // would fail, because only the leader can change lists.
  if (isApplied(changes, list, bytes)) return
  const changed = await changes.changeAccess(list, 'replace', null, bytes)
  if (changed.kind !== 'done') throw new Error(changed.reason)
}

/**
 * Retries until this replica or the leader has committed the list. A follower gives up with a warning if the
 * cluster already has another list or the wait for the leader times out.
 */
async function commitInitialList(
  { path, list, entryType, option, text, hashes }: InitialList,
  digestLocation: { readonly clusterId: string; readonly digestPath: string },
  changes: Changes,
  replica: OpenedReplica,
  signal: AbortSignal,
  log: Logger,
): Promise<void> {
  if ((await readCommittedDigest(digestLocation)) === hashes.digest) return
  const read = parseListFile(text, changes.access(list).entries, entryType)
  if (!read.ok)
    throw new InvalidListError(`${option} ${path}, ${read.errors.join('; ')}. ${UNREADABLE_LIST_HINT}`, false)
  const until = performance.now() + LEADER_WAIT_MS
  while (!signal.aborted) {
    if (isApplied(changes, list, hashes.bytes)) break
    const changed = await changes.changeAccess(list, 'replace', null, hashes.bytes)
    if (changed.kind === 'done') break
    if (changed.kind === 'full' || changed.kind === 'invalid')
      throw new InvalidListError(`${option} ${path}: ${changed.reason}. ${UNREADABLE_LIST_HINT}`, false)
    const { role } = await replica.status()
    const shouldGiveUp = role !== 'leader' && (changes.access(list).revision > 0 || performance.now() > until)
    if (shouldGiveUp) {
      log.warn(
        { file: path },
        `${option} ${path}: the leader did not apply this list; keeping the cluster's current list`,
      )
      return
    }
    await wait(COMMIT_RETRY_MS, undefined, { signal }).catch(() => {})
  }
  if (signal.aborted) return
  await saveCommittedDigest(digestLocation, hashes.digest)
  log.info({ file: path, entries: hashes.count }, `${option}: list applied`)
}
