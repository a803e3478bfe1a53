// Encodes and decodes frame bodies. Frequent ones are little-endian binary and rare ones are JSON. The
// decoders return null for malformed input.
//
//   BATCH         u32 incarnation, u48 number, u16 0, encoded batch
//   BATCH_REJECT  u32 incarnation, u48 number, u16 1
//   STREAM_BEGIN  u32 stream, u32 0, f64 estimated total bytes, opaque metadata
//   STREAM_CHUNK  u32 stream, u32 chunk number, bytes
//   STREAM_END    u32 stream, u32 number of chunks
//   STREAM_ACK    u32 stream, u8 status (0 continue, 1 complete, 2 rejected), 3 zero bytes,
//                 u32 next chunk, rejection reason

import { readUint48, writeUint48 } from './frame.ts'

const BATCH_HEADER_BYTES = 12

export type BatchId = { readonly incarnation: number; readonly number: number }

/** Encodes the prefix of a BATCH body, or a whole BATCH_REJECT body. */
export function encodeBatchHeader(incarnation: number, number: number, isRejection = false): Uint8Array {
  const bytes = new Uint8Array(BATCH_HEADER_BYTES)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, incarnation, true)
  writeUint48(view, 4, number)
  view.setUint16(10, Number(isRejection), true)
  return bytes
}

function decodeBatchHeader(body: Uint8Array, isRejection: boolean): BatchId | null {
  if (body.length < BATCH_HEADER_BYTES) return null
  const view = dataViewOf(body)
  if (view.getUint16(10, true) !== Number(isRejection)) return null
  return { incarnation: view.getUint32(0, true), number: readUint48(view, 4) }
}

/** Decodes the body of a batch frame. `encodedBatch` is a view of `body`. Returns null if it is malformed. */
export function decodeBatch(body: Uint8Array): (BatchId & { readonly encodedBatch: Uint8Array }) | null {
  const id = decodeBatchHeader(body, false)
  return id && { ...id, encodedBatch: body.subarray(BATCH_HEADER_BYTES) }
}

/** Returns the batch that the leader has rejected, or null if `body` is malformed. */
export function decodeBatchRejection(body: Uint8Array): BatchId | null {
  return body.length === BATCH_HEADER_BYTES ? decodeBatchHeader(body, true) : null
}

export const STREAM_STATUS_CONTINUE = 0
export const STREAM_STATUS_COMPLETE = 1
export const STREAM_STATUS_REJECTED = 2

/** Maximum size of the stream metadata that a STREAM_BEGIN frame carries. */
export const MAX_STREAM_METADATA_BYTES = 60 * 1024

export function encodeStreamBegin(stream: number, totalBytes: number): Uint8Array {
  const bytes = new Uint8Array(16)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, stream, true)
  view.setFloat64(8, totalBytes, true)
  return bytes
}

export function decodeStreamBegin(
  body: Uint8Array,
): { streamId: number; totalBytes: number; streamMetadata: Uint8Array } | null {
  if (body.length < 16 || body.length > 16 + MAX_STREAM_METADATA_BYTES) return null
  const view = dataViewOf(body)
  const totalBytes = view.getFloat64(8, true)
  if (!(totalBytes >= 0)) return null
  return { streamId: view.getUint32(0, true), totalBytes, streamMetadata: body.subarray(16) }
}

/**
 * Encodes the head of a STREAM_CHUNK (`number` is the chunk's) or a whole STREAM_END (`number` is the count).
 */
export function encodeChunkId(stream: number, number: number): Uint8Array {
  const bytes = new Uint8Array(8)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, stream, true)
  view.setUint32(4, number, true)
  return bytes
}

export function decodeStreamChunkOrEnd(
  body: Uint8Array,
): { streamId: number; number: number; bytes: Uint8Array } | null {
  if (body.length < 8) return null
  const view = dataViewOf(body)
  return { streamId: view.getUint32(0, true), number: view.getUint32(4, true), bytes: body.subarray(8) }
}

export type StreamAck = { streamId: number; status: number; nextChunkNumber: number; message: string }

export function encodeStreamAck(ack: StreamAck): Uint8Array {
  const text = new TextEncoder().encode(ack.message.slice(0, MAX_REJECTION_MESSAGE_LENGTH))
  const bytes = new Uint8Array(12 + text.length)
  const view = new DataView(bytes.buffer)
  view.setUint32(0, ack.streamId, true)
  view.setUint8(4, ack.status)
  view.setUint32(8, ack.nextChunkNumber, true)
  bytes.set(text, 12)
  return bytes
}

export function decodeStreamAck(body: Uint8Array): StreamAck | null {
  if (body.length < 12) return null
  const view = dataViewOf(body)
  const status = view.getUint8(4)
  if (status > STREAM_STATUS_REJECTED) return null
  const message = new TextDecoder().decode(body.subarray(12))
  return { streamId: view.getUint32(0, true), status, nextChunkNumber: view.getUint32(8, true), message }
}

/** Describes one incarnation (process start) of a replica (see directory/incarnations.ts). */
export type IncarnationInfo = {
  /** A random value that is unique to this start, even among copies of a data directory. */
  readonly nonce: string
  /** Number of starts from this data directory. */
  readonly incarnation: number
  /** Number of write batches in the log at startup. It decreases only if the directory is rolled back. */
  readonly writeBatchCount: number
  /** The log's last index at startup. */
  readonly lastIndex: number
}

/** Parses the details of the sender's start in a HELLO frame. Returns null if it is absent or malformed. */
function parseIncarnationInfo(value: unknown): IncarnationInfo | null {
  const { nonce, incarnation, writeBatchCount, lastIndex } = (value ?? {}) as Record<string, unknown>
  if (
    !isNonNegativeInteger(incarnation) ||
    !isNonNegativeInteger(writeBatchCount) ||
    !isNonNegativeInteger(lastIndex)
  )
    return null
  if (typeof nonce !== 'string' || nonce === '' || nonce.length > 64) return null
  return { nonce, incarnation, writeBatchCount, lastIndex }
}

export function isNonNegativeInteger(n: unknown): n is number {
  return Number.isSafeInteger(n) && (n as number) >= 0
}

/** The first frame of a connection, which identifies both members and the channel. */
export type Hello = {
  /** The full cluster ID: 32 hexadecimal digits. */
  readonly clusterId: string
  readonly from: number
  readonly to: number
  readonly name: string
  /** The sender's advertised `host:port`, for receivers that do not know it yet. */
  readonly address?: string
  readonly channel: number
  /** The highest cluster version that the sender supports. */
  readonly maxClusterVersion: number
  /**
   * Number of times that the sender has started. Together with `dial`, the number of dials since the last
   * start, it identifies the newest connection.
   */
  readonly incarnation: number
  readonly dial: number
  /**
   * Details of the sender's current start, used to detect copied data directories.
   */
  readonly incarnationInfo?: IncarnationInfo
}

export function decodeHello(body: Uint8Array): Hello | null {
  const h = parseJsonObject(body)
  if (h === null || typeof h.clusterId !== 'string' || typeof h.name !== 'string') return null
  if (h.address !== undefined && typeof h.address !== 'string') return null
  for (const key of ['from', 'to', 'channel', 'maxClusterVersion', 'incarnation', 'dial'])
    if (!isNonNegativeInteger(h[key])) return null
  const { incarnationInfo: raw, ...hello } = h
  const incarnationInfo = parseIncarnationInfo(raw)
  return (incarnationInfo === null ? hello : { ...hello, incarnationInfo }) as unknown as Hello
}

/** The reason for rejecting a connection: a machine-readable `code` and a human-readable message. */
export type Rejection = {
  readonly code: RejectionCode
  readonly message: string
  /** True if the dialing replica is rejected permanently and must stop. */
  readonly final?: boolean
}
/**
 * The codes are part of the protocol. 'stale copy' is an outdated copy of a data directory, 'duplicate' a
 * second process of a running member, and 'possible duplicate' one whose original is still being checked.
 */
export type RejectionCode = (typeof REJECTION_CODES)[number]
const REJECTION_CODES = [
  'wrong cluster',
  'wrong member',
  'removed member',
  'unknown member',
  'superseded',
  'too many connections',
  'injected fault',
  'no cluster yet',
  'too old',
  'malformed',
  'stale copy',
  'possible duplicate',
  'duplicate',
] as const

const MAX_REJECTION_MESSAGE_LENGTH = 1000

/** Returns true for a rejection that ends without an administrator. */
export function isTransientRejection({ code }: Rejection): boolean {
  return ['superseded', 'injected fault', 'no cluster yet', 'possible duplicate'].includes(code)
}

export function encodeRejection({ message, ...rest }: Rejection): Uint8Array {
  return encodeJson({ ...rest, message: message.slice(0, MAX_REJECTION_MESSAGE_LENGTH) })
}

export function decodeRejection(body: Uint8Array): Rejection | null {
  const r = parseJsonObject(body)
  if (r === null || typeof r.message !== 'string' || typeof r.code !== 'string') return null
  const code = REJECTION_CODES.find((c) => c === r.code) ?? 'malformed'
  return { code, message: r.message, ...(r.final === true ? { final: true } : {}) }
}

export function encodeJson(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value))
}

function parseJsonObject(body: Uint8Array): Record<string, unknown> | null {
  try {
    const value: unknown = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(body))
    return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : null
  } catch {
    return null
  }
}

export function dataViewOf(body: Uint8Array): DataView {
  return new DataView(body.buffer, body.byteOffset, body.byteLength)
}
