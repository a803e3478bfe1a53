// Tests backup files: they are complete, contain no keys, and can only be restored into an empty data
// directory.

import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { BatchWriter, type BootstrapRecord, batchEntry, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import {
  chunkWithoutSecrets,
  rehashSnapshot,
  snapshotWithNewClusterId,
} from '../../swarm/machine/backup-conversion.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import {
  allocateTableBuffers,
  CTRL_CONNECTION_ID_KEYS_OFFSET,
  CTRL_COUNTERS_OFFSET,
  CTRL_HASH_KEY_OFFSET,
  TORRENT_RECORD_WORDS,
  tableLimitsForMemory,
} from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { directoryOf } from '../directory/directory.ts'
import { MembersMachine } from '../directory/members-machine.ts'
import type { LogStore } from '../log/log.ts'
import { type MemoryDisk, memoryDisk } from '../log/memory.ts'
import { openLog } from '../log/store.ts'
import { decodeIdentity, nextBootstrapStep } from '../membership/bootstrap/decide.ts'
import { restoreSnapshot } from '../ready-loop/snapshots.ts'
import {
  BackupDamaged,
  encodeBackup,
  readFileAsStream,
  restoreBackup,
  verifyBackupFile,
  writeBackup,
} from './backup-file.ts'

const SOURCE_CLUSTER_ID = '0123456789abcdef0123456789abcdef'
const TARGET_CLUSTER_ID = 'fedcba9876543210fedcba9876543210'
const OLD_CONNECTION_ID_KEY = [0x5ec3e7a1, 0x5ec3e7a2] as const
const NEW_CONNECTION_ID_KEY = [0x11111111, 0x22222222] as const
const SWARM_TABLE_LIMITS = tableLimitsForMemory(16 << 20, false)
const BOOTSTRAP_RECORD: BootstrapRecord = {
  clusterId: SOURCE_CLUSTER_ID,
  hashKey: [1, 2, 3, 4],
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

/** Creates a log with a snapshot of a table with 300 peers. */
async function createSourceLog(): Promise<{ log: LogStore; store: Store }> {
  const { store, machine } = newSwarmStateMachine()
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
  const log = await openLog(memoryDisk())
  const confState = {
    voters: [MEMBER_ID],
    learners: [],
    votersOutgoing: [],
    learnersNext: [],
    autoLeave: false,
  }
  const to = await log.createSnapshot({ index: 3, term: 1, confState }, true)
  const state = machine.snapshot()
  for await (const chunk of state.chunks()) await to.write(chunk)
  await to.commit()
  return { log, store }
}

const { idKey: _key, ...BOOTSTRAP_WITHOUT_KEY } = BOOTSTRAP_RECORD

function backupPiecesOf(log: LogStore): AsyncIterable<Uint8Array> {
  return encodeBackup(log, log.snapshot!, SOURCE_CLUSTER_ID, BOOTSTRAP_WITHOUT_KEY, chunkWithoutSecrets)
}

async function concatPieces(from: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const out: Uint8Array[] = []
  for await (const piece of from) out.push(Uint8Array.from(piece))
  return Buffer.concat(out)
}

/** Splits `bytes` into pieces of an odd size. */
async function* splitIntoPieces(bytes: Buffer, size = 1013): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

const NEW_HASH_KEY = [11, 12, 13, 14]

async function restoreIntoNewLog(file: Buffer, disk: MemoryDisk = memoryDisk()): Promise<LogStore> {
  const log = await openLog(disk)
  await restoreBackup({
    log,
    openBackupStream: () => splitIntoPieces(file),
    name: 'r0',
    address: 'r0.example:5560',
    clusterId: TARGET_CLUSTER_ID,
    memberId: 77,
    convertBootstrapRecord: (bootstrapRecord) => ({
      ...(bootstrapRecord as BootstrapRecord),
      clusterId: TARGET_CLUSTER_ID,
      idKey: NEW_CONNECTION_ID_KEY,
    }),
    convertChunks: (chunks) =>
      snapshotWithNewClusterId(
        rehashSnapshot(chunks, NEW_HASH_KEY),
        TARGET_CLUSTER_ID,
        NEW_CONNECTION_ID_KEY,
      ),
    clusterVersion: 2,
  })
  return log
}

test('a restored backup starts a new cluster with the same peers, a new ID and new keys', async () => {
  const { log, store } = await createSourceLog()
  const file = await concatPieces(backupPiecesOf(log))
  assert.deepEqual(await verifyBackupFile(splitIntoPieces(file)), {
    clusterId: SOURCE_CLUSTER_ID,
    index: 3,
    term: 1,
    hasCredentials: false,
    bytes: log.snapshot!.bytes,
    bootstrapRecord: JSON.parse(JSON.stringify(BOOTSTRAP_WITHOUT_KEY)),
  })
  const taken = await restoreIntoNewLog(file)
  const identity = decodeIdentity(taken.encodedIdentity!, 2)
  assert.deepEqual(
    [identity.phase, identity.memberId, identity.clusterId],
    [undefined, 77, TARGET_CLUSTER_ID],
  )
  assert.deepEqual(taken.snapshot!.confState.voters, [77])
  const restored = newSwarmStateMachine()
  await restoreSnapshot(taken, restored.machine)
  assert.equal(clusterIdOf(restored.store), TARGET_CLUSTER_ID)
  assert.deepEqual(
    [
      ...restored.store.controlWords.subarray(
        CTRL_CONNECTION_ID_KEYS_OFFSET,
        CTRL_CONNECTION_ID_KEYS_OFFSET + 5,
      ),
    ],
    [...NEW_CONNECTION_ID_KEY, 0, 0, 0],
  )
  assert.deepEqual(restored.swarm.lastBatch(MEMBER_ID), { incarnation: 0, number: 0 })
  assert.deepEqual(
    restored.machine.directory.members.map((m) => [m.id, m.name, m.address]),
    [[77, 'r0', 'r0.example:5560']],
  )
  assert.equal(restored.store.controlWords[CTRL_COUNTERS_OFFSET], 300)
  assert.equal(restored.store.clusterVersion, MAX_CLUSTER_VERSION)
  assert.deepEqual(
    [...restored.store.controlWords.subarray(CTRL_HASH_KEY_OFFSET, CTRL_HASH_KEY_OFFSET + 4)],
    NEW_HASH_KEY,
  )
  assert.equal(restored.store.peerCount, store.peerCount)
  assert.equal(restored.store.torrentCount, store.torrentCount)
  for (let k = 0; k < store.torrentCount * TORRENT_RECORD_WORDS; k += TORRENT_RECORD_WORDS)
    assert.ok(
      restored.store.findTorrentOffset(store.torrentRecords, k) >= 0,
      'each torrent is found under the new hash key',
    )
})

test('a backup contains no keys, member names or member addresses', async () => {
  const file = await concatPieces(backupPiecesOf((await createSourceLog()).log))
  const key = Buffer.from(Int32Array.from(OLD_CONNECTION_ID_KEY).buffer)
  assert.equal(file.indexOf(key), -1)
  assert.equal(file.indexOf('secret'), -1)
  assert.equal(file.indexOf('idKey'), -1)
})

test('a restore detects bit flips, truncation and trailing bytes before it writes anything', async () => {
  const file = await concatPieces(backupPiecesOf((await createSourceLog()).log))
  const random = new Random(5)
  for (let i = 0; i < 60; i++) {
    const bad = Buffer.from(file)
    if (i % 3 === 0) bad[random.below(bad.length)]! ^= 1 << random.below(8)
    const short = i % 3 === 1 ? bad.subarray(0, random.below(bad.length)) : bad
    const long = i % 3 === 2 ? Buffer.concat([short, random.bytes(1 + random.below(9))]) : short
    const disk = memoryDisk()
    await assert.rejects(restoreIntoNewLog(long, disk), BackupDamaged)
    const log = await openLog(disk.crashAndReboot())
    assert.deepEqual([log.encodedIdentity, log.snapshot], [null, null])
  }
})

test('a backup file with a newer format version is rejected with both version numbers', async () => {
  const file = await concatPieces(backupPiecesOf((await createSourceLog()).log))
  file.writeUInt32LE(3, 8)
  await assert.rejects(verifyBackupFile(splitIntoPieces(file)), /version 3, but this release reads version 2/)
})

test('restoring into an initialized data directory is rejected', async () => {
  const file = await concatPieces(backupPiecesOf((await createSourceLog()).log))
  const disk = memoryDisk()
  await (await restoreIntoNewLog(file, disk)).close()
  await assert.rejects(restoreIntoNewLog(file, disk.crashAndReboot()), /already belongs to a cluster/)
})

test('an interrupted restore prevents startup and can be repeated', async () => {
  const file = await concatPieces(backupPiecesOf((await createSourceLog()).log))
  const disk = memoryDisk()
  const log = await openLog(disk)
  const stop = restoreBackup({
    log,
    openBackupStream: () => splitIntoPieces(file),
    name: 'r0',
    address: '',
    clusterId: TARGET_CLUSTER_ID,
    memberId: 77,
    convertBootstrapRecord: (bootstrapRecord) => bootstrapRecord,
    clusterVersion: 1,
    convertChunks: () => {
      throw new Error('power cut')
    },
  })
  await assert.rejects(stop, /power cut/)
  const after = disk.crashAndReboot()
  const again = await openLog(after)
  const step = nextBootstrapStep({
    identity: decodeIdentity(again.encodedIdentity!, 2),
    name: 'r0',
    initialMembers: [],
    neverCreatesCluster: false,
    maxClusterVersion: 1,
    probeResults: new Map(),
  })
  assert.equal(step.kind, 'fail')
  assert.match('reason' in step ? step.reason : '', /restore` again, or delete/)
  const done = await restoreIntoNewLog(file, after.crashAndReboot())
  assert.equal(decodeIdentity(done.encodedIdentity!, 2).phase, undefined)
})

test('a backup file is written atomically', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skep-export-'))
  try {
    const { log } = await createSourceLog()
    const path = join(dir, 'table.skep')
    const bytes = await writeBackup(path, backupPiecesOf(log))
    assert.equal((await readFile(path)).length, bytes)
    assert.equal((await verifyBackupFile(readFileAsStream(path))).index, 3)
    const broken = async function* (): AsyncGenerator<Uint8Array> {
      yield Buffer.from('half')
      throw new Error('the disk is full')
    }
    await writeFile(join(dir, 'other'), '')
    await assert.rejects(writeBackup(join(dir, 'half.skep'), broken()), /full/)
    assert.deepEqual((await readdir(dir)).sort(), ['other', 'table.skep'])
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})
