// Tests the worker loop with an in-memory socket and a manual clock, especially when a lease expires in the
// middle of an iteration.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import {
  decodeUdpResponse,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
  type UdpResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { ID_KEY_WORDS, WINDOW_MS } from '../../swarm/credentials/connection-id.ts'
import { clusterVersionEntry, settingsEntry } from '../../swarm/entries/entry.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { C_ID_KEYS, T_SEQUENCE } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { producerBuffers } from '../../threads/producer.ts'
import { LocalReplica } from './local-replica.case.ts'
import { packetBench } from './packet-bench.case.ts'
import { WakeupCoalescer } from './poll-delay.ts'
import { ANNOUNCES, BUSY_SWARMS } from './socket/counters.ts'
import { AF_INET, Inbox, Outbox } from './socket/slots.ts'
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
    sendErrors: 0,
    receive() {
      const batch = arriving.splice(0, BATCH_SIZE)
      for (const [i, bytes] of batch.entries()) {
        inbox.bytes.set(bytes, i * inbox.strideWords * 4)
        inbox.lengths[i * 16 + 14] = bytes.length
        inbox.from[i * 8] = AF_INET
        inbox.from[i * 8 + 1] = 0x05060708
      }
      return batch.length
    },
    send() {
      const n = outbox.count
      for (let o = 0; o < n; o++) {
        const at = o * outbox.strideWords * 4
        sent.push(outbox.bytes.slice(at, at + outbox.lengths[o * 4 + 2]!))
      }
      outbox.count = 0
      return n
    },
    drops: () => 0,
    close: () => {},
  }
  return { socket, arriving, sent }
}

/**
 * Creates a worker loop on an in-memory socket. `clock` holds the successive times that it reads, and the
 * last one repeats.
 */
function createWorker(replica = new LocalReplica(16 << 20)) {
  const producer = producerBuffers(256, 256)
  replica.serve(producer)
  const { packets, pending, ring, refreshes, counts } = packetBench(replica.buffers, { producer })
  const { socket, arriving, sent } = socketInMemory()
  const { control } = replica
  const clock = [0]
  const now = (): number => (clock.length > 1 ? clock.shift()! : clock[0]!)
  const outcomes = new OutcomeRing(producer.outcomes)
  const parts = { sockets: [socket], packets, pending, ring, refreshes, outcomes, control, counts }
  const loop = new WorkerLoop({
    ...parts,
    coalescer: new WakeupCoalescer(0),
    requestTimeoutMs: 3500,
    maxWaiting: BATCH_SIZE,
    now,
  })
  const responses = () => sent.splice(0).map((bytes) => decodeUdpResponse(bytes, 4))
  /** Delivers the requests, runs one iteration and returns the responses. */
  const exchange = (...requests: Uint8Array[]) => {
    arriving.push(...requests)
    loop.run()
    return responses()
  }
  return { replica, control, loop, arriving, clock, responses, exchange, counts }
}

const connectRequest = (transactionId: number): Uint8Array =>
  encodeRequest({ kind: 'connect', transactionId })
const startedAnnounce = (connectionId: bigint, transactionId: number, event = EVENT_STARTED): Uint8Array =>
  encodeRequest({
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
const regularAnnounce = (connectionId: bigint, transactionId: number): Uint8Array =>
  startedAnnounce(connectionId, transactionId, EVENT_NONE)
const scrapeRequest = (connectionId: bigint, transactionId: number): Uint8Array =>
  encodeRequest({ kind: 'scrape', connectionId, transactionId, infoHashes: [hashFromNumber(1)] })

const summarize = (responses: readonly (UdpResponse | InvalidResponse)[]): string[] =>
  responses.flatMap((response) =>
    response.kind === 'refused' ? [] : [`${response.kind} ${response.transactionId}`],
  )
const connectionIdOf = (responses: readonly (UdpResponse | InvalidResponse)[]): bigint =>
  responses.flatMap((response) => (response.kind === 'connect' ? [response.connectionId] : []))[0]!

test('if the read lease expires while queued requests are handled, each gets one response and each change is made once', () => {
  const { replica, control, loop, clock, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))

  control.setLeaseUntil(0)
  assert.deepEqual(
    exchange(startedAnnounce(id, 2), scrapeRequest(id, 3), startedAnnounce(id, 4), scrapeRequest(id, 5)),
    [],
  )

  // The lease is valid at the start of the iteration and expired when the responses are sent.
  control.setLeaseUntil(1000)
  clock.splice(0, 1, 999, 1001)
  loop.run()
  assert.deepEqual(responses(), [])

  control.setLeaseUntil(Infinity)
  loop.run()
  replica.step()
  loop.run()
  assert.deepEqual(summarize(responses()).sort(), ['announce 2', 'announce 4', 'scrape 3', 'scrape 5'])
  assert.equal(replica.changes, 2)
})

test('retries a re-announce while its swarm is being modified, and sends it through the Raft log after a timeout', () => {
  const { replica, loop, clock, responses, exchange, counts } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  exchange(startedAnnounce(id, 2))
  replica.step()
  loop.run()
  assert.deepEqual(summarize(responses()), ['announce 2'])

  const { torrents } = new Store(replica.buffers)
  // Toggle the first torrent's seqlock, which marks its swarm as being modified or as readable again.
  const writing = (): void => void torrents[T_SEQUENCE]!++
  writing()
  assert.deepEqual(summarize(exchange(regularAnnounce(id, 2))), [])
  assert.equal(loop.writerBlocked, false)
  loop.run()
  assert.deepEqual(summarize(responses()), [])
  assert.equal(loop.writerBlocked, true)
  writing()
  loop.run()
  assert.deepEqual(summarize(responses()), ['announce 2'])
  assert.equal(loop.writerBlocked, false)
  assert.equal(replica.changes, 1)
  assert.deepEqual([counts[ANNOUNCES], counts[BUSY_SWARMS]], [2, 1])

  writing()
  exchange(regularAnnounce(id, 2))
  clock[0] = 25
  loop.run()
  writing()
  replica.step()
  loop.run()
  assert.deepEqual(summarize(responses()), ['announce 2'])
  assert.equal(replica.changes, 2)
})

test('a postponed re-announce does not undo a later stopped announce', () => {
  const { replica, loop, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  exchange(startedAnnounce(id, 2))
  replica.step()
  loop.run()
  responses()
  const { torrents } = new Store(replica.buffers)
  torrents[T_SEQUENCE]!++
  assert.deepEqual(summarize(exchange(regularAnnounce(id, 2))), [])
  exchange(startedAnnounce(id, 2, EVENT_STOPPED))
  torrents[T_SEQUENCE]!++
  replica.step()
  for (let i = 0; i < 3; i++) {
    loop.run()
    replica.step()
  }
  assert.equal(new Store(replica.buffers).peerCount, 0)
  assert.deepEqual(summarize(responses()), ['announce 2'])
})

test('without a leader, serves connects and queues announces and scrapes', () => {
  const { replica, control, loop, responses, exchange } = createWorker()
  control.setLeaseUntil(0)
  const first = exchange(connectRequest(1))
  assert.deepEqual(summarize(first), ['connect 1'])
  const id = connectionIdOf(first)
  assert.deepEqual(
    summarize(exchange(startedAnnounce(id, 2), connectRequest(3), scrapeRequest(id, 4), connectRequest(5))),
    ['connect 3', 'connect 5'],
  )
  assert.deepEqual(summarize(exchange(scrapeRequest(id, 6))), [])
  control.setLeaseUntil(Infinity)
  loop.run()
  replica.step()
  loop.run()
  assert.deepEqual(summarize(responses()).sort(), ['announce 2', 'scrape 4', 'scrape 6'])
})

test('applies the current settings to requests that waited for the replica to catch up', () => {
  const { replica, control, loop, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  control.setLeaseUntil(0)
  assert.deepEqual(exchange(startedAnnounce(id, 2)), [])
  replica.propose(clusterVersionEntry(MAX_CLUSTER_VERSION, [1, 2, 3, 4]))
  replica.propose(settingsEntry({ passkeys: 'required' }))
  control.setLeaseUntil(Infinity)
  loop.run()
  assert.deepEqual(summarize(responses()), ['error 2'])
})

test('responds exactly once to a connect request if the read lease expires before the response is sent', () => {
  const { control, loop, clock, responses, exchange } = createWorker()
  const id = connectionIdOf(exchange(connectRequest(1)))
  control.setLeaseUntil(1000)
  clock.splice(0, 1, 999, 1001)
  assert.deepEqual(
    summarize(exchange(scrapeRequest(id, 2), connectRequest(3), scrapeRequest(id, 4), connectRequest(5))),
    ['connect 3', 'connect 5'],
  )
  control.setLeaseUntil(Infinity)
  loop.run()
  assert.deepEqual(summarize(responses()).sort(), ['scrape 2', 'scrape 4'])
})

test('serves connect requests queued before bootstrap once the connection ID key is known, even without a lease', () => {
  const replica = new LocalReplica(16 << 20)
  const words = replica.store.control
  const keys = [...words.subarray(C_ID_KEYS, C_ID_KEYS + ID_KEY_WORDS)]
  words.fill(0, C_ID_KEYS, C_ID_KEYS + ID_KEY_WORDS)
  const { control, loop, responses, exchange } = createWorker(replica)
  control.setLeaseUntil(0)
  assert.deepEqual(exchange(connectRequest(1), scrapeRequest(0n, 2), connectRequest(3)), [])
  assert.deepEqual(exchange(connectRequest(4)), [])
  words.set(keys, C_ID_KEYS)
  loop.run()
  const now = responses()
  assert.deepEqual(summarize(now), ['connect 1', 'connect 3', 'connect 4'])
  control.setLeaseUntil(Infinity)
  assert.deepEqual(summarize(exchange(scrapeRequest(connectionIdOf(now), 5))), ['scrape 5'])
})

test('a connection ID issued by a long-partitioned replica is still valid on that replica after it rejoins', () => {
  const { replica, control, clock, exchange } = createWorker()
  const old = connectionIdOf(exchange(connectRequest(1)))
  control.setLeaseUntil(0)
  clock[0] = 600_000
  const id = connectionIdOf(exchange(connectRequest(2)))
  // The rest of the cluster advanced in the meantime.
  for (let ms = 0; ms < 10 * WINDOW_MS; ms += 2000) replica.advance(2000)
  control.setLeaseUntil(Infinity)
  clock[0] = 630_000
  assert.deepEqual(summarize(exchange(scrapeRequest(id, 3))), ['scrape 3'])
  assert.deepEqual(summarize(exchange(scrapeRequest(id + 1n, 4))), [])
  clock[0] = 600_000 + 2 * WINDOW_MS
  assert.deepEqual(summarize(exchange(scrapeRequest(id, 5), scrapeRequest(old, 6))), [])
})
