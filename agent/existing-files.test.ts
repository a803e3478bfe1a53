// Existing libraries: the agent uses files as other clients named them and as the user linked or moved them.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { album, CONCURRENT_TEST_OPTIONS, edited, Fixture, filesOf, film } from './ownership.case.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from './seeder.case.ts'

const torrentWithPaths = (name: string, paths: readonly string[]): TestTorrent =>
  testTorrent(name, Object.fromEntries(paths.map((path) => [path, randomBytes(9000)])))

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
      const f = await Fixture.start(t, filesOf(torrent))
      assert.equal((await f.add(torrent)).state, 'seeding')
      f.assertFiles(filesOf(torrent))
    })

    test(`a download keeps ${title}, also when it moves`, async (t) => {
      const f = await Fixture.start(t)
      await f.download(torrent)
      f.assertFiles(filesOf(torrent))
      await f.move(torrent, f.shared)
      f.assertFiles(filesOf(torrent), f.shared)
      await f.removeData(torrent)
      for (const directory of [f.downloads, f.shared]) assert.deepEqual(fs.readdirSync(directory), [])
    })
  }

  test('names that the file system rejects are shortened, stay distinct and keep their extension', async (t) => {
    const long = '語'.repeat(100)
    const [f, torrent] = [await Fixture.start(t), torrentWithPaths(long, [`${long}1.mkv`, `${long}2.mkv`])]
    await f.download(torrent)
    await f.restart()
    for (const path of await f.assertComplete(torrent)) assert.match(path, /^語+\/語+.*\.mkv$/)
  })

  test('a 255-byte file name that is already in use still gets a number suffix', async (t) => {
    const name = `${'f'.repeat(251)}.mkv`
    const [f, first, second] = [await Fixture.start(t), film(name), film(name)]
    for (const torrent of [first, second]) await f.download(torrent)
    for (const torrent of [first, second]) await f.assertComplete(torrent)
  })

  test('no file name in a torrent can escape the download directory', async (t) => {
    const f = await Fixture.start(t)
    for (const torrent of [torrentWithPaths('..', ['outside/a']), torrentWithPaths('a', ['../../outside/b'])])
      await f.add(torrent).then(
        () => f.fetch(torrent),
        () => {},
      )
    f.assertFiles({}, f.outside)
  })

  test('a download that version 0.4.0 started keeps its file paths after an upgrade', async (t) => {
    const torrent = torrentWithPaths('Live: 1999', ['Why?.flac', 'aux.c', 'Docs/a', 'docs/b', 'R.E.M./a'])
    const paths = ['Why_.flac', '_aux.c', 'Docs/a', 'Docs/b', 'R.E.M_/a'].map((path) => `Live_ 1999/${path}`)
    const files = Object.fromEntries(paths.map((path, i) => [path, torrent.files[i]!.data]))
    const f = await Fixture.create(t)
    f.write(files)
    f.writeOldState(torrent, { paths })
    for (let start = 0; start < 2; start++) {
      await f.restart()
      assert.equal((await f.checked(torrent)).state, 'seeding')
      f.assertFiles(files)
    }
    assert.deepEqual(await f.assertComplete(torrent), paths)
  })
})

describe('symlinks', CONCURRENT_TEST_OPTIONS, () => {
  for (const [title, links] of Object.entries({
    'the top directory': ['album'],
    'a file and a subdirectory': ['album/one.flac', 'album/cd2'],
  })) {
    const linked = async (f: Fixture, torrent: TestTorrent): Promise<void> => {
      f.write(filesOf(torrent, f.outside))
      for (const link of links) f.symlink(join(f.outside, link), link)
      assert.equal((await f.add(torrent)).state, 'seeding')
    }

    test(`the agent seeds data that it reaches through symlinks to ${title}`, async (t) => {
      const [f, peer, torrent] = [await Fixture.start(t), await Fixture.start(t), album()]
      await linked(f, torrent)
      await peer.add(torrent)
      const { listenPort } = (await f.client.request({ command: 'list' })).agent
      const peers = [`127.0.0.1:${listenPort}`]
      await peer.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers })
      await peer.assertComplete(torrent)
      f.assertFiles({})
    })

    test(`rename, move and remove leave the targets of links to ${title} alone`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      await linked(f, torrent)
      await f.rename(torrent, 1, 'renamed').catch(() => {})
      await f.move(torrent, 'done')
      await f.assertComplete(torrent)
      await f.removeData(torrent, { adopted: true })
      f.assertFiles(filesOf(torrent), f.outside)
    })
  }

  test('remove keeps preexisting files behind a symlink that leads out of the allowed directories', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    f.write(filesOf(torrent, f.outside))
    f.symlink(join(f.outside, 'album'), 'album')
    await f.add(torrent)
    await f.removeData(torrent, { adopted: true })
    f.assertFiles(filesOf(torrent), f.outside)
  })

  for (const [title, link, target] of [
    ['an empty directory', 'album', ''],
    ['an empty subdirectory', 'album/cd2', ''],
    ['a missing directory', 'album', 'missing'],
    ['a missing file', 'album/one.flac', 'missing'],
  ] as const)
    test(`nothing is written through a symlink to ${title} outside the allowed directories`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      f.symlink(join(f.outside, target), link)
      await f.download(torrent)
      await f.assertComplete(torrent)
      await f.removeData(torrent)
      assert.deepEqual(fs.readdirSync(f.outside), [])
      assert.ok(fs.lstatSync(f.path(link)).isSymbolicLink())
    })

  test('nothing is written through a symlink that appears after the torrent was added', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.add(torrent)
    fs.rmSync(f.path('album'), { recursive: true, force: true })
    f.symlink(f.outside, 'album')
    await f.fetch(torrent)
    assert.deepEqual(fs.readdirSync(f.outside), [])
    await f.assertComplete(torrent)
  })

  test('a partial download behind a symlink out of the allowed directories is completed on a copy', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    const partial = Buffer.from(torrent.data).fill(0, PIECE_BYTES)
    f.write({ [join(f.outside, 'partial')]: partial })
    f.symlink(join(f.outside, 'partial'), 'film.mkv')
    await f.download(torrent)
    f.assertFiles({ partial }, f.outside)
    await f.assertComplete(torrent)
  })

  test('a symlink that points to itself does not stop the download', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    f.symlink('album', 'album')
    await f.download(torrent)
    await f.assertComplete(torrent)
  })

  test('a download directory that is a link works', async (t) => {
    const [f, torrent] = [await Fixture.create(t), album()]
    fs.rmdirSync(f.downloads)
    fs.symlinkSync(f.outside, f.downloads)
    await f.restart()
    await f.download(torrent)
    f.assertFiles(filesOf(torrent), f.outside)
    await f.removeData(torrent)
    f.assertFiles({}, f.outside)
  })
})

describe('reusing data', CONCURRENT_TEST_OPTIONS, () => {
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
          await Fixture.start(t),
          release(randomBytes(700)),
          release(randomBytes(nfoBytes)),
        ]
        await f.download(first)
        await f.download(second)
        await f.assertComplete(first)
        assert.ok((await f.assertComplete(second)).includes('Film/film.mkv'), 'the film was copied')
        assert.ok(f.seeder.sentBytes(second) <= PIECE_BYTES)
        await f.removeData(first)
        await f.assertComplete(second)
        await f.removeData(second)
        f.assertFiles({})
      })

  test('an existing file is not overwritten if it differs only in a piece that spans the next file', async (t) => {
    const data = randomBytes(2 * PIECE_BYTES + 5000)
    const torrent = testTorrent('Film', { 'film.mkv': data, 'z.nfo': randomBytes(700) })
    const tagged = edited(data, data.length - 20)
    const f = await Fixture.start(t, { 'Film/film.mkv': tagged })
    await f.download(torrent)
    f.assertFile('Film/film.mkv', tagged)
    await f.assertComplete(torrent)
  })

  for (const state of ['running', 'stopped'])
    test(`move finds data that the user moved while the agent was ${state}`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      await f.download(torrent, { folder: f.path('old') })
      if (state === 'stopped') await f.stop()
      fs.cpSync(f.path('old'), f.shared, { recursive: true })
      fs.rmSync(f.path('old'), { recursive: true })
      if (state === 'stopped') await f.restart()
      await f.move(torrent, f.shared)
      await f.assertComplete(torrent)
      f.assertFiles(filesOf(torrent), f.shared)
      assert.deepEqual(fs.readdirSync(f.downloads), [])
    })

  test('move does not mistake unrelated files in the target directory for missing torrent data', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent, { folder: f.path('old') })
    fs.rmSync(f.path('old'), { recursive: true })
    const user = filesOf(film(), 'new')
    f.write(user)
    await f.move(torrent, 'new').catch(() => {})
    await f.removeData(torrent)
    f.assertFiles(user)
  })

  test('a download that the user hard-linked is still deleted by remove, and the link stays', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    fs.linkSync(f.path('film.mkv'), f.path('imported.mkv'))
    await f.restart()
    await f.assertComplete(torrent)
    await f.removeData(torrent)
    f.assertFiles({ 'imported.mkv': torrent.data })
  })

  test('a change of permissions or times does not make the torrent copy its file', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    fs.chmodSync(f.path('film.mkv'), 0o444)
    fs.utimesSync(f.path('film.mkv'), 1, 1)
    await f.restart()
    await f.assertComplete(torrent)
    f.assertFiles(filesOf(torrent))
  })
})
