// File ownership at its edges: hard links, linked directories, crashes, upgrades and torrents that share
// files.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import {
  album,
  CONCURRENT_TEST_OPTIONS,
  crossSeed,
  edited,
  Fixture,
  filesOf,
  film,
} from './ownership.case.ts'
import { PIECE_BYTES, testTorrent } from './seeder.case.ts'

describe('links', CONCURRENT_TEST_OPTIONS, () => {
  test('add --overwrite does not change a file that has a second hard link', async (t) => {
    const [userData, torrent] = [randomBytes(100_000), film()]
    const f = await Fixture.start(t, { 'film.mkv': userData })
    fs.linkSync(f.path('film.mkv'), join(f.outside, 'library.mkv'))
    await f.download(torrent, { overwrite: true })
    f.assertFiles({ 'film.mkv': userData, 'film (2).mkv': torrent.data })
  })

  for (const adopted of [false, true])
    test(`remove --data keeps files in a symlinked directory (adopted: ${adopted})`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      if (adopted) f.write(filesOf(torrent))
      else await f.download(torrent)
      fs.mkdirSync(f.path('library'))
      fs.renameSync(f.path('album'), f.path('library/album'))
      f.symlink('library/album', 'album')
      await f.add(torrent)
      const { kept } = await f.removeData(torrent, { adopted })
      assert.deepEqual(
        kept.map(({ reason }) => reason),
        ['symlink', 'symlink'],
      )
      f.assertFiles(filesOf(torrent, 'library'))
    })

  for (const start of ['now', 'paused'] as const)
    test(`nothing is written once a torrent's folder is a symlink to a forbidden directory (start: ${start})`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      await f.add(torrent, { folder: f.path(start === 'now' ? 'sub' : 'sub/new'), start })
      await f.run('pause', torrent)
      fs.rmSync(f.path('sub'), { recursive: true, force: true })
      f.symlink(f.outside, 'sub')
      await f.run('resume', torrent)
      f.seeder.offerPieces(torrent)
      await f.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers: [f.seeder.address] })
      const { problem } = await f.until(torrent, (row) => row.problem !== null || row.state === 'seeding')
      assert.deepEqual(fs.readdirSync(f.outside), [])
      assert.match(problem!, /allowed director/)
    })

  test('files behind a new symlink to a forbidden directory are seeded, and a move keeps the originals', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent, { folder: f.path('sub') })
    await f.run('pause', torrent)
    fs.renameSync(f.path('sub'), join(f.outside, 'sub'))
    f.symlink(join(f.outside, 'sub'), 'sub')
    assert.equal((await f.run('resume', torrent)).state, 'seeding')
    await f.move(torrent, 'done')
    await f.assertComplete(torrent)
    f.assertFiles(filesOf(torrent, 'sub'), f.outside)
  })

  test('remove leaves a symbolic link that another torrent seeds through', async (t) => {
    const torrent = film()
    const f = await Fixture.start(t, { original: torrent.data })
    f.symlink('original', 'film.mkv')
    for (const one of [torrent, crossSeed(torrent)]) await f.add(one)
    await f.removeData(torrent, { adopted: true })
    f.assertFile('film.mkv', torrent.data)
  })

  test('move follows a link to another file of the same torrent', async (t) => {
    const data = randomBytes(40_000)
    const torrent = testTorrent('twice', { a: data, b: data })
    const f = await Fixture.start(t, { 'twice/a': data })
    f.symlink('twice/a', 'twice/b')
    await f.add(torrent)
    await f.move(torrent, 'done')
    await f.assertComplete(torrent)
  })
})

describe('files that share a piece', CONCURRENT_TEST_OPTIONS, () => {
  const filmWithNfo = () =>
    testTorrent('Film', { 'film.mkv': randomBytes(40_000), 'z.nfo': randomBytes(700) })

  test('remove --data keeps a file edited after a crash, even if the edited piece spans a deleted file', async (t) => {
    const [f, torrent] = [await Fixture.start(t), filmWithNfo()]
    await f.download(torrent)
    const ledger = join(f.baseDir, 'data/torrents', `${torrent.infoHash}.files`)
    const beforeShutdown = fs.readFileSync(ledger)
    await f.stop()
    fs.writeFileSync(ledger, beforeShutdown)
    const userData = { 'Film/film.mkv': edited(torrent.files[0]!.data, 39_000) }
    f.write(userData)
    fs.rmSync(f.path('Film/z.nfo'))
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles(userData)
  })

  test("after a crash, remove --data deletes a download that shares a piece with a user's file", async (t) => {
    const [f, torrent] = [await Fixture.start(t), filmWithNfo()]
    await f.add(torrent)
    const base = join(f.baseDir, 'data/torrents', torrent.infoHash)
    const resume = fs.readFileSync(`${base}.resume`)
    await f.fetch(torrent)
    const ledger = fs.readFileSync(`${base}.files`)
    await f.stop()
    fs.writeFileSync(`${base}.resume`, resume)
    fs.writeFileSync(`${base}.files`, ledger)
    const userData = { 'Film/z.nfo': randomBytes(700) }
    fs.rmSync(f.path('Film/z.nfo'))
    f.write(userData)
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles(userData)
  })

  for (const path of ['Film/film.mkv', 'Film/z.nfo'])
    test(`remove --data keeps both files of a piece that is not in the resume data if ${path} was edited in it`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), filmWithNfo()]
      await f.add(torrent)
      const base = join(f.baseDir, 'data/torrents', torrent.infoHash)
      const resume = fs.readFileSync(`${base}.resume`)
      await f.fetch(torrent)
      const ledger = fs.readFileSync(`${base}.files`)
      await f.stop()
      fs.writeFileSync(`${base}.resume`, resume)
      fs.writeFileSync(`${base}.files`, ledger)
      const files = filesOf(torrent)
      const userData = { [path]: edited(files[path]!, files[path]!.length - 100) }
      f.write(userData)
      await f.restart()
      await f.removeData(torrent)
      f.assertFiles({ ...files, ...userData })
    })

  test('remove --data --adopted keeps a preexisting file that differs only in a piece spanning two files', async (t) => {
    const [f, torrent] = [await Fixture.start(t), filmWithNfo()]
    const userData = { ...filesOf(torrent), 'Film/film.mkv': edited(torrent.files[0]!.data, 39_000) }
    f.write(userData)
    await f.add(torrent)
    await f.removeData(torrent, { adopted: true })
    f.assertFiles(userData)
  })

  test('remove --data deletes a download with changed permissions even if the adjacent file was edited', async (t) => {
    const [f, torrent] = [await Fixture.start(t), filmWithNfo()]
    await f.download(torrent)
    await f.run('pause', torrent)
    const userData = { 'Film/z.nfo': edited(torrent.files[1]!.data) }
    f.write(userData)
    fs.chmodSync(f.path('Film/film.mkv'), 0o640)
    await f.removeData(torrent)
    f.assertFiles(userData)
  })

  test('the error of a published torrent names the edited file, not the adjacent file', async (t) => {
    const torrent = filmWithNfo()
    const f = await Fixture.start(t, filesOf(torrent))
    const published = await f.publish('Film')
    await f.run('pause', published)
    f.write({ 'Film/z.nfo': edited(torrent.files[1]!.data) })
    await f.run('resume', published)
    assert.match((await f.until(published, 'failed')).problem!, /published: \S+z\.nfo\. /)
  })
})

describe('sharing and adoption', CONCURRENT_TEST_OPTIONS, () => {
  for (const order of [
    [0, 1],
    [1, 0],
  ])
    test(`moving two torrents that share a downloaded file leaves no copy behind (order ${order})`, async (t) => {
      const [f, first] = [await Fixture.start(t), film()]
      const torrents = [first, crossSeed(first)]
      await f.download(first)
      await f.add(torrents[1]!)
      for (const index of order) await f.move(torrents[index]!, 'done')
      f.assertFiles(filesOf(first, 'done'))
      for (const torrent of torrents) await f.removeData(torrent)
      f.assertFiles({})
    })

  test('a file taken over from a removed torrent is not overwritten if the user has hard-linked it', async (t) => {
    const data = randomBytes(40_000)
    const [first, second] = [data, edited(data, 39_000)].map((bytes, i) =>
      testTorrent('Film', { 'film.mkv': bytes, [`z${i}.nfo`]: randomBytes(700) }),
    )
    const f = await Fixture.start(t)
    await f.download(first!)
    fs.linkSync(f.path('Film/film.mkv'), join(f.outside, 'library.mkv'))
    await f.add(second!)
    await f.removeData(first!)
    await f.fetch(second!)
    await f.assertComplete(second!)
    f.assertFile(join(f.outside, 'library.mkv'), data)
  })

  test('remove --data keeps a file that the publish command made a torrent of just before a crash', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    const published = await f.publish('album/one.flac')
    // Pausing keeps the torrent from starting after the restart, as if it were still in the startup queue.
    await f.run('pause', published)
    await f.stop()
    fs.rmSync(join(f.baseDir, 'data/torrents', `${published.infoHash}.files`))
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles({ 'album/one.flac': torrent.files[0]!.data })
  })

  test('the publish command rejects an unfinished download', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.add(torrent)
    await f.fetch(torrent, 1)
    await assert.rejects(f.publish('album'), /album is still downloading there/)
  })

  test('the link or copy that a move makes of a shared download is deleted by remove', async (t) => {
    const [f, first] = [await Fixture.start(t), film()]
    const second = crossSeed(first)
    await f.download(first)
    await f.add(second)
    await f.move(second, 'done')
    for (const torrent of [first, second]) await f.removeData(torrent)
    f.assertFiles({})
  })

  for (const isTouched of [false, true])
    test(`remove --data deletes the copy that a move made of a shared, partly verified file (chmod: ${isTouched})`, async (t) => {
      const data = randomBytes(40_000)
      const [first, second] = [0, 1].map((i) =>
        testTorrent('Film', { 'film.mkv': data, [`z${i}.nfo`]: randomBytes(700) }),
      )
      const f = await Fixture.start(t)
      await f.download(first!)
      await f.add(second!)
      await f.run('pause', second!)
      if (isTouched) fs.chmodSync(f.path('Film/film.mkv'), 0o640)
      await f.move(second!, 'done')
      await f.removeData(second!)
      f.assertFiles(filesOf(first!))
    })

  test('the next start finishes a verify that a crash has interrupted, and later starts do not', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    await f.run('pause', torrent)
    fs.rmSync(f.path('film.mkv'))
    const [state, crashed] = [join(f.baseDir, 'data/torrents'), join(f.baseDir, 'crashed')]
    // The check has begun but cannot end, because it waits for the other end of this FIFO.
    const resume = join(state, `${torrent.infoHash}.resume`)
    fs.cpSync(state, crashed, { recursive: true })
    fs.rmSync(resume)
    execFileSync('mkfifo', [resume])
    await f.client.request({ command: 'verify', torrents: [torrent.infoHash] })
    fs.cpSync(join(state, `${torrent.infoHash}.json`), join(crashed, `${torrent.infoHash}.json`))
    await fs.promises.writeFile(resume, '')
    await f.checked(torrent)
    await f.stop()
    fs.cpSync(crashed, state, { recursive: true })
    await f.restart()
    assert.equal((await f.run('resume', torrent)).state, 'downloading')
    await f.fetch(torrent)
    await f.stop()
    fs.rmSync(f.path('film.mkv'))
    await f.restart()
    assert.equal((await f.checked(torrent)).state, 'failed')
  })

  test('remove --data deletes a redownloaded file even if a crash kept its creation from being recorded', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    await f.run('pause', torrent)
    fs.rmSync(f.path('album/one.flac'))
    await f.run('verify', torrent)
    await f.stop()
    f.write({ 'album/one.flac': Buffer.alloc(0) })
    await f.restart()
    await f.run('resume', torrent)
    await f.fetch(torrent)
    await f.removeData(torrent)
    f.assertFiles({})
  })

  for (const content of [Buffer.alloc(0), { empty: Buffer.alloc(0) }])
    test(`a new ${Buffer.isBuffer(content) ? 'file' : 'directory'} does not take the target of an unfinished move`, async (t) => {
      const [f, moved, other] = [await Fixture.start(t), film(), testTorrent('film.mkv', content)]
      // The older torrent starts first, and creates its empty file at once.
      await f.add(other, { start: 'paused' })
      await f.download(moved, { folder: f.path('old') })
      await f.stop()
      f.editRecord(other, { paused: false })
      f.editRecord(moved, { folder: f.downloads, from: [f.path('old')] })
      await f.restart()
      assert.equal((await f.checked(moved)).problem, null)
      assert.deepEqual(await f.assertComplete(moved), ['film.mkv'])
      await f.assertComplete(other)
    })

  test('remove keeps an edit of a paused, incomplete file that two torrents were downloading', async (t) => {
    const [f, first] = [await Fixture.start(t), film()]
    const torrents = [first, crossSeed(first)]
    await f.add(first)
    await f.fetch(first, 1)
    await f.add(torrents[1]!)
    for (const torrent of torrents) await f.run('pause', torrent)
    // One page, as an interrupted write could leave it.
    const mine = { 'film.mkv': Buffer.concat([first.data.subarray(0, PIECE_BYTES), randomBytes(4096)]) }
    f.write(mine)
    for (const torrent of torrents) await f.removeData(torrent)
    f.assertFiles(mine)
  })

  test("remove keeps an empty directory that is another torrent's folder", async (t) => {
    const [f, outer, inner] = [await Fixture.start(t), album(), film()]
    await f.download(outer)
    await f.add(inner, { folder: f.path('album') })
    await f.removeData(outer)
    assert.deepEqual(fs.readdirSync(f.path('album')), [])
  })

  test("move keeps an empty directory that becomes the torrent's own folder", async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    await f.run('pause', torrent)
    for (const { path } of torrent.files) fs.rmSync(f.path(path))
    await f.move(torrent, 'album')
    assert.deepEqual(fs.readdirSync(f.path('album')), [])
  })

  test('the next start finishes a remove --data that a crash has interrupted', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    await f.stop()
    f.editRecord(torrent, { removing: true })
    fs.rmSync(f.path('album/one.flac'))
    await f.restart()
    assert.deepEqual((await f.client.request({ command: 'list' })).torrents, [])
    await f.stop()
    f.assertFiles({})
  })

  test('a file that is selected while the torrent is being checked is downloaded', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    const select = (priority: 'skip' | 'normal'): Promise<unknown> =>
      f.client.request({ command: 'prioritize', torrent: torrent.infoHash, files: [{ file: 0, priority }] })
    await f.add(torrent, { start: 'paused' })
    await select('skip')
    await f.client.request({ command: 'resume', torrents: [torrent.infoHash] })
    await select('normal')
    assert.equal((await f.checked(torrent)).state, 'downloading')
  })

  test('correct files that the user copies in while the torrent waits for peers are used in place', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.add(torrent)
    f.write(filesOf(torrent))
    await f.fetch(torrent)
    f.assertFiles(filesOf(torrent))
  })
})

describe('upgrading from 0.4.0', CONCURRENT_TEST_OPTIONS, () => {
  test("a user's file without any of the torrent's pieces is not deleted", async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    const userData = { 'film.mkv': randomBytes(30_001) }
    f.write(userData)
    f.writeOldState(torrent, { pieces: 0 })
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles(userData)
  })

  test("another client's partial download is resumed in place", async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    f.write({ 'film.mkv': torrent.data.subarray(0, PIECE_BYTES) })
    f.writeOldState(torrent, { pieces: 1, fields: { addedAt: Date.now() + 60_000 } })
    await f.restart()
    await f.fetch(torrent)
    f.assertFiles(filesOf(torrent))
  })

  test('a file that is too long does not count as complete', async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    const userData = Buffer.concat([torrent.data, randomBytes(60_000)])
    f.write({ 'film.mkv': userData })
    f.writeOldState(torrent, { fields: { addedAt: Date.now() + 60_000 } })
    await f.restart()
    await f.assertComplete(torrent)
    f.assertFile('film.mkv', userData)
  })
})
