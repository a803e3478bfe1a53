// Measures the disk space that a download still needs.

import { hasBit } from '../../torrent/state/bitfield.ts'
import { allocatedBytesOf } from '../fs/free-space.ts'
import type { OwnershipLedger } from '../guard/ledger.ts'
import type { TorrentFileSet } from './file-set.ts'

/** Smaller files count as unallocated, which saves a system call for each. */
const MIN_MEASURED_FILE_BYTES = 1024 * 1024

/**
 * Returns the bytes of the wanted files that are neither in a piece of `have` nor allocated. A preallocated
 * file, and one that is repaired in place, needs no further space.
 */
export async function measureNeededBytes(
  { layout, skippedFiles }: Pick<TorrentFileSet, 'layout' | 'skippedFiles'>,
  ledger: OwnershipLedger,
  have: Uint8Array,
): Promise<number> {
  const { files, pieceLengthBytes } = layout.contents
  let neededBytes = 0
  for (const [file, { lengthBytes }] of files.entries()) {
    if (skippedFiles.has(file)) continue
    let missingBytes = 0
    for (const piece of layout.piecesOfFile(file))
      if (!hasBit(have, piece))
        missingBytes += layout.partInFile(file, piece * pieceLengthBytes, pieceLengthBytes).lengthBytes
    if (missingBytes > 0 && lengthBytes >= MIN_MEASURED_FILE_BYTES && ledger.files[file]!.role !== 'none') {
      const allocatedBytes = await allocatedBytesOf(ledger.pathOf(file)).catch(() => 0)
      missingBytes = Math.min(missingBytes, Math.max(0, lengthBytes - allocatedBytes))
    }
    neededBytes += missingBytes
  }
  return neededBytes
}
