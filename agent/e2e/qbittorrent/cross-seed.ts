// Sends cross-seed's calls to qBittorrent and to Skep: it adds a second torrent over hard links to a
// download. Deleting both with their files must then free the space. cross-seed itself is not run, and
// neither is qui, which renames the files of the second torrent instead.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { linkSync, mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { unpackQbittorrent5 } from '@skep/testing/tools/packages.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '../../test/fixtures/seeder.ts'
import { pick } from './compare.ts'
import { compareLibraries, type Library } from './library.ts'
import { type Json, TIMEOUT_MS } from './servers.ts'

const EPISODES = { 'e1.mkv': randomBytes(20 * PIECE_BYTES + 100), 'e2.mkv': randomBytes(20 * PIECE_BYTES) }
const ORIGINAL = testTorrent('Show.S01', EPISODES)
const EXACT = testTorrent('Show.S01', EPISODES, 'exact')

async function inject(library: Library, torrent: TestTorrent, tracker: string): Promise<void> {
  const { downloads } = library.server
  const savepath = join(downloads, 'links', tracker)
  for (const { path } of ORIGINAL.files) {
    mkdirSync(dirname(join(savepath, path)), { recursive: true })
    linkSync(join(downloads, path), join(savepath, path))
  }
  await library.add(torrent, {
    savepath,
    downloadPath: savepath,
    autoTMM: false,
    contentLayout: 'Original',
    category: 'cross-seed-link',
    tags: 'cross-seed',
    skip_checking: true,
    paused: false,
    stopped: false,
  })
}

export function compareCrossSeeding(folder: string): Promise<string> {
  return compareLibraries(folder, async (library) => {
    await library.add(ORIGINAL, {})
    await library.download(ORIGINAL)
    await library.observePaths('original', ORIGINAL)
    await inject(library, EXACT, 'exact')
    await library.observePaths('exact match', EXACT)
    for (const [{ infoHash: hashes }, prefix] of [
      [ORIGINAL, 'Show.S01'],
      [EXACT, 'links/exact'],
    ] as const) {
      await library.send(prefix, 'torrents/delete', { hashes, deleteFiles: true })
      await library.waitUntilDeleted(prefix)
      library.observe(`files without ${prefix}`, library.listFiles())
    }
    assert.deepEqual(library.listFiles(), [])
  })
}

/**
 * qui adds a torrent stopped, renames its files and then its directory to those of a download, and rechecks.
 */
export async function compareAlignment(folder: string): Promise<string> {
  const other = testTorrent('Show S01', { 'one.mkv': EPISODES['e1.mkv'], 'two.mkv': EPISODES['e2.mkv'] })
  const [hash, hashes] = [other.infoHash, other.infoHash]
  const align = async (library: Library): Promise<void> => {
    const { server } = library
    await library.add(ORIGINAL, {})
    await library.download(ORIGINAL)
    await library.observePaths('original', ORIGINAL)
    await library.add(other, { stopped: true, skip_checking: true, contentLayout: 'Original' })
    await server.waitForRow(hash, 'it is added', ({ state }) => /^stopped|^missing/.test(String(state)))
    await library.send('name', 'torrents/rename', { hash, name: ORIGINAL.name })
    for (const [path, oldPath, newPath] of [
      ['renameFile', 'Show S01/one.mkv', 'Show S01/e1.mkv'],
      ['renameFile', 'Show S01/two.mkv', 'Show S01/e2.mkv'],
      ['renameFolder', 'Show S01', 'Show.S01'],
    ] as const) {
      await library.send(oldPath, `torrents/${path}`, { hash, oldPath, newPath })
      await server.program.until(newPath, TIMEOUT_MS, async () =>
        (await server.getJson<Json[]>(`torrents/files?hash=${hash}`)).every(
          ({ name }) => !String(name).startsWith(oldPath),
        ),
      )
    }
    await library.send('recheck', 'torrents/recheck', { hashes })
    const row = await server.waitForRow(hash, 'it is complete', ({ state }) => state === 'stoppedUP')
    library.observe('checked', pick(row, ['name', 'progress', 'downloaded']))
    await library.send('start', 'torrents/start', { hashes })
    await library.observePaths('aligned', other, 'Show.S01/e2.mkv')
  }
  return await compareLibraries(folder, align, { qbittorrent: await unpackQbittorrent5() })
}
