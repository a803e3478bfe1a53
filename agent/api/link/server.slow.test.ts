// Tests short links and uploads with whole agents on loopback.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { sortByReach } from '../../handlers/link.ts'
import { Uploads } from '../../handlers/upload.ts'
import { TorrentHandle } from '../../session/torrent-handle.ts'
import type { AgentConfig } from '../../startup/options.ts'
import {
  isSeeding,
  makeTempDir,
  startTestAgent,
  startTestSession,
  waitForTorrent,
} from '../../test/fixtures/running-agent.ts'
import { renderPage } from './page.ts'

const FILES = {
  '<b>"&.html': Buffer.from('<script>alert(1)</script>'),
  'a.jpg': randomBytes(300_000),
  empty: Buffer.alloc(0),
  'sub/b.svg': randomBytes(20_000),
}
const SECRET_TEXT = 'not shared'

async function share(
  t: TestContext,
  config: Partial<AgentConfig> = {},
  files: Record<string, Buffer> = FILES,
) {
  const base = await makeTempDir(t)
  const agent = await startTestAgent(base, config)
  const path = join(base, 'files/album')
  mkdirSync(join(path, 'sub'), { recursive: true })
  for (const [name, bytes] of Object.entries({ ...files, '.hidden': SECRET_TEXT, '../other': SECRET_TEXT }))
    writeFileSync(join(path, name), bytes)
  const { url, infoHash } = await agent.client.request({
    command: 'publish',
    path,
    unlisted: true,
    link: true,
  })
  const link = (enabled?: boolean) => agent.client.request({ command: 'link', torrent: infoHash, enabled })
  return { ...agent, base, path, infoHash, link, url: url! }
}

/** Sends a request without normalizing its path. */
function request(url: string, path: string) {
  const socket = connect(Number(new URL(url).port), '127.0.0.1')
  socket.write(`GET ${path} HTTP/1.1\r\nhost: x\r\n\r\n`)
  return socket
}

test('serves a page without scripts, files with ranges, and only pictures and videos inline', async (t) => {
  const { url } = await share(t)
  const page = await fetch(url)
  assert.equal(page.headers.get('referrer-policy'), 'no-referrer')
  assert.match(page.headers.get('content-security-policy')!, /^default-src 'none'/)
  const html = await page.text()
  assert.doesNotMatch(html, /<script|<b>|hidden</)
  assert.match(html, /<img src="[^"]*\/1\/a\.jpg\?preview".*293\.0 KiB.*href="magnet:[^"]*x\.unlisted=1"/s)
  for (const [i, [name, bytes]] of Object.entries(FILES).entries()) {
    const response = await fetch(`${url}/${i}/x.jpg?preview`)
    assert.equal(
      response.headers.get('content-type'),
      name === 'a.jpg' ? 'image/jpeg' : 'application/octet-stream',
    )
    assert.match(response.headers.get('content-security-policy')!, /^sandbox/)
    assert.equal(response.headers.get('x-content-type-options'), 'nosniff')
    assert.ok(bytes.equals(await response.bytes()))
  }
  const part = await fetch(`${url}/1/a.jpg`, { headers: { range: 'bytes=70000-' } })
  assert.equal(part.status, 206)
  assert.ok(FILES['a.jpg'].subarray(70_000).equals(await part.bytes()))
})

test("the download page has the web UI's colors, and pages a long list", () => {
  const files = Array.from({ length: 201 }, (_, i) => ({ path: `file${i}`, size: 1, offset: i }))
  const [first, second] = [0, 200].map((from) => renderPage('/s', 'name', files, 201, '', from))
  const tokens = readFileSync(join(import.meta.dirname, '../../../pwa/styles/tokens.css'), 'utf8')
  for (const token of first!.match(/--[\w-]+: [^;]+;/g)!) assert.ok(tokens.includes(token), token)
  assert.match(first!, /file199<.*href="\/s\?from=200"/s)
  assert.deepEqual(second!.match(/file\d+<|from=/g), ['file200<'])
})

test('the ZIP has all files, and ignores a range', async (t) => {
  const { url, base, link } = await share(t)
  const response = await fetch(`${url}/zip`, { headers: { range: 'bytes=5-' } })
  assert.equal(response.status, 200)
  writeFileSync(join(base, 'all.zip'), await response.bytes())
  execFileSync('python3', ['-m', 'zipfile', '-e', 'all.zip', 'out'], { cwd: base })
  for (const [name, bytes] of Object.entries(FILES))
    assert.ok(readFileSync(join(base, 'out/album', name)).equals(bytes))
  await until('the recipient has finished', 30_000, async () => (await link()).finished[0])
})

test('a link gives no other file, no other share and no control API', async (t) => {
  const { url, base, client, infoHash, control } = await share(t)
  const other = await client.request({ command: 'publish', path: join(base, 'files/other'), link: true })
  const [own, foreign] = [url, other.url!].map((link) => new URL(link).pathname)
  assert.match(await text(request(url, `${foreign}/0/x`)), /not shared/)
  const below = [
    '../other',
    '..%2fother',
    '0/../../other',
    '%2e%2e/other',
    '.hidden',
    '4/x',
    '-1/x',
    '1e0/x',
    `..${foreign}/0/x`,
  ]
  const paths = [
    '/',
    '/metrics',
    `/${infoHash}`,
    `/${'A'.repeat(22)}`,
    own!.slice(0, -1),
    `${foreign}/1/a.jpg`,
  ]
  for (const path of [...paths, ...below.map((path) => `${own}/${path}`)])
    assert.match(await text(request(url, path)), /^HTTP\/1.1 404 /, path)
  assert.doesNotMatch(await text(request(url, `${own}/0/..%2f..%2fother`)), /not shared/)
  assert.equal((await fetch(`http://${control}${own}`)).status, 404)
})

for (const replaced of ['sub/b.svg', 'sub'])
  for (const when of ['before a read', 'after a read', 'before a restart'])
    test(`a symbolic link that replaces ${replaced} ${when} gives nothing`, async (t) => {
      const { url, base, path, stop, listenPort } = await share(t)
      if (when === 'before a restart') await stop()
      if (when === 'after a read') await (await fetch(`${url}/3/x`)).bytes()
      mkdirSync(join(base, 'sub'))
      writeFileSync(join(base, 'sub/b.svg'), Buffer.alloc(FILES['sub/b.svg'].length, SECRET_TEXT))
      renameSync(join(path, replaced), join(base, 'moved'))
      symlinkSync(join(base, replaced), join(path, replaced))
      if (when === 'before a restart') await startTestAgent(base, { listenPort })
      for (const item of ['3/x', 'zip', '3/x'])
        assert.doesNotMatch(await text(request(url, `${new URL(url).pathname}/${item}`)), /not shared/)
    })

test('a link survives a restart, and ends when it is revoked or its torrent is paused or removed', async (t) => {
  const { url, base, stop, listenPort, infoHash: torrent } = await share(t)
  await stop()
  const second = await startTestAgent(base, { listenPort })
  const status = async (link: string) => (await fetch(`${link}/1/a.jpg`, { method: 'HEAD' })).status
  assert.ok(FILES['a.jpg'].equals(await (await fetch(`${url}/1/a.jpg`)).bytes()))
  await second.client.request({ command: 'link', torrent, enabled: false })
  assert.equal(await status(url), 404)
  const next = (await second.client.request({ command: 'link', torrent, enabled: true })).url!
  await second.stop()
  const { client } = await startTestAgent(base, { listenPort })
  assert.deepEqual([await status(url), await status(next)], [404, 200])
  for (const [command, expected] of [
    ['pause', 404],
    ['resume', 200],
    ['remove', 404],
  ] as const) {
    await client.request({ command, torrents: [torrent] })
    assert.equal(await status(next), expected, command)
  }
})

test('a visitor whose link is replaced while the metadata is read does not get the new link', async (t) => {
  const { url, link } = await share(t)
  async function slowRead(this: TorrentHandle) {
    await link(false)
    await link(true)
    return await this.fileManager!.readContents()
  }
  t.mock.method(TorrentHandle.prototype, 'readContents', slowRead, { times: 1 })
  assert.equal((await fetch(url)).status, 404)
})

test('a visitor that leaves while the metadata is read is no recipient', async (t) => {
  const { url, link } = await share(t)
  const read = Promise.withResolvers<void>()
  async function slowRead(this: TorrentHandle) {
    socket.resetAndDestroy()
    await fetch(`${url}wrong`)
    read.resolve()
    return await this.fileManager!.readContents()
  }
  t.mock.method(TorrentHandle.prototype, 'readContents', slowRead, { times: 1 })
  const socket = request(url, `${new URL(url).pathname}/1/a.jpg`)
  await read.promise
  await until('no client receives', 30_000, async () => (await link()).receiving.length === 0)
})

test('limits the downloads of an address and their rate, and a revocation ends them', async (t) => {
  const { url, link } = await share(t, { maxUp: 100_000 })
  const bodies = []
  for (let i = 0; i < 16; i++) {
    bodies.push(
      fetch(`${url}/1/a.jpg`)
        .then((response) => response.bytes())
        .then(
          () => 'whole',
          () => 'cut',
        ),
    )
    await until('the download starts', 30_000, async () => (await link()).receiving[i])
  }
  assert.equal((await fetch(url)).status, 429)
  await link(false)
  assert.ok((await Promise.all(bodies)).includes('cut'))
})

test('a recipient has finished only when its downloads cover all files', async (t) => {
  const { url, link } = await share(t, {}, { a: randomBytes(20_000), b: randomBytes(20_000) })
  const finished = () =>
    until('the downloads end', 30_000, async () => {
      const { receiving, finished } = await link()
      return receiving.length === 0 ? finished : undefined
    })
  const get = async (path: string, range = '') =>
    (await fetch(`${url}/${path}`, { headers: { range } })).bytes()
  await get('0/a')
  await get('1/b?preview')
  await get('1/b', 'bytes=0-99')
  await get('1/b', 'bytes=200-')
  // The whole ZIP fits into the socket's buffers, but this client does not read it.
  const socket = request(url, `${new URL(url).pathname}/zip`)
  socket.removeAllListeners('end').pause()
  await until('all is sent', 30_000, async () =>
    (await link()).receiving.find(({ progress }) => progress === 1),
  )
  socket.resetAndDestroy()
  assert.deepEqual(await finished(), [])
  await get('1/b', 'bytes=100-199')
  assert.deepEqual(await finished(), ['127.0.0.1'])
})

test('a recipient that closes while data is on its way has not finished', async (t) => {
  // The file fits into the sender's socket buffer, but not into the recipient's.
  const { url, link } = await share(t, {}, { a: randomBytes(600_000) })
  const socket = request(url, `${new URL(url).pathname}/0/a`).pause()
  t.after(() => socket.destroy())
  await until('all is sent', 30_000, async () =>
    (await link()).receiving.find(({ progress }) => progress === 1),
  )
  socket.end()
  await until('the download ends', 30_000, async () => (await link()).receiving.length === 0 || undefined)
  assert.deepEqual((await link()).finished, [])
})

test('closes a connection that sends more than a request', async (t) => {
  const { url, link } = await share(t)
  const socket = request(url, `${new URL(url).pathname}/1/a.jpg`).on('error', () => {})
  t.after(() => socket.destroy())
  await until('the download starts', 30_000, async () => (await link()).receiving[0])
  socket.write('GET / HTTP/1.1\r\nhost: x\r\n\r\n'.repeat(2000))
  await until('the download ends', 10_000, async () => (await link()).receiving.length === 0 || undefined)
})

test("the link names the LAN's address, also if a tunnel has the default route or there is none", () => {
  const on = (address: string, mac = '02:00:00:00:00:01') => [{ address, mac }]
  const [docker, lan, vpn] = ['172.17.0.1', '192.168.1.20', '10.8.0.2']
  const interfaces = { docker0: on(docker), wg0: on(vpn, '00:00:00:00:00:00'), eth0: on(lan) }
  for (const route of [null, vpn, lan])
    assert.equal(sortByReach([docker, vpn, lan], route, interfaces)[0], lan)
  assert.equal(sortByReach([docker, vpn], vpn, interfaces)[0], vpn)
})

test('neither agent tells its default tracker, until the share is published', async (t) => {
  const requests: string[] = []
  await using tracker = createServer(({ url }, response) => {
    requests.push(url!)
    response.end('d8:intervali60e5:peers0:e')
  })
  await once(tracker.listen(0, '127.0.0.1'), 'listening')
  const config = { trackers: [`http://127.0.0.1:${(tracker.address() as AddressInfo).port}/announce`] }
  const { url, path, client, link } = await share(t, config)
  const recipient = await startTestAgent(await makeTempDir(t), { ...config, qbittorrentApi: true })
  const { infoHash } = await recipient.client.request({ command: 'add', source: { kind: 'url', url } })
  await waitForTorrent(recipient.client, isSeeding)
  await until('the recipient has finished', 30_000, async () => (await link()).finished[0])
  const headers = { authorization: `Bearer ${recipient.token}` }
  const [row] = (await (
    await fetch(`http://${recipient.control}/api/v2/torrents/info`, { headers })
  ).json()) as [{ magnet_uri: string }]
  assert.match(row.magnet_uri, /&x\.unlisted=1$/)
  await recipient.client.request({ command: 'pause', torrents: [infoHash] })
  await recipient.stop()
  assert.equal(requests.join(), '')
  assert.doesNotMatch((await client.request({ command: 'publish', path })).magnet, /unlisted/)
  await until('an announce', 30_000, () => requests.find((url) => url.startsWith('/announce')))
})

test('an upload goes to a new folder, replaces nothing and has a size limit', async (t) => {
  const base = await makeTempDir(t)
  const { client } = await startTestAgent(base)
  const upload = (fields: object) =>
    client.request({ command: 'upload', totalBytes: 20, name: 'a', data: btoa('ab'), ...fields })
  const { folder } = await upload({})
  assert.equal(dirname(folder), join(base, 'files'))
  assert.notEqual((await upload({})).folder, folder)
  await upload({ folder, append: true })
  writeFileSync(join(folder, 'mine'), 'mine')
  for (const [fields, message] of [
    [{ folder }, /EEXIST/],
    [{ folder, name: 'mine' }, /EEXIST/],
    [{ folder, name: 'mine', append: true }, /has ended/],
    [{ folder, name: 'b', data: btoa('x'.repeat(21)) }, /has ended/],
    [{ folder: dirname(folder) }, /has ended/],
    [{ totalBytes: 2 ** 32 + 1 }, /at most 4.0 GiB/],
    ...['../b', '..', 'b\\c', '.skep-b'].map((name) => [{ folder, name }, /rename it/] as const),
  ] as const)
    await assert.rejects(upload(fields), message)
  assert.deepEqual(
    readdirSync(folder).map((name) => readFileSync(join(folder, name), 'utf8')),
    ['abab', 'mine'],
  )
  rmSync(join(folder, 'a'))
  symlinkSync('mine', join(folder, 'a'))
  await assert.rejects(upload({ folder, append: true }), /ELOOP/)
})

test('an abandoned upload is deleted, but not a complete one or the files of others', async (t) => {
  const { session } = await startTestSession(await makeTempDir(t))
  const uploads = new Uploads()
  const upload = async (totalBytes: number) =>
    (await uploads.write(session, { totalBytes, name: 'a', append: false, data: btoa('ab') })).folder
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const [complete, mixed, abandoned] = [await upload(2), await upload(3), await upload(3)]
  writeFileSync(join(mixed, 'mine'), 'mine')
  t.mock.timers.tick(600_000)
  t.mock.timers.reset()
  await until('the deletion', 10_000, () => ![abandoned, join(mixed, 'a')].some(existsSync) || undefined)
  assert.deepEqual([readdirSync(complete), readdirSync(mixed)], [['a'], ['mine']])
})
