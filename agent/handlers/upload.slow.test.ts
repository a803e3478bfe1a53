// Tests uploads with whole agents: their names, and what is left on the disk.

import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import type { AgentClient } from '../commands/connection.ts'
import {
  isSeeding,
  makeTempDir,
  startTestAgent,
  startTestSession,
  waitForTorrent,
} from '../test/fixtures/running-agent.ts'
import { Uploads } from './upload.ts'

const PART = { name: 'a', data: btoa('ab'), append: false, modifiedAt: 1e12 }

/** Uploads two bytes for each name. */
async function upload(client: AgentClient, names: string[], fields: object = {}) {
  let result: { folder: string; path: string } | undefined
  for (const name of names) {
    const part = { ...PART, name, folder: result?.folder, totalBytes: 2 * names.length }
    result = await client.request({ command: 'upload', ...part, ...fields })
  }
  return result!
}

function listFiles(base: string): string[] {
  return readdirSync(join(base, 'files'), { recursive: true, encoding: 'utf8' }).sort()
}

test('an upload goes to a new folder, replaces nothing and has a size limit', async (t) => {
  const base = await makeTempDir(t)
  const { client } = await startTestAgent(base)
  const write = (fields: object) => upload(client, ['a'], { totalBytes: 20, ...fields })
  const { folder } = await write({})
  assert.equal(dirname(folder), join(base, 'files'))
  assert.notEqual((await write({})).folder, folder)
  await write({ folder, append: true })
  writeFileSync(join(folder, 'mine'), 'mine')
  for (const [fields, message] of [
    [{ folder, name: 'mine', append: true }, /has ended/],
    [{ folder, name: 'b', data: btoa('x'.repeat(21)) }, /has ended/],
    [{ folder: dirname(folder) }, /has ended/],
    [{ totalBytes: 2 ** 32 + 1 }, /at most 4.0 GiB/],
  ] as const)
    await assert.rejects(write(fields), message)
  for (const path of [folder, dirname(folder)])
    await assert.rejects(client.request({ command: 'publish', path }), /incomplete/)
  await write({ folder, name: 'mine' })
  const read = (name: string) => readFileSync(join(folder, name), 'utf8')
  assert.deepEqual(['a', 'mine', 'mine (2)'].map(read), ['abab', 'mine', 'ab'])
  rmSync(join(folder, 'mine (2)'))
  symlinkSync('mine', join(folder, 'mine (2)'))
  await assert.rejects(write({ folder, name: 'mine', append: true }), /cannot upload mine/)
  assert.equal(read('mine'), 'mine')
})

test('no name hides a file or leads out of the folder', async (t) => {
  const base = await makeTempDir(t)
  const { client } = await startTestAgent(base)
  await upload(client, ['../b', '..', ' ', '/c', '.skep-d', 'e\nf'], { title: 'a' })
  assert.deepEqual(listFiles(base), ['a', 'a/_', 'a/_.', 'a/_._b', 'a/_c', 'a/_skep-d', 'a/e_f'])
})

test('long and taken names are shortened and numbered, and files keep their dates', async (t) => {
  const { client } = await startTestAgent(await makeTempDir(t))
  const long = `${'é'.repeat(200)}.jpg`
  const { folder } = await upload(client, [long, long, 'a', 'a', 'a (2)'], { title: long })
  assert.deepEqual(
    readdirSync(folder)
      .map((name) => name.replace(/é+/, 'é'))
      .sort(),
    ['a', 'a (2)', 'a (2) (2)', 'é (2).jpg', 'é.jpg'],
  )
  assert.equal(statSync(join(folder, 'a')).mtimeMs, PART.modifiedAt)
  for (const name of ['_._trip', '_._trip (2)'])
    assert.equal(basename((await upload(client, ['a'], { title: '../trip' })).folder), name)
})

for (const version of ['v1', 'v2', 'hybrid'] as const)
  test(`removing ${version} uploads with their data leaves nothing, also of equal ones`, async (t) => {
    const base = await makeTempDir(t)
    const { client, stop } = await startTestAgent(base)
    const torrents: string[] = []
    for (const names of [['a'], ['a'], ['a', 'Thumbs.db', 'network.key']]) {
      const { path, folder } = await upload(client, names)
      if (names.length > 1) await upload(client, ['empty'], { folder, data: '' })
      const { infoHash, url } = await client.request({ command: 'publish', path, version, link: true })
      assert.equal(await (await fetch(`${url}/0`)).text(), 'ab')
      torrents.push(infoHash)
    }
    await stop()
    await (await startTestAgent(base)).client.request({ command: 'remove', torrents, data: true })
    assert.deepEqual(listFiles(base), [])
  })

for (const order of ['oldest', 'newest'])
  test(`the last share of an upload deletes it: ${order} first`, async (t) => {
    const base = await makeTempDir(t)
    const { client } = await startTestAgent(base)
    const { path } = await upload(client, ['a', 'b'])
    const shares = []
    for (const fields of [{ path }, { path, private: true }, { path: join(path, 'b') }])
      shares.push(await client.request({ command: 'publish', ...fields }))
    for (const { infoHash } of order === 'oldest' ? shares : shares.toReversed()) {
      assert.ok(existsSync(join(path, 'b')))
      await client.request({ command: 'remove', torrents: [infoHash], data: true })
    }
    assert.deepEqual(listFiles(base), [])
  })

test('removing an upload keeps the files that the user has added or edited', async (t) => {
  const base = await makeTempDir(t)
  const { client } = await startTestAgent(base)
  const { path } = await upload(client, ['a', 'edited'], { title: 'trip' })
  writeFileSync(join(path, 'mine'), 'mine')
  const { infoHash } = await client.request({ command: 'publish', path, version: 'v2' })
  writeFileSync(join(path, 'edited'), 'xy')
  await assert.rejects(
    client.request({ command: 'verify', torrents: [infoHash], overwrite: true }),
    /read-only/,
  )
  await client.request({ command: 'remove', torrents: [infoHash], data: true })
  assert.deepEqual(listFiles(base), ['trip', 'trip/edited', 'trip/mine'])
})

test('the link of an edited upload fails instead of waiting for peers', async (t) => {
  const { client } = await startTestAgent(await makeTempDir(t))
  const { path } = await upload(client, ['a', 'b'])
  const { url } = await client.request({ command: 'publish', path, version: 'v2', link: true })
  writeFileSync(join(path, 'a'), 'xy')
  await assert.rejects((await fetch(`${url}/0`)).text())
  assert.equal(await (await fetch(`${url}/1`)).text(), 'ab')
})

for (const action of ['remove', 'remove-data'] as const)
  test(`the goal ${action} only stops an upload`, async (t) => {
    const base = await makeTempDir(t)
    const { client } = await startTestAgent(base)
    const { infoHash } = await client.request({
      command: 'publish',
      path: (await upload(client, ['a'])).path,
    })
    await client.request({ command: 'set-goal', torrents: [infoHash], goal: { ratio: 0, action } })
    await waitForTorrent(client, ({ goalReached, state }) => goalReached && state === 'paused')
    assert.deepEqual(listFiles(base), ['a', 'a/a'])
  })

test('a restart deletes an incomplete upload, and a complete one can still be published', async (t) => {
  const base = await makeTempDir(t)
  const first = await startTestAgent(base)
  const { path } = await upload(first.client, ['a', 'b'])
  const { folder } = await upload(first.client, ['c', 'd'], { totalBytes: 5 })
  await first.stop()
  const { client } = await startTestAgent(base)
  await until('the deletion', 10_000, () => !existsSync(folder) || undefined)
  const { infoHash } = await client.request({ command: 'publish', path })
  await waitForTorrent(client, isSeeding)
  await client.request({ command: 'remove', torrents: [infoHash], data: true })
  assert.deepEqual(listFiles(base), [])
})

test('an abandoned upload is deleted without the files of others, or gets a torrent if complete', async (t) => {
  const base = await makeTempDir(t)
  const { session } = await startTestSession(base)
  const uploads = new Uploads(session, t.signal)
  const write = async (title: string, totalBytes: number) =>
    (await uploads.write({ ...PART, title, totalBytes })).folder
  t.mock.timers.enable({ apis: ['setTimeout'] })
  await write('complete', 2)
  const [mixed, abandoned] = [await write('mixed', 3), await write('abandoned', 3)]
  writeFileSync(join(mixed, 'mine'), 'mine')
  t.mock.timers.tick(600_000)
  t.mock.timers.reset()
  await until('the deletion', 10_000, () => ![abandoned, join(mixed, 'a')].some(existsSync) || undefined)
  const row = await until('the torrent', 10_000, () => [...session.torrentRows()].find(isSeeding))
  assert.equal(row.unlisted, true)
  assert.deepEqual(listFiles(base), ['complete', 'complete/a', 'mixed', 'mixed/mine'])
})
