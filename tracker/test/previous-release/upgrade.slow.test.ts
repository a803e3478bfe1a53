// Tests this tree against what releases 0.6.0 and 0.7.0 wrote (docs/development/testing.md).
//
// testdata/0.6.0.tar.zst is the output of record.ts, run in a checkout of 0.6.0. It has the data
// directories of a standalone tracker and of two shards, each with a snapshot and later log entries. It also
// has backups, and the responses and tables that 0.6.0 produced from those directories. The standalone
// tracker was restored from a backup with an unsalted passkey. Never record the file again to make a test
// pass. testdata/0.7.0.tar.zst is the same for 0.7.0, without that backup.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { LOCAL_FLAGS } from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { encodeBackup, writeBackup } from '../../replica-thread/backup-file.ts'
import { bootstrappedStore } from '../../swarm/accounting/fixtures/site.ts'
import { backupOf } from '../../swarm/backup/fixtures/backup.ts'
import { createTempDir, ctl, spawnSkep } from '../fixtures/process.ts'
import { Deployment, WAIT_MS } from './deployment.ts'
import { unpackFixture } from './fixture.ts'
import { replayLog } from './replay.ts'
import { announce, observe, runCluster, runSingle } from './scenario.ts'

const UNSALTED_PASSKEY = 'AAEAAJrdwzRXiThcqk1UtE4VbgI'

test("a tracker's data directory opens and serves the same as under 0.6.0", async (t) => {
  const { folder, secrets, observed } = unpackFixture(t)
  await using d = await Deployment.open(folder)
  assert.deepEqual(await runSingle(d, secrets.single), observed.single)
  const [infoHash] = observed.single.allow as string[]
  assert.match(
    await announce(d, 'single', infoHash!, { port: 7004, passkey: UNSALTED_PASSKEY }),
    /completei2/,
  )
})

for (const release of ['0.6.0', '0.7.0']) {
  test(`each log entry and the passing of time give the same table as under ${release}`, async (t) => {
    const { folder, digests } = unpackFixture(t, release)
    for (const [name, expected] of Object.entries(digests)) {
      const found = await replayLog(join(folder, name))
      for (const [i, line] of expected.entries())
        assert.equal(
          found[i],
          line,
          `the table of ${name} differs at ${line}: a changed rule needs a new cluster version`,
        )
    }
  })

  test(`a cluster's data directories open and serve the same as under ${release}`, async (t) => {
    const { folder, secrets, observed } = unpackFixture(t, release)
    await using d = await Deployment.open(folder)
    assert.deepEqual(await runCluster(d, secrets.cluster), observed.cluster)
  })
}

test("the web UI's changes work at every replica before the cluster version is raised", async (t) => {
  await using d = await Deployment.open(unpackFixture(t, '0.7.0').folder)
  await d.start(['r0', 'r1', 'r2', 's1'])
  await d.waitForPreferredLeader()
  const token = await d.ctl('r2', 'token add web-ui --role operator')
  const headers = {
    authorization: `Bearer ${token}`,
    'content-type': 'application/json',
    'x-forwarded-for': '192.0.2.1',
    'x-forwarded-proto': 'https',
  }
  for (const name of ['r0', 'r2', 's1'] as const) {
    const call = async (method: string) => {
      const url = d.url(name, `/skep.cluster.v1.Cluster/${method}`)
      const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify({ name }) })
      const body = (await response.json()) as { text?: string; message?: string }
      assert.ok(response.ok, `${method} at ${name}: ${body.message}`)
      return body
    }
    await until(
      `${name} has the token`,
      WAIT_MS,
      () => d.control(name, 'Status', {}, token).catch(() => false),
      1000,
    )
    assert.equal((await call('AddPasskey')).text, (await call('GetPasskey')).text)
  }
})

test('every command rejects a backup of 0.6.0, says what to do and creates nothing', async (t) => {
  const { folder } = unpackFixture(t)
  const [file, dataDir] = [join(folder, 'all.skep'), createTempDir(t)]
  const advice = /format of Skep 0\.6\.0\. Nothing was changed; restore it with 0\.6\.0, then upgrade/
  for (const args of [
    ['check', file],
    ['merge', join(dataDir, 'merged.skep'), join(folder, 'r2.skep'), join(folder, 's1.skep')],
    ['restore', file, `--data-dir=${dataDir}`],
    ['restore', file, '--dry-run', '--control-port=1', `--data-dir=${dataDir}`],
  ])
    assert.match((await ctl('snapshot', ...args)).err, advice)
  assert.deepEqual(fs.readdirSync(dataDir), [])
  const skep = spawnSkep(t, ['tracker', ...LOCAL_FLAGS, `--data-dir=${dataDir}`, `--restore-from=${file}`])
  assert.equal((await skep.ended).code, 64)
  assert.match(skep.text(), advice)
})

test('a tracker that was bootstrapped from a backup of 0.6.0 starts although --restore-from is still set', async (t) => {
  const { folder } = unpackFixture(t)
  await using d = await Deployment.open(folder)
  await d.start(['single'], `--restore-from=${folder}/all.skep`)
})

test('the upgraded shards restore with their passkeys, also from backups of single shards after a merge', async (t) => {
  const { folder, secrets, observed } = unpackFixture(t)
  {
    await using d = await Deployment.open(folder)
    await d.start(['r0', 'r1', 'r2', 's1'])
    await d.waitForPreferredLeader()
    await d.ctl('r2', `snapshot save ${folder}/all.skep --with-credentials`)
    for (const name of ['r2', 's1'] as const)
      await d.ctl(name, `snapshot save ${folder}/${name}.skep --with-credentials --shard-only`)
  }
  const merge = await ctl(
    'snapshot',
    'merge',
    ...['merged', 'r2', 's1'].map((name) => `${folder}/${name}.skep`),
  )
  assert.equal(merge.code, 0, merge.text)
  for (const name of ['all', 'merged']) {
    await using d = await Deployment.open(createTempDir(t))
    await d.start(['single'], `--restore-from=${folder}/${name}.skep`)
    assert.deepEqual(await observe(d, 'single', secrets.cluster, 1500), observed.cluster.opened)
  }
})

test('rejects a backup of format 1, and says what to do', async (t) => {
  const file = join(unpackFixture(t).folder, 'all.skep')
  // The format version follows the 8 bytes of the signature.
  fs.writeFileSync(file, fs.readFileSync(file).with(8, 1))
  assert.match(
    (await ctl('snapshot', 'check', file)).err,
    /format version 1.*Nothing was changed.*upgrades\.md/,
  )
})

test('every command rejects a data directory of log format 1 and leaves it unchanged', async (t) => {
  const backup = join(createTempDir(t), 'empty.skep')
  const { header, chunks } = backupOf(bootstrappedStore())
  await writeBackup(backup, encodeBackup(header, chunks))
  for (const [folder, ...args] of [
    ['', 'tracker', ...LOCAL_FLAGS],
    ['', 'start', '--agent=off', ...LOCAL_FLAGS],
    ['r1', 'start', '--agent=off', '--replicas=3', '--host=127.0.0.1'],
    ['', 'ctl', 'recover', '--force'],
    ['', 'ctl', 'snapshot', 'restore', backup, '--control-port=1'],
    ['r1', 'ctl', 'snapshot', 'restore', backup, '--control-port=1'],
  ]) {
    const dataDir = createTempDir(t)
    fs.mkdirSync(join(dataDir, folder!, 'replica/store'), { recursive: true })
    fs.writeFileSync(join(dataDir, folder!, 'replica/FORMAT'), 'skep log 1 classic-level\n')
    fs.writeFileSync(join(dataDir, folder!, 'replica/owner'), 'process 1\n')
    const changeTimes = () =>
      ['.', ...fs.readdirSync(dataDir, { recursive: true, encoding: 'utf8' })].map(
        (path) => `${path} ${fs.statSync(join(dataDir, path)).ctimeMs}`,
      )
    const before = changeTimes()
    const skep = spawnSkep(t, [...args, `--data-dir=${dataDir}`])
    await skep.waitForOutput(/skep log 1 .*Nothing was changed.*upgrades\.md/)
    const { code } = await skep.ended
    assert.notEqual(code, 0)
    // With this code, the operator keeps the replica's volume.
    if (args[0] === 'tracker') assert.equal(code, 64)
    assert.deepEqual(changeTimes(), before, args.join(' '))
  }
})
