// Runs the real packet handler without sockets or threads, for fuzzing and for tests that build datagrams
// byte by byte. The caller decides whether each swarm change commits or fails.

import { AF_INET, AF_INET6, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { ConnectionIds } from '../../swarm/credentials/connection-id.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type ChangeCommitResult } from '../../threads/outcome.ts'
import { allocateFrontEndRings, type FrontEndRingBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../../threads/state.ts'
import { LocalReplica } from './local-replica.case.ts'
import { PacketHandler } from './protocol/packet.ts'
import { PendingCommits } from './protocol/pending.ts'
import { counterArrayOver, createCounterBuffer, type UdpCounterArray } from './socket/counters.ts'
import { Inbox, MAX_DATAGRAM_BYTES, Outbox } from './socket/slots.ts'

export type PacketHandlerFixture = {
  readonly packetHandler: PacketHandler
  readonly pendingCommits: PendingCommits
  readonly changeRing: ChangeRing
  readonly peerRefreshRing: WordRing
  readonly counts: UdpCounterArray
  readonly connectionIds: ConnectionIds
  /**
   * Handles one datagram from `address` (4 or 16 bytes in network order) and `port`. Returns the response, or
   * null if there is none. The next call overwrites the returned bytes.
   */
  handle(datagram: Uint8Array, address: Uint8Array, port: number): Uint8Array | null
  /**
   * Reports the commit result of the oldest pending announce. Returns its response, or null if there is none.
   */
  completeOldestPendingCommit(outcome: ChangeCommitResult): Uint8Array | null
  /** Number of announces that wait for their commit result. */
  readonly pendingCount: number
  beginBatch(nowMs: number, intervalSeconds: number, storeFull?: boolean): void
}

export type PacketFixtureOptions = {
  /** The ring buffers that receive the handler's swarm changes, for a caller that applies them itself. */
  readonly changeRingBuffers?: FrontEndRingBuffers
  readonly maxResponseBytes?: number
  readonly requestTimeoutMs?: number
  readonly seed?: number
  /**
   * 32-bit words of proxy routing data saved per datagram (socket/slots.ts). It is 0 without a proxy port.
   */
  readonly routeWords?: number
  readonly floodThreshold?: number
  /** By default, the replica holds a lease that never ends. */
  readonly servingState?: SharedReplicaState
}

/** Creates a UDP packet handler without sockets that reads the swarm table in `buffers`. */
export function createPacketFixture(
  buffers: StoreBuffers,
  options: PacketFixtureOptions = {},
): PacketHandlerFixture {
  const {
    maxResponseBytes = 1200,
    requestTimeoutMs = 3500,
    seed = 1,
    routeWords = 0,
    floodThreshold = 0,
    servingState = new SharedReplicaState(allocateSharedStateBuffer()),
  } = options
  const producer = options.changeRingBuffers ?? allocateFrontEndRings(1024, 1024)
  const store = new Store(buffers)
  const changeRing = new ChangeRing(producer.changeRingBuffer)
  const peerRefreshRing = new WordRing(producer.peerRefreshRingBuffer)
  const pendingCommits = new PendingCommits(changeRing.slotCount, changeRing.tail, routeWords)
  const counts = counterArrayOver(createCounterBuffer())
  const connectionIds = new ConnectionIds(store)
  const packetHandler = new PacketHandler({
    store,
    servingState,
    changeRing,
    peerRefreshRing,
    pendingCommits,
    counts,
    seed,
    maxResponseBytes,
    requestTimeoutMs,
    floodThreshold,
  })
  const beginBatch: PacketHandlerFixture['beginBatch'] = (nowMs, intervalSeconds, storeFull = false) => {
    servingState.setAnnounceIntervalSeconds(intervalSeconds)
    servingState.setDiskFull(storeFull)
    connectionIds.reloadKeysAndTime(nowMs)
    packetHandler.beginBatch(nowMs)
  }
  if (options.servingState === undefined) {
    servingState.setState(SERVING)
    servingState.setLeaseUntil(Number.POSITIVE_INFINITY)
  }
  beginBatch(0, 1800)
  const boxes = { 4: new Inbox(4, 1), 6: new Inbox(6, 1) }
  const outs = { 4: new Outbox(4, 1, maxResponseBytes), 6: new Outbox(6, 1, maxResponseBytes) }
  let resolved = changeRing.tail
  const takeResponse = (outbox: Outbox, length: number): Uint8Array | null => {
    outbox.queuedCount = 0
    return length === 0 ? null : outbox.bytes.subarray(0, length)
  }
  return {
    packetHandler,
    pendingCommits,
    changeRing,
    peerRefreshRing,
    counts,
    connectionIds,
    handle(datagram, address, port) {
      const family = address.length === 4 ? 4 : 6
      const inbox = boxes[family]
      const length = Math.min(datagram.length, MAX_DATAGRAM_BYTES)
      inbox.bytes.set(datagram.subarray(0, length))
      inbox.setLength(0, length)
      const raw = new Uint8Array(inbox.senders.buffer, inbox.senders.byteOffset, SOCKADDR_WORDS * 4)
      inbox.senders[0] = family === 4 ? AF_INET : AF_INET6
      raw[2] = port >>> 8
      raw[3] = port & 0xff
      raw.set(address, family === 4 ? 4 : 8)
      return takeResponse(outs[family], packetHandler.handle(inbox, 0, outs[family], family === 4 ? 0 : 1))
    },
    completeOldestPendingCommit(outcome) {
      const slot = pendingCommits.slotOfSequence(resolved)
      if (slot < 0) return null
      resolved = (resolved + 1) | 0
      const outbox = outs[pendingCommits.socketIndexes[slot] === 0 ? 4 : 6]
      return takeResponse(outbox, packetHandler.respondToCommitResult(slot, outcome, outbox))
    },
    get pendingCount() {
      return pendingCommits.usedSlotCount
    },
    beginBatch,
  }
}

/** Creates a packet handler with a local replica that applies its changes. */
export function createFuzzFixture(): {
  readonly bench: PacketHandlerFixture
  readonly replica: LocalReplica
} {
  const replica = new LocalReplica(16 << 20, { allowPrivate: 'auto' })
  const changeRingBuffers = allocateFrontEndRings(64, 1024)
  replica.attachWorkerRings(changeRingBuffers)
  return { replica, bench: createPacketFixture(replica.storeBuffers, { changeRingBuffers }) }
}

/**
 * Runs one fuzz input through the packet handler. Byte 0 selects the address, whether the connection ID and
 * action are made valid, and the outcome of a change. The rest is the datagram. Throws if a response exceeds
 * the size limit, or if a request without a valid connection ID gets a response larger than itself.
 */
export function checkResponseToFuzzedDatagram(
  { bench, replica }: ReturnType<typeof createFuzzFixture>,
  bytes: Uint8Array,
): void {
  const mode = bytes[0] ?? 0
  const datagram = bytes.slice(1)
  const address = new Uint8Array((mode & 1) === 0 ? 4 : 16)
  address.set((mode & 2) === 0 ? [10, 0, mode, 1] : [0x2a, 1, mode, 9])
  const validId = (mode & 4) !== 0 && datagram.length >= 16
  if (validId) {
    const words = new Int32Array(4)
    new Uint8Array(words.buffer).set(address)
    bench.connectionIds.generateForAddress(words[0]!, words[1]!, words[2]!, words[3]!)
    const view = new DataView(datagram.buffer)
    view.setInt32(0, bench.connectionIds.idLowWord, true)
    view.setInt32(4, bench.connectionIds.idHighWord, true)
    view.setUint32(8, (mode >>> 3) & 3)
  }
  const response = bench.handle(datagram, address, 1 + mode)
  if (response !== null) {
    if (response.length > 1200) throw new Error(`oversized response: ${response.length} bytes`)
    if (!validId && response.length > datagram.length)
      throw new Error('amplification: the response is larger than the unauthenticated request')
  }
  bench.changeRing.publishToConsumer()
  bench.peerRefreshRing.publishToConsumer()
  if (bench.pendingCount === 0 || mode >>> 6 === 3) return
  replica.applyQueuedChanges()
  const deferred = bench.completeOldestPendingCommit(((mode >>> 6) + APPLIED) as ChangeCommitResult)
  if (deferred !== null && deferred.length > 1200)
    throw new Error(`oversized deferred response: ${deferred.length} bytes`)
}
