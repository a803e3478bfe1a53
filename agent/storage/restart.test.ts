// Tests a torrent's storage across restarts: when resume data is trusted, what is rehashed, and which
// conditions are errors.

import assert from 'node:assert/strict'
import { linkSync, readFileSync, renameSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  CONTENTS,
  closeTestStore,
  downloadAll,
  downloadPieces,
  newStoragePaths,
  openTestStore,
  PIECE_BYTES,
  PIECE_COUNT,
  range,
  TORRENT_DATA,
  verifiedPieces,
} from './sim/restarts.ts'
import { BLOCK, readConcatenatedFiles, send } from './sim/torrent.ts'

test('after a clean shutdown, rehashes nothing and keeps the blocks of partial pieces', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths, { extra: () => ({ uploaded: 7 }) })
  await downloadPieces(first, range(0, 12))
  await send(
    first.disk,
    first.store,
    13,
    BLOCK,
    TORRENT_DATA.subarray(13 * PIECE_BYTES + BLOCK, 13 * PIECE_BYTES + 2 * BLOCK),
  )
  await closeTestStore(first)
  const second = await openTestStore(paths)
  assert.equal(second.hashedCount, 0)
  assert.deepEqual(verifiedPieces(second), range(0, 12))
  assert.deepEqual([...second.store.partial], [[13, Uint8Array.of(0b0100_0000)]])
  assert.deepEqual(second.store.extra, { uploaded: 7 })
  for (const begin of [0, 2 * BLOCK, 3 * BLOCK])
    await send(
      second.disk,
      second.store,
      13,
      begin,
      TORRENT_DATA.subarray(13 * PIECE_BYTES + begin, 13 * PIECE_BYTES + begin + BLOCK),
    )
  second.store.verify(13)
  assert.deepEqual(await second.events.next('onVerified'), [13, true, null])
  await closeTestStore(second)
})

test('a save that becomes due while the store closes does not run after the last save', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let onSave = (): void => {}
  const opened = await openTestStore(newStoragePaths(), { extra: () => onSave() ?? null })
  await downloadPieces(opened, [0])
  const saves = t.mock.fn(() => t.mock.timers.tick(60_000))
  onSave = saves
  await closeTestStore(opened)
  // This save waits for all earlier ones.
  await opened.store.save()
  assert.equal(saves.mock.callCount(), 2)
})

for (const keepsMtime of [true, false])
  test(`detects an overwritten file with its mtime ${keepsMtime ? 'kept' : 'new'} and rehashes only that file`, async () => {
    const paths = newStoragePaths()
    await downloadAll(paths)
    const path = join(paths.folder, 'torrent/in/0')
    const { atime, mtime } = statSync(path)
    const file = await open(path, 'r+')
    await file.write(Buffer.alloc(PIECE_BYTES, 1), 0, PIECE_BYTES, 4 * PIECE_BYTES + 5)
    await file.close()
    if (keepsMtime) utimesSync(path, atime, mtime)
    const reopened = await openTestStore(paths)
    assert.equal(reopened.hashedCount, 10)
    assert.deepEqual(verifiedPieces(reopened), [...range(0, 4), ...range(6, PIECE_COUNT)])
    const edited = readFileSync(path)
    await downloadPieces(reopened, [4, 5])
    assert.ok(readFileSync(path).equals(edited))
    assert.ok(readFileSync(`${path} (2)`).equals(TORRENT_DATA.subarray(0, 10 * PIECE_BYTES)))
    await closeTestStore(reopened)
  })

test('a file that changes between its hashing and the first start of a published torrent is detected', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const hashedSinceMs = Date.now()
  writeFileSync(join(paths.folder, 'torrent/in/0'), 'edit', { flag: 'r+' })
  const published = { ...paths, stateFile: `${paths.stateFile}-published` }
  await assert.rejects(
    openTestStore(published, { published: true, hashedSinceMs }),
    /files have changed since it was published/,
  )
})

test('a new hard link does not cause a recheck', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  for (const name of ['first', 'second']) {
    linkSync(join(paths.folder, 'torrent/in/0'), join(paths.folder, name))
    const reopened = await openTestStore(paths)
    assert.deepEqual([verifiedPieces(reopened), reopened.hashedCount], [range(0, PIECE_COUNT), 0])
    await closeTestStore(reopened)
  }
})

test('after a crash, finds the pieces that were written after the last save', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths)
  await downloadPieces(first, range(0, 3))
  await first.store.save()
  await downloadPieces(first, range(3, 9))
  // Open a second store without closing the first, as a restart after a crash would.
  const second = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(second), range(0, 9))
  assert.equal(second.hashedCount, 10)
  await closeTestStore(second)
  await closeTestStore(first)
})

test('a removed file is an error, and only a recheck downloads it again', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  rmSync(join(paths.folder, 'torrent/in/1'))
  await assert.rejects(openTestStore(paths), /files are missing: .*in\/1\./)
  const reopened = await openTestStore(paths, { recheck: true })
  assert.deepEqual(verifiedPieces(reopened), [...range(0, 10), ...range(15, PIECE_COUNT)])
  await downloadPieces(reopened, range(10, 15))
  assert.ok(readConcatenatedFiles(paths.folder, CONTENTS).equals(TORRENT_DATA))
  await closeTestStore(reopened)
})

test('a file that is replaced during the download is not written, and the download continues on a copy', async () => {
  const paths = newStoragePaths()
  const first = await openTestStore(paths)
  await downloadPieces(first, range(0, 9))
  await first.store.save()
  const path = join(paths.folder, 'torrent/in/0')
  const other = Buffer.concat([TORRENT_DATA.subarray(0, PIECE_BYTES), Buffer.alloc(9 * PIECE_BYTES, 1)])
  writeFileSync(`${path}.other`, other)
  renameSync(`${path}.other`, path)
  const blocked = downloadPieces(first, [9]).catch(() => {})
  assert.deepEqual(await Promise.race([first.events.next('onFileChanged'), blocked]), [path])
  await closeTestStore(first)
  const second = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(second), [0])
  await downloadPieces(second, range(1, 10))
  await closeTestStore(second)
  assert.ok(readFileSync(path).equals(other))
  assert.ok(readFileSync(`${path} (2)`).equals(TORRENT_DATA.subarray(0, 10 * PIECE_BYTES)))
})

test('finds existing data when the resume file is missing or corrupt', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  for (const damage of [
    () => rmSync(paths.stateFile),
    () => writeFileSync(paths.stateFile, 'skepres1 and more'),
  ]) {
    damage()
    const reopened = await openTestStore(paths)
    assert.equal(reopened.hashedCount, PIECE_COUNT)
    assert.deepEqual(verifiedPieces(reopened), range(0, PIECE_COUNT))
    await closeTestStore(reopened)
  }
})

test('a missing directory is an error and is not created again', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const movedDir = `${paths.folder}-away`
  renameSync(paths.folder, movedDir)
  await assert.rejects(openTestStore(paths), /is its disk connected/)
  renameSync(movedDir, paths.folder)
  const reopened = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(reopened), reopened.hashedCount], [range(0, PIECE_COUNT), 0])
  await closeTestStore(reopened)
})
