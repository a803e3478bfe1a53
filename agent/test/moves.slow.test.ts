// Tests interrupted moves to another file system. A move reports success only when it is complete, and no
// file is left behind.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  watch,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { isSeeding, makeTempDir, startTestAgent, waitForTorrent } from './fixtures/running-agent.ts'

const SECOND_FILE_SYSTEM_DIR = '/dev/shm'
const hasSecondFileSystem =
  existsSync(SECOND_FILE_SYSTEM_DIR) && statSync(SECOND_FILE_SYSTEM_DIR).dev !== statSync(tmpdir()).dev
const SKIP_WITHOUT_SECOND_FS = {
  skip: !hasSecondFileSystem && 'shm: needs /dev/shm as a second file system',
}
/** The number of files in the test torrent: enough that another command arrives before a move has ended. */
const FILE_COUNT = 200

async function startWithPublishedTorrent(t: TestContext) {
  const baseDir = await makeTempDir(t)
  const other = mkdtempSync(join(SECOND_FILE_SYSTEM_DIR, 'skep-moves-'))
  t.after(() => rmSync(other, { recursive: true }))
  const open = () => startTestAgent(baseDir, { shareDirs: [other] })
  const opened = await open()
  const files = join(baseDir, 'files')
  mkdirSync(join(files, 'film'))
  for (let i = 0; i < FILE_COUNT; i++) writeFileSync(join(files, 'film', String(i)), `film ${i}`)
  const { infoHash } = await opened.client.request({
    command: 'publish',
    path: join(files, 'film'),
    version: 'v1',
  })
  await waitForTorrent(opened.client, isSeeding)
  return { ...opened, open, torrent: infoHash, files, other }
}

function countFilesInFilmDir(path: string): number {
  return existsSync(path) ? readdirSync(join(path, 'film')).length : 0
}

/** Resolves when the copy into `path` has started. */
async function waitForCopyStart(path: string): Promise<void> {
  const watcher = watch(path)
  await once(watcher, 'change')
  watcher.close()
}

test(
  'a move interrupted by a pause fails, and resumes when repeated or at the next start',
  SKIP_WITHOUT_SECOND_FS,
  async (t) => {
    const { client, stop, open, torrent, files, other } = await startWithPublishedTorrent(t)
    const pauseMidway = async (): Promise<void> => {
      const copying = waitForCopyStart(other)
      const moved = client.request({ command: 'move', torrent, folder: other }).then(
        () => assert.equal(countFilesInFilmDir(other), FILE_COUNT),
        (error: Error) => assert.match(error.message, /interrupted; run it again to finish/),
      )
      await copying
      await client.request({ command: 'pause', torrents: [torrent] })
      await moved
    }
    await pauseMidway()
    await client.request({ command: 'move', torrent, folder: other })
    assert.equal(countFilesInFilmDir(other), FILE_COUNT)
    await client.request({ command: 'move', torrent, folder: files })
    assert.equal(countFilesInFilmDir(files), FILE_COUNT)

    await pauseMidway()
    await stop()
    await waitForTorrent((await open()).client, ({ state }) => state === 'paused')
    assert.equal(countFilesInFilmDir(other), FILE_COUNT)
  },
)

test(
  'if a torrent is moved again while a move is running, all files end up in the second target directory',
  SKIP_WITHOUT_SECOND_FS,
  async (t) => {
    const { client, torrent, other } = await startWithPublishedTorrent(t)
    const [first, second] = [join(other, 'first'), join(other, 'second')]
    mkdirSync(first)
    const copying = waitForCopyStart(first)
    const moved = client.request({ command: 'move', torrent, folder: first })
    await copying
    await client.request({ command: 'move', torrent, folder: second })
    await moved
    assert.equal(countFilesInFilmDir(second), FILE_COUNT)
  },
)
