// Tests single behaviors of shards, with the production controllers in a simulated deployment without faults.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readLiveTable } from '../../replica-thread/backup.ts'
import type { AdminRequest } from '../../shard/control/calls.ts'
import { backupOf, bytesOfBackup, mergedBackupOf, restoredTable } from '../../swarm/backup/fixtures/backup.ts'
import { ConnectionIds } from '../../swarm/credentials/connection-id.ts'
import * as credentialEntries from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../../swarm/credentials/credentials.ts'
import * as entries from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { toWords } from '../../swarm/records/record.ts'
import { EXPORTED_IPV4_PEER, EXPORTED_TORRENT } from '../../swarm/records/restore-chunk.ts'
import { configEntriesFor, configReportOf } from '../../swarm/slots/config.ts'
import { ALL_SLOTS } from '../../swarm/slots/ring/ring.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import { MAX_CHUNK_WORDS, restoreChunksOf } from '../../swarm/snapshot/restore-chunks.ts'
import { ALLOW_LIST, accessListStatus, isTorrentAllowed } from '../../swarm/table/access.ts'
import { encodePublicationRecord } from '../../swarm/table/publications.ts'
import { allocateTableBuffers, Store } from '../../swarm/table/store.ts'
import { REQUEST_TIMEOUT_MS } from '../host.ts'
import { hasSettled } from './checkers.ts'
import { GROWTH_SIZES_MIB, type ShardNetwork, type SimShard } from './deployment.ts'
import { Scenario } from './fixtures/scenario.ts'
import { losesConfigLease } from './planned.ts'

test('a swarm that spans chunks moves with its peers, ages, downloads and publication', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const infoHash = scenario.infoHashIn(1)
  scenario.addPeers(second, infoHash, 2400)
  const metadata = {
    name: 'a',
    sizeBytes: 1n,
    pieceLengthBytes: 1,
    filesCount: 1,
    private: false,
    hadWriteToken: true,
  }
  scenario.commitBatch(second, (writer) =>
    writer.addPublications(0, [encodePublicationRecord(new Uint8Array(infoHash.buffer), metadata)], 0),
  )
  for (let i = 0; i < 80; i++) second.advanceTime(2000)
  const before = [...restoreChunksOf(second.learner.store)]
  assert.ok(before.length > 1)
  await scenario.change({ action: 'remove', shards: [1], force: false })
  const { store } = scenario.first.learner
  const after = [...restoreChunksOf(store)]
  const firstPeerState = 12 + before[0]![10]! + 1
  const ageOf = (chunks: Int32Array[]): number => chunks[0]![firstPeerState]! & 0x7fff
  assert.ok(ageOf(before) >= 10 && Math.abs(ageOf(after) - ageOf(before)) <= 2)
  assert.deepEqual(after[0]!.subarray(0, 11), before[0]!.subarray(0, 11))
  assert.deepEqual(after.at(-1)!.subarray(-13), before.at(-1)!.subarray(-13))
  const k = store.findTorrentOffset(infoHash, 0)
  assert.deepEqual(
    [store.seederCountOf(k), store.leecherCountOf(k), store.peerCount, store.readCounter('joins')],
    [800, 1600, 2640, 0],
  )
  assert.equal(second.learner.store.torrentCount, 0)
})

test('a removal that does not fit is rejected, and a target that fills up later cancels the plan', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const fill = (shard: SimShard): void => {
    for (let i = 0; i < 500; i++) scenario.addPeers(shard, scenario.infoHashIn(shard.id), 1)
  }
  fill(second)
  scenario.onStep = (step) => {
    if (step === 'before freeze' && scenario.first.learner.store.torrentCount === 0) fill(scenario.first)
  }
  await scenario.change({ action: 'remove', shards: [1], force: false })
  assert.match(scenario.routes.topology()!.pauseReason, /shard 0 has no room/)
  assert.equal(findShard(scenario.routes.topology(), 1)!.phase, 'active')
  assert.equal(scenario.first.learner.store.peerCount + second.learner.store.peerCount, 1000)
  await assert.rejects(
    scenario.request({ action: 'remove', shards: [1], force: false }),
    /would hold 1000 torrents/,
  )
})

test('a dry run changes nothing, and a canceled plan stays canceled until a rebalance', async () => {
  const scenario = new Scenario()
  await scenario.register(1)
  await scenario.request({ action: 'add', shards: [1] })
  await scenario.change({ action: 'cancel', reason: 'canceled' })
  const owners = scenario.routes.owners()
  const moves = await scenario.request({ action: 'rebalance', isDryRun: true })
  assert.ok(moves.length > 0)
  await scenario.runUntil(() => false, scenario.clock.now() + 10_000)
  assert.deepEqual(scenario.routes.owners(), owners)
  await scenario.change({ action: 'rebalance', isDryRun: false })
  assert.equal(scenario.routes.owners().filter((owner) => owner === 1).length, 512)
})

test('other shards follow imports, revocations, keys, lists and the clock of connection IDs', async () => {
  const scenario = new Scenario()
  const { first } = scenario
  for (let i = 0; i < 300; i++) first.advanceTime(2000)
  const { store } = (await scenario.register(1)).learner
  const hashes = Buffer.alloc(64, 'two different passkey hashes').toString('base64')
  const commitAndSettle = async (...changes: Uint8Array[]): Promise<void> => {
    for (const entry of changes) first.commit(entry)
    await scenario.until(() => hasSettled(scenario))
  }
  await commitAndSettle(
    credentialEntries.passkeyImportEntry({
      action: 'stage',
      id: 5,
      isFirst: true,
      names: ['a', 'b'],
      hashes,
      createdAtSeconds: 0,
    }),
  )
  assert.equal(findCredentialByName(store, 'passkey', 'a'), null)
  await commitAndSettle(
    credentialEntries.passkeyImportEntry({ action: 'commit', id: 5 }),
    credentialEntries.revokeCredentialEntry({ kind: 'passkey', name: 'b' }),
    credentialEntries.rotateSigningKeyEntry({ key: new Uint8Array(32).fill(9) }),
    entries.accessListChangeEntry(ALLOW_LIST, 'add', 0, new Uint8Array(20)),
    entries.connectionIdKeyEntry([7, 8]),
  )
  assert.deepEqual(
    ['a', 'b'].map((name) => findCredentialByName(store, 'passkey', name)?.isImported),
    [true, undefined],
  )
  assert.deepEqual(readSigningKeys(store), readSigningKeys(first.learner.store))
  assert.deepEqual(
    [0, 1].map((word) => isTorrentAllowed(store, new Int32Array(5).fill(word), 0)),
    [true, false],
  )
  const ids = new ConnectionIds(first.learner.store)
  ids.generateForAddress(1, 0, 0, 0)
  assert.ok(new ConnectionIds(store).isValidForAddress(ids.idLowWord, ids.idHighWord, 1, 0, 0, 0))
})

test('a shard that is ahead of shard 0, as after a rollback of its data, takes the configuration of shard 0', async () => {
  const scenario = new Scenario()
  await scenario.add(1)
  const [first, second] = scenario.shards as [SimShard, SimShard]
  const { store } = second.learner
  const lost = new EntryApplier(new Store(allocateTableBuffers(store.limits, true)), {
    onChangesApplied() {},
    onBatch() {},
  })
  for (const entry of first.log) lost.apply(entry)
  lost.apply(entries.accessListChangeEntry(ALLOW_LIST, 'add', 0, new Uint8Array(20)))
  lost.apply(entries.hybridPairsEntry(false, new Uint8Array(40).fill(1)))
  for (const entry of configEntriesFor(lost.tableWriter.store, configReportOf(second.learner.store), 1))
    second.commit(entry)
  assert.equal(accessListStatus(store, ALLOW_LIST).entries, 1)
  await scenario.runUntil(() => hasSettled(scenario), scenario.clock.now() + 60_000)
  assert.deepEqual(accessListStatus(store, ALLOW_LIST), { active: false, entries: 0, revision: 0 })
  assert.equal(second.learner.store.hybridPairs.state.count, 0)
})

test('a shard with a hot torrent gains read replicas and sheds cold slots once', async () => {
  const scenario = new Scenario()
  await scenario.add(1)
  const { routes } = scenario
  const hot = scenario.infoHashIn(1)
  const cold = Array.from({ length: 2000 }, () => toWords(scenario.random.bytes(20)))
  scenario.clock.every(1000, () => {
    for (const [i, each] of cold.entries())
      for (const infoHash of i % 4 === 0 ? [each] : [each, hot]) {
        const slot = routes.slotOf(infoHash, 0)
        scenario.shards[routes.ownerOf(slot)]!.leader!.routes.countRequest(slot, infoHash, 0)
      }
  })
  await scenario.runUntil(() => false, scenario.clock.now() + 100_000)
  const { version } = routes.topology()!
  assert.deepEqual(
    routes.shards().map(({ readReplicas }) => readReplicas),
    [0, 1],
  )
  const coldShare = cold.filter((infoHash) => routes.ownerOf(routes.slotOf(infoHash, 0)) === 1).length
  assert.ok(Math.abs((1500 + coldShare) / 1750 - 1) < 0.05, `shard 1 has ${coldShare} cold torrents`)
  await scenario.runUntil(() => false, scenario.clock.now() + 100_000)
  assert.equal(routes.topology()!.version, version)
})

test('a lost shard is removed only by force, and a fresh cluster can then take its number', async () => {
  const scenario = new Scenario()
  const lost = await scenario.add(1)
  await assert.rejects(scenario.request({ action: 'remove', shards: [1], force: true }), /shard 1 is running/)
  scenario.cut(lost)
  await assert.rejects(
    scenario.request({ action: 'remove', shards: [1], force: false }),
    /cannot reach the leader/,
  )
  await scenario.change({ action: 'remove', shards: [1], force: true })
  assert.ok(scenario.routes.owners().every((owner) => owner === 0))
  await scenario.add(1)
  scenario.cut(lost, false)
  await scenario.until(() => /was removed/.test(lost.learner.routes.unavailableReason))
  assert.ok(scenario.routes.owners().every((_, slot) => !lost.learner.routes.serves(slot)))
})

test('a backup of a shard contains neither the ring key nor the routing table', async () => {
  const scenario = new Scenario()
  const { store } = (await scenario.add(1)).learner
  const backup = backupOf(store, true)
  const ringKey = Int32Array.from(scenario.routes.topology()!.ringKey)
  assert.equal(bytesOfBackup(backup).includes(Buffer.from(ringKey.buffer)), false)
  const routes = new ShardRoutes(await restoredTable(backup))
  assert.deepEqual([routes.isSharded, routes.topology()], [false, null])
})

test('at every step of a migration, the backups of both shards have each torrent once after a merge', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  for (const shard of [scenario.first, second])
    for (let i = 0; i < 20; i++) scenario.addPeers(shard, scenario.infoHashIn(shard.id), 3)
  const backUp = () => [scenario.first, second].map(({ learner }) => backupOf(learner.store))
  const backupsByStep = new Map([['start', backUp()]])
  scenario.onStep = (step) => {
    if (!backupsByStep.has(step)) backupsByStep.set(step, backUp())
  }
  await scenario.change({ action: 'remove', shards: [1], force: false })
  assert.ok(backupsByStep.size > 3)
  for (const backups of backupsByStep.values()) {
    const store = await restoredTable(await mergedBackupOf(...backups))
    assert.deepEqual([store.torrentCount, store.peerCount], [40, 120])
  }
})

function startBackup({ learner }: SimShard) {
  const chunks = readLiveTable({ generation: null, tableWriter: learner.applier.tableWriter }, false)
  chunks.next()
  return chunks
}

/** Returns a deployment of two shards, and a hybrid torrent whose v2 swarm would move to shard 0. */
async function startWithHybrid() {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const [v1, v2] = [scenario.infoHashIn(0), scenario.infoHashIn(1)]
  const request = { action: 'hybrids', isRemoval: false, pairs: [...v1, ...v2] } as const
  return { scenario, second, v2, request }
}

test('a backup fails if a swarm arrives with a hybrid torrent, but not if that has no peers', async () => {
  const { scenario, second, v2, request } = await startWithHybrid()
  const duringEmptyMove = startBackup(scenario.first)
  await scenario.change(request)
  duringEmptyMove.toArray()
  await scenario.change({ ...request, isRemoval: true })
  scenario.addPeers(second, v2, 3)
  const duringMove = startBackup(scenario.first)
  await scenario.change(request)
  assert.throws(() => duringMove.toArray(), /hybrid torrent moved/)
})

for (const restoring of ['source', 'target'])
  test(`a hybrid torrent waits to move until its ${restoring} has applied a restore`, async () => {
    const { scenario, second, v2, request } = await startWithHybrid()
    const shard = restoring === 'source' ? second : scenario.first
    scenario.addPeers(second, v2, 3)
    // Reading these makes the restore take several steps. They are of the other shard.
    const filler = new Int32Array(MAX_CHUNK_WORDS - 2)
    const ipv4PeerCount = (filler.length - EXPORTED_TORRENT.wordCount) / EXPORTED_IPV4_PEER.wordCount
    Object.assign(EXPORTED_TORRENT.over(filler), {
      infoHash: scenario.infoHashIn(1 - shard.id),
      ipv4PeerCount,
    })
    const chunks = [...restoreChunksOf(shard.learner.store), ...Array(5).fill(filler)]
    if (shard === second) scenario.addPeers(second, v2, 5)
    for (const [i, chunk] of chunks.entries()) shard.commit(entries.restoreChunkEntry([1, 2], i, chunk))
    shard.commit(entries.replaceSwarmsEntry([1, 2], chunks.length, false))
    assert.ok(shard.learner.routes.isRestoring)
    scenario.clock.after(3000, () => {
      while (shard.learner.routes.isRestoring) shard.commit(entries.restoreStepEntry())
    })
    await scenario.change(request)
    await scenario.until(() => !shard.learner.routes.isRestoring)
    assert.deepEqual([scenario.first.learner.store.peerCount, second.learner.store.peerCount], [3, 0])
  })

test('registering a hybrid torrent while its other shard is down pauses no torrent', async () => {
  const { scenario, second, request } = await startWithHybrid()
  scenario.cut(second)
  await assert.rejects(scenario.request(request), /cannot reach/)
  assert.equal(scenario.routes.hybridMove, undefined)
})

test('a hybrid torrent whose swarm does not fit into the other shard is not registered', async () => {
  const { scenario, second, v2, request } = await startWithHybrid()
  scenario.addPeers(second, v2, 3)
  const { store } = scenario.first.learner
  for (
    let before = -1;
    store.torrentCount > before;
    scenario.addPeers(scenario.first, scenario.infoHashIn(0), 1)
  )
    before = store.torrentCount
  await assert.rejects(scenario.request(request), /too full/)
  await scenario.until(() => hasSettled(scenario) && scenario.routes.hybridMove === undefined)
  assert.equal(second.learner.store.peerCount, 3)
})

test('a backup fails if a slot leaves its shard meanwhile, but not if one arrives', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const [target, source] = [scenario.first, second].map(startBackup)
  await scenario.change({ action: 'remove', shards: [1], force: false })
  assert.throws(() => source!.toArray(), /slots moved to another shard/)
  target!.toArray()
})

test('slots that reached a lost shard unknown to the coordinator get a new owner after its removal', async () => {
  const scenario = new Scenario()
  const [source, lost] = [await scenario.add(1), await scenario.add(2)]
  // Both shards are cut off just before shard 1 commits the release of its slots to shard 2.
  const before = scenario.routes.owners()
  scenario.onStep = (step) => {
    if (step !== 'before release' || source.leader?.routes.state().outgoing?.to !== 2) return
    for (const shard of [source, lost]) scenario.cut(shard)
    scenario.onStep = () => {}
  }
  await scenario.request({ action: 'remove', shards: [1], force: false })
  await scenario.until(() =>
    source.learner.routes.owners().some((owner, i) => owner === 2 && before[i] === 1),
  )
  await scenario.request({ action: 'remove', shards: [2], force: true })
  scenario.cut(source, false)
  await scenario.until(() => findShard(scenario.routes.topology(), 1)!.phase === 'removed')
  await scenario.until(() => scenario.routes.owners().every((_, slot) => scenario.routes.serves(slot)))
})

test('a hybrid torrent moves without a timeout when both of its shards grow meanwhile', async () => {
  const scenario = new Scenario()
  await scenario.add(1)
  scenario.onStep = () => {
    if (scenario.routes.hybridMove === undefined) return
    scenario.onStep = () => {}
    for (const shard of scenario.shards) shard.grow(2)
  }
  const pairs = [...scenario.infoHashIn(0), ...scenario.infoHashIn(1)]
  await scenario.change({ action: 'hybrids', isRemoval: false, pairs })
  assert.equal(scenario.first.learner.store.capacity.memoryMiB, 2)
  assert.doesNotMatch(scenario.logLines.join('\n'), /no response/)
})

test('requests that pile up behind a slow one are limited, and none runs after its caller gave up', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  await scenario.register(2)
  const pairs = [...scenario.infoHashIn(0), ...scenario.infoHashIn(1)]
  scenario.cut(second)
  const controller = scenario.first.leader!.controller!
  const send = (body: AdminRequest) =>
    controller.handleCall({ method: 'admin', body, shard: 0, clusterId: '' }, new Uint8Array())
  const messages: string[] = []
  const requests = Array.from(
    { length: 300 },
    (): AdminRequest => ({ action: 'hybrids', isRemoval: false, pairs }),
  )
  requests[10] = { action: 'cancel', reason: 'too late' }
  for (const request of requests)
    void send(request).then((response) => messages.push(JSON.stringify(response)))
  const startMs = scenario.clock.now()
  await scenario.until(() => messages.length === requests.length)
  assert.ok(scenario.clock.now() - startMs < 60_000)
  assert.match(messages[0]!, /changes of the shards already wait/)
  assert.equal(scenario.routes.topology()!.pauseReason, '')
})

test('a migration whose target is not ready does not slow the other transfers', async (t) => {
  const scenario = new Scenario()
  const { node } = (await scenario.register(1)).leader!.controller!
  const ownGossip = node.ownGossip.bind(node)
  t.mock.method(node, 'ownGossip', () => ({ ...ownGossip(), importBlocker: 'it is busy' }))
  const restart = t.mock.method(scenario.first.leader!.controller!.node.host.bulkPacer, 'restart')
  await scenario.request({ action: 'add', shards: [1] })
  await scenario.runUntil(() => false, scenario.clock.now() + 3000)
  assert.notEqual(scenario.routes.pendingMoves().length, 0)
  assert.equal(restart.mock.callCount(), 0)
})

test('a swarm that is too large to copy in time moves in the end, and no other slot waits too long', async () => {
  const scenario = new Scenario()
  scenario.first.grow(GROWTH_SIZES_MIB.at(-1)!)
  const second = await scenario.add(1)
  const { clock, routes } = scenario
  const infoHashes = Array.from({ length: 600 }, () => scenario.infoHashIn(1))
  infoHashes.sort((a, b) => routes.slotOf(a, 0) - routes.slotOf(b, 0))
  for (const infoHash of infoHashes) scenario.addPeers(second, infoHash, 4)
  scenario.addPeers(second, infoHashes[300]!, 2400)
  const bytesPerMs = 40
  let idleAtMs = 0
  scenario.network = {
    transmit(from, _to, byteCount) {
      if (from.shard !== second) return scenario.sleep(1)
      idleAtMs = Math.max(idleAtMs, clock.now()) + byteCount / bytesPerMs
      return scenario.sleep(idleAtMs - clock.now())
    },
    replicate: () => scenario.sleep(1),
    awaitFollowers: async () => {},
    pingMembers: () => [],
    pause: (_replica, ms) => scenario.sleep(ms),
  }
  let abortCount = 0
  scenario.onStep = (step) => void (abortCount += Number(step === 'after abort'))
  const otherSlots = ALL_SLOTS.filter((slot) => slot !== routes.slotOf(infoHashes[300]!, 0))
  const servedAtMs = otherSlots.map(() => clock.now())
  let longestWaitMs = 0
  // The forwarder retries a waiting request at this interval.
  clock.every(100, () => {
    for (const [i, slot] of otherSlots.entries()) {
      longestWaitMs = Math.max(longestWaitMs, clock.now() - servedAtMs[i]!)
      if (scenario.shards.some(({ leader }) => leader!.routes.serves(slot))) servedAtMs[i] = clock.now()
    }
  })
  const { peerCount } = second.learner.store
  await scenario.request({ action: 'remove', shards: [1], force: false })
  await scenario.until(() => abortCount > 10 || hasSettled(scenario))
  assert.equal(scenario.first.learner.store.peerCount, peerCount)
  assert.ok(abortCount > 0 && abortCount <= 10, `${abortCount} aborts`)
  assert.ok(longestWaitMs <= REQUEST_TIMEOUT_MS, `a slot waited for ${longestWaitMs} ms`)
})

test('migrations grow although their slots hold far less than the average', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const infoHashes = Array.from({ length: 100 }, () => scenario.infoHashIn(1))
  infoHashes.sort((a, b) => scenario.routes.slotOf(a, 0) - scenario.routes.slotOf(b, 0))
  scenario.addPeers(second, infoHashes.at(-1)!, 2400)
  let releaseCount = 0
  scenario.onStep = (step) => void (releaseCount += Number(step === 'after release'))
  await scenario.change({ action: 'remove', shards: [1], force: false })
  assert.ok(releaseCount <= 5, `${releaseCount} migrations`)
})

test('a shard 300 ms away keeps its configuration lease while passkeys are added', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  scenario.network = distantNetwork(scenario, 300)
  assert.equal(await losesConfigLease(scenario, second), false)
})

/** Returns a network without a limit on its rate, in which all replicas are equally far apart. */
function distantNetwork(scenario: Scenario, roundTripMs: number): ShardNetwork {
  return {
    transmit: () => scenario.sleep(roundTripMs / 2),
    replicate: () => scenario.sleep(roundTripMs),
    awaitFollowers: async () => {},
    pingMembers: () => [],
    pause: (_replica, ms) => scenario.sleep(ms),
  }
}
