// Tests writing blocks and reading pieces back, with multiple files, large pieces, little memory and corrupt
// data.

import assert from 'node:assert/strict'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { OwnershipLedger } from './guard/ledger.ts'
import { SharedDiskResources } from './io/disk.ts'
import { openTestDatabase } from './sim/state.ts'
import {
  BLOCK_BYTES,
  createTempDir,
  deliverBlockToStore,
  KIB,
  makeTorrentMetadata,
  readBlock,
  readConcatenatedFiles,
  recordStoreEvents,
} from './sim/torrent.ts'
import { openStore } from './store.ts'

for (const [name, lengths, pieceLength, memory] of [
  ['files of all sizes', [100_000, 1, 300_000, '~33333', 50_000, 64 * KIB], 64 * KIB, 2048 * KIB],
  ['a piece length that is not a multiple of the block size', [500_000, 123_457], 50_001, 2048 * KIB],
  ['pieces larger than the memory', [9_000_000, 7_000_000], 8192 * KIB, 1024 * KIB],
] as const)
  test(`${name}: writes blocks received in any order and reads them back`, async () => {
    const random = new Random(1)
    const folder = createTempDir()
    const bytes = random.bytes(lengths.reduce<number>((sum, l) => sum + Number(`${l}`.replace('~', '')), 0))
    const contents = makeTorrentMetadata(lengths, pieceLength, bytes)
    const disk = new SharedDiskResources({ bufferMemoryBytes: memory, maxOpenFiles: 2 })
    const events = recordStoreEvents()
    const store = await openStore(contents, folder, disk, events)
    for (let piece = 0; piece < contents.piecesCount; piece++) {
      const pieceData = bytes.subarray(piece * pieceLength, (piece + 1) * pieceLength)
      const begins = Array.from(
        { length: Math.ceil(pieceData.length / BLOCK_BYTES) },
        (_, i) => i * BLOCK_BYTES,
      )
      for (const begin of random.shuffle(begins))
        await deliverBlockToStore(disk, store, piece, begin, pieceData.subarray(begin, begin + BLOCK_BYTES))
      store.verifyPiece(piece)
      assert.deepEqual(await events.waitForEvent('onPieceHashChecked'), [piece, true, null])
    }
    assert.ok(readConcatenatedFiles(folder, contents).equals(bytes))
    for (let i = 0; i < 50; i++) {
      const piece = random.below(contents.piecesCount)
      const pieceData = bytes.subarray(piece * pieceLength, (piece + 1) * pieceLength)
      const begin = random.below(pieceData.length)
      const length = Math.min(BLOCK_BYTES, pieceData.length - begin)
      const actual = await readBlock(disk, store, events, piece, begin, length)
      assert.ok(actual.equals(pieceData.subarray(begin, begin + length)), `piece ${piece} from ${begin}`)
    }
    await store.close()
    await disk.close()
  })

test('verifies a piece without its padding, also if its blocks were received before a restart', async () => {
  const pieceLength = 8192 * KIB
  const bytes = new Random(1).bytes(pieceLength + 1)
  const data = bytes.subarray(0, BLOCK_BYTES + 5)
  const contents = makeTorrentMetadata([data.length, `~${pieceLength - data.length}`, 1], pieceLength, bytes)
  const folder = createTempDir()
  const options = {
    saved: { database: await openTestDatabase(join(createTempDir(), 'state')), infoHash: 'test' },
    ledger: new OwnershipLedger(contents),
  }
  const disk = new SharedDiskResources({ bufferMemoryBytes: 1024 * KIB })
  const events = recordStoreEvents()
  const first = await openStore(contents, folder, disk, events, options)
  await deliverBlockToStore(disk, first, 0, BLOCK_BYTES, data.subarray(BLOCK_BYTES))
  await first.close()
  const store = await openStore(contents, folder, disk, events, options)
  await deliverBlockToStore(disk, store, 0, 0, data.subarray(0, BLOCK_BYTES))
  store.verifyPiece(0)
  assert.deepEqual(await events.waitForEvent('onPieceHashChecked'), [0, true, null])
  const lastBlock = await readBlock(disk, store, events, 0, BLOCK_BYTES, BLOCK_BYTES)
  assert.ok(lastBlock.equals(bytes.subarray(BLOCK_BYTES, 2 * BLOCK_BYTES)))
  await store.close()
  await disk.close()
})

test('does not write a corrupt piece, and its block hashes identify the bad block', async () => {
  const folder = createTempDir()
  const bytes = new Random(2).bytes(64 * KIB)
  const contents = makeTorrentMetadata([64 * KIB], 64 * KIB, bytes)
  const disk = new SharedDiskResources()
  const events = recordStoreEvents()
  const store = await openStore(contents, folder, disk, events)
  const tries = [Uint8Array.from(bytes), bytes]
  tries[0]![BLOCK_BYTES + 5]! ^= 1
  const hashes: Uint8Array[] = []
  for (const [i, pieceData] of tries.entries()) {
    for (let begin = 0; begin < pieceData.length; begin += BLOCK_BYTES)
      await deliverBlockToStore(disk, store, 0, begin, pieceData.subarray(begin, begin + BLOCK_BYTES))
    if (i === 1) assert.throws(() => statSync(join(folder, 'torrent/in/0')), /ENOENT/)
    store.verifyPiece(0, true)
    const [piece, ok, failedHashes] = await events.waitForEvent('onPieceHashChecked')
    assert.deepEqual([piece, ok], [0, i === 1])
    hashes.push(failedHashes!)
  }
  const differ = [0, 1, 2, 3].filter(
    (b) =>
      Buffer.compare(hashes[0]!.subarray(b * 20, b * 20 + 20), hashes[1]!.subarray(b * 20, b * 20 + 20)) !==
      0,
  )
  assert.deepEqual(differ, [1])
  await store.close()
  await disk.close()
})

for (const [name, length, memory] of [
  ['a piece', 256 * KIB, 2048 * KIB],
  ['a piece larger than the memory', 8192 * KIB, 1024 * KIB],
] as const)
  test(`${name}: blocks downloaded again after a ban replace the original blocks`, async () => {
    const bytes = new Random(3).bytes(length)
    const contents = makeTorrentMetadata([length], length, bytes)
    const disk = new SharedDiskResources({ bufferMemoryBytes: memory })
    const events = recordStoreEvents()
    const folder = createTempDir()
    const store = await openStore(contents, folder, disk, events)
    for (let begin = 0; begin < length; begin += BLOCK_BYTES)
      await deliverBlockToStore(
        disk,
        store,
        0,
        begin,
        begin % (5 * BLOCK_BYTES) === 0
          ? new Uint8Array(BLOCK_BYTES)
          : bytes.subarray(begin, begin + BLOCK_BYTES),
      )
    for (let begin = 0; begin < length; begin += 5 * BLOCK_BYTES)
      await deliverBlockToStore(disk, store, 0, begin, bytes.subarray(begin, begin + BLOCK_BYTES))
    store.verifyPiece(0)
    assert.deepEqual(await events.waitForEvent('onPieceHashChecked'), [0, true, null])
    assert.ok(readConcatenatedFiles(folder, contents).equals(bytes))
    await store.close()
    await disk.close()
  })

test('pieces that consist only of padding are complete from the start, also after a restart', async () => {
  const disk = new SharedDiskResources()
  for (const [lengths, have] of [
    [[100, `~${3 * BLOCK_BYTES - 100}`, 100, `~${2 * BLOCK_BYTES - 100}`], 0b0110_1000],
    [[0, `~${2 * BLOCK_BYTES}`], 0b1100_0000],
  ] as const) {
    const folder = createTempDir()
    const contents = makeTorrentMetadata(lengths, BLOCK_BYTES, new Random(4).bytes(5 * BLOCK_BYTES))
    const database = await openTestDatabase(join(folder, 'state'))
    for (let run = 0; run < 2; run++) {
      const store = await openStore(contents, folder, disk, recordStoreEvents(), {
        saved: { database, infoHash: 'test' },
      })
      assert.deepEqual([...store.have], [have])
      await store.close()
    }
    await database.close()
  }
  await disk.close()
})
