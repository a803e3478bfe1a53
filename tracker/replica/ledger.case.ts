// A state machine and feed for member tests. Clients submit numbers in batches, and each batch is applied
// once and in order. Entries are JSON.

import type { Feed, FeedBatch } from './batches/feed.ts'
import type { MachineSnapshot, StateMachine } from './ready-loop/state-machine.ts'

type Section = { member: number; incarnation: number; number: number; values: number[] }
type Batch = { readonly values: number[]; abandoned: boolean }

const encodeJson = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))
const decodeJson = <T>(bytes: Uint8Array): T => JSON.parse(Buffer.from(bytes).toString()) as T

/** State machine that holds all applied values in order, and each member's last batch. */
export class Ledger implements StateMachine {
  values: number[] = []
  timeMs = 0
  last = new Map<number, { incarnation: number; number: number }>()
  onBatch: (s: Section) => void = () => {}

  apply(_index: number, _term: number, data: Uint8Array): void {
    const { timeMs, sections } = decodeJson<{ timeMs: number; sections: Section[] }>(data)
    this.timeMs = Math.max(this.timeMs, timeMs)
    for (const s of sections) {
      const last = this.last.get(s.member) ?? { incarnation: 0, number: 0 }
      const next =
        s.incarnation > last.incarnation
          ? s.number === 1
          : s.incarnation === last.incarnation && s.number === ((last.number + 1) | 0)
      if (!next) continue
      this.last.set(s.member, { incarnation: s.incarnation, number: s.number })
      this.values.push(...s.values)
      this.onBatch(s)
    }
  }
  applied(): void {}
  snapshot(): MachineSnapshot {
    const text = encodeJson({ values: this.values, timeMs: this.timeMs, last: [...this.last] })
    return {
      bytes: text.length,
      async *chunks() {
        for (let at = 0; at < text.length; at += 100) yield text.subarray(at, at + 100)
      },
      release() {},
    }
  }
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = []
    for await (const c of chunks) parts.push(Uint8Array.from(c))
    const state = decodeJson<{ values: number[]; timeMs: number; last: [number, never][] }>(
      Buffer.concat(parts),
    )
    this.values = state.values
    this.timeMs = state.timeMs
    this.last = new Map(state.last)
  }
}

/** Feed for one incarnation of a member. Records the submitted values and their outcomes. */
export class Clients implements Feed<Batch> {
  readonly member: number
  readonly incarnation: number
  readonly ledger: Ledger
  /** True for `--consistency relaxed`. */
  relaxed = false
  /** Values waiting for a batch, with their arrival times. */
  waiting: { value: number; sinceMs: number }[] = []
  /** Outcomes not yet delivered to clients. Successful responses are sent only under a lease. */
  undeliveredOutcomes: { value: number; outcome: string }[] = []
  private pendingBatches: Batch[] = []
  private lastBatchAtMs = Number.NEGATIVE_INFINITY
  nowMs = 0

  constructor(member: number, incarnation: number, ledger: Ledger) {
    this.member = member
    this.incarnation = incarnation
    this.ledger = ledger
    ledger.onBatch = (s) => {
      if (s.member !== member || s.incarnation !== incarnation) return
      const batch = this.pendingBatches.shift()!
      if (!batch.abandoned) this.reportAll(batch.values, 'applied')
      this.onApplied(s.number)
    }
  }
  onApplied: (number: number) => void = () => {}

  submit(...values: number[]): void {
    this.waiting.push(...values.map((value) => ({ value, sinceMs: this.nowMs })))
  }
  private reportAll(values: readonly number[], outcome: string): void {
    for (const value of values) this.undeliveredOutcomes.push({ value, outcome })
  }

  nextDueMs(nowMs: number, lingerMs: number): number {
    return this.waiting.length === 0
      ? Number.POSITIVE_INFINITY
      : Math.max(nowMs, this.lastBatchAtMs + lingerMs)
  }
  next(number: number, nowMs: number): FeedBatch<Batch> | null {
    const taken = this.waiting.splice(0, 10)
    if (taken.length === 0) return null
    this.lastBatchAtMs = nowMs
    const values = taken.map((t) => t.value)
    if (this.relaxed) this.reportAll(values, 'applied')
    const content = { values, abandoned: this.relaxed }
    this.pendingBatches.push(content)
    const { member, incarnation } = this
    return {
      section: encodeJson({ member, incarnation, number, values }),
      content,
      sinceMs: taken[0]!.sinceMs,
    }
  }
  reportOutcome(content: Batch, outcome: 'applied' | 'refused' | 'unknown'): void {
    if (!content.abandoned) this.reportAll(content.values, outcome)
    if (outcome === 'unknown') content.abandoned = true
    else this.pendingBatches.splice(this.pendingBatches.indexOf(content), 1)
  }
  rejectWaiting(): number {
    const rejected = this.waiting.splice(0)
    this.reportAll(
      rejected.map((w) => w.value),
      'refused',
    )
    return rejected.length
  }
  dropWaiting(beforeMs: number): number {
    const timedOut = this.waiting.filter((w) => w.sinceMs < beforeMs)
    this.waiting = this.waiting.filter((w) => w.sinceMs >= beforeMs)
    this.reportAll(
      timedOut.map((w) => w.value),
      'unknown',
    )
    return timedOut.length
  }
  publishOutcomes(): void {}
  encodeEntry(timeMs: number, sections: readonly Uint8Array[]): Uint8Array {
    return encodeJson({ timeMs, sections: sections.map((s) => decodeJson<Section>(s)) })
  }
  bootstrapEntry(): null {
    return null
  }
  isValidSection(section: Uint8Array, member: number, incarnation: number, number: number): boolean {
    try {
      const s = decodeJson<Section>(section)
      return s.member === member && s.incarnation === incarnation && s.number === number
    } catch {
      return false
    }
  }
  timeMs(): number {
    return this.ledger.timeMs
  }
  lastBatch(member: number): { incarnation: number; number: number } {
    return this.ledger.last.get(member) ?? { incarnation: 0, number: 0 }
  }
}
