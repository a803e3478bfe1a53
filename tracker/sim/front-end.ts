// A simulated member's UDP front end. It runs the real worker loop over array-backed sockets, with each
// iteration as one event in virtual time.

import type { MemberClock, Timer } from '@skep/testing/sim/clock.ts'
import { WakeupCoalescer } from '../frontend/udp/poll-delay.ts'
import { PacketHandler } from '../frontend/udp/protocol/packet.ts'
import { PendingCommits } from '../frontend/udp/protocol/pending.ts'
import { type Counts, counterBuffer, countsOf } from '../frontend/udp/socket/counters.ts'
import { ADDRESS_WORDS, Inbox, Outbox } from '../frontend/udp/socket/slots.ts'
import type { UdpSocket } from '../frontend/udp/socket/socket.ts'
import { WorkerLoop } from '../frontend/udp/worker-loop.ts'
import { createRateLimiter } from '../ratelimit/rate-limiter.ts'
import { ConnectionIds } from '../swarm/credentials/connection-id.ts'
import type { Store } from '../swarm/table/store.ts'
import { OutcomeRing } from '../threads/outcome.ts'
import type { ProducerBuffers } from '../threads/producer.ts'
import { ChangeRing, WordRing } from '../threads/ring.ts'
import type { Control } from '../threads/state.ts'
import { Browsers } from './browsers.ts'
import { canaryAnnouncer } from './canaries.ts'
import type { Canary } from './host.ts'

/** A client's address: one raw word for IPv4 or four for IPv6, and the port in network byte order. */
export type Endpoint = { readonly family: 4 | 6; readonly address: readonly number[]; readonly port: number }
export type Datagram = { readonly from: Endpoint; readonly bytes: Uint8Array }

const DATAGRAMS_PER_BATCH = 16
const RESPONSE_BYTES = 1200
const MAX_WAITING = 64
const COMMIT_TIMEOUT_MS = 3500
/** Minimum sleep of an idle worker. It is 5 ms in production, and longer here to save events. */
const MIN_SLEEP_MS = 25
/** Simulated delay between waking the UDP front end and its next loop iteration. */
const WAKEUP_LATENCY_MS = 0.05
/** Capacity of a socket's receive queue in datagrams. Further ones are dropped, as by a kernel. */
const SOCKET_CAPACITY = 256

class ArraySocket implements UdpSocket {
  readonly family: 4 | 6
  readonly port = 6969
  readonly receiveBufferBytes = 0
  readonly sendErrors = 0
  readonly inbox: Inbox
  readonly outbox: Outbox
  readonly arrived: Datagram[] = []
  private readonly onSent: (to: Endpoint, bytes: Uint8Array) => void

  constructor(family: 4 | 6, sent: (to: Endpoint, bytes: Uint8Array) => void) {
    this.family = family
    this.onSent = sent
    this.inbox = new Inbox(family, DATAGRAMS_PER_BATCH)
    this.outbox = new Outbox(family, DATAGRAMS_PER_BATCH, RESPONSE_BYTES)
  }

  receive(): number {
    const taken = this.arrived.splice(0, DATAGRAMS_PER_BATCH)
    const { inbox } = this
    taken.forEach(({ from, bytes }, i) => {
      inbox.bytes.set(bytes, i * inbox.strideWords * 4)
      inbox.lengths[i * 16 + 14] = bytes.length
      const at = i * ADDRESS_WORDS
      inbox.from[at] = from.port << 16
      from.address.forEach((word, w) => {
        inbox.from[at + (this.family === 4 ? 1 : 2) + w] = word
      })
    })
    return taken.length
  }

  send(): number {
    const { outbox, family } = this
    const n = outbox.count
    outbox.count = 0
    for (let o = 0; o < n; o++) {
      const at = o * ADDRESS_WORDS
      const address = family === 4 ? [outbox.to[at + 1]!] : [...outbox.to.subarray(at + 2, at + 6)]
      const from = o * outbox.strideWords * 4
      const bytes = outbox.bytes.slice(from, from + outbox.lengths[o * 4 + 2]!)
      this.onSent({ family, address, port: outbox.to[at]! >>> 16 }, bytes)
    }
    return n
  }

  drops(): number {
    return 0
  }
  close(): void {}
}

export type FrontEndParts = {
  readonly clock: MemberClock
  readonly store: Store
  readonly control: Control
  readonly producer: ProducerBuffers
  readonly seed: number
  readonly canary: Canary | null
  /** The rate of changes at which rate limiting starts (`--flood-threshold`). 0 disables rate limiting. */
  readonly changesPerSecond: number
  /** Called for each response that is sent. */
  readonly responded: (to: Endpoint, bytes: Uint8Array) => void
  /**
   * Called when requests have become changes in the ring, with sequence numbers in [first, end).
   * `transaction` returns a slot's transaction ID.
   */
  readonly onSubmitted: (
    ring: ChangeRing,
    transaction: (slot: number) => number,
    first: number,
    end: number,
  ) => void
  /** Called when there is work for the replica. */
  readonly published: () => void
}

export class FrontEnd {
  readonly counts: Counts = countsOf(counterBuffer())
  private readonly parts: FrontEndParts
  private readonly sockets: readonly ArraySocket[]
  private readonly ring: ChangeRing
  private readonly loop: WorkerLoop
  private readonly pending: PendingCommits
  /** The ring buffers of UDP clients and of browsers. */
  readonly producers: readonly ProducerBuffers[]
  private timer: Timer | null = null
  private nextWakeAtMs = Number.POSITIVE_INFINITY

  constructor(parts: FrontEndParts) {
    const { store, control, producer, clock, seed } = parts
    this.parts = parts
    this.producers = [producer, new Browsers(parts, ~seed, parts.published).producer]
    this.sockets = [new ArraySocket(4, parts.responded), new ArraySocket(6, parts.responded)]
    this.ring = new ChangeRing(producer.changes)
    const { ring, counts } = this
    const refreshes = new WordRing(producer.refreshes)
    const pending = new PendingCommits(ring.slots, ring.tail)
    this.pending = pending
    const packets = new PacketHandler({
      store,
      announcer: canaryAnnouncer(parts.canary, store, seed),
      ids: new ConnectionIds(store),
      ring,
      refreshes,
      pending,
      counts,
      seed: ~seed,
      maxResponseBytes: RESPONSE_BYTES,
      requestTimeoutMs: COMMIT_TIMEOUT_MS,
      rateLimiter: createRateLimiter(parts.changesPerSecond, seed | 1),
    })
    this.loop = new WorkerLoop({
      sockets: this.sockets,
      packets,
      pending,
      ring,
      refreshes,
      outcomes: new OutcomeRing(producer.outcomes),
      control,
      counts,
      coalescer: new WakeupCoalescer(0),
      requestTimeoutMs: COMMIT_TIMEOUT_MS,
      maxWaiting: MAX_WAITING,
      now: () => clock.now(),
    })
  }

  /** Number of requests that are waiting for a commit. */
  get pendingCommits(): number {
    return this.pending.count
  }

  receive(datagram: Datagram): void {
    const socket = this.sockets[datagram.from.family === 4 ? 0 : 1]!
    if (socket.arrived.length < SOCKET_CAPACITY) socket.arrived.push(datagram)
    this.wake()
  }

  /** Schedules an iteration of the worker loop, because a datagram or the result of a commit has arrived. */
  wake(): void {
    this.sleep(WAKEUP_LATENCY_MS)
  }

  private sleep(ms: number): void {
    const { clock } = this.parts
    const at = clock.now() + ms
    if (this.timer !== null) {
      if (this.nextWakeAtMs <= at) return
      clock.cancel(this.timer)
    }
    this.nextWakeAtMs = at
    this.timer = clock.after(ms, () => {
      this.timer = null
      this.run()
    })
  }

  private run(): void {
    const { ring, loop, parts } = this
    loop.resetIdleSkips()
    for (;;) {
      const first = ring.tail
      const busy = loop.run()
      if (ring.tail !== first) {
        parts.onSubmitted(ring, (slot) => toBigEndian(this.pending.transactions[slot]!), first, ring.tail)
        parts.published()
      }
      if (!busy) break
    }
    this.sleep(Math.max(MIN_SLEEP_MS, loop.sleepMs))
  }
}

const toBigEndian = (raw: number): number =>
  (((raw & 0xff) << 24) | ((raw & 0xff00) << 8) | ((raw >>> 8) & 0xff00) | (raw >>> 24)) >>> 0
