// Reads the frames that tap.ts has captured, and compares the messages of two releases. It parses them
// without Skep's decoders, so that a change of those cannot hide a change of the format.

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

/** Returns the fields of a frame's header, with the names that they have in `Frame`. */
export function parseHeader(frame: Buffer) {
  return {
    kind: frame[4],
    maxClusterVersion: frame[5],
    isLeader: (frame[6]! & 1) !== 0,
    diskFailing: (frame[6]! & 2) !== 0,
    clusterIdHighWord: frame.readUInt32BE(8),
    clusterIdLowWord: frame.readUInt32BE(12),
    from: Number(frame.readBigUInt64LE(16)),
    to: Number(frame.readBigUInt64LE(24)),
    leaseAgeMs: frame.readInt32LE(36) === -1 ? Number.POSITIVE_INFINITY : frame.readUInt32LE(36) / 1000,
    term: frame.readUIntLE(40, 6),
    leaderCommitIndex: frame.readUIntLE(46, 6),
    senderTimestampUs: frame.readUIntLE(52, 6),
    echoedTimestampUs: (frame[6]! & 4) === 0 ? -1 : frame.readUIntLE(58, 6),
  }
}

/** Returns the frames in a directory of tap.ts by connection. */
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

/** Returns the messages in a directory of tap.ts. */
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

/**
 * Returns the JSON values of the messages by their path, such as `hello.incarnationInfo.nonce`. All
 * topologies share one path, because optional keys would seem required in a message that is rare.
 */
function valuesByPath(messages: readonly Message[]): Map<string, unknown[]> {
  const found = new Map<string, unknown[]>()
  const visit = (path: string, value: unknown): void => {
    if (value === null || value === undefined) return
    found.getOrInsert(path, []).push(value)
    if (typeof value === 'object')
      for (const [key, child] of Object.entries(value))
        visit(/^\d+$/.test(key) ? `${path}[]` : key === 'topology' ? key : `${path}.${key}`, child)
  }
  for (const { label, json } of messages) visit(label, json)
  return found
}

function typeOf(value: unknown): string {
  return Array.isArray(value) ? 'array' : typeof value
}

/**
 * Returns what `messages` have and `others` lack: labels, JSON keys and JSON types. A key counts only if its
 * object always has it, because optional keys depend on timing.
 */
export function findUnmatched(messages: readonly Message[], others: readonly Message[]): string[] {
  const otherLabels = new Set(others.map(({ label }) => label))
  const unmatched = messages.map(({ label }) => label).filter((label) => !otherLabels.has(label))
  const otherValuesByPath = valuesByPath(others)
  for (const [path, values] of valuesByPath(messages)) {
    const otherValues = otherValuesByPath.get(path)
    if (otherValues === undefined) continue
    const otherTypes = new Set(otherValues.map(typeOf))
    if (!values.some((value) => otherTypes.has(typeOf(value))))
      unmatched.push(`${path} as ${typeOf(values[0])}`)
    if (typeOf(values[0]) !== 'object') continue
    for (const key of Object.keys(values[0]!)) {
      const hasKey = (value: unknown): boolean => Object.hasOwn(value as object, key)
      if (values.every(hasKey) && !otherValues.some(hasKey)) unmatched.push(`${path}.${key}`)
    }
  }
  return [...new Set(unmatched)].sort()
}
