// Sends cross-seed's calls to qBittorrent and to Skep: it adds a second torrent over hard links to a
// download. Deleting both with their files must then free the space. cross-seed itself is not run.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { linkSync, mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '@skep/agent/test/seeder.case.ts'
import { compareLibraries, type Library } from './library.ts'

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
