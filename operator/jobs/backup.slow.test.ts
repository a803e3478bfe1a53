// Runs the commands of the backup and restore Jobs with real trackers, on a volume and with real S3 servers.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { type Flags, runProgram, toFlags } from '@skep/testing/harness/processes.ts'
import {
  ACCESS_KEY,
  REGION,
  S3_SERVER_NAMES,
  s3,
  startRelay,
  startS3Server,
} from '@skep/testing/harness/s3.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { openBucket } from './bucket.ts'

const root = mkdtempSync(join(tmpdir(), 'skep-backup-'))
const lost = await Replicas.startLocal(newFolder(), 1)
const successor = await Replicas.startLocal(newFolder(), 1)
after(async () => {
  await Promise.all([lost.killAll(), successor.killAll()])
  rmSync(root, { recursive: true })
})

function newFolder(files: Readonly<Record<string, string | Buffer>> = {}): string {
  const folder = mkdtempSync(join(root, 'folder-'))
  for (const [name, content] of Object.entries(files)) writeFileSync(join(folder, name), content)
  return folder
}

/** Returns the termination message and the log. Rejects with the log if the Job fails. */
async function runJob(
  command: string,
  flags: Flags,
): Promise<{ file: string; retentionError?: string; log: string }> {
  const { code, out, err } = await runProgram(
    skepCommand(['operator', command, ...toFlags({ folder: newFolder(), ...flags })]),
  )
  assert.doesNotMatch(out + err, /1a1a1a|2b2b2b|X-Amz/)
  if (code !== 0) throw new Error(out + err)
  return { ...JSON.parse(out.trim().split('\n').at(-1)!), log: out }
}

function backUp({ all: [replica], keyFile }: Replicas, flags: Flags) {
  const source = {
    replica: replica!.address,
    'control-port': replica!.controlPort,
    'network-key-file': keyFile,
  }
  return runJob('backup-run', { cluster: 'demo', keep: 1, ...source, ...flags })
}

function restore(flags: Flags) {
  return runJob('restore-run', {
    'data-dir': newFolder(),
    name: 'r0',
    'replica-address': 'r0:5560',
    ...flags,
  })
}

test('retention on a volume spares foreign files and an earlier cluster of the same name', async () => {
  const names = [2001, 2002, 2003].map((year) => `demo-${year}0101T000000Z.skep`)
  const folder = newFolder({ [names[0]!]: 'foreign' })
  for (const [i, cluster] of [lost, successor].entries())
    renameSync(join(folder, (await backUp(cluster, { folder })).file), join(folder, names[i + 1]!))
  const { file } = await backUp(successor, { folder })
  assert.deepEqual(readdirSync(folder), [names[0], names[1], file])
  assert.equal((await restore({ folder })).file, file)
})

for (const server of S3_SERVER_NAMES)
  test(server, async (t) => {
    const { port, put } = await startS3Server(t, server)
    const relay = await startRelay(t, port)
    const entries = {
      AWS_ACCESS_KEY_ID: ACCESS_KEY.accessKeyId,
      AWS_SECRET_ACCESS_KEY: `${ACCESS_KEY.secretAccessKey}\n`,
      AWS_REGION: REGION,
    }
    const secret = newFolder(entries)
    const flagsFor = (folder: string) => ({
      's3-url': `s3://bucket/${folder}`,
      's3-endpoint': relay.url,
      's3-secret': secret,
    })
    const bucket = await openBucket('s3://bucket', secret, relay.url)
    const namesIn = async (folder: string) =>
      (await bucket.list(`${folder}/`, /[^/]$/)).map((name) => name.slice(folder.length + 1)).sort()
    t.beforeEach(() => {
      relay.breaksRequest = () => false
    })

    await t.test("retention deletes only this TrackerBackup's backups of this cluster", async () => {
      const folder = 'a b+(é)'
      const flags = flagsFor(folder)
      const old = (await backUp(lost, flags)).file
      assert.match((await restore(flags)).log, /the backup has no credentials/)
      const weekly = (await backUp(successor, { ...flags, name: 'backup-weekly' })).file
      const own = (year: number) => `${dirname(weekly)}/backup-${year}0101T000000Z.skep`
      const foreign = [`${own(2000)}.copy`, `${dirname(weekly)}/notes`]
      for (const name of [...foreign, own(2001), own(2998), own(2999)])
        await put(`${folder}/${name}`, randomBytes(99))
      const { file } = await backUp(successor, { ...flags, keep: 2 })
      assert.deepEqual(await namesIn(folder), [old, weekly, ...foreign, own(2999), file].sort())

      await assert.rejects(restore(flags), new RegExp(`backups of 3 clusters or TrackerBackups.*${old}`))
      await assert.rejects(restore({ ...flags, file: own(2999) }), /invalid backup file/)
      await restore({ ...flags, file: old })
    })

    await t.test('a backup counts although its retention fails', async () => {
      relay.breaksRequest = (chunk) => chunk.includes('list-type=2')
      assert.match((await backUp(lost, flagsFor('unlisted'))).retentionError!, /cannot GET/)
    })

    const bytes = randomBytes(20 << 20)
    const path = join(newFolder({ large: bytes }), 'large')
    await t.test('a broken connection repeats one part of a transfer', async () => {
      let [sentBytes, breaks] = [0, 0]
      relay.breaksRequest = ({ length }) => (sentBytes += length) > 10 << 20 && breaks++ === 0
      await bucket.upload(path, 'large')
      Object.assign(relay, { relayedBytes: 0, breakAfterBytes: 10 << 20 })
      await bucket.download('large', `${path}.copy`)
      assert.ok(bytes.equals(readFileSync(`${path}.copy`)))
      for (const total of [sentBytes, relay.relayedBytes])
        assert.ok(total > 21 << 20 && total < 29 << 20, `${total} bytes`)
    })

    await t.test('an interrupted upload leaves neither a backup nor parts', async () => {
      relay.breaksRequest = (chunk) => chunk.includes('partNumber=2')
      await assert.rejects(bucket.upload(path, 'cut/demo-20010101T000000Z.skep'), /cannot PUT/)
      await assert.rejects(restore(flagsFor('cut')), /no backup found/)
      assert.doesNotMatch(await (await s3.fetch(`${relay.url}/bucket?uploads`)).text(), /<Upload>/)
    })

    await t.test('an error says what to correct', async () => {
      for (const [change, expected] of [
        [{ 's3-secret': newFolder() }, /Secret .* must exist/],
        [{ 's3-secret': newFolder({ ...entries, AWS_SECRET_ACCESS_KEY: 'x' }) }, /403 .* access key/],
        [{ file: 'missing' }, /missing: HTTP status 404/],
      ] as const)
        await assert.rejects(restore({ ...flagsFor(''), ...change }), expected)
    })
  })
