// Tests the form of shard commands in the log.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeJsonEntry } from '../entries/entry.ts'
import { toWords } from '../records/record.ts'
import { decodeShardEntry, shardEntry } from './commands.ts'

test('chunks have the names in the log that shards of 0.9.0 expect', () => {
  const logged = (['swarms', 'sessions', 'runs', 'lost runs'] as const).map((kind) => {
    const command = { action: 'import hybrids', id: 1, kind } as const
    const words = toWords(shardEntry(command))
    assert.deepEqual(decodeShardEntry(words)[0], command)
    return (decodeJsonEntry(words) as { kind: string }).kind
  })
  assert.deepEqual(logged, ['swarms', 'accounts', 'sessions', 'lost sessions'])
})
