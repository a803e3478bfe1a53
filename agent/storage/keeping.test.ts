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
  end,
  fetch,
  newStoragePaths,
  PIECE,
  range,
  verifiedPieces,
  whole,
} from './sim/restarts.ts'
import { BLOCK, filesOf, send } from './sim/torrent.ts'

test('after a clean shutdown, rehashes nothing and keeps the blocks of partial pieces', async () => {
  const home = newStoragePaths()
  const first = await begin(home, { extra: () => ({ uploaded: 7 }) })
  await fetch(first, range(0, 12))
  await send(first.disk, first.store, 13, BLOCK, BYTES.subarray(13 * PIECE + BLOCK, 13 * PIECE + 2 * BLOCK))
  await end(first)
  const second = await begin(home)
  assert.equal(second.hashed, 0)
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
  assert.deepEqual(await second.heard.next('verified'), [13, true, null])
  await end(second)
})

for (const kept of [true, false])
  test(`detects an overwritten file with its mtime ${kept ? 'kept' : 'new'} and rehashes only that file`, async () => {
    const home = newStoragePaths()
    await whole(home)
    const path = join(home.folder, 'torrent/in/0')
    const { atime, mtime } = statSync(path)
    const file = await open(path, 'r+')
    await file.write(Buffer.alloc(PIECE, 1), 0, PIECE, 4 * PIECE + 5)
    await file.close()
    if (kept) utimesSync(path, atime, mtime)
    const again = await begin(home)
    assert.equal(again.hashed, 10)
    assert.deepEqual(verifiedPieces(again), [...range(0, 4), ...range(6, ALL)])
    const edited = readFileSync(path)
    await fetch(again, [4, 5])
    assert.ok(readFileSync(path).equals(edited))
    assert.ok(readFileSync(`${path} (2)`).equals(BYTES.subarray(0, 10 * PIECE)))
    await end(again)
  })

test('a file that changes between its hashing and the first start of a published torrent is detected', async () => {
  const home = newStoragePaths()
  await whole(home)
  const hashedSinceMs = Date.now()
  writeFileSync(join(home.folder, 'torrent/in/0'), 'edit', { flag: 'r+' })
  const published = { ...home, stateFile: `${home.stateFile}-published` }
  await assert.rejects(
    begin(published, { published: true, hashedSinceMs }),
    /files have changed since it was published/,
  )
})

test('a new hard link does not cause a recheck', async () => {
  const home = newStoragePaths()
  await whole(home)
  for (const name of ['first', 'second']) {
    linkSync(join(home.folder, 'torrent/in/0'), join(home.folder, name))
    const again = await begin(home)
    assert.deepEqual([verifiedPieces(again), again.hashed], [range(0, ALL), 0])
    await end(again)
  }
})

test('after a crash, finds the pieces that were written after the last save', async () => {
  const home = newStoragePaths()
  const first = await begin(home)
  await fetch(first, range(0, 3))
  await first.store.save()
  await fetch(first, range(3, 9))
  // Open a second store without closing the first, as a restart after a crash would.
  const second = await begin(home)
  assert.deepEqual(verifiedPieces(second), range(0, 9))
  assert.equal(second.hashed, 10)
  await end(second)
  await end(first)
})

test('a removed file is an error, and only a recheck downloads it again', async () => {
  const home = newStoragePaths()
  await whole(home)
  rmSync(join(home.folder, 'torrent/in/1'))
  await assert.rejects(begin(home), /files are missing: .*in\/1\./)
  const again = await begin(home, { recheck: true })
  assert.deepEqual(verifiedPieces(again), [...range(0, 10), ...range(15, ALL)])
  await fetch(again, range(10, 15))
  assert.ok(filesOf(home.folder, CONTENTS).equals(BYTES))
  await end(again)
})

test('a file that is replaced during the download is not written, and the download continues on a copy', async () => {
  const home = newStoragePaths()
  const first = await begin(home)
  await fetch(first, range(0, 9))
  await first.store.save()
  const path = join(home.folder, 'torrent/in/0')
  const other = Buffer.concat([BYTES.subarray(0, PIECE), Buffer.alloc(9 * PIECE, 1)])
  writeFileSync(`${path}.other`, other)
  renameSync(`${path}.other`, path)
  const blocked = fetch(first, [9]).catch(() => {})
  assert.deepEqual(await Promise.race([first.heard.next('changed'), blocked]), [path])
  await end(first)
  const second = await begin(home)
  assert.deepEqual(verifiedPieces(second), [0])
  await fetch(second, range(1, 10))
  await end(second)
  assert.ok(readFileSync(path).equals(other))
  assert.ok(readFileSync(`${path} (2)`).equals(BYTES.subarray(0, 10 * PIECE)))
})

test('finds existing data when the resume file is missing or corrupt', async () => {
  const home = newStoragePaths()
  await whole(home)
  for (const damage of [
    () => rmSync(home.stateFile),
    () => writeFileSync(home.stateFile, 'skepres1 and more'),
  ]) {
    damage()
    const again = await begin(home)
    assert.equal(again.hashed, ALL)
    assert.deepEqual(verifiedPieces(again), range(0, ALL))
    await end(again)
  }
})

test('a missing directory is an error and is not created again', async () => {
  const home = newStoragePaths()
  await whole(home)
  const away = `${home.folder}-away`
  renameSync(home.folder, away)
  await assert.rejects(begin(home), /is its disk connected/)
  renameSync(away, home.folder)
  const again = await begin(home)
  assert.deepEqual([verifiedPieces(again), again.hashed], [range(0, ALL), 0])
  await end(again)
})
