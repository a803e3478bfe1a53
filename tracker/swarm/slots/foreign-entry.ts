// Checks a log entry that another shard asks this one to commit. An entry that cannot be applied would stop
// every replica of this shard, also after a restart.

import { decodeJson } from '@skep/wire/json.ts'
import { entryKind, jsonBytesOf, SHARD_ENTRY_KIND } from '../entries/entry.ts'
import { JSON_ENTRY } from '../records/entry.ts'
import { toWords } from '../records/record.ts'
import { fitsIntoChunk, torrentRecordsOf } from '../snapshot/restore-chunks.ts'
import { decodeShardEntry, foreignCommandSchema } from './commands.ts'

/** Throws unless `entry` is a shard entry with a command that another shard may send. */
export function assertForeignEntry(entry: Uint8Array): void {
  const words = toWords(entry)
  if (entryKind(entry) !== SHARD_ENTRY_KIND || entry.length % 4 !== 0)
    throw malformed('it has no shard entry')
  const json = jsonBytesOf(words)
  if (json.length < JSON_ENTRY.over(words).jsonBytes) throw malformed('the entry is truncated')
  const command = decodeJson(foreignCommandSchema, json)
  if (!('kind' in command) || command.kind !== 'swarms') return
  const [, chunk] = decodeShardEntry(words)
  if (!torrentRecordsOf(chunk).every(fitsIntoChunk)) throw malformed('a torrent record has the wrong size')
}

function malformed(problem: string): Error {
  return new Error(`malformed message: ${problem}`)
}
