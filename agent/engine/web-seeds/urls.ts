// Maps a torrent's files to the URLs of a web seed (BEP 19).
//
// A short link also serves the joined files: all files laid end to end without padding, as one resource at
// the web seed's own URL. One response can then carry thousands of files.

import { type Contents, fileAt } from '@skep/wire/bittorrent/contents.ts'

/** A web seed that serves the joined files sends this header with each file. */
export const JOINED_FILES_HEADER = 'skep-joined-files'

const joinedOffsets = new WeakMap<Contents, Float64Array>()

/**
 * Returns a file's URL on a web seed. For a multi-file torrent, the torrent name and the file's path are
 * appended to `base`. For a single file, `base` is the file's URL, or its directory if it ends with `/`.
 */
export function webSeedFileUrl(base: string, { folder, name, files }: Contents, file: number): string {
  if (!folder) return base.endsWith('/') ? base + encodeURIComponent(name) : base
  const path = [name, ...files[file]!.path].map(encodeURIComponent).join('/')
  return base.endsWith('/') ? base + path : `${base}/${path}`
}

/** Returns the offset of each of `contents.files` in the joined files, and then their total size. */
export function joinedOffsetsOf(contents: Contents): Float64Array {
  return joinedOffsets.getOrInsertComputed(contents, ({ files }) => {
    const offsets = new Float64Array(files.length + 1)
    for (const [i, { padding, lengthBytes }] of files.entries())
      offsets[i + 1] = offsets[i]! + (padding ? 0 : lengthBytes)
    return offsets
  })
}

/** Returns how many bytes of the joined files lie before an offset of the torrent. */
export function joinedOffsetAt(contents: Contents, offsetBytes: number): number {
  const [offsets, file] = [joinedOffsetsOf(contents), fileAt(contents, offsetBytes)]
  return Math.min(offsets[file + 1]!, offsets[file]! + offsetBytes - contents.files[file]!.offsetBytes)
}
