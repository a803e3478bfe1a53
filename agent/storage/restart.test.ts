// Tests a torrent's storage across restarts: when resume data is trusted, what is rehashed, and which
// conditions are errors.

import assert from 'node:assert/strict'
import { linkSync, readFileSync, renameSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  ALL,
  BYTES,
  begin,
  CONTENTS,
  downloadAll,
  end,
  fetch,
  newStoragePaths,
  PIECE,
  range,
  verifiedPieces,
} from './sim/restarts.ts'
import { BLOCK, filesOf, send } from './sim/torrent.ts'

test('after a clean shutdown, rehashes nothing and keeps the blocks of partial pieces', async () => {
  const paths = newStoragePaths()
  const first = await begin(paths, { extra: () => ({ uploaded: 7 }) })
  await fetch(first, range(0, 12))
  await send(first.disk, first.store, 13, BLOCK, BYTES.subarray(13 * PIECE + BLOCK, 13 * PIECE + 2 * BLOCK))
  await end(first)
  const second = await begin(paths)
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
      BYTES.subarray(13 * PIECE + begin, 13 * PIECE + begin + BLOCK),
    )
  second.store.verify(13)
  assert.deepEqual(await second.events.next('onVerified'), [13, true, null])
  await end(second)
})

test('a save that becomes due while the store closes does not run after the last save', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let onSave = (): void => {}
  const opened = await begin(newStoragePaths(), { extra: () => onSave() ?? null })
  await fetch(opened, [0])
  const saves = t.mock.fn(() => t.mock.timers.tick(60_000))
  onSave = saves
  await end(opened)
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
    await file.write(Buffer.alloc(PIECE, 1), 0, PIECE, 4 * PIECE + 5)
    await file.close()
    if (keepsMtime) utimesSync(path, atime, mtime)
    const reopened = await begin(paths)
    assert.equal(reopened.hashedCount, 10)
    assert.deepEqual(verifiedPieces(reopened), [...range(0, 4), ...range(6, ALL)])
    const edited = readFileSync(path)
    await fetch(reopened, [4, 5])
    assert.ok(readFileSync(path).equals(edited))
    assert.ok(readFileSync(`${path} (2)`).equals(BYTES.subarray(0, 10 * PIECE)))
    await end(reopened)
  })

test('a file that changes between its hashing and the first start of a published torrent is detected', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const hashedSinceMs = Date.now()
  writeFileSync(join(paths.folder, 'torrent/in/0'), 'edit', { flag: 'r+' })
  const published = { ...paths, stateFile: `${paths.stateFile}-published` }
  await assert.rejects(
    begin(published, { published: true, hashedSinceMs }),
    /files have changed since it was published/,
  )
})

test('a new hard link does not cause a recheck', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  for (const name of ['first', 'second']) {
    linkSync(join(paths.folder, 'torrent/in/0'), join(paths.folder, name))
    const reopened = await begin(paths)
    assert.deepEqual([verifiedPieces(reopened), reopened.hashedCount], [range(0, ALL), 0])
    await end(reopened)
  }
})

test('after a crash, finds the pieces that were written after the last save', async () => {
  const paths = newStoragePaths()
  const first = await begin(paths)
  await fetch(first, range(0, 3))
  await first.store.save()
  await fetch(first, range(3, 9))
  // Open a second store without closing the first, as a restart after a crash would.
  const second = await begin(paths)
  assert.deepEqual(verifiedPieces(second), range(0, 9))
  assert.equal(second.hashedCount, 10)
  await end(second)
  await end(first)
})

test('a removed file is an error, and only a recheck downloads it again', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  rmSync(join(paths.folder, 'torrent/in/1'))
  await assert.rejects(begin(paths), /files are missing: .*in\/1\./)
  const reopened = await begin(paths, { recheck: true })
  assert.deepEqual(verifiedPieces(reopened), [...range(0, 10), ...range(15, ALL)])
  await fetch(reopened, range(10, 15))
  assert.ok(filesOf(paths.folder, CONTENTS).equals(BYTES))
  await end(reopened)
})

test('a file that is replaced during the download is not written, and the download continues on a copy', async () => {
  const paths = newStoragePaths()
  const first = await begin(paths)
  await fetch(first, range(0, 9))
  await first.store.save()
  const path = join(paths.folder, 'torrent/in/0')
  const other = Buffer.concat([BYTES.subarray(0, PIECE), Buffer.alloc(9 * PIECE, 1)])
  writeFileSync(`${path}.other`, other)
  renameSync(`${path}.other`, path)
  const blocked = fetch(first, [9]).catch(() => {})
  assert.deepEqual(await Promise.race([first.events.next('onFileChanged'), blocked]), [path])
  await end(first)
  const second = await begin(paths)
  assert.deepEqual(verifiedPieces(second), [0])
  await fetch(second, range(1, 10))
  await end(second)
  assert.ok(readFileSync(path).equals(other))
  assert.ok(readFileSync(`${path} (2)`).equals(BYTES.subarray(0, 10 * PIECE)))
})

test('finds existing data when the resume file is missing or corrupt', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  for (const damage of [
    () => rmSync(paths.stateFile),
    () => writeFileSync(paths.stateFile, 'skepres1 and more'),
  ]) {
    damage()
    const reopened = await begin(paths)
    assert.equal(reopened.hashedCount, ALL)
    assert.deepEqual(verifiedPieces(reopened), range(0, ALL))
    await end(reopened)
  }
})

test('a missing directory is an error and is not created again', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const movedDir = `${paths.folder}-away`
  renameSync(paths.folder, movedDir)
  await assert.rejects(begin(paths), /is its disk connected/)
  renameSync(movedDir, paths.folder)
  const reopened = await begin(paths)
  assert.deepEqual([verifiedPieces(reopened), reopened.hashedCount], [range(0, ALL), 0])
  await end(reopened)
})
