// Opens data directories that earlier releases wrote.
//
// testdata/0.7.0.tar.gz has the directories `data` and `files` after the steps below, which ran with the
// `Fixture` of 0.7.0. Paths were then edited to start with /srv/skep. The lock, the reserve, the control
// token and address, and the list of mount points were deleted. The archive keeps the mtimes, by which the
// agent recognizes its files although their inodes are new.
//
// 1. The agent converted a directory of 0.6.0, whose settings have no `format`. ALBUM and SHOW have a renamed
//    file, FILM and ISO have one piece, and BOOK is paused. The user already had one file of PHOTOS, and has
//    published NOTES and THESIS.
// 2. It downloaded SONG and created its short link, paired a phone, and restarted.
//
// testdata/0.8.0.tar.gz has `files` and two data directories of one agent, which ran in /srv/skep. It
// downloaded SONG, created its short link and paired a phone. `killed` is what `kill -9` left during another
// download, with two transactions that were not synced. `stopped` followed one more start and a clean stop.
//
// record.ts describes the recordings of later releases.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { createOrSalvage } from '../storage/database/salvage.ts'
import { Table } from '../storage/database/table.ts'
import { editState, readStateText } from '../storage/sim/state.ts'
import { assertReportedKeptFiles, CONCURRENT_TEST_OPTIONS, Fixture } from './fixtures/ownership.ts'
import { PIECE_BYTES, testTorrent } from './fixtures/seeder.ts'
import { assertSurvivesCrashAtEachStep } from './fixtures/state-crashes.ts'
import { FILM, type Recording, SONG } from './record.ts'

const ALBUM = testTorrent('album', {
  'one.flac': Buffer.alloc(20_000, 'one'),
  'two.flac': Buffer.alloc(20_000, 'two'),
})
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
const SONG_LINK_PATHS = { '0.7.0': '/76KNUaiuSEGMWeKJXlx32w', '0.8.0': '/xMQhYiyWn5NF8BJFUB_7Gg' }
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
  'song.ogg': SONG.data,
  'book.pdf': BOOK.data,
  'photos/theirs.jpg': PHOTOS.files[1]!.data,
}

/** Unpacks the directories, and applies `edit` to the records, the ledgers and the settings. */
async function restore(t: TestContext, edit = (text: string) => text): Promise<Fixture> {
  const f = await unpack(t, '0.7.0')
  editPaths(f, edit)
  return f
}

async function unpack(t: TestContext, release: string): Promise<Fixture> {
  const f = await Fixture.createWithoutAgent(t)
  execFileSync('tar', ['-xzf', join(import.meta.dirname, `testdata/${release}.tar.gz`), '-C', f.baseDir])
  return f
}

function editPaths(f: Fixture, edit = (text: string) => text, recordedDir = '/srv/skep'): void {
  for (const key of ['record', 'ledger', 'settings'])
    editState(f.statePath, key, (text) => edit(text).replaceAll(recordedDir, f.baseDir))
}

async function assertRemovesOnlyDownloads(f: Fixture): Promise<void> {
  for (const torrent of [ALBUM, FILM, SHOW, ISO, BOOK, SONG]) await f.removeWithData(torrent)
  assertReportedKeptFiles(await f.removeWithData(PHOTOS), { 'mine.jpg': 'adopted' })
  assertReportedKeptFiles(await f.removeWithData(NOTES), { 'notes.txt': 'published' })
  assertReportedKeptFiles(await f.removeWithData(THESIS), { 'thesis.txt': 'published' })
  f.assertExactFiles(USER_FILES)
}

describe('a data directory of release 0.7.0', CONCURRENT_TEST_OPTIONS, () => {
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

  test('keeps its counters, links and devices, and gets a format that 0.7.0 rejects', async (t) => {
    const f = await restore(t)
    for (let start = 0; start < 2; start++) {
      await f.restartAgent()
      assert.deepEqual(await observe(f), { downloadedBytes: SONG.data.length, linkStatus: 200, devices: 1 })
      assert.equal((await f.client.request({ command: 'list' })).agent.warning, undefined)
    }
    await f.stopAgent()
    assert.doesNotMatch(readStateText(f.statePath, 'record'), /linkSecret|downloadedBytes/)
    using table = new Table(f.statePath)
    assert.deepEqual([table.pragma('user_version'), table.pragma('application_id')], [3, 3])
  })

  test('loses its secrets and its ownership if its database is put back later', async (t) => {
    const f = await restore(t)
    const backup = fs.readFileSync(f.statePath)
    await f.restartAgent()
    await f.stopAgent()
    fs.writeFileSync(f.statePath, backup)
    await f.restartAgent()
    await f.client.request({ command: 'link', torrent: ALBUM.infoHash, enabled: true })
    assert.deepEqual(await observe(f), { downloadedBytes: SONG.data.length, linkStatus: 404, devices: 0 })
    assertReportedKeptFiles(await f.removeWithData(SONG), { 'song.ogg': 'adopted' })
  })
})

describe('a data directory of release 0.8.0', () => {
  for (const name of ['stopped', 'killed'])
    test(`keeps its ownership, links and devices if the agent was ${name}, also after a crash`, async (t) => {
      const f = await unpack(t, '0.8.0')
      fs.renameSync(join(f.baseDir, name), join(f.baseDir, 'data'))
      await assertSurvivesCrashAtEachStep(t, join(f.baseDir, 'data'), 3)
      editPaths(f)
      for (let start = 0; start < 2; start++) {
        await f.restartAgent()
        assert.deepEqual(await observe(f, SONG_LINK_PATHS['0.8.0']), {
          downloadedBytes: SONG.data.length,
          linkStatus: 200,
          devices: 1,
        })
        assert.equal((await f.client.request({ command: 'list' })).agent.warning, undefined)
      }
      assert.equal((await f.removeWithData(SONG)).deleted, 1)
    })

  for (const files of [
    ['stopped/state.db'],
    ['stopped/state.db', 'stopped/state.db.copy'],
    ['stopped/state.db', 'killed/state.db.commit'],
    ['stopped/state.db', 'killed/state.db-wal', 'killed/state.db.commit'],
    ['killed/state.db', 'killed/state.db-wal'],
    ['killed/state.db', 'killed/state.db-wal', 'stopped/state.db.commit'],
    ['killed/state.db', 'killed/state.db-wal', 'killed/state.db.commit', 'stopped/state.db.copy'],
  ])
    test(`loses its ownership and its secrets if it has only ${files.join(', ')}`, async (t) => {
      const f = await unpack(t, '0.8.0')
      fs.mkdirSync(join(f.baseDir, 'data'))
      execFileSync('cp', [...files, 'data'], { cwd: f.baseDir })
      await createOrSalvage(f.statePath)
      assert.match(readStateText(f.statePath, 'record'), /song/)
      assert.doesNotMatch(readStateText(f.statePath, ''), /"created"|"secret"|tokenHash/)
    })
})

const LATER_RELEASES = fs
  .readdirSync(join(import.meta.dirname, 'testdata'))
  .map((name) => name.replace('.tar.gz', ''))
  .filter((release) => !(release in SONG_LINK_PATHS))

for (const release of LATER_RELEASES)
  for (const name of ['stopped', 'killed'])
    test(`an agent of ${release} that was ${name} keeps its ownership, links and devices`, async (t) => {
      const f = await unpack(t, release)
      const recording: Recording = JSON.parse(fs.readFileSync(join(f.baseDir, 'recording.json'), 'utf8'))
      fs.renameSync(join(f.baseDir, name), join(f.baseDir, 'data'))
      editPaths(f, undefined, recording.baseDir)
      await f.restartAgent()
      assert.deepEqual(await observe(f, recording.linkPath), {
        downloadedBytes: SONG.data.length,
        linkStatus: 200,
        devices: 1,
      })
      await f.fetchFromSeeder(FILM)
      f.assertExactFiles({ 'song.ogg': SONG.data, 'film.mkv': FILM.data })
      for (const torrent of [SONG, FILM]) assert.equal((await f.removeWithData(torrent)).deleted, 1)
    })

test('rejects a data directory of release 0.6.0, and leaves it unchanged', async (t) => {
  for (const name of [`torrents/${BOOK.infoHash}.json`, 'agent-id', 'state.db.sources/agent-id']) {
    const f = await Fixture.createWithoutAgent(t)
    f.writeFiles({ [join(f.baseDir, 'data', name)]: Buffer.from('{}') })
    const changeTimes = () => fs.globSync(join(f.baseDir, '**')).map((path) => fs.statSync(path).ctimeMs)
    const before = changeTimes()
    await assert.rejects(f.restartAgent(), /Start release 0\.7\.0 once/)
    assert.deepEqual(changeTimes(), before)
  }
})

async function observe(f: Fixture, linkPath = SONG_LINK_PATHS['0.7.0']) {
  return {
    downloadedBytes: (await f.waitForState(SONG, 'seeding')).downloadedBytes,
    linkStatus: (await fetch(`http://${f.addresses.peer}${linkPath}`)).status,
    devices: (await f.client.request({ command: 'devices' })).devices.length,
  }
}
