// What `deleteFiles` of the qBittorrent API deletes, and what it keeps.

import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import {
  copyWithUserEdit,
  type Fixture,
  fileContentsByPath,
  makeCrossSeedTorrent,
  singleFileTorrent,
  twoFileTorrent,
} from '../fixtures/ownership.ts'
import { type TestTorrent, testTorrent } from '../fixtures/seeder.ts'
import { CONFIG, deleteWithFiles, replaceWithCopy, type Start, TIMEOUT_MS } from './helpers.ts'

/** Adds a second torrent for the same files below `links`, as cross-seed does. */
export async function crossSeed(f: Fixture, torrent: TestTorrent, link = fs.linkSync): Promise<TestTorrent> {
  for (const { path } of torrent.files) {
    fs.mkdirSync(dirname(f.downloadPath(`links/${path}`)), { recursive: true })
    link(f.downloadPath(path), f.downloadPath(`links/${path}`))
  }
  const second = makeCrossSeedTorrent(torrent)
  assert.equal((await f.addAndCheck(second, { folder: f.downloadPath('links') })).state, 'seeding')
  return second
}

export function testDeletedFiles(start: Start): void {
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

  test('of files that are hard links of each other, so that each deletion changes the next file', async (t) => {
    const data = randomBytes(20_000)
    const torrent = testTorrent('album', { a: data, b: data })
    const f = await start(t, { 'album/a': data })
    fs.linkSync(f.downloadPath('album/a'), f.downloadPath('album/b'))
    await f.addAndCheck(torrent)
    assert.deepEqual(await deleteWithFiles(f, torrent), [])
    f.assertExactFiles({})
  })

  test('after cross-seeding with symbolic links on several trackers', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    const addLinked = async (folder: string, target: string): Promise<TestTorrent> => {
      const linked = testTorrent('film.mkv', torrent.data, folder)
      fs.mkdirSync(f.downloadPath(folder))
      fs.symlinkSync(target, f.downloadPath(`${folder}/film.mkv`))
      await f.addAndCheck(linked, { folder })
      return linked
    }
    await f.addAndDownload(torrent)
    const first = await addLinked('first', f.downloadPath('film.mkv'))
    const second = await addLinked('second', '../film.mkv')
    const chained = await addLinked('chained', '../second/film.mkv')
    assert.deepEqual(await deleteWithFiles(f, torrent), ['shared'])
    assert.deepEqual(await deleteWithFiles(f, first), [])
    assert.deepEqual(await deleteWithFiles(f, second), ['shared'])
    await f.assertComplete(chained)
    assert.deepEqual(await deleteWithFiles(f, chained), [])
    assert.deepEqual(fs.readdirSync(f.downloadDir, { recursive: true }).sort(), [
      'chained',
      'first',
      'second',
      'second/film.mkv',
    ])
    await f.restartAgent()
    const { keptFiles } = (await f.client.request({ command: 'list' })).agent
    assert.deepEqual(keptFiles, [{ path: f.downloadPath('second/film.mkv'), reason: 'shared' }])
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

  test('as its own files, after a file that was missing from a copy has been downloaded again', async (t) => {
    const [f, torrent] = [await start(t), twoFileTorrent()]
    await f.addAndDownload(torrent)
    await f.stopAgent()
    fs.rmSync(f.downloadPath('album/one.flac'))
    replaceWithCopy(f.downloadPath('album'), '-r')
    await f.restartAgent()
    assert.equal((await f.runAndWaitForCheck('verify', torrent)).state, 'downloading')
    await f.fetchFromSeeder(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles({})
  })

  test('of a torrent that was added paused while there is an incomplete directory', async (t) => {
    const torrent = twoFileTorrent()
    const f = await start(t, fileContentsByPath(torrent))
    await f.restartAgent({ ...CONFIG, incompleteDir: f.shareDir })
    await f.addAndCheck(torrent, { start: 'paused' })
    await deleteWithFiles(f, torrent)
    f.assertExactFiles({})
  })

  test('of an unfinished download that was removed and added again', async (t) => {
    const [f, torrent] = [await start(t), twoFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 4)
    await f.client.request({ command: 'remove', torrents: [torrent.infoHash] })
    await f.addAndCheck(torrent, { start: 'paused' })
    await deleteWithFiles(f, torrent)
    assert.deepEqual(fs.readdirSync(f.downloadDir), [])
  })

  test('of a paused download with a skipped file after cp -r', async (t) => {
    const [f, torrent] = [await start(t), twoFileTorrent()]
    await f.addAndCheck(torrent)
    await f.client.request({
      command: 'prioritize',
      torrent: torrent.infoHash,
      files: [{ file: 0, priority: 'skip' }],
    })
    await f.fetchFromSeeder(torrent)
    await f.runAndWaitForCheck('pause', torrent)
    for (const name of ['album', '.skep-parts']) replaceWithCopy(f.downloadPath(name), '-r')
    await deleteWithFiles(f, torrent)
    assert.deepEqual(fs.readdirSync(f.downloadDir), [])
  })
}

export function testSharedPaths(start: Start): void {
  for (const [kind, link] of Object.entries({ 'the same path': null, 'a symbolic link': fs.symlinkSync }))
    test(`a cross-seed that was added paused keeps the file that it uses by ${kind}`, async (t) => {
      const [f, torrent] = [await start(t), singleFileTorrent()]
      const [second, folder] = [makeCrossSeedTorrent(torrent), f.downloadPath(link ? 'links' : '.')]
      await f.addAndDownload(torrent)
      fs.mkdirSync(folder, { recursive: true })
      link?.(f.downloadPath('film.mkv'), join(folder, 'film.mkv'))
      await f.addAndCheck(second, { folder, start: 'paused' })
      assert.deepEqual(await deleteWithFiles(f, torrent), ['shared'])
      await f.restartAgent(CONFIG)
      assert.equal((await f.waitUntilChecked(second)).state, 'paused')
      f.assertExactFiles(fileContentsByPath(torrent))
      await f.removeWithData(second)
      f.assertExactFiles({})
    })

  test('a paused torrent with the same name and length, but other content, keeps nothing', async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.addAndCheck(singleFileTorrent(), { start: 'paused' })
    assert.deepEqual(await deleteWithFiles(f, torrent), [])
    f.assertExactFiles({})
  })

  test('a download that a cross-seed reaches through a linked directory goes with the cross-seed', async (t) => {
    const [f, torrent] = [await start(t), twoFileTorrent()]
    const second = makeCrossSeedTorrent(torrent)
    await f.addAndDownload(torrent)
    f.createSymlink('album', 'links/album')
    await f.addAndCheck(second, { folder: f.downloadPath('links') })
    assert.deepEqual(await deleteWithFiles(f, torrent), ['shared', 'shared'])
    assert.deepEqual(await deleteWithFiles(f, second), [])
    f.assertExactFiles({})
  })

  test("the user's files in a linked directory stay", async (t) => {
    const torrent = twoFileTorrent()
    const files = fileContentsByPath(torrent, 'library')
    const f = await start(t, files)
    f.createSymlink('library/album', 'album')
    await f.addAndCheck(torrent)
    assert.deepEqual(await deleteWithFiles(f, torrent), ['symlink', 'symlink'])
    f.assertExactFiles(files)
  })

  for (const command of ['mv', 'cp -r', 'cp -al'])
    test(`a link that has replaced a download's directory after ${command} protects its target`, async (t) => {
      const [f, torrent] = [await start(t), twoFileTorrent()]
      await f.addAndDownload(torrent)
      await f.stopAgent()
      execSync(`mkdir library && ${command} album library && rm -rf album && ln -s library/album album`, {
        cwd: f.downloadDir,
      })
      await f.restartAgent(CONFIG)
      assert.deepEqual(await deleteWithFiles(f, torrent), ['symlink', 'symlink'])
      f.assertExactFiles(fileContentsByPath(torrent, 'library'))
    })

  test("Sonarr's hard link survives, and so does a file that Sonarr has put into the directory", async (t) => {
    const [f, torrent] = [await start(t), twoFileTorrent()]
    const mine = { 'album/cd2/two.srt': randomBytes(9) }
    await f.addAndDownload(torrent)
    f.writeFiles(mine)
    fs.linkSync(f.downloadPath('album/one.flac'), f.downloadPath('library.flac'))
    assert.deepEqual(await deleteWithFiles(f, torrent), [])
    f.assertExactFiles({ ...mine, 'library.flac': torrent.files[0]!.data })
  })
}

export function testKeptFiles(start: Start): void {
  test("the user's own copy that has replaced an unfinished download, from `remove --data`", async (t) => {
    const [f, torrent] = [await start(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    // Restoring this ledger makes the stop look like a crash.
    const restoreLedger = f.captureState('ledger')
    await f.stopAgent()
    restoreLedger()
    f.writeFiles({ mine: torrent.data })
    fs.renameSync(f.downloadPath('mine'), f.downloadPath('film.mkv'))
    await f.restartAgent()
    await f.waitForState(torrent, 'seeding')
    await f.removeWithData(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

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
    assert.deepEqual(await deleteWithFiles(f, second), ['symlink'])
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
