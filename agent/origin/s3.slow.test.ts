// Fetches from real S3 servers through a relay that can break a connection. `S3_SERVERS` selects them, and
// the full tier of CI adds MinIO and Garage.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { gzipSync } from 'node:zlib'
import { freePort } from '@skep/testing/harness/ports.ts'
import { runProgram, startProgram } from '@skep/testing/harness/processes.ts'
import { installCondaProgram } from '@skep/testing/tools/conda.ts'
import { AwsClient } from 'aws4fetch'
import { makeTempDir, startTestAgent } from '../test/fixtures/running-agent.ts'
import { newFetch, readTree } from './fixtures/fetch.ts'

/** Garage accepts only keys of this form. */
const ACCESS_KEY = { accessKeyId: `GK${'1a'.repeat(12)}`, secretAccessKey: '2b'.repeat(32) }
const REGION = 'test-1'
const s3 = new AwsClient({ ...ACCESS_KEY, service: 's3', region: REGION, retries: 0 })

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
  async MinIO(folder, port) {
    const minio = await installCondaProgram('minio-server=2025.01.20.14.49.07', 'minio')
    const user = [
      `MINIO_ROOT_USER=${ACCESS_KEY.accessKeyId}`,
      `MINIO_ROOT_PASSWORD=${ACCESS_KEY.secretAccessKey}`,
    ]
    const env = [...user, `MINIO_SITE_REGION=${REGION}`, 'MINIO_BROWSER=off', 'MINIO_UPDATE=off']
    const flags = [`--address=127.0.0.1:${port}`, `--certs-dir=${folder}/certs`]
    return ['env', ...env, minio, 'server', ...flags, `${folder}/root`]
  },
  async Garage(folder, port) {
    const config = `metadata_dir = "${folder}/meta"
      data_dir = "${folder}/data"
      replication_factor = 1
      rpc_bind_addr = "127.0.0.1:${await freePort()}"
      rpc_secret = "${'0'.repeat(64)}"
      s3_api = { s3_region = "${REGION}", api_bind_addr = "127.0.0.1:${port}" }`
    writeFileSync(join(folder, 'garage.toml'), config)
    return [await installCondaProgram('garage=2.2.0', 'garage'), `--config=${folder}/garage.toml`, 'server']
  },
}

/** Gives a new Garage server its storage and the access key. `garage` is its command without `server`. */
async function setUpGarage(garage: readonly string[]): Promise<void> {
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await runProgram([...garage, ...line.split(' ')])
    assert.equal(code, 0, err)
    return out
  }
  await run(`layout assign --zone test --capacity 1G ${(await run('node id --quiet')).slice(0, 16)}`)
  await run('layout apply --version 1')
  await run(`key import --yes ${ACCESS_KEY.accessKeyId} ${ACCESS_KEY.secretAccessKey}`)
  await run(`key allow --create-bucket ${ACCESS_KEY.accessKeyId}`)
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

for (const name of (process.env.S3_SERVERS ?? 'SeaweedFS,rclone').split(','))
  test(name, async (t) => {
    const [folder, port] = [await makeTempDir(t), await freePort()]
    const command = await SERVERS[name]!(folder, port)
    const program = startProgram(command, { log: join(folder, 'log') })
    t.after(() => program.kill('SIGKILL'))
    if (name === 'Garage') {
      await program.waitForLog(/S3 API server listening/, 120_000)
      await setUpGarage(command.slice(0, -1))
    }
    const send = async (key: string, request: RequestInit): Promise<void> => {
      const path = key.replace(/[^\w/.~-]+/g, (text) =>
        Buffer.from(text).toHex().toUpperCase().replace(/../g, '%$&'),
      )
      const response = await s3.fetch(`http://127.0.0.1:${port}/bucket${key && `/${path}`}`, request)
      assert.ok(response.ok, `${key}: ${await response.text()}`)
    }
    const put = (key: string, body?: Buffer, headers = {}) =>
      send(key, { method: 'PUT', body: body ?? null, headers })
    const succeeds = (promise: Promise<void>) => promise.then(() => true).catch(() => false)
    await program.until('the bucket exists', 120_000, () => succeeds(put('')))
    await program.until('objects can be stored', 120_000, () => succeeds(put('other', randomBytes(9))))
    const relay = await startRelay(t, port)
    const sourceAt = (prefix: string) =>
      ({
        kind: 'repository',
        repository: `s3://bucket/${prefix}`,
        endpoint: relay.url,
        region: REGION,
        accessKey: ACCESS_KEY,
      }) as const
    const fetchFiles = async (source: Parameters<Awaited<ReturnType<typeof newFetch>>['run']>[0]) => {
      const fetch = await newFetch(t, relay.url)
      await fetch.run(source)
      return await fetch.files()
    }

    await t.test('a prefix with two pages, unusual keys and a folder marker', async () => {
      const unusual = ['a b+c&d=é%', 'e f+g%20/h%2Bi', '<&amp;>"', "!'()*~;,:@$?#[]", ' 日本 😀 ', 'e\u0301']
      const paths = [...unusual, 'z', ...Array.from({ length: 1010 }, (_, i) => `many +/${i}`)]
      const files = Object.fromEntries(paths.map((path, i) => [path, randomBytes(i % 50)]))
      for (const [path, bytes] of Object.entries(files)) await put(`my set+/${path}`, bytes)
      await put('my set+-2/x', randomBytes(1))
      if (name !== 'rclone') await put('my set+/marker/', Buffer.alloc(0))
      assert.deepEqual(await fetchFiles(sourceAt('my set+')), files)
    })

    await t.test('a key that cannot be a path is named, and can be excluded', async () => {
      // Only Garage stores and lists all of them. rclone gives control characters other names.
      const onlyGarage = name === 'Garage' ? ['bad//x', 'bad/', 'good/bad'] : []
      for (const [i, path] of [
        '.skep-bad',
        ...(name === 'rclone' ? [] : ['bad\x01', 'bad\r\n']),
        ...onlyGarage,
      ].entries()) {
        for (const key of ['good', path]) await put(`keys${i}/${key}`, Buffer.from('x'))
        const source = sourceAt(`keys${i}/`)
        await assert.rejects(fetchFiles(source), ({ message }) =>
          message.includes(`${JSON.stringify(path)} cannot be`),
        )
        assert.deepEqual(await fetchFiles({ ...source, exclude: ['*bad*'] }), { good: Buffer.from('x') })
      }
    })

    await t.test("an error has the server's code and a hint, but no credentials", async (t) => {
      const rejects = (change: object, expected: RegExp) =>
        assert.rejects(fetchFiles({ ...sourceAt('other'), ...change }), ({ message }) => {
          assert.match(message, expected)
          assert.doesNotMatch(message, /1a1a|2b2b|X-Amz/)
          return true
        })
      for (const field of Object.keys(ACCESS_KEY))
        await rejects(
          { accessKey: { ...ACCESS_KEY, [field]: `GK${'1a'.repeat(11)}00` } },
          /403 \(\w+\); check .* credentials/,
        )
      await rejects({ repository: 's3://missing/x' }, /404 \(NoSuchBucket\)/)
      await rejects({ repository: 's3://bucket/missing' }, /no files/)
      if (name !== 'rclone')
        await rejects({ accessKey: undefined }, /AccessDenied.* Secret .* service account's role/)
      // The others accept any region.
      if (name === 'MinIO' || name === 'Garage') await rejects({ region: undefined }, /in the region test-1/)
      t.mock.timers.enable({ apis: ['Date'], now: Date.now() - 2 * 86_400_000 })
      await rejects({}, /clock differs/)
    })

    const [first, second] = [randomBytes(10_000_000), randomBytes(10_000_000)]
    await t.test('a broken connection is resumed', async () => {
      await put('large/file', first)
      Object.assign(relay, { relayedBytes: 0, breakAfterBytes: 6_000_000 })
      assert.ok(first.equals((await fetchFiles(sourceAt('large'))).file!))
      assert.ok(relay.relayedBytes < 12_000_000, `${relay.relayedBytes} bytes`)
    })

    await t.test('a change during the break stops the fetch, and the next run has the new set', async () => {
      const small = randomBytes(9)
      for (const [change, expected] of [
        [() => put('large/file', second), { file: second }],
        [() => put('large/added', first.subarray(0, 9)), { file: second, added: first.subarray(0, 9) }],
        [() => put('large/added', small), { file: second, added: small }],
        [() => send('large/added', { method: 'DELETE' }), { file: second }],
      ] as const) {
        const fetch = await newFetch(t, relay.url)
        Object.assign(relay, { breakAfterBytes: 6_000_000, onBreak: change })
        await assert.rejects(fetch.run(sourceAt('large')), /changed during the fetch/)
        await fetch.run(sourceAt('large'))
        assert.ok(isDeepStrictEqual(await fetch.files(), expected))
      }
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

    await t.test('an object with Content-Encoding is fetched as it is stored', async () => {
      const stored = gzipSync('text')
      await put('encoded/file', stored, { 'content-encoding': 'gzip' })
      for (const key of ['encoded', 'encoded/file'])
        assert.deepEqual(await fetchFiles(sourceAt(key)), { file: stored })
    })

    await t.test('`publish` makes a file of an object, and checks its digest', async () => {
      const [bytes, { client, downloadDir }] = [gzipSync('text'), await startTestAgent(await makeTempDir(t))]
      await put('one/model (1).gguf', bytes, { 'content-encoding': 'gzip' })
      await put('one/model (1).gguf.txt', randomBytes(9))
      const { kind: _, repository: path, ...options } = sourceAt('one/model (1).gguf')
      const command = { command: 'publish', path, ...options, sha256: hash('sha256', bytes) } as const
      await assert.rejects(client.request({ ...command, sha256: '0'.repeat(64) }), /has the SHA-256 digest/)
      await assert.rejects(client.request({ ...command, path: 's3://bucket/one' }), /only to one file/)
      await client.request(command)
      assert.deepEqual(await readTree(downloadDir), { 'model (1).gguf': bytes })
    })
  })
