// Shared end-to-end tests for every UDP socket implementation, with real clients, a worker thread, the rings
// and a table. mmsg.test.ts and dgram.test.ts run them and declare their implementation's limitations.

import assert from 'node:assert/strict'
import { createSocket, type Socket } from 'node:dgram'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { after, test } from 'node:test'
import { hashFromNumber, UdpClient } from '@skep/testing/harness/udp-client.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'
import {
  ANNOUNCE_BYTES,
  EVENT_COMPLETED,
  EVENT_STOPPED,
  type UdpAnnounceResponse,
  type UdpResponse,
  type UdpScrapeResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { announceCount, requestCountsOf } from '../../../announce/counts.case.ts'
import { changeDeniedNetworks } from '../../../swarm/table/networks.ts'
import { COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../../threads/outcome.ts'
import { allocateFrontEndRings } from '../../../threads/producer.ts'
import { SERVING, WAITING_FOR_LEADER_OR_LEASE } from '../../../threads/state.ts'
import { LocalReplica } from '../local-replica.case.ts'
import { createWakeupEventFd, startUdpWorkers, UdpOpenError, type UdpWorkers } from '../start.ts'
import type { WorkerLimits } from '../worker-messages.ts'
import type { UdpCounter } from './counters.ts'

const LOOPBACK = '127.0.0.1'
const SECOND_CLIENT = '127.0.0.9'

export type SocketUnderTest = {
  readonly useDgram: boolean
  /** True if a wildcard socket responds from the address that the request was sent to. */
  readonly respondsFromRequestDestination: boolean
}

type Fixture = {
  readonly replica: LocalReplica
  readonly workers: UdpWorkers
  readonly clients: UdpClient[]
}

const openFixtures: Fixture[] = []

async function setUp(
  traits: SocketUnderTest,
  hosts: readonly string[],
  options: {
    workers?: number
    changeRingCapacity?: number
    limits?: Partial<WorkerLimits>
    storesPeerDetails?: boolean
  } = {},
): Promise<Fixture> {
  const replica = new LocalReplica(16 << 20, {}, options.storesPeerDetails)
  const ringBuffersByWorker = []
  for (let i = 0; i < (options.workers ?? 1); i++) {
    const producer = allocateFrontEndRings(
      options.changeRingCapacity ?? 1024,
      1024,
      traits.useDgram ? -1 : createWakeupEventFd(),
    )
    ringBuffersByWorker.push(producer)
    replica.attachWorkerRings(producer)
  }
  replica.start()
  const workers = await startUdpWorkers({
    hosts,
    port: 0,
    store: replica.storeBuffers,
    servingState: replica.servingStateBuffer,
    ringBuffersByWorker,
    limits: { ...options.limits },
  })
  const created = { replica, workers, clients: [] }
  openFixtures.push(created)
  return created
}

async function openClient(w: Fixture, host = LOOPBACK, from?: string): Promise<UdpClient> {
  const created = await UdpClient.open(host, w.workers.ports.udp, from)
  w.clients.push(created)
  return created.connect()
}

async function tearDown(w: Fixture): Promise<void> {
  openFixtures.splice(openFixtures.indexOf(w), 1)
  for (const c of w.clients) c.close()
  w.replica.commitsPaused = false
  w.replica.servingState.setState(SERVING)
  await w.workers.stop()
  await w.replica.stop()
}

/**
 * Waits up to 5 s for a counter to reach `count`. Datagrams on another socket may be counted after a connect
 * has been served.
 */
async function waitForCounter(w: Fixture, counter: UdpCounter, count: number): Promise<void> {
  const until = Date.now() + 5000
  while (w.workers.counters()[counter] < count && Date.now() < until) await new Promise(setImmediate)
}

function peersOf(response: UdpResponse): string[] {
  assert.equal(
    response.kind,
    'announce',
    `expected an announce response, got ${response.kind === 'error' ? response.message : response.kind}`,
  )
  return (response as UdpAnnounceResponse).peers.map(({ address, port }) => `${address}:${port}`).sort()
}

function scrapeCountsOf(response: UdpResponse) {
  return (response as UdpScrapeResponse).counts
}

/** Registers the shared end-to-end tests for one UDP socket implementation. */
export function registerSocketTests(name: string, traits: SocketUnderTest): void {
  after(async () => {
    for (const w of [...openFixtures]) await tearDown(w)
  })

  test(`${name}: serves IPv4 announces and scrapes as peers start, complete and stop`, async () => {
    const w = await setUp(traits, [LOOPBACK])
    const a = await openClient(w)
    const b = await openClient(w)
    const infoHash = hashFromNumber(1)
    const first = await a.announce({ infoHash, port: 1001 })
    assert.deepEqual(peersOf(first), [])
    assert.ok(first.kind === 'announce' && first.leechers === 1 && first.seeders === 0)
    assert.ok(first.intervalSeconds >= 1620 && first.intervalSeconds <= 1800, `${first.intervalSeconds}`)
    assert.deepEqual(peersOf(await b.announce({ infoHash, port: 1002, left: 0n })), [`${LOOPBACK}:1001`])
    assert.deepEqual(peersOf(await a.announce({ infoHash, port: 1001, event: 0 })), [`${LOOPBACK}:1002`])
    assert.deepEqual(scrapeCountsOf(await a.scrape([infoHash, hashFromNumber(2)])), [
      { seeders: 1, completed: 0, leechers: 1 },
      { seeders: 0, completed: 0, leechers: 0 },
    ])
    await a.announce({ infoHash, port: 1001, left: 0n, event: EVENT_COMPLETED })
    assert.deepEqual(scrapeCountsOf(await a.scrape([infoHash])), [{ seeders: 2, completed: 1, leechers: 0 }])
    assert.deepEqual(peersOf(await b.announce({ infoHash, port: 1002, left: 0n, event: EVENT_STOPPED })), [])
    assert.deepEqual(scrapeCountsOf(await a.scrape([infoHash])), [{ seeders: 1, completed: 1, leechers: 0 }])
    await tearDown(w)
  })

  test(`${name}: one worker serves IPv4 and IPv6 clients, and returns only IPv6 peers to an IPv6 client`, async () => {
    const w = await setUp(traits, [LOOPBACK, '::1'])
    const infoHash = hashFromNumber(3)
    const a = await openClient(w, '::1')
    const b = await openClient(w, '::1')
    const four = await openClient(w)
    await a.announce({ infoHash, port: 1001 })
    await four.announce({ infoHash, port: 1003 })
    assert.deepEqual(peersOf(await b.announce({ infoHash, port: 1002 })), ['::1:1001'])
    assert.deepEqual(scrapeCountsOf(await four.scrape([infoHash])), [
      { seeders: 0, completed: 0, leechers: 3 },
    ])
    await tearDown(w)
  })

  test(`${name}: responds to 1,000 concurrent requests from many clients across several workers`, async () => {
    const w = await setUp(traits, ['0.0.0.0'], { workers: process.platform === 'linux' ? 2 : 1 })
    const clients = await Promise.all(Array.from({ length: 20 }, () => openClient(w)))
    const infoHash = hashFromNumber(4)
    const responses = await Promise.all(
      Array.from({ length: 1000 }, (_, i) =>
        clients[i % 20]!.announce({
          infoHash: i < 500 ? infoHash : hashFromNumber(100 + i),
          port: 2000 + i,
          numWant: 200,
        }),
      ),
    )
    for (const response of responses) assert.equal(response.kind, 'announce')
    const scraped = await clients[0]!.scrape([infoHash])
    assert.equal(scrapeCountsOf(scraped)[0]!.leechers, 500)
    assert.equal(announceCount(w.workers), 1000)
    assert.equal(announceCount(w.workers, 'committed'), 1000)
    const full = await clients[1]!.announce({ infoHash, port: 9, numWant: 10_000 })
    assert.equal(peersOf(full).length, 196, 'the number of peers that fit in 1,200 bytes')
    assert.deepEqual(peersOf(await clients[1]!.announce({ infoHash, port: 9, numWant: 0 })), [])
    assert.equal(peersOf(await clients[1]!.announce({ infoHash, port: 9, numWant: -1 })).length, 50)
    await tearDown(w)
  })

  test(`${name}: drops unauthenticated datagrams and sends errors for malformed requests with a valid connection ID`, async () => {
    const w = await setUp(traits, [LOOPBACK])
    const c = await openClient(w)
    const infoHash = hashFromNumber(5)
    const good = c.announceBytes({ infoHash }, 77)
    const badId = good.slice()
    badId[3]! ^= 1
    c.sendRaw(new Uint8Array(0))
    c.sendRaw(new Uint8Array(15))
    c.sendRaw(new Uint8Array(16))
    c.sendRaw(badId)
    c.sendRaw(new Uint8Array(1400).fill(0xff))
    assert.ok(await c.receivesNoResponse(), 'invalid datagrams get no response')
    const expectError = async (bytes: Uint8Array, pattern: RegExp) => {
      const response = await c.request(bytes, 77)
      assert.match(response.kind === 'error' ? response.message : response.kind, pattern)
    }
    await expectError(good.subarray(0, ANNOUNCE_BYTES - 1), /^incomplete/)
    await expectError(good.subarray(0, 16), /^incomplete/)
    const action = good.slice()
    action[11] = 9
    await expectError(action, /unknown action/)
    const other = await openClient(w, LOOPBACK, SECOND_CLIENT)
    other.connectionId = c.connectionId
    other.sendRaw(other.announceBytes({ infoHash }, 5))
    assert.ok(await other.receivesNoResponse(), 'a connection ID is valid only for its own address')
    await waitForCounter(w, 'badConnectionId', 3)
    const { tooShort, badMagic, badConnectionId, badAction, errors } = w.workers.counters()
    const { announces, scrapes } = requestCountsOf(w.workers)
    const malformed = announces.udp.invalid + scrapes.udp.invalid
    assert.deepEqual(
      { tooShort, badMagic, badConnectionId, malformed, badAction, errors },
      { tooShort: 2, badMagic: 1, badConnectionId: 3, malformed: 2, badAction: 1, errors: 3 },
    )
    await tearDown(w)
  })

  test(`${name}: handles a scrape of 74 info_hashes, 1 KB of BEP 41 options and datagrams over 1,500 bytes`, async () => {
    const w = await setUp(traits, [LOOPBACK], { storesPeerDetails: true })
    const c = await openClient(w)
    const hashes = Array.from({ length: 74 }, (_, i) => hashFromNumber(1000 + i))
    await c.announce({ infoHash: hashes[73]!, left: 0n })
    const counts = scrapeCountsOf(await c.scrape(hashes))
    assert.equal(counts.length, 74)
    assert.deepEqual(counts[73], { seeders: 1, completed: 0, leechers: 0 })
    assert.equal((await c.announce({ infoHash: hashes[0]!, urlData: new Uint8Array(1000) })).kind, 'announce')
    assert.equal((await c.announce({ infoHash: hashes[1]!, urlData: new Uint8Array(3000) })).kind, 'announce')
    await tearDown(w)
  })

  test(`${name}: without a leader, serves connects and queues other requests until there is one`, async () => {
    const w = await setUp(traits, [LOOPBACK], { limits: { maxAwaitingLeader: 8, requestTimeoutMs: 60_000 } })
    const c = await openClient(w)
    const lateClient = await UdpClient.open(LOOPBACK, w.workers.ports.udp)
    w.clients.push(lateClient)
    w.replica.servingState.setState(WAITING_FOR_LEADER_OR_LEASE)
    const order: string[] = []
    const note = <T>(label: string, p: Promise<T>): Promise<T> =>
      p.then((value) => {
        order.push(label)
        return value
      })
    const scrape = note('scrape', c.scrape([hashFromNumber(7)]))
    await note('connect', lateClient.connect())
    c.sendRaw(new Uint8Array(40)) // not a request, so not queued
    while (w.workers.counters().waited < 1) await new Promise(setImmediate)
    for (let i = 0; i < 10; i++)
      c.sendRaw(c.announceBytes({ infoHash: hashFromNumber(7), port: 3000 + i }, 500 + i))
    while (announceCount(w.workers, 'no_leader') < 3) await new Promise(setImmediate)
    assert.deepEqual(order, ['connect'])
    while (w.workers.counters().waitingNow !== 8) await new Promise(setImmediate)
    const responses = Promise.all([500, 501, 502, 503, 504, 505, 506].map((t) => c.waitForResponse(t)))
    w.replica.servingState.setState(SERVING)
    await scrape
    for (const response of await responses) assert.equal(response.kind, 'announce')
    await tearDown(w)
  })

  test(`${name}: withholds responses while the read lease is expired`, async () => {
    const w = await setUp(traits, [LOOPBACK], { limits: { requestTimeoutMs: 60_000 } })
    const c = await openClient(w)
    w.replica.servingState.setLeaseUntil(0)
    let hasResponse = false
    const scrape = c.scrape([hashFromNumber(8)]).finally(() => {
      hasResponse = true
    })
    // The worker may have built the response before the read lease expired. It must still not send it.
    while (w.workers.counters().waited < 1) await new Promise(setImmediate)
    assert.equal(hasResponse, false)
    w.replica.servingState.setLeaseUntil(Infinity)
    assert.equal((await scrape).kind, 'scrape')
    await tearDown(w)
  })

  test(`${name}: drops datagrams from a denied network and serves other clients`, async () => {
    const w = await setUp(traits, [LOOPBACK])
    const [a, b] = [await openClient(w), await openClient(w, LOOPBACK, SECOND_CLIENT)]
    changeDeniedNetworks(w.replica.store, 'add', 0, parseNetwork('127.0.0.8/30')!)
    while (w.workers.counters().deniedNetwork === 0) {
      b.sendRaw(b.announceBytes({ infoHash: hashFromNumber(15) }, 1))
      await new Promise((resolve) => setTimeout(resolve, 20))
    }
    assert.equal((await a.announce({ infoHash: hashFromNumber(15) })).kind, 'announce')
    await tearDown(w)
  })

  test(`${name}: sends an error if a commit is rejected, and nothing if its result is unknown or the queue is full`, async () => {
    const w = await setUp(traits, [LOOPBACK], {
      changeRingCapacity: 4,
      limits: { requestTimeoutMs: 300_000 },
    })
    const c = await openClient(w)
    w.replica.commitResultToReport = REFUSED
    const refused = await c.announce({ infoHash: hashFromNumber(9) })
    assert.match(refused.kind === 'error' ? refused.message : '', /try again/)
    w.replica.commitResultToReport = COMMIT_OUTCOME_UNKNOWN
    c.sendRaw(c.announceBytes({ infoHash: hashFromNumber(9) }, 1))
    while (announceCount(w.workers, 'commit_unknown') < 1) await new Promise(setImmediate)
    assert.ok(await c.receivesNoResponse())
    w.replica.commitResultToReport = 1
    w.replica.commitsPaused = true
    for (let i = 0; i < 5; i++)
      c.sendRaw(c.announceBytes({ infoHash: hashFromNumber(9), port: 4000 + i }, 10 + i))
    assert.ok(await c.receivesNoResponse(), 'announces get no response while commits are paused')
    while (announceCount(w.workers, 'busy') < 2) await new Promise(setImmediate)
    assert.equal(announceCount(w.workers, 'busy'), 2, 'the capacity is one less than the ring size')
    while (w.workers.counters().pendingNow !== 3) await new Promise(setImmediate)
    const responses = Promise.all([10, 11, 12].map((transaction) => c.waitForResponse(transaction)))
    w.replica.commitsPaused = false
    await responses
    w.replica.servingState.setDiskFull(true)
    const full = await c.announce({ infoHash: hashFromNumber(10) })
    assert.match(full.kind === 'error' ? full.message : '', /try again/)
    await tearDown(w)
  })

  test(`${name}: an announce that commits after the request timeout is stored but gets no response`, async () => {
    const w = await setUp(traits, [LOOPBACK], { limits: { requestTimeoutMs: 1 } })
    const c = await openClient(w)
    w.replica.commitsPaused = true
    c.sendRaw(c.announceBytes({ infoHash: hashFromNumber(11) }, 1))
    while (w.workers.counters().pendingNow < 1) await new Promise(setImmediate)
    await new Promise((resolve) => setTimeout(resolve, 5))
    w.replica.commitsPaused = false
    while (announceCount(w.workers, 'commit_unknown') < 1) await new Promise(setImmediate)
    assert.ok(await c.receivesNoResponse())
    while (w.workers.counters().pendingNow !== 0) await new Promise(setImmediate)
    assert.equal(
      scrapeCountsOf(await c.scrape([hashFromNumber(11)]))[0]!.leechers,
      1,
      'the change is applied despite the timeout',
    )
    await tearDown(w)
  })

  test(`${name}: responds to pending requests before it stops`, async () => {
    const w = await setUp(traits, [LOOPBACK], { limits: { requestTimeoutMs: 60_000 } })
    const c = await openClient(w)
    w.replica.commitsPaused = true
    const response = c.announce({ infoHash: hashFromNumber(12) })
    while (w.workers.counters().pendingNow < 1) await new Promise(setImmediate)
    const stopped = w.workers.stop()
    const { sleeps } = w.workers.counters()
    while (w.workers.counters().sleeps < sleeps + 3) await new Promise(setImmediate)
    w.replica.commitsPaused = false
    assert.equal((await response).kind, 'announce')
    await stopped
    await tearDown(w)
  })

  test(`${name}: the error for a port in use names the port and --udp-port`, async () => {
    const w = await setUp(traits, [LOOPBACK], { workers: process.platform === 'linux' ? 2 : 1 })
    // Workers share a port through SO_REUSEPORT, but must not share it with another tracker.
    const producers = [1, 2].map(async () =>
      allocateFrontEndRings(16, 16, traits.useDgram ? -1 : createWakeupEventFd()),
    )
    const again = startUdpWorkers({
      hosts: [LOOPBACK],
      port: w.workers.ports.udp,
      store: w.replica.storeBuffers,
      servingState: w.replica.servingStateBuffer,
      ringBuffersByWorker: await Promise.all(producers),
    })
    await assert.rejects(again, (error) => {
      assert.ok(error instanceof UdpOpenError)
      assert.equal(error.code, 'EADDRINUSE')
      assert.match(error.message, new RegExp(`${w.workers.ports.udp}.*--udp-port`))
      return true
    })
    await tearDown(w)
  })

  test(`${name}: port 0 picks again if another socket takes the first port before a worker binds it`, async () => {
    await using intruder = createSocket('udp4')
    const takePortOnceClosed = (message: unknown): void => {
      unsubscribe('udp.socket', takePortOnceClosed)
      const { socket } = message as { socket: Socket }
      socket.once('listening', () => {
        const { port } = socket.address()
        socket.once('close', () => intruder.bind(port, LOOPBACK))
      })
    }
    subscribe('udp.socket', takePortOnceClosed)
    const w = await setUp(traits, [LOOPBACK], { workers: process.platform === 'linux' ? 2 : 1 })
    assert.notEqual(w.workers.ports.udp, intruder.address().port)
    await openClient(w)
    await tearDown(w)
  })

  if (!traits.respondsFromRequestDestination) return
  const skip = process.platform === 'linux' ? false : 'linux: needs all of 127.0.0.0/8 on loopback'
  test(`${name}: responds from the address that the request was sent to`, { skip }, async () => {
    const w = await setUp(traits, ['0.0.0.0', '::'])
    const c = await openClient(w, '127.0.0.77', LOOPBACK)
    assert.deepEqual(peersOf(await c.announce({ infoHash: hashFromNumber(13), port: 1001 })), [])
    const other = await openClient(w, '127.1.2.3', SECOND_CLIENT)
    assert.deepEqual(peersOf(await other.announce({ infoHash: hashFromNumber(13), port: 1002 })), [
      `${LOOPBACK}:1001`,
    ])
    const six = await openClient(w, '::1')
    assert.deepEqual(peersOf(await six.announce({ infoHash: hashFromNumber(13), port: 1003 })), [])
    await tearDown(w)
  })
}
