// The peer wire protocol (BEP 3, 5, 6, 10, 52): the handshake and length-prefixed messages.
//
// The decoder accepts chunks of any size and parses complete messages in place. Block data is passed on as it
// arrives, so it is copied only once. Rejects oversized or wrongly sized messages as soon as their header is
// known, and skips unknown message types.

/** 1 + 19 bytes of protocol name, 8 reserved bytes, the infohash and the peer ID. */
export const HANDSHAKE_BYTES = 68
const PROTOCOL_HEADER = Uint8Array.from('\x13BitTorrent protocol', (letter) => letter.charCodeAt(0))
const INFO_HASH_OFFSET = 28
const PEER_ID_OFFSET = 48

/** Maximum block size. In practice all clients request 16 KiB. */
const MAX_BLOCK_BYTES = 128 * 1024
/**
 * Maximum size of an extended message, including its ID. Metadata pieces, the largest in practice, have 16
 * KiB.
 */
const MAX_EXTENDED_BYTES = 128 * 1024
/** Maximum size of a `hashes` message: 512 hashes, as BEP 52 advises, plus 64 uncles. */
const MAX_HASHES_BYTES = 49 + 576 * 32
/** Maximum bitfield size while the piece count is unknown. It allows 8 million pieces. */
const MAX_EARLY_BITFIELD_BYTES = 1024 * 1024

export type Handshake = {
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  /** Supports the DHT and its `port` message (BEP 5). */
  readonly dht: boolean
  /** Supports the fast extension (BEP 6). */
  readonly fast: boolean
  /** Supports the extension protocol (BEP 10). */
  readonly extended: boolean
  /** Supports upgrading a connection with a v1 infohash to v2 (BEP 52). */
  readonly v2: boolean
}

export function encodeHandshake(hello: Handshake): Uint8Array {
  const bytes = new Uint8Array(HANDSHAKE_BYTES)
  bytes.set(PROTOCOL_HEADER)
  if (hello.extended) bytes[25] = 0x10
  bytes[27] = (hello.dht ? 0x01 : 0) | (hello.fast ? 0x04 : 0) | (hello.v2 ? 0x10 : 0)
  bytes.set(hello.infoHash.subarray(0, 20), INFO_HASH_OFFSET)
  bytes.set(hello.peerId, PEER_ID_OFFSET)
  return bytes
}

/** True if `bytes` could be the start of a plaintext handshake. Anything else may be an encrypted one. */
export function isHandshakePrefix(bytes: Uint8Array): boolean {
  const length = Math.min(bytes.length, PROTOCOL_HEADER.length)
  for (let i = 0; i < length; i++) if (bytes[i] !== PROTOCOL_HEADER[i]) return false
  return true
}

/**
 * Decodes a handshake into copies of its fields. Returns null if it is incomplete or of another
 * protocol.
 */
export function decodeHandshake(bytes: Uint8Array): Handshake | null {
  if (bytes.length < HANDSHAKE_BYTES || !isHandshakePrefix(bytes)) return null
  const last = bytes[27]!
  return {
    infoHash: new Uint8Array(bytes.subarray(INFO_HASH_OFFSET, PEER_ID_OFFSET)),
    peerId: new Uint8Array(bytes.subarray(PEER_ID_OFFSET, HANDSHAKE_BYTES)),
    dht: (last & 0x01) !== 0,
    fast: (last & 0x04) !== 0,
    extended: (bytes[25]! & 0x10) !== 0,
    v2: (last & 0x10) !== 0,
  }
}

/** Message IDs. */
export const MESSAGE = {
  choke: 0,
  unchoke: 1,
  interested: 2,
  notInterested: 3,
  have: 4,
  bitfield: 5,
  request: 6,
  piece: 7,
  cancel: 8,
  port: 9,
  suggest: 13,
  haveAll: 14,
  haveNone: 15,
  reject: 16,
  allowedFast: 17,
  extended: 20,
  hashRequest: 21,
  hashes: 22,
  hashReject: 23,
} as const

const UNKNOWN_LENGTH = -1
const VARIABLE_LENGTH = -2
/** The required length prefix for each message ID, counting the ID byte. */
const LENGTH_BY_MESSAGE_ID = new Int32Array(256).fill(UNKNOWN_LENGTH)
for (const kind of [0, 1, 2, 3, 14, 15]) LENGTH_BY_MESSAGE_ID[kind] = 1
for (const kind of [4, 13, 17]) LENGTH_BY_MESSAGE_ID[kind] = 5
for (const kind of [6, 8, 16]) LENGTH_BY_MESSAGE_ID[kind] = 13
for (const kind of [5, 7, 20, 22]) LENGTH_BY_MESSAGE_ID[kind] = VARIABLE_LENGTH
for (const kind of [21, 23]) LENGTH_BY_MESSAGE_ID[kind] = 49
LENGTH_BY_MESSAGE_ID[MESSAGE.port] = 3

/** Maximum number of bytes that `encodeShortMessage` writes. */
export const MAX_SHORT_MESSAGE_BYTES = 17
/** Size of a `piece` message's header: length, ID, piece index and offset. */
export const BLOCK_HEAD_BYTES = 13

function writeU32(bytes: Uint8Array, at: number, word: number): void {
  bytes[at] = word >>> 24
  bytes[at + 1] = word >>> 16
  bytes[at + 2] = word >>> 8
  bytes[at + 3] = word
}

function readU32(bytes: Uint8Array, at: number): number {
  return ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
}

/** Writes a fixed-size message with integer fields at `at`. Returns the offset after it. */
export function encodeShortMessage(
  into: Uint8Array,
  at: number,
  kind: number,
  first = 0,
  second = 0,
  third = 0,
): number {
  const length = LENGTH_BY_MESSAGE_ID[kind]!
  writeU32(into, at, length)
  into[at + 4] = kind
  if (length === 3) {
    into[at + 5] = first >>> 8
    into[at + 6] = first
  }
  if (length >= 5) writeU32(into, at + 5, first)
  if (length >= 13) {
    writeU32(into, at + 9, second)
    writeU32(into, at + 13, third)
  }
  return at + 4 + length
}

/** Writes the header of a `piece` message (BEP 3). Returns the offset for the block data. */
export function encodeBlockHead(
  into: Uint8Array,
  at: number,
  piece: number,
  begin: number,
  length: number,
): number {
  writeU32(into, at, 9 + length)
  into[at + 4] = MESSAGE.piece
  writeU32(into, at + 5, piece)
  writeU32(into, at + 9, begin)
  return at + BLOCK_HEAD_BYTES
}

/** Encodes a message with a byte payload: bitfield, extended (starting with the extended ID) or hashes. */
export function encodeLongMessage(kind: number, body: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(5 + body.length)
  writeU32(bytes, 0, 1 + body.length)
  bytes[4] = kind
  bytes.set(body, 5)
  return bytes
}

/** The decoder's callbacks. Byte arguments are valid only during the call. */
export type PeerMessages = {
  /** A message with up to three integer fields. Unused ones are 0. */
  onShortMessage(kind: number, first: number, second: number, third: number): void
  /** A message with a byte payload, other than `piece`. `body` follows the message ID. */
  onLongMessage(kind: number, body: Uint8Array): void
  /** Starts a block. `onBlockData` calls follow in order, then `onBlockEnd`. */
  onBlockStart(piece: number, begin: number, length: number): void
  /** Consumes block data. Return false for backpressure: the same bytes must then be fed again later. */
  onBlockData(bytes: Uint8Array, from: number, to: number): boolean
  onBlockEnd(): void
}

const EMPTY_BYTES = new Uint8Array(0)

/** Decodes one connection's incoming stream after the handshake. */
export class PeerDecoder {
  private readonly listener: PeerMessages
  private maxBitfieldBytes = MAX_EARLY_BITFIELD_BYTES
  private maxMessageBytes = MAX_EARLY_BITFIELD_BYTES + 1
  /** Buffer for an incomplete message. */
  private partialMessage = EMPTY_BYTES
  private bufferedBytes = 0
  private blockBytesLeft = 0
  /** Remaining bytes of an unknown message that is being skipped. */
  private skipBytesLeft = 0
  /** The protocol error that stopped decoding, or null. */
  error: string | null = null

  constructor(to: PeerMessages, piecesCount: number | null) {
    this.listener = to
    if (piecesCount !== null) this.setPieceCount(piecesCount)
  }

  /**
   * Sets the piece count, which tightens the size limits. For a magnet link it is known only after the
   * metadata (BEP 9).
   */
  setPieceCount(count: number): void {
    this.maxBitfieldBytes = Math.ceil(count / 8)
    this.maxMessageBytes = Math.max(this.maxBitfieldBytes + 1, 2 * MAX_BLOCK_BYTES)
  }

  /** Stops decoding immediately, including the rest of the current chunk. */
  stop(): void {
    this.error ??= 'stopped'
  }

  /**
   * Decodes the range [from, to). Returns `to`, or the offset at which `onBlockData` applied backpressure.
   */
  feed(bytes: Uint8Array, from: number, to: number): number {
    let at = from
    while (at < to && this.error === null) {
      if (this.blockBytesLeft > 0) {
        const end = this.continueBlock(bytes, at, to)
        if (end === at) return at
        at = end
      } else if (this.skipBytesLeft > 0) {
        const skipped = Math.min(this.skipBytesLeft, to - at)
        this.skipBytesLeft -= skipped
        at += skipped
      } else if (this.bufferedBytes > 0) at = this.bufferPartial(bytes, at, to)
      else {
        const needed = this.bytesNeeded(bytes, at, to - at)
        if (needed > to - at) at = this.bufferPartial(bytes, at, to)
        else if (this.error === null) {
          this.dispatch(bytes, at)
          at += needed
        }
      }
    }
    return to
  }

  private continueBlock(bytes: Uint8Array, at: number, to: number): number {
    const end = Math.min(to, at + this.blockBytesLeft)
    if (!this.listener.onBlockData(bytes, at, end)) return at
    this.blockBytesLeft -= end - at
    if (this.blockBytesLeft === 0 && this.error === null) this.listener.onBlockEnd()
    return end
  }

  /** Buffers part of a message and dispatches it once it is complete. */
  private bufferPartial(bytes: Uint8Array, from: number, to: number): number {
    let at = from
    for (;;) {
      const needed = this.bytesNeeded(this.partialMessage, 0, this.bufferedBytes)
      if (this.error !== null) return to
      if (needed <= this.bufferedBytes) break
      if (at === to) return at
      const more = Math.min(needed - this.bufferedBytes, to - at)
      this.growBuffer(this.bufferedBytes + more)
      this.partialMessage.set(bytes.subarray(at, at + more), this.bufferedBytes)
      this.bufferedBytes += more
      at += more
    }
    const message = this.partialMessage
    this.bufferedBytes = 0
    // Large messages are rare, so do not keep their buffer.
    if (message.length > 64) this.partialMessage = EMPTY_BYTES
    this.dispatch(message, 0)
    return at
  }

  /** Grows the buffer by the data received, never by the untrusted length prefix. */
  private growBuffer(bytes: number): void {
    if (bytes <= this.partialMessage.length) return
    const larger = new Uint8Array(Math.max(32, bytes, this.partialMessage.length * 2))
    larger.set(this.partialMessage.subarray(0, this.bufferedBytes))
    this.partialMessage = larger
  }

  /** Returns the number of bytes needed to dispatch the message at `at`, judging by the `available` bytes. */
  private bytesNeeded(bytes: Uint8Array, at: number, available: number): number {
    if (available < 4) return 4
    const length = readU32(bytes, at)
    if (length === 0) return 4
    if (length > this.maxMessageBytes) return this.fail(`invalid message length: ${length} bytes`)
    if (available < 5) return 5
    const kind = bytes[at + 4]!
    const exact = LENGTH_BY_MESSAGE_ID[kind]!
    if (exact === UNKNOWN_LENGTH) return 5
    if (exact !== VARIABLE_LENGTH)
      return length === exact
        ? 4 + length
        : this.fail(`invalid length for message type ${kind}: ${length} bytes`)
    if (kind === MESSAGE.piece) {
      if (length > 9 && length <= 9 + MAX_BLOCK_BYTES) return BLOCK_HEAD_BYTES
      return this.fail(`invalid block length: ${length - 9} bytes`)
    }
    if (kind === MESSAGE.bitfield && length - 1 > this.maxBitfieldBytes)
      return this.fail(`invalid bitfield length: ${length - 1} bytes`)
    if (kind === MESSAGE.hashes && (length < 49 || length > MAX_HASHES_BYTES))
      return this.fail(`invalid length of a hash message: ${length} bytes`)
    if (kind === MESSAGE.extended && (length < 2 || length - 1 > MAX_EXTENDED_BYTES))
      return this.fail(`invalid length of an extension message: ${length - 1} bytes`)
    return 4 + length
  }

  private fail(reason: string): number {
    this.error ??= reason
    return 0
  }

  /** Dispatches the message at `at`, of which the `bytesNeeded` bytes are present. */
  private dispatch(bytes: Uint8Array, at: number): void {
    const length = readU32(bytes, at)
    if (length === 0) return
    const kind = bytes[at + 4]!
    const exact = LENGTH_BY_MESSAGE_ID[kind]!
    if (kind === MESSAGE.piece) {
      this.blockBytesLeft = length - 9
      this.listener.onBlockStart(readU32(bytes, at + 5), readU32(bytes, at + 9), length - 9)
    } else if (exact === UNKNOWN_LENGTH) this.skipBytesLeft = length - 1
    else if (exact === VARIABLE_LENGTH || exact === 49)
      this.listener.onLongMessage(kind, bytes.subarray(at + 5, at + 4 + length))
    else if (exact === 3) this.listener.onShortMessage(kind, (bytes[at + 5]! << 8) | bytes[at + 6]!, 0, 0)
    else if (exact === 13)
      this.listener.onShortMessage(
        kind,
        readU32(bytes, at + 5),
        readU32(bytes, at + 9),
        readU32(bytes, at + 13),
      )
    else this.listener.onShortMessage(kind, exact === 5 ? readU32(bytes, at + 5) : 0, 0, 0)
  }
}
