// Opens the data directories that earlier releases wrote. record.ts describes the recordings.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { createOrSalvage } from '../storage/database/salvage.ts'
import { editState, readStateText, writeState } from '../storage/sim/state.ts'
import { assertReportedKeptFiles, Fixture } from './fixtures/ownership.ts'
import { FILM, type Recording, SONG } from './record.ts'

const TESTDATA = join(import.meta.dirname, 'testdata')

for (const release of fs.readdirSync(TESTDATA).map((name) => name.replace('.tar.gz', '')))
  describe(`a data directory of release ${release}`, () => {
    for (const name of ['stopped', 'killed'])
      test(`keeps its ownership, links and devices if the agent was ${name}`, async (t) => {
        const { f, linkPath } = await restore(t, release, name)
        // The second start reads what this release has saved.
        for (let start = 0; start < 2; start++) {
          await f.restartAgent()
          assert.deepEqual(await observe(f, linkPath), {
            downloadedBytes: SONG.data.length,
            linkStatus: 200,
            devices: 1,
          })
          assert.equal((await f.client.request({ command: 'list' })).agent.warning, undefined)
        }
        await f.fetchFromSeeder(FILM)
        f.assertExactFiles({ 'song.ogg': SONG.data, 'film.mkv': FILM.data })
        for (const torrent of [SONG, FILM]) assert.equal((await f.removeWithData(torrent)).deleted, 1)
      })

    test('keeps a file whose role is unknown', async (t) => {
      const { f } = await restore(t, release, 'stopped')
      editState(f.statePath, 'ledger', (text) => text.replace('"role":"created', '"role":"unknown'))
      await f.restartAgent()
      assertReportedKeptFiles(await f.removeWithData(SONG), { 'song.ogg': 'adopted' })
    })

    test('spells the directories of settings without `format` through a symbolic link', async (t) => {
      const { f } = await restore(t, release, 'stopped')
      const categories = [{ name: 'tv', folder: f.downloadPath('tv') }]
      writeState(f.statePath, [['settings', JSON.stringify({ categories })]])
      const downloadDir = join(f.baseDir, 'link')
      fs.symlinkSync(f.downloadPath(''), downloadDir)
      await f.restartAgent({ downloadDir })
      assert.deepEqual((await f.client.request({ command: 'list' })).agent.categories, [
        { name: 'tv', folder: join(downloadDir, 'tv') },
      ])
    })

    for (const files of [
      ['stopped/state.db'],
      ['stopped/state.db', 'stopped/state.db.copy'],
      ['killed/state.db', 'killed/state.db-wal'],
      ['killed/state.db', 'killed/state.db-wal', 'stopped/state.db.commit'],
    ])
      test(`loses its ownership and its secrets if it has only ${files.join(', ')}`, async (t) => {
        const f = await unpack(t, release)
        fs.mkdirSync(join(f.baseDir, 'data'))
        execFileSync('cp', [...files, 'data'], { cwd: f.baseDir })
        await createOrSalvage(f.statePath)
        assert.match(readStateText(f.statePath, 'record'), /song/)
        assert.doesNotMatch(readStateText(f.statePath, ''), /"created"|"secret"|tokenHash/)
      })
  })

async function unpack(t: TestContext, release: string): Promise<Fixture> {
  const f = await Fixture.createWithoutAgent(t)
  execFileSync('tar', ['-xzf', join(TESTDATA, `${release}.tar.gz`), '-C', f.baseDir])
  return f
}

/** Unpacks a recording, makes its directory `name` the data directory, and adjusts the stored paths. */
async function restore(t: TestContext, release: string, name: string) {
  const f = await unpack(t, release)
  const recording: Recording = JSON.parse(fs.readFileSync(join(f.baseDir, 'recording.json'), 'utf8'))
  fs.renameSync(join(f.baseDir, name), join(f.baseDir, 'data'))
  for (const key of ['record', 'ledger', 'settings'])
    editState(f.statePath, key, (text) => text.replaceAll(recording.baseDir, f.baseDir))
  return { f, linkPath: recording.linkPath }
}

async function observe(f: Fixture, linkPath: string) {
  return {
    downloadedBytes: (await f.waitForState(SONG, 'seeding')).downloadedBytes,
    linkStatus: (await fetch(`http://${f.addresses.peer}${linkPath}`)).status,
    devices: (await f.client.request({ command: 'devices' })).devices.length,
  }
}
