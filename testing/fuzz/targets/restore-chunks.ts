// Fuzz target for restore chunks. A mutated chunk must either be rejected by the reader, or be restored into
// a table whose own chunks are valid.

import type { Random } from '@skep/testing/sim/random.ts'
import {
  BatchWriter,
  batchEntry,
  replaceSwarmsEntry,
  restoreChunkEntry,
} from '@skep/tracker/swarm/entries/entry.ts'
import { bootstrappedTable } from '@skep/tracker/swarm/fixtures/bootstrap.ts'
import { RestoreChunkValidator, restoreChunksOf } from '@skep/tracker/swarm/snapshot/restore-chunks.ts'
import { IPV6_FLAG, KIND_PUT_PEER, SEEDER_FLAG } from '@skep/tracker/swarm/table/change.ts'
import { tableLimitsForMemory } from '@skep/tracker/swarm/table/layout.ts'
import { encodePublicationRecord } from '@skep/tracker/swarm/table/publications.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const RESTORE_ID = [1, 2] as const
const MAX_CHUNK_BYTES = 8000

const TABLE_LIMITS = tableLimitsForMemory(1 << 20, false)

/** Returns a valid chunk with a few torrents, IPv4 and IPv6 peers, and one publication. */
function validChunk(): Int32Array {
  const { store, apply } = bootstrappedTable(TABLE_LIMITS)
  const words = new Int32Array(24 * 40)
  for (let i = 0; i < 40; i++) {
    words[i * 24] =
      KIND_PUT_PEER | (i % 3 === 0 ? SEEDER_FLAG : 0) | (i % 4 === 0 ? IPV6_FLAG : 0) | ((i + 1) << 16)
    words[i * 24 + 1] = 0x01010101 + i
    words.fill(i % 5, i * 24 + 5, i * 24 + 10)
    words[i * 24 + 10] = i % 7
  }
  const publication = {
    name: 'a name',
    sizeBytes: 5n,
    pieceLengthBytes: 0,
    filesCount: 1,
    private: false,
    hadWriteToken: true,
  }
  const writer = new BatchWriter(1 << 16)
  writer.beginBatch(1, 1, 1)
  writer.addChanges(0, { words, at: (n) => n * 24 }, 0, 40)
  writer.addPublications(0, [encodePublicationRecord(new Uint8Array(20), publication)], 0)
  apply.apply(batchEntry(0, [writer.bytes()]))
  return [...restoreChunksOf(store)][0]!
}

export function restoreChunkTarget(): FuzzTarget {
  const good = validChunk()
  const { store, apply } = bootstrappedTable(TABLE_LIMITS)
  const mutate = (random: Random): Int32Array => {
    if (random.below(4) === 0) {
      const bytes = Uint8Array.from(mutateBytes(random, new Uint8Array(good.buffer), MAX_CHUNK_BYTES))
      return new Int32Array(bytes.buffer, 0, bytes.length >>> 2)
    }
    const words = good.slice()
    for (let n = 1 + random.below(3); n > 0; n--)
      words[random.below(words.length)] = random.pick([
        0,
        1,
        2,
        -1,
        2 ** 31 - 1,
        random.nextUint32(),
        random.below(100),
      ])
    return words
  }
  return defineTarget('restore chunks', (random, keep) => {
    const chunk = mutate(random)
    keep(new Uint8Array(chunk.buffer, 0, chunk.length * 4))
    if (new RestoreChunkValidator().validate(chunk) !== null) return
    apply.apply(restoreChunkEntry(RESTORE_ID, 0, chunk), 1)
    apply.apply(replaceSwarmsEntry(RESTORE_ID, 1, false), 2)
    const reader = new RestoreChunkValidator()
    for (const own of restoreChunksOf(store)) {
      const error = reader.validate(own)
      if (error !== null) throw new Error(`the table exports a chunk that it rejects on import: ${error}`)
    }
  })
}
