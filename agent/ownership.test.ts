// File ownership: the agent never changes or deletes bytes that it did not download.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import {
  album,
  assertKept,
  CONCURRENT_TEST_OPTIONS,
  crossSeed,
  edited,
  Fixture,
  filesOf,
  film,
  TWO_FILE_SYSTEMS,
} from './ownership.case.ts'
import { PIECE_BYTES, testTorrent } from './seeder.case.ts'

const USER = randomBytes(100_000)
const ignore = (): void => {}

/** Ways in which a user changes a file. Each returns the new content. */
const CHANGES: Record<string, (path: string, data: Buffer) => Buffer> = {
  'edited in place'(path, data) {
    fs.writeFileSync(path, edited(data), { flag: 'r+' })
    return edited(data)
  },
  'edited with its mtime restored'(path, data) {
    const { atimeMs, mtimeMs } = fs.statSync(path)
    fs.writeFileSync(path, edited(data), { flag: 'r+' })
    fs.utimesSync(path, atimeMs / 1000, mtimeMs / 1000)
    return edited(data)
  },
  'appended to'(path, data) {
    fs.appendFileSync(path, 'tag')
    return Buffer.concat([data, Buffer.from('tag')])
  },
  'replaced by a rename'(path, data) {
    fs.writeFileSync(`${path}.new`, edited(data))
    fs.renameSync(`${path}.new`, path)
    return edited(data)
  },
  // On ext4 the new file usually gets the inode number of the deleted one.
  'deleted and created again'(path, data) {
    fs.rmSync(path)
    fs.writeFileSync(path, USER.subarray(0, data.length))
    return USER.subarray(0, data.length)
  },
}

describe('add', CONCURRENT_TEST_OPTIONS, () => {
  test('a torrent with the name and size of another gets a numbered name', async (t) => {
    const [f, first, second] = [await Fixture.start(t), film(), film()]
    await f.download(first)
    await f.download(second)
    f.assertFiles({ 'film.mkv': first.data, 'film (2).mkv': second.data })
    assert.deepEqual(await f.assertComplete(second), ['film (2).mkv'])
  })

  test('two torrents with the same name and size get different paths before either has data', async (t) => {
    const [f, first, second] = [await Fixture.start(t), film(), film()]
    f.symlink('.', 'alias')
    await f.add(first)
    await f.add(second, { folder: f.path('alias') })
    await f.restart()
    for (const torrent of [second, first]) await f.fetch(torrent)
    for (const torrent of [second, first]) await f.assertComplete(torrent)
  })

  test('a torrent added inside the directory of another does not overwrite its file', async (t) => {
    const [f, outer, inner] = [await Fixture.start(t), album(), film('one.flac')]
    await f.add(outer)
    await f.download(inner, { folder: f.path('album') })
    await f.fetch(outer)
    for (const torrent of [outer, inner]) await f.assertComplete(torrent)
  })

  for (const size of [100_000, 40_000, 10])
    test(`an unrelated ${size}-byte file with the name of a 40000-byte torrent is left unchanged`, async (t) => {
      const user = { 'film.mkv': USER.subarray(0, size) }
      const [f, torrent] = [await Fixture.start(t, user), film()]
      await f.download(torrent)
      f.assertFiles({ ...user, 'film (2).mkv': torrent.data })
      await f.removeData(torrent)
      f.assertFiles(user)
    })

  test('a download is named "film (3).mkv" if "film.mkv" and "film (2).mkv" are taken', async (t) => {
    const user = { 'film.mkv': USER, 'film (2).mkv': USER }
    const [f, torrent] = [await Fixture.start(t, user), film()]
    await f.download(torrent)
    f.assertFiles({ ...user, 'film (3).mkv': torrent.data })
  })

  test("a longer file that starts with the torrent's data is not truncated", async (t) => {
    const torrent = film()
    const user = { 'film.mkv': Buffer.concat([torrent.data, USER]) }
    const f = await Fixture.start(t, user)
    await f.download(torrent)
    f.assertFiles({ ...user, 'film (2).mkv': torrent.data })
  })

  test("a user's file with the name of an empty file in the torrent is not truncated or deleted", async (t) => {
    const torrent = testTorrent('album', { a: randomBytes(100), notes: Buffer.alloc(0) })
    const f = await Fixture.start(t, { 'album/notes': USER })
    await f.download(torrent)
    await f.assertComplete(torrent)
    await f.removeData(torrent)
    f.assertFiles({ 'album/notes': USER })
  })

  for (const [title, path] of [
    ['a file where the top directory belongs', 'album'],
    ['a file where a subdirectory belongs', 'album/cd2'],
    ['a directory where a file belongs', 'album/one.flac/notes'],
  ] as const)
    test(`${title} is left unchanged, and the download finishes`, async (t) => {
      const [f, torrent] = [await Fixture.start(t, { [path]: USER }), album()]
      await f.download(torrent)
      await f.assertComplete(torrent)
      await f.removeData(torrent)
      f.assertFiles({ [path]: USER })
    })

  for (const start of ['paused', 'now'] as const)
    test(`a user's file created between add and the first piece is not overwritten (start: ${start})`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), film()]
      await f.add(torrent, { start })
      f.write({ 'film.mkv.new': USER })
      fs.renameSync(f.path('film.mkv.new'), f.path('film.mkv'))
      await f.run('resume', torrent)
      await f.fetch(torrent)
      f.assertFiles({ 'film.mkv': USER, 'film (2).mkv': torrent.data })
    })

  test('selecting a skipped file does not overwrite an unrelated file at its path', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    const select = (priority: 'skip' | 'normal') =>
      f.client.request({ command: 'prioritize', torrent: torrent.infoHash, files: [{ file: 1, priority }] })
    await f.add(torrent, { start: 'paused' })
    await select('skip')
    await f.run('resume', torrent)
    await f.fetch(torrent)
    f.write({ 'album/cd2/two.flac': USER })
    await select('normal')
    await f.until(torrent, ({ sizeBytes }) => sizeBytes === torrent.data.length)
    await f.fetch(torrent)
    await f.assertComplete(torrent)
    await f.removeData(torrent)
    f.assertFiles({ 'album/cd2/two.flac': USER })
  })

  test('a magnet link does not overwrite a file with the name in its metadata', async (t) => {
    const [f, other] = [await Fixture.start(t, { 'film.mkv': USER }), await Fixture.start(t, filesOf(film()))]
    const torrent = await other.publish('film.mkv')
    const { listenPort } = (await other.client.request({ command: 'list' })).agent
    const magnet = `magnet:?xt=urn:btih:${torrent.infoHash}&x.pe=127.0.0.1:${listenPort}`
    await f.client.request({ command: 'add', source: { kind: 'magnet', magnet } })
    await f.until(torrent, 'seeding')
    f.assertFiles({ 'film.mkv': USER, 'film (2).mkv': fs.readFileSync(other.path('film.mkv')) })
  })

  test('add --overwrite replaces and truncates an unrelated file', async (t) => {
    const [f, torrent] = [await Fixture.start(t, { 'film.mkv': USER }), film()]
    await f.download(torrent, { overwrite: true })
    f.assertFiles(filesOf(torrent))
  })

  test("add --overwrite does not change another torrent's file or the target of a symlink", async (t) => {
    const [f, first, second, third] = [await Fixture.start(t, { user: USER }), film(), film(), film('link')]
    f.symlink('user', 'link')
    await f.download(first)
    for (const torrent of [second, third]) await f.download(torrent, { overwrite: true })
    for (const torrent of [first, second, third]) await f.assertComplete(torrent)
    f.assertFile('user', USER)
  })
})

describe("another client's partial download", CONCURRENT_TEST_OPTIONS, () => {
  const PARTIAL: Record<string, (data: Buffer) => Buffer> = {
    'with zeros': (data) => Buffer.from(data).fill(0, PIECE_BYTES, 2 * PIECE_BYTES),
    'that is too short': (data) => data.subarray(0, 2 * PIECE_BYTES),
  }
  for (const [title, partial] of Object.entries(PARTIAL))
    test(`a partial file ${title} is completed in place, and remove --data keeps it`, async (t) => {
      const torrent = film()
      const f = await Fixture.start(t, { 'film.mkv': partial(torrent.data) })
      await f.download(torrent)
      f.assertFiles(filesOf(torrent))
      assert.ok(f.seeder.sentBytes(torrent) <= PIECE_BYTES)
      const removed = await f.removeData(torrent)
      f.assertFiles(filesOf(torrent))
      assertKept(removed, { 'film.mkv': 'adopted' })
    })

  test('a directory with a missing file is completed in place', async (t) => {
    const torrent = album()
    const f = await Fixture.start(t, { 'album/one.flac': torrent.files[0]!.data })
    await f.download(torrent)
    f.assertFiles(filesOf(torrent))
    await f.removeData(torrent)
    f.assertFiles({ 'album/one.flac': torrent.files[0]!.data })
  })

  test('an existing file with one wrong piece is left unchanged, and its good pieces are copied', async (t) => {
    const torrent = film()
    const f = await Fixture.start(t, { 'film.mkv': edited(torrent.data) })
    await f.download(torrent)
    f.assertFiles({ 'film.mkv': edited(torrent.data), 'film (2).mkv': torrent.data })
    assert.equal(f.seeder.sentBytes(torrent), PIECE_BYTES)
    const { log } = await f.client.request({ command: 'show', torrent: torrent.infoHash, parts: ['log'] })
    assert.ok(log!.some(({ kind, detail }) => kind === 'conflict' && detail.includes('film')))
  })

  test('a partial file with a second hard link is not written', async (t) => {
    const torrent = film()
    const partial = PARTIAL['with zeros']!(torrent.data)
    const f = await Fixture.start(t, { 'film.mkv': partial })
    fs.linkSync(f.path('film.mkv'), join(f.outside, 'backup'))
    await f.download(torrent)
    f.assertFiles({ backup: partial }, f.outside)
    await f.assertComplete(torrent)
  })
})

describe('remove --data', CONCURRENT_TEST_OPTIONS, () => {
  test('remove --data deletes the download and its directories, also after a restart', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    await f.restart()
    const removed = await f.removeData(torrent)
    assert.deepEqual(fs.readdirSync(f.downloads), [])
    assert.deepEqual(removed, { deleted: 2, keptCount: 0, kept: [] })
  })

  test('remove --data deletes an empty file even if a crash kept its creation from being recorded', async (t) => {
    const [f, torrent] = [await Fixture.start(t), testTorrent('album', { a: USER, empty: Buffer.alloc(0) })]
    await f.add(torrent)
    await f.stop()
    const ledger = join(f.baseDir, `data/torrents/${torrent.infoHash}.files`)
    const stored = fs.readFileSync(ledger, 'utf8')
    assert.match(stored, /"created"/)
    fs.writeFileSync(ledger, stored.replaceAll('"created"', '"none"'))
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles({})
  })

  test('removing an incomplete torrent with its data deletes its files', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.add(torrent)
    await f.fetch(torrent, 3)
    await f.removeData(torrent)
    assert.deepEqual(fs.readdirSync(f.downloads), [])
  })

  test("remove --data keeps the user's empty directory and the user's files beside the download", async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    fs.mkdirSync(f.path('album/cd2'), { recursive: true })
    await f.download(torrent)
    f.write({ 'album/cover.jpg': USER })
    await f.removeData(torrent)
    f.assertFiles({ 'album/cover.jpg': USER })
    assert.ok(fs.existsSync(f.path('album/cd2')), "the user's directory was deleted")
  })

  test("remove --data on a torrent that never started keeps another torrent's file of the same name", async (t) => {
    const [f, first, second] = [await Fixture.start(t), film(), film()]
    await f.download(first)
    await f.add(second, { start: 'metadata' })
    await f.removeData(second)
    f.assertFiles(filesOf(first))
    await f.assertComplete(first)
  })

  for (const adopted of [false, true])
    test(`remove --data on a paused torrent keeps and reports an unrelated file (adopted: ${adopted})`, async (t) => {
      const [f, torrent] = [await Fixture.start(t, { 'film.mkv': USER }), film()]
      await f.add(torrent, { start: 'paused' })
      const removed = await f.removeData(torrent, adopted ? { adopted } : {})
      f.assertFiles({ 'film.mkv': USER })
      assert.deepEqual([removed.deleted, removed.keptCount], [0, 1])
    })

  for (const origin of ['added', 'published'])
    test(`remove --data deletes the preexisting files of a torrent that was ${origin} only with --adopted`, async (t) => {
      const torrent = album()
      const f = await Fixture.start(t, filesOf(torrent))
      const seed = () => (origin === 'added' ? f.add(torrent) : f.publish('album'))
      const removed = await f.removeData(await seed())
      f.assertFiles(filesOf(torrent))
      assertKept(removed, { 'one.flac': 'adopted', 'two.flac': 'adopted' })
      assert.equal((await f.removeData(await seed(), { adopted: true })).deleted, 2)
      f.assertFiles({})
    })

  test('remove --data keeps a download that was removed without data and added again', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
    await f.add(torrent)
    await f.removeData(torrent)
    f.assertFiles(filesOf(torrent))
  })

  test("remove --data keeps the user's identical copy that replaced the download", async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    await f.stop()
    fs.rmSync(f.path('film.mkv'))
    f.write(filesOf(torrent))
    await f.restart()
    await f.assertComplete(torrent)
    await f.removeData(torrent)
    f.assertFiles(filesOf(torrent))
  })

  test('remove --data does not follow a symlink that replaced the download', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    fs.renameSync(f.path('album'), join(f.outside, 'album'))
    f.symlink(join(f.outside, 'album'), 'album')
    const removed = await f.removeData(torrent)
    f.assertFiles(filesOf(torrent), f.outside)
    assertKept(removed, { 'one.flac': 'outside', 'two.flac': 'outside' })
  })

  test('remove --data, move and rename are rejected for a torrent from the publish directory', async (t) => {
    const f = await Fixture.create(t)
    const publishDir = join(f.baseDir, 'public')
    const torrent = film()
    f.write(filesOf(torrent, publishDir))
    const origin = { path: join(publishDir, 'film.mkv'), look: '' }
    const fields = { folder: publishDir, whole: true, downloadedBytes: 0, origin }
    // Writing the torrent's state directly avoids waiting for the scans of the publish directory.
    f.writeOldState(torrent, { paths: [origin.path], fields })
    await f.restart()
    await assert.rejects(f.removeData(torrent), /publish-dir/)
    await assert.rejects(f.removeData(torrent, { adopted: true }), /publish-dir/)
    await assert.rejects(f.move(torrent, '.'), /publish-dir/)
    await assert.rejects(f.rename(torrent, 0, 'other'), /publish-dir/)
    f.assertFiles(filesOf(torrent), publishDir)
    await f.assertComplete(torrent)
  })
})

describe('a download that the user changes', CONCURRENT_TEST_OPTIONS, () => {
  for (const [origin, change] of Object.entries(CHANGES)) {
    test(`remove --data keeps a downloaded file that was ${origin}`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), film()]
      await f.download(torrent)
      const data = change(f.path('film.mkv'), torrent.data)
      const removed = await f.removeData(torrent)
      f.assertFiles({ 'film.mkv': data })
      assert.equal(removed.keptCount, 1)
    })

    test(`a download continues on a copy if its file was ${origin} while the agent was stopped`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), film()]
      await f.download(torrent)
      await f.stop()
      const data = change(f.path('film.mkv'), torrent.data)
      await f.restart()
      await f.checked(torrent)
      await f.fetch(torrent)
      f.assertFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
      await f.removeData(torrent)
      f.assertFiles({ 'film.mkv': data })
    })

    test(`an incomplete file that was ${origin} during a pause is not written again`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), film()]
      await f.add(torrent)
      await f.fetch(torrent, 1)
      await f.run('pause', torrent)
      const data = change(f.path('film.mkv'), fs.readFileSync(f.path('film.mkv')))
      await f.run('resume', torrent)
      await f.fetch(torrent)
      f.assertFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
    })
  }

  test('remove --data keeps an edited download even with --adopted', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    f.write({ 'film.mkv': edited(torrent.data) })
    assertKept(await f.removeData(torrent, { adopted: true }), { 'film.mkv': 'modified' })
    f.assertFiles({ 'film.mkv': edited(torrent.data) })
  })

  test('a file that the user replaces during its download is not written, and the torrent completes', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.add(torrent)
    await f.fetch(torrent, 1)
    const data = CHANGES['replaced by a rename']!(f.path('film.mkv'), USER)
    await f.fetch(torrent)
    f.assertFiles({ 'film.mkv': data, 'film (2).mkv': torrent.data })
  })

  test('a running torrent notices an edit of its file and continues on a copy', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    f.write({ 'film.mkv': edited(torrent.data) })
    await f.until(torrent, () => fs.existsSync(f.path('film (2).mkv')))
    await f.fetch(torrent)
    f.assertFiles({ 'film.mkv': edited(torrent.data), 'film (2).mkv': torrent.data })
  })

  for (const overwrite of [false, true])
    test(`verify repairs an edited file in place only with --overwrite (overwrite: ${overwrite})`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), film()]
      await f.download(torrent)
      await f.run('pause', torrent)
      f.write({ 'film.mkv': edited(torrent.data) })
      await f.client.request({
        command: 'verify',
        torrents: [torrent.infoHash],
        ...(overwrite && { overwrite }),
      })
      await f.run('resume', torrent)
      await f.fetch(torrent)
      f.assertFiles(
        overwrite ? filesOf(torrent) : { 'film.mkv': edited(torrent.data), 'film (2).mkv': torrent.data },
      )
    })

  test('a torrent fails while one of its files is missing, and recovers when the file is back', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    fs.renameSync(f.path('album/one.flac'), f.path('away'))
    assert.match((await f.until(torrent, 'failed')).problem!, /one\.flac/)
    fs.renameSync(f.path('away'), f.path('album/one.flac'))
    await f.assertComplete(torrent)
    f.assertFiles(filesOf(torrent))
  })

  test('verify makes a torrent download a missing file again', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    fs.rmSync(f.path('album/one.flac'))
    await f.restart()
    await f.until(torrent, 'failed')
    await f.run('verify', torrent)
    await f.fetch(torrent)
    f.assertFiles(filesOf(torrent))
  })
})

describe('a published file', CONCURRENT_TEST_OPTIONS, () => {
  for (const [origin, change] of Object.entries(CHANGES))
    test(`a published file that was ${origin} is reported as changed and not restored from peers`, async (t) => {
      const original = film()
      const f = await Fixture.start(t, filesOf(original))
      const torrent = { ...original, infoHash: (await f.publish('film.mkv')).infoHash }
      await f.stop()
      const data = change(f.path('film.mkv'), torrent.data)
      await f.restart()
      await f.checked(torrent)
      f.seeder.offerPieces(torrent)
      const peers = [f.seeder.address]
      await f.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers }).catch(ignore)
      const { state, problem } = await f.until(torrent, (row) => ['failed', 'seeding'].includes(row.state))
      f.assertFiles({ 'film.mkv': data })
      assert.equal(state, 'failed')
      assert.match(problem!, /film\.mkv/)
      await assert.rejects(
        f.client.request({ command: 'verify', torrents: [torrent.infoHash], overwrite: true }),
      )
      assert.equal((await f.run('verify', torrent)).state, 'failed')
      f.assertFiles({ 'film.mkv': data })
    })

  test('a published file is not written by another torrent that sees it as a partial download', async (t) => {
    const torrent = film()
    const partial = Buffer.from(torrent.data).fill(0, PIECE_BYTES)
    const f = await Fixture.start(t, { 'film.mkv': partial })
    await f.publish('film.mkv')
    await f.download(torrent)
    f.assertFiles({ 'film.mkv': partial, 'film (2).mkv': torrent.data })
  })
})

describe('two torrents with the same files', CONCURRENT_TEST_OPTIONS, () => {
  for (const order of ['downloader', 'cross-seed'])
    test(`files that two torrents share are kept until both torrents are removed (${order} first)`, async (t) => {
      const [f, first] = [await Fixture.start(t), album()]
      const both = [first, crossSeed(first)]
      await f.download(first)
      assert.equal((await f.add(both[1]!)).state, 'seeding')
      if (order === 'cross-seed') both.reverse()
      await f.run('pause', both[1]!)
      await f.restart()
      const removed = await f.removeData(both[0]!, order === 'cross-seed' ? { adopted: true } : {})
      f.assertFiles(filesOf(first))
      assertKept(removed, { 'one.flac': 'shared', 'two.flac': 'shared' })
      await f.removeData(both[1]!)
      assert.deepEqual(fs.readdirSync(f.downloads), [])
    })

  test('two torrents with the same content download into the same files', async (t) => {
    const [f, first] = [await Fixture.start(t), album()]
    const second = crossSeed(first)
    await f.add(first)
    await f.fetch(first, 2)
    await f.download(second)
    await f.fetch(first)
    f.assertFiles(filesOf(first))
  })

  test('remove --data keeps a download that is also published as another torrent', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    await f.publish('film.mkv')
    await f.removeData(torrent)
    f.assertFiles(filesOf(torrent))
  })

  test('remove --data keeps a download that another torrent reaches through a symlink', async (t) => {
    const [f, first] = [await Fixture.start(t), film()]
    await f.download(first)
    f.symlink('film.mkv', 'links/film.mkv')
    await f.add(crossSeed(first), { folder: f.path('links') })
    await f.removeData(first)
    f.assertFiles(filesOf(first))
    await f.assertComplete(crossSeed(first))
  })

  for (const command of ['move', 'move to another file system', 'rename'])
    test(`two torrents that share files both stay complete after one gets a ${command}`, async (t) => {
      const [f, first] = [await Fixture.start(t), album()]
      const second = crossSeed(first)
      await f.download(first)
      await f.add(second)
      if (command === 'rename') await f.rename(first, 0, 'renamed.flac')
      else await f.move(first, command === 'move' ? 'done' : f.shared)
      for (const torrent of [first, second]) await f.assertComplete(torrent)
      await f.removeData(first)
      await f.assertComplete(second)
      await f.removeData(second)
      for (const directory of [f.downloads, f.shared]) f.assertFiles({}, directory)
    })
})

describe('move and rename', CONCURRENT_TEST_OPTIONS, () => {
  test('a move to a symlink to the same directory changes nothing', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    f.symlink('.', 'alias')
    await f.move(torrent, 'alias')
    f.assertFiles(filesOf(torrent))
    await f.assertComplete(torrent)
  })

  test('a move to the real path of a directory that became a symlink changes nothing', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent, { folder: f.path('old') })
    fs.renameSync(f.path('old'), f.path('new'))
    f.symlink('new', 'old')
    await f.move(torrent, 'new')
    f.assertFiles(filesOf(torrent, 'new'))
    await f.assertComplete(torrent)
  })

  for (const [title, target] of [
    ['directory', 'album'],
    ['file', 'album/one.flac'],
  ] as const)
    test(`a move loses no data if its target is a symlink back to the source ${title}`, async (t) => {
      const [f, torrent] = [await Fixture.start(t), album()]
      await f.download(torrent)
      f.symlink(target, `done/${target}`)
      await f.move(torrent, 'done').catch(ignore)
      await f.assertComplete(torrent)
    })

  for (const fileSystem of ['the same', 'another']) {
    const options = fileSystem === 'another' ? TWO_FILE_SYSTEMS : {}
    const target = (f: Fixture): string => (fileSystem === 'another' ? f.shared : f.path('done'))

    test(
      `a move on ${fileSystem} file system preserves which files remove --data deletes`,
      options,
      async (t) => {
        const torrent = album()
        const adopted = { 'album/one.flac': torrent.files[0]!.data }
        const f = await Fixture.start(t, { ...adopted, 'album/cover.jpg': USER })
        await f.download(torrent)
        await f.move(torrent, target(f))
        f.assertFiles(filesOf(torrent), target(f))
        f.assertFiles({ 'cover.jpg': USER }, 'album')
        await f.restart()
        await f.removeData(torrent)
        f.assertFiles(adopted, target(f))
      },
    )

    test(
      `a move on ${fileSystem} file system does not overwrite a file of equal size`,
      options,
      async (t) => {
        const [f, torrent] = [await Fixture.start(t), film()]
        await f.download(torrent)
        const path = join(target(f), 'film.mkv')
        f.write({ [path]: edited(torrent.data) })
        await f.move(torrent, target(f)).catch(ignore)
        await f.assertComplete(torrent)
        await f.removeData(torrent)
        f.assertFile(path, edited(torrent.data))
      },
    )
  }

  test('an interrupted move reports an error if its target is now taken, and a move elsewhere succeeds', async (t) => {
    const [f, torrent] = [await Fixture.start(t), album()]
    await f.download(torrent)
    await f.stop()
    // The state after a crash just before the first file moves.
    f.editRecord(torrent, { folder: f.path('done'), from: [f.downloads] })
    f.write({ 'done/album': USER })
    await f.restart()
    assert.match((await f.until(torrent, 'failed')).problem!, /done.album/)
    await f.move(torrent, 'elsewhere')
    await f.assertComplete(torrent)
    f.assertFiles({ 'done/album': USER, ...filesOf(torrent, 'elsewhere') })
  })

  test("a move onto the user's identical copy does not take ownership of it", async (t) => {
    const torrent = film()
    const f = await Fixture.start(t, filesOf(torrent, 'done'))
    await f.download(torrent)
    await f.move(torrent, 'done').catch(ignore)
    await f.removeData(torrent)
    f.assertFile('done/film.mkv', torrent.data)
  })

  test('a torrent that never started does not move or rename an unrelated file of the same name', async (t) => {
    const [f, torrent] = [await Fixture.start(t, { 'film.mkv': USER }), film()]
    await f.add(torrent, { start: 'paused' })
    await f.rename(torrent, 0, 'other.mkv')
    await f.move(torrent, 'done')
    await f.run('resume', torrent)
    await f.fetch(torrent)
    f.assertFiles({ 'film.mkv': USER, 'done/other.mkv': torrent.data })
  })

  test("a rename onto a user's file or a dangling symlink is rejected", async (t) => {
    const [f, torrent] = [await Fixture.start(t, { user: USER }), film()]
    f.symlink(join(f.outside, 'missing'), 'dangling')
    await f.download(torrent)
    for (const name of ['user', 'dangling']) await assert.rejects(f.rename(torrent, 0, name))
    f.assertFiles({ user: USER, ...filesOf(torrent) })
    await f.assertComplete(torrent)
  })

  test('a rename onto the name of a torrent without data leaves both intact', async (t) => {
    const [f, first, second] = [await Fixture.start(t), film(), film('other.mkv')]
    await f.download(first)
    await f.add(second)
    await f.rename(first, 0, 'other.mkv').catch(ignore)
    await f.fetch(second)
    for (const torrent of [first, second]) await f.assertComplete(torrent)
  })

  test('remove deletes a renamed file, and keeps a new file with the old name', async (t) => {
    const [f, torrent] = [await Fixture.start(t), film()]
    await f.download(torrent)
    await f.rename(torrent, 0, 'other.mkv')
    f.write({ 'film.mkv': USER })
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles({ 'film.mkv': USER })
  })
})

describe("the agent's data directory inside the download directory", CONCURRENT_TEST_OPTIONS, () => {
  for (const name of ['skep-data', 'alias'])
    test(`a torrent named ${name} cannot write into the data directory`, async (t) => {
      const f = await Fixture.create(t)
      f.symlink('skep-data', 'alias')
      await f.restart({ dataDir: f.path('skep-data/agent') })
      const token = fs.readFileSync(f.path('skep-data/agent/control-token'))
      const torrent = testTorrent(name, { 'agent/control-token': USER, 'agent/torrents/new': USER })
      await f.download(torrent, name === 'alias' ? { overwrite: true } : {})
      f.assertFile('skep-data/agent/control-token', token)
      assert.ok(!fs.existsSync(f.path('skep-data/agent/torrents/new')))
      await f.assertComplete(torrent)
    })

  test('a torrent cannot create new files in the data directory', async (t) => {
    const f = await Fixture.create(t)
    await f.restart({ dataDir: f.path('skep-data/agent') })
    await f.download(testTorrent('skep-data', { 'agent/settings.json': USER }))
    assert.ok(!fs.existsSync(f.path('skep-data/agent/settings.json')))
  })

  test('add, move and publish reject paths in the data directory', async (t) => {
    const [f, torrent] = [await Fixture.create(t), testTorrent('agent', { 'settings.json': USER })]
    const dataDir = f.path('skep-data/agent')
    await f.restart({ dataDir })
    await assert.rejects(f.add(film(), { folder: dataDir }))
    await assert.rejects(f.publish(join(dataDir, 'control-token')))
    await f.download(torrent)
    await assert.rejects(f.move(torrent, dataDir))
    await f.move(torrent, 'skep-data').catch(ignore)
    assert.ok(!fs.existsSync(join(dataDir, 'settings.json')))
    await f.assertComplete(torrent)
  })
})

describe('state written by version 0.4.0', CONCURRENT_TEST_OPTIONS, () => {
  test('a partial download from 0.4.0 continues in place and is deleted by remove', async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    // The second piece was being written when the agent stopped.
    f.write({ 'film.mkv': torrent.data.subarray(0, PIECE_BYTES + 1000) })
    f.writeOldState(torrent, { pieces: 1 })
    await f.restart()
    await f.fetch(torrent)
    f.assertFiles(filesOf(torrent))
    await f.removeData(torrent)
    f.assertFiles({})
  })

  for (const paused of [false, true])
    test(`remove --data deletes a complete download from 0.4.0 (paused: ${paused})`, async (t) => {
      const [f, torrent] = [await Fixture.create(t), album()]
      f.write(filesOf(torrent))
      f.writeOldState(torrent, { fields: { paused } })
      await f.restart()
      await f.checked(torrent)
      await f.removeData(torrent)
      f.assertFiles({})
    })

  for (const [title, fields] of Object.entries({
    published: { whole: true, downloadedBytes: 0 },
    'found on disk': { downloadedBytes: 0 },
    'found on disk but for one piece': { downloadedBytes: PIECE_BYTES },
  }))
    test(`remove --data keeps files that version 0.4.0 had ${title}`, async (t) => {
      const [f, torrent] = [await Fixture.create(t), album()]
      f.write(filesOf(torrent))
      f.writeOldState(torrent, { fields })
      await f.restart()
      await f.assertComplete(torrent)
      await f.removeData(torrent)
      f.assertFiles(filesOf(torrent))
    })

  test('a download that was edited before the upgrade is not written or deleted', async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    f.write(filesOf(torrent))
    f.writeOldState(torrent)
    const data = CHANGES['replaced by a rename']!(f.path('film.mkv'), torrent.data)
    await f.restart()
    await f.checked(torrent)
    await f.fetch(torrent)
    await f.removeData(torrent)
    f.assertFiles({ 'film.mkv': data })
  })

  test('files that two paused torrents share are kept when one is removed', async (t) => {
    const [f, torrent] = [await Fixture.create(t), film()]
    f.write(filesOf(torrent))
    f.writeOldState(torrent, { fields: { paused: true } })
    f.writeOldState(crossSeed(torrent), { fields: { paused: true, downloadedBytes: 0 } })
    await f.restart()
    await f.removeData(torrent)
    f.assertFiles(filesOf(torrent))
  })
})
