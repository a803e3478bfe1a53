// Moves the closed files of a torrent, and keeps its record in step with them.

import type { KeptFile } from '@skep/wire/agent/control.ts'
import { hasTemporaryPaths } from './plan/plan.ts'
import { failureOf } from './state/errors.ts'
import type { FileOperationControls } from './torrent-files.ts'
import type { TorrentModel } from './torrent-model.ts'

/**
 * Saves the new directory before moving the first file, so that a restart can finish an interrupted move.
 * `isAutomatic` is true for the move out of the incomplete directory, which leaves the user's files there.
 */
export async function moveTorrent(
  torrent: TorrentModel,
  folder: string,
  controls: FileOperationControls,
  isAutomatic: boolean,
): Promise<KeptFile[]> {
  const onPlanned = async (): Promise<void> => {
    const { folder: from, previousFolders: earlier, finalFolder } = torrent.record
    const previousFolders = [...new Set([...earlier, from])]
    try {
      await torrent.updateRecord({ folder, previousFolders, finalFolder: isAutomatic ? folder : null })
    } catch (error) {
      // An update applies even if it is not saved, but this move must not start.
      void torrent.updateRecordQuietly({ folder: from, previousFolders: earlier, finalFolder })
      throw error
    }
  }
  const kept = await torrent.files!.move(folder, controls, onPlanned, isAutomatic)
  torrent.send({ kind: 'moved' })
  await torrent.updateRecord({ previousFolders: [], finalFolder: null })
  torrent.eventLog.add('moved', folder)
  return kept
}

/** Gives a complete download its final names and directory. After a failure, it seeds where it is. */
export async function leaveIncompleteDirectory(
  torrent: TorrentModel,
  controls: FileOperationControls,
): Promise<void> {
  const { eventLog, files } = torrent
  try {
    const onConflict = (message: string): void => eventLog.add('conflict', message)
    await torrent.updateRecord({ filesWithSuffix: await files!.removeSuffixes(controls, onConflict) })
    const { finalFolder } = torrent.record
    if (finalFolder !== null) await moveTorrent(torrent, finalFolder, controls, true)
  } catch (error) {
    if (controls.signal!.aborted || !hasTemporaryPaths(torrent.record)) return
    const failure = failureOf(error as Error)
    const advice = failure.isStateFault || failure.neededBytes ? '' : '. To retry, resume or move the torrent'
    const message = `cannot leave the incomplete directory: ${(error as Error).message}${advice}`
    torrent.fail({ ...failure, problem: { ...failure.problem, message } }, 'final move failed')
  }
}
