// Tests restoring a backup into running clusters of real processes, including a down replica, a slow replica,
// and a leader that is killed before the restore is activated.

import assert from 'node:assert/strict'
import { copyFileSync, globSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as wait } from 'node:timers/promises'
import { until } from '@skep/testing/harness/wait.ts'
import { runAtOnce } from '@skep/wire/steps.ts'
import { clusterClient } from '../admin/client/client.ts'
import { Replicas } from '../harness/cluster/replicas.ts'
import { waitForTrackerReady } from '../harness/tracker.ts'
import { openBackup } from '../replica-thread/backup-file.ts'
import { restoredTable } from '../swarm/backup/fixtures/backup.ts'
import { BatchWriter, batchEntry } from '../swarm/entries/entry.ts'
import { bootstrappedTable } from '../swarm/fixtures/bootstrap.ts'
import { restoreDifference } from '../swarm/snapshot/difference.ts'
import { restoreChunksOf } from '../swarm/snapshot/restore-chunks.ts'
import { KIND_PUT_PEER, SEEDER_FLAG } from '../swarm/table/change.ts'
import { tableLimitsForMemory } from '../swarm/table/layout.ts'
import type { Store } from '../swarm/table/store.ts'
import {
  announcePath,
  createTempDir,
  ctl,
  httpGet,
  INFO_HASH_HEX,
  LOCAL_FLAGS_WITH_JSON_LOGS,
  spawnSkep,
  startServingTracker,
} from './fixtures/process.ts'

const WAIT_MS = 60_000
const OTHER_INFO_HASH_HEX = 'f'.repeat(40)

test('restoring into a running cluster previews the peers that would be lost and requires the cluster ID', async (t) => {
  const dir = createTempDir(t)
  const [file, data] = [join(dir, 'table.skep'), join(dir, 'data')]
  const { control, get } = await startServingTracker(t, data)
  const here = [`--data-dir=${data}`, `--control-port=${control}`]
  for (const port of [7001, 7002, 7003]) await get(announcePath(port))
  assert.equal((await ctl('snapshot', 'save', file, ...here)).code, 0)
  await get(announcePath(7001, '').replace('event=started', 'event=stopped'))
  await get(announcePath(7004))
  await get(announcePath(7005, '', OTHER_INFO_HASH_HEX))
  const restore = (...more: string[]) => ctl('snapshot', 'restore', file, ...here, ...more)

  const dry = await restore('--dry-run')
  assert.deepEqual([dry.code, /removes 2 peers .*, keeps 2 and adds 1/.test(dry.text)], [0, true], dry.text)
  assert.match(
    dry.text,
    new RegExp(
      `${INFO_HASH_HEX} +loses 1 peer: 127.0.0.1:7004\n +${OTHER_INFO_HASH_HEX} +loses 1 peer: 127.0.0.1:7005\n$`,
    ),
  )
  const unnamed = await restore()
  assert.deepEqual(
    [unnamed.code, /nothing was changed.*--yes-replace/.test(unnamed.text)],
    [1, true],
    unnamed.text,
  )
  // A restore into a directory that holds only a running cluster's network key must not create a second
  // cluster.
  const beside = join(dir, 'beside')
  mkdirSync(beside)
  copyFileSync(join(data, 'network.key'), join(beside, 'network.key'))
  const there = await ctl('snapshot', 'restore', file, `--data-dir=${beside}`, `--control-port=${control}`)
  assert.deepEqual([there.code, readdirSync(beside)], [1, ['network.key']], there.text)
  const wrong = await restore(`--yes-replace=${'0'.repeat(32)}`)
  assert.deepEqual([wrong.code, /not the ID.*skep ctl status/s.test(wrong.text)], [64, true], wrong.text)
  assert.match(
    (await get(`/scrape?info_hash=${OTHER_INFO_HASH_HEX.replace(/../g, '%$&')}`)).text,
    /8:completei1e/,
  )

  const { clusterId } = JSON.parse((await get('/stats')).text) as { clusterId: string }
  // The cluster rejects a changed record, and only the checksum shows a changed info_hash.
  const infoHashAt = readFileSync(file).indexOf(Buffer.from(INFO_HASH_HEX, 'hex'))
  for (const at of [infoHashAt - 1, infoHashAt]) {
    const damaged = readFileSync(file)
    damaged[at]! ^= 1
    writeFileSync(`${file}.damaged`, damaged)
    const no = await ctl('snapshot', 'restore', `${file}.damaged`, ...here, `--yes-replace=${clusterId}`)
    assert.deepEqual([no.code, /invalid backup file.*Nothing was changed/.test(no.text)], [1, true], no.text)
    assert.match((await restore('--dry-run')).text, /removes 2 peers/)
  }
  const done = await restore(`--yes-replace=${clusterId}`)
  assert.deepEqual([done.code, /now has 1 torrent and 3 peers/.test(done.text)], [0, true], done.text)
  assert.match((await get(announcePath(7006))).text, /8:completei4e/)
  assert.doesNotMatch(
    (await get(`/scrape?info_hash=${OTHER_INFO_HASH_HEX.replace(/../g, '%$&')}`)).text,
    /8:completei1e/,
  )

  // Restoring into a cluster without torrents needs no --yes-replace confirmation.
  const fresh = await startServingTracker(t, join(dir, 'fresh'))
  const into = await ctl(
    'snapshot',
    'restore',
    file,
    `--data-dir=${join(dir, 'fresh')}`,
    `--control-port=${fresh.control}`,
  )
  assert.equal(into.code, 0, into.text)
  assert.match((await fresh.get(announcePath(7006))).text, /8:completei4e/)
})

test('--restore-from initializes a new cluster, is ignored by an existing one, and rejects an invalid file', async (t) => {
  const dir = createTempDir(t)
  const [backups, data] = [join(dir, 'saves'), join(dir, 'data')]
  mkdirSync(backups)
  const before = await startServingTracker(t, join(dir, 'from'), `--backup-dir=${join(dir, 'nowhere')}`)
  for (const port of [7001, 7002, 7003]) await before.get(announcePath(port))
  const here = [`--data-dir=${join(dir, 'from')}`, `--control-port=${before.control}`]
  await until('the backup fails', WAIT_MS, async () =>
    /^warning +backup to .* failed: the directory does not exist$/m.test((await ctl('status', ...here)).text),
  )
  before.child.kill('SIGTERM')
  await before.ended
  const from = await startServingTracker(t, join(dir, 'from'), `--backup-dir=${backups}`)
  while (globSync('*/r0-*Z.skep', { cwd: backups }).length === 0) await wait(20)
  const file = globSync(join(backups, '*/*.skep'))[0]!
  await until('the backup is counted', WAIT_MS, async () =>
    /^skep_backup_bytes [1-9]/m.test((await from.get('/metrics')).text),
  )

  const to = await startServingTracker(t, data, `--restore-from=${file}`)
  assert.match((await to.get(announcePath(7004))).text, /8:completei4e/)
  to.child.kill('SIGTERM')
  await to.ended
  const again = await startServingTracker(t, data, `--restore-from=${file}`)
  await again.waitForLog(/ignoring --restore-from .*: this data directory already belongs to a cluster/)
  assert.match((await again.get(announcePath(7005))).text, /8:completei5e/)
  writeFileSync(file, 'no table')
  const refused = spawnSkep(t, [
    'tracker',
    ...LOCAL_FLAGS_WITH_JSON_LOGS,
    `--data-dir=${join(dir, 'none')}`,
    `--restore-from=${file}`,
  ])
  assert.equal((await refused.ended).code, 64, refused.text())
  assert.match(refused.text(), /--restore-from .*: invalid backup file/)
})

test('credentials survive a restore only if the backup includes them, and a restore without them warns', async (t) => {
  const dir = createTempDir(t)
  const [csv, plain, full] = [join(dir, 'users.csv'), join(dir, 'plain.skep'), join(dir, 'full.skep')]
  const from = await startServingTracker(t, join(dir, 'from'))
  const here = [`--data-dir=${join(dir, 'from')}`, `--control-port=${from.control}`]
  const imported = '0123456789abcdef'.repeat(2)
  writeFileSync(csv, `ada,${imported}\n`)
  assert.equal((await ctl('passkeys', 'import', csv, ...here)).code, 0)
  const issued = /\/t\/([\w-]+)/.exec((await ctl('passkeys', 'add', 'bob', ...here)).text)![1]!
  const token = /skep_[\w-]+/.exec((await ctl('token', 'add', 'ops', ...here)).text)![0]
  await ctl('settings', 'set', 'passkeys=required', '--yes', ...here)
  assert.match(
    (await ctl('snapshot', 'save', plain, '--without-credentials', ...here)).text,
    /without credentials/,
  )
  assert.match((await ctl('snapshot', 'save', full, ...here)).text, /with credentials/)
  const warning = /no credentials, so all passkeys.* become invalid/
  assert.match((await ctl('snapshot', 'restore', plain, `--data-dir=${join(dir, 'a')}`)).text, warning)
  assert.doesNotMatch((await ctl('snapshot', 'restore', full, `--data-dir=${join(dir, 'b')}`)).text, warning)
  assert.match((await ctl('snapshot', 'restore', full, '--dry-run', ...here)).text, /keeps its own passkeys/)

  const [without, kept] = await Promise.all([
    startServingTracker(t, join(dir, 'c'), `--restore-from=${plain}`),
    startServingTracker(t, join(dir, 'b')),
  ])
  await without.waitForLog(warning)
  for (const passkey of [imported, issued]) {
    assert.match((await without.get(`/${passkey}${announcePath(7001)}`)).text, /passkey is invalid/)
    assert.match((await kept.get(`/${passkey}${announcePath(7001)}`)).text, /8:complete/)
  }
  await clusterClient(`http://127.0.0.1:${kept.control}`, [token]).status({})
  await assert.rejects(clusterClient(`http://127.0.0.1:${without.control}`, [token]).status({}))
})

/** Returns a table with `peers` peers in 100 swarms. */
function storeWithPeers(peers: number): Store {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  const writer = new BatchWriter(1 << 20)
  const words = new Int32Array(24 * 1000)
  for (let batch = 0; batch * 1000 < peers; batch++) {
    for (let i = 0; i < 1000; i++) {
      const at = i * 24
      words[at] = KIND_PUT_PEER | SEEDER_FLAG | (i << 16)
      words[at + 1] = 0x01010101 + batch
      words.fill(i % 100, at + 5, at + 10)
    }
    writer.beginBatch(1, 1, batch + 1)
    writer.addChanges(0, { words, at: (n) => n * 24 }, 0, 1000)
    apply.apply(batchEntry(0, [writer.bytes()]))
  }
  return store
}

/** Starts three replicas that can be killed and restarted. */
async function setUpThreeReplicas(t: TestContext, ...flags: string[]) {
  const extraFlags = ['--prefer-highest=off', '--allow-faults', ...flags]
  const cluster = await Replicas.startLocal(createTempDir(t), 3, { extraFlags })
  cluster.watchHealth()
  t.after(() => cluster.killAll())
  const replicas = cluster.all.map((replica, i) => ({
    i,
    client: clusterClient(`http://127.0.0.1:${replica.controlPort}`, [cluster.token]),
    get: (path: string) => httpGet(replica.httpPort, path),
    kill: () => cluster.kill(replica),
  }))
  const start = async (i: number) => {
    cluster.all[i]!.restart()
    await waitForTrackerReady(cluster.all[i]!)
    return replicas[i]!
  }
  return { start, replicas }
}

type Replica = Awaited<ReturnType<Awaited<ReturnType<typeof setUpThreeReplicas>>['start']>>

function waitForLeader(replicas: readonly Replica[]): Promise<Replica> {
  return until('a leader is elected', WAIT_MS, async () => {
    for (const replica of replicas) if ((await replica.client.status({})).raft?.role === 4) return replica
  })
}

/** Returns the difference between a replica's table and the expected one. */
async function diffReplicaTableAgainst({ client }: Replica, expected: Store) {
  const chunks = async function* () {
    for await (const { chunk } of client.saveSnapshot({})) yield chunk
  }
  const backup = await openBackup(chunks())
  const table = await restoredTable({ ...backup, chunks: await Array.fromAsync(backup.chunks) })
  return runAtOnce(restoreDifference(table, expected))
}

test('a restore interrupted by killing the leader changes nothing, and a retry reaches all three replicas', {
  timeout: 300_000,
}, async (t) => {
  const { start, replicas } = await setUpThreeReplicas(t)
  const table = storeWithPeers(20_000)
  const chunks = [...restoreChunksOf(table)].map((chunk) => new Uint8Array(chunk.buffer))
  assert.ok(chunks.length > 1)
  const first = await waitForLeader(replicas)
  for (const port of [7001, 7002]) await first.get(announcePath(port))
  const replaceClusterId = (await first.client.status({})).raft!.clusterId
  const [away, slow] = replicas.filter((replica) => replica !== first) as [Replica, Replica]
  await away.kill()
  await first.client.injectFault({ member: `r${slow.i}`, delayMs: 30, durationMs: 60_000 })

  const indexBefore = (await first.client.status({})).raft!.appliedIndex
  const cut = first.client.restoreSwarms(
    (async function* () {
      for (const chunk of chunks.slice(0, -1)) yield { replaceClusterId, chunk }
      // Wait until the chunks sent so far are applied, then kill the leader before the restore completes.
      while ((await first.client.status({})).raft!.appliedIndex < indexBefore + BigInt(chunks.length - 1))
        await wait(20)
      await first.kill()
      yield { replaceClusterId, chunk: chunks.at(-1)! }
    })(),
  )
  await assert.rejects(cut)
  const back = await start(away.i)
  const second = await waitForLeader([back, slow])
  assert.match((await second.get(announcePath(7003))).text, /8:completei3e/)
  assert.equal((await second.client.status({})).table!.torrents, 1n)

  const other = second === back ? slow : back
  const refused = other.client.restoreSwarms(
    (async function* () {
      yield { replaceClusterId, chunkCount: 0 }
    })(),
  )
  await assert.rejects(refused, /is not the leader: send the request to r\d/)
  await second.client.injectFault({ member: `r${other.i}`, delayMs: 30, durationMs: 60_000 })
  const response = await second.client.restoreSwarms(
    (async function* () {
      for (const chunk of chunks) yield { replaceClusterId, chunk }
      yield { replaceClusterId, chunkCount: chunks.length }
    })(),
  )
  assert.deepEqual([response.torrents, response.peers], [100n, 20_000n])
  const third = await start(first.i)
  const { appliedIndex } = (await second.client.status({})).raft!
  const expected = { removed: 0, added: 0, kept: 20_000, torrents: 0, examples: [] }
  for (const replica of [second, other, third]) {
    while ((await replica.client.status({})).raft!.appliedIndex < appliedIndex) await wait(20)
    assert.deepEqual(await diffReplicaTableAgainst(replica, table), expected)
  }
  // Replaying the log after a restart gives the same table.
  await other.kill()
  const again = await start(other.i)
  assert.deepEqual(await diffReplicaTableAgainst(again, table), expected)
})

test('with --restore-from, all initial members form one cluster that holds the swarms of the backup', {
  timeout: 300_000,
}, async (t) => {
  const dir = createTempDir(t)
  const from = await startServingTracker(t, join(dir, 'from'))
  for (const port of [7001, 7002]) await from.get(announcePath(port))
  const file = join(dir, 'table.skep')
  const here = [`--data-dir=${join(dir, 'from')}`, `--control-port=${from.control}`]
  assert.equal((await ctl('snapshot', 'save', file, ...here)).code, 0)
  const { replicas } = await setUpThreeReplicas(t, `--restore-from=${file}`)
  for (const replica of replicas) while ((await replica.client.status({})).table?.peers !== 2n) await wait(50)
  const ids = await Promise.all(replicas.map(async ({ client }) => (await client.status({})).raft!.clusterId))
  assert.equal(new Set(ids).size, 1)
  const voters = async () =>
    (await replicas[0]!.client.status({})).raft!.members.filter((m) => m.voter).length
  while ((await voters()) < 3) await wait(50)
  assert.match((await (await waitForLeader(replicas)).get(announcePath(7003))).text, /8:completei3e/)
})
