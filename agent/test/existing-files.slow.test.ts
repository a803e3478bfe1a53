// Existing libraries: the agent uses files as other clients named them and as the user linked or moved them.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import {
  CONCURRENT_TEST_OPTIONS,
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  singleFileTorrent,
  twoFileTorrent,
} from './fixtures/ownership.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from './fixtures/seeder.ts'

function torrentWithPaths(name: string, paths: readonly string[]): TestTorrent {
  return testTorrent(name, Object.fromEntries(paths.map((path) => [path, randomBytes(9000)])))
}

describe('file names', {
  ...CONCURRENT_TEST_OPTIONS,
  skip: process.platform !== 'linux' && 'linux: the test runs only on Linux',
}, () => {
  for (const [title, torrent] of Object.entries({
    'characters that Windows forbids': torrentWithPaths('Live: 1999', ['Why?.flac', '"a" <b> |*']),
    'trailing dots and spaces': torrentWithPaths('R.E.M.', ['a', 'b. /c...', ' d ']),
    'Windows device names': torrentWithPaths('src', ['aux.c', 'CON', 'nul/com1.txt']),
    'names that differ in case': torrentWithPaths('src', ['Docs/a', 'docs/b', 'README', 'readme']),
    'names that differ in Unicode normalization': torrentWithPaths('src', ['caf\u00e9', 'cafe\u0301']),
    'names of 255 bytes': torrentWithPaths('d'.repeat(255), [`${'f'.repeat(251)}.mkv`, '語'.repeat(85)]),
    'paths of 2000 bytes': torrentWithPaths('deep', [`${`${'d'.repeat(199)}/`.repeat(10)}file`]),
  })) {
    test(`existing files with ${title} are seeded without being renamed`, async (t) => {
      const f = await Fixture.startWithFiles(t, fileContentsByPath(torrent))
      assert.equal((await f.addAndCheck(torrent)).state, 'seeding')
      f.assertExactFiles(fileContentsByPath(torrent))
    })

    test(`a torrent with ${title} keeps its file names when it is downloaded and moved`, async (t) => {
      const f = await Fixture.startWithFiles(t)
      await f.addAndDownload(torrent)
      f.assertExactFiles(fileContentsByPath(torrent))
      await f.move(torrent, f.shareDir)
      f.assertExactFiles(fileContentsByPath(torrent), f.shareDir)
      await f.removeWithData(torrent)
      for (const directory of [f.downloadDir, f.shareDir]) assert.deepEqual(fs.readdirSync(directory), [])
    })
  }

  test('file names that are too long for the file system are shortened, stay distinct and keep their extension', async (t) => {
    const long = '語'.repeat(100)
    const [f, torrent] = [
      await Fixture.startWithFiles(t),
      torrentWithPaths(long, [`${long}1.mkv`, `${long}2.mkv`]),
    ]
    await f.addAndDownload(torrent)
    await f.restartAgent()
    for (const path of await f.assertComplete(torrent)) assert.match(path, /^語+\/語+.*\.mkv$/)
  })

  test('a 255-byte file name that is already in use still gets a number suffix', async (t) => {
    const name = `${'f'.repeat(251)}.mkv`
    const [f, first, second] = [
      await Fixture.startWithFiles(t),
      singleFileTorrent(name),
      singleFileTorrent(name),
    ]
    for (const torrent of [first, second]) await f.addAndDownload(torrent)
    for (const torrent of [first, second]) await f.assertComplete(torrent)
  })

  test('no file name in a torrent can escape the download directory', async (t) => {
    const f = await Fixture.startWithFiles(t)
    for (const torrent of [torrentWithPaths('..', ['outside/a']), torrentWithPaths('a', ['../../outside/b'])])
      await f.addAndCheck(torrent).then(
        () => f.fetchFromSeeder(torrent),
        () => {},
      )
    f.assertExactFiles({}, f.forbiddenDir)
  })
})

describe('symlinks', CONCURRENT_TEST_OPTIONS, () => {
  for (const [title, links] of Object.entries({
    'the top directory': ['album'],
    'a file and a subdirectory': ['album/one.flac', 'album/cd2'],
  })) {
    const linked = async (f: Fixture, torrent: TestTorrent): Promise<void> => {
      f.writeFiles(fileContentsByPath(torrent, f.forbiddenDir))
      for (const link of links) f.createSymlink(join(f.forbiddenDir, link), link)
      assert.equal((await f.addAndCheck(torrent)).state, 'seeding')
    }

    test(`the agent seeds data that it reaches through symlinks to ${title}`, async (t) => {
      const [f, peer, torrent] = [
        await Fixture.startWithFiles(t),
        await Fixture.startWithFiles(t),
        twoFileTorrent(),
      ]
      await linked(f, torrent)
      await peer.addAndCheck(torrent)
      const { listenPort } = (await f.client.request({ command: 'list' })).agent
      const peers = [`127.0.0.1:${listenPort}`]
      await peer.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers })
      await peer.assertComplete(torrent)
      f.assertExactFiles({})
    })

    test(`rename, move and remove leave the targets of links to ${title} alone`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      await linked(f, torrent)
      await f.rename(torrent, 1, 'renamed').catch(() => {})
      await f.move(torrent, 'done')
      await f.assertComplete(torrent)
      await f.removeWithData(torrent, { adopted: true })
      f.assertExactFiles(fileContentsByPath(torrent), f.forbiddenDir)
    })
  }

  test('remove --data --adopted keeps preexisting files behind a symlink that leads out of the allowed directories', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    f.writeFiles(fileContentsByPath(torrent, f.forbiddenDir))
    f.createSymlink(join(f.forbiddenDir, 'album'), 'album')
    await f.addAndCheck(torrent)
    await f.removeWithData(torrent, { adopted: true })
    f.assertExactFiles(fileContentsByPath(torrent), f.forbiddenDir)
  })

  for (const [title, link, target] of [
    ['an empty directory', 'album', ''],
    ['an empty subdirectory', 'album/cd2', ''],
    ['a missing directory', 'album', 'missing'],
    ['a missing file', 'album/one.flac', 'missing'],
  ] as const)
    test(`nothing is written through a symlink to ${title} outside the allowed directories`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      f.createSymlink(join(f.forbiddenDir, target), link)
      await f.addAndDownload(torrent)
      await f.assertComplete(torrent)
      await f.removeWithData(torrent)
      assert.deepEqual(fs.readdirSync(f.forbiddenDir), [])
      assert.ok(fs.lstatSync(f.downloadPath(link)).isSymbolicLink())
    })

  test('nothing is written through a symlink that appears after the torrent was added', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    await f.addAndCheck(torrent)
    fs.rmSync(f.downloadPath('album'), { recursive: true, force: true })
    f.createSymlink(f.forbiddenDir, 'album')
    await f.fetchFromSeeder(torrent)
    assert.deepEqual(fs.readdirSync(f.forbiddenDir), [])
    await f.assertComplete(torrent)
  })

  test('a partial file that a symlink reaches outside the allowed directories is left alone; a copy is completed', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    const partial = Buffer.from(torrent.data).fill(0, PIECE_BYTES)
    f.writeFiles({ [join(f.forbiddenDir, 'partial')]: partial })
    f.createSymlink(join(f.forbiddenDir, 'partial'), 'film.mkv')
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ partial }, f.forbiddenDir)
    await f.assertComplete(torrent)
  })

  test('a symlink that points to itself does not stop the download', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    f.createSymlink('album', 'album')
    await f.addAndDownload(torrent)
    await f.assertComplete(torrent)
  })

  test('files are downloaded and removed normally if the download directory is a symlink', async (t) => {
    const [f, torrent] = [await Fixture.createWithoutAgent(t), twoFileTorrent()]
    fs.rmdirSync(f.downloadDir)
    fs.symlinkSync(f.forbiddenDir, f.downloadDir)
    await f.restartAgent()
    await f.addAndDownload(torrent)
    f.assertExactFiles(fileContentsByPath(torrent), f.forbiddenDir)
    await f.removeWithData(torrent)
    f.assertExactFiles({}, f.forbiddenDir)
  })
})

describe('reusing data that is already on disk', CONCURRENT_TEST_OPTIONS, () => {
  for (const [title, nfoBytes] of [
    ['the same length', 700],
    ['another length', 900],
  ] as const)
    for (const position of ['before', 'after'])
      test(`a second torrent reuses a downloaded film if only the .nfo file ${position} it differs (${title})`, async (t) => {
        const data = randomBytes(10 * PIECE_BYTES + 5000)
        const release = (nfo: Buffer): TestTorrent =>
          testTorrent(
            'Film',
            position === 'before' ? { 'a.nfo': nfo, 'film.mkv': data } : { 'film.mkv': data, 'z.nfo': nfo },
          )
        const [f, first, second] = [
          await Fixture.startWithFiles(t),
          release(randomBytes(700)),
          release(randomBytes(nfoBytes)),
        ]
        await f.addAndDownload(first)
        await f.addAndDownload(second)
        await f.assertComplete(first)
        assert.ok((await f.assertComplete(second)).includes('Film/film.mkv'), 'the film was copied')
        assert.ok(f.seeder.sentBytes(second) <= PIECE_BYTES)
        await f.removeWithData(first)
        await f.assertComplete(second)
        await f.removeWithData(second)
        f.assertExactFiles({})
      })

  test('an existing file is not overwritten if it differs only in a piece that spans the next file', async (t) => {
    const data = randomBytes(2 * PIECE_BYTES + 5000)
    const torrent = testTorrent('Film', { 'film.mkv': data, 'z.nfo': randomBytes(700) })
    const tagged = copyWithUserEdit(data, data.length - 20)
    const f = await Fixture.startWithFiles(t, { 'Film/film.mkv': tagged })
    await f.addAndCheck(torrent)
    await f.connectSeeder(torrent)
    await f.resolveConflict(torrent, 'keepBoth')
    await f.fetchFromSeeder(torrent)
    f.assertFileContent('Film/film.mkv', tagged)
    await f.assertComplete(torrent)
  })

  for (const state of ['running', 'stopped'])
    test(`move finds data that the user moved while the agent was ${state}`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
      await f.addAndDownload(torrent, { folder: f.downloadPath('old') })
      if (state === 'stopped') await f.stopAgent()
      fs.cpSync(f.downloadPath('old'), f.shareDir, { recursive: true })
      fs.rmSync(f.downloadPath('old'), { recursive: true })
      if (state === 'stopped') await f.restartAgent()
      await f.move(torrent, f.shareDir)
      await f.assertComplete(torrent)
      f.assertExactFiles(fileContentsByPath(torrent), f.shareDir)
      assert.deepEqual(fs.readdirSync(f.downloadDir), [])
    })

  test('move does not mistake unrelated files in the target directory for missing torrent data', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent, { folder: f.downloadPath('old') })
    fs.rmSync(f.downloadPath('old'), { recursive: true })
    const user = fileContentsByPath(singleFileTorrent(), 'new')
    f.writeFiles(user)
    await f.move(torrent, 'new').catch(() => {})
    await f.removeWithData(torrent)
    f.assertExactFiles(user)
  })

  test("remove --data deletes a download that the user hard-linked, and the user's link keeps the data", async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    fs.linkSync(f.downloadPath('film.mkv'), f.downloadPath('imported.mkv'))
    await f.restartAgent()
    await f.assertComplete(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles({ 'imported.mkv': torrent.data })
  })

  test("changing a downloaded file's permissions or timestamps is not treated as an edit, so no copy is made", async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    fs.chmodSync(f.downloadPath('film.mkv'), 0o444)
    fs.utimesSync(f.downloadPath('film.mkv'), 1, 1)
    await f.restartAgent()
    await f.assertComplete(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })
})
