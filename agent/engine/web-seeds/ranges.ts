// Maps a byte range of a torrent to ranges of its files, and files to the URLs of a web seed (BEP 19).

import type { Contents } from '@skep/wire/bittorrent/contents.ts'

/**
 * A byte range of one file. `offsetInRequestedRange` is its position within the byte range of the torrent
 * that was passed to `fileRangesOf`.
 */
export type FileRange = {
  readonly fileIndex: number
  readonly offsetInFile: number
  readonly lengthBytes: number
  readonly offsetInRequestedRange: number
}

/** Yields the file ranges that a byte range of the torrent covers, in order. Padding files are left out. */
export function* fileRangesOf(
  { files }: Contents,
  offsetBytes: number,
  lengthBytes: number,
): Iterable<FileRange> {
  const end = offsetBytes + lengthBytes
  // Binary search for the last file that starts at or before the range.
  let [low, high] = [0, files.length - 1]
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (files[middle]!.offsetBytes <= offsetBytes) low = middle
    else high = middle - 1
  }
  for (let fileIndex = low; fileIndex < files.length && files[fileIndex]!.offsetBytes < end; fileIndex++) {
    const { offsetBytes: start, lengthBytes: size, padding } = files[fileIndex]!
    const from = Math.max(offsetBytes, start)
    const length = Math.min(end, start + size) - from
    if (length > 0 && !padding)
      yield {
        fileIndex,
        offsetInFile: from - start,
        lengthBytes: length,
        offsetInRequestedRange: from - offsetBytes,
      }
  }
}

/**
 * Returns a file's URL on a web seed. For a multi-file torrent, the torrent name and the file's path are
 * appended to `base`. For a single file, `base` is the file's URL, or its directory if it ends with `/`.
 */
export function webSeedFileUrl(base: string, { folder, name, files }: Contents, file: number): string {
  if (!folder) return base.endsWith('/') ? base + encodeURIComponent(name) : base
  const path = [name, ...files[file]!.path].map(encodeURIComponent).join('/')
  return base.endsWith('/') ? base + path : `${base}/${path}`
}
