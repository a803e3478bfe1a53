// Opens a data directory that release 0.6.0 wrote.
//
// testdata/0.6.0.tar.gz has the directories `data` and `files` after the steps below, which ran with the
// `Fixture` of 0.6.0. Paths were then edited to start with /srv/skep, and the lock, the control token and
// address, and the list of mount points were deleted. The archive keeps the mtimes, by which the agent
// recognizes its files although their inodes are new.
//
// 1. The agent opened a directory with ALBUM, FILM and NOTES. It did not save the settings, ALBUM or NOTES
//    again, so those have no `format`, and their resume data has `marks`.
// 2. It downloaded SHOW and renamed a file, downloaded one piece of ISO, and downloaded and paused BOOK.
// 3. It downloaded PHOTOS, of which the user already had one file, and published THESIS.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { readStateText } from '../storage/sim/state.ts'
import { assertReportedKeptFiles, CONCURRENT_TEST_OPTIONS, Fixture } from './ownership.case.ts'
import { PIECE_BYTES, testTorrent } from './seeder.case.ts'
import { assertSurvivesCrashAtEachStep } from './state-crashes.case.ts'

const ALBUM = testTorrent('album', {
  'one.flac': Buffer.alloc(20_000, 'one'),
  'two.flac': Buffer.alloc(20_000, 'two'),
})
const FILM = testTorrent('film.mkv', Buffer.alloc(40_000, 'frame'))
const NOTES = { infoHash: '6b436a9928274602ea81b4c7c1249cd60a6a40f4' }
const SHOW = testTorrent('show', {
  'e1.mkv': Buffer.alloc(20_000, 'e1'),
  'e2.mkv': Buffer.alloc(20_000, 'e2'),
})
const ISO = testTorrent('linux.iso', Buffer.alloc(40_000, 'iso'))
const BOOK = testTorrent('book.pdf', Buffer.alloc(20_000, 'book'))
const PHOTOS = testTorrent('photos', {
  'mine.jpg': Buffer.alloc(PIECE_BYTES, 'mine'),
  'theirs.jpg': Buffer.alloc(20_000, 'theirs'),
})
const THESIS = { infoHash: 'd1a686fcd8a8f21fd12334dc178ca4ee513e5180' }
const USER_FILES = {
  'notes.txt': Buffer.alloc(20_000, 'notes'),
  'thesis.txt': Buffer.alloc(20_000, 'thesis'),
  'show/subtitles.srt': Buffer.alloc(100, 'subtitles'),
  'photos/mine.jpg': PHOTOS.files[0]!.data,
}
const DOWNLOADS = {
  'album/one.flac': ALBUM.files[0]!.data,
  'album/renamed.flac': ALBUM.files[1]!.data,
  'film.mkv': FILM.data,
  'show/e1.mkv': SHOW.files[0]!.data,
  'show/finale.mkv': SHOW.files[1]!.data,
  'linux.iso': ISO.data,
  'book.pdf': BOOK.data,
  'photos/theirs.jpg': PHOTOS.files[1]!.data,
}

/** Unpacks the directories, and applies `edit` to each text file of the data directory. */
async function restore(t: TestContext, edit = (text: string) => text): Promise<Fixture> {
  const f = await Fixture.createWithoutAgent(t)
  execFileSync('tar', ['-xzf', join(import.meta.dirname, 'testdata/0.6.0.tar.gz'), '-C', f.baseDir])
  for (const path of fs.globSync(join(f.baseDir, 'data/**/*.{json,files}')))
    fs.writeFileSync(path, edit(fs.readFileSync(path, 'utf8')).replaceAll('/srv/skep', f.baseDir))
  return f
}

async function assertRemovesOnlyDownloads(f: Fixture): Promise<void> {
  for (const torrent of [ALBUM, FILM, SHOW, ISO, BOOK]) await f.removeWithData(torrent)
  assertReportedKeptFiles(await f.removeWithData(PHOTOS), { 'mine.jpg': 'adopted' })
  assertReportedKeptFiles(await f.removeWithData(NOTES), { 'notes.txt': 'published' })
  assertReportedKeptFiles(await f.removeWithData(THESIS), { 'thesis.txt': 'published' })
  f.assertExactFiles(USER_FILES)
}

describe('a data directory of release 0.6.0', CONCURRENT_TEST_OPTIONS, () => {
  test('keeps its torrents and settings, and remove --data deletes only the downloads', async (t) => {
    const f = await restore(t)
    // The second start reads what this version has saved.
    for (let start = 0; start < 2; start++) {
      await f.restartAgent()
      assert.equal((await f.client.request({ command: 'settings' })).up, 1_000_000)
      assert.deepEqual((await f.waitForState(ALBUM, 'seeding')).labels, ['music'])
      assert.deepEqual((await f.waitForState(SHOW, 'seeding')).labels, ['tv'])
      await f.waitForState(PHOTOS, 'seeding')
      await f.waitForState(BOOK, 'paused')
      for (const torrent of [FILM, ISO])
        assert.equal((await f.waitUntilChecked(torrent)).leftBytes, torrent.data.length - PIECE_BYTES)
      for (const torrent of [NOTES, THESIS]) {
        await f.waitForState(torrent, 'seeding')
        await assert.rejects(
          f.client.request({ command: 'verify', torrents: [torrent.infoHash], overwrite: true }),
          /publish/,
        )
      }
    }
    for (const torrent of [FILM, ISO]) await f.fetchFromSeeder(torrent)
    f.assertExactFiles({ ...USER_FILES, ...DOWNLOADS })
    await assertRemovesOnlyDownloads(f)
  })

  test('deletes only the downloads if remove --data is the first command', async (t) => {
    const f = await restore(t)
    await f.restartAgent()
    await assertRemovesOnlyDownloads(f)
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

  test('keeps a file whose role is unknown', async (t) => {
    const f = await restore(t, (text) =>
      text.replace('renamed.flac","role":"created', 'renamed.flac","role":"legacy'),
    )
    await f.restartAgent()
    assertReportedKeptFiles(await f.removeWithData(ALBUM), { 'renamed.flac': 'adopted' })
  })

  test('keeps the changes that were appended to a ledger, up to an incomplete line', async (t) => {
    const f = await restore(t)
    const record = { root: f.downloadDir, path: 'book.pdf', role: 'adopted' }
    fs.appendFileSync(
      join(f.baseDir, `data/torrents/${BOOK.infoHash}.files`),
      `${JSON.stringify({ file: 0, record })}\n{"file":0,`,
    )
    await f.restartAgent()
    assertReportedKeptFiles(await f.removeWithData(BOOK), { 'book.pdf': 'adopted' })
  })

  test("keeps its devices, and moves only Skep's own files to the archive", async (t) => {
    const f = await restore(t)
    const data = join(f.baseDir, 'data')
    fs.writeFileSync(join(data, 'devices.json'), '[{"name":"phone","tokenHash":"","pairedAt":1,"seenAt":1}]')
    fs.writeFileSync(join(data, 'torrents/mine.json'), 'mine')
    const record = fs.readFileSync(join(data, `torrents/${BOOK.infoHash}.json`))
    await f.restartAgent()
    assert.match(readStateText(f.statePath, 'devices'), /phone/)
    assert.deepEqual(fs.globSync('**/*.json', { cwd: data, exclude: ['0.6.0'] }), ['torrents/mine.json'])
    assert.deepEqual(fs.readFileSync(join(data, `0.6.0/torrents/${BOOK.infoHash}.json`)), record)
  })

  test('is not converted while its settings are invalid', async (t) => {
    const f = await restore(t, (text) => text.replace('"categories":[]', '"categories":1'))
    await assert.rejects(f.restartAgent(), /settings\.json.*fix it or delete it/)
    fs.rmSync(join(f.baseDir, 'data/settings.json'))
    await f.restartAgent()
    await assertRemovesOnlyDownloads(f)
  })

  test('is converted again after a downgrade only if the user deletes the database', async (t) => {
    const f = await restore(t)
    await f.restartAgent()
    await f.stopAgent()
    fs.cpSync(join(f.baseDir, 'data/0.6.0'), join(f.baseDir, 'data'), { recursive: true })
    await assert.rejects(f.restartAgent(), /0\.6\.0 has saved torrents there since the upgrade/)
    fs.rmSync(f.statePath)
    await f.restartAgent()
    await assertRemovesOnlyDownloads(f)
  })

  test("does not overwrite the user's own folder 0.6.0", async (t) => {
    const f = await restore(t)
    const own = join(f.baseDir, 'data/0.6.0/settings.json')
    fs.mkdirSync(dirname(own))
    fs.writeFileSync(own, 'mine')
    await f.restartAgent()
    assert.equal(fs.readFileSync(own, 'utf8'), 'mine')
    assert.ok(fs.existsSync(join(f.baseDir, 'data/0.6.0-2/settings.json')))
  })

  test('does not bring back a torrent that 0.6.0 removed after an interrupted conversion', async (t) => {
    const f = await restore(t)
    const data = join(f.baseDir, 'data')
    await f.restartAgent()
    await f.stopAgent()
    fs.renameSync(f.statePath, `${f.statePath}.converted`)
    fs.cpSync(join(data, '0.6.0'), data, { recursive: true })
    for (const path of fs.globSync(join(data, `torrents/${BOOK.infoHash}.*`))) fs.rmSync(path)
    await f.restartAgent()
    assert.equal(readStateText(f.statePath, `record/${BOOK.infoHash}`), '')
    await f.waitForState(ALBUM, 'seeding')
  })

  test('restores a lost database although 0.6.0 has left its ID since the upgrade', async (t) => {
    const f = await restore(t)
    await f.restartAgent()
    await f.stopAgent()
    fs.renameSync(f.statePath, `${f.statePath}.copy`)
    fs.writeFileSync(join(f.baseDir, 'data/agent-id'), 'id')
    await f.restartAgent()
    await f.waitForState(ALBUM, 'seeding')
  })

  test('is rejected and left unchanged if a torrent has run without an ownership ledger', async (t) => {
    const f = await restore(t, (text) => text.replace('"hasLedger":true,', ''))
    fs.rmSync(join(f.baseDir, `data/torrents/${ALBUM.infoHash}.files`))
    const changeTimes = () => fs.globSync(join(f.baseDir, '**')).map((path) => fs.statSync(path).ctimeMs)
    const before = changeTimes()
    await assert.rejects(f.restartAgent(), new RegExp(`${ALBUM.infoHash} .* file ownership.*new --data-dir`))
    assert.deepEqual(changeTimes(), before)
  })
})

test('the conversion can be interrupted at each step', async (t) => {
  await assertSurvivesCrashAtEachStep(t, join((await restore(t)).baseDir, 'data'), 50)
})
