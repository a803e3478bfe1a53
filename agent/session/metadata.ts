// Gives a torrent from a magnet link its metadata, which peers, a URL or a second `add` can supply.

import { TaskQueues } from '@skep/runtime/concurrency.ts'
import { initialFilePriorities, type TorrentSource } from './sources.ts'
import { mergeTorrentFileUrls, type TorrentRecord } from './state/record.ts'
import type { KnownMetadata } from './torrent-files.ts'
import type { TorrentHandle } from './torrent-handle.ts'

const metadataQueues = new TaskQueues<TorrentHandle>()

/**
 * Stores the metadata and its .torrent file, or resolves with false if another source has supplied them
 * first. It then calls `accepted` for further changes to the record. Rejects if saving fails.
 */
export function setMetadata(
  torrent: TorrentHandle,
  contents: KnownMetadata,
  bytes: Uint8Array,
  accepted?: () => Partial<TorrentRecord>,
): Promise<boolean> {
  const { context, executor } = torrent
  const isNeeded = (): boolean => torrent.fileManager === null && !executor.isEnding
  return metadataQueues.run(torrent, async () => {
    if (isNeeded()) await context.recordStore.saveTorrentFile(torrent.record.infoHash, bytes)
    if (!isNeeded()) return false
    const { paused, untilMetadata, isRenamed } = torrent.record
    torrent.fileManager = new torrent.shared.Files(torrent, contents, context)
    context.log.info({ torrent: contents.name }, 'metadata received')
    torrent.eventLog.add('metadata')
    const saved = torrent.updateRecord({
      ...(!isRenamed && { name: contents.name }),
      paused: paused || untilMetadata,
      files: initialFilePriorities(torrent.record, contents, torrent.shared.settingsStore.settings),
      infoHashV2: contents.infoHashV2?.toHex() ?? null,
      ...accepted?.(),
    })
    torrent.swarm.discovery?.onMetadata?.()
    torrent.shared.onMetadata(torrent)
    executor.retry()
    await saved
    return true
  })
}

/** Like `setMetadata`, but it also takes the trackers and web seeds of the .torrent file. */
export function applyTorrentFile(
  torrent: TorrentHandle,
  found: Pick<TorrentSource, 'file' | 'tiers' | 'webSeeds'>,
  replaceTrackers: boolean,
  changed?: Partial<TorrentRecord>,
): Promise<boolean> {
  const { contents, bytes } = found.file!
  return setMetadata(torrent, contents, bytes, () => {
    // A private torrent drops the peers that were found so far (BEP 27).
    if (contents.private) torrent.swarm.stopMetadataDownload()
    return { ...mergeTorrentFileUrls(torrent.record, found, replaceTrackers), ...changed }
  })
}
