// Tests the state that release 0.5.0 left: its backups restore, and its data directories are rejected.
//
// That release wrote the files in testdata/, with credentials, from a tracker with `--passkeys required` and
// the info_hash ff...ff on its deny list. Each of the torrents 01...01 to 08...08 has an IPv4 seeder that
// uploaded 1,000 bytes with the issued passkey, and an IPv6 seeder with the imported one. The first torrent
// has 100 more seeders, so that its peers are in a hash table. A second shard then took three torrents.

import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { LOCAL_FLAGS } from '@skep/testing/harness/tracker.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import {
  announcePath,
  createTempDir,
  ctl,
  spawnSkep,
  startServingTracker,
  unpackBackup,
} from './process.case.ts'

const ISSUED_PASSKEY = 'AAEAAJrdwzRXiThcqk1UtE4VbgI'
const REVOKED_PASSKEY = 'AAEAAdPs-PsxBwtFeuAMvHXXHXw'
const IMPORTED_PASSKEY = '0123456789abcdef0123456789abcdef'

type Tracker = Awaited<ReturnType<typeof startServingTracker>>

/** Announces as the IPv4 seeder, with 500 more bytes uploaded. `torrent` is one byte of the info_hash. */
async function announce(tracker: Tracker, passkey: string, torrent: string): Promise<string> {
  const path = announcePath(7001, '&downloaded=0&uploaded=1500', torrent.repeat(20))
  return (await tracker.get(`/t/${passkey}${path.replace('&event=started', '')}`)).text
}

async function assertSwarmsRestored(tracker: Tracker): Promise<void> {
  assert.match(await announce(tracker, ISSUED_PASSKEY, '01'), /8:completei102e/)
  const { raft, table } = JSON.parse((await tracker.ctl('status', '--json')).out)
  assert.deepEqual([table.torrents, table.peers].map(Number), [8, 116])
  assert.equal(raft.clusterVersion, MAX_CLUSTER_VERSION)
}

async function assertEverythingRestored(tracker: Tracker): Promise<void> {
  await assertSwarmsRestored(tracker)
  assert.match(await announce(tracker, IMPORTED_PASSKEY, '09'), /8:completei1e/)
  assert.match(await announce(tracker, REVOKED_PASSKEY, '01'), /failure reason.*passkey/)
  assert.match(await announce(tracker, ISSUED_PASSKEY, 'ff'), /unregistered torrent/)
  const issued = JSON.parse((await tracker.ctl('passkeys', 'show', 'issued', '--json')).out)
  assert.deepEqual([issued.passkey, issued.peers, issued.uploadedBytes], [ISSUED_PASSKEY, 8, 8500])
}

for (const kind of ['saved', 'scheduled', 'sharded']) {
  test(`a ${kind} backup of 0.5.0 restores into a new cluster, with its passkeys`, async (t) => {
    const restore = `--restore-from=${unpackBackup(t, kind)}`
    await assertEverythingRestored(await startServingTracker(t, createTempDir(t), restore))
  })

  test(`a ${kind} backup of 0.5.0 restores into a running cluster`, async (t) => {
    const tracker = await startServingTracker(t, createTempDir(t))
    const { code, text } = await tracker.ctl('snapshot', 'restore', unpackBackup(t, kind))
    assert.equal(code, 0, text)
    await assertSwarmsRestored(tracker)
  })
}

test('the scheduled backups of two 0.5.0 shards merge and restore into an empty data directory', async (t) => {
  const [dataDir, merged] = [createTempDir(t), join(createTempDir(t), 'merged.skep')]
  await ctl('snapshot', 'merge', merged, unpackBackup(t, 'shard0'), unpackBackup(t, 'shard1'))
  const { code, text } = await ctl('snapshot', 'restore', merged, `--data-dir=${dataDir}`)
  assert.equal(code, 0, text)
  await assertEverythingRestored(await startServingTracker(t, dataDir))
})

test('a backup from before 0.5.0 is rejected with the way forward', async (t) => {
  const file = unpackBackup(t, 'saved')
  writeFileSync(file, readFileSync(file, 'latin1').replace('hasCredentials', 'x'.repeat(14)), 'latin1')
  assert.match((await ctl('snapshot', 'check', file)).err, /before 0\.5\.0.*restore it with Skep 0\.5\.0/)
})

test('every command rejects a data directory of 0.5.0 and leaves it unchanged', async (t) => {
  for (const [folder, ...args] of [
    ['', 'tracker', ...LOCAL_FLAGS],
    ['', 'start', '--agent=off', ...LOCAL_FLAGS],
    ['r1', 'start', '--agent=off', '--replicas=3', '--host=127.0.0.1'],
    ['', 'ctl', 'recover', '--force'],
    ['', 'ctl', 'snapshot', 'restore', unpackBackup(t, 'saved'), '--control-port=1'],
    ['r1', 'ctl', 'snapshot', 'restore', unpackBackup(t, 'saved'), '--control-port=1'],
  ]) {
    const dataDir = createTempDir(t)
    mkdirSync(join(dataDir, folder!, 'replica/store'), { recursive: true })
    writeFileSync(join(dataDir, folder!, 'replica/FORMAT'), 'skep log 1 classic-level\n')
    writeFileSync(join(dataDir, folder!, 'replica/owner'), 'process 1\n')
    const changeTimes = () =>
      ['.', ...readdirSync(dataDir, { recursive: true, encoding: 'utf8' })].map(
        (path) => `${path} ${statSync(join(dataDir, path)).ctimeMs}`,
      )
    const before = changeTimes()
    const skep = spawnSkep(t, [...args, `--data-dir=${dataDir}`])
    await skep.waitForOutput(/0\.5\.0.*snapshot save FILE --with-credentials.*snapshot restore/s)
    const { code } = await skep.ended
    assert.notEqual(code, 0)
    // With this code, the operator keeps the replica's volume.
    if (args[0] === 'tracker') assert.equal(code, 64)
    assert.deepEqual(changeTimes(), before, args.join(' '))
  }
})
