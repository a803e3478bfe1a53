// Tests moving, renaming, deleting and skipping a torrent's files.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { test } from 'node:test'
import { moveFiles, renameTorrentFile } from './ownership/move.ts'
import { deleteFiles } from './ownership/remove.ts'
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
  type StoragePaths,
  verifiedPieces,
  whole,
  withData,
} from './sim/restarts.ts'
import { filesOf } from './sim/torrent.ts'

/** Moves the torrent and opens it at its new location. */
async function move(home: StoragePaths, folder: string): ReturnType<typeof begin> {
  await withData(home, (data) => moveFiles(data, folder, async () => {}))
  return await begin({ ...home, folder })
}

test('moves all files without a recheck and removes the old directories', async () => {
  const home = newStoragePaths()
  await whole(home)
  const folder = `${home.folder}-new`
  const moved = await move(home, folder)
  assert.deepEqual([verifiedPieces(moved), moved.hashed], [range(0, ALL), 0])
  assert.ok(filesOf(folder, CONTENTS).equals(BYTES))
  assert.deepEqual(readdirSync(home.folder), [])
  await end(moved)
})

test('resumes an interrupted move and does not overwrite an unrelated file', async () => {
  const home = newStoragePaths()
  await whole(home)
  const folder = `${home.folder}-new`
  mkdirSync(join(folder, 'torrent/in'), { recursive: true })
  renameSync(join(home.folder, 'torrent/in/0'), join(folder, 'torrent/in/0'))
  writeFileSync(join(folder, 'torrent/in/2'), 'written by another program')
  await assert.rejects(move(home, folder), /in\/2: another file has that name/)
  assert.deepEqual(readdirSync(join(home.folder, 'torrent/in')), ['1', '2'])
  rmSync(join(folder, 'torrent/in/2'))
  const moved = await move(home, folder)
  assert.deepEqual(verifiedPieces(moved), range(0, ALL))
  assert.ok(filesOf(folder, CONTENTS).equals(BYTES))
  await end(moved)
})

const SHM = '/dev/shm'
const twoDisks = existsSync(SHM) && statSync(SHM).dev !== statSync(tmpdir()).dev

test('copies files to another file system and resumes a move interrupted before the source was deleted', {
  skip: !twoDisks && 'shm: needs /dev/shm as a second file system',
}, async (t) => {
  const home = newStoragePaths()
  await whole(home)
  const folder = mkdtempSync(join(SHM, 'skep-move-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const old = join(home.folder, 'torrent/in')
  // A timestamp that cannot be represented exactly in floating-point seconds.
  for (const name of readdirSync(old)) execFileSync('touch', ['-d', '@1797985098.727362693', join(old, name)])
  chmodSync(join(old, '0'), 0o640)
  // A hard link shows the source as it was when its copy got its final name.
  const kept = `${home.folder}-kept`
  execFileSync('cp', ['-al', home.folder, kept])
  const { ledger } = await withData(home, async (data) => data)
  const crashed = { ...home, stateFile: `${home.stateFile}-crashed` }
  copyFileSync(home.stateFile, crashed.stateFile)
  await withData(home, (data) => {
    const sync = data.ledger.sync.bind(data.ledger)
    data.ledger.sync = async () => {
      await sync()
      if (!existsSync(`${crashed.stateFile}.files`))
        copyFileSync(`${home.stateFile}.files`, `${crashed.stateFile}.files`)
    }
    return moveFiles(data, folder, async () => {})
  })
  const first = await begin({ ...home, folder })
  assert.deepEqual(verifiedPieces(first), range(0, ALL))
  await end(first)
  assert.deepEqual(readdirSync(home.folder), [])
  assert.equal(statSync(join(folder, 'torrent/in/0')).mode & 0o777, 0o640)

  // The state after a crash between the first copy and the deletion of its source.
  rmSync(home.folder, { recursive: true })
  renameSync(kept, home.folder)
  for (const name of ['1', '2']) rmSync(join(folder, 'torrent/in', name))
  const temporary = `.skep-${basename(ledger.pathOf(ledger.partsFile))}-1.part`
  writeFileSync(join(folder, 'torrent/in', temporary), 'a part', { mode: 0o444 })
  const second = await move(crashed, folder)
  assert.deepEqual(verifiedPieces(second), range(0, ALL))
  assert.ok(filesOf(folder, CONTENTS).equals(BYTES))
  await end(second)
  assert.deepEqual([readdirSync(home.folder), readdirSync(join(folder, 'torrent/in'))], [[], ['0', '1', '2']])
})

test('a renamed file is not hashed again, and an interrupted rename is finished', async () => {
  const home = newStoragePaths()
  await whole(home)
  const rename = (name: string): Promise<unknown> =>
    withData(home, (data) => renameTorrentFile(data, 0, name))
  await assert.rejects(rename('1'), /the name is taken/)
  for (const name of ['../x', 'a/b', '', '..']) await assert.rejects(rename(name), /would work/)
  await rename('new')
  const renamed = await begin(home)
  assert.deepEqual([verifiedPieces(renamed), renamed.hashed], [range(0, ALL), 0])
  await end(renamed)
  assert.deepEqual(readdirSync(join(home.folder, 'torrent/in')).sort(), ['1', '2', 'new'])
  // The state after a crash between the rename and its record.
  await withData(home, ({ ledger }) => {
    ledger.update(0, { transfer: { root: home.folder, path: 'torrent/in/last' } })
    return ledger.commit()
  })
  renameSync(join(home.folder, 'torrent/in/new'), join(home.folder, 'torrent/in/last'))
  const again = await begin(home)
  assert.deepEqual(verifiedPieces(again), range(0, ALL))
  await end(again)
})

test('deleting the data leaves other files, and files behind a link that leads outside', async () => {
  const home = newStoragePaths()
  await whole(home)
  const remove = () => withData(home, (data) => deleteFiles(data, home.folder, { adopted: true }))
  writeFileSync(join(home.folder, 'torrent/mine'), 'mine')
  const outside = `${home.folder}-outside`
  renameSync(join(home.folder, 'torrent/in'), outside)
  symlinkSync(outside, join(home.folder, 'torrent/in'))
  assert.deepEqual(
    (await remove()).kept.map(({ reason }) => reason),
    ['outside', 'outside', 'outside'],
  )
  assert.deepEqual(readdirSync(outside), ['0', '1', '2'])
  rmSync(join(home.folder, 'torrent/in'))
  renameSync(outside, join(home.folder, 'torrent/in'))
  assert.deepEqual(await remove(), { deleted: 3, kept: [], error: null })
  assert.deepEqual(readdirSync(join(home.folder, 'torrent')), ['mine'])
})

test('does not create a skipped file, and restores its downloaded bytes once it is selected again', async () => {
  const home = newStoragePaths()
  const file = join(home.folder, 'torrent/in/2')
  const first = await begin(home)
  await first.store.skip(new Set([2]))
  await fetch(first, range(0, 15))
  await end(first)
  assert.equal(existsSync(file), false)
  const second = await begin(home)
  assert.deepEqual([verifiedPieces(second), second.hashed], [range(0, 15), 0])
  await second.store.skip(new Set())
  assert.ok(readFileSync(file).equals(BYTES.subarray(15 * PIECE - 100, 15 * PIECE)))
  assert.equal(existsSync(join(home.folder, '.skep-parts')), false)
  await fetch(second, range(15, ALL))
  await end(second)
  const third = await begin(home)
  assert.deepEqual([verifiedPieces(third), third.hashed], [range(0, ALL), 0])
  assert.ok(filesOf(home.folder, CONTENTS).equals(BYTES))
  await end(third)
})
