// Sends the calls that place, rename and move files to qBittorrent and to Skep, and compares what each
// reports and has on disk.

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { testTorrent } from '../../test/fixtures/seeder.ts'
import { compareLibraries, type Library } from './library.ts'

const DATA = randomBytes(90_000)
const [FIRST, SECOND] = [DATA.subarray(0, 40_000), DATA.subarray(40_000)]
const SHAPES = {
  file: ['Film.2020.mkv', DATA],
  'file without an extension': ['README', DATA],
  directory: ['Show', { 'e1.mkv': FIRST, 'sub/e2.mkv': SECOND }],
  'directory with one file': ['Single', { 'only.mkv': DATA }],
  'nested directory': ['Outer', { 'inner/a': FIRST, 'inner/b': SECOND }],
} as const

async function applyLayouts(library: Library): Promise<void> {
  const cases = ['Original', 'Subfolder', 'NoSubfolder'].flatMap((contentLayout) =>
    Object.entries(SHAPES).map(async ([shape, [name, content]]) => {
      const torrent = testTorrent(name, content, contentLayout)
      await library.add(torrent, { contentLayout, savepath: join(library.server.downloads, contentLayout) })
      await library.download(torrent)
      await library.observePaths(`${shape} as ${contentLayout}`, torrent)
    }),
  )
  await Promise.all(cases)
}

async function renameFiles(library: Library): Promise<void> {
  const torrent = testTorrent('Rename', SHAPES.directory[1])
  const rename = (step: string, oldPath: string, newPath: string) =>
    library.send(step, 'torrents/renameFile', { hash: torrent.infoHash, oldPath, newPath })
  await library.add(torrent, {})
  await library.server.waitForRow(torrent.infoHash, 'it is added', ({ state }) => state === 'stalledDL')
  await rename('before the download', 'Rename/e1.mkv', 'Rename/early.mkv')
  await library.download(torrent)
  await library.observePaths('before the download', torrent, 'early')
  await rename('unknown file', 'Rename/e1.mkv', 'Rename/x')
  await rename('name of another file', 'Rename/early.mkv', 'Rename/sub/e2.mkv')
  await rename('absolute path', 'Rename/early.mkv', '/x')
  await rename('empty path', 'Rename/early.mkv', '')
  for (const [step, oldPath, newPath] of [
    ['into a new directory', 'Rename/early.mkv', 'Rename/Season 1/first.mkv'],
    ['out of the directory', 'Rename/sub/e2.mkv', 'loose.mkv'],
  ] as const) {
    await rename(step, oldPath, newPath)
    await library.observePaths(step, torrent, newPath)
  }
}

async function manageAutomatically(library: Library): Promise<void> {
  const { downloads } = library.server
  const [managed, manual] = [testTorrent('managed', DATA), testTorrent('manual', DATA)]
  const hashes = `${managed.infoHash}|${manual.infoHash}`
  await library.send('category', 'torrents/createCategory', {
    category: 'tv',
    savePath: `${downloads}/shows`,
  })
  await library.send('category', 'torrents/createCategory', { category: 'plain' })
  for (const torrent of [managed, manual]) {
    await library.add(torrent, { category: 'tv', autoTMM: torrent === managed })
    await library.download(torrent)
    await library.observePaths(`${torrent.name} after add`, torrent)
  }
  for (const [step, path, fields, expected] of [
    ['category without a directory', 'setCategory', { hashes, category: 'plain' }, '/plain/'],
    ['no category', 'setCategory', { hashes, category: '' }, 'downloads/managed'],
    ['category with a directory', 'setCategory', { hashes, category: 'tv' }, '/shows/'],
    ['edited category', 'editCategory', { category: 'tv', savePath: `${downloads}/series` }, '/series/'],
    ['location', 'setLocation', { hashes: managed.infoHash, location: `${downloads}/own` }, '/own/'],
    ['category after location', 'setCategory', { hashes, category: 'plain' }, '/own/'],
    ['turned on', 'setAutoManagement', { hashes: managed.infoHash, enable: true }, '/plain/'],
    ['removed category', 'removeCategories', { categories: 'plain' }, 'downloads/managed'],
    ['turned off', 'setAutoManagement', { hashes, enable: false }, 'downloads/managed'],
  ] as const) {
    await library.send(step, `torrents/${path}`, fields)
    await library.observePaths(`managed, ${step}`, managed, expected)
    await library.observePaths(`manual, ${step}`, manual)
  }
}

/** gluetun sends port 0 when the tunnel goes down, and the forwarded port when it is up again. */
async function followVpn({ server, observe }: Library): Promise<void> {
  for (const listen_port of [0, server.peerPort]) {
    const json = JSON.stringify({ listen_port, random_port: false, upnp: false })
    observe(`port ${listen_port && 'forwarded'}`, await server.send('app/setPreferences', { json }))
  }
  observe('listens', (await server.getJson('app/preferences')).listen_port === server.peerPort)
}

export function compareOrganizing(folder: string): Promise<string> {
  return compareLibraries(folder, async (library) => {
    await Promise.all([applyLayouts, renameFiles, manageAutomatically].map((run) => run(library)))
    await followVpn(library)
  })
}
