// Tests the HTTP front end over real sockets against a real swarm table.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { externalIpText } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import {
  type AnnounceReply,
  type FailureReply,
  scrapeQuery,
  strictAnnounceReply,
} from '@skep/wire/tracker/http-tracker.ts'
import { announceCount } from '../../announce/fixtures/counts.ts'
import { accessListChangeEntry } from '../../swarm/entries/entry.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import { DENY_LIST } from '../../swarm/table/access.ts'
import { APPLIED, COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../threads/outcome.ts'
import { SERVING, WAITING_FOR_LEADER_OR_LEASE } from '../../threads/state.ts'
import {
  announce,
  expectAnnounceFailure,
  get,
  peerPorts,
  scrape,
  setUp,
  testAnnounceQuery,
  twentyBytesFilledWith,
  waitUntil,
} from './fixtures/client.ts'

// The `bencode` npm package has no type declarations, so its type is written out here.
const referenceBencode: { decode(bytes: Uint8Array): Record<string, unknown> } = (
  await import('bencode' as string)
).default

const sharedSetup = await setUp(null)

test('an announcing peer is included in the seeder and leecher counts of its response, but not in the peer list', async () => {
  const overrides = { infoHash: twentyBytesFilledWith(11) }
  const first = await announce(sharedSetup, 1, overrides)
  assert.deepEqual([first.complete, first.incomplete, first.peers.length], [0, 1, 0])
  const second = await announce(sharedSetup, 2, { ...overrides, left: 0 })
  assert.deepEqual([second.complete, second.incomplete, second.downloaded], [1, 1, 0])
  assert.deepEqual(second.peers, [{ address: '127.0.0.1', port: 7001 }])
  assert.equal(externalIpText(second.externalIp!), '127.0.0.1')
  assert(second.intervalSeconds > 1600 && second.intervalSeconds <= 1800)
  assert.equal(second.minIntervalSeconds, 60)
  assert.deepEqual(peerPorts(await announce(sharedSetup, 1, overrides)), [7002])
})

test('the completed and stopped events update the swarm counts, and a stopping peer gets no peers', async () => {
  const overrides = { infoHash: twentyBytesFilledWith(12) }
  await announce(sharedSetup, 1, overrides)
  await announce(sharedSetup, 2, overrides)
  const done = await announce(sharedSetup, 1, { ...overrides, left: 0, event: 'completed' })
  assert.deepEqual([done.complete, done.incomplete, done.downloaded], [1, 1, 1])
  const gone = await announce(sharedSetup, 2, { ...overrides, event: 'stopped' })
  assert.deepEqual([gone.complete, gone.incomplete, gone.peers.length], [1, 0, 0])
  const { files } = await scrape(sharedSetup.port, twentyBytesFilledWith(12), twentyBytesFilledWith(13))
  assert.deepEqual(files.get('0c'.repeat(20)), { complete: 1, downloaded: 1, incomplete: 0 })
  assert.deepEqual(files.get('0d'.repeat(20)), { complete: 0, downloaded: 0, incomplete: 0 })
})

test('an independent bencode decoder reads announce and scrape responses', async () => {
  const overrides = { infoHash: twentyBytesFilledWith(14) }
  await announce(sharedSetup, 1, overrides)
  const compact = referenceBencode.decode(
    (await get(sharedSetup.port, `/announce?${testAnnounceQuery(2, overrides)}`)).body,
  )
  assert.deepEqual([...(compact.peers as Uint8Array)], [127, 0, 0, 1, 7001 >> 8, 7001 & 255])
  const list = referenceBencode.decode(
    (await get(sharedSetup.port, `/announce?${testAnnounceQuery(2, { ...overrides, compact: false })}`)).body,
  )
  const [peer] = list.peers as { ip: Uint8Array; port: number }[]
  assert.deepEqual([Buffer.from(peer!.ip).toString(), peer!.port], ['127.0.0.1', 7001])
  const counts = referenceBencode.decode(
    (await get(sharedSetup.port, `/scrape?${scrapeQuery([twentyBytesFilledWith(14)])}`)).body,
  )
  assert.deepEqual(Object.values(counts.files as object), [{ complete: 0, downloaded: 0, incomplete: 2 }])
})

test('includes peer IDs in dictionary responses if they are stored and no_peer_id is not set', async (t) => {
  const setup = await setUp(t, { hosts: ['127.0.0.1', '::1'] }, { storesPeerDetails: true })
  await announce(setup, 1)
  await announce(setup, 2, {}, { host: '::1' })
  const list = await announce(setup, 3, { compact: false })
  const ids = list.peers.map(({ address, port, peerId }) => `${address} ${port} ${peerId?.[0]}`)
  assert.deepEqual(ids.sort(), ['127.0.0.1 7001 65', '::1 7002 66'])
  const without = await announce(setup, 3, { compact: false, noPeerId: true })
  assert.deepEqual(
    without.peers.map((peer) => peer.peerId),
    [undefined, undefined],
  )
})

test('stores IPv6 clients as IPv6 peers and IPv4-mapped clients as IPv4 peers', async (t) => {
  const setup = await setUp(t, { hosts: ['::'] })
  await announce(setup, 1, {}, { host: '::1' })
  const mapped = await announce(setup, 2, {}, { host: '127.0.0.1' })
  assert.equal(externalIpText(mapped.externalIp!), '127.0.0.1')
  const third = await announce(setup, 3, {}, { host: '::1' })
  assert.equal(externalIpText(third.externalIp!), '::1')
  assert.deepEqual(third.peers, [
    { address: '127.0.0.1', port: 7002 },
    { address: '::1', port: 7001 },
  ])
})

test('listens on 0.0.0.0 and :: with the same port number', async (t) => {
  const setup = await setUp(t, { hosts: ['0.0.0.0', '::'] })
  assert.deepEqual(setup.frontEnd.hosts, ['0.0.0.0', '::'])
  await announce(setup, 1, {}, { host: '127.0.0.1' })
  assert.equal((await announce(setup, 2, {}, { host: '::1' })).peers.length, 1)
})

test('responds to malformed requests with a failure reason', async () => {
  assert.match((await expectAnnounceFailure(sharedSetup.port, '/announce')).reason, /info_hash is missing/)
  assert.match(
    (await expectAnnounceFailure(sharedSetup.port, `/announce?${testAnnounceQuery(1, { port: 65536 })}`))
      .reason,
    /port/,
  )
  assert.match((await expectAnnounceFailure(sharedSetup.port, '/scrape')).reason, /full scrape is disabled/)
  const reply = await expectAnnounceFailure(sharedSetup.port, '/announce?info_hash=abc')
  assert.match(reply.reason, /20 bytes/)
  assert.equal(reply.intervalSeconds, 1800)
})

test('rejects an announce for a denied torrent and tells the client when to retry', async (t) => {
  const setup = await setUp(t)
  setup.replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(5)))
  const reply = await expectAnnounceFailure(
    setup.port,
    `/announce?${testAnnounceQuery(1, { infoHash: twentyBytesFilledWith(5) })}`,
  )
  assert.equal(reply.reason, 'unregistered torrent')
  assert.equal(reply.retryIn, 60)
  await announce(setup, 1, { infoHash: twentyBytesFilledWith(6) })
})

test('after a torrent is put on the deny list, rejects an announce that awaited commit, but still removes a stopping peer', async (t) => {
  const setup = await setUp(t)
  const { replica, frontEnd, port } = setup
  const overrides = { infoHash: twentyBytesFilledWith(5) }
  await announce(setup, 1, overrides)
  replica.commitResultToReport = null
  const pending = expectAnnounceFailure(port, `/announce?${testAnnounceQuery(2, overrides)}`)
  await waitUntil(() => frontEnd.counters().pendingNow === 1)
  replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(5)))
  replica.commitResultToReport = APPLIED
  replica.applyQueuedChanges()
  assert.equal((await pending).reason, 'unregistered torrent')
  const left = await expectAnnounceFailure(
    port,
    `/announce?${testAnnounceQuery(1, { ...overrides, event: 'stopped' })}`,
  )
  assert.equal(left.reason, 'unregistered torrent')
  assert.equal(replica.store.readCounter('leaves'), 1)
})

test('uses X-Forwarded-For from a trusted proxy and ignores it from other clients', async (t) => {
  const setup = await setUp(t, { trustedProxies: ['127.0.0.0/8'] })
  const via = (address: string) => ({ headers: { 'X-Forwarded-For': address } })
  const direct = await announce(sharedSetup, 1, { infoHash: twentyBytesFilledWith(15) }, via('198.18.0.1'))
  assert.equal(externalIpText(direct.externalIp!), '127.0.0.1')
  const claimed = await get(sharedSetup.port, `/announce?${testAnnounceQuery(2)}&ip=8.8.8.8`)
  assert.equal(externalIpText((strictAnnounceReply(claimed.body) as AnnounceReply).externalIp!), '127.0.0.1')
  const client = await announce(setup, 1, {}, via('1.1.1.1, 8.8.4.4, 127.0.0.9'))
  assert.equal(externalIpText(client.externalIp!), '8.8.4.4')
  assert.deepEqual((await announce(setup, 2, {}, via('8.8.4.5'))).peers, [{ address: '8.8.4.4', port: 7001 }])
  const bogon = await expectAnnounceFailure(setup.port, `/announce?${testAnnounceQuery(4)}`, via('0.1.2.3'))
  assert.equal(bogon.reason, '0.1.2.3 is not a valid peer address')
})

test('returns all torrents in a full scrape when that is enabled', async (t) => {
  const setup = await setUp(t, { fullScrape: true })
  await announce(setup, 1, { infoHash: twentyBytesFilledWith(2) })
  await announce(setup, 1, { infoHash: twentyBytesFilledWith(3), left: 0 })
  const { files } = await scrape(setup.port)
  assert.deepEqual(
    [...files].map(([name, { complete, incomplete }]) => [name.slice(0, 2), complete, incomplete]),
    [
      ['02', 0, 1],
      ['03', 1, 0],
    ],
  )
})

test('returns 503 with a retry time for temporary failures, including a full disk', async (t) => {
  const { replica, port } = await setUp(t)
  replica.commitResultToReport = REFUSED
  assert.match(
    (await expectAnnounceFailure(port, `/announce?${testAnnounceQuery(1)}`, {}, 503)).reason,
    /cannot store this now/,
  )
  replica.commitResultToReport = COMMIT_OUTCOME_UNKNOWN
  const unknown = await get(port, `/announce?${testAnnounceQuery(1)}`)
  assert.deepEqual([unknown.status, unknown.headers['retry-after']], [503, '5'])
  const { retryIn, intervalSeconds } = strictAnnounceReply(unknown.body) as FailureReply
  assert.deepEqual([retryIn, intervalSeconds], [1, 60])
  replica.commitResultToReport = APPLIED
  replica.sharedState.setDiskFull(true)
  assert.match(
    (await expectAnnounceFailure(port, `/announce?${testAnnounceQuery(2)}`, {}, 503)).reason,
    /cannot store this now/,
  )
})

test('sets an interval of at least 1800 s on permanent failures', async (t) => {
  const { replica, port } = await setUp(t, {}, { settings: { allowPrivate: 'off', intervalSeconds: 60 } })
  replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(5)))
  for (const path of ['/announce', `/announce?${testAnnounceQuery(1)}`, '/scrape'])
    assert.equal((await expectAnnounceFailure(port, path)).intervalSeconds, 1800)
  const open = await setUp(t, {}, { settings: { intervalSeconds: 7200, intervalMaxSeconds: 7200 } })
  open.replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(5)))
  const denied = await expectAnnounceFailure(
    open.port,
    `/announce?${testAnnounceQuery(1, { infoHash: twentyBytesFilledWith(5) })}`,
  )
  assert.equal(denied.intervalSeconds, 7200)
})

test('omits the minimum interval when it is configured as 0', async (t) => {
  const setup = await setUp(t, { minIntervalSeconds: 0 })
  const reply = await announce(setup, 1)
  assert.equal(reply.minIntervalSeconds, undefined)
  assert.equal((await scrape(setup.port, twentyBytesFilledWith(1))).minRequestIntervalSeconds, undefined)
})

test('gives the whole interval as the minimum only to clients that use it as their period', async (t) => {
  const setup = await setUp(t)
  const clients = [
    ['A2-1-37-0-', 5],
    ['-rQ9000-', 5],
    ['-lt0D80-', 0],
    ['-lt0D80-', 5],
    ['-LT20B0-', 0],
  ] as const
  const isWhole: boolean[] = []
  for (const [n, [prefix, left]] of clients.entries()) {
    const reply = await announce(setup, n, { peerId: Buffer.from(prefix.padEnd(20, `${n}`)), left })
    isWhole.push(reply.minIntervalSeconds === reply.intervalSeconds)
  }
  assert.deepEqual(isWhole, [true, true, true, false, false])
})

test('times out an announce that waits for its commit, and frees its slot when the commit result arrives', async (t) => {
  const { replica, port, frontEnd } = await setUp(t, { requestTimeoutMs: 100 }, { maxPendingChanges: 1 })
  replica.commitResultToReport = null
  assert.equal((await get(port, `/announce?${testAnnounceQuery(1)}`)).status, 503)
  assert.match(
    (await expectAnnounceFailure(port, `/announce?${testAnnounceQuery(2)}`, {}, 503)).reason,
    /busy/,
  )
  assert.deepEqual([announceCount(frontEnd, 'commit_unknown'), announceCount(frontEnd, 'busy')], [1, 1])
  replica.commitResultToReport = APPLIED
  replica.applyQueuedChanges()
  await waitUntil(() => frontEnd.counters().pendingNow === 0)
  assert.deepEqual(peerPorts(await announce({ port }, 2)), [7001])
})

test('without a leader, queues a bounded number of requests and serves them once there is one', async (t) => {
  const { replica, port, frontEnd } = await setUp(t, { maxAwaitingLeader: 2 })
  replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
  const first = announce({ port }, 1)
  const second = scrape(port, twentyBytesFilledWith(1))
  await waitUntil(() => frontEnd.counters().waitingNow === 2)
  assert.match(
    (await expectAnnounceFailure(port, `/announce?${testAnnounceQuery(3)}`, {}, 503)).reason,
    /no leader/,
  )
  assert.equal((await get(port, '/livez')).status, 200)
  replica.sharedState.setState(SERVING)
  assert.equal((await first).incomplete, 1)
  assert.equal((await second).files.size, 1)
  assert.equal(announceCount(frontEnd), 2)
})

test('returns 503 if no leader appears in time', async (t) => {
  const { replica, port } = await setUp(t, { requestTimeoutMs: 100 })
  replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
  assert.match(
    (await expectAnnounceFailure(port, `/announce?${testAnnounceQuery(1)}`, {}, 503)).reason,
    /no leader/,
  )
})

test('delays requests while the read lease is expired', async (t) => {
  const { replica, port, frontEnd } = await setUp(t)
  replica.sharedState.setLeaseUntil(1)
  const pending = announce({ port }, 1)
  await waitUntil(() => frontEnd.counters().waitingNow === 1)
  replica.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
  await pending
})

test('stores an announce even if its client disconnects before the commit', async (t) => {
  disableNativeCalls(t)
  const { replica, port, frontEnd } = await setUp(t)
  replica.commitResultToReport = null
  const socket = connect(port, '127.0.0.1')
  socket.write(`GET /announce?${testAnnounceQuery(1)} HTTP/1.1\r\nHost: t\r\n\r\n`)
  await waitUntil(() => frontEnd.counters().pendingNow === 1)
  socket.resetAndDestroy()
  await waitUntil(() => frontEnd.counters().connectionsNow === 0)
  replica.commitResultToReport = APPLIED
  replica.applyQueuedChanges()
  await waitUntil(() => frontEnd.counters().clientDisconnected === 1)
  assert.deepEqual(peerPorts(await announce({ port }, 2)), [7001])
})

test('on shutdown, completes pending requests and rejects new ones', async (t) => {
  const { replica, port, frontEnd } = await setUp(t)
  replica.commitResultToReport = null
  const pending = announce({ port }, 1)
  await waitUntil(() => frontEnd.counters().pendingNow === 1)
  const keepAlive = connect(port, '127.0.0.1')
  await waitUntil(() => frontEnd.counters().connectionsNow === 2)
  const stopped = frontEnd.stop()
  keepAlive.write(`GET /announce?${testAnnounceQuery(2)} HTTP/1.1\r\nHost: t\r\n\r\n`)
  const [refusal] = (await once(keepAlive, 'data')) as [Buffer]
  assert.match(refusal.toString('latin1'), /503 [\s\S]*tracker is stopping/)
  replica.commitResultToReport = APPLIED
  replica.applyQueuedChanges()
  assert.equal((await pending).incomplete, 1)
  await stopped
  await assert.rejects(get(port, '/livez'), { code: 'ECONNREFUSED' })
})

test('on shutdown, serves a connection that waits to be accepted instead of resetting it', async (t) => {
  const { port, frontEnd } = await setUp(t)
  const queued = connect(port, '127.0.0.1')
  await once(queued, 'connect')
  queued.write(`GET /announce?${testAnnounceQuery(1)} HTTP/1.0\r\n\r\n`)
  const stopped = frontEnd.stop()
  assert.match(String((await once(queued, 'data'))[0]), /^HTTP\/1.1 200/)
  await stopped
})

test('the error for a port in use names the port and --http-port', async () => {
  await assert.rejects(setUp(null, { port: sharedSetup.port }), {
    name: 'ListenError',
    code: 'EADDRINUSE',
    message: new RegExp(`${sharedSetup.port}.*--http-port`),
  })
})

test('a committed announce waits for a replica thread that is preempted while it modifies the swarm', async (t) => {
  const setup = await setUp(t)
  const { replica } = setup
  replica.commitResultToReport = null
  const response = get(setup.port, `/announce?${testAnnounceQuery(1)}`)
  await waitUntil(() => setup.frontEnd.counters().pendingNow === 1)
  await setImmediate()
  replica.commitResultToReport = APPLIED
  replica.applyQueuedChanges()
  replica.store.torrentRecords[TORRENT.offsets.seqlock]!++
  for (let i = 0; i < 100; i++) await setImmediate()
  replica.store.torrentRecords[TORRENT.offsets.seqlock]!++
  assert.equal((await response).status, 200)
})
