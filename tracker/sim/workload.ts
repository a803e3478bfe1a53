// Seeded BitTorrent clients for the simulator, each with one request in flight. They connect, join, refresh,
// complete, change port, leave and scrape over UDP (BEP 15). They retry on timeout and fail over to another
// member. Some clients send their next announce to another member immediately after a response.
// checkers.ts verifies the responses.

import type { Timer, VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import {
  decodeUdpResponse,
  EVENT_COMPLETED,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
  type Request,
} from '@skep/wire/tracker/udp-tracker.ts'
import type { ClientOperation, InvariantCheckers } from './checkers.ts'
import type { Endpoint } from './front-end.ts'
import { peerAddressKeyOf } from './history.ts'
import { ClientByteCounter, type SimulatedPasskey } from './passkeys.ts'

export type WorkloadOptions = {
  readonly clientCount: number
  readonly infoHashes: readonly Uint8Array[]
  /** Mean pause between a response and the next request. */
  readonly meanClientPauseMs: number
}

export type ClientEnvironment = {
  readonly clock: VirtualClock
  readonly random: Random
  readonly checkers: InvariantCheckers
  readonly sharedPasskey: SimulatedPasskey
  /** Returns the node numbers of the current members. */
  memberNodeNumbers(): readonly number[]
  /** Sends a datagram from a client, numbered from 1, to a member. */
  send(client: number, member: number, from: Endpoint, bytes: Uint8Array): void
}

/** A simulated client of any kind. */
export interface SimulatedClient {
  /** Handles a datagram from a member. */
  receive(member: number, to: Endpoint, bytes: Uint8Array): void
}

/** Client n's transaction IDs are n * 2^20 plus a counter. */
const TRANSACTION_ID_COUNTER_BITS = 20

export function makeTransactionId(client: number, count: number): number {
  return client * 2 ** TRANSACTION_ID_COUNTER_BITS + count
}

export function clientNumberOfTransactionId(transaction: number): number {
  return transaction >>> TRANSACTION_ID_COUNTER_BITS
}

type PeerState = 'absent' | 'leecher' | 'seeder' | 'unknown'
/** The client's next announce, with the state that the client is in once it is acknowledged. */
type PlannedAnnounce = {
  readonly stateOnceAcknowledged: PeerState
  readonly event: number
  readonly left: bigint
}

/** Age at which a connection ID is renewed. IDs are valid for at least two minutes of cluster time. */
const CONNECTION_ID_RENEWAL_MS = 60_000
/**
 * Minimum delay before a client resends a request; the maximum is twice this. It is shorter than real
 * clients' delay, to cover more cases.
 */
const MIN_RETRY_DELAY_MS = 1000
/** Number of attempts after which a request is abandoned. */
const MAX_ATTEMPTS_PER_REQUEST = 8
/**
 * Fraction of clients that sometimes announce to another member immediately after a response.
 */
const MEMBER_SWITCHING_CLIENT_FRACTION = 0.3
const MEMBER_SWITCH_PROBABILITY = 0.6

export class Client implements SimulatedClient {
  readonly clientNumber: number
  private readonly clientEnvironment: ClientEnvironment
  private readonly options: WorkloadOptions
  private readonly random: Random
  private readonly infoHash: Uint8Array
  private readonly transferCounter: ClientByteCounter
  private readonly key: number
  private readonly switchesMemberAfterResponse: boolean
  private endpoint: Endpoint
  private swarmState: PeerState = 'absent'
  private targetNodeNumber: number
  private connectionId = 0n
  private connectionIdObtainedAtMs = Number.NEGATIVE_INFINITY
  private currentOperation: ClientOperation | null = null
  private request: Request | null = null
  private plannedAnnounce: PlannedAnnounce | null = null
  private currentRequestAttempts = 0
  private retryTimer: Timer | null = null
  private hasStoppedRequesting = false
  private requestCount = 0
  /** Number of successful responses. */
  successfulResponseCount = 0
  /** Number of error responses. */
  errorCount = 0
  /** Time of the last response to `started`. */
  lastJoinAtMs = Number.NEGATIVE_INFINITY
  /** Start of the first request since the last successful one, or Infinity if there is none. */
  waitingSinceMs = Number.POSITIVE_INFINITY
  /** The only node that this client talks to, or 0 if it fails over. */
  private pinnedNodeNumber = 0

  constructor(world: ClientEnvironment, options: WorkloadOptions, number: number) {
    this.clientEnvironment = world
    this.options = options
    this.clientNumber = number
    this.random = world.random.fork()
    const { random } = this
    this.infoHash = random.pick(options.infoHashes)
    this.transferCounter = new ClientByteCounter(world.sharedPasskey, new Random(number), random.bytes(20))
    this.key = random.chance(0.3) ? 0 : random.nextUint32() | 1
    const v6 = random.chance(0.25)
    // Public addresses in 30.0.0.0/8 and 2a00::/16, as raw words in memory order.
    const address = v6 ? [0x0000002a, 0, 0, number << 24] : [0x1e | (number << 24)]
    this.endpoint = { family: v6 ? 6 : 4, address, port: 1000 + random.below(50_000) }
    this.targetNodeNumber = random.pick(world.memberNodeNumbers())
    this.switchesMemberAfterResponse = random.chance(MEMBER_SWITCHING_CLIENT_FRACTION)
  }

  /** Starts the client. Its first request follows after a pause. */
  startRequesting(): void {
    this.scheduleNextRequest()
  }

  /** Makes the client send only `started`, which always needs a commit, and only to one node. */
  joinRepeatedlyAt(nodeNumber: number): void {
    this.pinnedNodeNumber = nodeNumber
  }

  /** Stops starting new requests. The current one continues. */
  stopRequesting(): void {
    this.hasStoppedRequesting = true
  }

  get hasRequestInFlight(): boolean {
    return this.currentOperation !== null
  }

  private scheduleNextRequest(): void {
    if (this.hasStoppedRequesting) return
    const ms = this.random.exponential(this.options.meanClientPauseMs)
    this.clientEnvironment.clock.after(ms, () => {
      if (!this.hasStoppedRequesting) this.startRequest()
    })
  }

  private startRequest(): void {
    const { random } = this
    this.currentRequestAttempts = 0
    if (this.pinnedNodeNumber === 0 && random.chance(0.4)) this.prepareRequest('scrape', null)
    else this.prepareRequest('announce', this.planRandomAnnounce())
    this.sendOrRetryRequest()
  }

  /**
   * Announces to another member immediately. The announce must take effect even if that member has not yet
   * applied the previous one.
   */
  private announceToAnotherMember(): void {
    const others = this.clientEnvironment
      .memberNodeNumbers()
      .filter((number) => number !== this.targetNodeNumber)
    if (this.hasStoppedRequesting || others.length === 0) {
      this.scheduleNextRequest()
      return
    }
    this.targetNodeNumber = this.random.pick(others)
    this.currentRequestAttempts = 0
    this.prepareRequest('announce', this.planRandomAnnounce(true))
    this.sendOrRetryRequest()
  }

  /** Picks a random next announce. If the last one may have been lost, it is `started` or `stopped`. */
  private planRandomAnnounce(afterSwitch = false): PlannedAnnounce {
    const { random } = this
    const join: PlannedAnnounce = { stateOnceAcknowledged: 'leecher', event: EVENT_STARTED, left: 1000n }
    const seed: PlannedAnnounce = { stateOnceAcknowledged: 'seeder', event: EVENT_STARTED, left: 0n }
    const leave: PlannedAnnounce = {
      stateOnceAcknowledged: 'absent',
      event: EVENT_STOPPED,
      left: this.swarmState === 'seeder' ? 0n : 1000n,
    }
    if (this.pinnedNodeNumber !== 0) return this.swarmState === 'leecher' ? seed : join
    switch (this.swarmState) {
      case 'absent':
        return random.chance(0.3) ? seed : join
      case 'unknown':
        return random.pick([join, seed, leave])
      case 'leecher':
        if (random.chance(0.25)) return { stateOnceAcknowledged: 'seeder', event: EVENT_COMPLETED, left: 0n }
    }
    if (random.chance(0.05)) this.changePort()
    if (random.chance(afterSwitch ? 0.6 : 0.25)) return leave
    return {
      stateOnceAcknowledged: this.swarmState,
      event: EVENT_NONE,
      left: this.swarmState === 'seeder' ? 0n : 1000n,
    }
  }

  /** Changes the port, as after a NAT rebinding. The tracker recognizes the client by its `key`, if any. */
  private changePort(): void {
    this.endpoint = { ...this.endpoint, port: 1000 + this.random.below(50_000) }
    this.connectionIdObtainedAtMs = Number.NEGATIVE_INFINITY
  }

  private prepareRequest(kind: ClientOperation['kind'], planned: PlannedAnnounce | null): void {
    const { checkers } = this.clientEnvironment
    const { endpoint } = this
    const isIpv6 = endpoint.family === 6
    const hashes =
      kind === 'scrape' ? this.random.shuffle([...this.options.infoHashes]).slice(0, 2) : [this.infoHash]
    this.plannedAnnounce = planned
    this.waitingSinceMs = Math.min(this.waitingSinceMs, this.clientEnvironment.clock.now())
    this.currentOperation = checkers.registerClientOperation({
      transactionId: makeTransactionId(this.clientNumber, ++this.requestCount),
      kind,
      infoHashWords: hashes.map(firstInt32OfInfoHash),
      peerAddressKey: peerAddressKeyOf(isIpv6, endpoint.address, 0, endpoint.port),
      isIpv6,
      isStoppedEvent: planned?.event === EVENT_STOPPED,
      seeder: planned?.left === 0n,
    })
    const transactionId = this.currentOperation.transactionId
    this.request =
      planned === null
        ? { kind: 'scrape', connectionId: 0n, transactionId, infoHashes: hashes }
        : {
            kind: 'announce',
            connectionId: 0n,
            transactionId,
            infoHash: this.infoHash,
            ...this.transferCounter.totalsForNextAnnounce(planned.event, this.clientEnvironment.clock.now()),
            peerId: this.transferCounter.peerId,
            left: planned.left,
            event: planned.event,
            ip: 0,
            key: this.key,
            numWant: 200,
            // Swap the port's bytes, because the checkers read the big-endian field as a little-endian
            // number.
            port: ((endpoint.port & 0xff) << 8) | (endpoint.port >>> 8),
            urlData: this.transferCounter.announceUrlData,
          }
  }

  private sendOrRetryRequest(): void {
    const { clock } = this.clientEnvironment
    const { currentOperation } = this
    if (currentOperation === null) return
    if (this.currentRequestAttempts === MAX_ATTEMPTS_PER_REQUEST) {
      this.abandonRequest()
      return
    }
    // Try each member twice, because a lost response is as likely as a dead member.
    if (this.currentRequestAttempts > 0 && this.currentRequestAttempts % 2 === 0) this.failOverToNextMember()
    const known = clock.now() - this.connectionIdObtainedAtMs < CONNECTION_ID_RENEWAL_MS
    const request: Request = known
      ? ({ ...this.request!, connectionId: this.connectionId } as Request)
      : { kind: 'connect', transactionId: currentOperation.transactionId }
    this.clientEnvironment.send(
      this.clientNumber,
      this.pinnedNodeNumber || this.targetNodeNumber,
      this.endpoint,
      encodeRequest(request),
    )
    this.currentRequestAttempts++
    const wait = MIN_RETRY_DELAY_MS * (1 + this.random.nextFraction())
    this.retryTimer = clock.after(wait, () => this.sendOrRetryRequest())
  }

  private abandonRequest(): void {
    if (this.plannedAnnounce !== null) this.swarmState = 'unknown'
    this.currentOperation = null
    this.failOverToNextMember()
    this.scheduleNextRequest()
  }

  private failOverToNextMember(): void {
    const members = this.clientEnvironment.memberNodeNumbers()
    this.targetNodeNumber = members[(members.indexOf(this.targetNodeNumber) + 1) % members.length]!
  }

  /** Handles a datagram from a member. */
  receive(member: number, to: Endpoint, bytes: Uint8Array): void {
    const { currentOperation, clientEnvironment } = this
    const response = decodeUdpResponse(bytes, to.family)
    if (
      currentOperation === null ||
      response.kind === 'refused' ||
      response.transactionId !== currentOperation.transactionId
    )
      return
    if (this.retryTimer !== null) clientEnvironment.clock.cancel(this.retryTimer)
    switch (response.kind) {
      case 'connect':
        this.connectionId = response.connectionId
        this.connectionIdObtainedAtMs = clientEnvironment.clock.now()
        this.targetNodeNumber = member
        this.currentRequestAttempts = 0
        this.sendOrRetryRequest()
        return
      case 'error':
        this.errorCount++
        // This request was rejected and never appended to the log, but a retry that went to another member
        // may still take effect.
        if (this.plannedAnnounce !== null) this.swarmState = 'unknown'
        break
      default:
        if (this.plannedAnnounce !== null) this.swarmState = this.plannedAnnounce.stateOnceAcknowledged
        if (this.plannedAnnounce !== null) this.transferCounter.markLastAnnounceAcknowledged()
        this.targetNodeNumber = member
        this.successfulResponseCount++
        this.waitingSinceMs = Number.POSITIVE_INFINITY
        if (member === this.pinnedNodeNumber && this.plannedAnnounce?.event === EVENT_STARTED)
          this.lastJoinAtMs = clientEnvironment.clock.now()
    }
    this.currentOperation = null
    if (this.switchesMemberAfterResponse && this.random.chance(MEMBER_SWITCH_PROBABILITY))
      this.announceToAnotherMember()
    else this.scheduleNextRequest()
  }
}

export function firstInt32OfInfoHash(hash: Uint8Array): number {
  return new DataView(hash.buffer, hash.byteOffset).getInt32(0, true)
}
