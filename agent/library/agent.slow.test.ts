// Tests the library's `Agent` with real sockets on loopback.
// @nightly

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import {
  cpSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { SkepError } from '@skep/runtime/library-error.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { decodeAnnounceReply, percentEncode } from '@skep/wire/tracker/http-tracker.ts'
import { buildTorrentFile, readTorrent, requireMagnet } from '../session/sources.ts'
import { mountExt4, NEEDS_ROOT } from '../test/fixtures/disks.ts'
import { makeTempDir, startTestAgent } from '../test/fixtures/running-agent.ts'
import { Agent, type AgentOptions } from './agent.ts'

const LOCAL = { listenHost: '127.0.0.1', dht: 'off', lsd: false, portMapping: false } as const
// Some file systems reject a colon, which makes the agent probe for their rules when it downloads.
const FILES = { 'a.bin': randomBytes(700_000), 'sub/b: c.bin': randomBytes(900_000) }
const UNKNOWN_LINK = `magnet:?xt=urn:btih:${'ab'.repeat(20)}`

function startAgent(options: AgentOptions = {}): Promise<Agent> {
  return Agent.start({ ...LOCAL, ...options })
}

async function makeFiles(t: TestContext): Promise<{ base: string; album: string; dir: string }> {
  const base = await makeTempDir(t)
  const album = join(base, 'source/album')
  mkdirSync(join(album, 'sub'), { recursive: true })
  for (const [path, bytes] of Object.entries({ ...FILES, '.hidden': 'x' }))
    writeFileSync(join(album, path), bytes)
  return { base, album, dir: join(base, 'out') }
}

function listFiles(cwd: string): string[] {
  return readdirSync(cwd, { recursive: true, encoding: 'utf8' }).sort()
}

test('shares a directory without writing beside it, and downloads it with progress events', async (t) => {
  const { base, album, dir } = await makeFiles(t)
  const changeTimes = () =>
    globSync(['source', 'source/**'], { cwd: base }).map(
      (path) => statSync(join(base, path), { bigint: true }).ctimeNs,
    )
  const before = changeTimes()
  await using sender = await startAgent()
  await using receiver = await startAgent({ maxDown: 2_000_000 })
  const { magnet, url: _url, torrent: _, reachability, ...report } = await sender.share(album)
  assert.equal(reachability?.state, 'loopback')
  assert.deepEqual(report, { audience: 'machine', dht: false, skipped: ['.hidden'], skippedCount: 1 })
  const torrent = await receiver.add(magnet, { dir })
  const [{ path, progress }, [event]] = await Promise.all([torrent.done(), once(torrent, 'progress')])
  assert.deepEqual([path, progress, event.name], [join(dir, 'album'), 1, 'album'])
  for (const [name, bytes] of Object.entries(FILES)) assert.ok(readFileSync(join(path!, name)).equals(bytes))
  assert.deepEqual(changeTimes(), before)
})

test('a pause withdraws a repair that still waits for the metadata', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const shared = await sender.share(album)
  cpSync(album, join(dir, 'album'), { recursive: true })
  const torrent = await receiver.add(shared.magnet, { dir, onConflict: 'repair' })
  await torrent.pause()
  writeFileSync(join(dir, 'album/a.bin'), 'user edit', { flag: 'r+' })
  await torrent.resume()
  await assert.rejects(torrent.done(), { code: 'conflict' })
})

test('downloads only the selected files, and nothing if none is selected', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const { magnet } = await sender.share(album)
  const listed = await receiver.add(magnet, { dir, select: () => false })
  assert.deepEqual(
    (await listed.files()).map(({ path }) => path),
    Object.keys(FILES),
  )
  assert.deepEqual(listFiles(dir), [])
  const torrent = await receiver.add(magnet, { dir, select: ({ path }) => path === 'a.bin' })
  await torrent.done()
  await torrent.remove()
  assert.deepEqual(listFiles(dir), ['album', 'album/a.bin'])
  await assert.rejects(torrent.done(), /album was removed/)
})

test('streams a file or a range of it while it downloads', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const torrent = await receiver.add((await sender.share(album)).magnet, { dir })
  const [range, whole] = await Promise.all([
    buffer(torrent.stream('sub/b: c.bin', { start: 500_000, end: 600_000 })),
    buffer(torrent.stream('a.bin')),
  ])
  assert.ok(range.equals(FILES['sub/b: c.bin'].subarray(500_000, 600_001)) && whole.equals(FILES['a.bin']))
  await assert.rejects(buffer(torrent.stream('missing')), /album has no file missing/)
  await assert.rejects(buffer(torrent.stream('a.bin', { start: -1 })), RangeError)
})

test('a stream fails at a piece that the disk has corrupted, and others go on', NEEDS_ROOT, async (t) => {
  const [{ album }, disk] = [await makeFiles(t), mountExt4(t)]
  const [copy, image] = [join(disk.path, 'album'), join(disk.path, '../image')]
  cpSync(album, copy, { recursive: true })
  execFileSync('sync', ['-f', disk.path])
  await using agent = await startAgent()
  const { torrent } = await agent.share(copy)
  const at = readFileSync(image).indexOf(FILES['a.bin'].subarray(100, 132))
  const writeToDisk = (byte: number): void => {
    const input = Buffer.of(byte)
    execFileSync('dd', [`of=${image}`, 'bs=1', `seek=${at}`, 'conv=notrunc', 'status=none'], { input })
    execFileSync('dd', [`if=${copy}/a.bin`, 'iflag=nocache', 'count=0', 'status=none'])
  }
  writeToDisk(FILES['a.bin'][100] ^ 1)
  await assert.rejects(buffer(torrent.stream('a.bin')), { code: 'impossible', message: /a\.bin, is damaged/ })
  assert.ok((await buffer(torrent.stream('sub/b: c.bin'))).equals(FILES['sub/b: c.bin']))
  assert.match(torrent.status.problem, /is damaged on the disk/)
  writeToDisk(FILES['a.bin'][100])
  assert.ok((await buffer(torrent.stream('a.bin'))).equals(FILES['a.bin']))
  assert.equal(torrent.status.problem, null)
})

test('a v2 magnet link waits for the piece hashes if its files exist', async (t) => {
  const { base, album, dir } = await makeFiles(t)
  const seeder = await startTestAgent(base, { shareDirs: [album] })
  const { magnet } = await seeder.client.request({ command: 'publish', path: album, version: 'v2' })
  cpSync(album, join(dir, 'album'), { recursive: true })
  await using agent = await startAgent({ maxDown: 2048 })
  const { path } = await (await agent.add(`${magnet}&x.pe=${seeder.peer}`, { dir })).done()
  assert.equal(path, join(dir, 'album'))
})

test('a v2 torrent whose files exist says that it lacks the piece hashes', async (t) => {
  const { base, album, dir } = await makeFiles(t)
  const seeder = await startTestAgent(base, { shareDirs: [album] })
  const { torrent } = await seeder.client.request({ command: 'publish', path: album, version: 'v2' })
  const { contents } = readTorrent(readFileSync(torrent)).file!
  const withoutHashes = buildTorrentFile({ ...contents, pieceLayers: new Map() }, [])
  cpSync(album, join(dir, 'album'), { recursive: true })
  await using agent = await startAgent()
  const added = await agent.add(withoutHashes, { dir })
  await until('the reason', 10_000, () => added.status.problem?.match(/send the piece hashes/) ?? undefined)
})

test('a signal or close ends every call that waits', async (t) => {
  const agent = await startAgent()
  const torrent = await agent.add(UNKNOWN_LINK, { dir: await makeTempDir(t) })
  const signal = AbortSignal.timeout(1)
  await assert.rejects(buffer(torrent.stream('a', { signal })), { name: 'AbortError' })
  await assert.rejects(torrent.done({ signal }), { name: 'TimeoutError' })
  const waits = [torrent.done(), torrent.files(), buffer(torrent.stream('a'))]
  await Promise.all([
    agent.close(),
    agent.close(),
    ...waits.map((wait) => assert.rejects(wait, /agent is closed/)),
  ])
  await assert.rejects(agent.add(UNKNOWN_LINK), /agent is closed/)
})

test('a saved torrent continues only when it is added again, and only in the given directory', async (t) => {
  const { base, album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  const { magnet } = await sender.share(album)
  const dataDir = join(base, 'state')
  {
    await using receiver = await startAgent({ dataDir })
    await (await receiver.add(magnet, { dir, select: ({ file }) => file === 0 })).done()
    await assert.rejects(receiver.add(magnet, { dir: join(base, 'copy') }), /already running/)
    await assert.rejects(startAgent({ dataDir }), /in use by another agent/)
  }
  cpSync(dir, join(base, 'copy'), { recursive: true })
  const before = listFiles(join(dir, 'album'))
  await using receiver = await startAgent({ dataDir })
  const { path } = await (await receiver.add(magnet, { dir: join(base, 'copy') })).done()
  assert.ok(readFileSync(join(path!, 'sub/b: c.bin')).equals(FILES['sub/b: c.bin']))
  assert.deepEqual(listFiles(join(dir, 'album')), before)
})

test('rejects invalid options, sources and paths', async (t) => {
  const { album } = await makeFiles(t)
  await assert.rejects(startAgent({ listenPort: 70_000 }), {
    code: 'invalid-option',
    message: /^listenPort is 70000/,
  })
  await assert.rejects(startAgent({ dth: 'off' } as AgentOptions), /unknown option dth/)
  await using agent = await startAgent()
  const unknown = { code: 'invalid-option', message: /^unknown option/ }
  await assert.rejects(agent.add(UNKNOWN_LINK, { path: album } as object), unknown)
  await assert.rejects(agent.share(album, { privat: true } as object), unknown)
  await assert.rejects(startAgent({ listenHost: '192.0.2.1' }), /choose another with listenHost$/)
  await assert.rejects(agent.add('magnet:?xt=1'), { code: 'malformed' })
  await assert.rejects(agent.add(album), /is not a .torrent file/)
  await assert.rejects(agent.add(join(album, 'none')), { code: 'ENOENT' })
  await assert.rejects(agent.share(join(album, 'none')), { code: 'ENOENT' })
})

test("the peer port is the link's tracker, unless another tracker is given", async (t) => {
  const { album } = await makeFiles(t)
  await using agent = await startAgent()
  const { trackers, peers, infoHashV1 } = requireMagnet((await agent.share(album)).magnet)
  const announce = (hash: Uint8Array) => fetch(`${trackers[0]}?port=1&info_hash=${percentEncode(hash)}`)
  const reply = decodeAnnounceReply(await (await announce(infoHashV1!)).bytes())
  assert.deepEqual(reply.kind === 'announce' && reply.peers, peers)
  assert.equal((await announce(new Uint8Array(20))).status, 404)

  await using other = await startAgent({ trackers: ['http://127.0.0.1:1/announce'] })
  const link = requireMagnet((await other.share(album)).magnet)
  assert.deepEqual(link.trackers, ['http://127.0.0.1:1/announce'])
})

test('a link behind a proxy does not name this machine', async (t) => {
  await using agent = await startAgent({ proxy: 'socks5://127.0.0.1:1' })
  const { trackers, peers } = requireMagnet((await agent.share((await makeFiles(t)).album)).magnet)
  assert.deepEqual([trackers, peers], [[], []])
})

test('announces to a tracker on loopback only at the usual path', async (t) => {
  const paths: string[] = []
  await using server = createServer(({ url }, response) => {
    paths.push(url!.split('?')[0]!)
    response.end('d8:intervali60e5:peers0:e')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const origin = `http://127.0.0.1:${(server.address() as { port: number }).port}`
  const dir = await makeTempDir(t)
  await using agent = await startAgent()
  const other = await agent.add(`${UNKNOWN_LINK}&tr=${origin}/admin`, { dir })
  assert.match(await until('an error', 30_000, () => other.trackers[0]?.problem ?? undefined), /loopback/)
  await other.remove()
  await agent.add(`${UNKNOWN_LINK}&tr=${origin}/announce`, { dir })
  assert.equal(await until('an announce', 30_000, () => paths[0]), '/announce')
})

test('a paused torrent is not done until it is resumed, and emits done for each selection', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const { magnet } = await sender.share(album)
  const torrent = await receiver.add(magnet, { dir })
  const sizes: number[] = []
  torrent.on('done', ({ sizeBytes }) => sizes.push(sizeBytes))
  await torrent.pause()
  const selected = torrent.select(({ path }) => path === 'a.bin')
  await assert.rejects(torrent.done({ signal: AbortSignal.timeout(300) }), { name: 'TimeoutError' })
  assert.deepEqual([torrent.status.state, torrent.status.path], ['paused', null])
  await Promise.all([torrent.resume(), selected, torrent.done()])
  assert.ok(!listFiles(dir).includes('album/sub/b: c.bin'))
  await torrent.pause()
  await torrent.done()
  await torrent.select(() => true)
  assert.equal(torrent.status.state, 'paused')
  await assert.rejects(buffer(torrent.stream('sub/b: c.bin', { start: 800_000 })), {
    code: 'impossible',
    message: /is paused$/,
  })
  await Promise.all([torrent.resume(), torrent.done()])
  assert.ok(readFileSync(join(dir, 'album/sub/b: c.bin')).equals(FILES['sub/b: c.bin']))
  assert.deepEqual(sizes, [700_000, 1_600_000])
})

test('done waits for the files that select adds to a seeding torrent', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const torrent = await receiver.add((await sender.share(album)).magnet, {
    dir,
    select: ({ file }) => file === 0,
  })
  await torrent.done()
  await Promise.all([torrent.select(() => true), torrent.done()])
  assert.ok(readFileSync(join(dir, 'album/sub/b: c.bin')).equals(FILES['sub/b: c.bin']))
})

test('lists its torrents, with their links and .torrent files', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const { magnet, torrent: shared } = await sender.share(album)
  await once(shared, 'done')
  const torrent = await receiver.add(await shared.torrentFile(), { dir, select: () => false })
  assert.equal(shared.magnet, magnet)
  assert.deepEqual(requireMagnet(torrent.magnet).infoHashV1, requireMagnet(magnet).infoHashV1)
  assert.ok(receiver.torrents.length === 1 && receiver.torrents[0] === torrent)
  await torrent.remove()
  assert.deepEqual(receiver.torrents, [])
  await assert.rejects(torrent.resume(), { code: 'unknown' })
  assert.match(torrent.magnet, /^magnet:/)
})

test('makes a private torrent only with a tracker', async (t) => {
  const { album } = await makeFiles(t)
  const trackers = ['http://127.0.0.1:1/announce']
  await using other = await startAgent()
  await assert.rejects(other.share(album, { private: true }), { code: 'invalid-option' })
  await using agent = await startAgent({ trackers })
  const { torrent } = await agent.share(album, { private: true })
  const { file, tiers } = readTorrent(await torrent.torrentFile({ passkeys: true }))
  assert.deepEqual([torrent.status.private, file!.contents.private, tiers], [true, true, [trackers]])
})

test('emits error with the code that done rejects with, and resume tries again', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const torrent = await receiver.add((await sender.share(album)).magnet, { dir })
  await torrent.done()
  await torrent.pause()
  rmSync(join(dir, 'album/a.bin'))
  const [[error]] = await Promise.all([once(torrent, 'error'), torrent.resume()])
  assert.ok(error instanceof SkepError)
  assert.equal(error.code, 'missing-files')
  await assert.rejects(torrent.done(), { code: 'missing-files' })
  cpSync(join(album, 'a.bin'), join(dir, 'album/a.bin'))
  await torrent.resume()
  await until('seeding', 30_000, () => torrent.status.state === 'seeding' || undefined)
  await torrent.done()
})

test('errors have one class, and name options instead of flags', async (t) => {
  const dataDir = await makeTempDir(t)
  await using server = createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as { port: number }
  await using agent = await startAgent({ dataDir })
  const name = 'SkepError'
  await assert.rejects(startAgent({ dataDir }), { name, code: 'data-dir-in-use', message: /change dataDir$/ })
  await assert.rejects(startAgent({ listenPort: port }), {
    name,
    code: 'port-in-use',
    message: /with listenPort$/,
  })
  await assert.rejects(agent.share(join(dataDir, 'none')), { name, code: 'ENOENT' })
  const reason = Object.assign(new Error('mine'), { code: 'MINE' })
  await assert.rejects(
    agent.add(UNKNOWN_LINK, { signal: AbortSignal.abort(reason) }),
    (error) => error === reason,
  )
  await Promise.all([assert.rejects(agent.add(UNKNOWN_LINK), { name, code: 'closed' }), agent.close()])
  await assert.rejects(agent.add(UNKNOWN_LINK), { name, code: 'closed' })
})

test('done after resume waits for the check that finds a file missing', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const torrent = await receiver.add((await sender.share(album)).magnet, { dir })
  await torrent.done()
  await torrent.pause()
  rmSync(join(dir, 'album/a.bin'))
  const code = new Promise((resolve) => torrent.on('error', ({ code }) => resolve(code)))
  await torrent.resume()
  await assert.rejects(torrent.done(), { code: 'missing-files' })
  assert.equal(await code, 'missing-files')
  await torrent.pause()
  await assert.rejects(torrent.done({ signal: AbortSignal.timeout(100) }))
})

test('lists the files of a torrent that has a conflict', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  cpSync(album, join(dir, 'album'), { recursive: true })
  writeFileSync(join(dir, 'album/a.bin'), 'edit', { flag: 'r+' })
  const torrent = await receiver.add((await sender.share(album)).magnet, { dir })
  await assert.rejects(torrent.done(), { code: 'conflict' })
  assert.equal((await torrent.files()).length, 2)
})

test('select replaces a filter of add that has thrown', async (t) => {
  const { album, dir } = await makeFiles(t)
  await using sender = await startAgent()
  await using receiver = await startAgent()
  const torrent = await receiver.add((await sender.share(album)).magnet, {
    dir,
    select: () => assert.fail('mine'),
  })
  await assert.rejects(torrent.done(), /mine/)
  await torrent.select(() => true)
  assert.equal((await torrent.done()).progress, 1)
})

test('a torrent that add has replaced does not control its replacement', async (t) => {
  const base = await makeTempDir(t)
  await using agent = await startAgent()
  const replaced = await agent.add(UNKNOWN_LINK, { dir: join(base, 'one') })
  await replaced.pause()
  const torrent = await agent.add(UNKNOWN_LINK, { dir: join(base, 'two') })
  await assert.rejects(replaced.pause(), { code: 'unknown' })
  await replaced.remove()
  assert.ok(agent.torrents[0] === torrent && torrent.status.state !== 'paused')
})

test('done after resume waits for the download once a full disk has space', NEEDS_ROOT, async (t) => {
  const { album } = await makeFiles(t)
  const disk = mountExt4(t)
  await using sender = await startAgent()
  await using receiver = await startAgent({ maxDown: 1_000_000 })
  const torrent = await receiver.add((await sender.share(album)).magnet, { dir: disk.path })
  await until('a piece', 30_000, () => torrent.status.progress > 0 || undefined)
  disk.fill()
  await assert.rejects(torrent.done(), { code: 'ENOSPC' })
  await torrent.resume()
  await assert.rejects(torrent.done(), { code: 'ENOSPC' })
  disk.free()
  await torrent.resume()
  const { path } = await torrent.done()
  for (const [name, bytes] of Object.entries(FILES)) assert.ok(readFileSync(join(path!, name)).equals(bytes))
})
