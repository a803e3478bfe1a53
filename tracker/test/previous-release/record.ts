// Records the fixture of upgrade.slow.test.ts with the release that this file is in:
//
//   node tracker/test/previous-release/record.ts OUTPUT.tar.zst [BACKUP]
//
// The standalone tracker starts from BACKUP, so that it also holds data that the release only inherited.

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { constants, zstdCompressSync } from 'node:zlib'
import { Deployment, type ReplicaName } from './deployment.ts'
import { replayLog } from './replay.ts'
import { announceOverWebSocket, populate, runCluster, runSingle, type Secrets } from './scenario.ts'

const [output, backup] = process.argv.slice(2)
const base = fs.mkdtempSync(join(tmpdir(), 'skep-record-'))
const folder = join(base, 'fixture')

/** Returns a new copy of the fixture, because opening a data directory changes it. */
function copyOfFixture(): string {
  const copy = fs.mkdtempSync(join(base, 'copy-'))
  fs.cpSync(folder, copy, { recursive: true })
  return copy
}

/** Round 0 ends up in the snapshots, and round 1 in the log entries after them. */
async function fillDataDirs(): Promise<{ single: Secrets[]; cluster: Secrets[] }> {
  await using d = await Deployment.open(folder)
  await d.start(['single'], ...(backup === undefined ? [] : [`--restore-from=${backup}`]))
  const single = [await populate(d, 'single', 0)]
  await d.ctl('single', `snapshot save ${folder}/round0.skep`)
  await d.ctl('single', 'snapshot take')
  const { raft } = JSON.parse(await d.ctl('single', 'status --json'))
  await d.ctl('single', `snapshot restore ${folder}/round0.skep --yes-replace ${raft.clusterId}`)
  await announceOverWebSocket(d, 'single')
  single.push(await populate(d, 'single', 1))
  await d.ctl('single', 'passkeys rotate')
  await d.start(['r0', 'r1', 'r2'])
  await d.waitForPreferredLeader()
  await d.start(['s1'])
  const cluster = [await populate(d, 'r0', 0)]
  for (const name of ['r0', 'r1', 'r2', 's1'] as const) await d.ctl(name, 'snapshot take')
  await d.ctl('r2', 'shards add 1 --wait')
  cluster.push(await populate(d, 'r0', 1))
  return { single, cluster }
}

/** Saves the backups from a copy, because each save takes a new snapshot. */
async function saveBackups(): Promise<void> {
  await using d = await Deployment.open(copyOfFixture())
  await d.start(['r0', 'r1', 'r2', 's1'])
  await d.waitForPreferredLeader()
  await d.ctl('r2', `snapshot save ${folder}/all.skep --with-credentials`)
  for (const name of ['r2', 's1'] as const)
    await d.ctl(name, `snapshot save ${folder}/${name}.skep --with-credentials --shard-only`)
}

const secrets = await fillDataDirs()
await saveBackups()
for (const path of fs.globSync(join(folder, '{*.log,*.csv,round0.skep,**/LOG*,**/owner}')))
  fs.rmSync(path, { recursive: true })

const digests: Partial<Record<ReplicaName, string[]>> = {}
for (const name of ['single', 'r0', 's1'] as const)
  digests[name] = await replayLog(join(copyOfFixture(), name))
{
  await using d = await Deployment.open(copyOfFixture())
  const observed = {
    single: await runSingle(d, secrets.single),
    cluster: await runCluster(d, secrets.cluster),
  }
  fs.writeFileSync(join(folder, 'expected.json'), JSON.stringify({ secrets, observed, digests }, null, 1))
}

const tar = execFileSync('tar', ['-c', '--owner=0', '--group=0', '--numeric-owner', '-C', folder, '.'], {
  maxBuffer: 1 << 30,
})
fs.writeFileSync(output!, zstdCompressSync(tar, { params: { [constants.ZSTD_c_compressionLevel]: 19 } }))
fs.rmSync(base, { recursive: true })
