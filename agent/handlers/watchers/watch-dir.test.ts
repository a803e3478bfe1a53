// The watch directory adds .magnet files and never overwrites a file when it renames.

import assert from 'node:assert/strict'
import { mkdir, readdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { makeTempDir, startTestAgent, waitForTorrent } from '../../test/fixtures/running-agent.ts'

function makeMagnetLink(name: string): string {
  return `magnet:?xt=urn:btih:${name.repeat(40)}&dn=${name}`
}

test('adds every valid file and magnet link, and never overwrites a file when renaming to .added', async (t) => {
  const baseDir = await makeTempDir(t)
  const watchDir = join(baseDir, 'watched')
  const torrent = await readFile(new URL('../../../lib/wire/testdata/metainfo/v1.torrent', import.meta.url))
  await mkdir(watchDir)
  await symlink('nowhere', join(watchDir, '0.torrent'))
  const files = {
    'a.torrent': torrent,
    'a.torrent.added': 'mine',
    'b.MAGNET': `${makeMagnetLink('a')}\r\n${makeMagnetLink('b')}\r\n`,
    'c.magnet': `junk\n${makeMagnetLink('c')}`,
  }
  for (const [name, content] of Object.entries(files)) await writeFile(join(watchDir, name), content)
  const { client, stop } = await startTestAgent(baseDir, { watchDir })
  for (const name of ['a', 'b', 'c']) await waitForTorrent(client, (row) => row.name === name)
  await stop()
  const names = ['0.torrent', 'a.torrent.2.added', 'a.torrent.added', 'b.MAGNET.added', 'c.magnet']
  assert.deepEqual((await readdir(watchDir)).sort(), names)
  assert.equal(await readFile(join(watchDir, 'a.torrent.added'), 'utf8'), 'mine')
  assert.deepEqual(await readFile(join(watchDir, 'a.torrent.2.added')), torrent)
})
