// Simulated tracker users. They send requests at a fixed rate to the ready replicas and, like BEP 15 clients,
// retry on timeout, using the next replica. Every response goes through the history checker, and gaps in
// service are measured.

import { setTimeout as sleep } from 'node:timers/promises'
import { EVENT_COMPLETED, EVENT_NONE, EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import type { Random } from '../../sim/random.ts'
import type { ClusterClient, ReplicaEndpoint } from './client.ts'
import { type ClientResponse, type History, MAX_SWARM_SIZE, NUM_WANT_ALL, type Peer } from './history.ts'
import { makeAnnounceRequest } from './load.ts'

export type UsersReport = {
  /** Longest period without any response since the last `startMeasurement`. */
  longestGapMs: number
  /** Highest latency of a request that got a response, including retries. */
  maxLatencyMs: number
  responses: number
  /** Number of requests that got no response to any attempt. */
  unanswered: number
  acknowledged: number
  checked: number
  faultCount: number
  faults: readonly string[]
  errors: Readonly<Record<string, number>>
}

const TICK_MS = 5
/** Maximum backlog that the generator catches up on after falling behind. */
const MAX_BACKLOG_MS = 50
/** Delay before the first retry. It doubles with each attempt. */
const RETRY_MS = 1000
const MAX_ATTEMPTS = 4
/** Maximum number of requests in flight. Reaching it means that the cluster is not responding. */
const MAX_IN_FLIGHT = 5000
const HASHES_PER_SCRAPE = 8
/** Info hashes per scrape during a full check. */
const HASHES_PER_CHECK = 60
const CHECK_CONCURRENCY = 32
const MAX_CHECK_ATTEMPTS = 12
/**
 * Staleness bound: the time allowed for all replicas to apply an acknowledged change. It is longer than a
 * lease.
 */
export const STALENESS_BOUND_MS = 2500
const SEEDER_FRACTION = 0.3

type PeerAction = { readonly peer: Peer; readonly event: number }

export class Users {
  private readonly client: ClusterClient
  private readonly history: History
  private readonly random: Random
  /** Returns the replicas that users may contact now. */
  private readonly readyReplicas: () => readonly ReplicaEndpoint[]
  private readonly requestsPerSecond: number
  private timer: NodeJS.Timeout | undefined
  private nextRequestAtMs = 0
  private targetIndex = 0
  private lastResponseAtMs = 0
  private longestGapMs = 0
  private maxLatencyMs = 0
  private responses = 0
  private unanswered = 0
  private measurementStartMs = 0
  /**
   * Peers with an announce in flight or awaiting a retry. They send nothing else, because the order of
   * concurrent announces would be unknown.
   */
  private readonly peersWithRequestInFlight = new Set<Peer>()

  constructor(client: ClusterClient, ready: () => readonly ReplicaEndpoint[], random: Random, rate: number) {
    this.client = client
    this.history = client.history
    this.readyReplicas = ready
    this.random = random
    this.requestsPerSecond = rate
  }

  start(): void {
    this.nextRequestAtMs = this.lastResponseAtMs = performance.now()
    this.timer = setInterval(() => this.tick(), TICK_MS)
  }

  stop(): void {
    clearInterval(this.timer)
    this.timer = undefined
  }

  startMeasurement(): void {
    this.measurementStartMs = this.lastResponseAtMs = performance.now()
    this.longestGapMs = this.maxLatencyMs = this.responses = this.unanswered = 0
  }

  report(): UsersReport {
    const running = this.timer === undefined ? 0 : performance.now() - this.lastResponseAtMs
    return {
      longestGapMs: Math.max(this.longestGapMs, running),
      maxLatencyMs: this.maxLatencyMs,
      responses: this.responses,
      unanswered: this.unanswered,
      acknowledged: this.history.acknowledged,
      checked: this.history.checkedResponseCount,
      faultCount: this.history.faultCount,
      faults: this.history.faults,
      errors: Object.fromEntries(this.history.errors),
    }
  }

  /**
   * Pauses the load, waits for the staleness bound and runs `act`. The pause does not count as a gap in
   * service.
   */
  async withLoadPaused<T>(act: () => Promise<T>): Promise<T> {
    const { longestGapMs, maxLatencyMs, unanswered } = this.report()
    clearInterval(this.timer)
    this.timer = undefined
    await sleep(STALENESS_BOUND_MS)
    try {
      return await act()
    } finally {
      this.start()
      Object.assign(this, { longestGapMs, maxLatencyMs, unanswered })
    }
  }

  /** Queries every swarm at every ready replica. The history checks the responses. */
  check(): Promise<void> {
    return this.withLoadPaused(() => this.queryAll())
  }

  private async queryAll(): Promise<void> {
    const torrents = Array.from({ length: this.history.torrentCount }, (_, i) => i).filter(
      (torrent) => this.history.peersOf(torrent).length > 0,
    )
    const groups: number[][] = []
    for (let i = 0; i < torrents.length; i += HASHES_PER_CHECK)
      groups.push(torrents.slice(i, i + HASHES_PER_CHECK))
    for (const endpoint of this.readyReplicas()) {
      await this.requestEach(groups, endpoint, (group, at) =>
        this.client.request(
          (sentMs) => ({ kind: 'scrape', replica: at.name, torrents: group, event: 0, numWant: 0, sentMs }),
          at,
          this.random.pick(this.client.addresses),
        ),
      )
      await this.requestEach(torrents, endpoint, (torrent, at) => {
        const peer = this.history
          .peersOf(torrent)
          .find((sendOne) => this.history.isPresent(sendOne, performance.now()))
        if (peer === undefined) return undefined
        return this.client.request(
          (sentMs) => makeAnnounceRequest(at.name, peer, EVENT_NONE, NUM_WANT_ALL, sentMs),
          at,
          peer.address,
        )
      })
    }
  }

  private async requestEach<T>(
    items: readonly T[],
    endpoint: ReplicaEndpoint,
    ask: (item: T, endpoint: ReplicaEndpoint) => Promise<ClientResponse | undefined> | undefined,
  ): Promise<void> {
    let next = 0
    let missing = 0
    const work = async (): Promise<void> => {
      while (next < items.length) {
        const item = items[next++]!
        for (let i = 0; ; i++) {
          const pending = ask(item, endpoint)
          if (pending === undefined || (await pending) !== undefined) break
          if (i >= MAX_CHECK_ATTEMPTS) {
            missing++
            break
          }
          await sleep(RETRY_MS / 4)
        }
      }
    }
    await Promise.all(Array.from({ length: CHECK_CONCURRENCY }, work))
    if (missing > 0)
      this.history.recordViolation(
        `${endpoint.name} did not respond to ${missing} of ${items.length} requests in the final check`,
      )
  }

  private tick(): void {
    const now = performance.now()
    this.nextRequestAtMs = Math.max(this.nextRequestAtMs, now - MAX_BACKLOG_MS)
    for (; this.nextRequestAtMs <= now; this.nextRequestAtMs += 1000 / this.requestsPerSecond)
      if (this.client.countOutstanding() < MAX_IN_FLIGHT) void this.sendOne(now)
  }

  private nextTarget(): ReplicaEndpoint | undefined {
    const targets = this.readyReplicas()
    if (targets.length === 0) return undefined
    this.targetIndex = (this.targetIndex + 1) % targets.length
    return targets[this.targetIndex]
  }

  /**
   * Sends one random request. It is retried on timeout unless it is `stopped` or `completed`, which are not
   * safe to repeat.
   */
  private async sendOne(now: number): Promise<void> {
    const act = this.random.nextFraction() < 0.15 ? undefined : this.nextAction(now)
    const torrents = Array.from({ length: HASHES_PER_SCRAPE }, () =>
      this.random.below(this.history.torrentCount),
    )
    const numWant = this.random.chance(0.15) ? NUM_WANT_ALL : this.random.pick([0, 30, 50])
    const once = act !== undefined && (act.event === EVENT_STOPPED || act.event === EVENT_COMPLETED)
    if (act !== undefined) this.peersWithRequestInFlight.add(act.peer)
    await this.sendWithRetries(act, torrents, numWant, once, now)
    if (act !== undefined) this.peersWithRequestInFlight.delete(act.peer)
  }

  private async sendWithRetries(
    act: PeerAction | undefined,
    torrents: readonly number[],
    numWant: number,
    once: boolean,
    now: number,
  ): Promise<void> {
    const attempts: Promise<ClientResponse | undefined>[] = []
    for (let i = 0; i < (once ? 1 : MAX_ATTEMPTS); i++) {
      const endpoint = this.nextTarget()
      if (endpoint !== undefined) {
        const ask =
          act === undefined
            ? this.client.request(
                (sentMs) => ({
                  kind: 'scrape',
                  replica: endpoint.name,
                  torrents,
                  event: 0,
                  numWant: 0,
                  sentMs,
                }),
                endpoint,
                this.random.pick(this.client.addresses),
              )
            : this.client.request(
                (sentMs) => makeAnnounceRequest(endpoint.name, act.peer, act.event, numWant, sentMs),
                endpoint,
                act.peer.address,
              )
        attempts.push(ask)
        void ask.then((response) => this.onResponse(response))
      }
      const response = await Promise.race([firstResponse(attempts), sleep(once ? 6500 : RETRY_MS * 2 ** i)])
      if (response !== undefined) {
        if (now >= this.measurementStartMs)
          this.maxLatencyMs = Math.max(this.maxLatencyMs, performance.now() - now)
        return
      }
    }
    if (now >= this.measurementStartMs) this.unanswered++
  }

  private onResponse(response: ClientResponse | undefined): void {
    if (response === undefined || this.timer === undefined) return
    const now = performance.now()
    this.longestGapMs = Math.max(this.longestGapMs, now - this.lastResponseAtMs)
    this.lastResponseAtMs = now
    this.responses++
  }

  /** Picks a random peer and its next event. Returns undefined if that peer cannot announce now. */
  private nextAction(now: number): PeerAction | undefined {
    const { random, history } = this
    const torrent = random.below(history.torrentCount)
    const peers = history.peersOf(torrent)
    const at = random.below(Math.min(MAX_SWARM_SIZE, peers.length + 8))
    if (at >= peers.length) {
      const peer = history.newPeer(
        torrent,
        random.pick(this.client.addresses),
        random.chance(SEEDER_FRACTION),
      )
      return peer && { peer, event: EVENT_STARTED }
    }
    const peer = peers[at]!
    if (
      peer.waiting > 0 ||
      this.peersWithRequestInFlight.has(peer) ||
      now - peer.ackMs < STALENESS_BOUND_MS ||
      peer.mayLeave
    )
      return undefined
    if (history.isGone(peer, now) || !history.isPresent(peer, now)) return { peer, event: EVENT_STARTED }
    const drawn = random.nextFraction()
    if (drawn < 0.15) return { peer, event: EVENT_STOPPED }
    if (drawn < 0.3 && !peer.seeder) return { peer, event: EVENT_COMPLETED }
    return { peer, event: EVENT_NONE }
  }
}

/** Resolves to the first response among `attempts`. Never settles if none of them gets a response. */
function firstResponse(attempts: readonly Promise<ClientResponse | undefined>[]): Promise<ClientResponse> {
  return new Promise((done) => {
    for (const ask of attempts)
      void ask.then((response) => {
        if (response !== undefined) done(response)
      })
  })
}
