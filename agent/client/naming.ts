// Torrents as people name them on a command line: an info-hash in any form, its first digits, a magnet link,
// the exact name, or `all`. Refuses: to guess between two.

import { UsageError } from '@skep/cli/command.ts'
import { FAILURE } from '@skep/cli/exit-codes.ts'
import { harmless } from '@skep/cli/screen.ts'
import type { FileRow, TorrentRow } from '@skep/wire/control.ts'
import { readInfoHash } from '@skep/wire/info-hash.ts'
import { AgentError } from './link.ts'

/** Digits of an info-hash that are taken for one. */
const FEWEST_DIGITS = 4

type Named = Pick<TorrentRow, 'infoHash' | 'name'>

/** In the order of `words`, each once. Throws AgentError where one is not there, or means several. */
export function namedTorrents<T extends Named>(
  words: readonly string[],
  torrents: readonly T[],
): readonly T[] {
  const found = words.flatMap((word) => (word === 'all' ? torrents : [namedTorrent(word, torrents)]))
  return [...new Set(found)]
}

export function namedTorrent<T extends Named>(word: string, torrents: readonly T[]): T {
  const digits = readInfoHash(word) ?? (/^[0-9a-f]+$/i.test(word) ? word.toLowerCase() : null)
  const byHash =
    digits === null || digits.length < FEWEST_DIGITS
      ? []
      : torrents.filter(({ infoHash }) => infoHash.startsWith(digits))
  const found = byHash.length > 0 ? byHash : torrents.filter(({ name }) => name === word)
  if (found.length === 1) return found[0]!
  const what = harmless(word.length > 60 ? `${word.slice(0, 60)}…` : word)
  throw new AgentError(
    found.length === 0
      ? `no torrent matches ${what}; see skep agent list`
      : `${what} is ambiguous: it matches ${found.length} torrents: ${found
          .slice(0, 5)
          .map(({ infoHash }) => infoHash)
          .join(', ')}`,
    FAILURE,
  )
}

/**
 * Files of a torrent: one by its number as `skep agent show` prints it, by its path or the end of that, all
 * of a folder, or `all`.
 */
export function namedFiles(word: string, files: readonly FileRow[]): readonly FileRow[] {
  if (files.length === 0)
    throw new AgentError('the file list is not available until the metadata is downloaded', FAILURE)
  if (word === 'all') return files
  const found = files.filter(({ file, path }) => path === word || String(file) === word)
  const exact = found.find(({ path }) => path === word) ?? found[0]
  if (exact !== undefined) return [exact]
  const inside = files.filter(({ path }) => path.startsWith(`${word.replace(/\/$/, '')}/`))
  if (inside.length > 0) return inside
  const ending = files.filter(({ path }) => path.endsWith(`/${word}`))
  if (ending.length === 1) return ending
  const what = harmless(word)
  if (ending.length === 0) throw new UsageError(`no file matches ${what}; see skep agent show`)
  const some = ending.slice(0, 5).map(({ path }) => harmless(path))
  throw new UsageError(`${what} is ambiguous: it matches ${ending.length} files: ${some.join(', ')}`)
}
