// Memory layout of datagrams for every kind of socket. Each socket has an Inbox for received datagrams and an
// Outbox for responses, both with fixed slots. The layouts are the kernel's, and mmsg.ts passes these buffers
// to it directly, so nothing is copied. Requires a little-endian machine.
//
// An address slot (8 words) is a sockaddr, as described in lib/native/sockaddr.ts.
//
// A control slot is one control message with the local address of the request, so that the response is sent
// from it (IP_PKTINFO in ip(7), IPV6_PKTINFO in ipv6(7)).

import * as mmsghdr from '@skep/native/mmsghdr.ts'
import { SOCKADDR, SOCKADDR_BYTES, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { int32, words } from '../../../swarm/records/fields.ts'
import { defineRecord } from '../../../swarm/records/record.ts'

const { CONTROL_HEADER_WORDS, HEADER, HEADER_WORDS, VECTOR_LENGTH, VECTOR_WORDS } = mmsghdr
/** The numbers of words that a sockaddr uses in its slot. */
const IPV4_SOCKADDR_WORDS = SOCKADDR.ipv4Address + 1
const IPV6_SOCKADDR_WORDS = SOCKADDR_BYTES / 4

const IPV4_PKTINFO = defineRecord({
  header: words(CONTROL_HEADER_WORDS),
  interfaceIndex: int32,
  localAddress: int32,
  destination: int32,
  padding: int32,
})
const IPV6_PKTINFO = defineRecord({
  header: words(CONTROL_HEADER_WORDS),
  localAddress: words(4),
  interfaceIndex: int32,
  padding: int32,
})
/** What is saved to address a deferred response. */
const REPLY_ADDRESS = defineRecord({
  sockaddr: words(IPV6_SOCKADDR_WORDS),
  localAddress: words(4),
  interfaceIndex: int32,
})

// Every response uses these sizes and offsets, so they have constants.
const IPV4_PKTINFO_WORDS = IPV4_PKTINFO.wordCount
const IPV6_PKTINFO_WORDS = IPV6_PKTINFO.wordCount
const { localAddress: IPV4_LOCAL_ADDRESS } = IPV4_PKTINFO.offsets
const { localAddress: IPV6_LOCAL_ADDRESS, interfaceIndex: IPV6_INTERFACE } = IPV6_PKTINFO.offsets
const { localAddress: SAVED_LOCAL_ADDRESS, interfaceIndex: SAVED_INTERFACE } = REPLY_ADDRESS.offsets

/** Size of a receive slot in bytes. The largest request, a scrape of 74 info_hashes, has 1,496. */
export const MAX_DATAGRAM_BYTES = 1500

export const REPLY_ADDRESS_WORDS = REPLY_ADDRESS.wordCount

/**
 * 32-bit words saved per datagram that came through a proxy: the proxy's address, the original destination
 * and the arrival time (tracker/frontend/udp/protocol/proxied.ts).
 */
export const PROXY_ROUTE_WORDS = 20

export type InboxOptions = {
  /** Maximum datagram size. Longer datagrams are truncated. */
  readonly maxDatagramBytes?: number
  /** 32-bit words of proxy routing data per datagram: PROXY_ROUTE_WORDS on the proxy port, otherwise 0. */
  readonly proxyRouteWords?: number
}

/**
 * Returns the distance between slots in bytes. It is an odd number of cache lines, so that slots map to
 * different cache sets.
 */
function slotStrideBytes(bytes: number): number {
  const lines = Math.ceil(bytes / 64)
  return 64 * (lines | 1)
}

/**
 * Allocates bytes that start on a cache line and never move. V8 keeps an ArrayBuffer of this size outside the
 * JS heap.
 */
function alignedBytes(bytes: number, align: (buffer: ArrayBuffer) => number = () => 0): Uint8Array {
  const buffer = new ArrayBuffer(bytes + 4096)
  return new Uint8Array(buffer, align(buffer), bytes)
}

function int32View(bytes: Uint8Array): Int32Array {
  return new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength >> 2)
}

function uint16View(bytes: Uint8Array): Uint16Array {
  return new Uint16Array(bytes.buffer, bytes.byteOffset, bytes.byteLength >> 1)
}

/**
 * Offset in 32-bit words, within a proxied datagram's routing data, of its arrival time (a float64, in
 * milliseconds).
 */
export const ARRIVAL_TIME_WORD_OFFSET = 18

/** Returns the index of datagram `i`'s length in `Inbox.headers`. */
export function lengthIndexOf(i: number): number {
  return i * HEADER_WORDS + HEADER.length
}

/** The received datagrams of one socket. */
export class Inbox {
  declare readonly family: 4 | 6
  declare readonly slotCount: number
  declare readonly strideWords: number
  declare readonly bytes: Uint8Array
  declare readonly words: Int32Array
  /** The sender of each datagram, as one sockaddr per slot. */
  declare readonly senders: Int32Array
  /**
   * One PKTINFO control message per datagram, with the local address that it was sent to. Zeros if unknown.
   */
  declare readonly pktinfo: Int32Array
  declare readonly pktinfoWords: number
  /** One struct mmsghdr per datagram, for recvmmsg(2). It holds the datagram's length. */
  declare readonly headers: Int32Array
  declare readonly maxDatagramBytes: number
  declare readonly proxyRouteWords: number
  declare readonly proxyRoutes: Int32Array
  /** The proxy routing data viewed as float64 values, for reading and writing arrival times. */
  declare readonly proxyRoutesFloat64: Float64Array

  constructor(
    family: 4 | 6,
    slots: number,
    align?: (buffer: ArrayBuffer) => number,
    options: InboxOptions = {},
  ) {
    this.family = family
    this.slotCount = slots
    this.maxDatagramBytes = options.maxDatagramBytes ?? MAX_DATAGRAM_BYTES
    this.proxyRouteWords = options.proxyRouteWords ?? 0
    this.proxyRoutes = new Int32Array(slots * this.proxyRouteWords)
    this.proxyRoutesFloat64 = new Float64Array(this.proxyRoutes.buffer)
    const stride = slotStrideBytes(this.maxDatagramBytes)
    this.strideWords = stride >> 2
    this.bytes = alignedBytes(slots * stride, align)
    this.words = int32View(this.bytes)
    this.senders = int32View(alignedBytes(slots * SOCKADDR_WORDS * 4, align))
    this.pktinfoWords = family === 4 ? IPV4_PKTINFO_WORDS : IPV6_PKTINFO_WORDS
    this.pktinfo = int32View(alignedBytes(slots * this.pktinfoWords * 4, align))
    this.headers = int32View(alignedBytes(slots * HEADER_WORDS * 4, align))
  }

  /** Returns the length of datagram `i` in bytes. A negative length marks a slot that must be skipped. */
  lengthOf(i: number): number {
    return this.headers[lengthIndexOf(i)]!
  }

  setLength(i: number, bytes: number): void {
    this.headers[lengthIndexOf(i)] = bytes
  }

  /** Returns the time at which proxied datagram `i` arrived, in monotonic milliseconds. */
  arrivedMs(i: number): number {
    return this.proxyRoutesFloat64[(i * PROXY_ROUTE_WORDS + ARRIVAL_TIME_WORD_OFFSET) >> 1]!
  }
}

/** The responses of one socket, which are sent as a batch. */
export class Outbox {
  declare readonly family: 4 | 6
  declare readonly slotCount: number
  declare readonly strideWords: number
  declare readonly bytes: Uint8Array
  declare readonly words: Int32Array
  declare readonly payloadUint16: Uint16Array
  /** The recipient of each response, as one sockaddr per slot. */
  declare readonly recipients: Int32Array
  /** One PKTINFO control message per response, which sets its source address. */
  declare readonly pktinfo: Int32Array
  declare readonly pktinfoWords: number
  /** One struct iovec per response, for sendmmsg(2). It holds the response's length. */
  declare readonly vectors: Int32Array
  declare readonly proxyRouteWords: number
  declare readonly proxyRoutes: Int32Array
  /** Number of queued responses. */
  queuedCount = 0

  constructor(
    family: 4 | 6,
    slots: number,
    maxResponseBytes: number,
    align?: (buffer: ArrayBuffer) => number,
    routeWords = 0,
  ) {
    this.family = family
    this.slotCount = slots
    this.proxyRouteWords = routeWords
    this.proxyRoutes = new Int32Array(slots * routeWords)
    const stride = slotStrideBytes(maxResponseBytes)
    this.strideWords = stride >> 2
    this.bytes = alignedBytes(slots * stride, align)
    this.words = int32View(this.bytes)
    this.payloadUint16 = uint16View(this.bytes)
    this.recipients = int32View(alignedBytes(slots * SOCKADDR_WORDS * 4, align))
    this.pktinfoWords = family === 4 ? IPV4_PKTINFO_WORDS : IPV6_PKTINFO_WORDS
    this.pktinfo = int32View(alignedBytes(slots * this.pktinfoWords * 4, align))
    this.vectors = int32View(alignedBytes(slots * VECTOR_WORDS * 4, align))
  }

  /** Returns the length of response `o` in bytes. */
  lengthOf(o: number): number {
    return this.vectors[o * VECTOR_WORDS + VECTOR_LENGTH]!
  }

  setLength(o: number, bytes: number): void {
    this.vectors[o * VECTOR_WORDS + VECTOR_LENGTH] = bytes
  }

  /**
   * Queues the response of `length` bytes, already written to the next outbox slot, for the sender of
   * datagram `i`.
   */
  queueReplyToSender(inbox: Inbox, i: number, length: number): void {
    const o = this.queuedCount++
    const to = this.recipients
    const from = inbox.senders
    const t = o * SOCKADDR_WORDS
    const f = i * SOCKADDR_WORDS
    this.setLength(o, length)
    to[t] = from[f]!
    to[t + 1] = from[f + 1]!
    if (this.family === 4) {
      this.pktinfo[o * IPV4_PKTINFO_WORDS + IPV4_LOCAL_ADDRESS] =
        inbox.pktinfo[i * IPV4_PKTINFO_WORDS + IPV4_LOCAL_ADDRESS]!
      return
    }
    to[t + 2] = from[f + 2]!
    to[t + 3] = from[f + 3]!
    to[t + 4] = from[f + 4]!
    to[t + 5] = from[f + 5]!
    to[t + 6] = from[f + 6]!
    const c = i * IPV6_PKTINFO_WORDS
    this.setIpv6SourceAddress(o, inbox.pktinfo, c + IPV6_LOCAL_ADDRESS, inbox.pktinfo[c + IPV6_INTERFACE]!)
    const n = this.proxyRouteWords
    for (let j = 0; j < n; j++) this.proxyRoutes[o * n + j] = inbox.proxyRoutes[i * n + j]!
  }

  /**
   * Sets the source of IPv6 response `o` to the address that the request was sent to. The interface is set
   * only for a link-local address.
   */
  private setIpv6SourceAddress(o: number, source: Int32Array, f: number, from: number): void {
    const control = this.pktinfo
    const t = o * IPV6_PKTINFO_WORDS + IPV6_LOCAL_ADDRESS
    const first = source[f]!
    if ((first & 0xff) === 0xff) {
      // A multicast address cannot be a source, so let the kernel choose.
      control[t] = control[t + 1] = control[t + 2] = control[t + 3] = 0
    } else {
      control[t] = first
      control[t + 1] = source[f + 1]!
      control[t + 2] = source[f + 2]!
      control[t + 3] = source[f + 3]!
    }
    // Set the outgoing interface only for link-local addresses (fe80::/10). For others it would force the
    // response out through the request's interface.
    control[o * IPV6_PKTINFO_WORDS + IPV6_INTERFACE] = (first & 0xc0ff) === 0x80fe ? from : 0
  }

  /**
   * Queues the response that is already written to the next outbox slot, for the client whose address
   * `saveReplyAddress` stored at endpoints[at].
   */
  queueReplyToSavedAddress(endpoints: Int32Array, at: number, length: number): void {
    const o = this.queuedCount++
    this.setLength(o, length)
    const t = o * SOCKADDR_WORDS
    const n = this.family === 4 ? IPV4_SOCKADDR_WORDS : IPV6_SOCKADDR_WORDS
    for (let j = 0; j < n; j++) this.recipients[t + j] = endpoints[at + j]!
    if (this.family === 4) {
      this.pktinfo[o * IPV4_PKTINFO_WORDS + IPV4_LOCAL_ADDRESS] = endpoints[at + SAVED_LOCAL_ADDRESS]!
      return
    }
    this.setIpv6SourceAddress(o, endpoints, at + SAVED_LOCAL_ADDRESS, endpoints[at + SAVED_INTERFACE]!)
    const m = this.proxyRouteWords
    for (let j = 0; j < m; j++) this.proxyRoutes[o * m + j] = endpoints[at + REPLY_ADDRESS_WORDS + j]!
  }
}

/**
 * Saves the sender and the local address of datagram `i` at endpoints[at], so that it can get a response
 * later. Any proxy routing data is saved after them.
 */
export function saveReplyAddress(inbox: Inbox, i: number, endpoints: Int32Array, at: number): void {
  const f = i * SOCKADDR_WORDS
  if (inbox.family === 4) {
    endpoints[at] = inbox.senders[f]!
    endpoints[at + SOCKADDR.ipv4Address] = inbox.senders[f + SOCKADDR.ipv4Address]!
    endpoints[at + SAVED_LOCAL_ADDRESS] = inbox.pktinfo[i * IPV4_PKTINFO_WORDS + IPV4_LOCAL_ADDRESS]!
    return
  }
  for (let j = 0; j < IPV6_SOCKADDR_WORDS; j++) endpoints[at + j] = inbox.senders[f + j]!
  const c = i * IPV6_PKTINFO_WORDS
  for (let j = 0; j < 4; j++)
    endpoints[at + SAVED_LOCAL_ADDRESS + j] = inbox.pktinfo[c + IPV6_LOCAL_ADDRESS + j]!
  endpoints[at + SAVED_INTERFACE] = inbox.pktinfo[c + IPV6_INTERFACE]!
  const n = inbox.proxyRouteWords
  for (let j = 0; j < n; j++) endpoints[at + REPLY_ADDRESS_WORDS + j] = inbox.proxyRoutes[i * n + j]!
}

/** Copies datagram `i` of one inbox to slot `j` of another with the same family. */
export function copyDatagram(source: Inbox, i: number, target: Inbox, j: number): void {
  const length = source.lengthOf(i)
  const from = i * source.strideWords * 4
  target.bytes.set(source.bytes.subarray(from, from + length), j * target.strideWords * 4)
  target.setLength(j, length)
  const n = source.pktinfoWords
  target.senders.set(
    source.senders.subarray(i * SOCKADDR_WORDS, (i + 1) * SOCKADDR_WORDS),
    j * SOCKADDR_WORDS,
  )
  target.pktinfo.set(source.pktinfo.subarray(i * n, (i + 1) * n), j * n)
  const m = source.proxyRouteWords
  if (m > 0) target.proxyRoutes.set(source.proxyRoutes.subarray(i * m, (i + 1) * m), j * m)
}
