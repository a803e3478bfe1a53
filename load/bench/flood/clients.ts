// The legitimate clients of the flood benchmark: many addresses with one peer each, sending announces of
// known peers and some of new peers. Their latency and loss are the result. Announces are not retried.

import { performance } from 'node:perf_hooks'
import type { PeerPopulation } from '../../generator/model.ts'
import { type Random, seededRandom } from '../../generator/random.ts'
import { LatencyHistogram } from '../../stats/latency.ts'
import { MAX_BATCH_DATAGRAMS, MultiSourceSocket } from './multi-source-socket.ts'
import {
  ANNOUNCE_ACTION_WORD,
  hashWords,
  SourceAddresses,
  STARTED_EVENT_WORD,
  torrentAt,
  writeAnnounce,
  writeConnect,
} from './requests.ts'

/** Number of addresses, from 127.1.0.0 upward. Like a real tracker's clients, they rarely share a /24. */
const ADDRESS_COUNT = 60_000
const SOURCE_STRIDE = 211
/** Percentage of announces that come from new peers. */
const NEW_PEER_PERCENT = 10
/** A later response counts as lost, because a client would have given up or retried. */
export const RESPONSE_TIMEOUT_MS = 2000
/** Size of the request ring. It exceeds the number of requests sent within `RESPONSE_TIMEOUT_MS`. */
const RING_SIZE = 1 << 18
/** Number of requests in flight during the capacity measurement. */
const MAX_IN_FLIGHT = 192
const PEER_PORT = 6881

export class LegitimateClients {
  /**
   * Latency of known peers' announces. `newPeerLatency` is separate, because a durable tracker writes a new
   * peer to disk before it responds.
   */
  private readonly refreshLatency = new LatencyHistogram()
  private readonly newPeerLatency = new LatencyHistogram()
  sentRequestCount = 0
  answeredRequestCount = 0
  private readonly socket: MultiSourceSocket
  private readonly sources = new SourceAddresses(ADDRESS_COUNT, (n) => 65536 + n * SOURCE_STRIDE)
  private readonly infoHashWords: Int32Array
  private readonly torrentBySource = new Int32Array(ADDRESS_COUNT)
  private readonly random: Random
  private readonly sentAt = new Float64Array(RING_SIZE)
  private readonly sourceByRequest = new Int32Array(RING_SIZE)
  private readonly isJoinByRequest = new Uint8Array(RING_SIZE)
  private nextSequence = 1
  private newPeerCount = 0

  constructor(port: number, model: PeerPopulation, seed: number) {
    this.socket = new MultiSourceSocket(port, 32 << 20)
    this.random = seededRandom(seed)
    this.infoHashWords = hashWords(model)
    this.model = model
    for (let p = 0; p < ADDRESS_COUNT; p++)
      this.torrentBySource[p] = torrentAt(model, this.random.nextFraction())
  }

  private readonly model: PeerPopulation

  /** Obtains a connection ID for every address. Returns the number of addresses that got none. */
  connect(milliseconds: number): Promise<number> {
    this.sources.hasConnectionId.fill(0)
    return this.sendFromAll(milliseconds, (i, p, tx) =>
      writeConnect(this.socket, i, this.sources.addressOffsetOf(p), tx),
    )
  }

  /** Announces every peer. Returns the number that got no response. */
  announceAllPeers(milliseconds: number): Promise<number> {
    this.sources.hasConnectionId.fill(0)
    return this.sendFromAll(milliseconds, (i, p, tx) =>
      this.writeClientAnnounce(i, p, tx, STARTED_EVENT_WORD),
    )
  }

  private writeClientAnnounce(i: number, p: number, transaction: number, event: number): void {
    const { socket, sources, infoHashWords, torrentBySource } = this
    writeAnnounce(socket, i, sources, p, transaction, infoHashWords, torrentBySource[p]!, p, PEER_PORT, event)
  }

  private async sendFromAll(
    milliseconds: number,
    write: (i: number, p: number, transaction: number) => void,
  ): Promise<number> {
    const { hasConnectionId } = this.sources
    const until = performance.now() + milliseconds
    let missing = ADDRESS_COUNT
    while (missing > 0 && performance.now() < until) {
      for (let p = 0; p < ADDRESS_COUNT; ) {
        let n = 0
        for (; p < ADDRESS_COUNT && n < MAX_BATCH_DATAGRAMS; p++)
          if (hasConnectionId[p] === 0) write(n++, p, this.recordRequest(p, 0))
        this.socket.send(n)
        // Send the next batch once this one has its responses or has timed out.
        const deadline = performance.now() + 20
        for (let got = 0; got < n && performance.now() < deadline; ) got += this.receive()
      }
      missing = hasConnectionId.reduce((sum, one) => sum + 1 - one, 0)
      await new Promise((done) => setImmediate(done))
    }
    return missing
  }

  private recordRequest(p: number, now: number): number {
    const sequence = this.nextSequence++
    const slot = sequence & (RING_SIZE - 1)
    this.sentAt[slot] = now
    this.sourceByRequest[slot] = p
    this.isJoinByRequest[slot] = 0
    return sequence
  }

  /** Sends `count` announces that were due at `now`. */
  sendRequests(count: number, now: number): void {
    for (let left = count; left > 0; left -= MAX_BATCH_DATAGRAMS) {
      const n = Math.min(left, MAX_BATCH_DATAGRAMS)
      for (let i = 0; i < n; i++) {
        const p = this.random.below(ADDRESS_COUNT)
        const transaction = this.recordRequest(p, now)
        if (this.random.below(100) >= NEW_PEER_PERCENT) this.writeClientAnnounce(i, p, transaction, 0)
        else {
          this.isJoinByRequest[transaction & (RING_SIZE - 1)] = 1
          const { socket, sources, infoHashWords, model, random } = this
          const at = torrentAt(model, random.nextFraction())
          const peer = ADDRESS_COUNT + this.newPeerCount++
          const port = 10_000 + (peer % 50_000)
          writeAnnounce(socket, i, sources, p, transaction, infoHashWords, at, peer, port, STARTED_EVENT_WORD)
        }
      }
      this.sentRequestCount += this.socket.send(n)
    }
  }

  /** Processes the available responses and returns their number. */
  receive(): number {
    const { socket, sources } = this
    const n = socket.receive()
    if (n <= 0) return 0
    const now = performance.now()
    for (let i = 0; i < n; i++) {
      const w = i * socket.wordsPerReceiveSlot
      const sequence = socket.receiveSlots[w + 1]!
      const slot = sequence & (RING_SIZE - 1)
      const p = this.sourceByRequest[slot]!
      if (p < 0 || ((this.nextSequence - sequence) | 0) > RING_SIZE) continue
      this.sourceByRequest[slot] = -1
      const action = socket.receiveSlots[w]!
      if (action === 0) {
        sources.connectionIdLow[p] = socket.receiveSlots[w + 2]!
        sources.connectionIdHigh[p] = socket.receiveSlots[w + 3]!
      } else if (action !== ANNOUNCE_ACTION_WORD) continue
      sources.hasConnectionId[p] = 1
      const took = now - this.sentAt[slot]!
      if (took > RESPONSE_TIMEOUT_MS) continue
      this.answeredRequestCount++
      if (this.isJoinByRequest[slot] === 0) this.refreshLatency.add(took)
      else this.newPeerLatency.add(took)
    }
    return n
  }

  /** Measures the tracker's capacity in responses per second, with a closed-loop load. */
  async measureCapacity(milliseconds: number): Promise<number> {
    this.reset()
    const begin = performance.now()
    let now = begin
    let lastResponseMs = begin
    while (now < begin + milliseconds) {
      const free = MAX_IN_FLIGHT - (this.sentRequestCount - this.answeredRequestCount)
      if (free >= MAX_IN_FLIGHT / 4) this.sendRefreshes(free)
      if (this.receive() > 0) lastResponseMs = now
      now = performance.now()
      // Assume that the outstanding requests were lost, and reopen the window.
      if (now - lastResponseMs > 50) this.sentRequestCount = this.answeredRequestCount
    }
    return (this.answeredRequestCount / (now - begin)) * 1000
  }

  private sendRefreshes(count: number): void {
    const n = Math.min(count, MAX_BATCH_DATAGRAMS)
    const now = performance.now()
    for (let i = 0; i < n; i++) {
      const p = this.random.below(ADDRESS_COUNT)
      this.writeClientAnnounce(i, p, this.recordRequest(p, now), 0)
    }
    this.sentRequestCount += this.socket.send(n)
  }

  /** Returns the p99 latencies since `reset`, in milliseconds. */
  p99LatenciesMs(): { allPeers: number; knownPeers: number; newPeers: number } {
    const all = new LatencyHistogram()
    all.merge(this.refreshLatency)
    all.merge(this.newPeerLatency)
    return {
      allPeers: all.quantile(0.99),
      knownPeers: this.refreshLatency.quantile(0.99),
      newPeers: this.newPeerLatency.quantile(0.99),
    }
  }

  reset(): void {
    this.sourceByRequest.fill(-1)
    this.refreshLatency.clear()
    this.newPeerLatency.clear()
    this.sentRequestCount = 0
    this.answeredRequestCount = 0
  }

  close(): void {
    this.socket.close()
  }
}
