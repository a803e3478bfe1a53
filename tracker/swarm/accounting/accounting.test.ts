// Tests per-passkey traffic accounting against simulated clients that know their true totals. Covers repeated
// and delayed announces, dual-stack clients, hybrid torrents, and snapshots or restores in between.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { backupOf, restoredTable } from '../backup/fixtures/backup.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../credentials/credential-entry.ts'
import { findCredentialByName } from '../credentials/credentials.ts'
import { BatchWriter, batchEntry, bootstrapEntry, hybridPairsEntry, settingsEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { tableChecksum } from '../snapshot/fixtures/snapshot.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import {
  CHANGE_PASSKEY_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  IPV6_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_PEER,
  STARTED_EVENT_FLAG,
} from '../table/change.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { maxSessions } from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { allocateTableBuffers, Store } from '../table/store.ts'

const LIMITS: TableLimits = {
  torrents: 256,
  extensions: 256,
  pages4: 64,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  publications: 1024,
  feedLines: 512,
  details: true,
}
const NOOP_APPLIER_CALLBACKS = { onChangesApplied() {}, onBatch() {} }
const PASSKEY_NAMES = ['anna', 'ben']
const RANDOM_RUN_COUNT = 12
const STEPS_PER_RUN = 120

type TransferReport = { readonly downloaded: number; readonly uploaded: number; readonly left: number }

/** One client in one torrent. A hybrid torrent has two info_hashes. */
type Client = {
  readonly passkey: string
  readonly clientNumber: number
  readonly torrentNumbers: readonly number[]
  peerId: number
  /** Every report since the client started; the last one is current. Empty if it has not started. */
  reports: TransferReport[]
}

class AccountingHarness {
  store = new Store(allocateTableBuffers(LIMITS, true))
  private applier = new EntryApplier(this.store, NOOP_APPLIER_CALLBACKS)
  private readonly passkeyNumbers = new Map<string, number>()
  private lastBatchNumber = 0
  private timeMs = 0

  constructor() {
    const settings = { ...DEFAULT_SETTINGS, passkeys: 'optional' as const }
    const keys = { hashKey: [1, 2, 3, 4] as const, idKey: [1, 2] as const }
    this.applier.apply(
      bootstrapEntry({
        clusterId: 'ab'.repeat(16),
        ...keys,
        limits: LIMITS,
        settings,
        clusterVersion: MAX_CLUSTER_VERSION,
      }),
    )
    this.applier.apply(
      hybridPairsEntry(false, new Uint8Array(new Int32Array(10).fill(90).fill(91, 5).buffer)),
    )
    for (const name of PASSKEY_NAMES) {
      const initialSigningKeyBytes = new Uint8Array(64).fill(1)
      // Give only one passkey a peer limit. The sessions of such passkeys use other hash chain keys, and both
      // kinds must be tested.
      const maxPeers = name === 'ben' ? 100 : 0
      this.applier.apply(
        addCredentialEntry({
          kind: 'passkey',
          name,
          maxPeers,
          createdAtSeconds: 0,
          proposalId: 0,
          initialSigningKeyBytes,
        }),
      )
      this.passkeyNumbers.set(name, findCredentialByName(this.store, 'passkey', name)!.number)
    }
  }

  advanceTime(ms: number): void {
    this.timeMs += ms
  }

  applyAnnounce(
    client: Client,
    transfer: TransferReport,
    hash: number,
    flags: number,
    kind = KIND_PUT_PEER,
  ): void {
    this.applier.apply(
      batchEntry(this.timeMs, [
        this.encodeAnnounceBatch(7, ++this.lastBatchNumber, client, transfer, hash, flags, kind),
      ]),
    )
  }

  /** Returns the batch that a member proposes when it receives this announce. */
  encodeAnnounceBatch(
    member: number,
    batch: number,
    client: Client,
    transfer: TransferReport,
    hash: number,
    flags: number,
    kind = KIND_PUT_PEER,
  ): Uint8Array {
    const words = new Int32Array(24)
    words[0] = kind | flags | HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG | (client.clientNumber << 16)
    words.fill(0x01010100 + client.clientNumber, 1, 5)
    words.fill(hash, 5, 10)
    words.fill(client.peerId, CHANGE_PEER_DETAILS_OFFSET, CHANGE_PEER_DETAILS_OFFSET + 5)
    const view = new DataView(words.buffer)
    ;[transfer.downloaded, transfer.left, transfer.uploaded].forEach((n, i) => {
      view.setBigUint64((CHANGE_PEER_DETAILS_OFFSET + 6 + 2 * i) * 4, BigInt(n))
    })
    words[CHANGE_PASSKEY_OFFSET] = this.passkeyNumbers.get(client.passkey)!
    const writer = new BatchWriter(4096)
    writer.beginBatch(member, 1, batch)
    writer.addChanges(0, { words, at: () => 0 }, 0, 1)
    return writer.bytes()
  }

  /** Advances cluster time without announces. */
  applyEmptyEntriesFor(seconds: number): void {
    for (let i = 0; i < seconds; i++) {
      this.timeMs += 1000
      this.applier.apply(batchEntry(this.timeMs, []))
    }
  }

  applyEntry(entry: Uint8Array): void {
    this.applier.apply(entry)
  }

  /** Replaces the table with one that is restored from its snapshot, as a new cluster member would do. */
  continueFromSnapshot(): void {
    const next = new Store(allocateTableBuffers(this.store.limits, true))
    const restorer = new SnapshotRestorer(next)
    for (const chunk of takeSnapshot(this.store).chunks()) restorer.addChunk(chunk)
    restorer.finish()
    assert.equal(tableChecksum(next), tableChecksum(this.store))
    this.store = next
    this.applier = new EntryApplier(next, NOOP_APPLIER_CALLBACKS)
  }

  /** Continues in a new cluster that is restored from a backup. */
  async restoreIntoNewCluster(random: Random): Promise<void> {
    this.store = await restoredTable(backupOf(this.store, true), { seed: random.nextUint32() })
    this.lastBatchNumber = 0
    this.applier = new EntryApplier(this.store, NOOP_APPLIER_CALLBACKS)
  }
}

function randomClients(random: Random): Client[] {
  return Array.from({ length: 8 }, (_, number) => ({
    passkey: random.pick(PASSKEY_NAMES),
    clientNumber: number + 1,
    // Several clients share each torrent. The hybrid torrent has a second info_hash.
    torrentNumbers: random.chance(0.3) ? [90, 91] : [random.between(1, 3)],
    peerId: random.nextUint32() | 1,
    reports: [],
  }))
}

/** Performs one random client action. Returns the client's final totals if it stopped, otherwise null. */
function performRandomAction(
  world: AccountingHarness,
  random: Random,
  client: Client,
): TransferReport | null {
  const { reports, torrentNumbers } = client
  const last = reports.at(-1)
  const each = (what: TransferReport, flags = 0, kind = KIND_PUT_PEER): void => {
    for (const hash of random.chance(0.5) ? torrentNumbers : torrentNumbers.toReversed()) {
      world.applyAnnounce(client, what, hash, flags, kind)
      if (random.chance(0.3)) world.applyAnnounce(client, what, hash, flags | IPV6_FLAG, kind)
      if (random.chance(0.2)) world.applyAnnounce(client, what, hash, flags, kind)
    }
  }
  if (last === undefined) {
    reports.push({ downloaded: 0, uploaded: 0, left: 1e9 })
    each(reports[0]!, STARTED_EVENT_FLAG)
    return null
  }
  if (random.chance(0.15) && torrentNumbers.length === 1) {
    world.applyAnnounce(client, random.pick(reports), torrentNumbers[0]!, 0)
    return null
  }
  const [down, up] = [random.below(1e6), random.below(1e6)]
  const now = { downloaded: last.downloaded + down, uploaded: last.uploaded + up, left: last.left - down }
  if (random.chance(0.8)) {
    reports.push(now)
    each(now)
    return null
  }
  each(now, 0, KIND_REMOVE_PEER)
  client.reports = []
  client.peerId = random.nextUint32() | 1
  return now
}

test("passkey totals match the clients' true traffic exactly", async () => {
  for (let seed = 1; seed <= RANDOM_RUN_COUNT; seed++) {
    const random = new Random(seed)
    const world = new AccountingHarness()
    const clients = randomClients(random)
    const ended = new Map(PASSKEY_NAMES.map((name) => [name, { downloaded: 0, uploaded: 0 }]))
    for (let step = 0; step < STEPS_PER_RUN; step++) {
      const client = random.pick(clients)
      const done = performRandomAction(world, random, client)
      if (done !== null) {
        const total = ended.get(client.passkey)!
        ended.set(client.passkey, {
          downloaded: total.downloaded + done.downloaded,
          uploaded: total.uploaded + done.uploaded,
        })
      }
      world.advanceTime(random.below(2000))
      if (random.chance(0.03)) world.continueFromSnapshot()
      if (random.chance(0.01)) await world.restoreIntoNewCluster(random)
      for (const name of PASSKEY_NAMES) {
        const mine = clients.filter(({ passkey, reports }) => passkey === name && reports.length > 0)
        const wanted = { ...ended.get(name)!, peers: 0 }
        for (const { reports, torrentNumbers } of mine) {
          wanted.downloaded += reports.at(-1)!.downloaded
          wanted.uploaded += reports.at(-1)!.uploaded
          wanted.peers += torrentNumbers.length
        }
        const {
          downloadedBytes: downloaded,
          uploadedBytes: uploaded,
          peers,
        } = findCredentialByName(world.store, 'passkey', name)!
        assert.deepEqual({ downloaded, uploaded, peers }, wanted, `seed ${seed}, step ${step}: ${name}`)
      }
    }
  }
})

test('one passkey can use only a quarter of the traffic sessions, so other passkeys are still accounted', () => {
  const world = new AccountingHarness()
  const capacity = maxSessions(LIMITS)
  const start = { downloaded: 0, uploaded: 0, left: 1 }
  const client = (passkey: string, clientNumber: number): Client => ({
    passkey,
    clientNumber,
    torrentNumbers: [1],
    peerId: clientNumber,
    reports: [],
  })
  for (let n = 1; n <= capacity; n++)
    world.applyAnnounce(client('anna', n), start, n % 100, STARTED_EVENT_FLAG)
  world.applyAnnounce(client('ben', capacity + 1), start, 1, STARTED_EVENT_FLAG)
  world.applyAnnounce(client('ben', capacity + 1), { ...start, uploaded: 5 }, 1, 0)
  assert.equal(findCredentialByName(world.store, 'passkey', 'anna')!.peers, capacity / 4)
  assert.equal(findCredentialByName(world.store, 'passkey', 'ben')!.uploadedBytes, 5)
  // Each of the other clients is refused both a session and a run.
  assert.equal(world.store.readCounter('accounts_refused_full'), (2 * capacity * 3) / 4)
  assert.equal(world.store.peerCount, capacity + 1)
})

test('revoking a passkey removes its IPv4 and IPv6 peers from all swarms and no other peers', () => {
  const world = new AccountingHarness()
  const start = { downloaded: 0, uploaded: 0, left: 1 }
  const client = (passkey: string, clientNumber: number): Client => ({
    passkey,
    clientNumber,
    torrentNumbers: [1],
    peerId: clientNumber,
    reports: [],
  })
  // Cover a small swarm, which is scanned, and a large one, which has a tag index.
  for (let n = 1; n <= 600; n++) {
    const one = client(n % 3 === 0 ? 'ben' : 'anna', n)
    world.applyAnnounce(one, start, n <= 30 ? 1 : 2, STARTED_EVENT_FLAG)
    if (n % 2 === 0) world.applyAnnounce(one, start, n <= 30 ? 1 : 2, STARTED_EVENT_FLAG | IPV6_FLAG)
  }
  // One of Ben's clients has switched to another passkey and must stay.
  world.applyAnnounce(client('anna', 3), start, 1, 0)
  world.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'ben' }))
  world.applyEmptyEntriesFor(2)
  assert.deepEqual(
    [world.store.peers4.storedPeerOrTagCount, world.store.peers6.storedPeerOrTagCount],
    [401, 200],
  )
  assert.equal(findCredentialByName(world.store, 'passkey', 'anna')!.peers, 401)
  world.applyEntry(settingsEntry({ passkeys: 'off' }))
  world.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'anna' }))
  world.applyEmptyEntriesFor(2)
  assert.equal(world.store.peers4.storedPeerOrTagCount, 401, 'passkeys are not required')
})

test("if two clients compete for the last place under a passkey's peer limit, the first in the Raft log wins", () => {
  const start = { downloaded: 0, uploaded: 0, left: 1 }
  const client = (clientNumber: number): Client => ({
    passkey: 'ben',
    clientNumber,
    torrentNumbers: [1],
    peerId: clientNumber,
    reports: [],
  })
  const last = [(world: AccountingHarness) => world.encodeAnnounceBatch(8, 1, client(200), start, 1, 0)]
  last.push((world) => world.encodeAnnounceBatch(9, 1, client(201), start, 1, 0))
  const stays = [last, last.toReversed()].map((order) => {
    const world = new AccountingHarness()
    for (let n = 1; n < 100; n++) world.applyAnnounce(client(n), start, 1, STARTED_EVENT_FLAG)
    world.applyEntry(
      batchEntry(
        0,
        order.map((propose) => propose(world)),
      ),
    )
    assert.equal(findCredentialByName(world.store, 'passkey', 'ben')!.peers, 100)
    assert.equal(world.store.readCounter('peers_refused_by_passkey'), 1)
    const units = world.store.peers4.unitInt32s
    const there = new Set(Array.from({ length: 128 * 64 }, (_, i) => units[i * 3]! - 0x01010100))
    return [200, 201].filter((number) => there.has(number))
  })
  assert.deepEqual(stays, [[200], [201]])
})
