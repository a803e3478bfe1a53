// Flood scenarios for a simulated cluster with rate limiting. A flood announces far faster than all other
// clients together, alongside 500 legitimate peers behind one address and the regular clients. The leader
// crashes during the flood. The checkers verify that every acknowledged announce outside the flood is in the
// table.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import {
  decodeUdpResponse,
  EVENT_COMPLETED,
  EVENT_NONE,
  EVENT_STARTED,
  encodeRequest,
  type Request,
} from '@skep/wire/tracker/udp-tracker.ts'
import { Cluster } from '../cluster.ts'
import type { Endpoint } from '../front-end.ts'
import { peerName } from '../history.ts'
import { startMember } from '../member/member.ts'
import { firstWord, type SimulatedClient, transactionOf, type WorkloadWorld } from '../workload.ts'
import { coreFor, healAndAwaitRecovery, runUntil } from './run.ts'

/** Flood sources. Each returns the n-th IPv4 address as a raw 32-bit word. */
export const FLOOD_SOURCES = {
  'one address': () => 0x01010128,
  'one network': (n: number) => 0x00010129 | ((1 + (n % 254)) << 24),
  'everywhere, at one torrent': (n: number) => 0x2a | (n << 8),
} as const

/** Changes per second at which a front end starts rate limiting. */
const RATE_LIMIT_CHANGES_PER_SECOND = 100
const FLOOD_ANNOUNCES_PER_SECOND = 1000
const FLOOD_DURATION_MS = 6000
const PEERS_BEHIND_ONE_ADDRESS = 500
/** Time over which the legitimate peers behind one shared address join, before the flood. */
const PEER_ARRIVAL_PERIOD_MS = 10_000
const IDLE_BEFORE_FLOOD_MS = 30_000
/** Interval between announces from the legitimate peers behind one shared address during the flood. */
const NEIGHBOR_ANNOUNCE_INTERVAL_MS = 50
const ANNOUNCES_PER_STATE_CHANGE = 16
/** Delay before an unanswered request is retried. */
const RETRY_MS = 1500

type AnnounceFields = {
  readonly address: number
  readonly port: number
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly event: number
  readonly left: bigint
}

/** One client that sends announces on behalf of many peers. */
class FloodClient implements SimulatedClient {
  requests = 0
  responded = 0
  private readonly world: WorkloadWorld
  private readonly number: number
  private readonly isFlood: boolean
  private readonly connectionIds = new Map<number, bigint>()
  private readonly pendingRequests = new Map<number, { from: Endpoint; request: Request }>()

  constructor(cluster: Cluster, number: number, floods: boolean) {
    this.world = cluster.world
    this.number = number
    this.isFlood = floods
    cluster.floodClients.set(number, this)
  }

  announce(member: number, { address, port, infoHash, peerId, event, left }: AnnounceFields): void {
    const transactionId = transactionOf(this.number, ++this.requests)
    const peer = peerName(false, [address], 0, port)
    const of = { swarms: [firstWord(infoHash)], peer, v6: false, leave: false, seeder: left === 0n }
    this.world.checkers.registerRequest({
      transaction: transactionId,
      kind: 'announce',
      ...of,
      isFlood: this.isFlood,
    })
    const from = { family: 4, address: [address], port } as const
    const request: Request = {
      kind: 'announce',
      connectionId: 0n,
      transactionId,
      infoHash,
      peerId,
      event,
      left,
      downloaded: 0n,
      uploaded: 0n,
      ip: 0,
      numWant: 200,
      // Key 0 skips the lookup for a moved peer, which makes the flood faster to simulate.
      key: this.isFlood ? 0 : address ^ port,
      // Swap the bytes, because the checkers read ports in memory order.
      port: ((port & 0xff) << 8) | (port >>> 8),
      urlData: new Uint8Array(0),
    }
    this.pendingRequests.set(transactionId, { from, request })
    this.send(member, transactionId)
  }

  private send(member: number, transactionId: number): void {
    const { world, number, connectionIds } = this
    const waiting = this.pendingRequests.get(transactionId)
    if (waiting === undefined) return
    const { from, request } = waiting
    const connectionId = connectionIds.get(from.address[0]!)
    const bytes =
      connectionId === undefined
        ? encodeRequest({ kind: 'connect', transactionId })
        : encodeRequest({ ...request, connectionId } as Request)
    world.send(number, member, from, bytes)
    const others = world.members()
    const next = others[(others.indexOf(member) + 1) % others.length]!
    if (!this.isFlood) world.clock.after(RETRY_MS, () => this.send(next, transactionId))
  }

  receive(member: number, to: Endpoint, bytes: Uint8Array): void {
    const response = decodeUdpResponse(bytes, to.family)
    if (response.kind === 'refused' || !this.pendingRequests.has(response.transactionId)) return
    if (response.kind === 'connect') {
      this.connectionIds.set(to.address[0]!, response.connectionId)
      this.send(member, response.transactionId)
      return
    }
    this.pendingRequests.delete(response.transactionId)
    if (response.kind === 'announce') this.responded++
  }
}

/** Calls `turn` every `ms` of simulated time until the returned function is called. */
const repeatEvery = (clock: VirtualClock, ms: number, turn: (n: number) => void): (() => void) => {
  let ended = false
  const next = (n: number): void => {
    if (ended) return
    turn(n)
    clock.after(ms, () => next(n + 1))
  }
  next(0)
  return () => {
    ended = true
  }
}

export type FloodOutcome = {
  /** The first violated invariant, or null. */
  readonly violation: string | null
  readonly neighbors: { readonly requests: number; readonly responded: number }
  /** Number of flood announces that got a response, and how many of those were not stored. */
  readonly flood: { readonly responded: number; readonly rateLimited: number }
}

export const simulateFlood = async (
  seed: number,
  source: keyof typeof FLOOD_SOURCES,
): Promise<FloodOutcome> => {
  const random = new Random(seed)
  const cluster = new Cluster({
    seed: random.nextUint32(),
    members: 3,
    maxVoters: 3,
    clients: 10,
    swarms: 4,
    pauseMs: 2000,
    expires: false,
    upgrades: false,
    preferHighest: false,
    canary: null,
    print: null,
    snapshotLogBytes: 64 * 1024,
    diskSpeed: { syncMs: 1, syncJitterMs: 0.1 },
    drift: 0.005,
    changesPerSecond: RATE_LIMIT_CHANGES_PER_SECOND,
    start: startMember,
    core: await coreFor(random.fork()),
  })
  const { clock, checkers, infoHashes } = cluster
  const pass = (ms: number): Promise<void> => {
    const ends = clock.now() + ms
    return runUntil(cluster, () => clock.nextDueMs() > ends)
  }
  cluster.begin()
  await runUntil(cluster, () => cluster.leader() !== 0)

  const neighbors = new FloodClient(cluster, 1001, false)
  const peers = Array.from({ length: PEERS_BEHIND_ONE_ADDRESS }, (_, i) => ({
    address: 0x01010132,
    port: 1000 + i,
    peerId: random.bytes(20),
    left: 1000n,
    infoHash: infoHashes[i % infoHashes.length]!,
  }))
  const coming = repeatEvery(clock, PEER_ARRIVAL_PERIOD_MS / PEERS_BEHIND_ONE_ADDRESS, (n) => {
    if (n < PEERS_BEHIND_ONE_ADDRESS) neighbors.announce(1 + (n % 3), { ...peers[n]!, event: EVENT_STARTED })
  })
  await pass(PEER_ARRIVAL_PERIOD_MS + IDLE_BEFORE_FLOOD_MS)
  coming()

  const flooding = new FloodClient(cluster, 1002, true)
  const torrent = random.bytes(20)
  const target = random.pick(cluster.memberNodeNumbers().filter((n) => n !== cluster.leader()))
  const ends = [
    repeatEvery(clock, NEIGHBOR_ANNOUNCE_INTERVAL_MS, (n) => {
      const one = peers[n % PEERS_BEHIND_ONE_ADDRESS]!
      if (n % ANNOUNCES_PER_STATE_CHANGE === 0) one.left = 0n
      neighbors.announce(target, {
        ...one,
        event: n % ANNOUNCES_PER_STATE_CHANGE === 0 ? EVENT_COMPLETED : EVENT_NONE,
      })
    }),
    repeatEvery(clock, 1000 / FLOOD_ANNOUNCES_PER_SECOND, (n) => {
      const of = { address: FLOOD_SOURCES[source](n), port: 1000 + (n % 60_000), peerId: random.bytes(20) }
      flooding.announce(target, { ...of, infoHash: torrent, event: EVENT_STARTED, left: 1000n })
    }),
  ]
  await pass(FLOOD_DURATION_MS / 2)
  cluster.crash(cluster.leader(), 'process')
  await pass(FLOOD_DURATION_MS / 2)
  for (const end of ends) end()
  if (checkers.violation === null) await healAndAwaitRecovery(cluster)
  cluster.end()
  return {
    violation: checkers.violation,
    neighbors: { requests: neighbors.requests, responded: neighbors.responded },
    flood: { responded: flooding.responded, rateLimited: checkers.rateLimited },
  }
}
