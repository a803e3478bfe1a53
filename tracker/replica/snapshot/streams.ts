// Combines the sending and receiving sides of snapshot transfer for a member. The caller must call:
// - `offer` instead of sending a MsgSnap.
// - `stream` from `Receiver.stream`.
// - `turn` and `due` along with its own, but not while processing a Ready.
// - `only` after each configuration change and when leadership is lost.

import type { Rejection } from '../transport/frames/frame-body.ts'
import type { StreamBegin, StreamSink } from '../transport/frames/types.ts'
import { TransferReceiver, type TransferReceiverOptions } from './receive.ts'
import { TransferSender, type TransferSenderOptions } from './send.ts'
import type { TransferStatus } from './transfer.ts'

export type TransfersOptions = TransferSenderOptions & TransferReceiverOptions

export class Transfers {
  readonly sender: TransferSender
  readonly receiver: TransferReceiver
  /** Number of MsgSnaps received without a stream. Skep never sends such messages. */
  stray = 0

  constructor(options: TransfersOptions) {
    this.sender = new TransferSender(options)
    this.receiver = new TransferReceiver(options)
  }

  offer(to: number, message: Uint8Array): void {
    this.sender.offer(to, message)
  }

  /** Ignores a MsgSnap that arrived as a plain message, because its snapshot data is missing. */
  arrived(_from: number, _message: Uint8Array): void {
    this.stray++
  }

  stream(begin: StreamBegin): StreamSink | Rejection {
    return this.receiver.stream(begin)
  }

  turn(nowMs: number): void {
    this.sender.turn(nowMs)
    this.receiver.turn(nowMs)
  }

  due(): number {
    return Math.min(this.sender.due(), this.receiver.due())
  }

  only(members: ReadonlySet<number> | null): void {
    this.sender.only(members)
  }

  stop(): Promise<void> {
    this.sender.only(null)
    return this.receiver.stop()
  }

  status(nowMs: number): readonly TransferStatus[] {
    return [...this.sender.status(nowMs), ...this.receiver.status(nowMs)]
  }
}
