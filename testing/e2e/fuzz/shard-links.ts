// Fuzz target for the links between shards.

import type { Socket } from 'node:net'
import { ForwarderFixture, TIMEOUT_MS } from '@skep/tracker/shard/forward/forwarder.case.ts'
import { REQUEST_ATTEMPT, REQUEST_ID } from '@skep/tracker/shard/forward/records.ts'
import { OPEN_CHANNEL } from '@skep/tracker/shard/transport/channels.ts'
import { Link, type LinkHandlers, REQUESTS, RESPONSES } from '@skep/tracker/shard/transport/link.ts'
import { mutateBytes } from './targets/mutate.ts'
import { defineTarget, type FuzzTarget } from './targets/parsers.ts'

/**
 * The input of a link between shards: frames, with requests for the executor and responses for the forwarder.
 * Nothing may throw, and every request must get exactly one response.
 */
export function shardLinkTarget(): FuzzTarget {
  const fixture = new ForwarderFixture()
  const executor = fixture.createExecutor()
  const onFrame: LinkHandlers['onFrame'] = (_, kind, words, at, end) => {
    if (kind === REQUESTS) executor.execute(words, at, end, () => {}, fixture.nowMs)
    if (kind === RESPONSES) fixture.forwarder.receiveResponses(words, at, end, fixture.nowMs)
  }
  const ignore = (): void => {}
  const socket = { once: ignore, write: ignore, cork: ignore, uncork: ignore } as unknown as Socket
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
      [REQUESTS, ...request],
      [RESPONSES, ...response],
      [OPEN_CHANNEL, ...address],
    ]
    const words = Int32Array.from(frames.flatMap(([kind, ...body]) => [body.length * 4, kind!, 1, ...body]))
    for (let n = random.below(4); n > 0; n--)
      words[random.below(words.length)] = random.pick([0, -1, 3, random.nextUint32()])
    const bytes = new Uint8Array(words.buffer)
    const input = Buffer.from(random.chance(0.3) ? mutateBytes(random, bytes, 1000) : bytes)
    keep(input)
    const takeOverInput = (receive: (bytes: Buffer) => void): void => void receivers.push(receive)
    const receivers: ((bytes: Buffer) => void)[] = []
    new Link(
      { socket, close: () => {}, takeOverInput },
      { onFrame, onChannel: (_, channel) => channel.close() },
    )
    const split = random.below(input.length + 1)
    for (const part of [input.subarray(0, split), input.subarray(split)]) receivers[0]!(part)
    fixture.forward(TIMEOUT_MS + 1)
    const count = fixture.takeResponses().length
    if (count !== 1) throw new Error(`a forwarded request got ${count} responses`)
  })
}
