// The sending side of a snapshot transfer. Reads the snapshot file and streams it in parts, at the rate
// that the pacer allows. transfer.ts schedules the attempts, and each outcome is reported to Raft. A snapshot
// that has been replaced is not sent.

import { messageInfo } from '@skep/raft/message.ts'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import type { BulkPacer } from '../bulk/pacer.ts'
import type { LogStore } from '../log/log.ts'
import { LogDamaged } from '../log/log.ts'
import type { ClusterTransport, OutgoingStream } from '../transport/frames/types.ts'
import { StreamFailed } from '../transport/frames/types.ts'
import {
  encodeStreamHeader,
  isSameSnapshot,
  NO_DATA_NEEDED_PART_NUMBER,
  type OutgoingSnapshot,
  packChunksIntoParts,
  parseSnapshotMessage,
  SendSchedule,
  type TransferStatus,
} from './transfer.ts'

/**
 * How long the log entries after a delivered snapshot are kept, so that the receiver can restore it and then
 * fetch them.
 */
const LOG_RETENTION_AFTER_SEND_MS = 30_000

/** A shorter append is no backlog. Raft fills the appends of a backlog to twice this size. */
const MIN_BACKLOG_APPEND_BYTES = 8 * 1024

/** Returns true for a long append of committed entries. No commit waits for those. */
function beginsBacklog(append: Uint8Array): boolean {
  const info = append.length < MIN_BACKLOG_APPEND_BYTES ? null : messageInfo(append)
  return info !== null && info.index + info.entries <= info.commit
}

export type TransferSenderOptions = {
  readonly log: LogStore
  readonly transport: Pick<ClusterTransport, 'openStream' | 'send'>
  readonly pacer: BulkPacer
  readonly now: () => number
  /** Yields to other work: `setImmediate` in production, the next event in the simulator. */
  readonly yieldToEventLoop: () => Promise<void>
  /** Tells Raft whether a snapshot reached `to`, once per finished transfer. */
  readonly reportResultToRaft: (to: number, ok: boolean) => void
  /** Keeps the entries after a snapshot until the returned function is called (`Snapshots.pin`). */
  readonly retainLogEntriesAfter: (index: number) => () => void
  /** Called to take a new snapshot when the current snapshot file turns out to be corrupt. */
  readonly retakeSnapshot: (error: LogDamaged) => void
  /** Called when an attempt fails at either end, unless the previous one to `to` had the same error. */
  readonly onNewError?: (to: number, error: string) => void
  /**
   * Size of the parts in which a snapshot is sent, which must be equal on all replicas. Defaults to
   * SNAPSHOT_PART_BYTES; tests use less.
   */
  readonly partBytes?: number | undefined
}

type LogEntryRetention = { readonly release: () => void; releaseAtMs: number }

export class TransferSender {
  private readonly options: TransferSenderOptions
  private readonly sendSchedule = new SendSchedule()
  private readonly logRetentionByMemberId = new Map<number, LogEntryRetention>()
  /** The appends that wait for the pacer, oldest first. Raft's flow control limits them. */
  private readonly backlogByMemberId = new Map<number, Uint8Array[]>()

  constructor(options: TransferSenderOptions) {
    this.options = options
  }

  /**
   * Queues the transfer for a MsgSnap from Raft. The message is copied, and sending starts in a later
   * `startDueTransfers`.
   */
  queueSnapshotTransfer(to: number, message: Uint8Array): void {
    const copy = Uint8Array.from(message)
    const named = parseSnapshotMessage(copy)
    if (named === null) return
    this.sendSchedule.schedule(to, named.record, copy)
    this.releaseEntries(to)
    this.logRetentionByMemberId.set(to, {
      release: this.options.retainLogEntriesAfter(named.record.index),
      releaseAtMs: Number.POSITIVE_INFINITY,
    })
  }

  /**
   * Takes an append for later sending and returns true, if it belongs to a backlog: the entries that were
   * committed while a member was down or received a snapshot. They would fill a narrow line.
   */
  deferAppend(to: number, message: Uint8Array): boolean {
    const backlog = this.backlogByMemberId.get(to)
    if (backlog !== undefined) backlog.push(Uint8Array.from(message))
    else if (beginsBacklog(message)) void this.sendBacklog(to, [Uint8Array.from(message)])
    else return false
    return true
  }

  /**
   * As many bytes as the log grows meanwhile pass unpaced, as they would to any follower. Otherwise, a member
   * would never catch up while the pacer's rate is below that of new entries. Short appends share a turn.
   */
  private async sendBacklog(to: number, backlog: Uint8Array[]): Promise<void> {
    const { log, pacer, transport } = this.options
    this.backlogByMemberId.set(to, backlog)
    let [logBytes, owedBytes] = [log.bytes, 0]
    for (let message = backlog.shift(); message !== undefined; message = backlog.shift()) {
      // A compaction shrinks the log.
      owedBytes += message.length - Math.max(0, log.bytes - logBytes)
      logBytes = log.bytes
      if (owedBytes >= MIN_BACKLOG_APPEND_BYTES) {
        await pacer.admit(owedBytes, to)
        if (this.backlogByMemberId.get(to) !== backlog) return
        owedBytes = 0
      }
      transport.send(to, message)
    }
    this.backlogByMemberId.delete(to)
  }

  /**
   * Starts the snapshot transfers that are due. It may call into Raft, so do not call it while processing a
   * Raft Ready.
   */
  startDueTransfers(nowMs: number): void {
    for (const [to, pinned] of this.logRetentionByMemberId)
      if (pinned.releaseAtMs <= nowMs) this.releaseEntries(to)
    for (const s of this.sendSchedule.startDueTransfers(nowMs)) void this.attemptTransfer(s)
  }

  /**
   * Returns the time at which a transfer must next start or retained log entries be released, or Infinity.
   */
  nextDueMs(): number {
    let dueMs = this.sendSchedule.nextDueMs()
    for (const { releaseAtMs } of this.logRetentionByMemberId.values()) dueMs = Math.min(dueMs, releaseAtMs)
    return dueMs
  }

  /**
   * Cancels the transfers to all but `members`, without reporting them to Raft. Null cancels all, for when
   * leadership is lost.
   */
  cancelTransfersExceptTo(members: ReadonlySet<number> | null): void {
    this.sendSchedule.cancelTransfersExceptTo(members)
    for (const to of [...this.logRetentionByMemberId.keys()])
      if (members === null || !members.has(to)) this.releaseEntries(to)
    for (const to of this.backlogByMemberId.keys()) if (!members?.has(to)) this.backlogByMemberId.delete(to)
  }

  /** Makes a failed transfer to member `to` due now. */
  endBackoff(to: number): void {
    this.sendSchedule.endBackoff(to)
  }

  isStreamBroken(to: number): boolean {
    return this.sendSchedule.isStreamBroken(to)
  }

  status(nowMs: number): TransferStatus[] {
    return this.sendSchedule.status(nowMs)
  }

  private async attemptTransfer(s: OutgoingSnapshot): Promise<void> {
    if (this.dropIfReplaced(s)) return
    const { transport } = this.options
    let out: OutgoingStream | null = null
    try {
      out = transport.openStream(s.to, encodeStreamHeader(s.record, s.message), s.record.bytes)
      if (!(await this.streamParts(s, out))) {
        out.abort()
        return
      }
      this.sendSchedule.recordSuccess(s)
      const pinned = this.logRetentionByMemberId.get(s.to)
      if (pinned !== undefined) pinned.releaseAtMs = this.options.now() + LOG_RETENTION_AFTER_SEND_MS
      this.options.reportResultToRaft(s.to, true)
    } catch (error) {
      out?.abort()
      this.onAttemptFailed(s, error)
    }
  }

  /** Streams the snapshot. Returns false if the transfer was canceled or superseded. */
  private async streamParts(s: OutgoingSnapshot, out: OutgoingStream): Promise<boolean> {
    const first = await out.firstNeededChunk
    const { pacer } = this.options
    pacer.restart(s.to)
    let number = 0
    if (first !== NO_DATA_NEEDED_PART_NUMBER)
      for await (const part of packChunksIntoParts(
        this.options.log.readSnapshot(s.record),
        this.options.partBytes,
      )) {
        if (!this.sendSchedule.isTransferStillActive(s)) return false
        const isNew = number++ >= first
        if (isNew) await out.write(part, (bytes) => pacer.split(bytes, s.to))
        this.sendSchedule.recordProgress(s, part.byteLength, isNew)
        await this.options.yieldToEventLoop()
      }
    if (!this.sendSchedule.isTransferStillActive(s)) return false
    s.state = 'finishing'
    await out.end()
    return this.sendSchedule.isTransferStillActive(s)
  }

  /** Drops the transfer and returns true if the log has a newer snapshot. */
  private dropIfReplaced(s: OutgoingSnapshot): boolean {
    const { snapshot } = this.options.log
    if (snapshot !== null && isSameSnapshot(snapshot, s.record)) return false
    if (this.sendSchedule.dropOutdatedTransfer(s)) this.reportTransferFailed(s.to)
    return true
  }

  private onAttemptFailed(s: OutgoingSnapshot, error: unknown): void {
    const isUnreadable = error instanceof LogDamaged
    // The log deletes a replaced snapshot's file, which can happen while the stream opens.
    if (isUnreadable && this.dropIfReplaced(s)) return
    const message = isUnreadable
      ? `the snapshot is damaged (${error.location}), so this replica takes a new one`
      : errorMessageOf(error)
    if (message !== this.sendSchedule.lastErrorOf(s.to)) this.options.onNewError?.(s.to, message)
    const retryable = error instanceof StreamFailed && !error.wasRejectedByReceiver
    if (isUnreadable) this.options.retakeSnapshot(error)
    if (this.sendSchedule.recordFailure(s, !retryable, message, this.options.now()))
      this.reportTransferFailed(s.to)
  }

  private reportTransferFailed(to: number): void {
    this.releaseEntries(to)
    this.options.reportResultToRaft(to, false)
  }

  private releaseEntries(to: number): void {
    this.logRetentionByMemberId.get(to)?.release()
    this.logRetentionByMemberId.delete(to)
  }
}
