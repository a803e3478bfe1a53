// Tries a restore on a copy of a table, to find out whether a backup fits before anything is replaced.

import { formatCount } from '@skep/wire/format.ts'
import { TableWriter } from '../peers/table.ts'
import type { Store } from '../table/store.ts'
import { replaceSwarms } from './replace.ts'
import { restoreChunksOf } from './restore-chunks.ts'

const PARTS = ['torrent', 'peer', 'publication'] as const

/**
 * Restores the torrents at `torrentOffsets` of `backup` into `copy`. Returns what did not fit, such as
 * "3 torrents", or null if everything did.
 */
export function findRestoreShortfall(copy: Store, backup: Store, torrentOffsets: number[]): string | null {
  const readRefusals = () => PARTS.map((part) => copy.readCounter(`${part}s_refused_full`))
  const before = readRefusals()
  replaceSwarms(new TableWriter(copy), () => restoreChunksOf(backup, torrentOffsets))
  const lost = readRefusals().flatMap((count, i) =>
    count === before[i] ? [] : formatCount(count - before[i]!, PARTS[i]!),
  )
  return lost.join(' and ') || null
}
