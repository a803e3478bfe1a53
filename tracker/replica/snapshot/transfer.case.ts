// Test harness for snapshot transfer: real logs, and a connection that breaks, duplicates, reorders and
// corrupts parts.

import type { ConfState } from '@skep/raft'
import type { LogStore, SnapshotRecord } from '../log/log.ts'
import type { OutgoingStream } from '../transport/frames/types.ts'
import { StreamFailed } from '../transport/frames/types.ts'
import { TransferReceiver } from './receive.ts'
import { TransferSender } from './send.ts'
import { encodeStreamHeader } from './transfer.ts'

const SINGLE_VOTER_CONF_STATE: ConfState = {
  voters: [1],
  learners: [2],
  votersOutgoing: [],
  learnersNext: [],
  autoLeave: false,
}

/** A small part size, so that small snapshots have many parts. */
export const SMALL_PART_BYTES = 1024

/** Writes a snapshot with these chunks to the log. */
export async function writeSnapshotToLog(
  log: LogStore,
  index: number,
  chunks: readonly Uint8Array[],
): Promise<SnapshotRecord> {
  const writer = await log.createSnapshot({ index, term: 1, confState: SINGLE_VOTER_CONF_STATE }, true)
  for (const chunk of chunks) await writer.write(chunk)
  return writer.commit()
}

function protoVarintField(field: number, n: number): number[] {
  return [field << 3, ...encodeVarint(n)]
}

function protoBytesField(field: number, b: Uint8Array | number[]): number[] {
  return [(field << 3) | 2, ...encodeVarint(b.length), ...b]
}

function encodeVarint(n: number): number[] {
  return n < 128 ? [n] : [(n % 128) | 128, ...encodeVarint(Math.floor(n / 128))]
}

/** Encodes a raftpb.Message of type MsgSnap. */
export function encodeMsgSnap(record: SnapshotRecord, term: number): Uint8Array {
  const c = record.confState
  const conf = [
    ...c.voters.flatMap((id) => protoVarintField(1, id)),
    ...c.learners.flatMap((id) => protoVarintField(2, id)),
  ]
  const meta = [
    ...protoBytesField(1, conf),
    ...protoVarintField(2, record.index),
    ...protoVarintField(3, record.term),
  ]
  const snapshot = [...protoBytesField(1, Buffer.from(JSON.stringify(record))), ...protoBytesField(2, meta)]
  return Uint8Array.from([
    ...protoVarintField(1, 7),
    ...protoVarintField(2, 2),
    ...protoVarintField(3, 1),
    ...protoVarintField(4, term),
    ...protoBytesField(9, snapshot),
  ])
}

/**
 * A fault applied to one part. `break` loses the part and the connection. `delay` delivers the part and then
 * breaks the connection.
 */
export type PartFault = 'ok' | 'break' | 'delay' | 'repeat' | 'corrupt' | 'swap'

export type TransferFixture = {
  readonly sender: TransferSender
  receiver: TransferReceiver
  readonly senderLog: LogStore
  receiverLog: LogStore
  nowMs: number
  /**
   * Queue of faults to inject: one for the snapshot stream's start, one per part, and one for its end.
   */
  readonly pendingFaults: PartFault[]
  readonly resultsReportedToRaft: boolean[]
  installedSnapshots: { message: Uint8Array; record: SnapshotRecord | null }[]
  activeLogRetentionCount: number
  snapshotRetakeCount: number
  term: number
  commitIndex: number
  /** Awaited before each part is delivered. */
  beforePartDelivery: (() => Promise<void>) | null
  deliveredPartCount: number
}

export function newTransferFixture(senderLog: LogStore, receiverLog: LogStore): TransferFixture {
  const w: TransferFixture = {
    sender: new TransferSender({
      log: senderLog,
      transport: { openStream: (_to, head, total) => openFaultyStream(w, head, total) },
      now: () => w.nowMs,
      yieldToEventLoop: () => new Promise((resolve) => setImmediate(resolve)),
      reportResultToRaft: (_to, ok) => void w.resultsReportedToRaft.push(ok),
      retainLogEntriesAfter: () => {
        w.activeLogRetentionCount++
        return () => void w.activeLogRetentionCount--
      },
      retakeSnapshot: () => void w.snapshotRetakeCount++,
      partBytes: SMALL_PART_BYTES,
    }),
    receiver: null as unknown as TransferReceiver,
    senderLog,
    receiverLog,
    nowMs: 0,
    pendingFaults: [],
    resultsReportedToRaft: [],
    installedSnapshots: [],
    activeLogRetentionCount: 0,
    snapshotRetakeCount: 0,
    term: 1,
    commitIndex: 0,
    beforePartDelivery: null,
    deliveredPartCount: 0,
  }
  restartReceiver(w)
  return w
}

/** Replaces the receiver, as a restart would, dropping any unfinished transfer. */
export function restartReceiver(w: TransferFixture): void {
  w.receiver = new TransferReceiver({
    log: w.receiverLog,
    now: () => w.nowMs,
    term: () => w.term,
    commitIndex: () => w.commitIndex,
    installSnapshot: (message, record) => void w.installedSnapshots.push({ message, record }),
  })
}

function openFaultyStream(w: TransferFixture, head: Uint8Array, totalBytes: number): OutgoingStream {
  const broken = (): StreamFailed => new StreamFailed('the connection broke')
  const refused = (error: unknown): StreamFailed => new StreamFailed((error as Error).message, true)
  let open = true
  let buffered: Uint8Array | null = null
  const breaks = (reason = 'the connection broke'): StreamFailed => {
    open = false
    if (!('message' in sink)) sink.onStreamBroken(reason)
    return broken()
  }
  const nextFault = (): PartFault => w.pendingFaults.shift() ?? 'ok'
  const sink = w.receiver.acceptSnapshotStream({
    from: 1,
    streamMetadata: Uint8Array.from(head),
    totalBytes,
  })
  const deliver = async (part: Uint8Array): Promise<void> => {
    if ('message' in sink) return
    if (w.beforePartDelivery !== null) await w.beforePartDelivery()
    w.deliveredPartCount++
    await sink.write(part).catch((error: unknown) => {
      breaks((error as Error).message)
      throw refused(error)
    })
  }
  const started = async (): Promise<number> => {
    if ('message' in sink) throw new StreamFailed(sink.message, true)
    if (nextFault() !== 'ok') throw breaks()
    return sink.firstNeededChunk
  }
  const firstNeededChunk = started()
  firstNeededChunk.catch(() => {})
  return {
    firstNeededChunk,
    async write(part) {
      if (!open) throw broken()
      const copy = Uint8Array.from(part)
      const what = nextFault()
      if (what === 'break') throw breaks()
      if (what === 'corrupt') copy[8 + ((copy.length - 8) >> 1)]! ^= 1
      if (what === 'swap' && buffered === null) {
        buffered = copy
        return
      }
      await deliver(copy)
      if (what === 'repeat') await deliver(copy)
      if (what === 'delay') throw breaks()
      if (buffered !== null) await deliver(buffered)
      buffered = null
    },
    async end() {
      if (!open || 'message' in sink) throw broken()
      const what = nextFault()
      if (what === 'break') throw breaks()
      await sink.end().catch((error: unknown) => {
        throw refused(error)
      })
      // The snapshot arrived, but the acknowledgement is lost.
      if (what !== 'ok') throw breaks()
    },
    abort() {
      if (open) breaks('aborted by the sender')
    },
  }
}

/** Advances time and runs attempts until no transfer is left, up to a maximum number. */
export async function runTransfer(w: TransferFixture, maxAttempts = 100): Promise<void> {
  for (let i = 0; i < maxAttempts && w.sender.status(w.nowMs).length > 0; i++) {
    const [s] = w.sender.status(w.nowMs)
    if (s?.state === 'waiting') w.nowMs = Math.max(w.nowMs, w.sender.nextDueMs())
    w.sender.startDueTransfers(w.nowMs)
    while (w.sender.status(w.nowMs)[0] !== undefined && w.sender.status(w.nowMs)[0]!.state !== 'waiting')
      await new Promise((resolve) => setImmediate(resolve))
  }
}

export function encodeStreamHeaderFor(record: SnapshotRecord, term: number): Uint8Array {
  return encodeStreamHeader(record, encodeMsgSnap(record, term))
}

export async function readWholeSnapshot(log: LogStore, record: SnapshotRecord): Promise<Buffer> {
  const out: Uint8Array[] = []
  for await (const chunk of log.readSnapshot(record)) out.push(Uint8Array.from(chunk))
  return Buffer.concat(out)
}
