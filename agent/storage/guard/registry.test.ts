// Torrents with the same data that download into one file.

import assert from 'node:assert/strict'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '../../../lib/wire/bittorrent/contents.ts'
import { SharedDiskResources } from '../io/disk.ts'
import {
  BLOCK_BYTES,
  createTempDir,
  deliverBlockToStore,
  makeTorrentMetadata,
  recordStoreEvents,
} from '../sim/torrent.ts'
import { openStore } from '../store.ts'
import { OwnershipLedger } from './ledger.ts'

const PIECE_BYTES = 2 * BLOCK_BYTES

/** Opens a store for each torrent in one directory. */
async function openStoresInOneDirectory(t: TestContext, torrents: readonly Contents[]) {
  const [disk, top] = [new SharedDiskResources(), createTempDir()]
  const root = join(top, 'downloads')
  mkdirSync(root)
  const opened = []
  for (const [i, contents] of torrents.entries()) {
    const [ledger, events] = [new OwnershipLedger(contents, null), recordStoreEvents()]
    disk.registry.ledgers.add(ledger)
    const store = await openStore(contents, root, disk, events, {
      ledger,
      resumeDataPath: join(top, `state-${i}`),
    })
    t.after(() => store.close())
    opened.push({ store, events, ledger })
  }
  t.after(() => disk.close())
  return { disk, opened }
}

test('unverified blocks of one torrent do not overwrite a piece that another verified in a shared file', async (t) => {
  const bytes = new Random(1).bytes(PIECE_BYTES)
  const contents = makeTorrentMetadata([PIECE_BYTES], PIECE_BYTES, bytes)
  const { disk, opened } = await openStoresInOneDirectory(t, [contents, contents])
  const [first, second] = [opened[0]!, opened[1]!]
  for (const begin of [0, BLOCK_BYTES])
    await deliverBlockToStore(disk, first.store, 0, begin, bytes.subarray(begin, begin + BLOCK_BYTES))
  first.store.verifyPiece(0)
  await first.events.waitForEvent('onCompleteFilesChecked')
  await deliverBlockToStore(disk, second.store, 0, 0, Buffer.alloc(BLOCK_BYTES, 1))
  await second.store.saveResumeData()
  assert.equal(second.ledger.pathOf(0), first.ledger.pathOf(0))
  assert.ok(readFileSync(first.ledger.pathOf(0)).equals(bytes))
})

test('torrents with equal v2 roots but different SHA-1 hashes do not share a path', async (t) => {
  const piecesRoot = new Uint8Array(32)
  const torrents = [1, 2].map((seed) => {
    const contents = makeTorrentMetadata([PIECE_BYTES], PIECE_BYTES, new Random(seed).bytes(PIECE_BYTES))
    return { ...contents, files: contents.files.map((file) => ({ ...file, piecesRoot })) }
  })
  const { opened } = await openStoresInOneDirectory(t, torrents)
  assert.notEqual(opened[0]!.ledger.pathOf(0), opened[1]!.ledger.pathOf(0))
})
