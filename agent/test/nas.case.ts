// What happens to a library on a NAS: tools change the files' metadata, link to them and delete torrents.
// nas.test.ts runs these cases on the local file system, and nas-mergerfs.slow.test.ts on mergerfs.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { HashPool } from '../storage/io/hashing/pool.ts'
import {
  CONCURRENT_TEST_OPTIONS,
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  makeCrossSeedTorrent,
  singleFileTorrent,
  twoFileTorrent,
} from './ownership.case.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from './seeder.case.ts'

const TIMEOUT_MS = 60_000
const CONFIG = { qbittorrentApi: true }

type Start = (t: TestContext, files?: Record<string, Buffer>) => Promise<Fixture>

/** Registers all cases. `mount` may put another file system on the fixture's download directory. */
export function testNasCases(mount: (f: Fixture) => void = () => {}): void {
  const start: Start = async (t, files = {}) => {
    const f = await Fixture.createWithoutAgent(t)
    mount(f)
    f.writeFiles(files)
    await f.restartAgent(CONFIG)
    return f
  }
  // These tests count what the whole process hashes, so they run one at a time.
  describe('changed metadata', () => testChangedMetadata(start))
  describe('doubted files', () => testDoubtedFiles(start))
  describe('deleteFiles frees the space', CONCURRENT_TEST_OPTIONS, () => testDeletedFiles(start))
  describe('deleteFiles keeps', CONCURRENT_TEST_OPTIONS, () => testKeptFiles(start))
  describe('resuming in place', CONCURRENT_TEST_OPTIONS, () => testResuming(start))
  describe('repair and keep both', CONCURRENT_TEST_OPTIONS, () => testConflicts(start))
}

const largeTorrent = (): TestTorrent => testTorrent('film.mkv', randomBytes(40 * PIECE_BYTES))

/** Returns a function that counts the bytes hashed from disk since its last call. */
function countHashedBytes(t: TestContext): () => number {
  const { mock } = t.mock.method(HashPool.prototype, 'hash')
  return () => {
    const ranges = mock.calls.flatMap((call) => call.arguments[0]!.inputRanges)
    mock.resetCalls()
    return ranges.reduce((sum, { lengthBytes }) => sum + lengthBytes, 0)
  }
}

function replaceWithCopy(path: string, cpFlag: '-a' | '-r'): void {
  execFileSync('cp', [cpFlag, path, `${path}.new`])
  fs.rmSync(path, { recursive: true })
  fs.renameSync(`${path}.new`, path)
}

/** Waits until `stat` shows a change. mergerfs hides one that was made under another name for a second. */
async function changeVisibly(path: string, change: (path: string) => void): Promise<void> {
  const ctime = (): bigint => fs.statSync(path, { bigint: true }).ctimeNs
  const before = ctime()
  change(path)
  await until('the ctime changes', TIMEOUT_MS, () => ctime() !== before)
}

/** Deletes a torrent as Sonarr does. Returns the reasons that the web UI gets for the kept files. */
async function deleteWithFiles(f: Fixture, { infoHash }: { infoHash: string }): Promise<string[]> {
  const keptFiles = async () => (await f.client.request({ command: 'list' })).agent.keptFiles ?? []
  const before = await keptFiles()
  const token = fs.readFileSync(join(f.baseDir, 'data/control-token'), 'utf8').trim()
  const { status } = await fetch(`http://${f.addresses.control}/api/v2/torrents/delete`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: new URLSearchParams({ hashes: infoHash, deleteFiles: 'true' }),
  })
  assert.equal(status, 200)
  const after = await keptFiles()
  return after.slice(0, after.length - before.length).map(({ reason }) => reason)
}

/** Adds a second torrent for the same files below `links`, as cross-seed does. */
async function crossSeed(f: Fixture, torrent: TestTorrent, link = fs.linkSync): Promise<TestTorrent> {
  for (const { path } of torrent.files) {
    fs.mkdirSync(dirname(f.downloadPath(`links/${path}`)), { recursive: true })
    link(f.downloadPath(path), f.downloadPath(`links/${path}`))
  }
  const second = makeCrossSeedTorrent(torrent)
  assert.equal((await f.addAndCheck(second, { folder: f.downloadPath('links') })).state, 'seeding')
  return second
}

function testChangedMetadata(start: Start): void {
  for (const [name, change] of Object.entries<(path: string) => void>({
    chown: (path) => fs.chownSync(path, process.getuid!(), process.getgid!()),
    touch: (path) => fs.utimesSync(path, 1, 1),
    'a copy that keeps the mtime': (path) => replaceWithCopy(path, '-a'),
    'the removal of a hard link': (path) => {
      fs.linkSync(path, `${path}.link`)
      fs.rmSync(`${path}.link`)
    },
  }))
    test(`after ${name}, a torrent seeds at once and hashes each piece once, before its first read`, async (t) => {
      const [f, torrent] = [await start(t), largeTorrent()]
      await f.addAndDownload(torrent)
      await f.stopAgent()
      await changeVisibly(f.downloadPath('film.mkv'), change)
      const hashedBytes = countHashedBytes(t)
      await f.restartAgent()
      assert.deepEqual([(await f.waitUntilChecked(torrent)).state, hashedBytes()], ['seeding', 0])
      assert.ok((await f.stream(torrent, 0, '0-99'))?.equals(torrent.data.subarray(0, 100)))
      assert.equal(hashedBytes(), PIECE_BYTES)
      for (const expected of [torrent.data.length - PIECE_BYTES, 0]) {
        await f.restartAgent()
        await f.waitForState(torrent, 'seeding')
        assert.ok((await f.stream(torrent))?.equals(torrent.data))
        assert.equal(hashedBytes(), expected)
      }
      assert.equal((await f.removeWithData(torrent)).deleted, 1)
    })

  test('a restart casts no doubt on unchanged files', async (t) => {
    const names = Array.from({ length: 24 }, (_, i) => String(i))
    const torrent = testTorrent('album', Object.fromEntries(names.map((name) => [name, randomBytes(9000)])))
    const f = await start(t)
    await f.addAndDownload(torrent)
    await f.stopAgent()
    const hashedBytes = countHashedBytes(t)
    await f.restartAgent()
    await f.waitForState(torrent, 'seeding')
    for (const [file, { data }] of torrent.files.entries())
      assert.ok((await f.stream(torrent, file))?.equals(data))
    assert.equal(hashedBytes(), 0)
  })

  test('a file that is seen for the first time is hashed at once', async (t) => {
    const torrent = largeTorrent()
    const [f, hashedBytes] = [await start(t, fileContentsByPath(torrent)), countHashedBytes(t)]
    assert.deepEqual([(await f.addAndCheck(torrent)).state, hashedBytes()], ['seeding', torrent.data.length])
  })
}

function testDoubtedFiles(start: Start): void {
  async function seedEditedFile(t: TestContext) {
    const [f, torrent] = [await start(t), largeTorrent()]
    await f.addAndDownload(torrent)
    await f.stopAgent()
    const edited = { 'film.mkv': copyWithUserEdit(torrent.data, 30 * PIECE_BYTES) }
    f.writeFiles(edited)
    await f.restartAgent(CONFIG)
    assert.equal((await f.waitUntilChecked(torrent)).state, 'seeding')
    return { f, torrent, edited }
  }

  test('a damaged piece never reaches a peer', async (t) => {
    const [{ f, torrent, edited }, peer] = [await seedEditedFile(t), await Fixture.startWithFiles(t)]
    await peer.addAndCheck(torrent)
    await peer.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers: [f.addresses.peer] })
    await f.waitForState(torrent, ({ hasConflict }) => hasConflict === true)
    await peer.fetchFromSeeder(torrent)
    const { log } = await peer.client.request({ command: 'show', torrent: torrent.infoHash, parts: ['log'] })
    assert.deepEqual(
      log!.filter(({ kind }) => kind === 'hash-failed'),
      [],
    )
    f.assertExactFiles(edited)
  })

  test('a doubted file is hashed before it is deleted, even if the pieces read so far have passed', async (t) => {
    const { f, torrent, edited } = await seedEditedFile(t)
    assert.ok(await f.stream(torrent, 0, '0-99'))
    assert.deepEqual(await deleteWithFiles(f, torrent), ['modified'])
    f.assertExactFiles(edited)
  })

  test('a piece that has passed is doubted again after another change', async (t) => {
    const { f, torrent } = await seedEditedFile(t)
    assert.ok(await f.stream(torrent, 0, '0-99'))
    await f.stopAgent()
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data, 0) })
    await f.restartAgent()
    await f.waitForState(torrent, 'seeding')
    assert.ok((await f.stream(torrent, 0, '0-99')) === null)
  })

  test('a long check does not delay the start of other torrents', async (t) => {
    const [f, slow, other] = [await start(t), largeTorrent(), singleFileTorrent('other.mkv')]
    for (const torrent of [slow, other]) await f.addAndDownload(torrent)
    await f.stopAgent()
    fs.rmSync(join(f.baseDir, `data/torrents/${slow.infoHash}.resume`))
    const [{ hash }, gate] = [HashPool.prototype, Promise.withResolvers<void>()]
    t.mock.method(HashPool.prototype, 'hash', function (this: HashPool, job: Parameters<typeof hash>[0]) {
      return gate.promise.then(() => hash.call(this, job))
    })
    await f.restartAgent()
    await f.waitForState(other, 'seeding').finally(gate.resolve)
    await f.waitForState(slow, 'seeding')
  })
}

function testDeletedFiles(start: Start): void {
  for (const [kind, link] of Object.entries({ 'hard links': fs.linkSync, 'symbolic links': fs.symlinkSync }))
    for (const first of ['download', 'cross-seed'])
      test(`after cross-seeding with ${kind}, ${first} first`, async (t) => {
        const [f, torrent] = [await start(t), twoFileTorrent()]
        await f.addAndDownload(torrent)
        const both = [torrent, await crossSeed(f, torrent, link)]
        if (first === 'cross-seed') both.reverse()
        const isShared = link === fs.symlinkSync && first === 'download'
        assert.deepEqual(await deleteWithFiles(f, both[0]!), isShared ? ['shared', 'shared'] : [])
        await f.restartAgent(CONFIG)
        await f.assertComplete(both[1]!)
        assert.deepEqual(await deleteWithFiles(f, both[1]!), [])
        assert.deepEqual(fs.readdirSync(f.downloadDir, { recursive: true }), ['links'])
      })

  for (const isExplicit of [true, false])
    test(`after cp -r of the library and the state, ${isExplicit ? 'as requested' : 'as its own files'}`, async (t) => {
      const [f, torrent] = [await start(t), twoFileTorrent()]
      await f.addAndDownload(torrent)
      await f.stopAgent()
      for (const path of [f.downloadPath('album'), join(f.baseDir, 'data')]) replaceWithCopy(path, '-r')
      await f.restartAgent(CONFIG)
      await f.assertComplete(torrent)
      await (isExplicit ? deleteWithFiles(f, torrent) : f.removeWithData(torrent))
      assert.deepEqual(fs.readdirSync(f.downloadDir), [])
    })

  for (const again of ['now', 'paused'] as const)
    test(`after the torrent was removed and added again (start: ${again})`, async (t) => {
      const [f, torrent] = [await start(t), twoFileTorrent()]
      await f.addAndDownload(torrent)
      await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
      await f.addAndCheck(torrent, { start: again })
      assert.deepEqual(await deleteWithFiles(f, torrent), [])
      assert.deepEqual(fs.readdirSync(f.downloadDir), [])
    })
}

function testKeptFiles(start: Start): void {
  test('published files', async (t) => {
    const files = fileContentsByPath(singleFileTorrent())
    const f = await start(t, files)
    assert.deepEqual(await deleteWithFiles(f, await f.publishAndSeed('film.mkv')), ['published'])
    f.assertExactFiles(files)
  })

  test('a file with other content', async (t) => {
    const torrent = singleFileTorrent()
    const files = { 'film.mkv': copyWithUserEdit(torrent.data) }
    const f = await start(t, files)
    await f.addAndCheck(torrent)
    assert.deepEqual(await deleteWithFiles(f, torrent), ['modified'])
    f.assertExactFiles(files)
  })

  test('a path that another torrent uses', async (t) => {
    const torrent = singleFileTorrent()
    const f = await start(t, fileContentsByPath(torrent))
    for (const one of [torrent, makeCrossSeedTorrent(torrent)]) await f.addAndCheck(one)
    assert.deepEqual(await deleteWithFiles(f, torrent), ['shared'])
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test("a symbolic link's target that the agent did not download", async (t) => {
    const torrent = singleFileTorrent()
    const f = await start(t, fileContentsByPath(torrent))
    await f.addAndCheck(torrent)
    const second = await crossSeed(f, torrent, fs.symlinkSync)
    assert.deepEqual(await deleteWithFiles(f, torrent), ['shared'])
    await deleteWithFiles(f, second)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test("a symbolic link's downloaded target that the user has moved into the library", async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    const second = await crossSeed(f, torrent, fs.symlinkSync)
    await deleteWithFiles(f, torrent)
    fs.renameSync(f.downloadPath('film.mkv'), f.downloadPath('library.mkv'))
    fs.rmSync(f.downloadPath('links/film.mkv'))
    f.createSymlink('library.mkv', 'links/film.mkv')
    await deleteWithFiles(f, second)
    f.assertExactFiles({ 'library.mkv': torrent.data })
  })

  test('a seeding goal deletes only what the agent downloaded, and reports the rest', async (t) => {
    const torrent = twoFileTorrent()
    const found = { 'album/one.flac': torrent.files[0]!.data }
    const f = await start(t, found)
    await f.addAndDownload(torrent)
    const goal = { ratio: 0, action: 'remove-data' } as const
    await f.client.request({ command: 'set-goal', torrents: [torrent.infoHash], goal })
    const kept = await until('the goal is reached', TIMEOUT_MS, async () => {
      return (await f.client.request({ command: 'list' })).agent.keptFiles?.[0]
    })
    assert.deepEqual(kept, { path: f.downloadPath('album/one.flac'), reason: 'adopted' })
    f.assertExactFiles(found)
  })
}

function testResuming(start: Start): void {
  test('a download with a half-written piece that is removed and added again', async (t) => {
    const files = { 'e1.mkv': randomBytes(2 * 1024 * 1024) }
    const [f, seeder] = [await start(t), await Fixture.startWithFiles(t, files)]
    const path = seeder.downloadPath('e1.mkv')
    const torrent = await seeder.client.request({ command: 'publish', path, pieceLengthBytes: 1024 * 1024 })
    const source = { kind: 'torrent', torrent: fs.readFileSync(torrent.torrent).toBase64() } as const
    for (const down of [100_000, null]) {
      await f.client.request({ command: 'limit', down })
      await f.client.request({ command: 'add', source })
      await f.client.request({
        command: 'add-peers',
        torrent: torrent.infoHash,
        peers: [seeder.addresses.peer],
      })
      if (down === null) break
      await f.waitForState(torrent, ({ downloadedBytes }) => downloadedBytes > 0)
      await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
      assert.ok(fs.readFileSync(f.downloadPath('e1.mkv')).some(Boolean))
    }
    await f.waitForState(torrent, 'seeding')
    f.assertExactFiles(files)
    assert.equal((await f.removeWithData(torrent)).deleted, 1)
  })

  test('but not a removed download that the user has edited since', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 2)
    await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data.subarray(0, 2 * PIECE_BYTES)) })
    assert.ok((await f.addAndCheck(torrent)).hasConflict)
  })

  test('an unfinished download after cp -r', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    await f.stopAgent()
    replaceWithCopy(f.downloadPath('film.mkv'), '-r')
    await f.restartAgent()
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
    assert.equal((await f.removeWithData(torrent)).deleted, 1)
  })

  test('a file smaller than a piece that was downloaded without its neighbors', async (t) => {
    const torrent = testTorrent('photos', { small: randomBytes(500), large: randomBytes(40_000) })
    const f = await start(t, { 'photos/small': torrent.files[0]!.data })
    await f.addAndDownload(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })
}

function testConflicts(start: Start): void {
  for (const choice of ['overwrite', 'keepBoth'] as const) {
    const expected = ({ data }: TestTorrent, mine: Buffer): Record<string, Buffer> =>
      choice === 'overwrite'
        ? { 'film.mkv': data, 'link.mkv': data }
        : { 'film.mkv': mine, 'link.mkv': mine, 'film (2).mkv': data }

    test(`an edited download waits for the user, also after a restart (${choice})`, async (t) => {
      const [f, torrent] = [await start(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      fs.linkSync(f.downloadPath('film.mkv'), f.downloadPath('link.mkv'))
      const edited = copyWithUserEdit(torrent.data)
      f.writeFiles({ 'film.mkv': edited })
      assert.match((await f.runAndWaitForCheck('verify', torrent)).problem!, /film\.mkv.*--keep-both/)
      await f.restartAgent()
      assert.ok((await f.waitUntilChecked(torrent)).hasConflict)
      f.assertExactFiles({ 'film.mkv': edited, 'link.mkv': edited })
      await f.resolveConflict(torrent, choice)
      await f.restartAgent()
      await f.fetchFromSeeder(torrent)
      f.assertExactFiles(expected(torrent, edited))
    })

    test(`a download that gets another hard link is not written until the user chooses (${choice})`, async (t) => {
      const [f, torrent] = [await start(t), singleFileTorrent()]
      await f.addAndCheck(torrent)
      await f.fetchFromSeeder(torrent, 1)
      await f.runAndWaitForCheck('pause', torrent)
      await f.runAndWaitForCheck('resume', torrent)
      await changeVisibly(f.downloadPath('film.mkv'), (path) => fs.linkSync(path, f.downloadPath('link.mkv')))
      const begun = torrent.data.subarray(0, PIECE_BYTES)
      await f.connectSeeder(torrent)
      assert.ok((await f.waitForState(torrent, ({ state }) => /failed|seeding/.test(state))).hasConflict)
      f.assertExactFiles({ 'film.mkv': begun, 'link.mkv': begun })
      await f.resolveConflict(torrent, choice)
      await f.fetchFromSeeder(torrent)
      f.assertExactFiles(expected(torrent, begun))
    })
  }

  test('the torrent continues by itself if the user undoes the edit', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
    assert.ok((await f.runAndWaitForCheck('verify', torrent)).hasConflict)
    f.writeFiles(fileContentsByPath(torrent))
    await f.waitForState(torrent, 'seeding')
    assert.equal((await f.removeWithData(torrent)).deleted, 1)
  })

  test('the question also covers a file without any good piece, which a repair would overwrite', async (t) => {
    const torrent = testTorrent('album', { a: randomBytes(2 * PIECE_BYTES), b: randomBytes(PIECE_BYTES) })
    const f = await start(t, {
      'album/a': copyWithUserEdit(torrent.files[0]!.data),
      'album/b': randomBytes(9),
    })
    assert.match((await f.addAndCheck(torrent)).problem!, /album.a and 1 more/)
  })
}
