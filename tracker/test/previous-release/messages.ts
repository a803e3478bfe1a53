// Reads the recorded frames in a fixture, which mutations.slow.test.ts uses as samples of each message.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * `label` names the kind of message. For a binary message, it also has the bytes that are the same in each
 * run. `json` is the JSON part of the message, if it has one. `payload` follows the JSON of a call.
 */
export type Message = { readonly label: string; readonly json?: unknown; readonly payload?: Buffer }

const HEADER_BYTES = 64
const FRAME_NAMES =
  `none raft batch verdict keepalive stream-begin stream-chunk stream-end stream-ack hello welcome
  rejected ping pong query query-response relay shard-hello requests responses open message close`.split(
    /\s+/,
  )

/** Splits the bytes that one connection sent into frames. */
function splitFrames(bytes: Buffer): Buffer[] {
  const frames: Buffer[] = []
  for (let at = 0; at < bytes.length; at += frames.at(-1)!.length)
    frames.push(bytes.subarray(at, at + HEADER_BYTES + bytes.readUInt32LE(at)))
  return frames
}

/** Returns the frames in a recording by connection. */
export function readFrames(dir: string): Map<string, Buffer[]> {
  return new Map(readdirSync(dir).map((name) => [name, splitFrames(readFileSync(join(dir, name)))]))
}

/** Parses the first line as JSON. Returns undefined if it is something else. */
function parseJson(bytes: Buffer): Record<string, unknown> | undefined {
  try {
    return JSON.parse(bytes.toString().split('\n')[0]!)
  } catch {
    return undefined
  }
}

/** Returns the messages in a recording. */
export function readMessages(dir: string): Message[] {
  const connections = readFrames(dir)
  /** The service and method of each channel, by the connection that opened it and its ID. */
  const channels = new Map<string, { service: string; method?: unknown }>()
  for (const [connection, frames] of connections)
    for (const frame of frames.filter((each) => ['open', 'message'].includes(FRAME_NAMES[each[4]!]!))) {
      const key = `${connection} ${frame.readInt32LE(HEADER_BYTES)}`
      const json = parseJson(frame.subarray(HEADER_BYTES + 4))
      if (FRAME_NAMES[frame[4]!] === 'open') channels.set(key, { service: String(json!.service) })
      else if (channels.has(key)) channels.get(key)!.method ??= json?.method
    }
  return [...connections].flatMap(([connection, frames]) =>
    frames.flatMap((frame) => {
      const name = FRAME_NAMES[frame[4]!] ?? `frame kind ${frame[4]}`
      const body = frame.subarray(HEADER_BYTES)
      if (name !== 'message') return [{ label: `frame format ${frame[7]}` }, ...messagesOf(name, body)]
      const id = body.readInt32LE()
      const opener = id > 0 ? connection : connection.split('-').reverse().join('-')
      const { service, method = '' } = channels.get(`${opener} ${Math.abs(id)}`)!
      return {
        label: `${service} ${method} ${id > 0 ? 'request' : 'response'}`.replace('  ', ' '),
        json: parseJson(body.subarray(4)),
        payload: body.subarray(body.indexOf('\n', 4) + 1 || body.length),
      }
    }),
  )
}

function messagesOf(name: string, body: Buffer): Message[] {
  const hex = (at: number, fromWord: number, toWord: number) =>
    body.toString('hex', at + fromWord * 4, at + toWord * 4)
  const found: Message[] = []
  switch (name) {
    case 'batch':
      // After the batch ID and the batch's header come its parts. Their records are compared as `requests`.
      for (let at = 12 + 24; at < body.length; at += 16 + 4 * body.readUInt32LE(at + 12))
        found.push({ label: `batch part of type ${body.readUInt16LE(at + 2)}` })
      return found
    case 'requests':
      // The change record and the options, without the deadline and the IDs.
      for (let at = 0; at < body.length; at += 29 * 4) found.push({ label: `request ${hex(at, 0, 25)}` })
      return found
    case 'responses':
      // The length, the status, the counts of the swarm and the numbers of peers.
      for (let at = 0; at < body.length; at += 4 * body.readUInt32LE(at))
        found.push({ label: `response ${hex(at, 0, 1)} ${hex(at, 3, 7)} ${hex(at, 8, 9)}` })
      return found
    case 'relay':
      // The info_hash and both peer IDs come before the JSON.
      return [{ label: `relay ${hex(0, 0, 15)}`, json: parseJson(body.subarray(60)) }]
    case 'stream-begin':
      return [{ label: name, json: parseJson(body.subarray(16)) }]
    case 'open':
      return [{ label: name, json: parseJson(body.subarray(4)) }]
    case 'verdict':
    case 'stream-end':
      return [{ label: `${name} of ${body.length} bytes` }]
    default: {
      const json = parseJson(body)
      return [{ label: `${name} ${json?.kind ?? ''}`.trim(), json }]
    }
  }
}
