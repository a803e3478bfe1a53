// Tests the way of an anonymous peer's amounts: through the pipeline, the ring and the log to a listing.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findBatchFormatError } from '../replica-thread/batch-section.ts'
import { hashPeerId, identityTagForPasskey } from '../swarm/accounting/announce.ts'
import { BatchWriter, batchEntry, PART_TYPE_REFRESHES_WITHOUT_AMOUNTS } from '../swarm/entries/entry.ts'
import { encodePeerRefresh } from '../swarm/entries/refreshes.ts'
import { bootstrappedTable } from '../swarm/fixtures/bootstrap.ts'
import { passkeyDetailOffset } from '../swarm/peers/passkey-detail.ts'
import { SwarmPeersReader } from '../swarm/queries/peers-row.ts'
import { PEER_DETAILS } from '../swarm/records/torrent.ts'
import * as change from '../swarm/table/change.ts'
import { LAZY_AMOUNTS_VERSION } from '../swarm/table/cluster-version.ts'
import { TIME_BUCKET_MS, tableLimitsForMemory } from '../swarm/table/layout.ts'
import { allocateFrontEndRings } from '../threads/producer.ts'
import { WordRing } from '../threads/ring.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../threads/state.ts'
import { SERVED } from './outcomes.ts'
import { AnnouncePipeline } from './pipeline.ts'
import { AnnounceRequest } from './request.ts'

const { offsets } = change.CHANGE

/** The peer has downloaded `downloaded` of 100 bytes. */
function recordOf(port: number, downloaded: number, peerId = port, kind = change.KIND_PUT_PEER): Int32Array {
  const words = new Int32Array(change.CHANGE.wordCount)
  words[0] = kind | change.HAS_PEER_DETAILS_FLAG | change.word0For(port, false, downloaded >= 100)
  words[offsets.address] = 0x08080808
  words[offsets.peerId] = words[offsets.identityTag] = peerId
  Buffer.from(words.buffer).writeBigUInt64BE(BigInt(downloaded), 4 * offsets.downloaded)
  Buffer.from(words.buffer).writeBigUInt64BE(BigInt(Math.max(0, 100 - downloaded)), 4 * offsets.left)
  return words
}

function setUp(clusterVersion = LAZY_AMOUNTS_VERSION) {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, true), { clusterVersion })
  const ring = new WordRing(allocateFrontEndRings(1, 16_384).peerRefreshRingBuffer)
  const servingState = new SharedReplicaState(allocateSharedStateBuffer())
  servingState.setState(SERVING)
  servingState.setLeaseUntil(Infinity)
  const commitQueue = { capacity: 1, usedSlotCount: 0 }
  const options = { store, servingState, commitQueue, peerRefreshRing: ring, requestTimeoutMs: 1, seed: 1 }
  const pipeline = new AnnouncePipeline(options)
  pipeline.beginBatch(0)
  const writer = new BatchWriter(1 << 18)
  let batchNumber = 0
  const applyBatch = (fill: () => void): void => {
    writer.beginBatch(1, 1, ++batchNumber)
    fill()
    assert.equal(findBatchFormatError(writer.bytes(), 1, 1, batchNumber), null)
    apply.apply(batchEntry(0, [writer.bytes()]))
  }
  return {
    store,
    ring,
    commit: (words: Int32Array) => applyBatch(() => writer.addChanges(0, { words, at: () => 0 }, 0, 1)),
    refresh(words: Int32Array): void {
      assert.equal(pipeline.announce(new AnnounceRequest(words, new Uint16Array(0), 0)), SERVED)
      ring.publishToConsumer()
    },
    flush: () => applyBatch(() => writer.takeRefreshes(0, ring)),
    waitForNextBucket(): void {
      for (let ms = 0; ms < TIME_BUCKET_MS; ms += 1000) apply.apply(batchEntry(store.timeMs + 1000, []))
    },
    /** Returns each peer's downloaded, left and uploaded bytes. */
    list(): string[] {
      const reader = new SwarmPeersReader(store)
      reader.tryReadTorrent(store.findTorrentOffset(new Int32Array(5), 0))
      return reader.peers().map(({ peerIdKeyAndTotals, hasOutdatedAmounts }) => {
        const { downloaded, left, uploaded } = PEER_DETAILS.offsets
        const amounts = [downloaded, left, uploaded].map((at) => change.readUint64(peerIdKeyAndTotals!, at))
        return amounts.join(' ') + (hasOutdatedAmounts ? ' outdated' : '')
      })
    },
  }
}

test('stores the amounts of the latest announce, and queues none that have not changed', () => {
  const { commit, refresh, flush, list, ring } = setUp()
  commit(recordOf(1, 0))
  for (const downloaded of [10, 30]) refresh(recordOf(1, downloaded))
  flush()
  assert.deepEqual(list(), ['30 70 0'])
  refresh(recordOf(1, 30))
  assert.equal(ring.readableCount(), 0)
})

test('ignores amounts that arrive after their peer has completed, left or been replaced', () => {
  const { commit, refresh, flush, list } = setUp()
  for (const port of [1, 2, 3]) commit(recordOf(port, 0))
  for (const port of [1, 2, 3]) refresh(recordOf(port, 30))
  commit(recordOf(1, 100))
  commit(recordOf(2, 40, 2, change.KIND_REMOVE_PEER))
  commit(recordOf(3, 5, 77))
  flush()
  assert.deepEqual(list(), ['5 95 0', '100 0 0'])
})

test('still counts the completion of a peer that joined as a seeder and has reported amounts', () => {
  const { commit, refresh, flush, store } = setUp()
  commit(recordOf(1, 100))
  refresh(recordOf(1, 120))
  flush()
  const completed = recordOf(1, 120)
  completed[0]! |= change.COMPLETED_EVENT_FLAG
  commit(completed)
  assert.equal(store.readCounter('completions'), 1)
})

test('under load, renews every timestamp, and marks dropped amounts until the next announce', () => {
  const { commit, refresh, flush, list, waitForNextBucket, store } = setUp()
  const ports = Array.from({ length: 900 }, (_, i) => i + 1)
  for (const port of ports) commit(recordOf(port, 0))
  waitForNextBucket()
  for (const port of ports) refresh(recordOf(port, 30))
  flush()
  assert.equal(store.readCounter('refreshes'), ports.length)
  assert.deepEqual(new Set(list()), new Set(['30 70 0', '0 100 0 outdated']))
  waitForNextBucket()
  for (const port of ports) {
    refresh(recordOf(port, 30))
    flush()
  }
  assert.deepEqual(new Set(list()), new Set(['30 70 0']))
})

test("a client that floods does not displace another one's amounts", () => {
  const { commit, refresh, flush, list, waitForNextBucket } = setUp()
  commit(recordOf(1, 0))
  waitForNextBucket()
  commit(recordOf(2, 100))
  for (let i = 1; i < 5000; i++) refresh(recordOf(2, 100 + i))
  refresh(recordOf(1, 30))
  flush()
  assert.equal(list()[0], '30 70 0')
})

test('logs no amounts before their cluster version, and lists them as outdated', () => {
  const { commit, refresh, ring, list } = setUp(LAZY_AMOUNTS_VERSION - 1)
  commit(recordOf(1, 0))
  refresh(recordOf(1, 30))
  assert.equal(ring.readableCount(), 0)
  assert.deepEqual(list(), ['0 100 0 outdated'])
})

test("never marks the amounts of a passkey's peer, which the accounting reads", () => {
  const { commit, flush, list, ring, store } = setUp()
  commit(recordOf(1, 30))
  // An anonymous peer's refresh can arrive after a passkey's client has taken its endpoint.
  const { peers4 } = store
  peers4.setLookupEndpoint(recordOf(1, 30), offsets.address, change.networkPortOf(recordOf(1, 30)[0]!))
  const unit = store.findPeer(store.findTorrentOffset(new Int32Array(5), 0), false, false)
  peers4.setDetail(unit, passkeyDetailOffset(false), 7)
  peers4.setIdentityTag(unit, identityTagForPasskey(hashPeerId(recordOf(1, 30), offsets.peerId), 7))
  ring.push(PART_TYPE_REFRESHES_WITHOUT_AMOUNTS)
  ring.push(encodePeerRefresh(peers4, unit))
  ring.publishToConsumer()
  flush()
  assert.equal(store.readCounter('refreshes'), 1)
  assert.deepEqual(list(), ['30 70 0'])
})
