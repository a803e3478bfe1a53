// Compares a library that stays in qBittorrent with one that Skep has imported. Its torrents, directories and
// files were renamed, and Skep's torrents are dormant when qbit-manage and the category changes reach them.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { linkSync, mkdirSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type TestTorrent, testTorrent } from '../../test/fixtures/seeder.ts'
import { pick } from './compare.ts'
import { installPython, PYPI_PACKAGES } from './install.ts'
import { compareLibraries } from './library.ts'
import { ROW_FIELDS, runQbitManage } from './qbit-manage.ts'
import { type ApiServer, type Fields, TIMEOUT_MS } from './servers.ts'

function createSeason(name: string): TestTorrent {
  return testTorrent(name, { 'e1.mkv': randomBytes(50_000), 'e2.mkv': randomBytes(50_000) })
}

const [DISPLAYED, MOVED, UNLINKED] = [
  createSeason('displayed'),
  createSeason('moved'),
  createSeason('unlinked'),
]
const FILM = testTorrent('film.mkv', randomBytes(50_000))
const TORRENTS = [DISPLAYED, MOVED, UNLINKED, FILM]
const RENAMES: readonly (readonly [TestTorrent, endpoint: string, Fields])[] = [
  [MOVED, 'renameFolder', { oldPath: 'moved', newPath: 'Season 1' }],
  [FILM, 'renameFile', { oldPath: 'film.mkv', newPath: 'Film (2020).mkv' }],
  [UNLINKED, 'renameFile', { oldPath: 'unlinked/e2.mkv', newPath: 'unlinked/finale.mkv' }],
]

async function fillLibrary(server: ApiServer): Promise<void> {
  const savePath = join(server.downloads, 'tv')
  await server.logIn()
  await server.send('torrents/createCategory', { category: 'tv', savePath })
  for (const { infoHash, files, name, torrentFileBytes } of TORRENTS) {
    for (const { path, data } of files) {
      mkdirSync(dirname(join(savePath, path)), { recursive: true })
      writeFileSync(join(savePath, path), data)
    }
    await server.add([torrentFileBytes], { category: 'tv', autoTMM: true, rename: `My ${name}` })
    await server.waitForRow(infoHash, 'qBittorrent seeds', ({ state }) => state === 'stalledUP')
  }
  for (const [{ infoHash: hash }, endpoint, fields] of RENAMES) {
    await server.send(`torrents/${endpoint}`, { hash, ...fields })
    // The API shows a new name before the resume file has it, and a stop in between can lose the name.
    const resumePath = join(server.downloads, `../qBittorrent/data/BT_backup/${hash}.fastresume`)
    await server.program.until('qBittorrent has saved the new name', TIMEOUT_MS, async () =>
      (await readFile(resumePath).catch(() => '')).includes(String(fields.newPath)),
    )
  }
  writeFileSync(join(savePath, 'orphan.mkv'), 'no torrent has this')
}

export async function compareImported(folder: string): Promise<string> {
  const python = await installPython(PYPI_PACKAGES.qbitManage)
  return await compareLibraries(
    folder,
    async (library, home) => {
      const { server } = library
      for (const torrent of TORRENTS) await library.observePaths(torrent.name, torrent)
      for (const [i, path] of library.listFiles().entries())
        if (!/unlinked|orphan/.test(path)) linkSync(join(server.downloads, path), join(home, `link-${i}`))
      await runQbitManage(library, python, home, true)
      await library.waitUntilDeleted('tv/unlinked')
      const orphans = library.listFiles().filter((path) => path.startsWith('orphans/'))
      assert.deepEqual(orphans, ['orphans/tv/orphan.mkv'])
      const savePath = join(server.downloads, 'archive')
      await library.send('category', 'torrents/createCategory', { category: 'old', savePath })
      await library.send('category change', 'torrents/setCategory', { hashes: 'all', category: 'old' })
      for (const torrent of [DISPLAYED, MOVED, FILM]) {
        await library.observePaths(`${torrent.name} after the move`, torrent, '/archive/')
        const row = await server.waitForRow(torrent.infoHash, 'it is listed', () => true)
        library.observe(`${torrent.name}: fields`, pick(row, ['name', ...ROW_FIELDS]))
      }
      await library.send('delete', 'torrents/delete', { hashes: MOVED.infoHash, deleteFiles: true })
      await library.waitUntilDeleted('archive/Season 1')
    },
    { beforeImport: fillLibrary },
  )
}
