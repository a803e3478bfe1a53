// File ownership: the agent never changes or deletes bytes that it did not download.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { awaitFileClock } from '../storage/fs/file-state.ts'
import { editState, readStateText } from '../storage/sim/state.ts'
import {
  assertReportedKeptFiles,
  CONCURRENT_TEST_OPTIONS,
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  makeCrossSeedTorrent,
  SKIP_WITHOUT_SECOND_FS,
  singleFileTorrent,
  twoFileTorrent,
} from './fixtures/ownership.ts'
import { PIECE_BYTES, testTorrent } from './fixtures/seeder.ts'

const USER_BYTES = randomBytes(100_000)

function ignoreError(): void {}

/** Ways in which a user changes a file. Each returns the new content. */
const USER_FILE_EDITS: Record<string, (path: string, data: Buffer) => Buffer> = {
  'edited in place'(path, data) {
    fs.writeFileSync(path, copyWithUserEdit(data), { flag: 'r+' })
    return copyWithUserEdit(data)
  },
  'edited with its mtime restored'(path, data) {
    const { atimeMs, mtimeMs } = fs.statSync(path)
    fs.writeFileSync(path, copyWithUserEdit(data), { flag: 'r+' })
    fs.utimesSync(path, atimeMs / 1000, mtimeMs / 1000)
    return copyWithUserEdit(data)
  },
  'appended to'(path, data) {
    fs.appendFileSync(path, 'tag')
    return Buffer.concat([data, Buffer.from('tag')])
  },
  'replaced by a rename'(path, data) {
    fs.writeFileSync(`${path}.new`, copyWithUserEdit(data))
    fs.renameSync(`${path}.new`, path)
    return copyWithUserEdit(data)
  },
  // This case checks inode reuse: on ext4, a recreated file usually gets the deleted file's inode number.
  'deleted and created again'(path, data) {
    fs.rmSync(path)
    fs.writeFileSync(path, USER_BYTES.subarray(0, data.length))
    return USER_BYTES.subarray(0, data.length)
  },
}

describe('adding a torrent whose paths are taken', CONCURRENT_TEST_OPTIONS, () => {
  test('a different torrent with the same file name and size as an existing one is saved as "film (2).mkv"', async (t) => {
    const [f, first, second] = [await Fixture.startWithFiles(t), singleFileTorrent(), singleFileTorrent()]
    await f.addAndDownload(first)
    await f.addAndDownload(second)
    f.assertExactFiles({ 'film.mkv': first.data, 'film (2).mkv': second.data })
    assert.deepEqual(await f.assertComplete(second), ['film (2).mkv'])
  })

  test('two torrents with the same name and size get different paths before either has data', async (t) => {
    const [f, first, second] = [await Fixture.startWithFiles(t), singleFileTorrent(), singleFileTorrent()]
    f.createSymlink('.', 'alias')
    await f.addAndCheck(first)
    await f.addAndCheck(second, { folder: f.downloadPath('alias') })
    await f.restartAgent()
    for (const torrent of [second, first]) await f.fetchFromSeeder(torrent)
    for (const torrent of [second, first]) await f.assertComplete(torrent)
  })

  test('a torrent added inside the directory of another does not overwrite its file', async (t) => {
    const [f, outer, inner] = [
      await Fixture.startWithFiles(t),
      twoFileTorrent(),
      singleFileTorrent('one.flac'),
    ]
    await f.addAndCheck(outer)
    await f.addAndDownload(inner, { folder: f.downloadPath('album') })
    await f.fetchFromSeeder(outer)
    for (const torrent of [outer, inner]) await f.assertComplete(torrent)
  })

  for (const size of [100_000, 40_000, 10])
    test(`an unrelated ${size}-byte file with the name of a 40000-byte torrent is left unchanged`, async (t) => {
      const user = { 'film.mkv': USER_BYTES.subarray(0, size) }
      const [f, torrent] = [await Fixture.startWithFiles(t, user), singleFileTorrent()]
      await f.addAndDownload(torrent)
      f.assertExactFiles({ ...user, 'film (2).mkv': torrent.data })
      await f.removeWithData(torrent)
      f.assertExactFiles(user)
    })

  test('a download is named "film (3).mkv" if "film.mkv" and "film (2).mkv" are taken', async (t) => {
    const user = { 'film.mkv': USER_BYTES, 'film (2).mkv': USER_BYTES }
    const [f, torrent] = [await Fixture.startWithFiles(t, user), singleFileTorrent()]
    await f.addAndDownload(torrent)
    f.assertExactFiles({ ...user, 'film (3).mkv': torrent.data })
  })

  test("a longer file that starts with the torrent's data is not truncated", async (t) => {
    const torrent = singleFileTorrent()
    const user = { 'film.mkv': Buffer.concat([torrent.data, USER_BYTES]) }
    const f = await Fixture.startWithFiles(t, user)
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'keepBoth')
    f.assertExactFiles({ ...user, 'film (2).mkv': torrent.data })
  })

  test("a user's file with the name of an empty file in the torrent is not truncated or deleted", async (t) => {
    const torrent = testTorrent('album', { a: randomBytes(100), notes: Buffer.alloc(0) })
    const f = await Fixture.startWithFiles(t, { 'album/notes': USER_BYTES })
    await f.addAndDownload(torrent)
    await f.assertComplete(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'album/notes': USER_BYTES })
  })

  for (const [title, path] of [
    ['a file where the top directory belongs', 'album'],
    ['a file where a subdirectory belongs', 'album/cd2'],
    ['a directory where a file belongs', 'album/one.flac/notes'],
  ] as const)
    test(`${title} is left unchanged, and the download finishes`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t, { [path]: USER_BYTES }), twoFileTorrent()]
      await f.addAndDownload(torrent)
      await f.assertComplete(torrent)
      await f.removeWithData(torrent)
      f.assertExactFiles({ [path]: USER_BYTES })
    })

  for (const start of ['paused', 'now'] as const)
    test(`a user's file created between add and the first piece is not overwritten (start: ${start})`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndCheck(torrent, { start })
      f.writeFiles({ 'film.mkv.new': USER_BYTES })
      fs.renameSync(f.downloadPath('film.mkv.new'), f.downloadPath('film.mkv'))
      await f.runAndWaitForCheck('resume', torrent)
      await f.fetchFromSeeder(torrent)
      f.assertExactFiles({ 'film.mkv': USER_BYTES, 'film (2).mkv': torrent.data })
    })

  test('selecting a skipped file does not overwrite an unrelated file at its path', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    const select = (priority: 'skip' | 'normal') =>
      f.client.request({ command: 'prioritize', torrent: torrent.infoHash, files: [{ file: 1, priority }] })
    await f.addAndCheck(torrent, { start: 'paused' })
    await select('skip')
    await f.runAndWaitForCheck('resume', torrent)
    await f.fetchFromSeeder(torrent)
    f.writeFiles({ 'album/cd2/two.flac': USER_BYTES })
    await select('normal')
    await f.waitForState(torrent, ({ sizeBytes }) => sizeBytes === torrent.data.length)
    await f.fetchFromSeeder(torrent)
    await f.assertComplete(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'album/cd2/two.flac': USER_BYTES })
  })

  test('a magnet link does not overwrite a file with the name in its metadata', async (t) => {
    const [f, other] = [
      await Fixture.startWithFiles(t, { 'film.mkv': USER_BYTES }),
      await Fixture.startWithFiles(t, fileContentsByPath(singleFileTorrent())),
    ]
    const torrent = await other.publishAndSeed('film.mkv')
    const { listenPort } = (await other.client.request({ command: 'list' })).agent
    const magnet = `magnet:?xt=urn:btih:${torrent.infoHash}&x.pe=127.0.0.1:${listenPort}`
    await f.client.request({ command: 'add', source: { kind: 'magnet', magnet } })
    await f.waitForState(torrent, 'seeding')
    f.assertExactFiles({
      'film.mkv': USER_BYTES,
      'film (2).mkv': fs.readFileSync(other.downloadPath('film.mkv')),
    })
  })

  test('add --overwrite replaces and truncates an unrelated file', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t, { 'film.mkv': USER_BYTES }), singleFileTorrent()]
    await f.addAndDownload(torrent, { overwrite: true })
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test("add --overwrite does not change another torrent's file or the target of a symlink", async (t) => {
    const [f, first, second, third] = [
      await Fixture.startWithFiles(t, { user: USER_BYTES }),
      singleFileTorrent(),
      singleFileTorrent(),
      singleFileTorrent('link'),
    ]
    f.createSymlink('user', 'link')
    await f.addAndDownload(first)
    for (const torrent of [second, third]) await f.addAndDownload(torrent, { overwrite: true })
    for (const torrent of [first, second, third]) await f.assertComplete(torrent)
    f.assertFileContent('user', USER_BYTES)
  })
})

describe("another client's partial download", CONCURRENT_TEST_OPTIONS, () => {
  const PARTIAL_FILE_MAKERS: Record<string, (data: Buffer) => Buffer> = {
    'with zeros': (data) => Buffer.from(data).fill(0, PIECE_BYTES, 2 * PIECE_BYTES),
    'that is too short': (data) => data.subarray(0, 2 * PIECE_BYTES),
  }
  for (const [title, partial] of Object.entries(PARTIAL_FILE_MAKERS))
    test(`a partial file ${title} is completed in place, and remove --data keeps it`, async (t) => {
      const torrent = singleFileTorrent()
      const f = await Fixture.startWithFiles(t, { 'film.mkv': partial(torrent.data) })
      await f.addAndDownload(torrent)
      f.assertExactFiles(fileContentsByPath(torrent))
      assert.ok(f.seeder.sentBytes(torrent) <= PIECE_BYTES)
      const removed = await f.removeWithData(torrent)
      f.assertExactFiles(fileContentsByPath(torrent))
      assertReportedKeptFiles(removed, { 'film.mkv': 'adopted' })
    })

  test('if one of two files already exists, the other is downloaded beside it, and remove --data deletes only that', async (t) => {
    const torrent = twoFileTorrent()
    const f = await Fixture.startWithFiles(t, { 'album/one.flac': torrent.files[0]!.data })
    await f.addAndDownload(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'album/one.flac': torrent.files[0]!.data })
  })

  test('an existing file with one wrong piece is left unchanged, and keep-both copies its good pieces', async (t) => {
    const torrent = singleFileTorrent()
    const f = await Fixture.startWithFiles(t, { 'film.mkv': copyWithUserEdit(torrent.data) })
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'keepBoth')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ 'film.mkv': copyWithUserEdit(torrent.data), 'film (2).mkv': torrent.data })
    assert.equal(f.seeder.sentBytes(torrent), PIECE_BYTES)
    const { log } = await f.client.request({ command: 'show', torrent: torrent.infoHash, parts: ['log'] })
    assert.ok(log!.some(({ kind, detail }) => kind === 'conflict' && detail.includes('film')))
  })

  test('an existing partial file with a second hard link is left unchanged, and keep-both uses another file', async (t) => {
    const torrent = singleFileTorrent()
    const partial = PARTIAL_FILE_MAKERS['with zeros']!(torrent.data)
    const f = await Fixture.startWithFiles(t, { 'film.mkv': partial })
    fs.linkSync(f.downloadPath('film.mkv'), join(f.forbiddenDir, 'backup'))
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'keepBoth')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ backup: partial }, f.forbiddenDir)
    await f.assertComplete(torrent)
  })
})

describe('remove --data', CONCURRENT_TEST_OPTIONS, () => {
  test('remove --data deletes the download and its directories, also after a restart', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    await f.restartAgent()
    const removed = await f.removeWithData(torrent)
    assert.deepEqual(fs.readdirSync(f.downloadDir), [])
    assert.deepEqual(removed, { deleted: 2, keptCount: 0, kept: [] })
  })

  test('remove --data deletes an empty file even if a crash kept its creation from being recorded', async (t) => {
    const [f, torrent] = [
      await Fixture.startWithFiles(t),
      testTorrent('album', { a: USER_BYTES, empty: Buffer.alloc(0) }),
    ]
    await f.addAndCheck(torrent)
    await f.stopAgent()
    assert.match(readStateText(f.statePath, 'ledger'), /"created"/)
    editState(f.statePath, 'ledger', (text) => text.replaceAll('"created"', '"none"'))
    await f.restartAgent()
    await f.removeWithData(torrent)
    f.assertExactFiles({})
  })

  test('removing an incomplete torrent with its data deletes its files', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 3)
    await f.removeWithData(torrent)
    assert.deepEqual(fs.readdirSync(f.downloadDir), [])
  })

  test("remove --data keeps the user's empty directory and the user's files beside the download", async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    fs.mkdirSync(f.downloadPath('album/cd2'), { recursive: true })
    await f.addAndDownload(torrent)
    f.writeFiles({ 'album/cover.jpg': USER_BYTES })
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'album/cover.jpg': USER_BYTES })
    assert.ok(fs.existsSync(f.downloadPath('album/cd2')), "the user's directory was deleted")
  })

  test("remove --data on a torrent that never started keeps another torrent's file of the same name", async (t) => {
    const [f, first, second] = [await Fixture.startWithFiles(t), singleFileTorrent(), singleFileTorrent()]
    await f.addAndDownload(first)
    await f.addAndCheck(second, { start: 'metadata' })
    await f.removeWithData(second)
    f.assertExactFiles(fileContentsByPath(first))
    await f.assertComplete(first)
  })

  for (const adopted of [false, true])
    test(`remove --data on a paused torrent keeps and reports an unrelated file (adopted: ${adopted})`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t, { 'film.mkv': USER_BYTES }), singleFileTorrent()]
      await f.addAndCheck(torrent, { start: 'paused' })
      const removed = await f.removeWithData(torrent, adopted ? { adopted } : {})
      f.assertExactFiles({ 'film.mkv': USER_BYTES })
      assert.deepEqual([removed.deleted, removed.keptCount], [0, 1])
    })

  for (const state of ['unchecked', 'paused', 'running', 'begun'] as const)
    test(`remove --data --adopted keeps a copy that a torrent has not shown as its own (${state})`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndCheck(torrent, state === 'unchecked' ? { start: 'paused' } : {})
      if (state === 'begun') await f.fetchFromSeeder(torrent, 1)
      if (state !== 'running') await f.runAndWaitForCheck('pause', torrent)
      await awaitFileClock()
      f.writeFiles({ copy: torrent.data })
      fs.renameSync(f.downloadPath('copy'), f.downloadPath(torrent.name))
      assertReportedKeptFiles(await f.removeWithData(torrent, { adopted: true }), { 'film.mkv': 'adopted' })
      f.assertExactFiles(fileContentsByPath(torrent))
    })

  test('remove --data deletes preexisting files only with --adopted', async (t) => {
    const torrent = twoFileTorrent()
    const f = await Fixture.startWithFiles(t, fileContentsByPath(torrent))
    const removed = await f.removeWithData(await f.addAndCheck(torrent))
    f.assertExactFiles(fileContentsByPath(torrent))
    assertReportedKeptFiles(removed, { 'one.flac': 'adopted', 'two.flac': 'adopted' })
    assert.equal((await f.removeWithData(await f.addAndCheck(torrent), { adopted: true })).deleted, 2)
    f.assertExactFiles({})
  })

  for (const adopted of [false, true])
    test(`remove --data keeps published files (adopted: ${adopted})`, async (t) => {
      const torrent = twoFileTorrent()
      const f = await Fixture.startWithFiles(t, fileContentsByPath(torrent))
      const removed = await f.removeWithData(await f.publishAndSeed('album'), { adopted })
      f.assertExactFiles(fileContentsByPath(torrent))
      assertReportedKeptFiles(removed, { 'one.flac': 'published', 'two.flac': 'published' })
    })

  test('remove --data keeps a download that was removed without data and added again', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
    await f.addAndCheck(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('remove --data deletes an identical copy that replaced the download', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.stopAgent()
    fs.rmSync(f.downloadPath('film.mkv'))
    f.writeFiles(fileContentsByPath(torrent))
    await f.restartAgent()
    await f.assertComplete(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles({})
  })

  test('remove --data does not follow a symlink that replaced the download', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    fs.renameSync(f.downloadPath('album'), join(f.forbiddenDir, 'album'))
    f.createSymlink(join(f.forbiddenDir, 'album'), 'album')
    const removed = await f.removeWithData(torrent)
    f.assertExactFiles(fileContentsByPath(torrent), f.forbiddenDir)
    assertReportedKeptFiles(removed, { 'one.flac': 'outside', 'two.flac': 'outside' })
  })

  test('remove --data, move and rename are rejected for a torrent from the publish directory', async (t) => {
    const f = await Fixture.createWithoutAgent(t)
    const publishDir = join(f.baseDir, 'public')
    const torrent = singleFileTorrent()
    f.writeFiles(fileContentsByPath(torrent, publishDir))
    const origin = { path: join(publishDir, 'film.mkv'), fingerprint: '' }
    await f.restartAgent({ shareDirs: [publishDir] })
    await f.addAndCheck(torrent, { folder: publishDir, start: 'paused' })
    await f.stopAgent()
    // Editing the torrent's record avoids waiting for the scans of the publish directory.
    f.editStoredRecord(torrent, { published: true, paused: false, origin })
    await f.restartAgent()
    await assert.rejects(f.removeWithData(torrent), /publish-dir/)
    await assert.rejects(f.removeWithData(torrent, { adopted: true }), /publish-dir/)
    await assert.rejects(f.move(torrent, '.'), /publish-dir/)
    await assert.rejects(f.rename(torrent, 0, 'other'), /publish-dir/)
    f.assertExactFiles(fileContentsByPath(torrent), publishDir)
    await f.assertComplete(torrent)
  })
})

describe('a download that the user changes', CONCURRENT_TEST_OPTIONS, () => {
  for (const [origin, change] of Object.entries(USER_FILE_EDITS)) {
    const keepsNoPiece = origin === 'deleted and created again'

    test(`remove --data keeps a downloaded file that was ${origin}`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      const data = change(f.downloadPath('film.mkv'), torrent.data)
      const removed = await f.removeWithData(torrent)
      f.assertExactFiles({ 'film.mkv': data })
      assert.equal(removed.keptCount, 1)
    })

    test(`a file is downloaded again under a new name if it was ${origin} while the agent was stopped`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      await f.stopAgent()
      const data = change(f.downloadPath('film.mkv'), torrent.data)
      await f.restartAgent()
      await f.waitUntilChecked(torrent)
      // The stream ends if the torrent fails, and otherwise waits for the new copy.
      const streamed = f.stream(torrent)
      if (keepsNoPiece) await f.waitForState(torrent, 'downloading')
      else assert.ok((await streamed) === null)
      if (!keepsNoPiece) await f.resolveConflict(torrent, 'keepBoth')
      await f.fetchFromSeeder(torrent)
      assert.ok((await streamed)?.equals(torrent.data) ?? true)
      f.assertExactFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
      await f.removeWithData(torrent)
      f.assertExactFiles({ 'film.mkv': data })
    })

    test(`an incomplete file that was ${origin} during a pause is not written again`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndCheck(torrent)
      await f.fetchFromSeeder(torrent, 1)
      await f.runAndWaitForCheck('pause', torrent)
      const data = change(f.downloadPath('film.mkv'), fs.readFileSync(f.downloadPath('film.mkv')))
      await f.runAndWaitForCheck('resume', torrent)
      // The other changes damage the only piece.
      if (origin === 'appended to') await f.resolveConflict(torrent, 'keepBoth')
      await f.fetchFromSeeder(torrent)
      f.assertExactFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
    })
  }

  test('remove --data keeps an edited download even with --adopted', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
    assertReportedKeptFiles(await f.removeWithData(torrent, { adopted: true }), { 'film.mkv': 'modified' })
    f.assertExactFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
  })

  test("if the user replaces a file during its download, the user's file is unchanged and a copy is completed", async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    const data = USER_FILE_EDITS['replaced by a rename']!(f.downloadPath('film.mkv'), USER_BYTES)
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
  })

  test('a peer that the user has added is dialed again when a complete torrent loses its data', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.waitForState(torrent, ({ peers }) => peers === 0)
    USER_FILE_EDITS['replaced by a rename']!(f.downloadPath('film.mkv'), USER_BYTES)
    await f.runAndWaitForCheck('verify', torrent)
    assert.deepEqual(await f.assertComplete(torrent), ['film (2).mkv'])
  })

  test('a seeding torrent detects that the user edited its file, keeps the edit and restores the data in a copy', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
    // The periodic scan notices the edit, and the next read of the edited piece proves it.
    while ((await f.waitUntilChecked(torrent)).state === 'seeding') {
      assert.ok((await f.stream(torrent))?.equals(torrent.data) ?? true)
      await sleep(100)
    }
    await f.resolveConflict(torrent, 'keepBoth')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ 'film.mkv': copyWithUserEdit(torrent.data), 'film (2).mkv': torrent.data })
  })

  for (const overwrite of [false, true])
    test(`verify repairs an edited file in place only with --overwrite (overwrite: ${overwrite})`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      await f.runAndWaitForCheck('pause', torrent)
      f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
      await f.client.request({
        command: 'verify',
        torrents: [torrent.infoHash],
        ...(overwrite && { overwrite }),
      })
      await f.runAndWaitForCheck('resume', torrent)
      if (!overwrite) await f.resolveConflict(torrent, 'keepBoth')
      await f.fetchFromSeeder(torrent)
      f.assertExactFiles(
        overwrite
          ? fileContentsByPath(torrent)
          : { 'film.mkv': copyWithUserEdit(torrent.data), 'film (2).mkv': torrent.data },
      )
    })

  test('a torrent fails while one of its files is missing, and recovers when the file is back', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    fs.renameSync(f.downloadPath('album/one.flac'), f.downloadPath('away'))
    assert.match((await f.waitForState(torrent, 'failed')).problem!, /one\.flac/)
    fs.renameSync(f.downloadPath('away'), f.downloadPath('album/one.flac'))
    await f.assertComplete(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('verify makes a torrent download a missing file again', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    fs.rmSync(f.downloadPath('album/one.flac'))
    await f.restartAgent()
    await f.waitForState(torrent, 'failed')
    await f.runAndWaitForCheck('verify', torrent)
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })
})

describe('a published file', CONCURRENT_TEST_OPTIONS, () => {
  for (const [origin, change] of Object.entries(USER_FILE_EDITS))
    test(`a published file that was ${origin} is reported as changed and not restored from peers`, async (t) => {
      const original = singleFileTorrent()
      const f = await Fixture.startWithFiles(t, fileContentsByPath(original))
      const torrent = { ...original, infoHash: (await f.publishAndSeed('film.mkv')).infoHash }
      await f.stopAgent()
      const data = change(f.downloadPath('film.mkv'), torrent.data)
      await f.restartAgent()
      await f.waitUntilChecked(torrent)
      f.seeder.offerPieces(torrent)
      const peers = [f.seeder.address]
      await f.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers }).catch(ignoreError)
      assert.ok((await f.stream(torrent)) === null)
      const { problem } = await f.waitForState(torrent, 'failed')
      f.assertExactFiles({ 'film.mkv': data })
      assert.match(problem!, /film\.mkv/)
      await assert.rejects(
        f.client.request({ command: 'verify', torrents: [torrent.infoHash], overwrite: true }),
      )
      assert.equal((await f.runAndWaitForCheck('verify', torrent)).state, 'failed')
      f.assertExactFiles({ 'film.mkv': data })
    })

  test('a published file is not repaired by another torrent that sees it as a partial download', async (t) => {
    const torrent = singleFileTorrent()
    const partial = Buffer.from(torrent.data).fill(0, PIECE_BYTES)
    const f = await Fixture.startWithFiles(t, { 'film.mkv': partial })
    await f.publishAndSeed('film.mkv')
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ 'film.mkv': partial, 'film (2).mkv': torrent.data })
  })
})

describe('two torrents with the same files', CONCURRENT_TEST_OPTIONS, () => {
  for (const order of ['downloader', 'cross-seed'])
    test(`files that two torrents share are kept until both torrents are removed (${order} first)`, async (t) => {
      const [f, first] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      const both = [first, makeCrossSeedTorrent(first)]
      await f.addAndDownload(first)
      assert.equal((await f.addAndCheck(both[1]!)).state, 'seeding')
      if (order === 'cross-seed') both.reverse()
      await f.runAndWaitForCheck('pause', both[1]!)
      await f.restartAgent()
      const removed = await f.removeWithData(both[0]!, order === 'cross-seed' ? { adopted: true } : {})
      f.assertExactFiles(fileContentsByPath(first))
      assertReportedKeptFiles(removed, { 'one.flac': 'shared', 'two.flac': 'shared' })
      await f.removeWithData(both[1]!)
      assert.deepEqual(fs.readdirSync(f.downloadDir), [])
    })

  test('two torrents with the same content download into the same files', async (t) => {
    const [f, first] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    const second = makeCrossSeedTorrent(first)
    await f.addAndCheck(first)
    await f.fetchFromSeeder(first, 2)
    await f.addAndDownload(second)
    await f.fetchFromSeeder(first)
    f.assertExactFiles(fileContentsByPath(first))
  })

  test('remove --data keeps a download that is also published as another torrent', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.publishAndSeed('film.mkv')
    await f.removeWithData(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('remove --data keeps a download that another torrent reaches through a symlink', async (t) => {
    const [f, first] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(first)
    f.createSymlink('film.mkv', 'links/film.mkv')
    await f.addAndCheck(makeCrossSeedTorrent(first), { folder: f.downloadPath('links') })
    await f.removeWithData(first)
    f.assertExactFiles(fileContentsByPath(first))
    await f.assertComplete(makeCrossSeedTorrent(first))
  })

  for (const command of ['move', 'move to another file system', 'rename'])
    test(`two torrents that share files both stay complete after one gets a ${command}`, async (t) => {
      const [f, first] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      const second = makeCrossSeedTorrent(first)
      await f.addAndDownload(first)
      await f.addAndCheck(second)
      if (command === 'rename') await f.rename(first, 0, 'renamed.flac')
      else await f.move(first, command === 'move' ? 'done' : f.shareDir)
      for (const torrent of [first, second]) await f.assertComplete(torrent)
      await f.removeWithData(first)
      await f.assertComplete(second)
      await f.removeWithData(second)
      for (const directory of [f.downloadDir, f.shareDir]) f.assertExactFiles({}, directory)
    })
})

describe('move and rename', CONCURRENT_TEST_OPTIONS, () => {
  test('a move to a symlink to the same directory changes nothing', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    f.createSymlink('.', 'alias')
    await f.move(torrent, 'alias')
    f.assertExactFiles(fileContentsByPath(torrent))
    await f.assertComplete(torrent)
  })

  test('a move to the real path of a directory that became a symlink changes nothing', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent, { folder: f.downloadPath('old') })
    fs.renameSync(f.downloadPath('old'), f.downloadPath('new'))
    f.createSymlink('new', 'old')
    await f.move(torrent, 'new')
    f.assertExactFiles(fileContentsByPath(torrent, 'new'))
    await f.assertComplete(torrent)
  })

  for (const [title, target] of [
    ['directory', 'album'],
    ['file', 'album/one.flac'],
  ] as const)
    test(`a move loses no data if its target is a symlink back to the source ${title}`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      await f.addAndDownload(torrent)
      f.createSymlink(target, `done/${target}`)
      await f.move(torrent, 'done').catch(ignoreError)
      await f.assertComplete(torrent)
    })

  for (const fileSystem of ['the same', 'another']) {
    const options = fileSystem === 'another' ? SKIP_WITHOUT_SECOND_FS : {}
    const target = (f: Fixture): string => (fileSystem === 'another' ? f.shareDir : f.downloadPath('done'))

    test(
      `a move on ${fileSystem} file system preserves which files remove --data deletes`,
      options,
      async (t) => {
        const torrent = twoFileTorrent()
        const adopted = { 'album/one.flac': torrent.files[0]!.data }
        const f = await Fixture.startWithFiles(t, { ...adopted, 'album/cover.jpg': USER_BYTES })
        await f.addAndDownload(torrent)
        await f.move(torrent, target(f))
        f.assertExactFiles(fileContentsByPath(torrent), target(f))
        f.assertExactFiles({ 'cover.jpg': USER_BYTES }, 'album')
        await f.restartAgent()
        await f.removeWithData(torrent)
        f.assertExactFiles(adopted, target(f))
      },
    )

    test(
      `a move on ${fileSystem} file system does not overwrite a file of equal size`,
      options,
      async (t) => {
        const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
        await f.addAndDownload(torrent)
        const path = join(target(f), 'film.mkv')
        f.writeFiles({ [path]: copyWithUserEdit(torrent.data) })
        await f.move(torrent, target(f)).catch(ignoreError)
        await f.assertComplete(torrent)
        await f.removeWithData(torrent)
        f.assertFileContent(path, copyWithUserEdit(torrent.data))
      },
    )
  }

  test('an interrupted move reports an error if its target is now taken, and a move elsewhere succeeds', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    await f.stopAgent()
    // Simulate a crash during a move, after the new folder was saved but before any file was moved.
    f.editStoredRecord(torrent, { folder: f.downloadPath('done'), previousFolders: [f.downloadDir] })
    f.writeFiles({ 'done/album': USER_BYTES })
    await f.restartAgent()
    assert.match((await f.waitForState(torrent, 'failed')).problem!, /done.album/)
    await f.move(torrent, 'elsewhere')
    await f.assertComplete(torrent)
    f.assertExactFiles({ 'done/album': USER_BYTES, ...fileContentsByPath(torrent, 'elsewhere') })
  })

  test("after a move to a directory with the user's identical copy, remove --data does not delete that copy", async (t) => {
    const torrent = singleFileTorrent()
    const f = await Fixture.startWithFiles(t, fileContentsByPath(torrent, 'done'))
    await f.addAndDownload(torrent)
    await f.move(torrent, 'done').catch(ignoreError)
    await f.removeWithData(torrent)
    f.assertFileContent('done/film.mkv', torrent.data)
  })

  test('a torrent that never started does not move or rename an unrelated file of the same name', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t, { 'film.mkv': USER_BYTES }), singleFileTorrent()]
    await f.addAndCheck(torrent, { start: 'paused' })
    await f.rename(torrent, 0, 'other.mkv')
    await f.move(torrent, 'done')
    await f.runAndWaitForCheck('resume', torrent)
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ 'film.mkv': USER_BYTES, 'done/other.mkv': torrent.data })
  })

  test("a rename onto a user's file or a dangling symlink is rejected", async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t, { user: USER_BYTES }), singleFileTorrent()]
    f.createSymlink(join(f.forbiddenDir, 'missing'), 'dangling')
    await f.addAndDownload(torrent)
    for (const name of ['user', 'dangling']) await assert.rejects(f.rename(torrent, 0, name))
    f.assertExactFiles({ user: USER_BYTES, ...fileContentsByPath(torrent) })
    await f.assertComplete(torrent)
  })

  test('renaming a file to the path that another torrent has yet to download corrupts neither torrent', async (t) => {
    const [f, first, second] = [
      await Fixture.startWithFiles(t),
      singleFileTorrent(),
      singleFileTorrent('other.mkv'),
    ]
    await f.addAndDownload(first)
    await f.addAndCheck(second)
    await f.rename(first, 0, 'other.mkv').catch(ignoreError)
    await f.fetchFromSeeder(second)
    for (const torrent of [first, second]) await f.assertComplete(torrent)
  })

  test('remove deletes a renamed file, and keeps a new file with the old name', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.rename(torrent, 0, 'other.mkv')
    f.writeFiles({ 'film.mkv': USER_BYTES })
    await f.restartAgent()
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'film.mkv': USER_BYTES })
  })
})

describe("the agent's data directory inside the download directory", CONCURRENT_TEST_OPTIONS, () => {
  for (const name of ['skep-data', 'alias'])
    test(`a torrent named ${name} cannot write into the data directory`, async (t) => {
      const f = await Fixture.createWithoutAgent(t)
      f.createSymlink('skep-data', 'alias')
      await f.restartAgent({ dataDir: f.downloadPath('skep-data/agent') })
      const token = fs.readFileSync(f.downloadPath('skep-data/agent/control-token'))
      const torrent = testTorrent(name, {
        'agent/control-token': USER_BYTES,
        'agent/torrents/new': USER_BYTES,
      })
      await f.addAndDownload(torrent, name === 'alias' ? { overwrite: true } : {})
      f.assertFileContent('skep-data/agent/control-token', token)
      assert.ok(!fs.existsSync(f.downloadPath('skep-data/agent/torrents/new')))
      await f.assertComplete(torrent)
    })

  test('a torrent cannot create new files in the data directory', async (t) => {
    const f = await Fixture.createWithoutAgent(t)
    await f.restartAgent({ dataDir: f.downloadPath('skep-data/agent') })
    await f.addAndDownload(testTorrent('skep-data', { 'agent/settings.json': USER_BYTES }))
    assert.ok(!fs.existsSync(f.downloadPath('skep-data/agent/settings.json')))
  })

  test('add, move and publish reject paths in the data directory', async (t) => {
    const [f, torrent] = [
      await Fixture.createWithoutAgent(t),
      testTorrent('agent', { 'settings.json': USER_BYTES }),
    ]
    const dataDir = f.downloadPath('skep-data/agent')
    await f.restartAgent({ dataDir })
    await assert.rejects(f.addAndCheck(singleFileTorrent(), { folder: dataDir }))
    await assert.rejects(f.publishAndSeed(join(dataDir, 'control-token')))
    await f.addAndDownload(torrent)
    await assert.rejects(f.move(torrent, dataDir))
    await f.move(torrent, 'skep-data').catch(ignoreError)
    assert.ok(!fs.existsSync(join(dataDir, 'settings.json')))
    await f.assertComplete(torrent)
  })
})
