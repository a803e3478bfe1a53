// Flood scenarios for a simulated cluster with rate limiting. A flood announces far faster than all other
// clients together, alongside 500 legitimate peers behind one address and the regular clients. The leader
// crashes during the flood. The checkers verify that every acknowledged announce outside the flood is in the
// table.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import type { Outcome } from '@skep/testing/sim/simulator.ts'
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
import { peerAddressKeyOf } from '../history.ts'
import {
  type ClientEnvironment,
  firstInt32OfInfoHash,
  makeTransactionId,
  type SimulatedClient,
} from '../workload.ts'
import { healAndAwaitRecovery, type RunOptions, runUntil, sharedRaftCoreWithRandom } from './run.ts'

/** The IPv4 address of the 500 legitimate peers, as a 32-bit word. */
const SHARED_ADDRESS = 0x01010132

/** For each kind of flood, a function that returns the n-th announce's IPv4 source as a 32-bit word. */
const FLOOD_ADDRESS_GENERATORS = {
  'one address': () => 0x01010128,
  'the address of the 500 legitimate peers': () => SHARED_ADDRESS,
  'one network': (n: number) => 0x00010129 | ((1 + (n % 254)) << 24),
  'everywhere, at one torrent': (n: number) => 0x2a | (n << 8),
} as const

/** Changes per second at which a front end starts rate limiting. */
const RATE_LIMIT_CHANGES_PER_SECOND = 100
const FLOOD_ANNOUNCES_PER_SECOND = 1000
const FLOOD_DURATION_MS = 6000
const PEERS_BEHIND_ONE_ADDRESS = 500
/** Time over which the legitimate peers behind one shared address join, before the flood. */
const LEGITIMATE_PEERS_RAMP_UP_MS = 10_000
const IDLE_BEFORE_FLOOD_MS = 30_000
/** Interval between announces from the legitimate peers behind one shared address during the flood. */
const LEGITIMATE_ANNOUNCE_INTERVAL_MS = 50
const ANNOUNCES_PER_COMPLETED_EVENT = 16
/** Delay before an unanswered request is retried. */
const REQUEST_RETRY_DELAY_MS = 1500
const MAX_LAST_RETRIES = 6

type AnnounceFields = {
  readonly address: number
  readonly port: number
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly event: number
  readonly left: bigint
}

/** One client that sends announces on behalf of many peers. */
class MultiPeerClient implements SimulatedClient {
  requestCount = 0
  responseCount = 0
  private readonly clientEnvironment: ClientEnvironment
  private readonly clientNumber: number
  private readonly isFlood: boolean
  private readonly connectionIdByAddress = new Map<number, bigint>()
  private readonly pendingRequests = new Map<number, { from: Endpoint; request: Request }>()

  constructor(cluster: Cluster, number: number, floods: boolean) {
    this.clientEnvironment = cluster.clientEnvironment
    this.clientNumber = number
    this.isFlood = floods
    cluster.floodClients.set(number, this)
  }

  announce(member: number, { address, port, infoHash, peerId, event, left }: AnnounceFields): void {
    const transactionId = makeTransactionId(this.clientNumber, ++this.requestCount)
    const peerAddressKey = peerAddressKeyOf(false, [address], 0, port)
    const of = {
      infoHashWords: [firstInt32OfInfoHash(infoHash)],
      peerAddressKey,
      isIpv6: false,
      isStoppedEvent: false,
      seeder: left === 0n,
    }
    this.clientEnvironment.checkers.registerClientOperation({
      transactionId,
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
      // Swap the port's bytes, because the checkers read the big-endian field as a little-endian number.
      port: ((port & 0xff) << 8) | (port >>> 8),
      urlData: new Uint8Array(0),
    }
    this.pendingRequests.set(transactionId, { from, request })
    this.send(member, transactionId)
  }

  private send(member: number, transactionId: number): void {
    const { clientEnvironment, clientNumber, connectionIdByAddress } = this
    const waiting = this.pendingRequests.get(transactionId)
    if (waiting === undefined) return
    const { from, request } = waiting
    const connectionId = connectionIdByAddress.get(from.address[0]!)
    const bytes =
      connectionId === undefined
        ? encodeRequest({ kind: 'connect', transactionId })
        : encodeRequest({ ...request, connectionId } as Request)
    clientEnvironment.send(clientNumber, member, from, bytes)
    const others = clientEnvironment.memberNodeNumbers()
    const next = others[(others.indexOf(member) + 1) % others.length]!
    if (!this.isFlood)
      clientEnvironment.clock.after(REQUEST_RETRY_DELAY_MS, () => this.send(next, transactionId))
  }

  receive(member: number, to: Endpoint, bytes: Uint8Array): void {
    const response = decodeUdpResponse(bytes, to.family)
    if (response.kind === 'refused' || !this.pendingRequests.has(response.transactionId)) return
    if (response.kind === 'connect') {
      this.connectionIdByAddress.set(to.address[0]!, response.connectionId)
      this.send(member, response.transactionId)
      return
    }
    this.pendingRequests.delete(response.transactionId)
    if (response.kind === 'announce') this.responseCount++
  }
}

/** Calls `turn` every `ms` of simulated time until the returned function is called. */
function repeatEvery(clock: VirtualClock, ms: number, turn: (n: number) => void): () => void {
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

/** Runs one flood. Consecutive seeds take the kinds of flood in turn. */
export async function simulateFlood({
  seed,
  injectedBug,
  printTraceLine,
}: Pick<RunOptions, 'seed' | 'injectedBug' | 'printTraceLine'>): Promise<Outcome> {
  const floods = Object.entries(FLOOD_ADDRESS_GENERATORS)
  const [source, addressOf] = floods[seed % floods.length]!
  const random = new Random(seed)
  const cluster = new Cluster({
    seed: random.nextUint32(),
    memberCount: 3,
    maxVoters: 3,
    clientCount: 10,
    swarmCount: 4,
    meanClientPauseMs: 2000,
    silentPeersExpire: false,
    performsRollingUpgrade: false,
    preferHighest: false,
    batchDelayMs: 50,
    injectedBug,
    printTraceLine,
    snapshotLogBytes: 64 * 1024,
    diskLatency: { syncMs: 1, syncJitterMs: 0.1 },
    maxClockDriftFraction: 0.005,
    floodThreshold: RATE_LIMIT_CHANGES_PER_SECOND,
    raftCore: await sharedRaftCoreWithRandom(random.fork()),
  })
  const { clock, checkers, infoHashes } = cluster
  const pass = (ms: number): Promise<void> => {
    const ends = clock.now() + ms
    return runUntil(cluster, () => clock.nextDueMs() > ends)
  }
  cluster.startNodesAndClients()
  await runUntil(cluster, () => cluster.leaderNodeNumber() !== 0)

  const neighbors = new MultiPeerClient(cluster, 1001, false)
  const peers = Array.from({ length: PEERS_BEHIND_ONE_ADDRESS }, (_, i) => ({
    address: SHARED_ADDRESS,
    port: 1000 + i,
    peerId: random.bytes(20),
    left: 1000n,
    infoHash: infoHashes[i % infoHashes.length]!,
  }))
  const coming = repeatEvery(clock, LEGITIMATE_PEERS_RAMP_UP_MS / PEERS_BEHIND_ONE_ADDRESS, (n) => {
    if (n < PEERS_BEHIND_ONE_ADDRESS) neighbors.announce(1 + (n % 3), { ...peers[n]!, event: EVENT_STARTED })
  })
  await pass(LEGITIMATE_PEERS_RAMP_UP_MS + IDLE_BEFORE_FLOOD_MS)
  coming()

  const flooding = new MultiPeerClient(cluster, 1002, true)
  const torrent = random.bytes(20)
  const target = random.pick(cluster.memberNodeNumbers().filter((n) => n !== cluster.leaderNodeNumber()))
  const ends = [
    repeatEvery(clock, LEGITIMATE_ANNOUNCE_INTERVAL_MS, (n) => {
      const one = peers[n % PEERS_BEHIND_ONE_ADDRESS]!
      if (n % ANNOUNCES_PER_COMPLETED_EVENT === 0) one.left = 0n
      neighbors.announce(target, {
        ...one,
        event: n % ANNOUNCES_PER_COMPLETED_EVENT === 0 ? EVENT_COMPLETED : EVENT_NONE,
      })
    }),
    repeatEvery(clock, 1000 / FLOOD_ANNOUNCES_PER_SECOND, (n) => {
      const of = {
        address: addressOf(n),
        port: 1000 + (n % 60_000),
        peerId: random.bytes(20),
      }
      flooding.announce(target, { ...of, infoHash: torrent, event: EVENT_STARTED, left: 1000n })
    }),
  ]
  await pass(FLOOD_DURATION_MS / 2)
  cluster.crashNode(cluster.leaderNodeNumber(), 'process')
  await pass(FLOOD_DURATION_MS / 2)
  for (const end of ends) end()
  // The clients' network loses datagrams, so the last announces may need their retries.
  for (let i = 0; i < MAX_LAST_RETRIES && neighbors.responseCount < neighbors.requestCount; i++)
    await pass(REQUEST_RETRY_DELAY_MS)
  if (checkers.firstViolation === null) await healAndAwaitRecovery(cluster)
  cluster.destroyRaftGroups()
  const unanswered = neighbors.requestCount - neighbors.responseCount
  if (unanswered > 0) checkers.recordViolation(`${unanswered} legitimate announces got no response`)
  const limited = checkers.rateLimitedAnnounceCount
  if (limited <= flooding.responseCount / 4)
    checkers.recordViolation(`only ${limited} of ${flooding.responseCount} announces were rate-limited`)
  return {
    violation: checkers.firstViolation,
    details: [`a flood from ${source}`],
    counts: { 'responses to the flood': flooding.responseCount, 'rate-limited': limited },
  }
}
