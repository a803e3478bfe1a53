// Reads a range of a link's joined files (see engine/web-seeds/urls.ts).

import { joinedOffsetsOf } from '../../engine/web-seeds/urls.ts'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import { chunksOf, type ReadAt, TorrentReader } from '../../session/torrent-reader.ts'
import { isUnavailable, type Listing } from './files.ts'
import { ReadAhead } from './read-ahead.ts'

/**
 * Returns the start of a range, up to the first file that is skipped or unavailable, or null if it begins in
 * such a file. `sharedFrom` is its offset among the shared files.
 */
export function openJoinedRange(torrent: TorrentHandle, listing: Listing, from: number, wantedTo: number) {
  const { contents, indexes, files } = listing
  const offsets = joinedOffsetsOf(contents)
  const indexAt = (i: number) => indexes[files[i]!.number]!
  const startOf = (i: number) => offsets[indexAt(i)]!
  const endOf = (i: number) => startOf(i) + files[i]!.size
  const first = files.findIndex((_, i) => endOf(i) > from)
  let [next, to] = [first, from]
  while (files[next] && to < wantedTo && startOf(next) <= to) {
    if (isUnavailable(torrent, listing, files[next]!.number)) break
    to = Math.min(wantedTo, endOf(next++))
  }
  if (to === from) return null
  const endInTorrent = contents.files[indexAt(next - 1)]!.offsetBytes + to - startOf(next - 1)

  async function* read(signal: AbortSignal): AsyncIterable<Uint8Array> {
    using reader = new TorrentReader(torrent, endInTorrent, signal)
    const readAhead = new ReadAhead(contents, listing.priorities, reader.read)
    let i = first
    const readChunk: ReadAt = async (into, at) => {
      let count = 0
      while (count < into.length) {
        while (endOf(i) <= at + count) i++
        const inFile = at + count - startOf(i)
        // Send what is there first, because the next read can wait for a piece, or fail.
        if (count > 0 && !readAhead.has(indexAt(i), inFile)) break
        count += await readAhead.read(indexAt(i), into.subarray(count, endOf(i) - at), inFile)
      }
      return count
    }
    yield* chunksOf(readChunk, from, to)
  }
  return { from, to, isPartialContent: true, sharedFrom: files[first]!.offset + from - startOf(first), read }
}
