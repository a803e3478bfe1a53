// A simulated member's UDP front end. It runs the real worker loop over array-backed sockets, with each
// iteration as one event in virtual time.

import { SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import type { MemberClock, Timer } from '@skep/testing/sim/clock.ts'
import { RequestCounts } from '../announce/counts.ts'
import { PacketHandler } from '../frontend/udp/protocol/packet.ts'
import { PendingCommits } from '../frontend/udp/protocol/pending.ts'
import {
  counterArrayOver,
  createCounterBuffer,
  type UdpCounterArray,
} from '../frontend/udp/socket/counters.ts'
import { Inbox, Outbox } from '../frontend/udp/socket/slots.ts'
import type { UdpSocket } from '../frontend/udp/socket/socket.ts'
import { WorkerLoop } from '../frontend/udp/worker-loop.ts'
import type { Store } from '../swarm/table/store.ts'
import { OutcomeRing } from '../threads/outcome.ts'
import type { FrontEndRingBuffers } from '../threads/producer.ts'
import { ChangeRing, WordRing } from '../threads/ring.ts'
import type { SharedReplicaState } from '../threads/state.ts'
import { announcerWithInjectedBug } from './canaries.ts'
import { type InjectedBug, REQUEST_TIMEOUT_MS } from './host.ts'

/** A client's address: one raw word for IPv4 or four for IPv6, and the port in network byte order. */
export type Endpoint = { readonly family: 4 | 6; readonly address: readonly number[]; readonly port: number }
export type Datagram = { readonly from: Endpoint; readonly bytes: Uint8Array }

const DATAGRAMS_PER_BATCH = 16
const MAX_RESPONSE_BYTES = 1200
const MAX_REQUESTS_AWAITING_LEASE = 64
/** Minimum sleep of an idle worker. It is 5 ms in production, and longer here to save events. */
const MIN_IDLE_SLEEP_MS = 25
/** Simulated delay between waking the UDP front end and its next loop iteration. */
const WAKEUP_LATENCY_MS = 0.05
/** Capacity of a socket's receive queue in datagrams. Further ones are dropped, as by a kernel. */
const MAX_QUEUED_DATAGRAMS = 256

class InMemoryUdpSocket implements UdpSocket {
  readonly family: 4 | 6
  readonly port = 6969
  readonly receiveBufferBytes = 0
  readonly sendErrorCount = 0
  readonly inbox: Inbox
  readonly outbox: Outbox
  readonly receiveQueue: Datagram[] = []
  private readonly onSent: (to: Endpoint, bytes: Uint8Array) => void

  constructor(family: 4 | 6, sent: (to: Endpoint, bytes: Uint8Array) => void) {
    this.family = family
    this.onSent = sent
    this.inbox = new Inbox(family, DATAGRAMS_PER_BATCH)
    this.outbox = new Outbox(family, DATAGRAMS_PER_BATCH, MAX_RESPONSE_BYTES)
  }

  receive(): number {
    const taken = this.receiveQueue.splice(0, DATAGRAMS_PER_BATCH)
    const { inbox } = this
    taken.forEach(({ from, bytes }, i) => {
      inbox.bytes.set(bytes, i * inbox.strideWords * 4)
      inbox.setLength(i, bytes.length)
      const at = i * SOCKADDR_WORDS
      inbox.senders[at] = from.port << 16
      from.address.forEach((word, w) => {
        inbox.senders[at + (this.family === 4 ? 1 : 2) + w] = word
      })
    })
    return taken.length
  }

  send(): number {
    const { outbox, family } = this
    const n = outbox.queuedCount
    outbox.queuedCount = 0
    for (let o = 0; o < n; o++) {
      const at = o * SOCKADDR_WORDS
      const address =
        family === 4 ? [outbox.recipients[at + 1]!] : [...outbox.recipients.subarray(at + 2, at + 6)]
      const from = o * outbox.strideWords * 4
      const bytes = outbox.bytes.slice(from, from + outbox.lengthOf(o))
      this.onSent({ family, address, port: outbox.recipients[at]! >>> 16 }, bytes)
    }
    return n
  }

  receiveDropCount(): number {
    return 0
  }
  close(): void {}
}

export type FrontEndDependencies = {
  readonly clock: MemberClock
  readonly store: Store
  readonly sharedServingState: SharedReplicaState
  readonly ringBuffers: FrontEndRingBuffers
  readonly seed: number
  readonly injectedBug: InjectedBug | null
  /** The rate of changes at which rate limiting starts (`--flood-threshold`). 0 disables rate limiting. */
  readonly floodThreshold: number
  /** Called for each response that is sent. */
  readonly onResponseSent: (to: Endpoint, bytes: Uint8Array) => void
  /**
   * Called when requests have become changes in the ring, with sequence numbers in [first, end).
   * `transaction` returns a slot's transaction ID.
   */
  readonly onChangesSubmitted: (
    ring: ChangeRing,
    transaction: (slot: number) => number,
    first: number,
    end: number,
  ) => void
}

export class FrontEnd {
  readonly udpEventCounts: UdpCounterArray = counterArrayOver(createCounterBuffer())
  readonly requestCounts = new RequestCounts()
  private readonly dependencies: FrontEndDependencies
  private readonly sockets: readonly InMemoryUdpSocket[]
  private readonly changeRing: ChangeRing
  private readonly udpWorkerLoop: WorkerLoop
  private readonly pendingCommitTable: PendingCommits
  private wakeupTimer: Timer | null = null
  private nextWakeAtMs = Number.POSITIVE_INFINITY

  constructor(parts: FrontEndDependencies) {
    const { store, sharedServingState: servingState, ringBuffers, clock, seed } = parts
    this.dependencies = parts
    this.sockets = [
      new InMemoryUdpSocket(4, parts.onResponseSent),
      new InMemoryUdpSocket(6, parts.onResponseSent),
    ]
    this.changeRing = new ChangeRing(ringBuffers.changeRingBuffer)
    const { changeRing, udpEventCounts } = this
    const peerRefreshRing = new WordRing(ringBuffers.peerRefreshRingBuffer)
    const pendingCommits = new PendingCommits(changeRing.slotCount, changeRing.tail)
    this.pendingCommitTable = pendingCommits
    const packetHandler = new PacketHandler({
      servingState,
      store,
      announcer: announcerWithInjectedBug(parts.injectedBug, store, seed),
      changeRing,
      peerRefreshRing,
      pendingCommits,
      counts: udpEventCounts,
      requestCounts: this.requestCounts,
      seed,
      maxResponseBytes: MAX_RESPONSE_BYTES,
      requestTimeoutMs: parts.injectedBug === 'serves-expired-requests' ? Infinity : REQUEST_TIMEOUT_MS,
      floodThreshold: parts.floodThreshold,
    })
    this.udpWorkerLoop = new WorkerLoop({
      sockets: this.sockets,
      packetHandler,
      pendingCommits,
      changeRing,
      peerRefreshRing,
      commitResultRing: new OutcomeRing(ringBuffers.commitResultRingBuffer),
      servingState,
      counts: udpEventCounts,
      maxAwaitingLeader: MAX_REQUESTS_AWAITING_LEASE,
      now: () => clock.now(),
    })
  }

  /** Number of requests that are waiting for a commit. */
  get pendingCommitCount(): number {
    return this.pendingCommitTable.usedSlotCount
  }

  receive(datagram: Datagram): void {
    const socket = this.sockets[datagram.from.family === 4 ? 0 : 1]!
    if (socket.receiveQueue.length < MAX_QUEUED_DATAGRAMS) socket.receiveQueue.push(datagram)
    this.wake()
  }

  /** Schedules an iteration of the worker loop, because a datagram or the result of a commit has arrived. */
  wake(): void {
    this.scheduleWakeupWithin(WAKEUP_LATENCY_MS)
  }

  private scheduleWakeupWithin(ms: number): void {
    const { clock } = this.dependencies
    const at = clock.now() + ms
    if (this.wakeupTimer !== null) {
      if (this.nextWakeAtMs <= at) return
      clock.cancel(this.wakeupTimer)
    }
    this.nextWakeAtMs = at
    this.wakeupTimer = clock.after(ms, () => {
      this.wakeupTimer = null
      this.runWorkerLoopUntilIdle()
    })
  }

  private runWorkerLoopUntilIdle(): void {
    const { changeRing, udpWorkerLoop, dependencies } = this
    udpWorkerLoop.scheduleFullPoll()
    for (;;) {
      const first = changeRing.tail
      const busy = udpWorkerLoop.runIteration()
      if (changeRing.tail !== first) {
        dependencies.onChangesSubmitted(
          changeRing,
          (slot) => toBigEndian(this.pendingCommitTable.transactionIds[slot]!),
          first,
          changeRing.tail,
        )
      }
      if (!busy) break
    }
    this.scheduleWakeupWithin(Math.max(MIN_IDLE_SLEEP_MS, udpWorkerLoop.suggestedSleepMs))
  }
}

function toBigEndian(raw: number): number {
  return (((raw & 0xff) << 24) | ((raw & 0xff00) << 8) | ((raw >>> 8) & 0xff00) | (raw >>> 24)) >>> 0
}
