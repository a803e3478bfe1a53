// Tests that the state machine stops at a state that only a bug can cause.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BatchWriter, batchEntry } from '../entries/entry.ts'
import * as layout from '../table/layout.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'
import { EntryApplier } from './apply.ts'

function createApplier(): EntryApplier {
  const limits = layout.tableLimitsForMemory(16 * 1024 * 1024, false)
  return new EntryApplier(new Store(allocateTableBuffers(limits, true)), {
    onChangesApplied() {},
    onBatch() {},
  })
}

const INFO_HASH = Int32Array.of(1, 2, 3, 4, 5)

for (const [rule, violate] of Object.entries<(applier: EntryApplier) => void>({
  'every kind of entry is known': (applier) =>
    applier.apply(new Uint8Array(Int32Array.of(99, 0, 0, 0).buffer)),
  'the batches fill their entry'(applier) {
    const writer = new BatchWriter(1024)
    writer.beginBatch(1, 1, 1)
    applier.apply(Buffer.concat([batchEntry(0, [writer.bytes()]), new Uint8Array(4)]))
  },
  'a new torrent gets a free record'({ tableWriter }) {
    tableWriter.createTorrent(INFO_HASH, 0)
    tableWriter.store.control.firstFreeTorrent = 1
    tableWriter.createTorrent(INFO_HASH.toReversed(), 0)
  },
  'a torrent is dropped once'({ tableWriter }) {
    const k = tableWriter.createTorrent(INFO_HASH, 0)
    tableWriter.dropTorrent(k)
    tableWriter.dropTorrent(k)
  },
  'a removed peer was in its set': ({ tableWriter }) =>
    tableWriter.removePeer(tableWriter.createTorrent(INFO_HASH, 0), false, false, 0),
}))
  test(`throws unless ${rule}`, () => {
    assert.throws(() => violate(createApplier()), new RegExp(`invariant violated: ${rule}`))
  })
