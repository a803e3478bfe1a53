// Integration tests with two complete agents, driven through the control protocol. They check that published
// torrents transfer and that user settings survive a restart.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, watch as watchFiles, writeFile } from 'node:fs/promises'
import { request } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'
import { isSeeding, makeTempDir, startTestAgent, waitForTorrent } from './fixtures/running-agent.ts'

/** Resolves on the next file system event for `name` in the directory `path`. */
async function waitForFileEvent(path: string, name: string): Promise<void> {
  for await (const { filename } of watchFiles(path)) if (filename === name) return
}

test('adds a .torrent file from the watch directory once, after it is completely written', async (t) => {
  const baseDir = await makeTempDir(t)
  const watchDir = join(baseDir, 'watched')
  const { client } = await startTestAgent(baseDir, { watchDir })
  const torrent = new URL('../../lib/wire/testdata/metainfo/v1.torrent', import.meta.url)
  const bytes = await readFile(torrent)
  const path = join(watchDir, 'some.torrent')
  const renamed = waitForFileEvent(watchDir, 'some.torrent.added')
  await writeFile(path, bytes.subarray(0, 100))
  await writeFile(path, bytes)
  await renamed
  assert.deepEqual((await client.request({ command: 'list' })).torrents.length, 1)
})

test('downloads a published torrent according to file priorities and keeps its settings across a restart', async (t) => {
  const [dirA, dirB] = [await makeTempDir(t), await makeTempDir(t)]
  const seeder = await startTestAgent(dirA)
  const data = [randomBytes(300_000), randomBytes(200_000)]
  await mkdir(join(dirA, 'files/album'))
  await writeFile(join(dirA, 'files/album/one.mp3'), data[0]!)
  await writeFile(join(dirA, 'files/album/two.txt'), data[1]!)
  const path = join(dirA, 'files/album')
  // Publish a hybrid torrent, to check that its pad files are not counted in the API's file indexes.
  const { infoHash: torrent } = await seeder.client.request({ command: 'publish', path, version: 'hybrid' })
  const exported = await seeder.client.request({ command: 'export', torrent })

  const leecher = await startTestAgent(dirB)
  const { client } = leecher
  const source = { kind: 'torrent', torrent: exported.torrent } as const
  const added = await client.request({ command: 'add', source, start: 'paused' })
  assert.deepEqual(added, { infoHash: torrent, name: 'album', known: false })
  assert.equal((await client.request({ command: 'add', source })).known, true)
  await client.request({ command: 'prioritize', torrent, files: [{ file: 1, priority: 'skip' }] })
  await client.request({ command: 'resume', torrents: [torrent] })
  await waitForTorrent(client, ({ state }) => state === 'downloading')
  await client.request({ command: 'add-peers', torrent, peers: [seeder.peer] })
  const partly = await waitForTorrent(client, isSeeding)
  assert.deepEqual([partly.sizeBytes, partly.progress], [data[0]!.length, 1])
  assert.ok((await readFile(join(dirB, 'files/album/one.mp3'))).equals(data[0]!))

  // Streaming a file prioritizes the pieces that are still missing.
  await client.request({ command: 'prioritize', torrent, files: [{ file: 1, priority: 'low' }] })
  const media = await client.request({ command: 'media', torrent, file: 1 })
  const played = await fetch(`http://${leecher.control}${media.path}`, {
    headers: { range: 'bytes=1000-199999' },
  })
  assert.equal(played.status, 206)
  assert.ok(Buffer.from(await played.arrayBuffer()).equals(data[1]!.subarray(1000)))
  await waitForTorrent(client, isSeeding)

  const peer = '9.9.9.9:1000'
  await client.request({
    command: 'prioritize',
    torrent,
    peers: [{ peer, priority: 'ban' }],
    sequential: true,
  })
  await client.request({ command: 'limit', torrents: [torrent], down: 5000, up: null })
  await leecher.stop()

  const restarted = await startTestAgent(dirB)
  const restored = await waitForTorrent(restarted.client, isSeeding)
  assert.deepEqual([restored.sequential, restored.downLimit, restored.progress], [true, 5000, 1])
  await restarted.client.request({ command: 'move', torrent, folder: join(dirB, 'files/done') })
  await waitForTorrent(restarted.client, (row) => row.folder === join(dirB, 'files/done') && isSeeding(row))
  assert.equal(existsSync(join(dirB, 'files/album')), false)
  await restarted.client.request({ command: 'rename', torrent, file: 0, name: 'first.mp3' })
  await waitForTorrent(restarted.client, isSeeding)
  await writeFile(join(dirB, 'files/done/album/first.mp3'), randomBytes(300_000))
  const [, listed] = await Promise.all([
    restarted.client.request({ command: 'verify', torrents: [torrent] }),
    restarted.client.request({ command: 'list' }),
  ])
  assert.equal(listed.torrents[0]?.state, 'checking', 'the state is checking as soon as the command returns')
  assert.equal(
    (await waitForTorrent(restarted.client, ({ state }) => state === 'downloading')).progress < 1,
    true,
  )
  await restarted.client.request({ command: 'remove', torrents: [torrent], data: true })
  assert.deepEqual(await readdir(join(dirB, 'files/done/album')), ['first.mp3'], 'the edited file stays')
  assert.deepEqual((await restarted.client.request({ command: 'list' })).torrents, [])
})

test('fetches the metadata of a magnet link from a peer, then downloads the selected files', async (t) => {
  const [dirA, dirB] = [await makeTempDir(t), await makeTempDir(t)]
  const seeder = await startTestAgent(dirA)
  const data = randomBytes(150_000)
  await mkdir(join(dirA, 'files/album'))
  await writeFile(join(dirA, 'files/album/a'), data)
  await writeFile(join(dirA, 'files/album/b'), data)
  const path = join(dirA, 'files/album')
  const { infoHash: torrent, magnet } = await seeder.client.request({
    command: 'publish',
    path,
    version: 'v1',
  })

  const { client } = await startTestAgent(dirB)
  const source = { kind: 'magnet', magnet: `${magnet}&x.pe=${seeder.peer}&so=1` } as const
  await client.request({ command: 'add', source, start: 'metadata' })
  await waitForTorrent(client, ({ state }) => state === 'paused')
  const { files } = await client.request({ command: 'show', torrent, parts: ['files'] })
  assert.deepEqual(
    files!.map((file) => [file.path, file.priority]),
    [
      ['a', 'skip'],
      ['b', 'normal'],
    ],
  )
  await client.request({ command: 'resume', torrents: [torrent] })
  assert.equal((await waitForTorrent(client, isSeeding)).sizeBytes, data.length)
  assert.ok((await readFile(join(dirB, 'files/album/b'))).equals(data))
  // A paused torrent still reports its progress and pieces.
  await client.request({ command: 'pause', torrents: [torrent] })
  const peer = (priority: 'ban' | 'normal') => ({ peers: [{ peer: seeder.peer, priority }] })
  const wanted = [{ file: 0, priority: 'normal' as const }]
  await client.request({ command: 'prioritize', torrent, files: wanted, ...peer('ban') })
  const { progress } = await waitForTorrent(client, ({ state }) => state === 'paused')
  assert.ok(progress > 0.4 && progress < 0.6, `progress is ${progress}`)
  const { pieces } = await client.request({ command: 'show', torrent, parts: ['pieces'] })
  assert.match(pieces!.have, /[^A=]/)
  // Resume, then lift the seeder's ban: the agent must reconnect to it and finish the download.
  await client.request({ command: 'resume', torrents: [torrent] })
  await waitForTorrent(client, ({ state }) => state === 'downloading')
  await client.request({ command: 'prioritize', torrent, ...peer('normal') })
  const completed = await waitForTorrent(client, isSeeding)
  assert.equal(completed.sizeBytes, 2 * data.length)
  await client.request({ command: 'verify', torrents: [torrent] })
  const { torrents } = await client.request({ command: 'list' })
  assert.equal(
    torrents[0]!.downloadedBytes,
    completed.downloadedBytes,
    'the transfer counters never decrease',
  )
  // With `start: 'metadata'`, a torrent added from a .torrent file pauses at once, since it has its metadata.
  const { torrent: bytes } = await client.request({ command: 'export', torrent })
  await client.request({ command: 'remove', torrents: [torrent], data: true })
  await client.request({ command: 'add', source: { kind: 'torrent', torrent: bytes }, start: 'metadata' })
  assert.equal((await waitForTorrent(client, ({ state }) => state !== 'checking')).state, 'paused')
})

test('stores two torrents with the same name and different content in separate directories', async (t) => {
  const [dirA, dirB] = [await makeTempDir(t), await makeTempDir(t)]
  const [seeder, leecher] = [await startTestAgent(dirA), await startTestAgent(dirB)]
  const data = [randomBytes(90_000), randomBytes(40_000)]
  for (const [i, bytes] of data.entries()) {
    const path = join(dirA, 'files', String(i), 'album')
    await mkdir(path, { recursive: true })
    await writeFile(join(path, 'song'), bytes)
    const { infoHash: torrent } = await seeder.client.request({ command: 'publish', path })
    const exported = await seeder.client.request({ command: 'export', torrent })
    await leecher.client.request({ command: 'add', source: { kind: 'torrent', torrent: exported.torrent } })
    await leecher.client.request({ command: 'add-peers', torrent, peers: [seeder.peer] })
    await waitForTorrent(leecher.client, (row) => row.infoHash === torrent && isSeeding(row))
  }
  assert.ok((await readFile(join(dirB, 'files/album/song'))).equals(data[0]!))
  assert.ok((await readFile(join(dirB, 'files/album (2)/song'))).equals(data[1]!))
})

test('accepts only allowed host names on the control port', async (t) => {
  const { control } = await startTestAgent(await makeTempDir(t), { controlNames: ['Agent.home'] })
  const [host, port] = control.split(':')
  const statusFor = async (name: string): Promise<number> => {
    const outgoing = request({ host, port, path: '/livez', headers: { host: `${name}:${port}` } }).end()
    const [response] = await once(outgoing, 'response')
    response.resume()
    return response.statusCode
  }
  assert.deepEqual([await statusFor('agent.home'), await statusFor('agent.home.example')], [200, 403])
})
