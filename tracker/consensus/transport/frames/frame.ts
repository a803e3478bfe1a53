// The frame format of the replica port: a 64-byte header followed by a body. This module encodes and
// validates headers. See frame-decoder.ts for stream decoding and frame-body.ts for the bodies. Between
// shards, only the body length, the kind and the format version are used.
//
// Header, little-endian, with byte offsets:
//
//   0   u32  body length
//   4   u8   kind
//   5   u8   highest cluster version that the sender supports
//   6   u8   flags: 1 sender is the leader (lease age and commit index are valid),
//            2 its disk writes fail, 4 echo is present
//   7   u8   format version, 3
//   8   u64  first 64 bits of the cluster ID, big-endian; 0 if there is no cluster yet
//   16  u64  sender's member ID (52 bits)
//   24  u64  recipient's member ID
//   32  u32  sender's write time in milliseconds (leadership/disk/write-time.ts); 0 if it is unknown
//   36  u32  age of the leader's lease in microseconds, rounded up; 2^32 - 1 if it has none
//   40  u48  sender's term
//   46  u48  leader's commit index
//   52  u48  sender's timestamp in microseconds; opaque to the recipient, which only echoes it
//   58  u48  echo: the recipient's newest timestamp that the sender has processed in this term

export const HEADER_BYTES = 64
/** Maximum size of a frame, including the header. */
export const MAX_FRAME_BYTES = 32 * 1024 * 1024
export const MAX_BODY_BYTES = MAX_FRAME_BYTES - HEADER_BYTES
export const FRAME_FORMAT_VERSION = 3

/** Frame kind whose body is an encoded raftpb.Message. */
export const RAFT_MESSAGE_FRAME = 1
/** Frame kind that forwards a numbered batch of changes to the leader of the header's term. */
export const BATCH_FRAME = 2
/** Frame kind that says that the leader appended neither a forwarded batch nor any later one. */
export const BATCH_REJECT_FRAME = 3
/**
 * Frame kind that carries timestamps, lease and commit index between heartbeats. The optional body is a
 * member status report.
 */
export const KEEPALIVE_FRAME = 4
export const STREAM_BEGIN_FRAME = 5
export const STREAM_CHUNK_FRAME = 6
export const STREAM_END_FRAME = 7
/** Frame kind for a stream receiver's response: resume position, rejection or completion. */
export const STREAM_ACK_FRAME = 8
/** Frame kind that opens a connection. The response is WELCOME or REJECTED. */
export const HELLO_FRAME = 9
export const WELCOME_FRAME = 10
export const REJECTED_FRAME = 11
/** Frame kind for a liveness check. The PONG is sent on the same connection. */
export const PING_FRAME = 12
export const PONG_FRAME = 13
/** Frame kind for a single query from a replica that need not be a member. It gets one response frame. */
export const QUERY_FRAME = 14
export const QUERY_RESPONSE_FRAME = 15
/** Frame kind for a message from one member's WebSocket front end to another's. */
export const WEBSOCKET_RELAY_FRAME = 16
/** Like HELLO, from a replica of another shard. shard/transport/ defines the bodies from here on. */
export const SHARD_HELLO_FRAME = 17
export const SHARD_REQUESTS_FRAME = 18
export const SHARD_RESPONSES_FRAME = 19
export const OPEN_CHANNEL_FRAME = 20
export const CHANNEL_MESSAGE_FRAME = 21
export const CLOSE_CHANNEL_FRAME = 22
/** Frame kind that measures a link between members. leadership/links/probe.ts defines the body. */
export const PROBE_FRAME = 23
const MAX_FRAME_KIND = PROBE_FRAME

const FLAG_SENDER_IS_LEADER = 1
const FLAG_DISK_FAILING = 2
const FLAG_HAS_ECHOED_TIMESTAMP = 4
const ALL_FLAGS = FLAG_SENDER_IS_LEADER | FLAG_DISK_FAILING | FLAG_HAS_ECHOED_TIMESTAMP
const LEASE_AGE_IF_NO_LEASE = 2 ** 32 - 1
const TWO_POW_32 = 2 ** 32
const TWO_POW_48 = 2 ** 48

/** The sender's Raft and lease state, which every frame carries as of the time it is written. */
export type RaftHeaderFields = {
  term: number
  isLeader: boolean
  /** True if the sender's disk writes fail. If a majority reports this, the leader rejects changes. */
  diskFailing: boolean
  /** How long the sender's log writes take. */
  writeTimeMs: number
  /**
   * Time since the leader's lease was last confirmed, or Infinity if it has none. Valid only if `isLeader`.
   */
  leaseAgeMs: number
  /** The leader's commit index, not capped at the recipient's match index. Valid only if `isLeader`. */
  leaderCommitIndex: number
  /** The sender timestamp of the newest frame processed from the recipient in this term, or -1 for none. */
  echoedTimestampUs: number
}

/** A decoded frame. The object is reused, so it is valid only until the next frame is read. */
export type Frame = RaftHeaderFields & {
  kind: number
  maxClusterVersion: number
  /** High half of the cluster ID's first 64 bits. */
  clusterIdHighWord: number
  clusterIdLowWord: number
  from: number
  to: number
  /** The sender's timestamp in microseconds. The recipient only echoes it, so that leases can be computed. */
  senderTimestampUs: number
  /**
   * The receiver's own timestamp that the frame echoes, in local milliseconds, or -Infinity if there is none.
   * Set by the transport.
   */
  echoedLocalTimeMs: number
  body: Uint8Array
}

export function newRaftHeaderFields(): RaftHeaderFields {
  return {
    term: 0,
    isLeader: false,
    diskFailing: false,
    writeTimeMs: 0,
    leaseAgeMs: Number.POSITIVE_INFINITY,
    leaderCommitIndex: 0,
    echoedTimestampUs: -1,
  }
}

export function newFrame(): Frame {
  return {
    ...newRaftHeaderFields(),
    kind: 0,
    maxClusterVersion: 0,
    clusterIdHighWord: 0,
    clusterIdLowWord: 0,
    from: 0,
    to: 0,
    senderTimestampUs: 0,
    echoedLocalTimeMs: Number.NEGATIVE_INFINITY,
    body: new Uint8Array(0),
  }
}

/** The frame header's fields other than the Raft and lease state. */
export type BaseHeaderFields = Pick<
  Frame,
  | 'kind'
  | 'maxClusterVersion'
  | 'clusterIdHighWord'
  | 'clusterIdLowWord'
  | 'from'
  | 'to'
  | 'senderTimestampUs'
>

/** Returns the first 64 bits of a cluster ID (32 hexadecimal digits) as two halves, or zeros for ''. */
export function clusterIdPrefixWords(clusterId: string): { high: number; low: number } {
  if (clusterId === '') return { high: 0, low: 0 }
  if (!/^[0-9a-f]{32}$/.test(clusterId))
    throw new RangeError(`invalid cluster ID "${clusterId}": expected 32 hexadecimal digits`)
  return {
    high: Number.parseInt(clusterId.slice(0, 8), 16),
    low: Number.parseInt(clusterId.slice(8, 16), 16),
  }
}

/** Writes a header at `at`. Throws RangeError if a value does not fit, which is a bug in the caller. */
export function writeHeader(
  view: DataView,
  at: number,
  head: BaseHeaderFields,
  stamp: RaftHeaderFields,
  bodyBytes: number,
): void {
  if (bodyBytes > MAX_BODY_BYTES)
    throw new RangeError(
      `a frame of ${bodyBytes + HEADER_BYTES} bytes exceeds the maximum of ${MAX_FRAME_BYTES} bytes`,
    )
  const echo = stamp.echoedTimestampUs >= 0
  const leaseUs = Math.ceil(stamp.leaseAgeMs * 1000)
  view.setUint32(at, bodyBytes, true)
  view.setUint8(at + 4, head.kind)
  view.setUint8(at + 5, head.maxClusterVersion)
  view.setUint8(
    at + 6,
    (stamp.isLeader ? FLAG_SENDER_IS_LEADER : 0) |
      (stamp.diskFailing ? FLAG_DISK_FAILING : 0) |
      (echo ? FLAG_HAS_ECHOED_TIMESTAMP : 0),
  )
  view.setUint8(at + 7, FRAME_FORMAT_VERSION)
  view.setUint32(at + 8, head.clusterIdHighWord, false)
  view.setUint32(at + 12, head.clusterIdLowWord, false)
  writeMemberId(view, at + 16, head.from)
  writeMemberId(view, at + 24, head.to)
  view.setUint32(at + 32, Math.min(stamp.writeTimeMs, TWO_POW_32 - 1), true)
  view.setUint32(
    at + 36,
    leaseUs >= 0 && leaseUs < LEASE_AGE_IF_NO_LEASE ? leaseUs : LEASE_AGE_IF_NO_LEASE,
    true,
  )
  writeUint48(view, at + 40, stamp.term)
  writeUint48(view, at + 46, stamp.leaderCommitIndex)
  writeUint48(view, at + 52, head.senderTimestampUs)
  writeUint48(view, at + 58, echo ? stamp.echoedTimestampUs : 0)
}

/**
 * The reason why a header is invalid. The connection must then be closed, because the next frame boundary is
 * unknown.
 */
export type FrameError = 'not a frame' | 'unknown kind' | 'unknown flags' | 'too long' | 'bad member'

/** Validates the header at `at`. Returns the body length, or the reason why it is invalid. */
export function bodyLengthOrHeaderError(
  view: DataView,
  at: number,
  maxBodyBytes: number,
): number | FrameError {
  if (view.getUint8(at + 7) !== FRAME_FORMAT_VERSION) return 'not a frame'
  const kind = view.getUint8(at + 4)
  if (kind === 0 || kind > MAX_FRAME_KIND) return 'unknown kind'
  if ((view.getUint8(at + 6) & ~ALL_FLAGS) !== 0) return 'unknown flags'
  if (view.getUint32(at + 20, true) >= 2 ** 20 || view.getUint32(at + 28, true) >= 2 ** 20)
    return 'bad member'
  const bytes = view.getUint32(at, true)
  return bytes > maxBodyBytes ? 'too long' : bytes
}

/** Reads a header that `bodyLengthOrHeaderError` has accepted. */
export function readHeader(view: DataView, at: number, out: Frame): void {
  const flags = view.getUint8(at + 6)
  const lease = view.getUint32(at + 36, true)
  out.kind = view.getUint8(at + 4)
  out.maxClusterVersion = view.getUint8(at + 5)
  out.isLeader = (flags & FLAG_SENDER_IS_LEADER) !== 0
  out.diskFailing = (flags & FLAG_DISK_FAILING) !== 0
  out.writeTimeMs = view.getUint32(at + 32, true)
  out.clusterIdHighWord = view.getUint32(at + 8, false)
  out.clusterIdLowWord = view.getUint32(at + 12, false)
  out.from = readMemberId(view, at + 16)
  out.to = readMemberId(view, at + 24)
  out.leaseAgeMs = lease === LEASE_AGE_IF_NO_LEASE ? Number.POSITIVE_INFINITY : lease / 1000
  out.term = readUint48(view, at + 40)
  out.leaderCommitIndex = readUint48(view, at + 46)
  out.senderTimestampUs = readUint48(view, at + 52)
  out.echoedTimestampUs = (flags & FLAG_HAS_ECHOED_TIMESTAMP) !== 0 ? readUint48(view, at + 58) : -1
  out.echoedLocalTimeMs = Number.NEGATIVE_INFINITY
}

function writeMemberId(view: DataView, at: number, id: number): void {
  if (!(id >= 0 && id < 2 ** 52)) throw new RangeError(`invalid member ID ${id}: it must be below 2^52`)
  view.setUint32(at, id >>> 0, true)
  view.setUint32(at + 4, Math.floor(id / TWO_POW_32), true)
}

function readMemberId(view: DataView, at: number): number {
  return view.getUint32(at, true) + view.getUint32(at + 4, true) * TWO_POW_32
}

/** Writes a 48-bit integer, which is enough for 8.9 years of microseconds and for any log index. */
export function writeUint48(view: DataView, at: number, n: number): void {
  if (!(n >= 0 && n < TWO_POW_48)) throw new RangeError(`${n} does not fit in 48 bits`)
  view.setUint32(at, n >>> 0, true)
  view.setUint16(at + 4, Math.floor(n / TWO_POW_32), true)
}

export function readUint48(view: DataView, at: number): number {
  return view.getUint32(at, true) + view.getUint16(at + 4, true) * TWO_POW_32
}
