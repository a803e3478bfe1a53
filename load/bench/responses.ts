// `npm run bench -- responses PEERS RESPONSES` measures the CPU time of adding a new peer and of building a
// response without sockets, log or threads: only the packet handler and `apply`. It is deterministic, so that
// callgrind can count its instructions and cache misses (docs/performance/benchmarks.md).

import { ACTION_ANNOUNCE, EVENT_STARTED, swapBytes32 } from '@skep/tracker/frontend/udp/protocol/constants.ts'
import { PacketHandler } from '@skep/tracker/frontend/udp/protocol/packet.ts'
import { PendingCommits } from '@skep/tracker/frontend/udp/protocol/pending.ts'
import { counterArrayOver, createCounterBuffer } from '@skep/tracker/frontend/udp/socket/counters.ts'
import { Inbox, Outbox, SOCKADDR_WORDS } from '@skep/tracker/frontend/udp/socket/slots.ts'
import { bootstrappedTable } from '@skep/tracker/swarm/bootstrap.case.ts'
import { ConnectionIds } from '@skep/tracker/swarm/credentials/connection-id.ts'
import { BatchWriter, batchEntry } from '@skep/tracker/swarm/entries/entry.ts'
import { Announcer } from '@skep/tracker/swarm/queries/announce.ts'
import { tableChecksum } from '@skep/tracker/swarm/snapshot/snapshot.ts'
import { mixWordIntoHash } from '@skep/tracker/swarm/table/hashing.ts'
import { tableLimitsForMemory } from '@skep/tracker/swarm/table/layout.ts'
import {
  allocateChangeRingBuffer,
  allocateWordRingBuffer,
  ChangeRing,
  WordRing,
} from '@skep/tracker/threads/ring.ts'
import { ANNOUNCE_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import { LonelyPeerIntervals } from '../../tracker/ratelimit/lonely-peers.ts'
import { allocateSharedStateBuffer, SharedReplicaState } from '../../tracker/threads/state.ts'

const BATCH_SIZE = 100
const NUM_WANT = 30
const [peers = 100_000, responses = 1_000_000] = process.argv.slice(2).map(Number)

const { store, apply } = bootstrappedTable(tableLimitsForMemory(2 ** 30, false))
const connectionIds = new ConnectionIds(store)
const ring = new ChangeRing(allocateChangeRingBuffer(1024))
const pendingCommits = new PendingCommits(ring.slotCount, 0)
const packetHandler = new PacketHandler({
  store,
  connectionIds,
  changeRing: ring,
  pendingCommits,
  announcer: new Announcer(store, 1),
  counts: counterArrayOver(createCounterBuffer()),
  peerRefreshRing: new WordRing(allocateWordRingBuffer(1024)),
  lonelyPeers: new LonelyPeerIntervals(new SharedReplicaState(allocateSharedStateBuffer()), 1),
  seed: 1,
  maxResponseBytes: 1200,
  requestTimeoutMs: 1000,
  admission: null,
})
const [inbox, outbox] = [new Inbox(4, BATCH_SIZE), new Outbox(4, BATCH_SIZE, 1200)]
const writer = new BatchWriter(1 << 16)

/**
 * Writes an announce request to inbox slot `i`. The workload matches the `rivals` benchmark: ten peers per
 * torrent on average, a few large swarms, and 75% seeders.
 */
function writeRequest(i: number, peer: number, event: number): void {
  const { words } = inbox
  const w = i * inbox.strideWords
  const unit = (mixWordIntoHash(1, peer) >>> 0) / 2 ** 32
  const torrent = ((peers / 10) * unit * unit * unit) | 0
  const address = (peer << 8) | 11
  connectionIds.generateForAddress(address, 0, 0, 0)
  words[w] = connectionIds.idLowWord
  words[w + 1] = connectionIds.idHighWord
  words[w + 2] = ACTION_ANNOUNCE
  words[w + 4] = mixWordIntoHash(2, torrent)
  words[w + 17] = (peer & 3) === 0 ? 1 : 0
  words[w + 20] = event
  words[w + 22] = peer + 1
  words[w + 23] = swapBytes32(NUM_WANT)
  words[w + 24] = 6881
  inbox.senders[i * SOCKADDR_WORDS + 1] = address
  inbox.lengths[i * 16 + 14] = ANNOUNCE_BYTES
}

function handleBatch(): void {
  outbox.queuedCount = 0
  packetHandler.prefetcher.prefetchDatagrams(inbox, 0, BATCH_SIZE)
  for (let i = 0; i < BATCH_SIZE; i++) {
    const length = packetHandler.handle(inbox, i, outbox, 0)
    if (length > 0) outbox.queueReplyToSender(inbox, i, length)
  }
}

/**
 * Returns the median time per operation across batches, in microseconds. The median is robust against noise
 * from other processes.
 */
function measureMicrosecondsPerOperation(count: number, prepare: (first: number) => () => void): string {
  const times = Float64Array.from({ length: count / BATCH_SIZE }, (_, batch) => {
    const work = prepare(batch * BATCH_SIZE)
    const from = performance.now()
    work()
    return ((performance.now() - from) * 1000) / BATCH_SIZE
  })
  return times.sort()[times.length >> 1]!.toFixed(2)
}

packetHandler.beginBatch(0, 1800, 0, false)
const joinMicroseconds = measureMicrosecondsPerOperation(peers, (first) => {
  for (let i = 0; i < BATCH_SIZE; i++) writeRequest(i, first + i, EVENT_STARTED)
  handleBatch()
  writer.beginBatch(1, 1, first / BATCH_SIZE + 1)
  ring.markRecordsRead(writer.addChanges(0, ring, first, BATCH_SIZE))
  for (let i = 0; i < BATCH_SIZE; i++) pendingCommits.freeSlot(pendingCommits.slotOfSequence(first + i))
  const entry = batchEntry(0, [writer.bytes()])
  return () => apply.apply(entry)
})
const responseMicroseconds = measureMicrosecondsPerOperation(responses, (first) => {
  for (let i = 0; i < BATCH_SIZE; i++)
    writeRequest(i, (mixWordIntoHash(3, first + i) >>> 1) % store.peerCount, 0)
  return handleBatch
})
if (pendingCommits.slotsInUse > 0 || outbox.queuedCount < BATCH_SIZE)
  throw new Error('peers that had been added were not found in the table')
process.stdout.write(
  `${store.peerCount} peers (digest ${tableChecksum(store)}): ${joinMicroseconds} us to add a new peer, ${responseMicroseconds} us to build a response\n`,
)
