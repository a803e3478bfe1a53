// Reads the frames that tap.ts has stored, which mutations.slow.test.ts uses as samples of each message.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * `label` names the kind of message. `json` is its JSON part, if it has one. `payload` follows the JSON of a
 * call.
 */
export type Message = { readonly label: string; readonly json?: unknown; readonly payload?: Buffer }

const HEADER_BYTES = 64
const FRAME_NAMES =
  `none raft batch verdict keepalive stream-begin stream-chunk stream-end stream-ack hello welcome
  rejected ping pong query query-response relay shard-hello requests responses open message close`.split(
    /\s+/,
  )
/** The bytes before the JSON in the body of a frame. */
const JSON_OFFSETS: Record<string, number> = { 'stream-begin': 16, open: 4 }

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
    frames.map((frame) => {
      const name = FRAME_NAMES[frame[4]!] ?? `frame kind ${frame[4]}`
      const body = frame.subarray(HEADER_BYTES)
      if (name !== 'message') {
        const json = parseJson(body.subarray(JSON_OFFSETS[name] ?? 0))
        return { label: `${name} ${json?.kind ?? ''}`.trim(), json }
      }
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
