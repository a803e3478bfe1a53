// The legitimate clients of the flood benchmark: many addresses with one peer each, sending refreshes and
// some joins. Their latency and loss are the result. Announces are not retried.

import { performance } from 'node:perf_hooks'
import type { Model } from '../../generator/model.ts'
import { type Random, seeded } from '../../generator/random.ts'
import { Latency } from '../../stats/latency.ts'
import { BATCH, MultiSourceSocket } from './multi-source-socket.ts'
import {
  ANNOUNCE,
  hashWords,
  SourceAddresses,
  STARTED,
  torrentAt,
  writeAnnounce,
  writeConnect,
} from './requests.ts'

/** Number of addresses, from 127.1.0.0 upward. Like a real tracker's clients, they rarely share a /24. */
const ADDRESSES = 60_000
const SOURCE_STRIDE = 211
/** Percentage of announces that are joins of new peers. */
const JOINS_PERCENT = 10
/** A later response counts as lost, because a client would have given up or retried. */
export const RESPONSE_TIMEOUT_MS = 2000
/** Size of the request ring. It exceeds the number of requests sent within `RESPONSE_TIMEOUT_MS`. */
const RING_SIZE = 1 << 18
/** Number of requests in flight during the capacity measurement. */
const WINDOW = 192
const PORT = 6881

export class LegitimateClients {
  /** Latency of refreshes. `joins` is separate, because a durable tracker waits for its disk on a join. */
  private readonly known = new Latency()
  private readonly joins = new Latency()
  sent = 0
  answered = 0
  private readonly crowd: MultiSourceSocket
  private readonly sources = new SourceAddresses(ADDRESSES, (n) => 65536 + n * SOURCE_STRIDE)
  private readonly hashes: Int32Array
  private readonly torrents = new Int32Array(ADDRESSES)
  private readonly random: Random
  private readonly sentAt = new Float64Array(RING_SIZE)
  private readonly sourceOf = new Int32Array(RING_SIZE)
  private readonly joining = new Uint8Array(RING_SIZE)
  private sequence = 1
  private joined = 0

  constructor(port: number, model: Model, seed: number) {
    this.crowd = new MultiSourceSocket(port, 32 << 20)
    this.random = seeded(seed)
    this.hashes = hashWords(model)
    this.model = model
    for (let p = 0; p < ADDRESSES; p++) this.torrents[p] = torrentAt(model, this.random.unit())
  }

  private readonly model: Model

  /** Obtains a connection ID for every address. Returns the number of addresses that got none. */
  connect(milliseconds: number): Promise<number> {
    this.sources.known.fill(0)
    return this.sendFromAll(milliseconds, (i, p, tx) =>
      writeConnect(this.crowd, i, this.sources.place(p), tx),
    )
  }

  /** Announces every peer. Returns the number that got no response. */
  join(milliseconds: number): Promise<number> {
    this.sources.known.fill(0)
    return this.sendFromAll(milliseconds, (i, p, tx) => this.announce(i, p, tx, STARTED))
  }

  private announce(i: number, p: number, transaction: number, event: number): void {
    const { crowd, sources, hashes, torrents } = this
    writeAnnounce(crowd, i, sources, p, transaction, hashes, torrents[p]!, p, PORT, event)
  }

  private async sendFromAll(
    milliseconds: number,
    write: (i: number, p: number, transaction: number) => void,
  ): Promise<number> {
    const { known } = this.sources
    const until = performance.now() + milliseconds
    let missing = ADDRESSES
    while (missing > 0 && performance.now() < until) {
      for (let p = 0; p < ADDRESSES; ) {
        let n = 0
        for (; p < ADDRESSES && n < BATCH; p++) if (known[p] === 0) write(n++, p, this.remember(p, 0))
        this.crowd.send(n)
        // Send the next batch once this one has its responses or has timed out.
        const deadline = performance.now() + 20
        for (let got = 0; got < n && performance.now() < deadline; ) got += this.receive()
      }
      missing = known.reduce((sum, one) => sum + 1 - one, 0)
      await new Promise((done) => setImmediate(done))
    }
    return missing
  }

  private remember(p: number, now: number): number {
    const sequence = this.sequence++
    const slot = sequence & (RING_SIZE - 1)
    this.sentAt[slot] = now
    this.sourceOf[slot] = p
    this.joining[slot] = 0
    return sequence
  }

  /** Sends `count` announces that were due at `now`. */
  request(count: number, now: number): void {
    for (let left = count; left > 0; left -= BATCH) {
      const n = Math.min(left, BATCH)
      for (let i = 0; i < n; i++) {
        const p = this.random.below(ADDRESSES)
        const transaction = this.remember(p, now)
        if (this.random.below(100) >= JOINS_PERCENT) this.announce(i, p, transaction, 0)
        else {
          this.joining[transaction & (RING_SIZE - 1)] = 1
          const { crowd, sources, hashes, model, random } = this
          const at = torrentAt(model, random.unit())
          const peer = ADDRESSES + this.joined++
          const port = 10_000 + (peer % 50_000)
          writeAnnounce(crowd, i, sources, p, transaction, hashes, at, peer, port, STARTED)
        }
      }
      this.sent += this.crowd.send(n)
    }
  }

  /** Processes the available responses and returns their number. */
  receive(): number {
    const { crowd, sources } = this
    const n = crowd.receive()
    if (n <= 0) return 0
    const now = performance.now()
    for (let i = 0; i < n; i++) {
      const w = i * crowd.inWords
      const sequence = crowd.in[w + 1]!
      const slot = sequence & (RING_SIZE - 1)
      const p = this.sourceOf[slot]!
      if (p < 0 || ((this.sequence - sequence) | 0) > RING_SIZE) continue
      this.sourceOf[slot] = -1
      const action = crowd.in[w]!
      if (action === 0) {
        sources.low[p] = crowd.in[w + 2]!
        sources.high[p] = crowd.in[w + 3]!
      } else if (action !== ANNOUNCE) continue
      sources.known[p] = 1
      const took = now - this.sentAt[slot]!
      if (took > RESPONSE_TIMEOUT_MS) continue
      this.answered++
      if (this.joining[slot] === 0) this.known.add(took)
      else this.joins.add(took)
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
      const free = WINDOW - (this.sent - this.answered)
      if (free >= WINDOW / 4) this.refresh(free)
      if (this.receive() > 0) lastResponseMs = now
      now = performance.now()
      // Assume that the outstanding requests were lost, and reopen the window.
      if (now - lastResponseMs > 50) this.sent = this.answered
    }
    return (this.answered / (now - begin)) * 1000
  }

  private refresh(count: number): void {
    const n = Math.min(count, BATCH)
    const now = performance.now()
    for (let i = 0; i < n; i++) {
      const p = this.random.below(ADDRESSES)
      this.announce(i, p, this.remember(p, now), 0)
    }
    this.sent += this.crowd.send(n)
  }

  /** Returns the p99 latencies since `reset`, in milliseconds. */
  p99(): { all: number; known: number; joins: number } {
    const all = new Latency()
    all.merge(this.known)
    all.merge(this.joins)
    return { all: all.quantile(0.99), known: this.known.quantile(0.99), joins: this.joins.quantile(0.99) }
  }

  reset(): void {
    this.sourceOf.fill(-1)
    this.known.clear()
    this.joins.clear()
    this.sent = 0
    this.answered = 0
  }

  close(): void {
    this.crowd.close()
  }
}
