// Tests renames onto files that exist, with which tools such as qui align a cross-seed.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { linkSync, rmSync } from 'node:fs'
import { describe, test } from 'node:test'
import {
  CONCURRENT_TEST_OPTIONS,
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  singleFileTorrent,
  twoFileTorrent,
} from './fixtures/ownership.ts'
import { type TestTorrent, testTorrent } from './fixtures/seeder.ts'

function renameFolder(f: Fixture, { infoHash }: TestTorrent, name: string) {
  return f.client.request({ command: 'rename', torrent: infoHash, file: 0, depth: 1, name })
}

describe('renaming onto existing files', CONCURRENT_TEST_OPTIONS, () => {
  for (const start of ['paused', 'now'] as const)
    test(`adopts them, also after a restart, in a torrent that starts ${start}`, async (t) => {
      const torrent = twoFileTorrent()
      const files = { 'mine/1.flac': torrent.files[0]!.data, 'mine/cd2/two.flac': torrent.files[1]!.data }
      const f = await Fixture.startWithFiles(t, files)
      await f.addAndCheck(torrent, { start })
      await f.rename(torrent, 0, '1.flac')
      await renameFolder(f, torrent, 'mine')
      await f.restartAgent()
      await f.runAndWaitForCheck('resume', torrent)
      assert.deepEqual(await f.assertComplete(torrent), Object.keys(files))
      assert.equal((await f.removeWithData(torrent)).deleted, 0)
      f.assertExactFiles(files)
    })

  for (const start of ['paused', 'now'] as const)
    for (const size of [0, 40_000])
      test(`leaves ${size} bytes of other data alone in a torrent that starts ${start}`, async (t) => {
        const [files, torrent] = [{ mine: randomBytes(size) }, singleFileTorrent()]
        const f = await Fixture.startWithFiles(t, files)
        await f.addAndCheck(torrent, { start })
        await f.runAndWaitForCheck('pause', torrent)
        await f.rename(torrent, 0, 'mine')
        await f.restartAgent()
        assert.equal((await f.runAndWaitForCheck('resume', torrent)).progress, 0)
        await f.fetchFromSeeder(torrent)
        f.assertExactFiles({ ...files, 'mine (2)': torrent.data })
      })

  test('does not extend the permission to overwrite', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t, { mine: randomBytes(9) }), singleFileTorrent()]
    await f.addAndCheck(torrent, { start: 'paused', overwrite: true })
    await assert.rejects(f.rename(torrent, 0, 'mine'), /the name is taken/)
  })

  for (const kind of ['a hard link of the download', 'a copy of the lost download'])
    test(`never takes ${kind} for its own file`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      await f.runAndWaitForCheck('pause', torrent)
      const isLink = kind.includes('link')
      if (isLink) linkSync(f.downloadPath('film.mkv'), f.downloadPath('mine'))
      else {
        f.writeFiles({ mine: torrent.data })
        rmSync(f.downloadPath('film.mkv'))
      }
      await f.rename(torrent, 0, 'mine')
      await f.runAndWaitForCheck('resume', torrent)
      await f.assertComplete(torrent)
      await f.removeWithData(torrent)
      f.assertExactFiles({ mine: torrent.data, ...(isLink && fileContentsByPath(torrent)) })
    })

  test('hashes all of a file that takes the place of a lost download', async (t) => {
    const torrent = singleFileTorrent()
    const files = { mine: copyWithUserEdit(torrent.data) }
    const f = await Fixture.startWithFiles(t, files)
    await f.addAndDownload(torrent)
    await f.runAndWaitForCheck('pause', torrent)
    rmSync(f.downloadPath('film.mkv'))
    await f.rename(torrent, 0, 'mine')
    const { state, hasConflict } = await f.runAndWaitForCheck('resume', torrent)
    assert.deepEqual([state, hasConflict], ['failed', true])
    await f.removeWithData(torrent)
    f.assertExactFiles(files)
  })

  test("keeps another torrent's download until both torrents are removed", async (t) => {
    const [f, first] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    const second = testTorrent('other.mkv', first.data)
    await f.addAndDownload(first)
    await f.addAndCheck(second)
    await f.rename(second, 0, 'film.mkv')
    await f.removeWithData(first)
    await f.assertComplete(second)
    await f.removeWithData(second)
    f.assertExactFiles({})
  })

  test('writes and deletes nothing behind a symbolic link', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), twoFileTorrent()]
    const files = { 'one.flac': torrent.files[0]!.data, 'cd2/two.flac': Buffer.alloc(50_000) }
    for (const [path, data] of Object.entries(files)) f.writeFiles({ [`${f.forbiddenDir}/${path}`]: data })
    f.createSymlink(f.forbiddenDir, 'link')
    await f.addAndCheck(torrent)
    await renameFolder(f, torrent, 'link')
    if ((await f.waitUntilChecked(torrent)).hasConflict) await f.resolveConflict(torrent, 'keepBoth')
    await f.fetchFromSeeder(torrent)
    await f.removeWithData(torrent)
    f.assertExactFiles(files, f.forbiddenDir)
  })

  test('moves no file of a downloaded directory if one of them would replace other data', async (t) => {
    const [files, torrent] = [{ 'mine/cd2/two.flac': randomBytes(50_000) }, twoFileTorrent()]
    const f = await Fixture.startWithFiles(t, files)
    await f.addAndDownload(torrent)
    await assert.rejects(renameFolder(f, torrent, 'mine'), /another file has that name/)
    f.assertExactFiles({ ...files, ...fileContentsByPath(torrent) })
    await renameFolder(f, torrent, 'free')
    assert.deepEqual(await f.assertComplete(torrent), ['free/one.flac', 'free/cd2/two.flac'])
    await f.removeWithData(torrent)
    f.assertExactFiles(files)
  })
})
