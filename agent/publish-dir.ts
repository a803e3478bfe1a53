// A folder whose files and folders are published as they appear, each as a torrent of its own, once it has
// stopped changing. Refuses: hidden names, under which things may grow for as long as they like; to look
// again at what is published.

import { hash } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import type { Logger } from '@skep/cli/log.ts'
import { findFiles, isHidden } from './making/files.ts'

/** Between two looks, milliseconds: what looks the same at both is taken to be whole. */
const LOOK_MS = 5000

export type PublishOptions = {
  readonly folder: string
  /** Whether a torrent of that name lies in the folder already. */
  readonly has: (name: string) => boolean
  /** Resolves to its magnet link; rejects with why there is none. */
  readonly publish: (path: string) => Promise<string>
  readonly log: Logger
  readonly signal: AbortSignal
  /** Until the next look. */
  readonly pause?: () => Promise<unknown>
}

/** Resolves once the signal has come and nothing goes on any more. */
export async function publishFolder(options: PublishOptions): Promise<void> {
  const { folder, has, publish, log, signal } = options
  const pause = options.pause ?? (() => setTimeout(LOOK_MS, null, { signal }).catch(() => {}))
  /** How each looked last; `refused`: it was tried so, and is tried again when it looks otherwise. */
  const waiting = new Map<string, { readonly look: string; refused: boolean }>()
  /** Whoever removes such a torrent does not want it back in a moment. */
  const published = new Set<string>()

  const take = async (name: string): Promise<void> => {
    const path = join(folder, name)
    const look = await lookOf(path)
    const before = waiting.get(name)
    if (before?.look !== look) waiting.set(name, { look, refused: false })
    else if (!before.refused)
      try {
        log.info({ path, magnet: await publish(path) }, 'published from its folder')
        published.add(name)
      } catch (error) {
        before.refused = true
        if (!signal.aborted) log.warn({ path, why: (error as Error).message }, 'it cannot be published')
      }
  }

  while (!signal.aborted) {
    // Gone for now, as a disk that is not connected: looked for again.
    const names = new Set(await readdir(folder).catch(() => []))
    for (const known of [waiting, published])
      for (const name of known.keys()) if (!names.has(name)) known.delete(name)
    for (const name of names) {
      if (signal.aborted || isHidden(name) || published.has(name)) continue
      if (has(name)) published.add(name)
      else await take(name)
    }
    await pause()
  }
}

/** Changes with the name, size and time of each file in it. */
const lookOf = (path: string): Promise<string> =>
  findFiles(path, false).then(
    ({ files }) => hash('sha256', files.map((file) => [file.path, file.lengthBytes, file.mtimeNs]).join('/')),
    (error: Error) => error.message,
  )
