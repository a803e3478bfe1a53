// Tests a missing disk. Its torrents report an error and wait without restarting their downloads, and other
// torrents keep running.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { agent, folder, seeding, until } from './whole.case.ts'

test('a torrent waits for its missing directory while a torrent in another directory keeps seeding', async (t) => {
  const home = await folder(t)
  const first = await agent(home)
  for (const name of ['gone', 'there']) {
    await mkdir(join(home, 'files', name))
    await writeFile(join(home, 'files', name, 'data'), randomBytes(100_000))
    const { infoHash } = await first.link.ask({ command: 'publish', path: join(home, 'files', name, 'data') })
    await until(first.link, (row) => row.infoHash === infoHash && seeding(row))
  }
  await first.stop()
  const [gone, away] = [join(home, 'files/gone'), join(home, 'away')]
  await rename(gone, away)

  const { link } = await agent(home)
  const waits = await until(link, ({ problem }) => problem !== null)
  assert.deepEqual([waits.folder, waits.state], [gone, 'failed'])
  assert.match(waits.problem!, /is its disk connected\?/)
  assert.equal((await until(link, seeding)).folder, join(home, 'files/there'))
  assert.equal(existsSync(gone), false)
  await rename(away, gone)
  assert.equal((await until(link, (row) => row.folder === gone && seeding(row))).problem, null)
})
