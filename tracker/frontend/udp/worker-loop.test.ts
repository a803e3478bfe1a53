// Tests the worker loop with an in-memory socket and a manual clock, especially when a lease expires in the
// middle of an iteration.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AF_INET } from '@skep/native/sockaddr.ts'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import {
  decodeUdpResponse,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
  type UdpResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { announceCount } from '../../announce/fixtures/counts.ts'
import { CONNECTION_ID_WINDOW_MS } from '../../swarm/credentials/connection-id.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { CONTROL } from '../../swarm/records/control.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import { Store } from '../../swarm/table/store.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { allocateFrontEndRings } from '../../threads/producer.ts'
import { LocalReplica } from './fixtures/local-replica.ts'
import { createPacketFixture } from './fixtures/packet-bench.ts'
import { SWARM_READ_CONFLICTS } from './socket/counters.ts'
import { Inbox, Outbox } from './socket/slots.ts'
import type { UdpSocket } from './socket/socket.ts'
import { WorkerLoop } from './worker-loop.ts'

type InvalidResponse = Extract<ReturnType<typeof decodeUdpResponse>, { kind: 'refused' }>

const BATCH_SIZE = 16
const MAX_RESPONSE_BYTES = 1200

/** Creates a socket that receives what is put into `arriving` and records what is sent. */
function socketInMemory() {
  const arriving: Uint8Array[] = []
  const sent: Uint8Array[] = []
  const inbox = new Inbox(4, BATCH_SIZE)
  const outbox = new Outbox(4, BATCH_SIZE, MAX_RESPONSE_BYTES)
  const socket: UdpSocket = {
    family: 4,
    port: 6969,
    receiveBufferBytes: 0,
    inbox,
    outbox,
    sendErrorCount: 0,
    receive() {
      const batch = arriving.splice(0, BATCH_SIZE)
      for (const [i, bytes] of batch.entries()) {
        inbox.bytes.set(bytes, i * inbox.strideWords * 4)
        inbox.setLength(i, bytes.length)
        inbox.senders[i * 8] = AF_INET
        inbox.senders[i * 8 + 1] = 0x05060708
      }
      return batch.length
    },
    send() {
      const n = outbox.queuedCount
      for (let o = 0; o < n; o++) {
        const at = o * outbox.strideWords * 4
        sent.push(outbox.bytes.slice(at, at + outbox.lengthOf(o)))
      }
      outbox.queuedCount = 0
      return n
    },
    receiveDropCount: () => 0,
    close: () => {},
  }
  return { socket, arriving, sent }
}

/**
 * Creates a worker loop on an in-memory socket. `clock` holds the successive times that it reads, and the
 * last one repeats.
 */
function createWorker(replica = new LocalReplica(16 << 20)) {
  const changeRingBuffers = allocateFrontEndRings(256, 256)
  replica.attachWorkerRings(changeRingBuffers)
  const { packetHandler, pendingCommits, changeRing, peerRefreshRing, counts } = createPacketFixture(
    replica.storeBuffers,
    { changeRingBuffers, servingState: replica.servingState },
  )
  const { socket, arriving, sent } = socketInMemory()
  const { servingState } = replica
  const clock = [0]
  const now = (): number => (clock.length > 1 ? clock.shift()! : clock[0]!)
  const commitResultRing = new OutcomeRing(changeRingBuffers.commitResultRingBuffer)
  const parts = {
    sockets: [socket],
    packetHandler,
    pendingCommits,
    changeRing,
    peerRefreshRing,
    commitResultRing,
    servingState,
    counts,
  }
  const loop = new WorkerLoop({
    ...parts,
    maxAwaitingLeader: BATCH_SIZE,
    now,
  })
  const responses = () => sent.splice(0).map((bytes) => decodeUdpResponse(bytes, 4))
  /** Delivers the requests, runs one iteration and returns the responses. */
  const exchange = (...requests: Uint8Array[]) => {
    arriving.push(...requests)
    loop.runIteration()
    return responses()
  }
  return {
    replica,
    servingState,
    loop,
    arriving,
    clock,
    responses,
    exchange,
    counts,
    pipeline: packetHandler.pipeline,
  }
}

function connectRequest(transactionId: number): Uint8Array {
  return encodeRequest({ kind: 'connect', transactionId })
}

function startedAnnounce(connectionId: bigint, transactionId: number, event = EVENT_STARTED): Uint8Array {
  return encodeRequest({
    kind: 'announce',
    connectionId,
    transactionId,
    infoHash: hashFromNumber(1),
    downloaded: 0n,
    left: 1n,
    uploaded: 0n,
    event,
    ip: 0,
    key: transactionId,
    numWant: 0,
    peerId: hashFromNumber(transactionId),
    port: 1000 + transactionId,
    urlData: new Uint8Array(0),
  })
}

function regularAnnounce(connectionId: bigint, transactionId: number): Uint8Array {
  return startedAnnounce(connectionId, transactionId, EVENT_NONE)
}

function scrapeRequest(connectionId: bigint, transactionId: number): Uint8Array {
  return encodeRequest({ kind: 'scrape', connectionId, transactionId, infoHashes: [hashFromNumber(1)] })
}

function kindsAndTransactionIds(responses: readonly (UdpResponse | InvalidResponse)[]): string[] {
  return responses.flatMap((response) =>
    response.kind === 'refused' ? [] : [`${response.kind} ${response.transactionId}`],
  )
}

function connectionIdOf(responses: readonly (UdpResponse | InvalidResponse)[]): bigint {
  return responses.flatMap((response) => (response.kind === 'connect' ? [response.connectionId] : []))[0]!
}

test('if the read lease expires while queued requests are handled, each gets one response and no announce is applied twice', () => {
  const { replica, servingState, loop, clock, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))

  servingState.setLeaseUntil(0)
  assert.deepEqual(
    exchange(startedAnnounce(id, 2), scrapeRequest(id, 3), startedAnnounce(id, 4), scrapeRequest(id, 5)),
    [],
  )

  // The read lease is valid at the start of the iteration (999 ms), but not when the responses are sent (1001
  // ms).
  servingState.setLeaseUntil(1000)
  clock.splice(0, 1, 999, 1001)
  loop.runIteration()
  assert.deepEqual(responses(), [])

  servingState.setLeaseUntil(Infinity)
  loop.runIteration()
  replica.applyQueuedChanges()
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()).sort(), [
    'announce 2',
    'announce 4',
    'scrape 3',
    'scrape 5',
  ])
  assert.equal(replica.processedChangeCount, 2)
})

test('after a freeze, drops all announces in the socket buffer but serves connects and later requests', () => {
  const { replica, loop, arriving, clock, responses, exchange, pipeline } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  for (let n = 0; n < 3 * BATCH_SIZE; n++) arriving.push(startedAnnounce(id, 10 + n))
  arriving.push(connectRequest(2))
  clock[0] = 3501
  while (arriving.length > 0) loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), ['connect 2'])
  exchange(startedAnnounce(id, 3))
  replica.applyQueuedChanges()
  assert.deepEqual([replica.processedChangeCount, announceCount(pipeline, 'expired')], [1, 3 * BATCH_SIZE])
})

test('the time in the socket buffer counts toward the wait for a leader', () => {
  const { replica, servingState, loop, clock, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  servingState.setLeaseUntil(0)
  clock[0] = 3000
  exchange(startedAnnounce(id, 2))
  servingState.setLeaseUntil(Infinity)
  clock[0] = 4000
  loop.runIteration()
  assert.equal(replica.applyQueuedChanges(), false)
})

test('keeps serving a socket that is never empty', () => {
  const { clock, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  for (clock[0] = 0; clock[0] < 10_000; clock[0] += 10)
    assert.equal(exchange(...Array(BATCH_SIZE).fill(scrapeRequest(id, 2))).length, BATCH_SIZE)
})

test('retries a re-announce while its swarm is being modified, and sends it through the Raft log after a timeout', () => {
  const { replica, loop, clock, responses, exchange, counts, pipeline } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  exchange(startedAnnounce(id, 2))
  replica.applyQueuedChanges()
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), ['announce 2'])

  const { torrentRecords } = new Store(replica.storeBuffers)
  // Toggle the first torrent's seqlock, which marks its swarm as being modified or as readable again.
  const writing = (): void => void torrentRecords[TORRENT.offsets.seqlock]!++
  writing()
  assert.deepEqual(kindsAndTransactionIds(exchange(regularAnnounce(id, 2))), [])
  assert.equal(loop.shouldYield, false)
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), [])
  assert.equal(loop.shouldYield, true)
  writing()
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), ['announce 2'])
  assert.equal(loop.shouldYield, false)
  assert.equal(replica.processedChangeCount, 1)
  assert.deepEqual([announceCount(pipeline), counts[SWARM_READ_CONFLICTS]], [2, 1])

  writing()
  exchange(regularAnnounce(id, 2))
  clock[0] = 25
  loop.runIteration()
  writing()
  replica.applyQueuedChanges()
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), ['announce 2'])
  assert.equal(replica.processedChangeCount, 2)
})

test('a postponed re-announce does not undo a later stopped announce', () => {
  const { replica, loop, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  exchange(startedAnnounce(id, 2))
  replica.applyQueuedChanges()
  loop.runIteration()
  responses()
  const { torrentRecords } = new Store(replica.storeBuffers)
  torrentRecords[TORRENT.offsets.seqlock]!++
  assert.deepEqual(kindsAndTransactionIds(exchange(regularAnnounce(id, 2))), [])
  exchange(startedAnnounce(id, 2, EVENT_STOPPED))
  torrentRecords[TORRENT.offsets.seqlock]!++
  replica.applyQueuedChanges()
  for (let i = 0; i < 3; i++) {
    loop.runIteration()
    replica.applyQueuedChanges()
  }
  assert.equal(new Store(replica.storeBuffers).peerCount, 0)
  assert.deepEqual(kindsAndTransactionIds(responses()), ['announce 2'])
})

test('without a leader, serves connects and queues announces and scrapes', () => {
  const { replica, servingState, loop, responses, exchange } = createWorker()
  servingState.setLeaseUntil(0)
  const first = exchange(connectRequest(1))
  assert.deepEqual(kindsAndTransactionIds(first), ['connect 1'])
  const id = connectionIdOf(first)
  assert.deepEqual(
    kindsAndTransactionIds(
      exchange(startedAnnounce(id, 2), connectRequest(3), scrapeRequest(id, 4), connectRequest(5)),
    ),
    ['connect 3', 'connect 5'],
  )
  assert.deepEqual(kindsAndTransactionIds(exchange(scrapeRequest(id, 6))), [])
  servingState.setLeaseUntil(Infinity)
  loop.runIteration()
  replica.applyQueuedChanges()
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()).sort(), ['announce 2', 'scrape 4', 'scrape 6'])
})

test('applies the current settings to requests that waited for the replica to catch up', () => {
  const { replica, servingState, loop, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  servingState.setLeaseUntil(0)
  assert.deepEqual(exchange(startedAnnounce(id, 2)), [])
  replica.applyEntry(settingsEntry({ passkeys: 'required' }))
  servingState.setLeaseUntil(Infinity)
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()), ['error 2'])
})

test('responds exactly once to a connect request if the read lease expires before the response is sent', () => {
  const { servingState, loop, clock, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  servingState.setLeaseUntil(1000)
  clock.splice(0, 1, 999, 1001)
  assert.deepEqual(
    kindsAndTransactionIds(
      exchange(scrapeRequest(id, 2), connectRequest(3), scrapeRequest(id, 4), connectRequest(5)),
    ),
    ['connect 3', 'connect 5'],
  )
  servingState.setLeaseUntil(Infinity)
  loop.runIteration()
  assert.deepEqual(kindsAndTransactionIds(responses()).sort(), ['scrape 2', 'scrape 4'])
})

test('serves connect requests queued before bootstrap once the connection ID key is known, even without a lease', () => {
  const replica = new LocalReplica(16 << 20)
  const words = replica.store.controlWords
  const keys = [...words.subarray(CONTROL.offsets.connectionIdKey, CONTROL.offsets.connectionIdKeyWindow + 1)]
  words.fill(0, CONTROL.offsets.connectionIdKey, CONTROL.offsets.connectionIdKeyWindow + 1)
  const { servingState, loop, responses, exchange } = createWorker(replica)
  servingState.setLeaseUntil(0)
  assert.deepEqual(exchange(connectRequest(1), scrapeRequest(0n, 2), connectRequest(3)), [])
  assert.deepEqual(exchange(connectRequest(4)), [])
  words.set(keys, CONTROL.offsets.connectionIdKey)
  loop.runIteration()
  const now = responses()
  assert.deepEqual(kindsAndTransactionIds(now), ['connect 1', 'connect 3', 'connect 4'])
  servingState.setLeaseUntil(Infinity)
  assert.deepEqual(kindsAndTransactionIds(exchange(scrapeRequest(connectionIdOf(now), 5))), ['scrape 5'])
})

test('a connection ID issued by a long-partitioned replica is still valid on that replica after it rejoins', () => {
  const { replica, servingState, clock, exchange } = createWorker()
  const old = connectionIdOf(exchange(connectRequest(1)))
  servingState.setLeaseUntil(0)
  clock[0] = 600_000
  const id = connectionIdOf(exchange(connectRequest(2)))
  // Advance cluster time by ten connection ID periods, as happens when the partitioned replica catches up.
  for (let ms = 0; ms < 10 * CONNECTION_ID_WINDOW_MS; ms += 2000) replica.advanceClusterTime(2000)
  servingState.setLeaseUntil(Infinity)
  clock[0] = 630_000
  // Poll the empty socket, so that the jump of the clock does not look like a freeze.
  exchange()
  assert.deepEqual(kindsAndTransactionIds(exchange(scrapeRequest(id, 3))), ['scrape 3'])
  assert.deepEqual(kindsAndTransactionIds(exchange(scrapeRequest(id + 1n, 4))), [])
  clock[0] = 600_000 + 2 * CONNECTION_ID_WINDOW_MS
  exchange()
  assert.deepEqual(kindsAndTransactionIds(exchange(scrapeRequest(id, 5), scrapeRequest(old, 6))), [])
})
