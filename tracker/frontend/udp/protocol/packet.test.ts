// Tests the packet handler without a socket: quirks of real clients, limits and random input.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import {
  type AnnounceRequest,
  decodeUdpResponse,
  encodeRequest,
  type UdpResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { announceCount, requestCountsOf } from '../../../announce/fixtures/counts.ts'
import type { OutcomeName } from '../../../announce/outcomes.ts'
import { accessListChangeEntry, WORDS_PER_QUEUED_REFRESH } from '../../../swarm/entries/entry.ts'
import { DENY_LIST } from '../../../swarm/table/access.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import { APPLIED, COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../../threads/outcome.ts'
import { allocateFrontEndRings } from '../../../threads/producer.ts'
import { LocalReplica } from '../fixtures/local-replica.ts'
import {
  checkResponseToFuzzedDatagram,
  createFuzzFixture,
  createPacketFixture,
  type PacketHandlerFixture,
} from '../fixtures/packet-bench.ts'
import { UDP_COUNTER_NAMES, type UdpCounter } from '../socket/counters.ts'

function addressBytes(text: string): Uint8Array {
  return (text.includes(':') ? parseIPv6(text) : parseIPv4(text))!
}

/** Creates a tracker whose changes are applied when `commit` is called, with helpers that act as clients. */
function setUpTracker(
  settings: Partial<Settings> = {},
  options: {
    maxResponseBytes?: number
    pendingCount?: number
    storesPeerDetails?: boolean
    isOverloaded?: boolean
  } = {},
) {
  const replica = new LocalReplica(16 << 20, settings, options.storesPeerDetails)
  const changeRingBuffers = allocateFrontEndRings(options.pendingCount ?? 256, 256)
  replica.attachWorkerRings(changeRingBuffers)
  const bench = createPacketFixture(replica.storeBuffers, {
    floodThreshold: options.isOverloaded === true ? 1 : 0,
    changeRingBuffers,
    requestTimeoutMs: 3500,
    ...options,
  })
  if (options.isOverloaded === true)
    bench.packetHandler.pipeline.admission!.rateLimiter.admitAddress = () => false
  const connect = (from: string): Uint8Array => {
    const response = bench.handle(encodeRequest({ kind: 'connect', transactionId: 1 }), addressBytes(from), 1)
    return response!.slice(8, 16)
  }
  const bytes = (from: string, fields: Partial<AnnounceRequest>): Uint8Array =>
    encodeRequest({
      kind: 'announce',
      connectionId: new DataView(connect(from).buffer).getBigUint64(0),
      transactionId: 7,
      infoHash: hashFromNumber(1),
      peerId: hashFromNumber(99),
      downloaded: 0n,
      left: 1n,
      uploaded: 0n,
      event: 2,
      ip: 0,
      key: 0,
      numWant: -1,
      port: 6881,
      urlData: new Uint8Array(0),
      ...fields,
    })
  const family = (from: string) => (from.includes(':') && !from.includes('.') ? 6 : 4)
  const decode = (from: string, response: Uint8Array | null): UdpResponse | null =>
    response === null ? null : (decodeUdpResponse(response, family(from)) as UdpResponse)
  const commit = () => {
    bench.changeRing.publishToConsumer()
    bench.peerRefreshRing.publishToConsumer()
    replica.applyQueuedChanges()
  }
  const exchange = (from: string, fields: Partial<AnnounceRequest> = {}): UdpResponse | null => {
    const now = decode(from, bench.handle(bytes(from, fields), addressBytes(from), 1))
    if (now !== null) return now
    commit()
    return decode(from, bench.completeOldestPendingCommit(APPLIED))
  }
  const peers = (from: string, fields: Partial<AnnounceRequest> = {}): string[] => {
    const response = exchange(from, fields)
    assert.equal(response?.kind, 'announce')
    return response!.kind === 'announce' ? response!.peers.map((p) => `${p.address}:${p.port}`).sort() : []
  }
  return { replica, bench, bytes, exchange, peers, decode, commit }
}

function counterValue(bench: PacketHandlerFixture, name: UdpCounter): number {
  return bench.counts[UDP_COUNTER_NAMES.indexOf(name)]!
}

function outcomeCount(bench: PacketHandlerFixture, name: OutcomeName): number {
  return announceCount(bench.packetHandler.pipeline, name)
}

function errorMessageOf(response: UdpResponse | null): string {
  return response?.kind === 'error' ? response.message : `no error: ${response?.kind}`
}

test('treats an IPv4-mapped client as the same IPv4 peer and sends it peers in the 6-byte IPv4 format', () => {
  const { peers } = setUpTracker()
  peers('5.6.7.8', { port: 1 })
  assert.deepEqual(peers('::ffff:5.6.7.9', { port: 2 }), ['5.6.7.8:1'])
  assert.deepEqual(
    peers('::ffff:5.6.7.8', { port: 1 }),
    ['5.6.7.9:2'],
    'a known peer is omitted from its own response',
  )
  assert.deepEqual(peers('5.6.7.9', { port: 2 }), ['5.6.7.8:1'])
})

test('ignores the `ip` field of an announce and uses the source address', () => {
  const { peers } = setUpTracker()
  peers('5.6.7.8', { ip: 0x01010101, port: 1 })
  assert.deepEqual(peers('5.6.7.9', { port: 2 }), ['5.6.7.8:1'])
})

test('treats unknown events and `paused` as regular announces', () => {
  const { peers, bench } = setUpTracker()
  peers('5.6.7.8', { event: 4, port: 1 })
  peers('5.6.7.9', { event: 0xdeadbeef, port: 2 })
  assert.deepEqual(peers('5.6.7.10', { port: 3 }), ['5.6.7.8:1', '5.6.7.9:2'])
  assert.equal(counterValue(bench, 'errors'), 0)
})

test('responds to an unchanged re-announce without a commit, and queues at most one expiry refresh per 16 s', () => {
  const { peers, bench, replica, commit } = setUpTracker()
  peers('5.6.7.8')
  replica.advanceClusterTime(1000)
  assert.equal(outcomeCount(bench, 'committed'), 1)
  for (let bucket = 0; bucket < 3; bucket++) {
    for (let step = 0; step < 16; step++) replica.advanceClusterTime(1000)
    peers('5.6.7.8', { event: 0 })
    commit()
    peers('5.6.7.8', { event: 0 })
    commit()
  }
  assert.equal(outcomeCount(bench, 'committed'), 1)
  assert.equal(bench.peerRefreshRing.tail, 3 * WORDS_PER_QUEUED_REFRESH)
})

test('sends every announce with an event through the Raft log, because the local table may be stale', () => {
  const { exchange, bench, replica } = setUpTracker()
  const stopped = exchange('5.6.7.8', { event: 3 })
  assert.ok(stopped?.kind === 'announce' && stopped.leechers === 0)
  assert.equal(outcomeCount(bench, 'committed'), 1)
  exchange('5.6.7.8', { event: 2 })
  exchange('5.6.7.8', { event: 2 })
  exchange('5.6.7.8', { event: 1, left: 0n })
  const again = exchange('5.6.7.8', { event: 1, left: 0n })
  assert.ok(again?.kind === 'announce' && again.seeders === 1)
  assert.equal(outcomeCount(bench, 'committed'), 5)
  assert.equal(replica.store.readCounter('joins'), 1)
  assert.equal(replica.store.readCounter('completions'), 1)
})

test('a client that sends a new key with every announce, like aria2, re-announces without needing a commit', () => {
  const { exchange, peers, bench, replica, commit } = setUpTracker()
  for (let key = 1; key <= 50; key++) {
    const response = exchange('5.6.7.8', { key, event: key === 1 ? 2 : 0 })
    assert.ok(response?.kind === 'announce' && response.leechers === 1, 'the peer is counted once')
    commit()
    for (let step = 0; step < 16; step++) replica.advanceClusterTime(1000)
  }
  assert.equal(outcomeCount(bench, 'committed'), 1)
  assert.equal(bench.peerRefreshRing.tail, 49 * WORDS_PER_QUEUED_REFRESH)
  assert.deepEqual(peers('5.6.7.9', { port: 2 }), ['5.6.7.8:6881'])
})

test('after a torrent is put on the deny list, rejects an announce that awaited commit, but still removes a stopping peer', () => {
  const { exchange, bench, bytes, replica, decode, commit } = setUpTracker()
  exchange('5.6.7.8')
  assert.equal(bench.handle(bytes('5.6.7.9', { port: 2 }), addressBytes('5.6.7.9'), 1), null)
  replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, hashFromNumber(1)))
  commit()
  assert.match(
    errorMessageOf(decode('5.6.7.9', bench.completeOldestPendingCommit(APPLIED))),
    /unregistered torrent/,
  )
  assert.match(errorMessageOf(exchange('5.6.7.9', { port: 2 })), /unregistered torrent/)
  assert.equal(replica.processedChangeCount, 2)
  assert.match(errorMessageOf(exchange('5.6.7.8', { event: 3 })), /unregistered torrent/)
  assert.equal(replica.processedChangeCount, 3)
  assert.equal(replica.store.readCounter('leaves'), 1)
})

test('numwant is the default if negative, and is capped by the maximum response size for IPv4 and IPv6', () => {
  const { peers } = setUpTracker({ numwantMax: 1000, numwantDefault: 7 }, { maxResponseBytes: 576 })
  for (let i = 0; i < 120; i++) {
    peers(`5.6.8.${i}`, { port: 1 })
    peers(`2a00::${(i + 1).toString(16)}`, { port: 1 })
  }
  assert.equal(peers('5.6.8.0', { port: 1 }).length, 7)
  assert.equal(peers('5.6.8.0', { port: 1, numWant: 0 }).length, 0)
  assert.equal(peers('5.6.8.0', { port: 1, numWant: 3 }).length, 3)
  assert.equal(peers('5.6.8.0', { port: 1, numWant: 2 ** 31 - 1 }).length, 92)
  assert.equal(peers('2a00::1', { port: 1, numWant: 1000 }).length, 30)
  assert.equal(peers('5.6.8.0', { port: 1, numWant: -(2 ** 31) }).length, 7)
})

test('does not respond to a rate-limited leave or completion', () => {
  const { bench, bytes } = setUpTracker({}, { isOverloaded: true })
  for (const fields of [{ event: 1 }, { event: 3 }, { event: 3, port: 0 }])
    assert.equal(bench.handle(bytes('5.6.7.8', fields), addressBytes('5.6.7.8'), 1), null)
  assert.deepEqual([outcomeCount(bench, 'rate_limited'), bench.pendingCount], [3, 0])
})

test('never shortens an interval of five minutes, which newTrackon would reject', () => {
  const { bench, bytes, decode } = setUpTracker({ intervalSeconds: 300 })
  for (let i = 0; i < 20; i++) {
    const response = decode(
      '5.6.7.8',
      bench.handle(bytes('5.6.7.8', { port: 0 }), addressBytes('5.6.7.8'), 1),
    )
    assert.equal(response?.kind === 'announce' && response.intervalSeconds, 300)
  }
})

test('gives a rate-limited join a short, jittered interval', () => {
  const { bench, bytes, decode } = setUpTracker({}, { isOverloaded: true })
  const seen = new Set<number>()
  for (let port = 1; port <= 200; port++) {
    const response = decode('5.6.7.8', bench.handle(bytes('5.6.7.8', { port }), addressBytes('5.6.7.8'), 1))
    assert.ok(
      response?.kind === 'announce' && response.intervalSeconds > 270 && response.intervalSeconds <= 300,
    )
    seen.add(response.intervalSeconds)
  }
  assert.equal(outcomeCount(bench, 'shed'), 200)
  assert.ok(seen.size > 20, `${seen.size} distinct intervals`)
})

test('sends an error if a commit is rejected and nothing if its result is unknown or late, and frees each pending slot', () => {
  const { bench, bytes, decode } = setUpTracker({}, { pendingCount: 4 })
  const from = '5.6.7.8'
  const sendChange = (port: number) => bench.handle(bytes(from, { port }), addressBytes(from), 1)
  for (let port = 1; port <= 5; port++) assert.equal(sendChange(port), null)
  assert.equal(outcomeCount(bench, 'busy'), 2)
  assert.match(errorMessageOf(decode(from, bench.completeOldestPendingCommit(REFUSED))), /try again/)
  assert.equal(bench.completeOldestPendingCommit(COMMIT_OUTCOME_UNKNOWN), null)
  bench.beginBatch(3501)
  assert.equal(bench.completeOldestPendingCommit(APPLIED), null)
  assert.equal(outcomeCount(bench, 'commit_unknown'), 2)
  assert.equal(bench.pendingCount, 0)
  for (let port = 1; port <= 3; port++) sendChange(port)
  assert.equal(bench.pendingCount, 3)
  bench.beginBatch(3501, true)
  assert.match(
    errorMessageOf(decode(from, bench.handle(bytes(from, { port: 9 }), addressBytes(from), 1))),
    /try again/,
  )
})

test('responds to a scrape in order, with as many torrents as BEP 15 and the response size allow', () => {
  const { bench, exchange, decode, bytes } = setUpTracker()
  exchange('5.6.7.8', { infoHash: hashFromNumber(40), left: 0n })
  const id = new DataView(bytes('5.6.7.8', {}).buffer).getBigUint64(0)
  const infoHashes = Array.from({ length: 74 }, (_, i) => hashFromNumber(i))
  const request = encodeRequest({ kind: 'scrape', connectionId: id, transactionId: 3, infoHashes })
  const response = decode('5.6.7.8', bench.handle(request, addressBytes('5.6.7.8'), 1))
  assert.ok(response?.kind === 'scrape' && response.counts.length === 74)
  for (const [i, counts] of response.counts.entries()) assert.equal(counts.seeders, i === 40 ? 1 : 0)
  const ragged = decode(
    '5.6.7.8',
    bench.handle(request.subarray(0, 16 + 20 + 19), addressBytes('5.6.7.8'), 1),
  )
  assert.ok(ragged?.kind === 'scrape' && ragged.counts.length === 1)
  const small = setUpTracker({}, { maxResponseBytes: 576 })
  const cut = small.decode('5.6.7.8', small.bench.handle(request, addressBytes('5.6.7.8'), 1))
  assert.ok(
    cut?.kind === 'scrape' && cut.counts.length === 47,
    'the number of torrents that fit in 576 bytes',
  )
})

test('writes the peer_id into the record for the Raft log when the tracker stores peer details', () => {
  const { exchange, replica, bench } = setUpTracker({}, { storesPeerDetails: true })
  exchange('5.6.7.8', { peerId: hashFromNumber(5), key: 1, port: 77 })
  const words = new Uint8Array(bench.changeRing.words.buffer, bench.changeRing.words.byteOffset)
  assert.deepEqual([...words.subarray(44, 64)], [...hashFromNumber(5)])
  assert.equal(replica.store.peerCount, 1)
})

test('random datagrams cause no exception, oversized response or leaked pending slot', () => {
  const bench = createFuzzFixture()
  const random = new Random(20260101)
  const bytes = new Uint8Array(1600)
  for (let n = 0; n < 60_000; n++) {
    const lengths = [0, 1, 16, 17, 37, 99, 99, 99, 120, 1500]
    const length = lengths[random.between(0, lengths.length - 1)]!
    for (let i = 0; i < length && i < 130; i++) bytes[i] = random.between(0, 255)
    // Use few info_hashes, so that peers share swarms.
    if (length === 99) bytes.fill(bytes[17]! & 3, 17, 37)
    checkResponseToFuzzedDatagram(bench, bytes.subarray(0, length))
  }
  while (bench.bench.pendingCount > 0) {
    bench.replica.applyQueuedChanges()
    bench.bench.completeOldestPendingCommit(APPLIED)
  }
  assert.ok(outcomeCount(bench.bench, 'committed') > 1000)
  assert.ok(counterValue(bench.bench, 'connects') + counterValue(bench.bench, 'badMagic') > 1000)
  assert.ok(requestCountsOf(bench.bench.packetHandler.pipeline).scrapes.udp.served > 1000)
})
