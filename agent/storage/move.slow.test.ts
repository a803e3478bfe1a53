// Tests moving, renaming, deleting and skipping a torrent's files.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  appendFileSync,
  chmodSync,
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
import { recoverInterruptedTransfers } from './guard/transfer.ts'
import { SharedDiskResources } from './io/disk.ts'
import { moveFiles, renameTorrentFiles } from './ownership/move.ts'
import { deleteFiles } from './ownership/remove.ts'
import {
  closeTestStore,
  downloadAllPiecesAndClose,
  downloadPieces,
  integerRange,
  newStoragePaths,
  openTestStore,
  PIECE_BYTES,
  PIECE_COUNT,
  type StoragePaths,
  TEST_TORRENT_METADATA,
  TORRENT_DATA,
  verifiedPieces,
  withClosedTorrentFiles,
} from './sim/restarts.ts'
import { copyDatabase } from './sim/state.ts'
import { readConcatenatedFiles } from './sim/torrent.ts'

/** Moves the torrent and opens it at its new location. */
async function moveAndReopen(paths: StoragePaths, downloadDir: string): ReturnType<typeof openTestStore> {
  await withClosedTorrentFiles(paths, (data) => moveFiles(data, downloadDir, async () => {}))
  return await openTestStore({ ...paths, downloadDir })
}

test('moves all files without a recheck and removes the old directories', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const folder = `${paths.downloadDir}-new`
  const moved = await moveAndReopen(paths, folder)
  assert.deepEqual([verifiedPieces(moved), moved.piecesHashedOnOpen], [integerRange(0, PIECE_COUNT), 0])
  assert.ok(readConcatenatedFiles(folder, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  assert.deepEqual(readdirSync(paths.downloadDir), [])
  await closeTestStore(moved)
})

test('resumes an interrupted move and does not overwrite an unrelated file', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const folder = `${paths.downloadDir}-new`
  mkdirSync(join(folder, 'torrent/in'), { recursive: true })
  renameSync(join(paths.downloadDir, 'torrent/in/0'), join(folder, 'torrent/in/0'))
  writeFileSync(join(folder, 'torrent/in/2'), 'written by another program')
  await assert.rejects(moveAndReopen(paths, folder), /in\/2: another file has that name/)
  assert.deepEqual(readdirSync(join(paths.downloadDir, 'torrent/in')), ['1', '2'])
  rmSync(join(folder, 'torrent/in/2'))
  const moved = await moveAndReopen(paths, folder)
  assert.deepEqual(verifiedPieces(moved), integerRange(0, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(folder, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  await closeTestStore(moved)
})

const SHM_DIR = '/dev/shm'
const hasSecondFileSystem = existsSync(SHM_DIR) && statSync(SHM_DIR).dev !== statSync(tmpdir()).dev

test('a download with a half-written piece stays a download after a crash during its move to another file system', {
  skip: !hasSecondFileSystem && 'shm: needs /dev/shm as a second file system',
}, async (t) => {
  const [paths, downloadDir] = [newStoragePaths(), mkdtempSync(join(SHM_DIR, 'skep-move-'))]
  const crashed = await openTestStore(paths)
  t.after(() => closeTestStore(crashed).then(() => rmSync(downloadDir, { recursive: true })))
  await downloadPieces(crashed, [0])
  const path = join(paths.downloadDir, 'torrent/in/0')
  appendFileSync(path, TORRENT_DATA.subarray(PIECE_BYTES, 1.5 * PIECE_BYTES))
  execFileSync('touch', ['-d', '@1797985098.727362693', path])
  await closeTestStore(await openTestStore(paths))
  // The second crash comes before the resume data has the metadata of the copy.
  await withClosedTorrentFiles(paths, (data) =>
    moveFiles({ ...data, saveResumeData: async () => {} }, downloadDir, async () => {}),
  )
  await withClosedTorrentFiles(paths, (data) =>
    deleteFiles(data, downloadDir, { includePreexistingFiles: false }),
  )
  assert.deepEqual(readdirSync(downloadDir), [])
})

test("a move's copy of the good pieces of a file stays a download when its neighbor is deleted", async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose({ ...paths, statePath: `${paths.statePath}-of-other-client` })
  writeFileSync(join(paths.downloadDir, 'torrent/in/1'), 'edit', { flag: 'r+' })
  const disk = new SharedDiskResources()
  await assert.rejects(openTestStore(paths, {}, disk), /files differ/).finally(() => disk.close())
  const folder = `${paths.downloadDir}-new`
  await withClosedTorrentFiles(paths, (data) => moveFiles(data, folder, async () => {}))
  rmSync(join(folder, 'torrent/in/2'))
  await withClosedTorrentFiles(paths, (data) => deleteFiles(data, folder, { includePreexistingFiles: false }))
  assert.deepEqual(readdirSync(join(folder, 'torrent/in')), ['0'])
})

test('copies files to another file system and resumes a move interrupted before the source was deleted', {
  skip: !hasSecondFileSystem && 'shm: needs /dev/shm as a second file system',
}, async (t) => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const downloadDir = mkdtempSync(join(SHM_DIR, 'skep-move-'))
  t.after(() => rmSync(downloadDir, { recursive: true }))
  const old = join(paths.downloadDir, 'torrent/in')
  // Give the files an mtime that cannot be represented exactly in floating-point seconds.
  for (const name of readdirSync(old)) execFileSync('touch', ['-d', '@1797985098.727362693', join(old, name)])
  chmodSync(join(old, '0'), 0o640)
  // Keep hard links to the source files, to restore them later as if a crash had preceded their deletion.
  const otherDir = `${paths.downloadDir}-kept`
  execFileSync('cp', ['-al', paths.downloadDir, otherDir])
  const { ledger } = await withClosedTorrentFiles(paths, async (data) => data)
  const crashed = { ...paths, statePath: `${paths.statePath}-crashed` }
  await withClosedTorrentFiles(paths, (data) => {
    const sync = data.ledger.writeAndFsyncChanges.bind(data.ledger)
    data.ledger.writeAndFsyncChanges = async () => {
      await sync()
      if (!existsSync(crashed.statePath)) copyDatabase(paths.statePath, crashed.statePath)
    }
    return moveFiles(data, downloadDir, async () => {})
  })
  const first = await openTestStore({ ...paths, downloadDir })
  assert.deepEqual(verifiedPieces(first), integerRange(0, PIECE_COUNT))
  await closeTestStore(first)
  assert.deepEqual(readdirSync(paths.downloadDir), [])
  assert.equal(statSync(join(downloadDir, 'torrent/in/0')).mode & 0o777, 0o640)

  // Simulate a crash after the first file was copied but before its source was deleted.
  rmSync(paths.downloadDir, { recursive: true })
  renameSync(otherDir, paths.downloadDir)
  for (const name of ['1', '2']) rmSync(join(downloadDir, 'torrent/in', name))
  const temporary = `.skep-${basename(ledger.pathOf(ledger.partsFileIndex))}-1.part`
  writeFileSync(join(downloadDir, 'torrent/in', temporary), 'a part', { mode: 0o444 })
  const second = await moveAndReopen(crashed, downloadDir)
  assert.deepEqual(verifiedPieces(second), integerRange(0, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(downloadDir, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  await closeTestStore(second)
  assert.deepEqual(
    [readdirSync(paths.downloadDir), readdirSync(join(downloadDir, 'torrent/in'))],
    [[], ['0', '1', '2']],
  )
})

test('a renamed file is not hashed again, and an interrupted rename is finished', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const rename = (name: string): Promise<unknown> =>
    withClosedTorrentFiles(paths, (data) => renameTorrentFiles(data, { file: 0, name }))
  await assert.rejects(rename('1'), /the name is taken/)
  for (const name of ['../x', 'a/b', '', '..']) await assert.rejects(rename(name), /would work/)
  await rename('new')
  const renamed = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(renamed), renamed.piecesHashedOnOpen], [integerRange(0, PIECE_COUNT), 0])
  await closeTestStore(renamed)
  assert.deepEqual(readdirSync(join(paths.downloadDir, 'torrent/in')).sort(), ['1', '2', 'new'])
  // Simulate a crash after a file was renamed but before the ledger recorded its new path.
  await withClosedTorrentFiles(paths, ({ ledger }) => {
    ledger.updateFileRecord(0, { transfer: { root: paths.downloadDir, path: 'torrent/in/last' } })
    return ledger.writeUnlessDiskFull()
  })
  renameSync(join(paths.downloadDir, 'torrent/in/new'), join(paths.downloadDir, 'torrent/in/last'))
  writeFileSync(join(paths.downloadDir, 'torrent/in/new'), 'the user has reused the name')
  const reopened = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(reopened), integerRange(0, PIECE_COUNT))
  await closeTestStore(reopened)
})

test('recovery of a move deletes the empty placeholder at the target if the source file is gone', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const target = { root: paths.downloadDir, path: 'torrent/in/last' }
  writeFileSync(join(target.root, target.path), '')
  rmSync(join(paths.downloadDir, 'torrent/in/0'))
  await withClosedTorrentFiles(paths, async ({ ledger }) => {
    ledger.updateFileRecord(0, { transfer: target })
    await recoverInterruptedTransfers(ledger)
    assert.equal(ledger.files[0]!.path, 'torrent/in/0')
  })
  assert.deepEqual(readdirSync(join(paths.downloadDir, 'torrent/in')).sort(), ['1', '2'])
})

test('deleting the data keeps unrelated files, and files behind a symlink that leaves the download directory', async () => {
  const paths = newStoragePaths()
  await downloadAllPiecesAndClose(paths)
  const remove = () =>
    withClosedTorrentFiles(paths, (data) =>
      deleteFiles(data, paths.downloadDir, { includePreexistingFiles: true }),
    )
  writeFileSync(join(paths.downloadDir, 'torrent/mine'), 'mine')
  const outside = `${paths.downloadDir}-outside`
  renameSync(join(paths.downloadDir, 'torrent/in'), outside)
  symlinkSync(outside, join(paths.downloadDir, 'torrent/in'))
  assert.deepEqual(
    (await remove()).kept.map(({ reason }) => reason),
    ['outside', 'outside', 'outside'],
  )
  assert.deepEqual(readdirSync(outside), ['0', '1', '2'])
  rmSync(join(paths.downloadDir, 'torrent/in'))
  renameSync(outside, join(paths.downloadDir, 'torrent/in'))
  assert.deepEqual(await remove(), { deleted: 3, kept: [], error: null })
  assert.deepEqual(readdirSync(join(paths.downloadDir, 'torrent')), ['mine'])
})

test('an empty file that was skipped after a crash moves with its torrent, and is deleted with it', async () => {
  const paths = newStoragePaths()
  await closeTestStore(await openTestStore(paths))
  mkdirSync(join(paths.downloadDir, 'torrent/in'), { recursive: true })
  writeFileSync(join(paths.downloadDir, 'torrent/in/2'), '')
  const first = await openTestStore(paths)
  await first.store.setSkippedFiles(new Set([2]))
  await downloadPieces(first, integerRange(0, 15))
  await closeTestStore(first)
  const folder = `${paths.downloadDir}-new`
  const moved = await moveAndReopen(paths, folder)
  assert.deepEqual(verifiedPieces(moved), integerRange(0, 15))
  await closeTestStore(moved)
  await withClosedTorrentFiles(paths, (data) => deleteFiles(data, folder, { includePreexistingFiles: false }))
  const left = [paths.downloadDir, folder].flatMap((root) =>
    readdirSync(root, { recursive: true, encoding: 'utf8' }),
  )
  assert.deepEqual(
    left.filter((path) => /\d$/.test(path)),
    [],
  )
})

test('does not create a skipped file, and restores its downloaded bytes once it is selected again', async () => {
  const paths = newStoragePaths()
  const file = join(paths.downloadDir, 'torrent/in/2')
  const first = await openTestStore(paths)
  await first.store.setSkippedFiles(new Set([2]))
  await downloadPieces(first, integerRange(0, 15))
  await closeTestStore(first)
  assert.equal(existsSync(file), false)
  const second = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(second), second.piecesHashedOnOpen], [integerRange(0, 15), 0])
  await second.store.setSkippedFiles(new Set())
  assert.ok(readFileSync(file).equals(TORRENT_DATA.subarray(15 * PIECE_BYTES - 100, 15 * PIECE_BYTES)))
  assert.equal(existsSync(join(paths.downloadDir, '.skep-parts')), false)
  await downloadPieces(second, integerRange(15, PIECE_COUNT))
  await closeTestStore(second)
  const third = await openTestStore(paths)
  assert.deepEqual([verifiedPieces(third), third.piecesHashedOnOpen], [integerRange(0, PIECE_COUNT), 0])
  assert.ok(readConcatenatedFiles(paths.downloadDir, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  await closeTestStore(third)
})
