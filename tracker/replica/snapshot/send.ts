// The sending side of a snapshot transfer. Reads the snapshot file and streams it in parts, yielding to the
// event loop after each one and respecting backpressure. transfer.ts schedules the attempts, and each outcome
// is reported to Raft. A snapshot that has been replaced is not sent.

import type { LogStore } from '../log/log.ts'
import { LogDamaged } from '../log/log.ts'
import type { ClusterTransport, StreamOut } from '../transport/frames/types.ts'
import { StreamFailed } from '../transport/frames/types.ts'
import {
  encodeHead,
  isSameSnapshot,
  NO_PARTS_NEEDED,
  type OutgoingSnapshot,
  parseSnapshotMessage,
  partsOf,
  SendSchedule,
  type TransferStatus,
} from './transfer.ts'

/**
 * How long the log entries after a delivered snapshot are kept, so that the receiver can restore it and then
 * fetch them.
 */
const PIN_AFTER_DELIVERY_MS = 30_000

export type TransferSenderOptions = {
  readonly group: number
  readonly log: LogStore
  readonly transport: Pick<ClusterTransport, 'openStream'>
  readonly now: () => number
  /** Yields to other work: `setImmediate` in production, the next event in the simulator. */
  readonly yieldToEventLoop: () => Promise<void>
  /** Tells Raft whether a snapshot reached `to` (`Member.reportSnapshot`), once per finished transfer. */
  readonly report: (to: number, ok: boolean) => void
  /** Keeps the entries after a snapshot until the returned function is called (`Snapshots.pin`). */
  readonly pin: (index: number) => () => void
  /** Takes a new snapshot because the current file is corrupt. */
  readonly retakeSnapshot: (error: LogDamaged) => void
  /**
   * Size of the parts in which a snapshot is sent, which must be equal on all replicas. Defaults to
   * PART_BYTES; tests use less.
   */
  readonly partBytes?: number
}

type SnapshotPin = { readonly release: () => void; untilMs: number }

export class TransferSender {
  private readonly options: TransferSenderOptions
  private readonly schedule = new SendSchedule()
  private readonly pins = new Map<number, SnapshotPin>()
  /**
   * Number of malformed MsgSnap messages. The next two fields count completed transfers and failed attempts.
   */
  malformed = 0
  sent = 0
  failures = 0
  sentBytes = 0

  constructor(options: TransferSenderOptions) {
    this.options = options
  }

  /**
   * Queues the transfer for a MsgSnap from Raft. The message is copied, and sending starts in a later
   * `runOnce`.
   */
  offer(to: number, message: Uint8Array): void {
    const copy = Uint8Array.from(message)
    const named = parseSnapshotMessage(copy)
    if (named === null) {
      this.malformed++
      return
    }
    this.schedule.schedule(to, named.record, copy)
    this.unpin(to)
    this.pins.set(to, { release: this.options.pin(named.record.index), untilMs: Number.POSITIVE_INFINITY })
  }

  /**
   * Starts the transfers that are due. Do not call it while processing a Ready, because it may report to the
   * core.
   */
  runOnce(nowMs: number): void {
    for (const [to, pinned] of this.pins) if (pinned.untilMs <= nowMs) this.unpin(to)
    for (const s of this.schedule.startDue(nowMs)) void this.attemptTransfer(s)
  }

  /** Returns the time at which `runOnce` next has work, or Infinity if it has none. */
  nextDueMs(): number {
    let dueMs = this.schedule.nextDueMs()
    for (const { untilMs } of this.pins.values()) dueMs = Math.min(dueMs, untilMs)
    return dueMs
  }

  /**
   * Cancels the transfers to all but `members`, without reporting them to Raft. Null cancels all, for when
   * leadership is lost.
   */
  retainOnly(members: ReadonlySet<number> | null): void {
    this.schedule.retainOnly(members)
    for (const to of [...this.pins.keys()]) if (members === null || !members.has(to)) this.unpin(to)
  }

  status(nowMs: number): TransferStatus[] {
    return this.schedule.status(nowMs)
  }

  private async attemptTransfer(s: OutgoingSnapshot): Promise<void> {
    const { log, transport, group } = this.options
    if (log.snapshot === null || !isSameSnapshot(log.snapshot, s.record)) {
      if (this.schedule.dropReplaced(s)) this.abandon(s.to)
      return
    }
    let out: StreamOut | null = null
    try {
      out = transport.openStream(group, s.to, encodeHead(s.record, s.message), s.record.bytes)
      if (!(await this.streamParts(s, out))) {
        out.abort()
        return
      }
      this.sent++
      this.schedule.recordSuccess(s)
      const pinned = this.pins.get(s.to)
      if (pinned !== undefined) pinned.untilMs = this.options.now() + PIN_AFTER_DELIVERY_MS
      this.options.report(s.to, true)
    } catch (error) {
      out?.abort()
      this.onAttemptFailed(s, error)
    }
  }

  /** Streams the snapshot. Returns false if the transfer was canceled or superseded. */
  private async streamParts(s: OutgoingSnapshot, out: StreamOut): Promise<boolean> {
    const first = await out.first
    let number = 0
    if (first !== NO_PARTS_NEEDED)
      for await (const part of partsOf(this.options.log.readSnapshot(s.record), this.options.partBytes)) {
        if (!this.schedule.isCurrent(s)) return false
        const isNew = number++ >= first
        if (isNew) {
          await out.write(part)
          this.sentBytes += part.byteLength
        }
        this.schedule.recordProgress(s, part.byteLength, isNew)
        await this.options.yieldToEventLoop()
      }
    if (!this.schedule.isCurrent(s)) return false
    s.state = 'finishing'
    await out.end()
    return this.schedule.isCurrent(s)
  }

  private onAttemptFailed(s: OutgoingSnapshot, error: unknown): void {
    const message = error instanceof Error ? error.message : String(error)
    const retryable = error instanceof StreamFailed && !error.rejected
    this.failures++
    if (error instanceof LogDamaged) this.options.retakeSnapshot(error)
    if (this.schedule.recordFailure(s, !retryable, message, this.options.now())) this.abandon(s.to)
  }

  private abandon(to: number): void {
    this.unpin(to)
    this.options.report(to, false)
  }

  private unpin(to: number): void {
    this.pins.get(to)?.release()
    this.pins.delete(to)
  }
}
