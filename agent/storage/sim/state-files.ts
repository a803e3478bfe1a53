// Test helpers that build a data directory from the files and pages of different times.

import * as fs from 'node:fs'
import { join } from 'node:path'
import type { Random } from '@skep/testing/sim/random.ts'
import { PAGE_BYTES } from '../database/table.ts'

/** The contents of a directory's files, by name. */
export type Files = ReadonlyMap<string, Buffer>

/** Leaves out the reserve, which is large and has no content. */
export function readFiles(dir: string): Files {
  const entries = fs.readdirSync(dir, { withFileTypes: true })
  const names = entries.flatMap((entry) =>
    entry.isFile() && entry.name !== 'state.db.reserve' ? entry.name : [],
  )
  return new Map(names.map((name) => [name, fs.readFileSync(join(dir, name))]))
}

/** Makes `files` the only content of `dir`. */
export function replaceFiles(dir: string, files: Files): void {
  for (const name of fs.readdirSync(dir)) fs.rmSync(join(dir, name), { recursive: true })
  for (const [name, bytes] of files) fs.writeFileSync(join(dir, name), bytes, { mode: 0o600 })
}

/**
 * Takes each file from any time of `history`, which ends with the present, or leaves it out. `times` has the
 * index in `history` of each file that was taken.
 */
export function mixFiles(
  history: readonly Files[],
  random: Random,
): { files: Files; times: Record<string, number> } {
  const files = new Map<string, Buffer>()
  const times: Record<string, number> = {}
  // A restore usually takes several files from one backup.
  const backup = random.below(history.length)
  for (const name of new Set(history.flatMap((each) => [...each.keys()]).sort())) {
    const time = random.pick([history.length - 1, backup, random.below(history.length), -1])
    const bytes = history[time]?.get(name)
    if (bytes === undefined) continue
    files.set(name, bytes)
    times[name] = time
  }
  return { files, times }
}

/** Yields `current` once for each page that differs in `earlier`, with that page put back. */
export function* outdatedPages(
  current: Files,
  earlier: Files,
): Generator<{ name: string; page: number; mixed: Files }> {
  for (const [name, bytes] of current)
    for (let at = 0; at < bytes.length; at += PAGE_BYTES) {
      const page = earlier.get(name)?.subarray(at, at + PAGE_BYTES)
      if (!page?.length || page.equals(bytes.subarray(at, at + PAGE_BYTES))) continue
      const changed = Buffer.from(bytes)
      page.copy(changed, at)
      yield { name, page: at / PAGE_BYTES, mixed: new Map(current).set(name, changed) }
    }
}
