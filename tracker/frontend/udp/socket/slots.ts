// Memory layout of datagrams for every kind of socket. Each socket has an Inbox for received datagrams and an
// Outbox for responses, both with fixed slots. The layouts are the kernel's, and mmsg.ts passes these buffers
// to it directly, so nothing is copied. Requires a little-endian machine.
//
// An address slot (8 words) is a sockaddr, with port and address in network order:
//   IPv4  0 family (low half) and port (high half)   1 address
//   IPv6  0 family and port   1 flow label   2-5 address   6 scope
//
// A control slot (8 or 10 words) is one control message with the local address of the request, so that the
// response is sent from it (IP_PKTINFO in ip(7), IPV6_PKTINFO in ipv6(7)). Words 0-3 are its header, followed
// by:
//   IPv4  4 interface   5 local address   6 the packet's destination
//   IPv6  4-7 local address   8 interface
//
// The length of received datagram i is at lengths[i * 16 + 14], and that of response o at lengths[o * 4 + 2].
// These are fields of the structures that recvmmsg(2) and sendmmsg(2) take.

/** The values of AF_INET and AF_INET6 on Linux. */
export const AF_INET = 2
export const AF_INET6 = 10

export const ADDRESS_WORDS = 8
const CONTROL4_WORDS = 8
const CONTROL6_WORDS = 10

/** Size of a receive slot in bytes. The largest request, a scrape of 74 info_hashes, has 1,496. */
export const RECEIVE_BYTES = 1500

/** Words of an endpoint as `saveEndpoint` stores it: remote address, local address and interface. */
export const ENDPOINT_WORDS = 12

/**
 * Words of a route (`routes`): extra data per datagram in an IPv6 inbox or outbox, for datagrams that came
 * through a proxy (tracker/frontend/udp/protocol/proxied.ts). A saved endpoint is followed by its route.
 */
export const ROUTE_WORDS = 20

export type InboxOptions = {
  /** Maximum datagram size. Longer datagrams are truncated. */
  readonly receiveBytes?: number
  /** 32-bit words of proxy routing data per datagram: ROUTE_WORDS on the proxy port, otherwise 0. */
  readonly routeWords?: number
}

/**
 * Returns the distance between slots in bytes. It is an odd number of cache lines, so that slots map to
 * different cache sets.
 */
function slotStride(bytes: number): number {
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

const int32View = (bytes: Uint8Array): Int32Array =>
  new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength >> 2)
const uint16View = (bytes: Uint8Array): Uint16Array =>
  new Uint16Array(bytes.buffer, bytes.byteOffset, bytes.byteLength >> 1)

/** Word offset, within a datagram's route data, of its arrival time (a float64, in milliseconds). */
export const ROUTE_ARRIVED = 18

/** The received datagrams of one socket. */
export class Inbox {
  declare readonly family: 4 | 6
  declare readonly slots: number
  declare readonly strideWords: number
  declare readonly bytes: Uint8Array
  declare readonly words: Int32Array
  declare readonly halves: Uint16Array
  /** The sender of each datagram, as one sockaddr per slot. */
  declare readonly from: Int32Array
  /**
   * One PKTINFO control message per datagram, with the local address that it was sent to. Zeros if unknown.
   */
  declare readonly control: Int32Array
  declare readonly controlWords: number
  /** An array of struct mmsghdr. The length of datagram i is at index i * 16 + 14. */
  declare readonly lengths: Int32Array
  declare readonly receiveBytes: number
  declare readonly routeWords: number
  declare readonly routes: Int32Array
  /** The proxy routing data (`routes`) viewed as float64 values, for reading and writing arrival times. */
  declare readonly routeTimes: Float64Array

  constructor(
    family: 4 | 6,
    slots: number,
    align?: (buffer: ArrayBuffer) => number,
    options: InboxOptions = {},
  ) {
    this.family = family
    this.slots = slots
    this.receiveBytes = options.receiveBytes ?? RECEIVE_BYTES
    this.routeWords = options.routeWords ?? 0
    this.routes = new Int32Array(slots * this.routeWords)
    this.routeTimes = new Float64Array(this.routes.buffer)
    const stride = slotStride(this.receiveBytes)
    this.strideWords = stride >> 2
    this.bytes = alignedBytes(slots * stride, align)
    this.words = int32View(this.bytes)
    this.halves = uint16View(this.bytes)
    this.from = int32View(alignedBytes(slots * ADDRESS_WORDS * 4, align))
    this.controlWords = family === 4 ? CONTROL4_WORDS : CONTROL6_WORDS
    this.control = int32View(alignedBytes(slots * this.controlWords * 4, align))
    this.lengths = int32View(alignedBytes(slots * 64, align))
  }

  /** Returns the time at which proxied datagram `i` arrived, in monotonic milliseconds. */
  arrivedMs(i: number): number {
    return this.routeTimes[(i * ROUTE_WORDS + ROUTE_ARRIVED) >> 1]!
  }
}

/** The responses of one socket, which are sent as a batch. */
export class Outbox {
  declare readonly family: 4 | 6
  declare readonly slots: number
  declare readonly strideWords: number
  declare readonly bytes: Uint8Array
  declare readonly words: Int32Array
  declare readonly halves: Uint16Array
  /** The recipient of each response, as one sockaddr per slot. */
  declare readonly to: Int32Array
  /** One PKTINFO control message per response, which sets its source address. */
  declare readonly control: Int32Array
  declare readonly controlWords: number
  /** An array of struct iovec. The length of response o is at index o * 4 + 2. */
  declare readonly lengths: Int32Array
  declare readonly routeWords: number
  declare readonly routes: Int32Array
  /** Number of queued responses. */
  count = 0

  constructor(
    family: 4 | 6,
    slots: number,
    maxResponseBytes: number,
    align?: (buffer: ArrayBuffer) => number,
    routeWords = 0,
  ) {
    this.family = family
    this.slots = slots
    this.routeWords = routeWords
    this.routes = new Int32Array(slots * routeWords)
    const stride = slotStride(maxResponseBytes)
    this.strideWords = stride >> 2
    this.bytes = alignedBytes(slots * stride, align)
    this.words = int32View(this.bytes)
    this.halves = uint16View(this.bytes)
    this.to = int32View(alignedBytes(slots * ADDRESS_WORDS * 4, align))
    this.controlWords = family === 4 ? CONTROL4_WORDS : CONTROL6_WORDS
    this.control = int32View(alignedBytes(slots * this.controlWords * 4, align))
    this.lengths = int32View(alignedBytes(slots * 16, align))
  }

  /** Queues the response in the next slot, of `length` bytes, to the sender of datagram `i`. */
  reply(inbox: Inbox, i: number, length: number): void {
    const o = this.count++
    const to = this.to
    const from = inbox.from
    let t = o * ADDRESS_WORDS
    let f = i * ADDRESS_WORDS
    this.lengths[o * 4 + 2] = length
    to[t] = from[f]!
    to[t + 1] = from[f + 1]!
    if (this.family === 4) {
      this.control[o * CONTROL4_WORDS + 5] = inbox.control[i * CONTROL4_WORDS + 5]!
      return
    }
    to[t + 2] = from[f + 2]!
    to[t + 3] = from[f + 3]!
    to[t + 4] = from[f + 4]!
    to[t + 5] = from[f + 5]!
    to[t + 6] = from[f + 6]!
    t = o * CONTROL6_WORDS + 4
    f = i * CONTROL6_WORDS + 4
    this.setSource6(t, inbox.control, f, inbox.control[f + 4]!)
    const n = this.routeWords
    for (let j = 0; j < n; j++) this.routes[o * n + j] = inbox.routes[i * n + j]!
  }

  /**
   * Sets the source of an IPv6 response to the address that the request was sent to. The interface is set
   * only for a link-local address.
   */
  private setSource6(t: number, source: Int32Array, f: number, from: number): void {
    const control = this.control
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
    control[t + 4] = (first & 0xc0ff) === 0x80fe ? from : 0
  }

  /** Queues the response in the next slot, addressed to the client that `saveEndpoint` stored at `at`. */
  replyTo(endpoints: Int32Array, at: number, length: number): void {
    const o = this.count++
    this.lengths[o * 4 + 2] = length
    const t = o * ADDRESS_WORDS
    const n = this.family === 4 ? 2 : 7
    for (let j = 0; j < n; j++) this.to[t + j] = endpoints[at + j]!
    if (this.family === 4) {
      this.control[o * CONTROL4_WORDS + 5] = endpoints[at + 7]!
      return
    }
    this.setSource6(o * CONTROL6_WORDS + 4, endpoints, at + 7, endpoints[at + 11]!)
    const m = this.routeWords
    for (let j = 0; j < m; j++) this.routes[o * m + j] = endpoints[at + ENDPOINT_WORDS + j]!
  }
}

/**
 * Saves the sender and the local address of datagram `i` in ENDPOINT_WORDS words at endpoints[at], followed
 * by its route if it has one.
 */
export function saveEndpoint(inbox: Inbox, i: number, endpoints: Int32Array, at: number): void {
  const f = i * ADDRESS_WORDS
  if (inbox.family === 4) {
    endpoints[at] = inbox.from[f]!
    endpoints[at + 1] = inbox.from[f + 1]!
    endpoints[at + 7] = inbox.control[i * CONTROL4_WORDS + 5]!
    return
  }
  for (let j = 0; j < 7; j++) endpoints[at + j] = inbox.from[f + j]!
  const c = i * CONTROL6_WORDS + 4
  for (let j = 0; j < 5; j++) endpoints[at + 7 + j] = inbox.control[c + j]!
  const n = inbox.routeWords
  for (let j = 0; j < n; j++) endpoints[at + ENDPOINT_WORDS + j] = inbox.routes[i * n + j]!
}

/** Copies datagram `i` of one inbox to slot `j` of another with the same family. */
export function copyDatagram(source: Inbox, i: number, target: Inbox, j: number): void {
  const length = source.lengths[i * 16 + 14]!
  const from = i * source.strideWords * 4
  target.bytes.set(source.bytes.subarray(from, from + length), j * target.strideWords * 4)
  target.lengths[j * 16 + 14] = length
  const n = source.controlWords
  target.from.set(source.from.subarray(i * ADDRESS_WORDS, (i + 1) * ADDRESS_WORDS), j * ADDRESS_WORDS)
  target.control.set(source.control.subarray(i * n, (i + 1) * n), j * n)
  const m = source.routeWords
  if (m > 0) target.routes.set(source.routes.subarray(i * m, (i + 1) * m), j * m)
}
