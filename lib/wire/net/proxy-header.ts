// Reads and writes the headers with which a proxy conveys the client's address: the PROXY protocol (HAProxy)
// for TCP and UDP, and Cloudflare's Simple Proxy Protocol (SPP) for UDP. Load balancers and the multicast
// sidecar send them. Only PROXY v1, which is text, allocates memory per datagram. UNIX addresses are not
// supported. The caller must first check that the sender is a trusted proxy.
//
// Layouts as offset, field and size in bytes (big-endian):
//   PROXY v2  0 signature 12, 12 version and command 1, 13 family and transport 1, 14 length 2
//     IPv4    16 client 4, 20 destination 4, 24 client port 2, 26 destination port 2
//     IPv6    16 client 16, 32 destination 16, 48 client port 2, 50 destination port 2
//     TLVs    follow as type 1, length 2, value; unknown types are skipped
//   SPP       0 magic 0x56EC 2, 2 client 16, 18 proxy 16, 34 client port 2, 36 proxy port 2
//
// SPP carries IPv4 addresses in IPv4-mapped form.

import { parseIPv4, parseIPv6 } from './ip.ts'

/** Header kinds. */
export const PROXY = 1
/** PROXY v2's LOCAL command or v1's UNKNOWN: the proxy itself is the client. */
export const LOCAL = 2
export const SPP = 3

/**
 * A PROXY v1 header is one line, such as `PROXY TCP4 192.0.2.1 203.0.113.5 6881 8168`. It has no keyword for
 * UDP, so nginx writes TCP4 or TCP6 in a datagram too.
 */
const V1_LINE = /^PROXY (?:TCP[46] (\S+) (\S+) (\d{1,5}) (\d{1,5})|UNKNOWN[^\r]*)\r\n/
const V1_FIRST_BYTE = 0x50
export const MAX_PROXY_V1_BYTES = 107

const SIGNATURE = Uint8Array.of(0x0d, 0x0a, 0x0d, 0x0a, 0x00, 0x0d, 0x0a, 0x51, 0x55, 0x49, 0x54, 0x0a)
const V2_HEAD_BYTES = 16
const V2_LOCAL = 0x20
const V2_PROXY = 0x21
const FAMILY_INET = 0x10
const FAMILY_INET6 = 0x20
const TRANSPORTS = { stream: 1, datagram: 2 } as const
const INET_ADDRESS_BLOCK_BYTES = 12
const INET6_ADDRESS_BLOCK_BYTES = 36

const TLV_HEAD_BYTES = 3
const TLV_CRC32C = 0x03
/** Custom TLV: the time when the kernel received the datagram, as 8 bytes of CLOCK_MONOTONIC nanoseconds. */
const TLV_ARRIVAL_TIME = 0xe5
const ARRIVAL_TIME_BYTES = 8

const SPP_MAGIC_HIGH = 0x56
const SPP_MAGIC_LOW = 0xec
export const SPP_BYTES = 38
/** Maximum size of a header that `writeProxyV2` produces. */
export const MAX_PROXY_V2_BYTES =
  V2_HEAD_BYTES + INET6_ADDRESS_BLOCK_BYTES + TLV_HEAD_BYTES + ARRIVAL_TIME_BYTES

/** A reusable parser that holds the fields of the last header read. */
export class ProxyHeader {
  /** PROXY, LOCAL or SPP. */
  kind = 0
  /**
   * The client's address, then the destination's (for SPP, the proxy's). Each has 16 bytes, with IPv4 mapped.
   */
  readonly addresses: Uint8Array = new Uint8Array(32)
  /** The same memory as 32-bit words: 0-3 are the client and 4-7 the destination. */
  readonly words: Int32Array = new Int32Array(this.addresses.buffer)
  clientPort = 0
  destinationPort = 0
  private readonly transport: number
  /** Arrival time of the datagram in CLOCK_MONOTONIC milliseconds, or -1 if the header has none. */
  arrivedMs = -1

  /** PROXY v2 headers for the other transport are rejected. */
  constructor(transport: keyof typeof TRANSPORTS = 'datagram') {
    this.transport = TRANSPORTS[transport]
  }

  /**
   * Parses the header at offset `at`, where `length` bytes are available. Returns the header's length, or 0
   * if it is invalid, in which case the fields must not be used.
   */
  read(bytes: Uint8Array, at: number, length: number): number {
    this.arrivedMs = -1
    if (length >= SPP_BYTES && bytes[at] === SPP_MAGIC_HIGH && bytes[at + 1] === SPP_MAGIC_LOW)
      return this.readSpp(bytes, at)
    if (bytes[at] === V1_FIRST_BYTE)
      return this.readV1(bytes.subarray(at, at + Math.min(length, MAX_PROXY_V1_BYTES)))
    if (length < V2_HEAD_BYTES) return 0
    for (let i = 0; i < 12; i++) if (bytes[at + i] !== SIGNATURE[i]) return 0
    const total = V2_HEAD_BYTES + readU16(bytes, at + 14)
    if (total > length) return 0
    const command = bytes[at + 12]!
    if (command === V2_LOCAL) {
      // The specification requires ignoring the rest of a LOCAL header.
      this.kind = LOCAL
      return total
    }
    if (command !== V2_PROXY) return 0
    const transport = bytes[at + 13]!
    const v4 = transport === (FAMILY_INET | this.transport)
    if (!v4 && transport !== (FAMILY_INET6 | this.transport)) return 0
    const tlvs = V2_HEAD_BYTES + (v4 ? INET_ADDRESS_BLOCK_BYTES : INET6_ADDRESS_BLOCK_BYTES)
    if (tlvs > total) return 0
    this.kind = PROXY
    if (v4) {
      this.readMappedIPv4(bytes, at + 16, 0)
      this.readMappedIPv4(bytes, at + 20, 16)
    } else for (let i = 0; i < 32; i++) this.addresses[i] = bytes[at + 16 + i]!
    this.clientPort = readU16(bytes, at + tlvs - 4)
    this.destinationPort = readU16(bytes, at + tlvs - 2)
    return this.readTlvs(bytes, at, tlvs, total) ? total : 0
  }

  private readV1(bytes: Uint8Array): number {
    const [line, client, destination, clientPort, destinationPort] = V1_LINE.exec(
      Reflect.apply(String.fromCharCode, null, bytes),
    ) ?? ['']
    this.kind = client === undefined ? LOCAL : PROXY
    if (client === undefined) return line.length
    const [from, to] = [mappedAddress(client), mappedAddress(destination!)]
    this.clientPort = Number(clientPort)
    this.destinationPort = Number(destinationPort)
    if (from === null || to === null || (this.clientPort | this.destinationPort) > 0xffff) return 0
    this.addresses.set(from)
    this.addresses.set(to, 16)
    return line.length
  }

  private readSpp(bytes: Uint8Array, at: number): number {
    this.kind = SPP
    for (let i = 0; i < 32; i++) this.addresses[i] = bytes[at + 2 + i]!
    this.clientPort = readU16(bytes, at + 34)
    this.destinationPort = readU16(bytes, at + 36)
    return SPP_BYTES
  }

  private readMappedIPv4(bytes: Uint8Array, from: number, to: number): void {
    const { addresses } = this
    for (let i = 0; i < 10; i++) addresses[to + i] = 0
    addresses[to + 10] = addresses[to + 11] = 0xff
    for (let i = 0; i < 4; i++) addresses[to + 12 + i] = bytes[from + i]!
  }

  /**
   * Parses the TLVs. Returns false if one is truncated or has the wrong length, or if the checksum does not
   * match.
   */
  private readTlvs(bytes: Uint8Array, at: number, from: number, total: number): boolean {
    let next = from
    while (next < total) {
      if (next + TLV_HEAD_BYTES > total) return false
      const type = bytes[at + next]!
      const length = readU16(bytes, at + next + 1)
      const value = next + TLV_HEAD_BYTES
      next = value + length
      if (next > total) return false
      if (type === TLV_ARRIVAL_TIME) {
        if (length !== ARRIVAL_TIME_BYTES) return false
        this.arrivedMs = readU32(bytes, at + value) * 4294.967296 + readU32(bytes, at + value + 4) / 1e6
      } else if (type === TLV_CRC32C) {
        if (length !== 4 || readU32(bytes, at + value) !== crc32c(bytes, at, total, value)) return false
      }
    }
    return true
  }

  /** True if the destination is a multicast address. */
  get isToMulticast(): boolean {
    return this.kind !== LOCAL && isMulticast(this.addresses, 16)
  }
}

/** True if the 16-byte address at offset `at` is multicast. IPv4 must be in mapped form. */
export function isMulticast(bytes: Uint8Array, at: number): boolean {
  return isMapped(bytes, at) ? bytes[at + 12]! >>> 4 === 0xe : bytes[at] === 0xff
}

/** True if the 16-byte address at offset `at` is IPv4-mapped. */
export function isMapped(bytes: Uint8Array, at: number): boolean {
  if (bytes[at + 10] !== 0xff || bytes[at + 11] !== 0xff) return false
  for (let i = 0; i < 10; i++) if (bytes[at + i] !== 0) return false
  return true
}

/** Parses an IP address to 16 bytes, with IPv4 in mapped form. Returns null if it is invalid. */
export function mappedAddress(text: string): Uint8Array | null {
  const v4 = parseIPv4(text)
  if (v4 === null) return parseIPv6(text)
  const bytes = new Uint8Array(16)
  bytes[10] = bytes[11] = 0xff
  bytes.set(v4, 12)
  return bytes
}

/**
 * Writes a PROXY v2 datagram header at offset `at` and returns its length. Addresses have 16 bytes, and the
 * IPv4 form is used if both are mapped. `arrivedMs` is the arrival time in fractional CLOCK_MONOTONIC
 * milliseconds, or null to omit it.
 */
export function writeProxyV2(
  out: Uint8Array,
  at: number,
  client: Uint8Array,
  clientPort: number,
  destination: Uint8Array,
  destinationPort: number,
  arrivedMs: number | null,
): number {
  const v4 = isMapped(client, 0) && isMapped(destination, 0)
  const bytes = v4 ? 4 : 16
  for (let i = 0; i < 12; i++) out[at + i] = SIGNATURE[i]!
  out[at + 12] = V2_PROXY
  out[at + 13] = v4 ? FAMILY_INET | TRANSPORTS.datagram : FAMILY_INET6 | TRANSPORTS.datagram
  for (let i = 0; i < bytes; i++) {
    out[at + 16 + i] = client[16 - bytes + i]!
    out[at + 16 + bytes + i] = destination[16 - bytes + i]!
  }
  let next = at + V2_HEAD_BYTES + 2 * bytes
  writeU16(out, next, clientPort)
  writeU16(out, next + 2, destinationPort)
  next += 4
  if (arrivedMs !== null) {
    out[next] = TLV_ARRIVAL_TIME
    writeU16(out, next + 1, ARRIVAL_TIME_BYTES)
    const ns = Math.round(arrivedMs * 1e6)
    const high = Math.floor(ns / 2 ** 32)
    const low = ns - high * 2 ** 32
    writeU16(out, next + 3, high >>> 16)
    writeU16(out, next + 5, high)
    writeU16(out, next + 7, low >>> 16)
    writeU16(out, next + 9, low)
    next += TLV_HEAD_BYTES + ARRIVAL_TIME_BYTES
  }
  writeU16(out, at + 14, next - at - V2_HEAD_BYTES)
  return next - at
}

/**
 * Writes an SPP header at offset `at` and returns its length. The addresses are the 16 bytes at `clientAt`
 * and `proxyAt`.
 */
export function writeSpp(
  out: Uint8Array,
  at: number,
  client: Uint8Array,
  clientAt: number,
  clientPort: number,
  proxy: Uint8Array,
  proxyAt: number,
  proxyPort: number,
): number {
  out[at] = SPP_MAGIC_HIGH
  out[at + 1] = SPP_MAGIC_LOW
  for (let i = 0; i < 16; i++) {
    out[at + 2 + i] = client[clientAt + i]!
    out[at + 18 + i] = proxy[proxyAt + i]!
  }
  writeU16(out, at + 34, clientPort)
  writeU16(out, at + 36, proxyPort)
  return SPP_BYTES
}

function readU16(bytes: Uint8Array, at: number): number {
  return (bytes[at]! << 8) | bytes[at + 1]!
}

function readU32(bytes: Uint8Array, at: number): number {
  return ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
}

function writeU16(out: Uint8Array, at: number, value: number): void {
  out[at] = (value >>> 8) & 0xff
  out[at + 1] = value & 0xff
}

/** Lookup table for reflected CRC-32C (Castagnoli). */
const CRC32C_TABLE = Int32Array.from({ length: 256 }, (_, n) => {
  let c = n
  for (let k = 0; k < 8; k++) c = c & 1 ? (c >>> 1) ^ 0x82f63b78 : c >>> 1
  return c
})

/**
 * Returns the CRC-32C of `total` bytes at `at`. The four bytes at offset `hole` count as zero, as PROXY v2
 * requires.
 */
export function crc32c(bytes: Uint8Array, at: number, total: number, hole: number): number {
  let c = -1
  for (let i = 0; i < total; i++) {
    const byte = i >= hole && i < hole + 4 ? 0 : bytes[at + i]!
    c = CRC32C_TABLE[(c ^ byte) & 0xff]! ^ (c >>> 8)
  }
  return ~c >>> 0
}
