// A folder whose files and folders are published as they appear, each as a torrent of its own, once it has
// stopped changing; a torrent goes when its files change or go. Refuses: to write there; links; hidden names,
// under which things may grow for as long as they like.

import { hash } from 'node:crypto'
import { readdir, realpath } from 'node:fs/promises'
import { join, sep } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { makeFolder } from './files.ts'
import type { Kept, Origin } from './kept.ts'
import { findFiles, isHidden } from './making/files.ts'
import type { AgentConfig } from './options.ts'

/** Between two looks, milliseconds: what looks the same at both is taken to be whole. */
const LOOK_MS = 5000
/** A folder of very many files is left alone for so many times as long as a look at it takes. */
const REST_TIMES = 50
/** Looks after which what could not be published is tried again: a disk may have room by then. */
const AGAIN_LOOKS = 60

export type PublishOptions = {
  /** Without links. */
  readonly folder: string
  readonly torrents: () => readonly Pick<
    Kept,
    'infoHash' | 'infoHashV2' | 'name' | 'folder' | 'names' | 'origin'
  >[]
  /** Resolves to its magnet link; rejects with why there is none. `hybridHash`: see `Seen`. */
  readonly publish: (origin: Origin, hybridHash: string | undefined) => Promise<string>
  /** Its files stay. */
  readonly remove: (infoHash: string) => Promise<void>
  readonly log: Logger
  readonly signal: AbortSignal
  readonly pause?: (ms: number) => Promise<unknown>
}

/** How something looked last, and for how many looks it has. `done`: it has had its torrent so. */
type Seen = {
  readonly look: string | Error
  looks: number
  done: boolean
  /** The info-hash of the hybrid torrent that it had until its files were touched. */
  hybridHash?: string | undefined
}

/** Makes it; resolves to its path without links. Rejects with `UsageError` where it would give away more. */
export async function openPublishDir(path: string, config: AgentConfig): Promise<string> {
  await makeFolder(path)
  const folder = await realpath(path)
  const own = { 'data-dir': config.dataDir, 'download-dir': config.downloadDir, 'watch-dir': config.watchDir }
  for (const [flag, other] of Object.entries(own))
    if (other !== null && isWithin(await realpath(other), folder))
      throw new UsageError(
        `--${flag} is inside --publish-dir, so its contents would be published; choose another directory`,
      )
  return folder
}

/** Resolves once the signal has come and nothing goes on any more. */
export async function publishFolder(options: PublishOptions): Promise<void> {
  const { folder, log, signal } = options
  const pause = options.pause ?? ((ms) => setTimeout(ms, null, { signal }).catch(() => {}))
  let seen = new Map<string, Seen>()
  while (!signal.aborted) {
    const beganMs = performance.now()
    let restMs = LOOK_MS
    try {
      seen = await lookAt(folder, seen)
      restMs = Math.max(LOOK_MS, REST_TIMES * (performance.now() - beganMs))
      await removeStale(options, seen)
      for (const [path, one] of seen) if (!signal.aborted) await publishWhole(options, path, one)
    } catch (error) {
      // Gone for now, as a disk that is not connected: looked for again.
      log.debug({ folder, why: (error as Error).message }, 'cannot scan the publish directory')
    }
    await pause(restMs)
  }
}

async function lookAt(folder: string, before: ReadonlyMap<string, Seen>): Promise<Map<string, Seen>> {
  const seen = new Map<string, Seen>()
  for (const name of await readdir(folder)) {
    if (isHidden(name)) continue
    const path = join(folder, name)
    const [look, last] = [await lookOf(path), before.get(path)]
    const same = last !== undefined && String(last.look) === String(look)
    seen.set(
      path,
      same
        ? { ...last, looks: last.looks + 1 }
        : { look, looks: 0, done: false, hybridHash: last?.hybridHash },
    )
  }
  return seen
}

/** Changes with the name, size and time of each file in it. */
const lookOf = (path: string): Promise<string | Error> =>
  findFiles(path, false).then(
    ({ files }) => hash('sha256', files.map((file) => [file.path, file.lengthBytes, file.mtimeNs]).join('/')),
    (error: Error) => error,
  )

async function removeStale(options: PublishOptions, seen: ReadonlyMap<string, Seen>): Promise<void> {
  for (const { infoHash, infoHashV2, folder, origin } of options.torrents()) {
    if (origin === null || folder !== options.folder) continue
    const now = seen.get(origin.path)
    if (now?.look === origin.look) now.done = true
    else {
      if (now !== undefined) now.hybridHash = infoHashV2 === null ? undefined : infoHash
      await options.remove(infoHash)
      options.log.info(
        { path: origin.path, infoHash },
        'no longer published: the files changed or were removed',
      )
    }
  }
}

async function publishWhole(options: PublishOptions, path: string, one: Seen): Promise<void> {
  const { look, looks } = one
  if (one.done || looks % AGAIN_LOOKS !== 1) return
  if (options.torrents().some((torrent) => pathsOf(torrent).some((its) => isWithin(its, path)))) return
  try {
    if (look instanceof Error) throw look
    options.log.info(
      { path, magnet: await options.publish({ path, look }, one.hybridHash) },
      'published from the publish directory',
    )
    one.done = true
  } catch (error) {
    if (looks === 1 && !options.signal.aborted)
      options.log.warn({ path, why: (error as Error).message }, 'cannot publish')
  }
}

/** Where the files of a torrent lie, or will: a download that is half there is nothing to publish. */
const pathsOf = ({ folder, name, names }: Pick<Kept, 'name' | 'folder' | 'names'>): string[] =>
  [name, ...Object.values(names)].map((path) => join(folder, path))

const isWithin = (path: string, folder: string): boolean => join(path, sep).startsWith(join(folder, sep))
