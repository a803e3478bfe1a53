// What is put into the folder of --publish-dir is published: when it is whole, and once.

import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { appendFile, mkdir, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { test } from 'node:test'
import { openLogger } from '@skep/cli/log.ts'
import { publishFolder } from './publish-dir.ts'
import { agent, folder, seeding, until } from './whole.case.ts'

test('what grows, is hidden or has a torrent is left alone; what was refused is tried once it changes', async (t) => {
  const home = await folder(t)
  const [looks, stop, tried] = [new EventEmitter(), new AbortController(), [] as string[]]
  const over = publishFolder({
    ...{ folder: home, signal: stop.signal, log: openLogger({ level: 'silent', format: 'json', name: '' }) },
    has: (name) => name === 'known',
    async publish(path) {
      tried.push(basename(path))
      if (basename(path) === 'unfit') throw new Error('it is empty')
      return 'magnet:'
    },
    pause: () => Promise.all([once(looks, 'go'), looks.emit('over')]),
  })
  await once(looks, 'over')
  const look = async (): Promise<string[]> => {
    await Promise.all([once(looks, 'over'), looks.emit('go')])
    return tried.splice(0).sort()
  }
  await mkdir(join(home, 'album'))
  for (const name of ['album/one', 'film', 'unfit', 'known', '.film.part'])
    await writeFile(join(home, name), 'a')
  assert.deepEqual(await look(), [])
  await appendFile(join(home, 'album/one'), 'b')
  assert.deepEqual(await look(), ['film', 'unfit'])
  assert.deepEqual([await look(), await look()], [['album'], []])
  await appendFile(join(home, 'unfit'), 'b')
  await rm(join(home, 'film'))
  assert.deepEqual(await look(), [])
  await writeFile(join(home, 'film'), 'another one')
  assert.deepEqual([await look(), await look()], [['unfit'], ['film']])
  stop.abort()
  looks.emit('go')
  await over
})

test('an agent seeds what lies in that folder, wherever its downloads go', async (t) => {
  const home = await folder(t)
  const publishDir = join(home, 'public')
  await mkdir(publishDir)
  await writeFile(join(publishDir, 'film'), 'a')
  const { link } = await agent(home, { publishDir })
  assert.equal((await until(link, seeding)).name, 'film')
})
