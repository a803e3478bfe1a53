// Opens a file of a torrent as a stream, for a player, a link or a program.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import { CommandError } from './state/command-error.ts'
import type { MediaFile } from './state/controlled-agent.ts'
import { notRunningError } from './state/errors.ts'
import { nonPadFileIndexes } from './state/priorities.ts'
import type { TorrentHandle } from './torrent-handle.ts'
import { chunksOf, mayGetData, TorrentReader } from './torrent-reader.ts'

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
  const { record, swarm } = torrent
  const at = indexes[file]
  if (typeof at !== 'number') return null
  const { offsetBytes, lengthBytes, path } = contents.files[at]!
  const have = swarm.run?.torrent.have ?? swarm.bitfieldWhenStopped
  const hasData = have ? new FileLayout(contents).hasAnyPieceOfFile(at, have) : record.completedAt !== null
  const { problem, unavailableFiles } = torrent.lifecycle.failure ?? {}
  const { ledger } = torrent.fileManager!
  if (ledger.hasFinalPaths && unavailableFiles?.paths.includes(ledger.pathOf(at)))
    throw new CommandError('impossible', problem!.message)
  if (!hasData && !mayGetData(torrent)) throw notRunningError()
  if (record.files[at] === 'skip' && swarm.run?.torrent.hasAllPieces === false)
    throw new CommandError('impossible', 'the file is skipped; change its priority first')
  return {
    name: path.at(-1) ?? record.name,
    sizeBytes: lengthBytes,
    async *read(from, to, signal) {
      using reader = new TorrentReader(torrent, offsetBytes + to, signal)
      yield* chunksOf(reader.read, offsetBytes + from, offsetBytes + to)
    },
  }
}
