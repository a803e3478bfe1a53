// What the agent hashes before it reads files whose metadata has changed.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { type TestContext, test } from 'node:test'
import { createTorrent } from '../../create/create.ts'
import { readTorrent } from '../../session/sources.ts'
import { HashPool } from '../../storage/io/hashing/pool.ts'
import { IntegrityCheck } from '../../storage/io/integrity.ts'
import { writeState } from '../../storage/sim/state.ts'
import { copyWithUserEdit, Fixture, fileContentsByPath, singleFileTorrent } from '../fixtures/ownership.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '../fixtures/seeder.ts'
import { CONFIG, changeVisibly, deleteWithFiles, replaceWithCopy, type Start } from './helpers.ts'

/** What a start hashes of `largeTorrent` while its new mtime is doubted. */
const SAMPLE_BYTES = 4 * PIECE_BYTES

function largeTorrent(): TestTorrent {
  return testTorrent('film.mkv', randomBytes(40 * PIECE_BYTES))
}

/**
 * Returns a function that counts the bytes hashed from disk since its last call. Streams then read as peers
 * do, without their own check for damage.
 */
function countHashedBytes(t: TestContext): () => number {
  t.mock.method(IntegrityCheck.prototype, 'findFailure', async () => {})
  const { mock } = t.mock.method(HashPool.prototype, 'hash')
  return () => {
    const ranges = mock.calls.flatMap((call) => call.arguments[0]!.inputRanges)
    mock.resetCalls()
    return ranges.reduce((sum, { lengthBytes }) => sum + lengthBytes, 0)
  }
}

export function testChangedMetadata(start: Start): void {
  for (const [name, change] of Object.entries<(path: string) => void>({
    chown: (path) => fs.chownSync(path, process.getuid!(), process.getgid!()),
    touch: (path) => fs.utimesSync(path, 1, 1),
    'a copy that keeps the mtime': (path) => replaceWithCopy(path, '-a'),
    'a copy with a new mtime': (path) => replaceWithCopy(path, '-r'),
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
      const sampleBytes = /touch|new mtime/.test(name) ? SAMPLE_BYTES : 0
      const hashedBytes = countHashedBytes(t)
      await f.restartAgent()
      assert.deepEqual([(await f.waitUntilChecked(torrent)).state, hashedBytes()], ['seeding', sampleBytes])
      assert.ok((await f.stream(torrent, 0, '0-99'))?.equals(torrent.data.subarray(0, 100)))
      assert.equal(hashedBytes(), PIECE_BYTES)
      for (const expected of [sampleBytes + torrent.data.length - PIECE_BYTES, 0]) {
        await f.restartAgent()
        await f.waitForState(torrent, 'seeding')
        assert.ok((await f.stream(torrent))?.equals(torrent.data))
        assert.equal(hashedBytes(), expected)
      }
      assert.equal((await f.removeWithData(torrent)).deleted, 1)
    })

  for (const origin of ['published', 'adopted'] as const)
    test(`a file that is ${origin}, and touched while it seeds, is sampled, and hashed when it is read`, async (t) => {
      const torrent = largeTorrent()
      const f = await start(t, fileContentsByPath(torrent))
      const added = await (origin === 'published' ? f.publishAndSeed('film.mkv') : f.addAndCheck(torrent))
      const hashedBytes = countHashedBytes(t)
      await changeVisibly(f.downloadPath('film.mkv'), (path) => fs.utimesSync(path, 1, 1))
      const streamStart = async () =>
        assert.deepEqual(await f.stream(added, 0, '0-99'), torrent.data.subarray(0, 100))
      // During the check that the first read causes, a stream hashes its pieces without the pool.
      await streamStart()
      await f.waitUntilChecked(added)
      await streamStart()
      assert.equal(hashedBytes(), SAMPLE_BYTES + PIECE_BYTES)
    })

  test('files that the user has taken to another disk are not hashed by the move that finds them', async (t) => {
    const [f, torrent] = [await start(t), largeTorrent()]
    await f.addAndDownload(torrent)
    await f.runAndWaitForCheck('pause', torrent)
    execFileSync('mv', [f.downloadPath('film.mkv'), f.shareDir])
    const hashedBytes = countHashedBytes(t)
    await f.move(torrent, f.shareDir)
    assert.deepEqual([(await f.runAndWaitForCheck('resume', torrent)).state, hashedBytes()], ['seeding', 0])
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

export function testDoubtedFiles(start: Start): void {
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
    writeState(f.statePath, [[`resume/${slow.infoHash}`, null]])
    const [{ hash }, gate] = [HashPool.prototype, Promise.withResolvers<void>()]
    t.mock.method(HashPool.prototype, 'hash', function (this: HashPool, job: Parameters<typeof hash>[0]) {
      return gate.promise.then(() => hash.call(this, job))
    })
    await f.restartAgent()
    await f.waitForState(other, 'seeding').finally(gate.resolve)
    await f.waitForState(slow, 'seeding')
  })
}

export function testVersions(start: Start): void {
  for (const version of ['v1', 'v2', 'hybrid'] as const)
    for (const isEdited of [false, true])
      test(`a dormant ${version} torrent uploads ${isEdited ? 'no edited piece' : 'touched files'}`, async (t) => {
        const files = {
          'album/a': randomBytes(200_000),
          'album/b': randomBytes(300),
          'album/c': randomBytes(90_000),
        }
        const [f, peer, hashPool] = [await start(t, files), await Fixture.startWithFiles(t), new HashPool()]
        const created = await createTorrent({
          path: f.downloadPath('album'),
          version,
          hashPool,
          pieceLengthBytes: 4 * PIECE_BYTES,
        })
        await hashPool.close()
        assert.ok(created.ok)
        const setOldMtime = (path: string): void => fs.utimesSync(path, 1, 1)
        for (const path of Object.keys(files)) await changeVisibly(f.downloadPath(path), setOldMtime)
        const source = { kind: 'torrent', torrent: created.torrentFileBytes.toBase64() } as const
        const torrent = await f.waitForState(await f.client.request({ command: 'add', source }), 'seeding')
        await f.stopAgent()
        if (isEdited) f.writeFiles({ 'album/a': copyWithUserEdit(files['album/a'], 150_000) })
        // Only the ctime stays changed, because a torrent with a new mtime is not dormant.
        for (const path of Object.keys(files)) await changeVisibly(f.downloadPath(path), setOldMtime)
        const hashedBytes = countHashedBytes(t)
        await f.restartAgent()
        assert.deepEqual([(await f.waitUntilChecked(torrent)).state, hashedBytes()], ['seeding', 0])
        // From a magnet link, the peer also requests the v2 piece hashes.
        const v2 = readTorrent(created.torrentFileBytes).infoHashV2?.toHex()
        const magnet = `magnet:?xt=urn:${v2 ? `btmh:1220${v2}` : `btih:${torrent.infoHash}`}&x.pe=${f.addresses.peer}`
        const leecher = await peer.client.request({ command: 'add', source: { kind: 'magnet', magnet } })
        if (isEdited) await f.waitForState(torrent, ({ hasConflict }) => hasConflict === true)
        else {
          await peer.waitForState(leecher, 'seeding')
          peer.assertExactFiles(files)
        }
        const { log } = await peer.client.request({
          command: 'show',
          torrent: leecher.infoHash,
          parts: ['log'],
        })
        assert.ok(log!.every(({ kind }) => kind !== 'hash-failed'))
      })
}

export function testHoles(start: Start): void {
  test('a skipped file is not hashed after the parts file was touched', async (t) => {
    const torrent = testTorrent('season', {
      e1: randomBytes(40.5 * PIECE_BYTES),
      e2: randomBytes(PIECE_BYTES),
    })
    const f = await start(t)
    await f.addAndCheck(torrent)
    await f.client.request({
      command: 'prioritize',
      torrent: torrent.infoHash,
      files: [{ file: 0, priority: 'skip' }],
    })
    await f.fetchFromSeeder(torrent)
    await f.stopAgent()
    await changeVisibly(f.downloadPath(`.skep-parts/${torrent.infoHash}`), (path) =>
      fs.utimesSync(path, 1, 1),
    )
    const hashedBytes = countHashedBytes(t)
    await f.restartAgent()
    assert.deepEqual([(await f.waitUntilChecked(torrent)).state, hashedBytes()], ['seeding', PIECE_BYTES])
  })
}
