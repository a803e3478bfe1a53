// When a download continues in place, and when the user must choose.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { formatProgressLine } from '../../commands/format.ts'
import {
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  makeCrossSeedTorrent,
  singleFileTorrent,
} from '../fixtures/ownership.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '../fixtures/seeder.ts'
import { changeVisibly, replaceWithCopy, type Start } from './helpers.ts'

export function testResuming(start: Start): void {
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

  test("but not another torrent's unfinished download of another length", async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    const longer = testTorrent('film.mkv', Buffer.concat([torrent.data, randomBytes(9)]))
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    assert.ok((await f.addAndCheck(longer)).hasConflict)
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

export function testConflicts(start: Start): void {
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
      const row = await f.runAndWaitForCheck('verify', torrent)
      assert.match(row.problem!, /film\.mkv.*keep both versions$/)
      assert.equal(row.problemCode, 'conflict')
      assert.match(formatProgressLine(row), /--keep-both/)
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

  test('a repair also changes a hard link outside the allowed directories', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    const outside = join(f.forbiddenDir, 'film.mkv')
    f.writeFiles({ [outside]: copyWithUserEdit(torrent.data) })
    fs.linkSync(outside, f.downloadPath('film.mkv'))
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertFileContent(outside, torrent.data)
  })

  test('the torrent continues by itself if the user undoes the edit', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data) })
    assert.ok((await f.runAndWaitForCheck('verify', torrent)).hasConflict)
    f.writeFiles(fileContentsByPath(torrent))
    await f.waitForState(torrent, 'seeding')
    assert.equal((await f.removeWithData(torrent)).deleted, 1)
  })

  test('a download continues by itself if its other hard link is removed', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    await f.runAndWaitForCheck('pause', torrent)
    await changeVisibly(f.downloadPath('film.mkv'), (path) => fs.linkSync(path, f.downloadPath('link.mkv')))
    assert.ok((await f.runAndWaitForCheck('resume', torrent)).hasConflict)
    fs.rmSync(f.downloadPath('link.mkv'))
    await f.waitForState(torrent, 'downloading')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('a repair does not cover an edit that is made after it', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    // Without its peer, the agent does not finish the first repair.
    await f.waitForState(torrent, ({ peers }) => peers === 0)
    await f.restartAgent()
    for (const offset of [100, PIECE_BYTES]) {
      f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data, offset) })
      assert.ok((await f.runAndWaitForCheck('verify', torrent)).hasConflict)
      await f.resolveConflict(torrent, 'overwrite')
    }
  })

  test('a repair ends although a paused torrent that shares the file has not seen the edit', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    const both = [makeCrossSeedTorrent(torrent), torrent]
    for (const one of both) await f.addAndCheck(one)
    for (const one of both) await f.fetchFromSeeder(one, 2)
    for (const one of both) await f.runAndWaitForCheck('pause', one)
    f.writeFiles({ 'film.mkv': copyWithUserEdit(torrent.data.subarray(0, PIECE_BYTES)) })
    await f.runAndWaitForCheck('resume', torrent)
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('a repair never writes to a hard link of a published file', async (t) => {
    const torrent = singleFileTorrent()
    const mine = { 'mine.mkv': copyWithUserEdit(torrent.data) }
    const f = await start(t, mine)
    await f.publishAndSeed('mine.mkv')
    fs.linkSync(f.downloadPath('mine.mkv'), f.downloadPath('film.mkv'))
    await f.addAndCheck(torrent)
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertFileContent('mine.mkv', mine['mine.mkv'])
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
