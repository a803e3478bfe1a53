// Fetches from two real S3 servers, SeaweedFS and rclone, through a relay that can break a connection.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { freePort } from '@skep/testing/harness/ports.ts'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { installCondaProgram } from '@skep/testing/tools/conda.ts'
import { AwsClient } from 'aws4fetch'
import { makeTempDir } from '../test/running-agent.case.ts'
import { newFetch } from './fetch.case.ts'
import { encodePath } from './listing.ts'

const ACCESS_KEY = { accessKeyId: 'reader', secretAccessKey: 'secret/key+1' }
const s3 = new AwsClient({ ...ACCESS_KEY, service: 's3', region: 'us-east-1', retries: 0 })

/** The command of each server for a folder and a port. */
const SERVERS: Record<string, (folder: string, port: number) => Promise<string[]>> = {
  async SeaweedFS(folder, port) {
    const credentials = [{ accessKey: ACCESS_KEY.accessKeyId, secretKey: ACCESS_KEY.secretAccessKey }]
    const identities = [{ name: 'test', credentials, actions: ['Admin', 'Read', 'Write', 'List'] }]
    writeFileSync(join(folder, 's3.json'), JSON.stringify({ identities }))
    const ports = [`-s3.port=${port}`, '-s3.port.iceberg=0']
    for (const part of ['master', 'volume', 'filer']) ports.push(`-${part}.port=${await freePort()}`)
    for (const part of ['master', 'volume', 'filer', 's3'])
      ports.push(`-${part}.port.grpc=${await freePort()}`)
    const weed = await installCondaProgram('seaweedfs=4.18', 'weed')
    const flags = ['-ip=127.0.0.1', '-master.volumeSizeLimitMB=64', '-master.raftHashicorp', '-s3']
    return [weed, 'server', `-dir=${folder}`, `-s3.config=${folder}/s3.json`, ...flags, ...ports]
  },
  async rclone(folder, port) {
    mkdirSync(join(folder, 'root'))
    const flags = [`--addr=127.0.0.1:${port}`, `--auth-key=${Object.values(ACCESS_KEY)}`]
    return [await installCondaProgram('rclone=1.73', 'rclone'), 'serve', 's3', ...flags, `${folder}/root`]
  },
}

/** Relays TCP to a port. Once `breakAfterBytes` of responses have passed, it awaits `onBreak` and breaks. */
async function startRelay(t: TestContext, port: number) {
  const relay = {
    url: '',
    relayedBytes: 0,
    breakAfterBytes: Infinity,
    onBreak: async (): Promise<void> => {},
  }
  const server = createServer((socket) => {
    const upstream = connect(port, '127.0.0.1')
    for (const [one, other] of [
      [socket, upstream],
      [upstream, socket],
    ] as const)
      one.on('error', () => {}).on('close', () => other.end())
    socket.pipe(upstream).on('data', (chunk: Buffer) => {
      relay.relayedBytes += chunk.length
      if ((relay.breakAfterBytes -= chunk.length) > 0) return void socket.write(chunk)
      relay.breakAfterBytes = Infinity
      upstream.pause()
      void relay.onBreak().then(() => upstream.destroy())
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  relay.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return relay
}

for (const [name, commandFor] of Object.entries(SERVERS))
  test(name, async (t) => {
    const [folder, port] = [await makeTempDir(t), await freePort()]
    const program = startProgram(await commandFor(folder, port), { log: join(folder, 'log') })
    t.after(() => program.kill('SIGKILL'))
    const put = async (key: string, body?: Buffer, headers = {}): Promise<void> => {
      const url = `http://127.0.0.1:${port}/bucket${key && `/${encodePath(key)}`}`
      const response = await s3.fetch(url, { method: 'PUT', body: body ?? null, headers })
      assert.ok(response.ok, `${key}: ${await response.text()}`)
    }
    const succeeds = (promise: Promise<void>) => promise.then(() => true).catch(() => false)
    await program.until('the bucket exists', 120_000, () => succeeds(put('')))
    await program.until('objects can be stored', 120_000, () => succeeds(put('other', randomBytes(9))))
    const relay = await startRelay(t, port)
    const sourceAt = (prefix: string) =>
      ({
        kind: 'repository',
        repository: `s3://bucket/${prefix}`,
        endpoint: relay.url,
        accessKey: ACCESS_KEY,
      }) as const
    const fetchFiles = async (source: Parameters<Awaited<ReturnType<typeof newFetch>>['run']>[0]) => {
      const fetch = await newFetch(t, relay.url)
      await fetch.run(source)
      return await fetch.files()
    }

    await t.test('a prefix with two pages, unusual keys and a folder marker', async () => {
      const paths = ['z', 'a b+c&d=é%', 'sub/x', ...Array.from({ length: 1010 }, (_, i) => `many/${i}`)]
      const files = Object.fromEntries(paths.map((path, i) => [path, randomBytes(i % 50)]))
      for (const [path, bytes] of Object.entries(files)) await put(`my set/${path}`, bytes)
      await put('my set-2/x', randomBytes(1))
      if (name === 'SeaweedFS') await put('my set/marker/', Buffer.alloc(0))
      assert.deepEqual(await fetchFiles(sourceAt('my set')), files)
      const accessKey = { ...ACCESS_KEY, secretAccessKey: 'wrong' }
      await assert.rejects(fetchFiles({ ...sourceAt('my set'), accessKey }), /403; check .* credentials/)
    })

    const [first, second] = [randomBytes(10_000_000), randomBytes(10_000_000)]
    await t.test('a broken connection is resumed', async () => {
      await put('large/file', first)
      Object.assign(relay, { relayedBytes: 0, breakAfterBytes: 6_000_000 })
      assert.ok(first.equals((await fetchFiles(sourceAt('large'))).file!))
      assert.ok(relay.relayedBytes < 12_000_000, `${relay.relayedBytes} bytes`)
    })

    await t.test('an object that is replaced during the break is fetched again', async () => {
      Object.assign(relay, { breakAfterBytes: 6_000_000, onBreak: () => put('large/file', second) })
      assert.ok(second.equals((await fetchFiles(sourceAt('large'))).file!))
    })

    await t.test('a URL that is signed again is not downloaded again', async () => {
      const fetch = await newFetch(t, relay.url)
      for (const seconds of [600, 601]) {
        const url = `${relay.url}/bucket/large/file?X-Amz-Expires=${seconds}`
        const signed = await s3.sign(url, { aws: { signQuery: true } })
        relay.relayedBytes = 0
        await fetch.run({ kind: 'urls', files: [{ url: signed.url, path: 'file' }] })
      }
      assert.ok(relay.relayedBytes < 10_000 && second.equals((await fetch.files()).file!))
    })

    await t.test('an object with Content-Encoding is not published as its compressed bytes', async () => {
      await put('encoded/file', gzipSync('text'), { 'content-encoding': 'gzip' })
      const outcome = await fetchFiles(sourceAt('encoded')).then(({ file }) => String(file), String)
      assert.match(outcome, /^text$|Content-Encoding gzip/)
    })
  })
