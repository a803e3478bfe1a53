// Tests backup files: they are complete, contain no keys, and can only be restored into an empty data
// directory.

import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { directoryOf } from '../consensus/directory/directory.ts'
import { MembersMachine } from '../consensus/directory/members-machine.ts'
import { type MemoryDisk, memoryDisk } from '../consensus/log/fixtures/memory.ts'
import { openLog } from '../consensus/log/store.ts'
import { decodeIdentity, nextBootstrapStep } from '../consensus/membership/bootstrap/decide.ts'
import { restoreSnapshot } from '../consensus/ready-loop/snapshots.ts'
import { backupOf } from '../swarm/backup/fixtures/backup.ts'
import { BatchWriter, batchEntry, bootstrapEntry, replaceSwarmsEntry } from '../swarm/entries/entry.ts'
import { SwarmMachine } from '../swarm/machine/machine.ts'
import { CONTROL } from '../swarm/records/control.ts'
import { TORRENT } from '../swarm/records/torrent.ts'
import type { BootstrapRecord } from '../swarm/table/bootstrap-record.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { tableLimitsForMemory } from '../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../swarm/table/settings.ts'
import { allocateTableBuffers, Store } from '../swarm/table/store.ts'
import { readLiveTable } from './backup.ts'
import {
  BackupDamaged,
  encodeBackup,
  openBackup,
  passBackupOn,
  verifyBackupFile,
  writeBackup,
} from './backup-file.ts'
import { loadBackupFile, writeRestoredLog } from './restore.ts'

const SOURCE_CLUSTER_ID = '0123456789abcdef0123456789abcdef'
const OLD_CONNECTION_ID_KEY = [0x5ec3e7a1, 0x5ec3e7a2] as const
const SWARM_TABLE_LIMITS = tableLimitsForMemory(16 << 20, false)
const BOOTSTRAP_RECORD: BootstrapRecord = {
  clusterId: SOURCE_CLUSTER_ID,
  hashKey: [0x5ec3e7b1, 0x5ec3e7b2, 0x5ec3e7b3, 0x5ec3e7b4],
  idKey: OLD_CONNECTION_ID_KEY,
  limits: SWARM_TABLE_LIMITS,
  settings: DEFAULT_SETTINGS,
  clusterVersion: MAX_CLUSTER_VERSION,
}
const MEMBER_ID = 2 ** 40 + 5

function newSwarmStateMachine(): { store: Store; machine: MembersMachine; swarm: SwarmMachine } {
  const store = new Store(allocateTableBuffers(SWARM_TABLE_LIMITS, true))
  const swarm = new SwarmMachine(
    store,
    { onChangesApplied: () => {}, onBatch: () => {} },
    () => {},
    () => null,
  )
  const members = directoryOf([{ id: MEMBER_ID, name: 'secret-name', address: 'secret-host:1' }])
  return { store, swarm, machine: new MembersMachine(swarm, members) }
}

/** Creates a table with 300 peers. */
function createSource() {
  const { store, machine, swarm } = newSwarmStateMachine()
  machine.apply(2, 1, bootstrapEntry(BOOTSTRAP_RECORD))
  const random = new Random(3)
  const words = new Int32Array(24 * 300)
  for (let i = 0; i < 300; i++) {
    words[i * 24] = 1 | (random.between(1, 60_000) << 16)
    for (let k = 1; k < 10; k++)
      words[i * 24 + k] = k === 1 ? random.nextUint32() | 1 : Math.imul(i % 7, k) + k
  }
  const writer = new BatchWriter(1 << 20)
  writer.beginBatch(MEMBER_ID, 1, 1)
  writer.addChanges(0, { words, at: (n) => n * 24 }, 0, 300)
  machine.apply(3, 1, batchEntry(1000, [writer.bytes()]))
  return { store, swarm }
}

async function createFolder(t: TestContext): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'skep-export-'))
  t.after(() => rm(dir, { recursive: true, force: true }))
  return dir
}

function backupPiecesOf(store = createSource().store): AsyncIterable<Uint8Array> {
  const { header, chunks } = backupOf(store)
  return encodeBackup(header, chunks)
}

async function backupFileOf(store?: Store): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(backupPiecesOf(store)))
}

/** Splits `bytes` into pieces of an odd size. */
async function* splitIntoPieces(bytes: Buffer, size = 1013): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

async function load(t: TestContext, file: Buffer) {
  const path = join(await createFolder(t), 'table.skep')
  await writeFile(path, file)
  return await loadBackupFile(path, undefined, () => {})
}

async function restoreIntoNewLog(t: TestContext, file: Buffer, disk: MemoryDisk = memoryDisk()) {
  const log = await openLog(disk)
  await writeRestoredLog(log, await load(t, file), 'r0', 'r0.example:5560')
  return log
}

test('a restored backup starts a new cluster with the same peers, a new ID and new keys', async (t) => {
  const { store } = createSource()
  const file = await backupFileOf(store)
  const opened = await openBackup(splitIntoPieces(file))
  assert.deepEqual({ header: opened.header, chunks: await Array.fromAsync(opened.chunks) }, backupOf(store))
  const taken = await restoreIntoNewLog(t, file)
  const identity = decodeIdentity(taken.encodedIdentity!, MAX_CLUSTER_VERSION)
  const { idKey, hashKey } = identity.bootstrapRecord as BootstrapRecord
  assert.equal(identity.phase, undefined)
  assert.notEqual(identity.clusterId, SOURCE_CLUSTER_ID)
  assert.notDeepEqual(idKey, OLD_CONNECTION_ID_KEY)
  assert.notDeepEqual(hashKey, BOOTSTRAP_RECORD.hashKey)
  assert.deepEqual(taken.snapshot!.confState.voters, [identity.memberId])
  const restored = newSwarmStateMachine()
  await restoreSnapshot(taken, restored.machine)
  const wordsAt = (at: number, count: number) => [...restored.store.controlWords.subarray(at, at + count)]
  assert.equal(restored.store.clusterId, identity.clusterId)
  assert.deepEqual(wordsAt(CONTROL.offsets.connectionIdKey, 5), [...idKey, 0, 0, 0])
  assert.deepEqual(restored.swarm.lastBatch(MEMBER_ID), { incarnation: 0, number: 0 })
  assert.deepEqual(
    restored.machine.directory.members.map((m) => [m.id, m.name, m.address]),
    [[identity.memberId, 'r0', 'r0.example:5560']],
  )
  assert.equal(restored.store.readCounter('joins'), 300)
  assert.equal(restored.store.clusterVersion, MAX_CLUSTER_VERSION)
  assert.deepEqual(wordsAt(CONTROL.offsets.hashKey, 4), hashKey)
  assert.equal(restored.store.peerCount, store.peerCount)
  assert.equal(restored.store.torrentCount, store.torrentCount)
  for (let k = 0; k < store.torrentCount * TORRENT.wordCount; k += TORRENT.wordCount)
    assert.ok(
      restored.store.findTorrentOffset(store.torrentRecords, k) >= 0,
      'each torrent is found under the new hash key',
    )
})

test('a backup contains no keys, member names or member addresses', async () => {
  const file = await backupFileOf()
  for (const word of [...OLD_CONNECTION_ID_KEY, ...BOOTSTRAP_RECORD.hashKey])
    for (const form of [Buffer.from(Int32Array.of(word).buffer), `${word}`])
      assert.equal(file.indexOf(form), -1)
  assert.equal(file.indexOf('secret'), -1)
})

test('a backup fails if a restore or a snapshot replaces the table meanwhile', async () => {
  const { swarm } = createSource()
  const beforeRestore = readLiveTable(swarm, false)
  swarm.apply(4, 1, replaceSwarmsEntry([1, 2], 0, false))
  assert.throws(() => beforeRestore.next(), /replaced the table during the backup/)
  const beforeSnapshot = readLiveTable(swarm, false)
  const loading = swarm.restore(createSource().swarm.snapshot().chunks())
  assert.throws(() => beforeSnapshot.next(), /replaced the table during the backup/)
  await loading
  assert.throws(() => beforeSnapshot.next(), /replaced the table during the backup/)
  readLiveTable(swarm, false).toArray()
})

test('only a forced backup reads a table whose restore cannot continue for lack of a majority', () => {
  const { swarm, store } = createSource()
  const whole = readLiveTable(swarm, true).toArray()
  store.control.isRestoring = true
  assert.throws(() => readLiveTable(swarm, true).next(), /a restore is being applied/)
  assert.deepEqual(readLiveTable(swarm, true, true).toArray(), whole)
})

test('a restore detects bit flips, truncation and trailing bytes before it writes anything', async (t) => {
  const file = await backupFileOf()
  const random = new Random(5)
  for (let i = 0; i < 60; i++) {
    const bad = Buffer.from(file)
    if (i % 3 === 0) bad[random.below(bad.length)]! ^= 1 << random.below(8)
    const short = i % 3 === 1 ? bad.subarray(0, random.below(bad.length)) : bad
    const long = i % 3 === 2 ? Buffer.concat([short, random.bytes(1 + random.below(9))]) : short
    const disk = memoryDisk()
    await assert.rejects(restoreIntoNewLog(t, long, disk), BackupDamaged)
    const log = await openLog(disk.crashAndReboot())
    assert.deepEqual([log.encodedIdentity, log.snapshot], [null, null])
  }
})

test('a backup file with a newer format version is rejected with both version numbers', async (t) => {
  const file = await backupFileOf()
  file.writeUInt32LE(4, 8)
  await assert.rejects(load(t, file), /version 4, but this release reads version 3/)
})

test('restoring into an initialized data directory is rejected', async (t) => {
  const file = await backupFileOf()
  const disk = memoryDisk()
  await (await restoreIntoNewLog(t, file, disk)).close()
  await assert.rejects(restoreIntoNewLog(t, file, disk.crashAndReboot()), /already belongs to a cluster/)
})

test('an interrupted restore prevents startup and can be repeated', async (t) => {
  const file = await backupFileOf()
  const disk = memoryDisk()
  const log = await openLog(disk)
  t.mock.method(log, 'createSnapshot', () => Promise.reject(new Error('power cut')))
  await assert.rejects(writeRestoredLog(log, await load(t, file), 'r0', ''), /power cut/)
  const after = disk.crashAndReboot()
  const again = await openLog(after)
  const step = nextBootstrapStep({
    identity: decodeIdentity(again.encodedIdentity!, MAX_CLUSTER_VERSION),
    name: 'r0',
    initialMembers: [],
    neverCreatesCluster: false,
    maxClusterVersion: MAX_CLUSTER_VERSION,
    probeResults: new Map(),
  })
  assert.equal(step.kind, 'fail')
  assert.match('reason' in step ? step.reason : '', /restore` again, or delete/)
  const done = await restoreIntoNewLog(t, file, after.crashAndReboot())
  assert.equal(decodeIdentity(done.encodedIdentity!, MAX_CLUSTER_VERSION).phase, undefined)
})

test('a backup file is written atomically', async (t) => {
  const dir = await createFolder(t)
  const path = join(dir, 'table.skep')
  const bytes = await writeBackup(path, backupPiecesOf())
  assert.equal((await readFile(path)).length, bytes)
  assert.equal((await verifyBackupFile(path)).clusterId, SOURCE_CLUSTER_ID)
  const broken = async function* (): AsyncGenerator<Uint8Array> {
    yield Buffer.from('half')
    throw new Error('the disk is full')
  }
  await writeFile(join(dir, 'other'), '')
  await assert.rejects(writeBackup(join(dir, 'half.skep'), broken()), /full/)
  assert.deepEqual((await readdir(dir)).sort(), ['other', 'table.skep'])
})

test('large chunks share pieces, and a download is passed on unchanged unless it is damaged', async () => {
  const chunks = [5000, 5000, 1, 5000].map((count, i) => ({
    kind: 'allowed' as const,
    words: new Int32Array(5 * count).fill(i),
  }))
  const pieces = await Array.fromAsync(encodeBackup(backupOf(createSource().store).header, chunks))
  assert.equal(pieces.filter(({ length }) => length > 100_000).length, 2)
  const file = Buffer.concat(pieces)
  assert.deepEqual(await Array.fromAsync((await openBackup(splitIntoPieces(file))).chunks), chunks)
  const download = async () => Array.fromAsync((await passBackupOn(splitIntoPieces(file))).pieces)
  assert.deepEqual(Buffer.concat(await download()), file)
  file[file.length - 100]! ^= 1
  await assert.rejects(download(), /checksum does not match/)
})
