// Opens a file of a torrent as a stream, for a player, a link or a program.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { CommandError } from './state/command-error.ts'
import type { MediaFile } from './state/controlled-agent.ts'
import { nonPadFileIndexes } from './state/priorities.ts'
import type { TorrentHandle } from './torrent-handle.ts'
import { chunksOf, TorrentReader } from './torrent-reader.ts'

/**
 * Returns a file for streaming, or null if there is no such file. Throws if none of its data is there and
 * none can arrive. A read throws when it reaches missing data of a torrent that does not run. A caller that
 * opens many files passes `indexes` to compute them once.
 */
export function streamableFileOf(
  torrent: TorrentHandle,
  contents: Contents,
  file: number,
  indexes = nonPadFileIndexes(contents),
): MediaFile | null {
  const at = indexes[file]
  if (typeof at !== 'number') return null
  const { offsetBytes, lengthBytes, path } = contents.files[at]!
  const reason = torrent.whyUnavailable(contents, at)
  if (reason !== null) throw new CommandError('impossible', reason)
  return {
    name: path.at(-1) ?? torrent.record.name,
    sizeBytes: lengthBytes,
    async *read(from, to, signal) {
      using reader = new TorrentReader(torrent, offsetBytes + to, signal)
      yield* chunksOf(reader.read, offsetBytes + from, offsetBytes + to)
    },
  }
}
