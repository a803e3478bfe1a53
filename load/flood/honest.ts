// The honest: many addresses with a peer each, which announce now and then, a few of them new ones. What they
// ask and what they wait for is the measure. Refuses: to ask again: what is not answered is counted.

import { performance } from 'node:perf_hooks'
import { BATCH, Crowd } from '../udp/crowd.ts'
import { Latency } from '../udp/latency.ts'
import type { Model } from '../udp/model.ts'
import { type Random, seeded } from '../udp/random.ts'
import { ANNOUNCE, hashWords, Speakers, STARTED, torrentAt, writeAnnounce, writeConnect } from './asking.ts'

/** Addresses, from 127.1.0.0 on, hardly ever two in one /24: so few clients of a tracker are neighbours. */
const ADDRESSES = 60_000
const APART = 211
/** Of a hundred announces so many are the first of a new peer. */
const JOINS_PERCENT = 10
/** An answer after this is none: clients have given up or asked again. */
export const PATIENCE_MS = 2000
/** Requests remembered: more than leave within the patience. */
const REMEMBERED = 1 << 18
/** Requests outstanding where answers set the pace. */
const WINDOW = 192
const PORT = 6881

export class Honest {
  /** Of announces that say "still here", and of joins, which wait for a disk where they are kept. */
  private readonly known = new Latency()
  private readonly joins = new Latency()
  sent = 0
  answered = 0
  private readonly crowd: Crowd
  private readonly speakers = new Speakers(ADDRESSES, (n) => 65536 + n * APART)
  private readonly hashes: Int32Array
  private readonly torrents = new Int32Array(ADDRESSES)
  private readonly random: Random
  private readonly sentAt = new Float64Array(REMEMBERED)
  private readonly whose = new Int32Array(REMEMBERED)
  private readonly joining = new Uint8Array(REMEMBERED)
  private turn = 1
  private joined = 0

  constructor(port: number, model: Model, seed: number) {
    this.crowd = new Crowd(port, 32 << 20)
    this.random = seeded(seed)
    this.hashes = hashWords(model)
    this.model = model
    for (let p = 0; p < ADDRESSES; p++) this.torrents[p] = torrentAt(model, this.random.unit())
  }

  private readonly model: Model

  /** Everybody gets a connection ID; returns how many did not. */
  connect(milliseconds: number): Promise<number> {
    this.speakers.known.fill(0)
    return this.everybody(milliseconds, (i, p, tx) => writeConnect(this.crowd, i, this.speakers.place(p), tx))
  }

  /** Everybody joins; returns how many were not answered. */
  join(milliseconds: number): Promise<number> {
    this.speakers.known.fill(0)
    return this.everybody(milliseconds, (i, p, tx) => this.announce(i, p, tx, STARTED))
  }

  private announce(i: number, p: number, transaction: number, event: number): void {
    const { crowd, speakers, hashes, torrents } = this
    writeAnnounce(crowd, i, speakers, p, transaction, hashes, torrents[p]!, p, PORT, event)
  }

  private async everybody(
    milliseconds: number,
    write: (i: number, p: number, transaction: number) => void,
  ): Promise<number> {
    const { known } = this.speakers
    const until = performance.now() + milliseconds
    let missing = ADDRESSES
    while (missing > 0 && performance.now() < until) {
      for (let p = 0; p < ADDRESSES; ) {
        let n = 0
        for (; p < ADDRESSES && n < BATCH; p++) if (known[p] === 0) write(n++, p, this.remember(p, 0))
        this.crowd.send(n)
        // The next ones leave when these are answered, or were given their time.
        const patience = performance.now() + 20
        for (let got = 0; got < n && performance.now() < patience; ) got += this.take()
      }
      missing = known.reduce((sum, one) => sum + 1 - one, 0)
      await new Promise((done) => setImmediate(done))
    }
    return missing
  }

  private remember(p: number, now: number): number {
    const turn = this.turn++
    const slot = turn & (REMEMBERED - 1)
    this.sentAt[slot] = now
    this.whose[slot] = p
    this.joining[slot] = 0
    return turn
  }

  /** `count` announces that were due at `now`. */
  ask(count: number, now: number): void {
    for (let left = count; left > 0; left -= BATCH) {
      const n = Math.min(left, BATCH)
      for (let i = 0; i < n; i++) {
        const p = this.random.below(ADDRESSES)
        const transaction = this.remember(p, now)
        if (this.random.below(100) >= JOINS_PERCENT) this.announce(i, p, transaction, 0)
        else {
          this.joining[transaction & (REMEMBERED - 1)] = 1
          const { crowd, speakers, hashes, model, random } = this
          const at = torrentAt(model, random.unit())
          const peer = ADDRESSES + this.joined++
          const port = 10_000 + (peer % 50_000)
          writeAnnounce(crowd, i, speakers, p, transaction, hashes, at, peer, port, STARTED)
        }
      }
      this.sent += this.crowd.send(n)
    }
  }

  /** Takes answers; returns how many came. */
  take(): number {
    const { crowd, speakers } = this
    const n = crowd.receive()
    if (n <= 0) return 0
    const now = performance.now()
    for (let i = 0; i < n; i++) {
      const w = i * crowd.inWords
      const turn = crowd.in[w + 1]!
      const slot = turn & (REMEMBERED - 1)
      const p = this.whose[slot]!
      if (p < 0 || ((this.turn - turn) | 0) > REMEMBERED) continue
      this.whose[slot] = -1
      const action = crowd.in[w]!
      if (action === 0) {
        speakers.low[p] = crowd.in[w + 2]!
        speakers.high[p] = crowd.in[w + 3]!
      } else if (action !== ANNOUNCE) continue
      speakers.known[p] = 1
      const took = now - this.sentAt[slot]!
      if (took > PATIENCE_MS) continue
      this.answered++
      if (this.joining[slot] === 0) this.known.add(took)
      else this.joins.add(took)
    }
    return n
  }

  /** Answers a second where the next request leaves when one is answered. */
  async most(milliseconds: number): Promise<number> {
    this.reset()
    const begin = performance.now()
    let now = begin
    let heard = begin
    while (now < begin + milliseconds) {
      const free = WINDOW - (this.sent - this.answered)
      if (free >= WINDOW / 4) this.refresh(free)
      if (this.take() > 0) heard = now
      now = performance.now()
      // Some were lost: their places are free again.
      if (now - heard > 50) this.sent = this.answered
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

  /** Since `reset`, milliseconds. */
  p99(): { all: number; known: number; joins: number } {
    const all = new Latency()
    all.merge(this.known)
    all.merge(this.joins)
    return { all: all.quantile(0.99), known: this.known.quantile(0.99), joins: this.joins.quantile(0.99) }
  }

  reset(): void {
    this.whose.fill(-1)
    this.known.clear()
    this.joins.clear()
    this.sent = 0
    this.answered = 0
  }

  close(): void {
    this.crowd.close()
  }
}
