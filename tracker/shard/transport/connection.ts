// Either end of a connection between shards, on top of the replicas' transport (consensus/transport/). The
// dialing side sends pings and forwarded requests, and opens channels. Frame bodies, in little-endian 32-bit
// words:
//
//   SHARD_HELLO, PING   the deployment ID as 32 hex digits, or nothing while the sender does not know it
//   PONG                the replica's shard, 1 if it serves requests, its monotonic clock in milliseconds
//   SHARD_REQUESTS, SHARD_RESPONSES   consecutive records (forward/records.ts)
//   OPEN_CHANNEL, CHANNEL_MESSAGE, CLOSE_CHANNEL   the channel ID, then the bytes of channels.ts

import type { FramedConnection } from '../../consensus/transport/connection.ts'
import { FrameWriter } from '../../consensus/transport/frame-writer.ts'
import { type Frame, MAX_FRAME_BYTES, OPEN_CHANNEL_FRAME } from '../../consensus/transport/frames/frame.ts'
import { dataViewOf } from '../../consensus/transport/frames/frame-body.ts'
import { CHANNEL_ID_BYTES, type ChannelRouter, Multiplexer } from './channels.ts'

/** A connection is closed if more output than this waits for the other side to read it. */
export const MAX_QUEUED_BYTES = 2 * MAX_FRAME_BYTES

export const shardFrameWriter = FrameWriter.forNonMember()
let alignedWords = new Int32Array(0)

/** Returns a copy of a frame's body as words, which is valid until the next call. */
export function wordsOf({ body }: Frame): Int32Array {
  if (body.length > alignedWords.byteLength) alignedWords = new Int32Array(body.length >> 1 || 1)
  new Uint8Array(alignedWords.buffer).set(body)
  return alignedWords.subarray(0, body.length >> 2)
}

export class ShardConnection {
  readonly multiplexer: Multiplexer
  private readonly connection: FramedConnection

  constructor(connection: FramedConnection, onChannel: ChannelRouter) {
    this.connection = connection
    this.multiplexer = new Multiplexer(
      (kind, id, body) => this.send(kind, body, new Uint8Array(Int32Array.of(id).buffer)),
      onChannel,
    )
    connection.socket.once('close', () => this.multiplexer.closeAll('the connection to its replica was lost'))
  }

  /** Copies words[0..count) and sends them at once. */
  sendWords(kind: number, words: Int32Array, count = words.length): void {
    this.send(kind, new Uint8Array(words.buffer, words.byteOffset, count * 4))
    this.connection.flush()
  }

  /** Handles a frame that belongs to a channel, and ignores any other. */
  receiveChannelFrame({ kind, body }: Frame): void {
    if (kind < OPEN_CHANNEL_FRAME) return
    try {
      const id = dataViewOf(body).getInt32(0, true)
      this.multiplexer.receiveFrame(kind, id, new Uint8Array(body.subarray(CHANNEL_ID_BYTES)))
    } catch (error) {
      this.connection.close(`received a malformed channel frame: ${(error as Error).message}`)
    }
  }

  private send(kind: number, body: Uint8Array, prefix?: Uint8Array): void {
    if (!shardFrameWriter.writeWithoutRaftState(this.connection, kind, 0, body, prefix))
      this.connection.close('the other replica does not read')
  }
}
