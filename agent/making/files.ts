// What is in a file or folder of which a torrent is to be made: its plain files in the order of BEP 52, by
// the bytes of their names, folder by folder. Refuses: to follow links out of it, and names that no torrent
// can say.

import { type Dirent, lstatSync } from 'node:fs'
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'

export type Source = {
  /** Below the folder; empty for the one file that the torrent is made of. */
  readonly path: readonly string[]
  readonly lengthBytes: number
  readonly mtimeNs: bigint
  /** By its owner (BEP 47). */
  readonly executable: boolean
}

export type Sources = {
  readonly folder: boolean
  readonly files: readonly Source[]
  /** Hidden files, those of systems, links and what is no file: for people, who may miss them. */
  readonly leftOut: number
}

/** Said of files that no torrent is made of. */
export class Unfit extends Error {}

/** Of one torrent. */
const FILES_MOST = 1_000_000
/** As deep as such a torrent can be read again: see METAINFO_LIMITS. */
const DEPTH_MOST = 90

/** What systems and this agent leave in folders. */
const SYSTEM =
  /^(thumbs\.db|ehthumbs\.db|desktop\.ini|__macosx|\$recycle\.bin|system volume information|lost\+found)$/i

export const isHidden = (name: string): boolean => name.startsWith('.') || SYSTEM.test(name)

/** `hidden`: those, and the files of systems, too. Rejects with `Unfit`. */
export async function findFiles(path: string, hidden: boolean): Promise<Sources> {
  const top = await lstat(path, { bigint: true }).catch((error: Error) => {
    throw new Unfit(error.message)
  })
  if (top.isFile()) return { folder: false, files: [sourceAt(path, [])], leftOut: 0 }
  if (!top.isDirectory()) throw new Unfit(`${path} is not a regular file or directory`)
  const files: Source[] = []
  let leftOut = 0
  const look = async (below: readonly string[]): Promise<void> => {
    if (below.length > DEPTH_MOST)
      throw new Unfit(`directories are nested more than ${DEPTH_MOST} levels deep`)
    const entries = await readdir(join(path, ...below), { withFileTypes: true, encoding: 'buffer' })
    for (const entry of entries.sort((a, b) => Buffer.compare(a.name, b.name))) {
      const name = nameOf(entry, join(path, ...below))
      if (name.startsWith('.skep-') || (isHidden(name) && !hidden)) leftOut++
      else if (entry.isDirectory()) await look([...below, name])
      else if (entry.isFile()) files.push(sourceAt(path, [...below, name]))
      else leftOut++
      if (files.length > FILES_MOST) throw new Unfit(`more than ${FILES_MOST} files`)
    }
  }
  await look([])
  return { folder: true, files, leftOut }
}

/** Names are UTF-8 in a torrent; a disk may hold any bytes. */
function nameOf({ name }: Dirent<Buffer>, folder: string): string {
  const text = name.toString()
  if (Buffer.from(text).equals(name)) return text
  throw new Unfit(`${join(folder, text)}: the name is not valid UTF-8; rename it first`)
}

/** One after the other: a thousand files take a few milliseconds so, and ten times as long by promises. */
export function sourceAt(folder: string, path: readonly string[]): Source {
  const { size, mtimeNs, mode } = lstatSync(join(folder, ...path), { bigint: true })
  return { path, lengthBytes: Number(size), mtimeNs, executable: (mode & 0o100n) !== 0n }
}
