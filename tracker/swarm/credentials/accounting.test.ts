// Tests per-passkey traffic accounting against simulated clients that know their true totals. Covers repeated
// and delayed announces, dual-stack clients, hybrid torrents, and snapshots or restores in between.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { BatchWriter, batchEntry, bootstrapEntry, settingsEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { loadTableFromChunks, rehashTable } from '../machine/backup-conversion.ts'
import { digest, Restorer, takeSnapshot } from '../snapshot/snapshot.ts'
import {
  DETAILS,
  HAS_PASSKEY,
  IPV6,
  LEAVE,
  PUT,
  STARTED,
  WORD_DETAILS,
  WORD_PASSKEY,
} from '../table/change.ts'
import { accountChainCount, allocate, type Limits } from '../table/layout.ts'
import { DEFAULT_SETTINGS } from '../table/settings.ts'
import { Store } from '../table/store.ts'
import { addCredentialEntry, revokeCredentialEntry } from './credential-entry.ts'
import { findCredentialByName } from './credentials.ts'

const LIMITS: Limits = {
  torrents: 256,
  extensions: 256,
  pages4: 64,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  details: true,
}
const NO_EVENTS = { onPart() {}, onBatch() {} }
const PASSKEYS = ['anna', 'ben']
const RUNS = 12
const STEPS_PER_RUN = 120

type TransferReport = { readonly down: number; readonly up: number; readonly left: number }

/** One client in one torrent. A hybrid torrent has two info_hashes. */
type Client = {
  readonly passkey: string
  readonly number: number
  readonly hashes: readonly number[]
  peerId: number
  /** Every report since the client started; the last one is current. Empty if it has not started. */
  reports: TransferReport[]
}

class AccountingHarness {
  store = new Store(allocate(LIMITS, true))
  private apply = new EntryApplier(this.store, NO_EVENTS)
  private readonly passkeyNumbers = new Map<string, number>()
  private lastBatchNumber = 0
  private timeMs = 0

  constructor() {
    const settings = { ...DEFAULT_SETTINGS, passkeys: 'optional' as const }
    const keys = { hashSeed: 1, hashKey: [1, 2, 3, 4] as const, idKey: [1, 2] as const }
    this.apply.apply(
      bootstrapEntry({ clusterId: 'ab'.repeat(16), ...keys, limits: LIMITS, settings, level: 4 }),
    )
    for (const name of PASSKEYS) {
      const spare = new Uint8Array(64).fill(1)
      // Accounts of passkeys with a peer limit are chained differently, so cover both kinds.
      const maxPeers = name === 'ben' ? 100 : 0
      this.apply.apply(
        addCredentialEntry({ kind: 'passkey', name, maxPeers, madeSeconds: 0, mark: 0, spare }),
      )
      this.passkeyNumbers.set(name, findCredentialByName(this.store, 'passkey', name)!.number)
    }
  }

  advanceTime(ms: number): void {
    this.timeMs += ms
  }

  report(client: Client, transfer: TransferReport, hash: number, flags: number, kind = PUT): void {
    this.apply.apply(
      batchEntry(this.timeMs, [
        this.proposeBatch(7, ++this.lastBatchNumber, client, transfer, hash, flags, kind),
      ]),
    )
  }

  /** Returns the batch that a member proposes when it receives this announce. */
  proposeBatch(
    member: number,
    batch: number,
    client: Client,
    transfer: TransferReport,
    hash: number,
    flags: number,
    kind = PUT,
  ): Uint8Array {
    const words = new Int32Array(24)
    words[0] = kind | flags | HAS_PASSKEY | DETAILS | (client.number << 16)
    words.fill(0x01010100 + client.number, 1, 5)
    words.fill(hash, 5, 10)
    words.fill(client.peerId, WORD_DETAILS, WORD_DETAILS + 5)
    const view = new DataView(words.buffer)
    ;[transfer.down, transfer.left, transfer.up].forEach((n, i) => {
      view.setBigUint64((WORD_DETAILS + 6 + 2 * i) * 4, BigInt(n))
    })
    words[WORD_PASSKEY] = this.passkeyNumbers.get(client.passkey)!
    const writer = new BatchWriter(4096)
    writer.begin(member, 1, batch)
    writer.addChanges(0, { words, at: () => 0 }, 0, 1)
    return writer.bytes()
  }

  /** Advances cluster time without announces. */
  wait(seconds: number): void {
    for (let i = 0; i < seconds; i++) {
      this.timeMs += 1000
      this.apply.apply(batchEntry(this.timeMs, []))
    }
  }

  commit(entry: Uint8Array): void {
    this.apply.apply(entry)
  }

  /** Continues on another member that restores a snapshot. */
  moveToNewMember(): void {
    const next = new Store(allocate(LIMITS, true))
    const restorer = new Restorer(next)
    for (const chunk of takeSnapshot(this.store).chunks()) restorer.add(chunk)
    restorer.finish()
    assert.equal(digest(next), digest(this.store))
    this.store = next
    this.apply = new EntryApplier(next, NO_EVENTS)
  }

  /** Continues in a new cluster that is restored from a backup. */
  async restoreIntoNewCluster(random: Random): Promise<void> {
    const chunks = Array.from(takeSnapshot(this.store).chunks(), (chunk) => chunk.slice())
    async function* each(): AsyncGenerator<Uint8Array> {
      yield* chunks
    }
    const key = [random.nextUint32() | 0, random.nextUint32() | 0, 3, 4]
    this.store = rehashTable(await loadTableFromChunks(each()), { level: 4, seed: 0, key })
    this.apply = new EntryApplier(this.store, NO_EVENTS)
  }
}

function drawClients(random: Random): Client[] {
  return Array.from({ length: 8 }, (_, number) => ({
    passkey: random.pick(PASSKEYS),
    number: number + 1,
    // Several clients share each torrent. The hybrid torrent has a second info_hash.
    hashes: random.chance(0.3) ? [90, 91] : [random.between(1, 3)],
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
  const { reports, hashes } = client
  const last = reports.at(-1)
  const each = (what: TransferReport, flags = 0, kind = PUT): void => {
    for (const hash of random.chance(0.5) ? hashes : hashes.toReversed()) {
      world.report(client, what, hash, flags, kind)
      if (random.chance(0.3)) world.report(client, what, hash, flags | IPV6, kind)
      if (random.chance(0.2)) world.report(client, what, hash, flags, kind)
    }
  }
  if (last === undefined) {
    reports.push({ down: 0, up: 0, left: 1e9 })
    each(reports[0]!, STARTED)
    return null
  }
  if (random.chance(0.15) && hashes.length === 1) {
    world.report(client, random.pick(reports), hashes[0]!, 0)
    return null
  }
  const [down, up] = [random.below(1e6), random.below(1e6)]
  const now = { down: last.down + down, up: last.up + up, left: last.left - down }
  if (random.chance(0.8)) {
    reports.push(now)
    each(now)
    return null
  }
  each(now, 0, LEAVE)
  client.reports = []
  client.peerId = random.nextUint32() | 1
  return now
}

test("passkey totals match the clients' true traffic exactly", async () => {
  for (let seed = 1; seed <= RUNS; seed++) {
    const random = new Random(seed)
    const world = new AccountingHarness()
    const clients = drawClients(random)
    const ended = new Map(PASSKEYS.map((name) => [name, { down: 0, up: 0 }]))
    for (let step = 0; step < STEPS_PER_RUN; step++) {
      const client = random.pick(clients)
      const done = performRandomAction(world, random, client)
      if (done !== null) {
        const total = ended.get(client.passkey)!
        ended.set(client.passkey, { down: total.down + done.down, up: total.up + done.up })
      }
      world.advanceTime(random.below(2000))
      if (random.chance(0.03)) world.moveToNewMember()
      if (random.chance(0.01)) await world.restoreIntoNewCluster(random)
      for (const name of PASSKEYS) {
        const mine = clients.filter(({ passkey, reports }) => passkey === name && reports.length > 0)
        const wanted = { ...ended.get(name)!, peers: 0 }
        for (const { reports, hashes } of mine) {
          wanted.down += reports.at(-1)!.down
          wanted.up += reports.at(-1)!.up
          wanted.peers += hashes.length
        }
        const {
          downloadedBytes: down,
          uploadedBytes: up,
          peers,
        } = findCredentialByName(world.store, 'passkey', name)!
        assert.deepEqual({ down, up, peers }, wanted, `seed ${seed}, step ${step}: ${name}`)
      }
    }
  }
})

test('one passkey cannot use up the accounts that other passkeys need', () => {
  const world = new AccountingHarness()
  const maxAccounts = accountChainCount(LIMITS)
  const start = { down: 0, up: 0, left: 1 }
  const client = (passkey: string, number: number): Client => ({
    passkey,
    number,
    hashes: [1],
    peerId: number,
    reports: [],
  })
  for (let n = 1; n <= maxAccounts; n++) world.report(client('anna', n), start, n % 100, STARTED)
  world.report(client('ben', maxAccounts + 1), start, 1, STARTED)
  world.report(client('ben', maxAccounts + 1), { ...start, up: 5 }, 1, 0)
  assert.equal(findCredentialByName(world.store, 'passkey', 'anna')!.peers, maxAccounts / 4)
  assert.equal(findCredentialByName(world.store, 'passkey', 'ben')!.uploadedBytes, 5)
  assert.equal(world.store.counter('accounts_refused_full'), (maxAccounts * 3) / 4)
  assert.equal(world.store.peerCount, maxAccounts + 1)
})

test('revoking a passkey removes its IPv4 and IPv6 peers from all swarms and no other peers', () => {
  const world = new AccountingHarness()
  const start = { down: 0, up: 0, left: 1 }
  const client = (passkey: string, number: number): Client => ({
    passkey,
    number,
    hashes: [1],
    peerId: number,
    reports: [],
  })
  // Cover a small swarm, which is scanned, and a large one, which has a tag index.
  for (let n = 1; n <= 600; n++) {
    const one = client(n % 3 === 0 ? 'ben' : 'anna', n)
    world.report(one, start, n <= 30 ? 1 : 2, STARTED)
    if (n % 2 === 0) world.report(one, start, n <= 30 ? 1 : 2, STARTED | IPV6)
  }
  // One of Ben's clients has switched to another passkey and must stay.
  world.report(client('anna', 3), start, 1, 0)
  world.commit(revokeCredentialEntry({ kind: 'passkey', name: 'ben' }))
  world.wait(2)
  assert.deepEqual([world.store.peers4.inUse, world.store.peers6.inUse], [401, 200])
  assert.equal(findCredentialByName(world.store, 'passkey', 'anna')!.peers, 401)
  world.commit(settingsEntry({ passkeys: 'off' }))
  world.commit(revokeCredentialEntry({ kind: 'passkey', name: 'anna' }))
  world.wait(2)
  assert.equal(world.store.peers4.inUse, 401, 'passkeys are not required')
})

test("when two replicas admit a passkey's last client concurrently, the first in the log wins", () => {
  const start = { down: 0, up: 0, left: 1 }
  const client = (number: number): Client => ({
    passkey: 'ben',
    number,
    hashes: [1],
    peerId: number,
    reports: [],
  })
  const last = [(world: AccountingHarness) => world.proposeBatch(8, 1, client(200), start, 1, STARTED)]
  last.push((world) => world.proposeBatch(9, 1, client(201), start, 1, STARTED))
  const stays = [last, last.toReversed()].map((order) => {
    const world = new AccountingHarness()
    for (let n = 1; n < 100; n++) world.report(client(n), start, 1, STARTED)
    world.commit(
      batchEntry(
        0,
        order.map((propose) => propose(world)),
      ),
    )
    assert.equal(findCredentialByName(world.store, 'passkey', 'ben')!.peers, 100)
    assert.equal(world.store.counter('peers_refused_by_passkey'), 1)
    const units = world.store.peers4.words
    const there = new Set(Array.from({ length: 128 * 64 }, (_, i) => units[i * 3]! - 0x01010100))
    return [200, 201].filter((number) => there.has(number))
  })
  assert.deepEqual(stays, [[200], [201]])
})
