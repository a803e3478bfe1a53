// Shows how far a command has come in a backup.

import { showProgress } from '@skep/runtime/terminal/streams.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import type { BackupChunk, BackupHeader } from '../../swarm/backup/records.ts'

/** Yields the chunks or the pieces of a backup. `activity` is a word such as "saving". */
export async function* withProgress<Part extends BackupChunk | Uint8Array>(
  activity: string,
  header: BackupHeader,
  parts: AsyncIterable<Part>,
): AsyncGenerator<Part> {
  let bytes = 0
  for await (const part of parts) {
    bytes += part instanceof Uint8Array ? part.byteLength : part.words.byteLength
    showProgress(`${activity}: ${formatSize(bytes)} of a backup with ${formatCount(header.peers, 'peer')}`)
    yield part
  }
}
