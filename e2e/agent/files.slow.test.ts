// File handling that needs a real agent process or a mount: descriptor limits, rechecks and bind mounts.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { AgentClient } from '@skep/agent/commands/connection.ts'
import { album, crossSeed, Fixture, filesOf, film } from '@skep/agent/ownership.case.ts'
import { testTorrent } from '@skep/agent/seeder.case.ts'
import { startAgent } from '@skep/testing/harness/agent.ts'

const LINUX_ONLY = { skip: process.platform !== 'linux' && 'linux: the test runs only on Linux' }

/** Runs the fixture's agent as a process with at most 1,024 descriptors. Returns its process ID. */
async function startProcess(f: Fixture): Promise<number> {
  await f.stop()
  const { program, client, dataDir, controlPort } = await startAgent({
    home: f.baseDir,
    commandPrefix: ['sh', '-c', 'ulimit -n 1024 && exec "$@"', 'sh'],
    flags: { 'download-dir': f.downloads, 'share-dir': f.shared },
  })
  client.close()
  f.stop = program.stop
  f.client = await AgentClient.open(
    `127.0.0.1:${controlPort}`,
    fs.readFileSync(join(dataDir, 'control-token'), 'utf8').trim(),
  )
  return program.pid
}

test(
  '1,500 files in one piece are downloaded, verified, moved and removed with few descriptors',
  LINUX_ONLY,
  async (t) => {
    const f = await Fixture.create(t)
    const names = Array.from({ length: 1500 }, (_, i) => `file-${i}`)
    const torrent = testTorrent('many', Object.fromEntries(names.map((name) => [name, randomBytes(10)])))
    const pid = await startProcess(f)
    const open = (): number => fs.readdirSync(`/proc/${pid}/fd`).length
    const idle = open()
    let peak = idle
    const sampler = setInterval(() => (peak = Math.max(peak, open())), 2)
    try {
      await f.download(torrent)
      assert.equal((await f.run('verify', torrent)).state, 'seeding')
      const peer = await Fixture.start(t)
      await peer.add(torrent)
      const peers = [`127.0.0.1:${(await f.client.request({ command: 'list' })).agent.listenPort}`]
      await peer.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers })
      await peer.until(torrent, 'seeding')
      await f.move(torrent, f.shared)
      f.assertFiles(filesOf(torrent), f.shared)
      await f.removeData(torrent)
      f.assertFiles({}, f.shared)
    } finally {
      clearInterval(sampler)
      t.diagnostic(`${peak - idle} descriptors more than when idle`)
    }
    // The limit is 128 data files; the rest is for sockets, state files and worker threads.
    assert.ok(peak - idle <= 128 + 48)
  },
)

test('a new hard link does not cause a recheck at the next start', LINUX_ONLY, async (t) => {
  const [f, torrent] = [await Fixture.create(t), testTorrent('film.mkv', randomBytes(48 << 20))]
  f.write(filesOf(torrent))
  const readAtStart = async (): Promise<number> => {
    const pid = await startProcess(f)
    assert.equal((await f.add(torrent)).state, 'seeding')
    return Number(/rchar: (\d+)/.exec(fs.readFileSync(`/proc/${pid}/io`, 'utf8'))![1])
  }
  const withCheck = await readAtStart()
  assert.ok(withCheck > torrent.data.length)
  fs.linkSync(f.path('film.mkv'), join(f.outside, 'imported.mkv'))
  assert.ok((await readAtStart()) < withCheck - torrent.data.length / 2, 'rechecked after a link was added')
})

test('the ownership ledger passes files to a new torrent that is still checking', async (t) => {
  const large = { 'album/large': Buffer.alloc(64 << 20, 1) }
  const [f, first] = [await Fixture.start(t, large), film()]
  // Hashing the large file outlasts the removal of the first torrent.
  const second = testTorrent('album', { 'film.mkv': first.data, large: large['album/large'] })
  const source = { kind: 'torrent', torrent: second.bytes.toString('base64') } as const
  await f.download(first, { folder: f.path('album') })
  await f.run('pause', first)
  await f.client.request({ command: 'add', source })
  // State updates are too far apart to catch the start of the check.
  while ((await f.client.request({ command: 'list' })).torrents.some(({ progress }) => progress === 0));
  await f.removeData(first)
  await f.assertComplete(second)
  await f.removeData(second)
  f.assertFiles(large)
})

/** Runs `body` with a mount at `path`. Skips the test without the privilege to mount. */
async function withMount(t: TestContext, source: string[], path: string, body: () => Promise<void>) {
  fs.mkdirSync(path, { recursive: true })
  if (spawnSync('mount', [...source, path]).status !== 0) return t.skip('root: needed to mount a file system')
  try {
    await body()
  } finally {
    spawnSync('umount', ['-l', path])
  }
}

test('a move to a second mount of the same directory changes nothing', async (t) => {
  const [f, torrent] = [await Fixture.start(t), album()]
  await f.download(torrent, { folder: f.path('a') })
  await withMount(t, ['--bind', f.path('a')], f.path('b'), async () => {
    await f.move(torrent, 'b')
    f.assertFiles(filesOf(torrent), 'a')
    await f.assertComplete(torrent)
    await f.removeData(torrent)
    f.assertFiles({}, 'a')
  })
})

test('torrents on two mounts of one directory share equal files and separate different ones', async (t) => {
  const [f, first, different] = [await Fixture.start(t), film(), film()]
  await f.add(first, { folder: f.path('a') })
  fs.mkdirSync(f.path('a'), { recursive: true })
  await withMount(t, ['--bind', f.path('a')], f.path('b'), async () => {
    await f.download(different, { folder: f.path('b') })
    await f.fetch(first)
    for (const torrent of [first, different]) await f.assertComplete(torrent)
    await f.download(crossSeed(first), { folder: f.path('b') })
    await f.removeData(first)
    for (const torrent of [crossSeed(first), different]) await f.assertComplete(torrent)
  })
})

test('the agent does not write into a second mount of its data directory', async (t) => {
  const f = await Fixture.start(t)
  await withMount(t, ['--bind', join(f.baseDir, 'data')], f.path('state'), async () => {
    await f.download(testTorrent('state', { 'settings.json': randomBytes(100) }))
    assert.ok(!fs.existsSync(join(f.baseDir, 'data/settings.json')))
  })
})

test('the agent still recognizes the files that it created after a remount changes the device number', async (t) => {
  const [f, torrent] = [await Fixture.create(t), album()]
  const [image, spare] = [join(f.baseDir, 'image'), join(f.baseDir, 'spare')]
  for (const path of [image, spare])
    if (spawnSync('mkfs.ext4', ['-q', path, '8M']).status !== 0)
      return t.skip('e2fsprogs: mkfs.ext4 is not installed')
  const adopted = { 'album/one.flac': torrent.files[0]!.data }
  let device = 0
  await withMount(t, ['-o', 'loop', image], f.path('disk'), async () => {
    device = fs.statSync(f.path('disk')).dev
    f.write({ 'disk/album/one.flac': adopted['album/one.flac'] })
    await f.restart()
    await f.download(torrent, { folder: f.path('disk') })
    await f.stop()
  })
  if (device === 0) return
  await f.restart()
  await f.until(torrent, 'failed')
  assert.deepEqual(fs.readdirSync(f.path('disk')), [])
  // The spare image takes the loop device that the first mount had.
  await withMount(t, ['-o', 'loop', spare], f.outside, () =>
    withMount(t, ['-o', 'loop', image], f.path('disk'), async () => {
      await f.assertComplete(torrent)
      await f.removeData(torrent)
      f.assertFiles(adopted, 'disk')
    }),
  )
})
