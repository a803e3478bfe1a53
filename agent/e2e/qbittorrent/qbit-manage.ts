// Runs qbit-manage against qBittorrent and against Skep, and compares its effects on torrents and files:
// categories, tags for trackers and missing hard links, share limits with cleanup, and the scan for orphans.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { linkSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type FakeTracker, startFakeTracker } from '../../discovery/trackers/sim/tracker.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '../../test/fixtures/seeder.ts'
import { pick } from './compare.ts'
import { installPython, PYPI_PACKAGES, runOrThrow } from './install.ts'
import { compareLibraries, type Library } from './library.ts'
import { type Json, TIMEOUT_MS, USER_NAME } from './servers.ts'

export const ROW_FIELDS = ['category', 'tags', 'save_path', 'ratio_limit', 'seeding_time_limit', 'up_limit']
const COMMANDS = [
  'recheck',
  'cat_update',
  'tag_update',
  'rem_unregistered',
  'tag_tracker_error',
  'rem_orphaned',
]

const FAILURE_RESPONSES = {
  unregistered: 'd14:failure reason20:Unregistered torrente',
  interrupted: 'd8:intervali1800e5:peers60:abc',
}

type Torrents = Record<'linked' | 'flat' | 'unlinked' | 'found' | 'waiting', TestTorrent>

/** `linked` and `flat` have hard links in `media`. `found` was on disk, and `waiting` has never started. */
async function fillLibrary(library: Library, torrents: Torrents, media: string): Promise<void> {
  const { linked, flat, unlinked, found, waiting } = torrents
  const { server } = library
  const savepath = join(server.downloads, 'tv')
  mkdirSync(savepath)
  for (const { name, data } of [found, waiting, { name: 'orphan.mkv', data: 'no torrent has this' }])
    writeFileSync(join(savepath, name), data)
  await library.add(waiting, { savepath, paused: true, stopped: true })
  await library.add(found, { savepath })
  await library.add(linked, { savepath, contentLayout: 'Subfolder' })
  await library.add(flat, { savepath, contentLayout: 'NoSubfolder' })
  await library.add(unlinked, { savepath })
  await Promise.all([linked, flat, unlinked].map((torrent) => library.download(torrent)))
  for (const torrent of [linked, flat, unlinked, found]) await library.observePaths(torrent.name, torrent)
  await server.send('torrents/renameFile', { hash: flat.infoHash, oldPath: 'e1.mkv', newPath: 'pilot.mkv' })
  await library.observePaths('renamed', flat, 'pilot')
  mkdirSync(media)
  for (const [i, path] of ['linked/linked.mkv', 'pilot.mkv', 'e2.mkv'].entries())
    linkSync(join(savepath, path), join(media, String(i)))
}

/** Adds a torrent that the tracker has deleted, and one for which its response is cut off. */
async function addRejected(library: Library, tracker: FakeTracker): Promise<void> {
  const { server } = library
  for (const [name, response] of Object.entries(FAILURE_RESPONSES)) {
    const torrent = testTorrent(name, Buffer.from(response), '', PIECE_BYTES, `${tracker.httpUrl}?${name}`)
    writeFileSync(join(server.downloads, name), response)
    await library.add(torrent, {})
    await server.program.until('the tracker fails', TIMEOUT_MS, async () => {
      const [status, text] = await server.send(`torrents/trackers?hash=${torrent.infoHash}`)
      return (
        status === 200 &&
        JSON.parse(text)
          .slice(3)
          .every(({ status, msg }: Json) => status === 4 && msg)
      )
    })
  }
}

/** With `cleanup`, it deletes the torrents of the category `tv` that have no hard links. */
export async function runQbitManage({ server }: Library, python: string, home: string, cleanup: boolean) {
  const config = {
    commands: Object.fromEntries(
      [...COMMANDS, 'tag_nohardlinks', 'share_limits'].map((name) => [name, true]),
    ),
    qbt: { host: server.url, user: USER_NAME, pass: server.password },
    settings: { force_auto_tmm: true, rem_unregistered_grace_minutes: 0 },
    directory: { root_dir: server.downloads, orphaned_dir: join(server.downloads, 'orphans') },
    cat: { tv: join(server.downloads, 'tv') },
    tracker: { '127.0.0.1': { tag: 'local' } },
    nohardlinks: { tv: {} },
    recyclebin: { enabled: false },
    orphaned: { min_file_age_minutes: 0 },
    share_limits: {
      unlinked: { priority: 1, include_all_tags: ['noHL'], max_ratio: cleanup ? 0 : 9, cleanup },
      others: { priority: 2, max_ratio: 4, max_seeding_time: '2d', limit_upload_speed: 100 },
    },
  }
  writeFileSync(join(home, 'config.yml'), JSON.stringify(config))
  const program = [python, '-c', 'import qbit_manage; qbit_manage.main()']
  const output = await runOrThrow([...program, '--run', '--web-server=False', '--config-dir', home], {
    cwd: home,
    env: { ...process.env, HOME: home },
  })
  assert.doesNotMatch(output, /Traceback/)
}

export async function compareQbitManage(folder: string): Promise<string> {
  const [python, tracker] = [await installPython(PYPI_PACKAGES.qbitManage), await startFakeTracker()]
  // Without peers in the responses, the two servers do not download from each other.
  tracker.interceptHttpRequest = (url, response) => {
    const failure = Object.entries({ ...FAILURE_RESPONSES, allowed: 'd14:failure reason4:downe' }).find(
      ([name]) => url.includes(name),
    )
    response.end(failure?.[1] ?? 'd8:completei5e8:intervali1800e5:peers0:e')
    return true
  }
  const create = (name: string, content: Parameters<typeof testTorrent>[1] = randomBytes(50_000)) =>
    testTorrent(name, content, '', PIECE_BYTES, tracker.httpUrl)
  const season = () => ({ 'e1.mkv': randomBytes(50_000), 'e2.mkv': randomBytes(50_000) })
  const torrents = {
    linked: create('linked.mkv'),
    flat: create('flat', season()),
    unlinked: create('unlinked', season()),
    found: create('found.mkv'),
    waiting: create('waiting.mkv'),
  }
  return await compareLibraries(
    folder,
    async (library, home) => {
      const observeRows = async (step: string): Promise<Json[]> => {
        const rows = await library.server.getJson<Json[]>('torrents/info')
        for (const row of rows) library.observe(`${step}: ${row.hash}`, pick(row, ROW_FIELDS))
        return rows
      }
      await fillLibrary(library, torrents, join(home, 'media'))
      await addRejected(library, tracker)
      await runQbitManage(library, python, home, false)
      const tagged = (await observeRows('tagged')).filter(({ tags }) => String(tags).includes('noHL'))
      assert.deepEqual(tagged.map(({ name }) => name).sort(), ['found.mkv', 'unlinked'])
      await runQbitManage(library, python, home, true)
      for (const prefix of ['unregistered', 'tv/found', 'tv/unlinked']) await library.waitUntilDeleted(prefix)
      assert.ok(library.listFiles().includes('interrupted'), 'a cut-off response deleted the torrent')
      const managed = (await observeRows('cleaned up')).filter(
        ({ auto_tmm, category }) => auto_tmm && category === 'tv',
      )
      assert.equal(managed.length, 2)
      const orphans = library.listFiles().filter((path) => path.startsWith('orphans/'))
      assert.deepEqual(orphans, ['orphans/tv/orphan.mkv'])
    },
    // This allows the loopback address. The added tracker must fail, or it would hide the others' failures.
    { skepFlags: { tracker: `${tracker.httpUrl}?allowed` } },
  ).finally(() => tracker.close())
}
