// Combines the sending and receiving sides of snapshot transfer for a member. The caller must call:
// - `queueSnapshotTransfer` instead of sending a MsgSnap.
// - `acceptSnapshotStream` when the transport reports an incoming stream.
// - `startAndExpireTransfers` and `nextDueMs` along with its own, but not while processing a Ready.
// - `cancelTransfersExceptTo` after each configuration change and when leadership is lost.

import { TransferReceiver, type TransferReceiverOptions } from './receive.ts'
import { TransferSender, type TransferSenderOptions } from './send.ts'
import type { TransferStatus } from './transfer.ts'

export type SnapshotTransfersOptions = TransferSenderOptions & TransferReceiverOptions

export class SnapshotTransfers {
  readonly sender: TransferSender
  readonly receiver: TransferReceiver

  constructor(options: SnapshotTransfersOptions) {
    this.sender = new TransferSender(options)
    this.receiver = new TransferReceiver(options)
  }

  startAndExpireTransfers(nowMs: number): void {
    this.sender.startDueTransfers(nowMs)
    this.receiver.expireAbandonedSnapshot(nowMs)
  }

  nextDueMs(): number {
    return Math.min(this.sender.nextDueMs(), this.receiver.nextExpiryCheckAtMs())
  }

  stop(): Promise<void> {
    this.sender.cancelTransfersExceptTo(null)
    return this.receiver.stop()
  }

  status(nowMs: number): readonly TransferStatus[] {
    return [...this.sender.status(nowMs), ...this.receiver.status(nowMs)]
  }
}
