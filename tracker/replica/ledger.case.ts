// A state machine and feed for member tests. Clients submit numbers in batches, and each batch is applied
// once and in order. Entries are JSON.

import type { ChangeFeed, FeedBatch } from './batches/feed.ts'
import type { MachineSnapshot, StateMachine } from './ready-loop/state-machine.ts'

type EncodedBatch = { member: number; incarnation: number; number: number; values: number[] }
type Batch = { readonly values: number[]; outcomeAlreadyReported: boolean }

function encodeJson(value: unknown): Uint8Array {
  return Buffer.from(JSON.stringify(value))
}

function decodeJson<T>(bytes: Uint8Array): T {
  return JSON.parse(Buffer.from(bytes).toString()) as T
}

/** State machine that holds all applied values in order, and each member's last batch. */
export class LedgerMachine implements StateMachine {
  values: number[] = []
  timeMs = 0
  lastBatchByMember = new Map<number, { incarnation: number; number: number }>()
  onBatchApplied: (s: EncodedBatch) => void = () => {}

  apply(_index: number, _term: number, data: Uint8Array): void {
    const { timeMs, sections } = decodeJson<{ timeMs: number; sections: EncodedBatch[] }>(data)
    this.timeMs = Math.max(this.timeMs, timeMs)
    for (const s of sections) {
      const last = this.lastBatchByMember.get(s.member) ?? { incarnation: 0, number: 0 }
      const next =
        s.incarnation > last.incarnation
          ? s.number === 1
          : s.incarnation === last.incarnation && s.number === ((last.number + 1) | 0)
      if (!next) continue
      this.lastBatchByMember.set(s.member, { incarnation: s.incarnation, number: s.number })
      this.values.push(...s.values)
      this.onBatchApplied(s)
    }
  }
  onEntriesApplied(): void {}
  snapshot(): MachineSnapshot {
    const text = encodeJson({
      values: this.values,
      timeMs: this.timeMs,
      lastBatchByMember: [...this.lastBatchByMember],
    })
    return {
      estimatedBytes: text.length,
      async *chunks() {
        for (let at = 0; at < text.length; at += 100) yield text.subarray(at, at + 100)
      },
      release() {},
    }
  }
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = []
    for await (const c of chunks) parts.push(Uint8Array.from(c))
    const state = decodeJson<{ values: number[]; timeMs: number; lastBatchByMember: [number, never][] }>(
      Buffer.concat(parts),
    )
    this.values = state.values
    this.timeMs = state.timeMs
    this.lastBatchByMember = new Map(state.lastBatchByMember)
  }
}

/** Fake source of client changes for one run of a member. Records the submitted values and their outcomes. */
const BATCH_DELAY_MS = 2

export class FakeClientFeed implements ChangeFeed<Batch> {
  readonly member: number
  readonly incarnation: number
  readonly ledger: LedgerMachine
  /** True for `--consistency relaxed`. */
  acknowledgesBeforeCommit = false
  /** Values waiting for a batch, with their arrival times. */
  unbatchedValues: { value: number; sinceMs: number }[] = []
  /** Outcomes not yet delivered to clients. Successful responses are sent only under a lease. */
  undeliveredOutcomes: { value: number; outcome: string }[] = []
  private pendingBatches: Batch[] = []
  private lastBatchAtMs = Number.NEGATIVE_INFINITY
  nowMs = 0

  constructor(member: number, incarnation: number, ledger: LedgerMachine) {
    this.member = member
    this.incarnation = incarnation
    this.ledger = ledger
    ledger.onBatchApplied = (s) => {
      if (s.member !== member || s.incarnation !== incarnation) return
      const batch = this.pendingBatches.shift()!
      if (!batch.outcomeAlreadyReported) this.queueOutcomes(batch.values, 'applied')
      this.onOwnBatchApplied(s.number)
    }
  }
  onOwnBatchApplied: (number: number) => void = () => {}

  submitValues(...values: number[]): void {
    this.unbatchedValues.push(...values.map((value) => ({ value, sinceMs: this.nowMs })))
  }
  private queueOutcomes(values: readonly number[], outcome: string): void {
    for (const value of values) this.undeliveredOutcomes.push({ value, outcome })
  }

  nextDueMs(nowMs: number): number {
    return this.unbatchedValues.length === 0
      ? Number.POSITIVE_INFINITY
      : Math.max(nowMs, this.lastBatchAtMs + BATCH_DELAY_MS)
  }
  buildNextBatch(number: number, nowMs: number): FeedBatch<Batch> | null {
    const taken = this.unbatchedValues.splice(0, 10)
    if (taken.length === 0) return null
    this.lastBatchAtMs = nowMs
    const values = taken.map((t) => t.value)
    if (this.acknowledgesBeforeCommit) this.queueOutcomes(values, 'applied')
    const content = { values, outcomeAlreadyReported: this.acknowledgesBeforeCommit }
    this.pendingBatches.push(content)
    const { member, incarnation } = this
    return {
      encodedBatch: encodeJson({ member, incarnation, number, values }),
      content,
      oldestChangeAtMs: taken[0]!.sinceMs,
    }
  }
  encodeEmptyBatch(number: number): Uint8Array {
    return encodeJson({ member: this.member, incarnation: this.incarnation, number, values: [] })
  }
  reportOutcome(content: Batch, outcome: 'applied' | 'refused' | 'unknown'): void {
    if (!content.outcomeAlreadyReported) this.queueOutcomes(content.values, outcome)
    if (outcome === 'unknown') content.outcomeAlreadyReported = true
    else this.pendingBatches.splice(this.pendingBatches.indexOf(content), 1)
  }
  rejectUnbatchedChanges(): number {
    const rejected = this.unbatchedValues.splice(0)
    this.queueOutcomes(
      rejected.map((w) => w.value),
      'refused',
    )
    return rejected.length
  }
  dropUnbatchedChanges(beforeMs: number): number {
    const timedOut = this.unbatchedValues.filter((w) => w.sinceMs < beforeMs)
    this.unbatchedValues = this.unbatchedValues.filter((w) => w.sinceMs >= beforeMs)
    this.queueOutcomes(
      timedOut.map((w) => w.value),
      'unknown',
    )
    return timedOut.length
  }
  notifyFrontEnds(): void {}
  encodeEntry(timeMs: number, sections: readonly Uint8Array[]): Uint8Array {
    return encodeJson({ timeMs, sections: sections.map((s) => decodeJson<EncodedBatch>(s)) })
  }
  pendingBootstrapEntry(): null {
    return null
  }
  isValidEncodedBatch(section: Uint8Array, member: number, incarnation: number, number: number): boolean {
    try {
      const s = decodeJson<EncodedBatch>(section)
      return s.member === member && s.incarnation === incarnation && s.number === number
    } catch {
      return false
    }
  }
  lastAppliedEntryTimeMs(): number {
    return this.ledger.timeMs
  }
  lastAppliedBatch(member: number): { incarnation: number; number: number } {
    return this.ledger.lastBatchByMember.get(member) ?? { incarnation: 0, number: 0 }
  }
}
