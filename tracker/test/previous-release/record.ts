// Records what this tree writes and serves, as testdata/VERSION.tar.zst:
//
//   npx node tracker/test/previous-release/record.ts
//
// Never record a release again to make a test pass.

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { constants, zstdCompressSync } from 'node:zlib'
import { THIS_TREE } from '@skep/testing/harness/release.ts'
import { Deployment, type ReplicaName } from './deployment.ts'
import { replayLog } from './replay.ts'
import { fillCluster, fillSingle, runCluster, runSingle } from './scenario.ts'
import { fillSite, listSite, observeRestore } from './site.ts'

export type RecordedBackup = Awaited<ReturnType<typeof recordBackup>>
export type RecordedDataDirs = Awaited<ReturnType<typeof recordDataDirs>>

/**
 * Saves the backup FOLDER/KIND.skep of a private site. Returns its secrets, what it listed, and what the
 * release itself serves after a restore. The standalone tracker's data directory stays as FOLDER/site.
 */
async function recordBackup(folder: string, kind: 'standalone' | 'sharded') {
  const backup = join(folder, `${kind}.skep`)
  using scratch = fs.mkdtempDisposableSync(join(tmpdir(), 'skep-record-'))
  const saveSite = async () => {
    await using d = await Deployment.open(join(scratch.path, 'source'))
    const name = kind === 'standalone' ? 'single' : 'r2'
    if (kind === 'standalone') await d.start(['single'])
    else {
      await d.start(['r0', 'r1', 'r2'])
      await d.waitForPreferredLeader()
      await d.start(['s1'])
      await d.ctl('r2', 'shards add 1 --wait')
    }
    const secrets = await fillSite(d, name)
    await d.ctl(name, `snapshot save ${backup} --with-credentials`)
    return { secrets, listed: await listSite(d, name) }
  }
  const { secrets, listed } = await saveSite()
  if (kind === 'standalone')
    fs.cpSync(join(scratch.path, 'source/single'), join(folder, 'site'), { recursive: true })
  await using d = await Deployment.open(join(scratch.path, 'restored'))
  const observed = await observeRestore(d, backup, secrets)
  return { secrets, listed, observed }
}

/**
 * Fills the data directories of a standalone tracker and of two shards, each with a snapshot and later log
 * entries. Returns their secrets, and the tables and responses that this tree produces from them.
 */
async function recordDataDirs(folder: string) {
  const fill = async () => {
    await using d = await Deployment.open(folder)
    return { single: await fillSingle(d), cluster: await fillCluster(d) }
  }
  const secrets = await fill()
  for (const path of fs.globSync(join(folder, '{*.log,*.csv,round0.skep}'))) fs.rmSync(path)
  // Opening a data directory changes it.
  using scratch = fs.mkdtempDisposableSync(join(tmpdir(), 'skep-record-'))
  for (const copy of ['replayed', 'opened']) fs.cpSync(folder, join(scratch.path, copy), { recursive: true })
  const digests: Partial<Record<ReplicaName, string[]>> = {}
  for (const name of ['single', 'r0', 's1'] as const)
    digests[name] = await replayLog(join(scratch.path, 'replayed', name))
  await using d = await Deployment.open(join(scratch.path, 'opened'))
  const observed = {
    single: await runSingle(d, secrets.single),
    cluster: await runCluster(d, secrets.cluster),
  }
  return { secrets, observed, digests }
}

if (import.meta.main) {
  const output = join(import.meta.dirname, `testdata/${THIS_TREE.version}.tar.zst`)
  if (fs.existsSync(output)) throw new Error(`cannot record release ${THIS_TREE.version}: ${output} exists`)
  using folder = fs.mkdtempDisposableSync(join(tmpdir(), 'skep-record-'))
  const recording = {
    dataDirs: await recordDataDirs(folder.path),
    standalone: await recordBackup(folder.path, 'standalone'),
    sharded: await recordBackup(folder.path, 'sharded'),
  }
  fs.writeFileSync(join(folder.path, 'expected.json'), JSON.stringify(recording, null, 1))
  // The files `owner` and `LOG` name the machine and its paths.
  const flags = ['--owner=0', '--group=0', '--numeric-owner', '--exclude=owner', '--exclude=LOG*']
  const tar = execFileSync('tar', ['-c', ...flags, '-C', folder.path, '.'], { maxBuffer: 1 << 30 })
  fs.writeFileSync(output, zstdCompressSync(tar, { params: { [constants.ZSTD_c_compressionLevel]: 19 } }))
}
