// Tests the checks before a restore, with one shard and with three, and the procedures for a lost shard.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { globalAgent } from 'node:http'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { type TestContext, test } from 'node:test'
import { ShardedCluster } from '@skep/testing/harness/cluster/sharded.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { backupChunksOf, clusterClient } from '../admin/client/client.ts'
import { ctlCommand } from '../commands/ctl/main.ts'
import { encodeBackupWithChecksum } from '../replica/snapshot/backup-file.ts'
import { bootstrappedTable } from '../swarm/bootstrap.case.ts'
import { BatchWriter, batchEntry } from '../swarm/entries/entry.ts'
import { takeSnapshot } from '../swarm/snapshot/snapshot.ts'
import { KIND_PUT_PEER } from '../swarm/table/change.ts'
import { tableLimitsForMemory } from '../swarm/table/layout.ts'
import { createTempDir, ctl as runCtl, startServingTracker } from './process.case.ts'

/** Writes a backup of a table of 256 MiB with this number of torrents, each with one peer. */
async function writeBackupOf(file: string, torrents: number): Promise<string> {
  const limits = tableLimitsForMemory(256 << 20, false)
  const { store, apply } = bootstrappedTable(limits)
  const writer = new BatchWriter(1 << 20)
  const words = new Int32Array(24 * 100)
  for (let batch = 0; batch * 100 < torrents; batch++) {
    for (let i = 0; i < 100; i++) {
      words.set([KIND_PUT_PEER | (1 << 16), 0x01010101], i * 24)
      const infoHash = createHash('sha1').update(`${batch} ${i}`).digest()
      words.set(new Int32Array(Uint8Array.from(infoHash).buffer), i * 24 + 5)
    }
    writer.beginBatch(1, 1, batch + 1)
    writer.addChanges(0, { words, at: (n) => n * 24 }, 0, 100)
    apply.apply(batchEntry(0, [writer.bytes()]))
  }
  const bootstrapRecord = { limits, settings: store.settings }
  const header = {
    clusterId: 'a'.repeat(32),
    index: 9,
    term: 1,
    bytes: 0,
    bootstrapRecord,
    hasCredentials: false,
  }
  const chunks = async function* () {
    yield* takeSnapshot(store).chunks()
  }
  await pipeline(encodeBackupWithChecksum(header, chunks()), createWriteStream(file))
  return file
}

/** Starts shards of one replica with 16 MiB each, which hold 56,623 torrents. */
async function startShards(t: TestContext, count: number, ...flags: string[]) {
  const extraFlags = ['--memory=16MiB', '--peer-details=off', ...flags]
  let cluster: ShardedCluster | undefined
  t.after(() => cluster?.stop())
  cluster = new ShardedCluster(createTempDir(t), { extraFlags, detached: true })
  for (let id = 0; id < count; id++) await cluster.startShard(id, 1)
  const { replicas, token } = cluster
  const ctl = async (line: string, shard = 0): Promise<string> => {
    let text = ''
    const write = (more: string) => void (text += more)
    const code = await ctlCommand([...line.split(' '), `--control-port=${replicas[shard]!.controlPort}`], {
      environment: { SKEP_TOKEN: token },
      writeStdout: write,
      writeStderr: write,
    }).catch((error: Error) => write(error.message))
    globalAgent.destroy()
    return `${code} ${text}`
  }
  for (let id = 1; id < count; id++)
    await until('a shard is added', 60_000, async () => /^0 /.test(await ctl(`shards add ${id} --wait`)))
  const clients = replicas.map(({ controlPort }) => clusterClient(`http://127.0.0.1:${controlPort}`, [token]))
  const { clusterId } = (await clients[0]!.status({})).raft!
  const restore = (file: string) => ctl(`snapshot restore ${file} --yes-replace ${clusterId}`)
  return { cluster, ctl, clients, restore }
}

for (const shards of [1, 3])
  test(`a restore into ${shards} shards rejects a backup that does not fit, and accepts an empty one`, async (t) => {
    const dir = createTempDir(t)
    const { ctl, restore, clients } = await startShards(t, shards)
    assert.match(await restore(await writeBackupOf(join(dir, 'small'), 100)), /^0 .*has 100 torrents/s)
    const large = await writeBackupOf(join(dir, 'large'), shards * 60_000)
    assert.match(await restore(large), /^1 .*nothing was changed: .* has no room for [\d,]+ torrents/s)
    assert.match(await ctl(`snapshot restore ${dir}/small --dry-run`), /removes 0 peers .* keeps 100 /)
    if (shards > 1) {
      const parts = clients.map((_, id) => join(dir, `shard${id}`))
      for (const [id, client] of clients.entries())
        await pipeline(backupChunksOf(client.saveSnapshot({})), createWriteStream(parts[id]!))
      assert.match(await restore(parts[0]!), /^1 .*shard 1 and shard 2.*nothing was changed/s)
      assert.match(await ctl(`snapshot merge ${dir}/x ${dir}/small ${parts[1]}`), /another deployment/)
      assert.match(await ctl(`snapshot merge ${dir}/two ${parts[0]} ${parts[1]}`), /lacks .* of shard 2;/)
      assert.match(await restore(`${dir}/two`), /^1 .*nothing was changed/s)
      await ctl(`snapshot merge ${dir}/all ${parts.join(' ')}`)
      assert.match(await restore(`${dir}/all`), /^0 .*has 100 torrents/s)
      // This backup fits only because each shard keeps a part of it.
      assert.match(await restore(await writeBackupOf(join(dir, 'mid'), 60_000)), /^0 .*has 60,?000 torrents/s)
    }
    assert.match(await restore(await writeBackupOf(join(dir, 'empty'), 0)), /^0 .*has 0 torrents/s)
  })

test('a new cluster gets a lower --memory than its backup, if the data fits', async (t) => {
  const dir = createTempDir(t)
  const [small, large] = [
    await writeBackupOf(join(dir, 'small'), 100),
    await writeBackupOf(join(dir, 'large'), 60_000),
  ]
  const restore = (file: string) =>
    runCtl('snapshot', 'restore', file, `--data-dir=${dir}/a`, '--memory=16MiB')
  assert.match(
    (await restore(large)).text,
    /--memory 16MiB is too small for the backup, which has 60000 torrents/,
  )
  assert.equal((await restore(small)).code, 0)
  for (const [name, ...flags] of [['a'], ['b', `--restore-from=${small}`]]) {
    const { control } = await startServingTracker(t, join(dir, name!), '--memory=16MiB', ...flags)
    const status = await runCtl('status', '--json', `--data-dir=${dir}/${name}`, `--control-port=${control}`)
    const { table } = JSON.parse(status.text)
    assert.deepEqual([table.torrents, table.peers, table.torrentsCapacity], ['100', '100', '56623'])
  }
})

test('the documented procedures recover the torrents of a lost shard, and then of a lost shard 0', async (t) => {
  const dir = createTempDir(t)
  const { cluster, ctl, restore } = await startShards(t, 3)
  const succeeds = async (line: string, shard = 0) => assert.match(await ctl(line, shard), /^0 /)
  await restore(await writeBackupOf(join(dir, 'first'), 100))
  await succeeds(`snapshot save ${dir}/shard2 --shard-only`, 2)
  await cluster.stopShard(2)
  await succeeds('shards remove 2 --force --wait')
  await succeeds(`snapshot save ${dir}/now`)
  await succeeds(`snapshot merge ${dir}/all ${dir}/now ${dir}/shard2`)
  assert.match(await restore(`${dir}/all`), /^0 .*has 100 torrents/s)

  await succeeds(`snapshot save ${dir}/shard0 --shard-only`)
  await cluster.stopShard(0)
  await succeeds(`snapshot save ${dir}/shard1 --shard-only`, 1)
  assert.doesNotMatch(await ctl(`snapshot merge ${dir}/new ${dir}/shard0 ${dir}/shard1`), /lacks/)
  const { control } = await startServingTracker(t, join(dir, 'data'), `--restore-from=${dir}/new`)
  const status = await runCtl('status', '--json', `--data-dir=${dir}/data`, `--control-port=${control}`)
  assert.equal(JSON.parse(status.text).table.torrents, '100')
})
