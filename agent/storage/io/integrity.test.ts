// Tests that readers other than peers get no byte of a piece that fails its hash.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { createTempDir, deliverBlockToStore, makeTorrentMetadata, recordStoreEvents } from '../sim/torrent.ts'
import { openStore } from '../store.ts'
import { SharedDiskResources } from './disk.ts'
import { TorrentFileSet } from './file-set.ts'

const PIECE_BYTES = 16_384
const DATA = randomBytes(4 * PIECE_BYTES)

async function download(t) {
  const contents = makeTorrentMetadata([20_000, DATA.length - 20_000], PIECE_BYTES, DATA)
  const [disk, events] = [new SharedDiskResources(), recordStoreEvents()]
  const store = await openStore(contents, createTempDir(), disk, events)
  t.after(() => store.close().then(() => disk.close()))
  for (let piece = 0; piece < 4; piece++) {
    await deliverBlockToStore(
      disk,
      store,
      piece,
      0,
      DATA.subarray(piece * PIECE_BYTES).subarray(0, PIECE_BYTES),
    )
    store.verifyPiece(piece)
    await events.waitForEvent('onPieceHashChecked')
  }
  const read = async (at: number) => {
    const into = Buffer.alloc(DATA.length - at)
    return into.subarray(0, await store.readStoredBytes(into, at))
  }
  // Any write would change the file's ctime, so the expected hash changes instead of the data.
  const toggleDamage = (piece: number) => (contents.pieceHashes[20 * piece] ^= 1)
  return { store, events, read, toggleDamage }
}

test('a read ends before a damaged piece, which is neither sent nor overwritten', async (t) => {
  const { store, events, read, toggleDamage } = await download(t)
  toggleDamage(2)
  assert.ok((await read(PIECE_BYTES + 100)).equals(DATA.subarray(PIECE_BYTES + 100, 2 * PIECE_BYTES)))
  await assert.rejects(read(2 * PIECE_BYTES + 5), /piece 2, .* is damaged on the disk/)
  assert.match((await events.waitForEvent('onPieceDamaged'))[1], /piece 2, .* is damaged on the disk/)
  assert.ok((await read(3 * PIECE_BYTES)).equals(DATA.subarray(3 * PIECE_BYTES)))
  assert.equal(store.missingPieceCount, 0)
  toggleDamage(2)
  assert.ok((await read(0)).equals(DATA))
})

test('readers share one check for ten minutes', async (t) => {
  const { read, toggleDamage } = await download(t)
  const { mock } = t.mock.method(TorrentFileSet.prototype, 'hash')
  await Promise.all([0, 0, 0].map(read))
  await read(PIECE_BYTES)
  assert.equal(mock.callCount(), 1)
  toggleDamage(0)
  const later = performance.now() + 600_001
  t.mock.method(performance, 'now', () => later)
  await assert.rejects(read(0), /piece 0, .* is damaged/)
})

test('a piece that cannot be hashed for a while is neither sent nor reported as damaged', async (t) => {
  const { store, read } = await download(t)
  const { mock } = t.mock.method(TorrentFileSet.prototype, 'hash', () => Promise.reject(new Error('EMFILE')))
  assert.deepEqual([(await read(0)).length, store.missingPieceCount], [0, 0])
  mock.restore()
  assert.ok((await read(0)).equals(DATA))
})
