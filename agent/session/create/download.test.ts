// Tests `publish URL` and its download against a real HTTP server, and the addresses that datasets may reach.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { entityTagOf, Origin } from '@skep/testing/origin.ts'
import { DatasetAccess } from '../../discovery/dataset-access.ts'
import { newAddressPolicy } from '../../network/address-policy.ts'
import { DIRECT_NETWORK } from '../../network/network.ts'
import { isSeeding, makeTempDir, startTestAgent, waitForTorrent } from '../../test/running-agent.case.ts'
import { downloadFile } from './download.ts'

const BYTES = randomBytes(200_000)

async function startOrigin(t: TestContext): Promise<Origin> {
  const origin = await Origin.start()
  t.after(() => origin.close())
  return origin
}

const optionsFor = ({ signal }: TestContext, ...urls: string[]) => ({
  addressPolicy: newAddressPolicy(urls),
  userAgent: '',
  signal,
  onBytes() {},
})

test('a published URL is a web seed, from which another agent downloads without a peer', async (t) => {
  const [origin, folder] = [await startOrigin(t), await makeTempDir(t)]
  const url = origin.serve('/my%20model.bin', BYTES)
  const { client, downloadDir } = await startTestAgent(join(folder, 'a'))
  const { magnet, torrent } = await client.request({
    command: 'publish',
    path: url,
    sha256: hash('sha256', BYTES),
  })
  assert.deepEqual(await readdir(downloadDir), ['my model.bin'])
  assert.deepEqual(new URL(magnet).searchParams.getAll('ws'), [url])
  await assert.rejects(client.request({ command: 'publish', path: url }), /already exists/)

  // An agent reaches a loopback address only if the user has named it.
  const other = await startTestAgent(join(folder, 'b'), { trackers: [url] })
  await other.client.request({
    command: 'add',
    source: { kind: 'torrent', torrent: await readFile(torrent, 'base64') },
  })
  await waitForTorrent(other.client, isSeeding)
  assert.deepEqual(await readFile(join(other.downloadDir, 'my model.bin')), BYTES)
})

test('a URL with credentials is no web seed, and a failed download leaves no file', async (t) => {
  const origin = await startOrigin(t)
  const url = origin.serve('/file', BYTES)
  const { client, downloadDir } = await startTestAgent(await makeTempDir(t))
  await assert.rejects(
    client.request({ command: 'publish', path: url, sha256: '0'.repeat(64) }),
    /SHA-256 digest/,
  )
  await assert.rejects(client.request({ command: 'publish', path: `${url}-missing` }), /HTTP status 404/)
  await assert.rejects(client.request({ command: 'publish', path: url, name: '../x' }), /not a file name/)
  assert.deepEqual(await readdir(downloadDir), [])
  const commands = [
    { path: `${url}?signature=secret` },
    { path: url.replace('//', '//user:secret@') },
    { path: url, authorization: 'Bearer secret' },
  ]
  for (const [i, command] of commands.entries()) {
    const { magnet, torrent } = await client.request({ command: 'publish', name: `file-${i}`, ...command })
    assert.doesNotMatch(magnet + (await readFile(torrent, 'latin1')), /secret|url-list|ws=/)
  }
})

test('a broken download is resumed, or restarted if the file has changed', async (t) => {
  const [origin, folder] = [await startOrigin(t), await makeTempDir(t)]
  for (const [name, served] of Object.entries({ same: BYTES, changed: randomBytes(150_000) })) {
    const url = origin.serve(`/${name}`, served)
    let cut = (): void => {}
    origin.intercept = (_, response) => {
      origin.intercept = () => false
      cut = () => void response.destroy()
      response
        .writeHead(200, { etag: entityTagOf(BYTES), 'content-length': BYTES.length })
        .write(BYTES.subarray(0, 1000))
      return true
    }
    origin.sentBytes = 0
    const options = { ...optionsFor(t, url), onBytes: () => cut() }
    assert.equal((await downloadFile(url, join(folder, name), options))!.sha256, hash('sha256', served))
    assert.deepEqual(await readFile(join(folder, name)), served)
    // The changed file is requested twice: first with a range, and then without.
    assert.equal(origin.sentBytes, served === BYTES ? BYTES.length - 1000 : 2 * served.length)
  }
})

const OTHER = randomBytes(BYTES.length)
const DATED = { etag: 'W/"1"', 'last-modified': 'Thu, 01 Jan 2026 00:00:00 GMT' }
// Like SeaweedFS 4.18 and `rclone serve s3` 1.73, all these origins ignore `If-Range`.
for (const [
  behavior,
  { served = BYTES, status = 206, shift = 0, hasRange = true, validators = {} },
] of Object.entries<{
  served?: Buffer
  status?: number
  shift?: number
  hasRange?: boolean
  validators?: object
}>({
  'sends a range with status 200 (rclone)': { status: 200 },
  'sends a range of a replaced file': { served: OTHER },
  'sends a range without Content-Range': { served: OTHER, status: 200, hasRange: false },
  'sends another range': { status: 200, shift: 1 },
  'has only weak validators': { served: OTHER, validators: DATED },
  'has an empty entity tag': { served: OTHER, validators: { etag: '""' } },
  'keeps the entity tag for another length': { served: randomBytes(300_000), validators: { etag: '"1"' } },
  'rejects the range of a replaced file': { served: OTHER, status: 416 },
}))
  test(`a broken download has the right bytes if the origin ${behavior}`, async (t) => {
    const [origin, path] = [await startOrigin(t), join(await makeTempDir(t), 'file')]
    const url = origin.serve('/file', served)
    let cut: (() => void) | undefined
    origin.intercept = ({ headers: { range } }, response) => {
      const bytes = cut ? served : BYTES
      const start = range ? Number(/\d+/.exec(range)) + shift : 0
      response.writeHead(range ? status : 200, {
        etag: entityTagOf(bytes),
        'content-length': bytes.length - start,
        ...(range && hasRange && { 'content-range': `bytes ${start}-${bytes.length - 1}/${bytes.length}` }),
        ...validators,
      })
      if (cut) response.end(bytes.subarray(start))
      else response.write(bytes.subarray(0, 1000))
      cut ??= () => response.destroy()
      return true
    }
    await downloadFile(url, path, { ...optionsFor(t, url), onBytes: () => cut!() })
    assert.ok(served.equals(await readFile(path)))
  })

test('a response that is encoded or has no length needs a digest', async (t) => {
  const [origin, folder] = [await startOrigin(t), await makeTempDir(t)]
  const url = origin.serve('/file', BYTES)
  for (const [i, header] of ['content-encoding: gzip\r\ncontent-length: 4', 'connection: close'].entries()) {
    origin.intercept = ({ socket }) => Boolean(socket.end(`HTTP/1.1 200 OK\r\n${header}\r\n\r\ndata`))
    await assert.rejects(downloadFile(url, join(folder, `a${i}`), optionsFor(t, url)), /SHA-256 digest/)
    await downloadFile(url, join(folder, `b${i}`), { ...optionsFor(t, url), sha256: hash('sha256', 'data') })
  }
})

test('credentials do not follow a redirect to another origin', async (t) => {
  const [first, second] = [await startOrigin(t), await startOrigin(t)]
  const urls = [first.serve('/a', BYTES), second.serve('/b', BYTES)]
  const seen: unknown[] = []
  first.intercept = ({ headers }, response) =>
    Boolean(seen.push(headers.authorization) && response.writeHead(302, { location: urls[1]! }).end())
  second.intercept = ({ headers }) => seen.push(headers.authorization) < 0
  await downloadFile(urls[0]!, join(await makeTempDir(t), 'file'), {
    ...optionsFor(t, ...urls),
    authorization: 'Bearer secret',
  })
  assert.deepEqual(seen, ['Bearer secret', undefined])
})

test("a dataset's source reaches only public addresses and the named internal origins", () => {
  const access = new DatasetAccess(
    'key',
    ['minio.storage.svc:9000', 'Files.Corp', '10.1.0.0/16'],
    DIRECT_NETWORK,
  )
  access.setClusterPeers(['2a00::7'])
  const allows = (text: string): boolean => {
    const [address, host = address, port = 80] = text.split(' ') as [string, string?, string?]
    return access.originPolicy.rejectionReason(address, { host, port: Number(port) }) === null
  }
  for (const text of [
    '8.8.8.8',
    '2a00::1 origin.example',
    '10.96.0.9 minio.storage.svc 9000',
    '10.2.0.1 files.corp 1',
    '10.1.2.3',
  ])
    assert.ok(allows(text), text)
  for (const text of [
    ...[
      '169.254.169.254',
      '::ffff:169.254.169.254',
      'fd00:ec2::254',
      '100.100.100.200',
      '127.0.0.1',
      '0.0.0.0',
      '::1',
    ],
    ...[
      '10.96.0.1 origin.example',
      '10.96.0.9 minio.storage.svc 80',
      '2a00::1 api.default.svc.',
      '2a00::1 api',
      '2a00::7',
    ],
  ])
    assert.ok(!allows(text), text)
  assert.deepEqual(
    [access.admitsPeer('source', '10.244.1.2'), access.admitsPeer('version', '8.8.8.8')],
    [false, false],
  )
})
