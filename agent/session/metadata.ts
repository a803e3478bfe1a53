// Gives a torrent from a magnet link its metadata, which peers, a URL or a second `add` can supply.

import { TaskQueues } from '@skep/runtime/concurrency.ts'
import type { Settings } from '@skep/wire/agent/settings.ts'
import { initialFilePriorities } from './sources.ts'
import type { KnownMetadata, TorrentFiles } from './torrent-files.ts'
import type { RecordChange, TorrentModel } from './torrent-model.ts'

export type MetadataHost = {
  readonly shared: {
    readonly Files: typeof TorrentFiles
    readonly settingsStore: { readonly settings: Settings }
  }
  /** Called once the metadata is known, before the torrent starts. */
  onMetadata(): void
}

const metadataQueues = new TaskQueues<TorrentModel>()

/**
 * Stores the metadata and its .torrent file, or resolves with false if another source has supplied them
 * first. It then calls `accepted` for further changes to the record. Rejects if saving fails.
 */
export function setMetadata(
  torrent: TorrentModel,
  host: MetadataHost,
  contents: KnownMetadata,
  bytes: Uint8Array,
  accepted?: () => RecordChange,
): Promise<boolean> {
  const { context } = torrent
  const isNeeded = (): boolean => torrent.files === null && !torrent.lifecycle.isEnding
  return metadataQueues.run(torrent, async () => {
    if (isNeeded()) await context.recordStore.saveTorrentFile(torrent.record.infoHash, bytes)
    if (!isNeeded()) return false
    const { paused, untilMetadata, isRenamed } = torrent.record
    torrent.attachFiles(host.shared.Files, contents)
    context.log.info({ torrent: contents.name }, 'metadata received')
    torrent.eventLog.add('metadata')
    const saved = torrent.updateRecord({
      ...(!isRenamed && { name: contents.name }),
      paused: paused || untilMetadata,
      files: initialFilePriorities(torrent.record, contents, host.shared.settingsStore.settings),
      infoHashV2: contents.infoHashV2?.toHex() ?? null,
      ...accepted?.(),
    })
    host.onMetadata()
    torrent.send({ kind: 'retry' })
    await saved
    return true
  })
}
