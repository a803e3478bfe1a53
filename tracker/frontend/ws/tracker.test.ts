// Tests the WebTorrent tracker: its responses, the peers in the table, and the routing of offers and answers.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { encodePasskey } from '../../announce/auth/passkey.ts'
import { announceCount } from '../../announce/fixtures/counts.ts'
import type { ShardClient } from '../../shard/forward/client.ts'
import { Channel } from '../../shard/transport/channels.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../../swarm/credentials/credentials.ts'
import { accessListChangeEntry, deniedNetworksChangeEntry } from '../../swarm/entries/entry.ts'
import { memberOfOwnerBit, ownerBitOf } from '../../swarm/peers/socket-owners.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import { DENY_LIST } from '../../swarm/table/access.ts'
import { APPLIED, COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../threads/outcome.ts'
import { WAITING_FOR_LEADER_OR_LEASE } from '../../threads/state.ts'
import { MEMBER_ID } from '../http/fixtures/local-replica.ts'
import { createWebCounts } from './connection/counters.ts'
import { answerTo, FakeClient, Fixture, INFO_HASH, idOf, type Message, offers } from './fixtures/tracker.ts'
import { MAX_PEERS_PER_REPLICA } from './peers/registry.ts'
import { ShardProxy } from './shard-proxy.ts'

test('delivers each offer to one peer and routes answers back', (t) => {
  const w = new Fixture(t)
  const [ann, bob, cleo] = [new FakeClient(), new FakeClient(), new FakeClient()]
  const [joined] = w.announce(ann, 'ann', { left: 0, event: 'started' })
  assert.deepEqual([joined!.complete, joined!.incomplete, joined!.interval], [1, 0, 10])
  w.announce(bob, 'bob', { event: 'started' })
  const [reply, ...others] = w.announce(cleo, 'cleo', { event: 'started', ...offers('1', '2', '3') })
  assert.deepEqual([reply!.complete, reply!.incomplete, others.length], [1, 2, 0])
  const got = [...ann.takeReceived(), ...bob.takeReceived()]
  assert.deepEqual(got.map(({ offer }) => offer!.sdp).sort(), ['1', '2'])
  assert.equal(got[0]!.peer_id, 'cleo'.padEnd(20, '-'))
  const answer = { answer: { type: 'answer', sdp: 'yes' }, to_peer_id: got[0]!.peer_id, offer_id: 'x' }
  assert.deepEqual(w.announce(ann, 'ann', answer), [], 'a WebRTC answer gets no response')
  assert.deepEqual(
    cleo.takeReceived().map((m) => [m.answer!.sdp, m.offer_id]),
    [['yes', 'x']],
  )
  assert.deepEqual(w.swarmCounts, [1, 2], 'a WebRTC answer does not change the swarm')
})

test('removes a peer when it stops or its socket closes', (t) => {
  const w = new Fixture(t)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  w.announce(bob, 'bob')
  const [reply] = w.announce(ann, 'ann', { event: 'stopped' })
  assert.equal(reply!.incomplete, 1)
  w.tracker.onClientClosed(bob)
  w.advanceSeconds(1)
  assert.deepEqual(w.swarmCounts, [0, 0])
})

test('with two connections of one peer, the first gets offers, both get answers, and the peer stays until both leave', (t) => {
  const w = new Fixture(t)
  const [first, second, other] = [new FakeClient(), new FakeClient(), new FakeClient()]
  w.announce(first, 'ann')
  w.announce(second, 'ann')
  w.announce(other, 'bob', offers('1'))
  assert.deepEqual([first.takeReceived().length, second.takeReceived().length], [1, 0])
  w.announce(other, 'bob', {
    answer: { type: 'answer', sdp: 'x' },
    to_peer_id: 'ann'.padEnd(20, '-'),
    offer_id: 'x',
  })
  assert.deepEqual([first.takeReceived().length, second.takeReceived().length], [1, 1])
  w.announce(second, 'ann', { event: 'stopped' })
  assert.deepEqual(w.swarmCounts, [0, 2])
  w.tracker.onClientClosed(first)
  w.advanceSeconds(1)
  assert.deepEqual(w.swarmCounts, [0, 1])
})

test("impersonating connections cannot evict a peer's first connection or remove the peer", (t) => {
  const w = new Fixture(t)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  const others = Array.from({ length: 8 }, () => new FakeClient())
  for (const other of others) w.announce(other, 'ann')
  w.announce(ann, 'ann')
  for (const other of others) w.announce(other, 'ann')
  for (const other of others) w.tracker.onClientClosed(other)
  w.advanceSeconds(1)
  w.announce(bob, 'bob', offers('1'))
  assert.deepEqual(w.swarmCounts, [0, 2])
  assert.equal(ann.takeReceived().length, 1)
})

test("denying an impostor's network keeps the peer's first connection", (t) => {
  const w = new Fixture(t)
  const [ann, impostor, bob] = [new FakeClient(), new FakeClient(), new FakeClient()]
  impostor.from = { v6: false, words: Int32Array.of(0x09090909, 0, 0, 0) }
  w.announce(ann, 'ann')
  w.announce(impostor, 'ann')
  w.replica.applyEntry(deniedNetworksChangeEntry('add', 0, parseNetwork('9.9.9.0/24')!))
  w.advanceSeconds(5)
  w.announce(bob, 'bob', offers('1'))
  assert.deepEqual([w.swarmCounts, ann.takeReceived().length, impostor.announcedPeers.size], [[0, 2], 1, 0])
})

test('only the first connection of a peer can make it a seeder, which gets no offers from seeders', (t) => {
  const w = new Fixture(t)
  const [ann, impostor] = [new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  w.announce(impostor, 'ann', { left: 0, event: 'completed' })
  w.advanceSeconds(20)
  assert.deepEqual(w.swarmCounts, [0, 1])
  w.announce(ann, 'ann', { left: 0 })
  assert.deepEqual(w.swarmCounts, [1, 0])
})

test('a restarted replica without clients stops the offers for the sockets of its previous process', (t) => {
  const w = new Fixture(t)
  w.addRemotePeer('ann', { member: MEMBER_ID, incarnation: 0 })
  const { store } = w.replica
  const bit = ownerBitOf(store, MEMBER_ID, 0)
  assert.equal(memberOfOwnerBit(store, bit), MEMBER_ID)
  w.advanceSeconds(1)
  assert.equal(memberOfOwnerBit(store, bit), 0)
  w.tracker.runPeriodicChecks(w.nowMs)
  assert.equal(w.tracker.pendingChanges.usedSlotCount, 0, 'one change is enough')
})

test('hides the browsers of a denied torrent and relays nothing for them, until it is allowed again', (t) => {
  const w = new Fixture(t)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  w.announce(bob, 'bob', offers('1'))
  const [offer] = ann.takeReceived()
  w.replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, Buffer.from(INFO_HASH)))
  assert.equal(w.announce(ann, 'ann', offers('2'))[0]!['failure reason'], 'unregistered torrent')
  w.announce(ann, 'ann', answerTo(offer!))
  w.advanceSeconds(30)
  assert.deepEqual([w.swarmCounts, bob.received, w.counts.restored], [[0, 0], [], 0])
  w.replica.applyEntry(accessListChangeEntry(DENY_LIST, 'remove', 0, Buffer.from(INFO_HASH)))
  assert.deepEqual(w.swarmCounts, [0, 2])
})

test('fails an announce whose commit is rejected or uncertain, and queues only `maxAwaitingLeader` requests without a leader', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  w.replica.commitResultToReport = REFUSED
  assert.match(String(w.announce(ann, 'ann')[0]!['failure reason']), /cannot store this now/)
  w.replica.commitResultToReport = COMMIT_OUTCOME_UNKNOWN
  assert.match(String(w.announce(ann, 'ann')[0]!['failure reason']), /could not store this in time/)
  w.replica.commitResultToReport = APPLIED
  w.replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
  for (let i = 0; i < 3; i++)
    w.tracker.handleMessage(ann, JSON.stringify({ action: 'scrape', info_hash: INFO_HASH }), 1000)
  assert.deepEqual(
    ann.takeReceived().map((m) => m['failure reason']),
    ['tracker has no leader now'],
    'only the message beyond maxAwaitingLeader is rejected',
  )
  w.replica.sharedState.setState(1)
  w.tracker.runPeriodicChecks(1001)
  assert.equal(ann.takeReceived().length, 2)
})

test('keeps a peer whose timer is throttled, even if the lifetime of other peers is shorter', (t) => {
  const w = new Fixture(t, { settings: { intervalSeconds: 60, intervalMaxSeconds: 60 } })
  const ann = new FakeClient()
  for (const seconds of [70, 190, 290, 290]) {
    w.announce(ann, 'ann')
    w.advanceSeconds(seconds)
  }
  assert.deepEqual([w.swarmCounts, w.counts.restored], [[0, 1], 0])
  assert.equal(w.replica.store.readCounter('joins'), 1)
})

test('expires the torrent that an open socket no longer announces, and keeps its other torrent', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  const announceOther = () => w.announce(ann, 'ann', {}, 'o'.repeat(20))
  w.announce(ann, 'ann', { left: 0, event: 'started' })
  announceOther()
  w.advanceSeconds(60)
  announceOther()
  w.advanceSeconds(20)
  assert.deepEqual([w.swarmCounts, w.replica.store.webPeerCount, w.counts.expired], [[0, 0], 1, 1])
  assert.deepEqual(ann.takeReceived(), [{ action: 'announce', info_hash: INFO_HASH, interval: 10 }])
  assert.equal(w.announce(ann, 'ann', { left: 0 })[0]!.complete, 1)
})

test('keeps a peer whose announces fail while there is no leader', (t) => {
  const w = new Fixture(t, {}, 0)
  const ann = new FakeClient()
  w.announce(ann, 'ann')
  w.replica.sharedState.setLeaseUntil(0)
  for (let i = 0; i < 5; i++) {
    w.nowMs += 120_000
    const [reply] = w.announce(ann, 'ann')
    assert.deepEqual([reply!['failure reason'], reply!.interval], ['tracker has no leader now', 120])
  }
  w.replica.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
  w.advanceSeconds(20)
  assert.deepEqual([w.swarmCounts, w.counts.expired], [[0, 1], 0])
})

const [OWNER, FORWARDER] = [0, 1]

/** Connects two shards in memory, because real processes would need minutes. Only the owner has a tracker. */
function twoShards(t: TestContext) {
  const acceptors: ((channel: Channel, address: object) => void)[] = []
  const shards = [OWNER, FORWARDER].map((localShard) => {
    const open = (shard: number): Channel => {
      const [near, far] = Channel.createPair()
      acceptors[shard]!(far, {})
      return near
    }
    const proxy: ShardProxy = new ShardProxy({
      shards: {
        channels: { open, listen: (_: string, accept: (typeof acceptors)[0]) => acceptors.push(accept) },
        queue: { routes: { version: 0, localShard }, servesTorrent: () => localShard === OWNER },
        ownerOf: () => OWNER,
      } as unknown as ShardClient,
      counts: createWebCounts(),
      requestTimeoutMs: 3000,
      now: () => w.nowMs,
      handleRequest: (client, request, arrivedAtMs) =>
        localShard === OWNER
          ? w.tracker.handleRequest(client, request, w.nowMs, arrivedAtMs)
          : proxy.proxy(client, request as Parameters<ShardProxy['proxy']>[1], arrivedAtMs),
      reject: () => assert.fail('a request was rejected'),
      onClientClosed: (client) => w.tracker.onClientClosed(client),
    })
    return proxy
  })
  const w: Fixture = new Fixture(t, {}, 2, shards[OWNER])
  return { w, shards }
}

test("a page's swarms in other shards lengthen its interval", (t) => {
  const { w, shards } = twoShards(t)
  const client = new FakeClient()
  const state = { seeder: false, downloadedBytes: 0, uploadedBytes: 0 }
  const announce = { kind: 'announce', infoHash: INFO_HASH, peerId: idOf('ann'), ...state } as const
  const forwarder = new Fixture(t)
  for (let i = 0; i < 5; i++) forwarder.announce(client, 'ann', {}, `${i}`.padEnd(20))
  shards[FORWARDER]!.proxy(client, { ...announce, event: 'none', offers: [] }, w.nowMs)
  w.advanceSeconds(1)
  assert.equal(client.received[0]!.interval, 20)
})

test('the replica that holds the socket does not announce an expired peer again after a failover', (t) => {
  const { w, shards } = twoShards(t)
  const client = new FakeClient()
  const announce = (peerId: string, seeder: boolean): void => {
    const ids = { infoHash: INFO_HASH, peerId: peerId.padEnd(20, '-') }
    const state = { seeder, downloadedBytes: 0, uploadedBytes: 0 }
    shards[FORWARDER]!.proxy(
      client,
      { kind: 'announce', ...ids, ...state, event: 'none', offers: [] },
      w.nowMs,
    )
  }
  announce('silent', true)
  for (let round = 0; round < 3; round++) {
    announce('live', false)
    w.advanceSeconds(60)
  }
  assert.deepEqual(w.swarmCounts, [0, 1])
  shards[OWNER]!.closeRemoteClients('failover')
  w.advanceSeconds(2)
  assert.deepEqual(w.swarmCounts, [0, 0])
  shards[FORWARDER]!.runPeriodicChecks(w.nowMs)
  w.advanceSeconds(1)
  assert.deepEqual(w.swarmCounts, [0, 1])
})

test('expires the silent half of 10,000 peers', (t) => {
  const w = new Fixture(t, { maxPendingChanges: 256 })
  const clients = Array.from({ length: 10_000 }, () => new FakeClient())
  for (const [i, client] of clients.entries()) {
    client.from.words[0] = 0x08 | (i << 8)
    w.nowMs += 10
    w.announce(client, `-p${i}`, { left: i % 2 })
  }
  // The first peers got short intervals.
  for (const [i, client] of clients.entries()) w.announce(client, `-p${i}`, { left: i % 2 })
  assert.deepEqual(w.swarmCounts, [5000, 5000])
  for (let round = 0; round < 3; round++) {
    for (let i = 1; i < clients.length; i += 2) w.announce(clients[i]!, `-p${i}`)
    w.advanceSeconds(120)
  }
  assert.deepEqual([w.swarmCounts, w.counts.expired, w.counts.restored], [[0, 5000], 5000, 0])
})

test('a peer_id that differs only in its first bytes cannot replace another peer', (t) => {
  const w = new Fixture(t)
  const [ann, impostor, bob] = [new FakeClient(), new FakeClient(), new FakeClient()]
  w.announce(ann, 'ann')
  w.announce(impostor, 'Xnn')
  w.announce(impostor, 'Xnn', { event: 'stopped' })
  w.announce(bob, 'bob', offers('1'))
  assert.deepEqual([ann.takeReceived().length, impostor.takeReceived().length, w.swarmCounts], [1, 0, [0, 2]])
})

test('stores peers again that expired while this replica was partitioned', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  w.announce(ann, 'ann')
  w.replica.advanceTime(120_000)
  assert.deepEqual(w.swarmCounts, [0, 0])
  w.advanceSeconds(2)
  assert.deepEqual([w.swarmCounts, w.counts.restored], [[0, 1], 1])
})

test('removes thousands of disconnected peers gradually, and all peers with one change at shutdown', (t) => {
  const w = new Fixture(t, { maxPendingChanges: 256 })
  const clients = Array.from({ length: 3000 }, () => new FakeClient())
  for (const [i, client] of clients.entries()) w.announce(client, `-p${i}`)
  assert.deepEqual(w.swarmCounts, [0, 3000])
  for (const client of clients.slice(0, 2000)) w.tracker.onClientClosed(client)
  const [reply] = w.announce(clients[2500]!, '-p2500', { event: 'completed', left: 0 })
  assert.equal(reply!.complete, 1, 'connected peers are served during the removals')
  w.advanceSeconds(20)
  assert.deepEqual(w.swarmCounts, [1, 999])
  w.tracker.stop(w.nowMs)
  w.commitPeerChangesAndRespondToClients()
  w.replica.advanceTime(4000)
  assert.deepEqual([w.replica.store.webPeerCount, w.replica.store.peerCount], [0, 0])
})

test('at the 32 MiB limit on buffered offers, drops further offers, or rejects their announces if there is no leader', (t) => {
  const w = new Fixture(t, {}, 1000)
  const offer = { offer: { type: 'offer', sdp: 'x'.repeat(32 * 1024) }, offer_id: 'x' }
  const clients = Array.from({ length: 104 }, () => new FakeClient())
  const all = () => {
    for (const [i, client] of clients.entries()) {
      const message = { action: 'announce', info_hash: INFO_HASH, peer_id: `${i}`.padEnd(20, '-'), left: 1 }
      w.tracker.handleMessage(client, JSON.stringify({ ...message, offers: Array(10).fill(offer) }), w.nowMs)
    }
  }
  all()
  // 102 times 320 KiB is just below 32 MiB.
  assert.equal(w.counts.offersOverBudget, 20)
  w.commitPeerChangesAndRespondToClients()
  assert(clients.every((client) => client.takeReceived()[0]!.action === 'announce'))
  w.replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
  all()
  assert.deepEqual([w.tracker.waitingRequestCount, announceCount(w.tracker.pipeline, 'no_leader')], [102, 2])
  w.tracker.runPeriodicChecks(w.nowMs + 3001)
  all()
  assert.deepEqual(
    [w.tracker.waitingRequestCount, announceCount(w.tracker.pipeline, 'no_leader')],
    [102, 102 + 4],
  )
})

test('accounts traffic to a passkey, lowers its peer count when the socket closes, and removes the peer on revocation', (t) => {
  const w = new Fixture(t, { settings: { passkeys: 'required' } })
  const { store } = w.replica
  const initialSigningKeyBytes = new Uint8Array(64).fill(3)
  w.replica.applyEntry(
    addCredentialEntry({
      kind: 'passkey',
      name: 'ada',
      maxPeers: 1,
      createdAtSeconds: 1,
      proposalId: 1,
      initialSigningKeyBytes,
    }),
  )
  const { generation: keyGeneration, signingKey } = readSigningKeys(store)
  const ada = () => findCredentialByName(store, 'passkey', 'ada')!
  const text = encodePasskey({ ...ada(), signingKey: signingKey!, keyGeneration })
  const client = (): FakeClient => {
    const created = new FakeClient()
    created.credential.parsePasskeyText(text, 0, text.length)
    return created
  }
  const outcomesOf = (message: Message[]): unknown =>
    message.map((item) => item['failure reason'] ?? item.action)
  const [ann, bob] = [client(), client()]
  assert.deepEqual(outcomesOf(w.announce(ann, 'ann', { event: 'started' })), ['announce'])
  assert.deepEqual(outcomesOf(w.announce(bob, 'bob', { event: 'started' })), [
    'too many peers with this passkey',
  ])
  w.advanceSeconds(60)
  w.announce(ann, 'ann', { downloaded: 1000, uploaded: 70 })
  assert.deepEqual([ada().downloadedBytes, ada().uploadedBytes, ada().peers], [1000, 70, 1])
  const impostor = client()
  w.announce(impostor, 'ann', { downloaded: 1000, uploaded: 70 })
  w.registry.register(
    INFO_HASH + 'ann'.padEnd(20, '-'),
    impostor,
    { seeder: false, downloadedBytes: 1e9, uploadedBytes: 0 },
    w.nowMs,
  )
  w.tracker.onClientClosed(impostor)
  w.tracker.onClientClosed(ann)
  w.advanceSeconds(1)
  assert.deepEqual(
    [ada().downloadedBytes, ada().peers],
    [1000, 0],
    "another connection's totals do not count",
  )
  w.announce(bob, 'bob', { event: 'started' })
  w.advanceSeconds(60)
  const { admission } = w.tracker.pipeline
  const limit = t.mock.method(admission!.rateLimiter, 'admitPasskey', () => false)
  assert.deepEqual(outcomesOf(w.announce(bob, 'bob', { event: 'stopped', uploaded: 30 })), [
    'too many announces, try again',
  ])
  limit.mock.restore()
  w.advanceSeconds(1)
  assert.deepEqual([ada().uploadedBytes, ada().peers], [100, 0], 'a browser does not repeat its leave')
  assert.deepEqual(outcomesOf(w.announce(bob, 'bob', { event: 'started' })), ['announce'])
  assert.equal(store.webPeerCount, 1)
  w.replica.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'ada' }))
  w.advanceSeconds(17)
  assert.equal(store.webPeerCount, 0)
})

test('rate-limits a flood of peers from one address and serves other addresses', (t) => {
  const w = new Fixture(t, { maxPendingChanges: 8192 }, 1000)
  let refused = 0
  for (let i = 0; i < 4000; i++) {
    if (i % 100 === 0) w.nowMs += 20
    // Torrents per socket are limited, so a flood uses many sockets.
    const client = new FakeClient()
    const [reply] = w.announce(client, `f${i}`, {}, String(i % 50).padEnd(20, 'x'))
    if (String(reply!['failure reason']).startsWith('too many announces')) refused++
    if (i % 100 !== 50) continue
    const honest = new FakeClient()
    honest.from = { v6: false, words: Int32Array.of(0x02020208 + i, 0, 0, 0) }
    assert.equal(w.announce(honest, `h${i}`)[0]!['failure reason'], undefined)
  }
  assert.ok(refused > 2000, `${refused} of 4000`)
  assert.equal(announceCount(w.tracker.pipeline, 'rate_limited'), refused)
  assert.equal(
    w.announce(new FakeClient(), 'f1', { event: 'stopped' }, '1'.padEnd(20, 'x'))[0]!['failure reason'],
    undefined,
  )
})

test('rejects a message past its deadline, and removes the peer of a late stopped announce', (t) => {
  const w = new Fixture(t)
  const client = new FakeClient()
  w.announce(client, 'a', { left: 0 })
  const sendLate = (event: string) => {
    const message = { action: 'announce', info_hash: INFO_HASH, peer_id: 'a'.padEnd(20, '-'), left: 1, event }
    w.tracker.handleMessage(client, JSON.stringify(message), w.nowMs, w.nowMs - 60_000)
    w.advanceSeconds(1)
    assert.match(String(client.takeReceived()[0]!['failure reason']), /in time/)
  }
  sendLate('started')
  assert.deepEqual(w.swarmCounts, [1, 0])
  sendLate('stopped')
  assert.deepEqual(w.swarmCounts, [0, 0])
})

test('a stopped announce whose commit times out does not undo a later join', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  w.announce(ann, 'ann')
  w.replica.commitResultToReport = null
  w.announce(ann, 'ann', { event: 'stopped' })
  w.advanceSeconds(2)
  w.announce(ann, 'ann', { event: 'started' })
  w.advanceSeconds(2)
  w.replica.commitResultToReport = APPLIED
  w.commitPeerChangesAndRespondToClients()
  const failures = ann.takeReceived().map((message) => message['failure reason'])
  assert.deepEqual(failures, ['tracker could not store this in time', undefined])
  w.advanceSeconds(5)
  assert.deepEqual(w.swarmCounts, [0, 1])
})

test('does not serve a message whose wait for a leader ended after its deadline', (t) => {
  const w = new Fixture(t)
  const client = new FakeClient()
  w.replica.sharedState.setLeaseUntil(0)
  w.announce(client, 'a')
  w.replica.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
  w.nowMs += 60_000
  w.advanceSeconds(1)
  assert.deepEqual([w.swarmCounts, announceCount(w.tracker.pipeline, 'no_leader')], [[0, 0], 1])
})

test('a committed announce waits for a replica thread that is preempted while it modifies the swarm', (t) => {
  const w = new Fixture(t)
  const { tracker, replica } = w
  const toggleSeqlock = (): void => void replica.store.torrentRecords[TORRENT.offsets.seqlock]!++
  const announceDuringWrite = (peerId: string): FakeClient => {
    const client = new FakeClient()
    const message = { action: 'announce', info_hash: INFO_HASH, peer_id: peerId.padEnd(20, '-'), left: 1 }
    tracker.handleMessage(client, JSON.stringify(message), w.nowMs)
    tracker.pendingChanges.publishToReplicaThread(replica.sharedState)
    replica.applyQueuedChanges()
    toggleSeqlock()
    for (let i = 0; i < 100; i++) tracker.respondAfterCommits(w.nowMs)
    assert.deepEqual(client.received, [])
    return client
  }
  const ann = announceDuringWrite('ann')
  toggleSeqlock()
  tracker.respondAfterCommits(w.nowMs)
  assert.equal(ann.received[0]!.incomplete, 1)

  const bob = announceDuringWrite('bob')
  tracker.runPeriodicChecks(w.nowMs + 3001)
  assert.equal(tracker.respondAfterCommits(w.nowMs), false, 'the request timeout ends the retries')
  assert.match(String(bob.received[0]!['failure reason']), /in time/)
})

test('counts the peers that a full replica refuses, but not those over the share of their address', (t) => {
  const f = new Fixture(t)
  const state = { seeder: false, downloadedBytes: 0, uploadedBytes: 0 }
  const addPeers = (address: number): FakeClient => {
    const client = Object.assign(new FakeClient(), {
      from: { v6: false, words: Int32Array.of(address, 0, 0, 0) },
    })
    while (f.registry.register(`${f.registry.size}`, client, state, f.nowMs));
    return client
  }
  assert.match(JSON.stringify(f.announce(addPeers(8), 'greedy')), /too many WebTorrent peers/)
  assert.equal(f.counts.refusedFull, 0)
  for (let i = 1; f.registry.size < MAX_PEERS_PER_REPLICA; i++) addPeers(8 + (i << 8))
  assert.match(JSON.stringify(f.announce(new FakeClient(), 'new')), /too many WebTorrent peers/)
  assert.equal(f.counts.refusedFull, 1)
})
