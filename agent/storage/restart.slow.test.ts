// Tests a torrent's storage across restarts: when resume data is trusted, what is rehashed, and which
// conditions are errors.

import assert from 'node:assert/strict'
import { linkSync, readFileSync, renameSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  closeTestStore,
  downloadAllPiecesAndClose,
  downloadPieces,
  integerRange,
  newStoragePaths,
  openTestStore,
  PIECE_BYTES,
  PIECE_COUNT,
  TEST_INFO_HASH,
  TEST_TORRENT_METADATA,
  TORRENT_DATA,
  verifiedPieces,
} from './sim/restarts.ts'
import { writeState } from './sim/state.ts'
import { BLOCK_BYTES, deliverBlockToStore, readConcatenatedFiles } from './sim/torrent.ts'

test('after a clean shutdown, rehashes nothing and keeps the blocks of partial pieces', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths)
  await downloadPieces(first, integerRange(0, 12))
  await deliverBlockToStore(
    first.disk,
    first.store,
    13,
    BLOCK_BYTES,
    TORRENT_DATA.subarray(13 * PIECE_BYTES + BLOCK_BYTES, 13 * PIECE_BYTES + 2 * BLOCK_BYTES),
  )
  await closeTestStore(first)
  const second = await openTestStore(paths)
  assert.equal(second.piecesHashedOnOpen, 0)
  assert.deepEqual(verifiedPieces(second), integerRange(0, 12))
  assert.deepEqual([...second.store.partial], [[13, Uint8Array.of(0b0100_0000)]])
  for (const begin of [0, 2 * BLOCK_BYTES, 3 * BLOCK_BYTES])
    await deliverBlockToStore(
      second.disk,
      second.store,
      13,
      begin,
      TORRENT_DATA.subarray(13 * PIECE_BYTES + begin, 13 * PIECE_BYTES + begin + BLOCK_BYTES),
    )
  second.store.verifyPiece(13)
  assert.deepEqual(await second.events.waitForEvent('onPieceHashChecked'), [13, true, null])
  await closeTestStore(second)
})

test('the resume data save timer does not trigger another save once the store is closing', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const opened = await openTestStore(newStoragePaths())
  await downloadPieces(opened, [0])
  const saves = t.mock.fn(async () => t.mock.timers.tick(60_000))
  Object.assign(opened.store, { resumeWriter: saves })
  await closeTestStore(opened)
  // Save once more: saves are queued, so this also waits for any save that the timer has started.
  await opened.store.saveResumeData()
  assert.equal(saves.mock.callCount(), 2)
})

for (const keepsMtime of [true, false])
  test(`detects an overwritten file with its mtime ${keepsMtime ? 'restored' : 'changed'} and rehashes only that file`, async () => {
    const paths = newStoragePaths()
    await downloadAllPiecesAndClose(paths)
    const path = join(paths.downloadDir, 'torrent/in/0')
    const { atime, mtime } = statSync(path)
    const file = await open(path, 'r+')
    await file.write(Buffer.alloc(PIECE_BYTES, 1), 0, PIECE_BYTES, 4 * PIECE_BYTES + 5)
    await file.close()
    if (keepsMtime) utimesSync(path, atime, mtime)
    await assert.rejects(openTestStore(paths), /files differ.*in\/0\./)
    const reopened = await openTestStore(paths, { onConflict: 'keep-both' })
    assert.equal(reopened.piecesHashedOnOpen, 10)
    assert.deepEqual(verifiedPieces(reopened), [...integerRange(0, 4), ...integerRange(6, PIECE_COUNT)])
    const edited = readFileSync(path)
    await downloadPieces(reopened, [4, 5])
    assert.ok(readFileSync(path).equals(edited))
    assert.ok(readFileSync(`${path} (2)`).equals(TORRENT_DATA.subarray(0, 10 * PIECE_BYTES)))
    await closeTestStore(reopened)
  })

test('a file that changes between its hashing and the first start of a published torrent is detected', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const hashingStartedAtMs = Date.now()
  writeFileSync(join(paths.downloadDir, 'torrent/in/0'), 'edit', { flag: 'r+' })
  const published = { ...paths, statePath: `${paths.statePath}-published` }
  await assert.rejects(
    openTestStore(published, { published: true, hashingStartedAtMs }),
    /files have changed since it was published/,
  )
})

test('a new hard link does not cause a recheck', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  for (const name of ['first', 'second']) {
    linkSync(join(paths.downloadDir, 'torrent/in/0'), join(paths.downloadDir, name))
    const reopened = await openTestStore(paths)
    assert.deepEqual(
      [verifiedPieces(reopened), reopened.piecesHashedOnOpen],
      [integerRange(0, PIECE_COUNT), 0],
    )
    await closeTestStore(reopened)
  }
})

test('after a crash, finds the pieces that were written after the last save', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths)
  await downloadPieces(first, integerRange(0, 3))
  await first.store.saveResumeData()
  await downloadPieces(first, integerRange(3, 9))
  // Open a second store without closing the first, as a restart after a crash would.
  const second = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(second), integerRange(0, 9))
  assert.equal(second.piecesHashedOnOpen, 9)
  await closeTestStore(second)
  await closeTestStore(first)
})

test('opening a store fails if a downloaded file was deleted, but with a recheck it is downloaded again', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  rmSync(join(paths.downloadDir, 'torrent/in/1'))
  await assert.rejects(openTestStore(paths), /files are missing: .*in\/1\./)
  const reopened = await openTestStore(paths, { rehashAllFiles: true })
  assert.deepEqual(verifiedPieces(reopened), [...integerRange(0, 10), ...integerRange(15, PIECE_COUNT)])
  await downloadPieces(reopened, integerRange(10, 15))
  assert.ok(readConcatenatedFiles(paths.downloadDir, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  await closeTestStore(reopened)
})

test('a file that is replaced during the download is not written, and the download continues on a copy', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths)
  await downloadPieces(first, integerRange(0, 9))
  await first.store.saveResumeData()
  const path = join(paths.downloadDir, 'torrent/in/0')
  const other = Buffer.concat([TORRENT_DATA.subarray(0, PIECE_BYTES), Buffer.alloc(9 * PIECE_BYTES, 1)])
  writeFileSync(`${path}.other`, other)
  renameSync(`${path}.other`, path)
  const blocked = downloadPieces(first, [9]).catch(() => {})
  assert.deepEqual(await Promise.race([first.events.waitForEvent('onFileChanged'), blocked]), [path])
  await closeTestStore(first)
  const second = await openTestStore(paths, { onConflict: 'keep-both' })
  assert.deepEqual(verifiedPieces(second), [0])
  await downloadPieces(second, integerRange(1, 10))
  await closeTestStore(second)
  assert.ok(readFileSync(path).equals(other))
  assert.ok(readFileSync(`${path} (2)`).equals(TORRENT_DATA.subarray(0, 10 * PIECE_BYTES)))
})

test('finds existing data when the resume data is missing or corrupt', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  for (const damage of [
    () => writeState(paths.statePath, [['resume', null]]),
    () => writeState(paths.statePath, [[`resume/${TEST_INFO_HASH}`, 'skepres1 and more']]),
  ]) {
    damage()
    const reopened = await openTestStore(paths)
    assert.equal(reopened.piecesHashedOnOpen, PIECE_COUNT)
    assert.deepEqual(verifiedPieces(reopened), integerRange(0, PIECE_COUNT))
    await closeTestStore(reopened)
  }
})

test('opening a store fails if its download directory is missing, and does not recreate it', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const movedDir = `${paths.downloadDir}-away`
  renameSync(paths.downloadDir, movedDir)
  await assert.rejects(openTestStore(paths), /is its disk connected/)
  renameSync(movedDir, paths.downloadDir)
  const reopened = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(reopened), reopened.piecesHashedOnOpen], [integerRange(0, PIECE_COUNT), 0])
  await closeTestStore(reopened)
})
