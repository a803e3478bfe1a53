// Opens a data directory that version 0.5.0 wrote. It holds a complete download with a renamed file, a
// partial download and a published file. Only its paths were edited, to start with /srv/skep.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { assertReportedKeptFiles, CONCURRENT_TEST_OPTIONS, Fixture } from './ownership.case.ts'
import { PIECE_BYTES, testTorrent } from './seeder.case.ts'

const ALBUM = testTorrent('album', {
  'one.flac': Buffer.alloc(20_000, 'one'),
  'two.flac': Buffer.alloc(20_000, 'two'),
})
const FILM = testTorrent('film.mkv', Buffer.alloc(40_000, 'frame'))
const NOTES = { infoHash: '6b436a9928274602ea81b4c7c1249cd60a6a40f4' }
const USER_FILES = { 'notes.txt': Buffer.alloc(20_000, 'notes') }
const FILES = {
  ...USER_FILES,
  'album/one.flac': ALBUM.files[0]!.data,
  'album/renamed.flac': ALBUM.files[1]!.data,
  'film.mkv': FILM.data.subarray(0, PIECE_BYTES),
}
/** The mtime in the resume data. With it, the agent recognizes its files although their inodes are new. */
const MTIME_SECONDS = 1_700_000_000

/** Copies the data directory, with `edit` applied to each text file, and writes the torrents' files. */
async function restore(t: TestContext, edit = (text: string) => text): Promise<Fixture> {
  const f = await Fixture.createWithoutAgent(t)
  fs.cpSync(join(import.meta.dirname, 'testdata/data-0.5.0'), join(f.baseDir, 'data'), { recursive: true })
  for (const path of fs.globSync(join(f.baseDir, 'data/**/*.{json,files}')))
    fs.writeFileSync(path, edit(fs.readFileSync(path, 'utf8')).replaceAll('/srv/skep', f.baseDir))
  f.writeFiles(FILES)
  for (const path of Object.keys(FILES)) fs.utimesSync(f.downloadPath(path), MTIME_SECONDS, MTIME_SECONDS)
  return f
}

describe('a data directory of version 0.5.0', CONCURRENT_TEST_OPTIONS, () => {
  test('keeps its torrents and settings, and remove --data deletes only the downloads', async (t) => {
    const f = await restore(t)
    // The second start reads what this version has saved.
    for (let start = 0; start < 2; start++) {
      await f.restartAgent()
      assert.equal((await f.client.request({ command: 'settings' })).up, 1_000_000)
      assert.deepEqual((await f.waitForState(ALBUM, 'seeding')).labels, ['music'])
      assert.equal((await f.waitUntilChecked(FILM)).leftBytes, FILM.data.length - PIECE_BYTES)
      await f.waitForState(NOTES, 'seeding')
      await assert.rejects(
        f.client.request({ command: 'verify', torrents: [NOTES.infoHash], overwrite: true }),
        /publish/,
      )
    }
    await f.fetchFromSeeder(FILM)
    f.assertExactFiles({ ...FILES, 'film.mkv': FILM.data })
    for (const torrent of [ALBUM, FILM]) await f.removeWithData(torrent)
    assertReportedKeptFiles(await f.removeWithData(NOTES), { 'notes.txt': 'published' })
    f.assertExactFiles(USER_FILES)
  })

  test('spells its resolved directories through a --download-dir that is a symbolic link', async (t) => {
    const f = await restore(t, (text) =>
      text.replace(
        '"categories":[]',
        '"categories":[{"name":"tv","folder":"/srv/skep/files/tv"}],"incompleteDir":"/srv/skep/files/new"',
      ),
    )
    const downloadDir = join(f.baseDir, 'link')
    fs.symlinkSync(f.downloadPath(''), downloadDir)
    await f.restartAgent({ downloadDir })
    await f.client.request({ command: 'save-category', name: 'real', folder: f.downloadPath('real') })
    await f.restartAgent({ downloadDir })
    assert.deepEqual((await f.client.request({ command: 'list' })).agent.categories, [
      { name: 'real', folder: f.downloadPath('real') },
      { name: 'tv', folder: join(downloadDir, 'tv') },
    ])
    assert.equal((await f.client.request({ command: 'settings' })).incompleteDir, join(downloadDir, 'new'))
  })

  test('keeps a file whose owner 0.5.0 had not determined', async (t) => {
    const f = await restore(t, (text) =>
      text.replace('renamed.flac","role":"created', 'renamed.flac","role":"legacy'),
    )
    await f.restartAgent()
    assertReportedKeptFiles(await f.removeWithData(ALBUM), { 'renamed.flac': 'adopted' })
  })

  test('is rejected and left unchanged if a torrent last ran under an earlier version', async (t) => {
    const f = await restore(t, (text) => text.replace('"hasLedger":true,', ''))
    fs.rmSync(join(f.baseDir, `data/torrents/${FILM.infoHash}.files`))
    const changeTimes = () => fs.globSync(join(f.baseDir, '**')).map((path) => fs.statSync(path).ctimeMs)
    const before = changeTimes()
    await assert.rejects(f.restartAgent(), new RegExp(`${FILM.infoHash} .* before 0.5.0.*new --data-dir`))
    assert.deepEqual(changeTimes(), before)
  })
})
