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
import type { Checkers, Operation } from './checkers.ts'
import type { Endpoint } from './front-end.ts'
import { peerName } from './history.ts'
import { type SimulatedPasskey, TransferCounter } from './passkeys.ts'

export type WorkloadOptions = {
  readonly clients: number
  readonly infoHashes: readonly Uint8Array[]
  /** Mean pause between a response and the next request. */
  readonly pauseMs: number
}

export type WorkloadWorld = {
  readonly clock: VirtualClock
  readonly random: Random
  readonly checkers: Checkers
  readonly passkeys: SimulatedPasskey
  /** Returns the node numbers of the current members. */
  members(): readonly number[]
  /** Sends a datagram from a client, numbered from 1, to a member. */
  send(client: number, member: number, from: Endpoint, bytes: Uint8Array): void
}

/** A simulated client of any kind. */
export interface SimulatedClient {
  /** Handles a datagram from a member. */
  receive(member: number, to: Endpoint, bytes: Uint8Array): void
}

/** Client n's transaction IDs are n * 2^20 plus a counter. */
const REQUEST_COUNT_BITS = 20
export const transactionOf = (client: number, count: number): number =>
  client * 2 ** REQUEST_COUNT_BITS + count
export const clientOfTransaction = (transaction: number): number => transaction >>> REQUEST_COUNT_BITS

type PeerState = 'absent' | 'leecher' | 'seeder' | 'unknown'
/** A planned announce. `to` is the client's state once it is acknowledged. */
type PlannedAnnounce = { readonly to: PeerState; readonly event: number; readonly left: bigint }

/** Age at which a connection ID is renewed. IDs are valid for at least two minutes of cluster time. */
const CONNECTION_ID_RENEWAL_MS = 60_000
/**
 * Minimum delay before a client resends a request; the maximum is twice this. It is shorter than real
 * clients' delay, to cover more cases.
 */
const RETRY_MS = 1000
/** Number of attempts after which a request is abandoned. */
const MAX_ATTEMPTS = 8
/**
 * Fraction of clients that sometimes announce to another member immediately after a response, and the
 * probability that such a client does so.
 */
const SWITCHING_CLIENT_FRACTION = 0.3
const MEMBER_SWITCH_PROBABILITY = 0.6

export class Client implements SimulatedClient {
  readonly number: number
  private readonly world: WorkloadWorld
  private readonly options: WorkloadOptions
  private readonly random: Random
  private readonly infoHash: Uint8Array
  private readonly transferCounter: TransferCounter
  private readonly key: number
  private readonly switchesMembers: boolean
  private endpoint: Endpoint
  private state: PeerState = 'absent'
  private member: number
  private connectionId = 0n
  private connectionIdObtainedAtMs = Number.NEGATIVE_INFINITY
  private operation: Operation | null = null
  private request: Request | null = null
  private plannedAnnounce: PlannedAnnounce | null = null
  private attempts = 0
  private timer: Timer | null = null
  private stopping = false
  private requestCount = 0
  /** Number of successful responses. */
  responded = 0

  constructor(world: WorkloadWorld, options: WorkloadOptions, number: number) {
    this.world = world
    this.options = options
    this.number = number
    this.random = world.random.fork()
    const { random } = this
    this.infoHash = random.pick(options.infoHashes)
    this.transferCounter = new TransferCounter(world.passkeys, new Random(number), random.bytes(20))
    this.key = random.chance(0.3) ? 0 : random.nextUint32() | 1
    const v6 = random.chance(0.25)
    // Public addresses in 30.0.0.0/8 and 2a00::/16, as raw words in memory order.
    const address = v6 ? [0x0000002a, 0, 0, number << 24] : [0x1e | (number << 24)]
    this.endpoint = { family: v6 ? 6 : 4, address, port: 1000 + random.below(50_000) }
    this.member = random.pick(world.members())
    this.switchesMembers = random.chance(SWITCHING_CLIENT_FRACTION)
  }

  /** Starts the client. Its first request follows after a pause. */
  begin(): void {
    this.scheduleNextRequest()
  }

  /** Stops starting new requests. The current one continues. */
  stopRequesting(): void {
    this.stopping = true
  }

  get busy(): boolean {
    return this.operation !== null
  }

  private scheduleNextRequest(): void {
    if (this.stopping) return
    const ms = this.random.exponential(this.options.pauseMs)
    this.world.clock.after(ms, () => {
      if (!this.stopping) this.startRequest()
    })
  }

  private startRequest(): void {
    const { random } = this
    this.attempts = 0
    if (random.chance(0.4)) this.prepareRequest('scrape', null)
    else this.prepareRequest('announce', this.drawAnnounce())
    this.transmit()
  }

  /**
   * Announces to another member immediately. The announce must take effect even if that member has not yet
   * applied the previous one.
   */
  private switchMember(): void {
    const others = this.world.members().filter((number) => number !== this.member)
    if (this.stopping || others.length === 0) {
      this.scheduleNextRequest()
      return
    }
    this.member = this.random.pick(others)
    this.attempts = 0
    this.prepareRequest('announce', this.drawAnnounce(true))
    this.transmit()
  }

  /** Draws the next announce. After an unknown outcome, the client sends an explicit event. */
  private drawAnnounce(afterSwitch = false): PlannedAnnounce {
    const { random } = this
    const join: PlannedAnnounce = { to: 'leecher', event: EVENT_STARTED, left: 1000n }
    const seed: PlannedAnnounce = { to: 'seeder', event: EVENT_STARTED, left: 0n }
    const leave: PlannedAnnounce = {
      to: 'absent',
      event: EVENT_STOPPED,
      left: this.state === 'seeder' ? 0n : 1000n,
    }
    switch (this.state) {
      case 'absent':
        return random.chance(0.3) ? seed : join
      case 'unknown':
        return random.pick([join, seed, leave])
      case 'leecher':
        if (random.chance(0.25)) return { to: 'seeder', event: EVENT_COMPLETED, left: 0n }
    }
    if (random.chance(0.05)) this.changePort()
    if (random.chance(afterSwitch ? 0.6 : 0.25)) return leave
    return { to: this.state, event: EVENT_NONE, left: this.state === 'seeder' ? 0n : 1000n }
  }

  /** Changes the port, as after a NAT rebinding. With a key, the tracker still recognizes the client. */
  private changePort(): void {
    this.endpoint = { ...this.endpoint, port: 1000 + this.random.below(50_000) }
    this.connectionIdObtainedAtMs = Number.NEGATIVE_INFINITY
  }

  private prepareRequest(kind: Operation['kind'], planned: PlannedAnnounce | null): void {
    const { checkers } = this.world
    const { endpoint } = this
    const v6 = endpoint.family === 6
    const hashes =
      kind === 'scrape' ? this.random.shuffle([...this.options.infoHashes]).slice(0, 2) : [this.infoHash]
    this.plannedAnnounce = planned
    this.operation = checkers.registerRequest({
      transaction: transactionOf(this.number, ++this.requestCount),
      kind,
      swarms: hashes.map(firstWord),
      peer: peerName(v6, endpoint.address, 0, endpoint.port),
      v6,
      leave: planned?.event === EVENT_STOPPED,
      seeder: planned?.left === 0n,
    })
    const transactionId = this.operation.transaction
    this.request =
      planned === null
        ? { kind: 'scrape', connectionId: 0n, transactionId, infoHashes: hashes }
        : {
            kind: 'announce',
            connectionId: 0n,
            transactionId,
            infoHash: this.infoHash,
            ...this.transferCounter.nextTotals(planned.event, this.world.clock.now()),
            peerId: this.transferCounter.peerId,
            left: planned.left,
            event: planned.event,
            ip: 0,
            key: this.key,
            numWant: 200,
            // Swap the bytes, because the checkers read ports in memory order.
            port: ((endpoint.port & 0xff) << 8) | (endpoint.port >>> 8),
            urlData: this.transferCounter.urlData,
          }
  }

  private transmit(): void {
    const { clock } = this.world
    const { operation } = this
    if (operation === null) return
    if (this.attempts === MAX_ATTEMPTS) {
      this.abandon()
      return
    }
    // Try each member twice, because a lost response is as likely as a dead member.
    if (this.attempts > 0 && this.attempts % 2 === 0) this.nextMember()
    const known = clock.now() - this.connectionIdObtainedAtMs < CONNECTION_ID_RENEWAL_MS
    const request: Request = known
      ? ({ ...this.request!, connectionId: this.connectionId } as Request)
      : { kind: 'connect', transactionId: operation.transaction }
    this.world.send(this.number, this.member, this.endpoint, encodeRequest(request))
    this.attempts++
    const wait = RETRY_MS * (1 + this.random.nextFraction())
    this.timer = clock.after(wait, () => this.transmit())
  }

  private abandon(): void {
    if (this.plannedAnnounce !== null) this.state = 'unknown'
    this.operation = null
    this.nextMember()
    this.scheduleNextRequest()
  }

  private nextMember(): void {
    const members = this.world.members()
    this.member = members[(members.indexOf(this.member) + 1) % members.length]!
  }

  /** Handles a datagram from a member. */
  receive(member: number, to: Endpoint, bytes: Uint8Array): void {
    const { operation, world } = this
    const response = decodeUdpResponse(bytes, to.family)
    if (operation === null || response.kind === 'refused' || response.transactionId !== operation.transaction)
      return
    if (this.timer !== null) world.clock.cancel(this.timer)
    switch (response.kind) {
      case 'connect':
        this.connectionId = response.connectionId
        this.connectionIdObtainedAtMs = world.clock.now()
        this.member = member
        this.attempts = 0
        this.transmit()
        return
      case 'error':
        // This request was rejected and never appended to the log, but a retry that went to another member
        // may still take effect.
        if (this.plannedAnnounce !== null) this.state = 'unknown'
        break
      default:
        if (this.plannedAnnounce !== null) this.state = this.plannedAnnounce.to
        if (this.plannedAnnounce !== null) this.transferCounter.acknowledge()
        this.member = member
        this.responded++
    }
    this.operation = null
    if (this.switchesMembers && this.random.chance(MEMBER_SWITCH_PROBABILITY)) this.switchMember()
    else this.scheduleNextRequest()
  }
}

export const firstWord = (hash: Uint8Array): number =>
  new DataView(hash.buffer, hash.byteOffset).getInt32(0, true)
