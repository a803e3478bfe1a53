// Fuzz target for the links between shards.

import type { Socket } from 'node:net'
import { FramedConnection } from '@skep/tracker/consensus/transport/connection.ts'
import {
  type Frame,
  HEADER_BYTES,
  newFrame,
  OPEN_CHANNEL_FRAME,
  SHARD_REQUESTS_FRAME,
  SHARD_RESPONSES_FRAME,
  writeHeader,
} from '@skep/tracker/consensus/transport/frames/frame.ts'
import { ForwarderFixture, TIMEOUT_MS } from '@skep/tracker/shard/forward/fixtures/forwarder.ts'
import { REQUEST_ATTEMPT, REQUEST_ID } from '@skep/tracker/shard/forward/records.ts'
import { ShardConnection, wordsOf } from '@skep/tracker/shard/transport/connection.ts'
import { mutateBytes } from './targets/mutate.ts'
import { defineTarget, type FuzzTarget } from './targets/parsers.ts'

/**
 * The input of a link between shards: frames, with requests for the executor and responses for the forwarder.
 * Nothing may throw, and every request must get exactly one response.
 */
export function shardLinkTarget(): FuzzTarget {
  const fixture = new ForwarderFixture()
  const executor = fixture.createExecutor()
  const onFrame = (frame: Frame, connection: ShardConnection): undefined => {
    const words = wordsOf(frame)
    if (frame.kind === SHARD_REQUESTS_FRAME) executor.execute(words, 0, words.length, () => {}, fixture.nowMs)
    if (frame.kind === SHARD_RESPONSES_FRAME)
      fixture.forwarder.receiveResponses(words, 0, words.length, fixture.nowMs)
    connection.receiveChannelFrame(frame)
  }
  const ignore = (): void => {}
  const socket = {
    on: ignore,
    once: ignore,
    write: ignore,
    setNoDelay: ignore,
    destroy: ignore,
  } as unknown as Socket
  return defineTarget('shard links', (random, keep) => {
    fixture.announce(1)
    const request = fixture.forward()[0]!.requests[0]!
    const response = [
      11,
      request[REQUEST_ID]!,
      request[REQUEST_ATTEMPT]!,
      random.below(10),
      0,
      0,
      0,
      1,
      0,
      1,
      0,
    ]
    const address = new Int32Array(new TextEncoder().encode('{"target":1,"service":"abc"}').buffer)
    const frames = [
      [SHARD_REQUESTS_FRAME, ...request],
      [SHARD_RESPONSES_FRAME, ...response],
      [OPEN_CHANNEL_FRAME, 1, ...address],
    ]
    const words = Int32Array.from(
      frames.flatMap(([kind, ...body]) => [...headerOf(kind!, body.length * 4), ...body]),
    )
    for (let n = random.below(4); n > 0; n--)
      words[random.below(words.length)] = random.pick([0, -1, 3, random.nextUint32()])
    const bytes = new Uint8Array(words.buffer)
    const input = Buffer.from(random.chance(0.3) ? mutateBytes(random, bytes, 1000) : bytes)
    keep(input)
    const framed = new FramedConnection(socket, () => 0, {
      onFrame: (frame) => onFrame(frame, connection),
      onClosed: ignore,
    })
    const connection: ShardConnection = new ShardConnection(framed, (_, channel) => channel.close())
    const split = random.below(input.length + 1)
    for (const part of [input.subarray(0, split), input.subarray(split)]) framed.receive(part)
    fixture.forward(TIMEOUT_MS + 1)
    const count = fixture.takeResponses().length
    if (count !== 1) throw new Error(`a forwarded request got ${count} responses`)
  })
}

function headerOf(kind: number, bodyBytes: number): Int32Array {
  const header = new Int32Array(HEADER_BYTES / 4)
  const fields = { ...newFrame(), kind }
  writeHeader(new DataView(header.buffer), 0, fields, fields, bodyBytes)
  return header
}
