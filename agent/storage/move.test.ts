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
import { recoverTransfers } from './guard/transfer.ts'
import { moveFiles, renameTorrentFile } from './ownership/move.ts'
import { deleteFiles } from './ownership/remove.ts'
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
  type StoragePaths,
  TORRENT_DATA,
  verifiedPieces,
  withData,
} from './sim/restarts.ts'
import { readConcatenatedFiles } from './sim/torrent.ts'

/** Moves the torrent and opens it at its new location. */
async function moveAndReopen(paths: StoragePaths, folder: string): ReturnType<typeof openTestStore> {
  await withData(paths, (data) => moveFiles(data, folder, async () => {}))
  return await openTestStore({ ...paths, folder })
}

test('moves all files without a recheck and removes the old directories', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const folder = `${paths.folder}-new`
  const moved = await moveAndReopen(paths, folder)
  assert.deepEqual([verifiedPieces(moved), moved.hashedCount], [range(0, PIECE_COUNT), 0])
  assert.ok(readConcatenatedFiles(folder, CONTENTS).equals(TORRENT_DATA))
  assert.deepEqual(readdirSync(paths.folder), [])
  await closeTestStore(moved)
})

test('resumes an interrupted move and does not overwrite an unrelated file', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const folder = `${paths.folder}-new`
  mkdirSync(join(folder, 'torrent/in'), { recursive: true })
  renameSync(join(paths.folder, 'torrent/in/0'), join(folder, 'torrent/in/0'))
  writeFileSync(join(folder, 'torrent/in/2'), 'written by another program')
  await assert.rejects(moveAndReopen(paths, folder), /in\/2: another file has that name/)
  assert.deepEqual(readdirSync(join(paths.folder, 'torrent/in')), ['1', '2'])
  rmSync(join(folder, 'torrent/in/2'))
  const moved = await moveAndReopen(paths, folder)
  assert.deepEqual(verifiedPieces(moved), range(0, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(folder, CONTENTS).equals(TORRENT_DATA))
  await closeTestStore(moved)
})

const SHM_DIR = '/dev/shm'
const hasSecondFileSystem = existsSync(SHM_DIR) && statSync(SHM_DIR).dev !== statSync(tmpdir()).dev

test('copies files to another file system and resumes a move interrupted before the source was deleted', {
  skip: !hasSecondFileSystem && 'shm: needs /dev/shm as a second file system',
}, async (t) => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const folder = mkdtempSync(join(SHM_DIR, 'skep-move-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const old = join(paths.folder, 'torrent/in')
  // A timestamp that cannot be represented exactly in floating-point seconds.
  for (const name of readdirSync(old)) execFileSync('touch', ['-d', '@1797985098.727362693', join(old, name)])
  chmodSync(join(old, '0'), 0o640)
  // A hard link shows the source as it was when its copy got its final name.
  const otherDir = `${paths.folder}-kept`
  execFileSync('cp', ['-al', paths.folder, otherDir])
  const { ledger } = await withData(paths, async (data) => data)
  const crashed = { ...paths, stateFile: `${paths.stateFile}-crashed` }
  copyFileSync(paths.stateFile, crashed.stateFile)
  await withData(paths, (data) => {
    const sync = data.ledger.sync.bind(data.ledger)
    data.ledger.sync = async () => {
      await sync()
      if (!existsSync(`${crashed.stateFile}.files`))
        copyFileSync(`${paths.stateFile}.files`, `${crashed.stateFile}.files`)
    }
    return moveFiles(data, folder, async () => {})
  })
  const first = await openTestStore({ ...paths, folder })
  assert.deepEqual(verifiedPieces(first), range(0, PIECE_COUNT))
  await closeTestStore(first)
  assert.deepEqual(readdirSync(paths.folder), [])
  assert.equal(statSync(join(folder, 'torrent/in/0')).mode & 0o777, 0o640)

  // The state after a crash between the first copy and the deletion of its source.
  rmSync(paths.folder, { recursive: true })
  renameSync(otherDir, paths.folder)
  for (const name of ['1', '2']) rmSync(join(folder, 'torrent/in', name))
  const temporary = `.skep-${basename(ledger.pathOf(ledger.partsFile))}-1.part`
  writeFileSync(join(folder, 'torrent/in', temporary), 'a part', { mode: 0o444 })
  const second = await moveAndReopen(crashed, folder)
  assert.deepEqual(verifiedPieces(second), range(0, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(folder, CONTENTS).equals(TORRENT_DATA))
  await closeTestStore(second)
  assert.deepEqual(
    [readdirSync(paths.folder), readdirSync(join(folder, 'torrent/in'))],
    [[], ['0', '1', '2']],
  )
})

test('a renamed file is not hashed again, and an interrupted rename is finished', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const rename = (name: string): Promise<unknown> =>
    withData(paths, (data) => renameTorrentFile(data, 0, name))
  await assert.rejects(rename('1'), /the name is taken/)
  for (const name of ['../x', 'a/b', '', '..']) await assert.rejects(rename(name), /would work/)
  await rename('new')
  const renamed = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(renamed), renamed.hashedCount], [range(0, PIECE_COUNT), 0])
  await closeTestStore(renamed)
  assert.deepEqual(readdirSync(join(paths.folder, 'torrent/in')).sort(), ['1', '2', 'new'])
  // The state after a crash between the rename and its record.
  await withData(paths, ({ ledger }) => {
    ledger.update(0, { transfer: { root: paths.folder, path: 'torrent/in/last' } })
    return ledger.commit()
  })
  renameSync(join(paths.folder, 'torrent/in/new'), join(paths.folder, 'torrent/in/last'))
  const reopened = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(reopened), range(0, PIECE_COUNT))
  await closeTestStore(reopened)
})

test('an interrupted move does not mistake its placeholder for a source that the user has deleted', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const target = { root: paths.folder, path: 'torrent/in/last' }
  writeFileSync(join(target.root, target.path), '')
  rmSync(join(paths.folder, 'torrent/in/0'))
  await withData(paths, async ({ ledger }) => {
    ledger.update(0, { transfer: target })
    await recoverTransfers(ledger)
    assert.equal(ledger.files[0]!.path, 'torrent/in/0')
  })
  assert.deepEqual(readdirSync(join(paths.folder, 'torrent/in')).sort(), ['1', '2'])
})

test('deleting the data leaves other files, and files behind a symlink out of the download directory', async () => {
  const paths = newStoragePaths()
  await downloadAll(paths)
  const remove = () => withData(paths, (data) => deleteFiles(data, paths.folder, { includeAdopted: true }))
  writeFileSync(join(paths.folder, 'torrent/mine'), 'mine')
  const outside = `${paths.folder}-outside`
  renameSync(join(paths.folder, 'torrent/in'), outside)
  symlinkSync(outside, join(paths.folder, 'torrent/in'))
  assert.deepEqual(
    (await remove()).kept.map(({ reason }) => reason),
    ['outside', 'outside', 'outside'],
  )
  assert.deepEqual(readdirSync(outside), ['0', '1', '2'])
  rmSync(join(paths.folder, 'torrent/in'))
  renameSync(outside, join(paths.folder, 'torrent/in'))
  assert.deepEqual(await remove(), { deleted: 3, kept: [], error: null })
  assert.deepEqual(readdirSync(join(paths.folder, 'torrent')), ['mine'])
})

test('does not create a skipped file, and restores its downloaded bytes once it is selected again', async () => {
  const paths = newStoragePaths()
  const file = join(paths.folder, 'torrent/in/2')
  const first = await openTestStore(paths)
  await first.store.skip(new Set([2]))
  await downloadPieces(first, range(0, 15))
  await closeTestStore(first)
  assert.equal(existsSync(file), false)
  const second = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(second), second.hashedCount], [range(0, 15), 0])
  await second.store.skip(new Set())
  assert.ok(readFileSync(file).equals(TORRENT_DATA.subarray(15 * PIECE_BYTES - 100, 15 * PIECE_BYTES)))
  assert.equal(existsSync(join(paths.folder, '.skep-parts')), false)
  await downloadPieces(second, range(15, PIECE_COUNT))
  await closeTestStore(second)
  const third = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(third), third.hashedCount], [range(0, PIECE_COUNT), 0])
  assert.ok(readConcatenatedFiles(paths.folder, CONTENTS).equals(TORRENT_DATA))
  await closeTestStore(third)
})
