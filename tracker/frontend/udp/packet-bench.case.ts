// Runs the real packet handler without sockets or threads, for fuzzing and for tests that build datagrams
// byte by byte. The caller decides whether each swarm change commits or fails.

import type { RateLimiter } from '../../ratelimit/rate-limiter.ts'
import { ConnectionIds } from '../../swarm/credentials/connection-id.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import { APPLIED, type Outcome } from '../../threads/outcome.ts'
import { type ProducerBuffers, producerBuffers } from '../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../threads/ring.ts'
import { LocalReplica } from './local-replica.case.ts'
import { PacketHandler } from './protocol/packet.ts'
import { PendingCommits } from './protocol/pending.ts'
import { type Counts, counterBuffer, countsOf } from './socket/counters.ts'
import { ADDRESS_WORDS, AF_INET, AF_INET6, Inbox, Outbox, RECEIVE_BYTES } from './socket/slots.ts'

export type PacketBench = {
  readonly packets: PacketHandler
  readonly pending: PendingCommits
  readonly ring: ChangeRing
  readonly refreshes: WordRing
  readonly counts: Counts
  readonly ids: ConnectionIds
  /**
   * Handles one datagram from `address` (4 or 16 bytes in network order) and `port`. Returns the response, or
   * null if there is none. The next call overwrites the returned bytes.
   */
  handle(datagram: Uint8Array, address: Uint8Array, port: number): Uint8Array | null
  /**
   * Reports the commit result of the oldest pending announce. Returns its response, or null if there is none.
   */
  resolve(outcome: Outcome): Uint8Array | null
  /** Number of announces that wait for their commit result. */
  readonly pendingCount: number
  begin(nowMs: number, intervalSeconds: number, storeFull?: boolean): void
}

export type PacketBenchOptions = {
  /** The ring buffers that receive the handler's swarm changes, for a caller that applies them itself. */
  readonly producer?: ProducerBuffers
  readonly maxResponseBytes?: number
  readonly requestTimeoutMs?: number
  readonly seed?: number
  /**
   * 32-bit words of proxy routing data saved per datagram (socket/slots.ts). It is 0 without a proxy port.
   */
  readonly routeWords?: number
  /** The rate limiter. Null disables rate limiting. */
  readonly rateLimiter?: RateLimiter | null
}

/** Creates a packet handler over the caller's store. */
export function packetBench(buffers: StoreBuffers, options: PacketBenchOptions = {}): PacketBench {
  const {
    maxResponseBytes = 1200,
    requestTimeoutMs = 3500,
    seed = 1,
    routeWords = 0,
    rateLimiter = null,
  } = options
  const producer = options.producer ?? producerBuffers(1024, 1024)
  const store = new Store(buffers)
  const ring = new ChangeRing(producer.changes)
  const refreshes = new WordRing(producer.refreshes)
  const pending = new PendingCommits(ring.slots, ring.tail, routeWords)
  const counts = countsOf(counterBuffer())
  const ids = new ConnectionIds(store)
  const announcer = new Announcer(store, seed)
  const packets = new PacketHandler({
    store,
    announcer,
    ids,
    ring,
    refreshes,
    pending,
    counts,
    seed,
    maxResponseBytes,
    requestTimeoutMs,
    rateLimiter,
  })
  packets.begin(0, 1800, 0, false)
  const boxes = { 4: new Inbox(4, 1), 6: new Inbox(6, 1) }
  const outs = { 4: new Outbox(4, 1, maxResponseBytes), 6: new Outbox(6, 1, maxResponseBytes) }
  let resolved = ring.tail
  const takeResponse = (outbox: Outbox, length: number): Uint8Array | null => {
    outbox.count = 0
    return length === 0 ? null : outbox.bytes.subarray(0, length)
  }
  return {
    packets,
    pending,
    ring,
    refreshes,
    counts,
    ids,
    handle(datagram, address, port) {
      const family = address.length === 4 ? 4 : 6
      const inbox = boxes[family]
      const length = Math.min(datagram.length, RECEIVE_BYTES)
      inbox.bytes.set(datagram.subarray(0, length))
      inbox.lengths[14] = length
      const raw = new Uint8Array(inbox.from.buffer, inbox.from.byteOffset, ADDRESS_WORDS * 4)
      inbox.from[0] = family === 4 ? AF_INET : AF_INET6
      raw[2] = port >>> 8
      raw[3] = port & 0xff
      raw.set(address, family === 4 ? 4 : 8)
      return takeResponse(outs[family], packets.handle(inbox, 0, outs[family], family === 4 ? 0 : 1))
    },
    resolve(outcome) {
      const slot = pending.slot(resolved)
      if (slot < 0) return null
      resolved = (resolved + 1) | 0
      const outbox = outs[pending.sockets[slot] === 0 ? 4 : 6]
      return takeResponse(outbox, packets.completePending(slot, outcome, outbox))
    },
    get pendingCount() {
      return pending.count
    },
    begin(nowMs, intervalSeconds, storeFull = false) {
      packets.begin(nowMs, intervalSeconds, 0, storeFull)
    },
  }
}

/** Creates a packet handler with a local replica that applies its changes. */
export function fuzzBench(): { readonly bench: PacketBench; readonly replica: LocalReplica } {
  const replica = new LocalReplica(16 << 20, { allowPrivate: 'auto' })
  const producer = producerBuffers(64, 1024)
  replica.serve(producer)
  return { replica, bench: packetBench(replica.buffers, { producer }) }
}

/**
 * Runs one fuzz input through the packet handler. Byte 0 selects the address, whether the connection ID and
 * action are made valid, and the outcome of a change. The rest is the datagram. Throws if a response exceeds
 * the size limit, or if a request without a valid connection ID gets a response larger than itself.
 */
export function fuzzDatagram({ bench, replica }: ReturnType<typeof fuzzBench>, bytes: Uint8Array): void {
  const mode = bytes[0] ?? 0
  const datagram = bytes.slice(1)
  const address = new Uint8Array((mode & 1) === 0 ? 4 : 16)
  address.set((mode & 2) === 0 ? [10, 0, mode, 1] : [0x2a, 1, mode, 9])
  const validId = (mode & 4) !== 0 && datagram.length >= 16
  if (validId) {
    const words = new Int32Array(4)
    new Uint8Array(words.buffer).set(address)
    bench.ids.generate(words[0]!, words[1]!, words[2]!, words[3]!)
    const view = new DataView(datagram.buffer)
    view.setInt32(0, bench.ids.lo, true)
    view.setInt32(4, bench.ids.hi, true)
    view.setUint32(8, (mode >>> 3) & 3)
  }
  const response = bench.handle(datagram, address, 1 + mode)
  if (response !== null) {
    if (response.length > 1200) throw new Error(`oversized response: ${response.length} bytes`)
    if (!validId && response.length > datagram.length)
      throw new Error('amplification: the response is larger than the unauthenticated request')
  }
  bench.ring.publish()
  bench.refreshes.publish()
  if (bench.pendingCount === 0 || mode >>> 6 === 3) return
  replica.step()
  const deferred = bench.resolve(((mode >>> 6) + APPLIED) as Outcome)
  if (deferred !== null && deferred.length > 1200)
    throw new Error(`oversized deferred response: ${deferred.length} bytes`)
}
