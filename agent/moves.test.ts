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
import { agent, folder, seeding, until } from './running-agent.case.ts'

const SHM = '/dev/shm'
const twoDisks = existsSync(SHM) && statSync(SHM).dev !== statSync(tmpdir()).dev
const options = { skip: !twoDisks && 'shm: needs /dev/shm as a second file system' }
/** Enough files that another command arrives before the last one is copied. */
const FILES = 200

async function published(t: TestContext) {
  const baseDir = await folder(t)
  const other = mkdtempSync(join(SHM, 'skep-moves-'))
  t.after(() => rmSync(other, { recursive: true }))
  const open = () => agent(baseDir, { shareDirs: [other] })
  const opened = await open()
  const files = join(baseDir, 'files')
  mkdirSync(join(files, 'film'))
  for (let i = 0; i < FILES; i++) writeFileSync(join(files, 'film', String(i)), `film ${i}`)
  const { infoHash } = await opened.client.request({
    command: 'publish',
    path: join(files, 'film'),
    version: 'v1',
  })
  await until(opened.client, seeding)
  return { ...opened, open, torrent: infoHash, files, other }
}

const count = (path: string): number => (existsSync(path) ? readdirSync(join(path, 'film')).length : 0)

/** Resolves when the copy into `path` has started. */
async function copyStarted(path: string): Promise<void> {
  const watcher = watch(path)
  await once(watcher, 'change')
  watcher.close()
}

test(
  'a move interrupted by a pause fails, and resumes when repeated or at the next start',
  options,
  async (t) => {
    const { client, stop, open, torrent, files, other } = await published(t)
    const pauseMidway = async (): Promise<void> => {
      const copying = copyStarted(other)
      const moved = client.request({ command: 'move', torrent, folder: other }).then(
        () => assert.equal(count(other), FILES),
        (error: Error) => assert.match(error.message, /interrupted; run it again to finish/),
      )
      await copying
      await client.request({ command: 'pause', torrents: [torrent] })
      await moved
    }
    await pauseMidway()
    await client.request({ command: 'move', torrent, folder: other })
    assert.equal(count(other), FILES)
    await client.request({ command: 'move', torrent, folder: files })
    assert.equal(count(files), FILES)

    await pauseMidway()
    await stop()
    await until((await open()).client, ({ state }) => state === 'paused')
    assert.equal(count(other), FILES)
  },
)

test('a second move during the first leaves all files in the second directory', options, async (t) => {
  const { client, torrent, other } = await published(t)
  const [first, second] = [join(other, 'first'), join(other, 'second')]
  mkdirSync(first)
  const copying = copyStarted(first)
  const moved = client.request({ command: 'move', torrent, folder: first })
  await copying
  await client.request({ command: 'move', torrent, folder: second })
  await moved
  assert.equal(count(second), FILES)
})
