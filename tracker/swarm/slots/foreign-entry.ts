// Checks a log entry that another shard asks this one to commit. An entry that cannot be applied would stop
// every replica of this shard, also after a restart.

import { decodeJson } from '@skep/wire/json.ts'
import { entryKind, LOG_ENTRY_HEADER_WORDS, SHARD_ENTRY_KIND } from '../entries/entry.ts'
import { RECORD_HEADER_WORDS, torrentRecordWordCount } from '../snapshot/restore-chunks.ts'
import { decodeShardEntry, foreignCommandSchema, toWords } from './commands.ts'

/** Throws unless `entry` is a shard entry with a command that another shard may send. */
export function assertForeignEntry(entry: Uint8Array): void {
  const words = toWords(entry)
  if (entryKind(entry) !== SHARD_ENTRY_KIND || entry.length % 4 !== 0)
    throw malformed('it has no shard entry')
  const json = entry.subarray(LOG_ENTRY_HEADER_WORDS * 4)
  if (words[3]! >>> 0 > json.length) throw malformed('the entry is truncated')
  const command = decodeJson(foreignCommandSchema, json.subarray(0, words[3]))
  if (!('kind' in command) || command.kind !== 'swarms') return
  const [, chunk] = decodeShardEntry(words)
  for (let at = 0, size = 0; at < chunk.length; at += size) {
    size = torrentRecordWordCount(chunk, at)
    if (!(size >= RECORD_HEADER_WORDS && at + size <= chunk.length))
      throw malformed('a torrent record has the wrong size')
  }
}

function malformed(problem: string): Error {
  return new Error(`malformed message: ${problem}`)
}
