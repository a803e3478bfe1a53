// Converts between raw Ethernet frames and the datagrams in an inbox or outbox. It does the kernel's job:
// validates lengths and checksums, drops what the kernel would drop, and builds headers. Every frame must be
// placed so that its IP header is word-aligned.
//
//   Ethernet  destination (bytes 0-5), source (6-11), optional VLAN tag (TPID, TCI), EtherType
//   IP        IPv4 (RFC 791, 20 bytes) or IPv6 (RFC 8200, 40 bytes)
//   UDP       ports, length, checksum (RFC 768, 8 bytes)

import { ADDRESS_WORDS, type Inbox, type Outbox } from '../socket/slots.ts'
import { LinkHeaderTable } from './link-headers.ts'

/** Size of an Ethernet header without a VLAN tag. */
const ETHERNET_BYTES = 14
/** The EtherTypes of IPv4 and IPv6, as a little-endian machine reads them from a frame. */
const [ETHERTYPE_IPV4, ETHERTYPE_IPV6] = [0x0008, 0xdd86]
const [TPID_Q, TPID_AD] = [0x0081, 0xa888]
const UDP_PROTOCOL_FIELD = 17 << 8
const TTL = 64

const swapBytes16 = (x: number): number => ((x & 0xff) << 8) | ((x >>> 8) & 0xff)
const sumOfHalves = (word: number): number => (word & 0xffff) + (word >>> 16)
/** Folds a sum into a 16-bit ones' complement sum (RFC 1071). Valid for sums over up to 64 KiB. */
function foldChecksum(sum: number): number {
  const once = (sum & 0xffff) + (sum >>> 16)
  return (once + (once >>> 16)) & 0xffff
}

export class FrameCodec {
  private readonly words: Int32Array
  private readonly halves: Uint16Array
  private readonly links: LinkHeaderTable
  private readonly port: number
  /** Keeps the compiler from eliminating the prefetch loads. */
  prefetchSink = 0

  /** `port` is the local UDP port, and `seed` seeds the hash in link-headers.ts. */
  constructor(memory: ArrayBuffer, port: number, seed: number) {
    this.links = new LinkHeaderTable(seed)
    this.words = new Int32Array(memory)
    this.halves = new Uint16Array(memory)
    this.port = swapBytes16(port)
  }

  /**
   * Prefetches the cache lines of an announce. Call it for a whole batch first, so that the misses overlap.
   */
  prefetch(frame: number): void {
    const { halves } = this
    const h = frame >> 1
    this.prefetchSink = halves[h]! ^ halves[h + 32]! ^ halves[h + 64]!
  }

  /**
   * Parses a frame of `length` bytes at offset `frame`, which the XDP program redirected. Copies its datagram
   * to slot `i` of `four` or slot `j` of `six`. Returns the family, or 0 if the frame was dropped.
   */
  read(frame: number, length: number, four: Inbox, i: number, six: Inbox, j: number): 0 | 4 | 6 {
    const { halves } = this
    const h = frame >> 1
    let type = halves[h + 6]!
    let ip = frame + ETHERNET_BYTES
    let tag = 0
    if (type === TPID_Q || type === TPID_AD) {
      tag = type | (halves[h + 7]! << 16)
      type = halves[h + 8]!
      ip += 4
    }
    const end = frame + length
    const accepted =
      type === ETHERTYPE_IPV4
        ? this.readIpv4Packet(ip, end, four, i)
        : type === ETHERTYPE_IPV6 && this.readIpv6Packet(ip, end, six, j)
    if (!accepted) return 0
    const a = halves[h]! | (halves[h + 1]! << 16)
    const b = halves[h + 2]! | (halves[h + 3]! << 16)
    const c = halves[h + 4]! | (halves[h + 5]! << 16)
    // Store the number of the frame's Ethernet header (link-headers.ts) in the unused family field of the
    // sender's address, so that the response can reuse that header.
    const at = type === ETHERTYPE_IPV4 ? i : j
    const inbox = type === ETHERTYPE_IPV4 ? four : six
    inbox.from[at * ADDRESS_WORDS]! |= this.links.internHeader(a, b, c, tag)
    return type === ETHERTYPE_IPV4 ? 4 : 6
  }

  private readIpv4Packet(ip: number, end: number, inbox: Inbox, i: number): boolean {
    const { words } = this
    const w = ip >> 2
    const total = swapBytes16(words[w]! >>> 16)
    if (total < 28 || ip + total > end) return false
    const from = words[w + 3]!
    const to = words[w + 4]!
    // Drop sources that cannot receive a response: 0/8, loopback, multicast and reserved addresses.
    const first = from & 0xff
    if (first === 0 || first === 127 || first >= 224) return false
    const addresses = sumOfHalves(from) + sumOfHalves(to)
    const rest = sumOfHalves(words[w]!) + sumOfHalves(words[w + 1]!) + sumOfHalves(words[w + 2]!)
    if (foldChecksum(addresses + rest) !== 0xffff) return false
    if (!this.readUdp(ip + 20, ip + total, addresses, true, inbox, i)) return false
    inbox.from[i * ADDRESS_WORDS + 1] = from
    inbox.control[i * inbox.controlWords + 5] = to
    return true
  }

  private readIpv6Packet(ip: number, end: number, inbox: Inbox, i: number): boolean {
    const { words } = this
    const w = ip >> 2
    const udp = ip + 40
    const total = swapBytes16(words[w + 1]! & 0xffff)
    if (total < 8 || udp + total > end) return false
    const first = words[w + 2]!
    const rest = first | words[w + 3]! | words[w + 4]!
    // Drop multicast, unspecified (::) and loopback (::1) sources.
    if ((first & 0xff) === 0xff || (rest === 0 && (words[w + 5]! & 0xfeffffff) === 0)) return false
    if (!this.readUdp(udp, udp + total, this.checksumSum(w + 2, 32), false, inbox, i)) return false
    const f = i * ADDRESS_WORDS
    const c = i * inbox.controlWords + 4
    for (let k = 0; k < 4; k++) {
      inbox.from[f + 2 + k] = words[w + 2 + k]!
      inbox.control[c + k] = words[w + 6 + k]!
    }
    return true
  }

  /**
   * Copies the UDP datagram at `udp` to the inbox. `addresses` is the checksum of both IP addresses. Returns
   * false if it is truncated or has a wrong checksum.
   */
  private readUdp(
    udp: number,
    end: number,
    addresses: number,
    checksumOptional: boolean,
    inbox: Inbox,
    i: number,
  ): boolean {
    const { words } = this
    const u = udp >> 2
    const ports = words[u]!
    const length16 = words[u + 1]! & 0xffff
    const checksum = words[u + 1]! >>> 16
    const length = swapBytes16(length16) - 8
    if (length < 0 || udp + 8 + length > end || (ports & 0xffff) === 0) return false
    const copiedBytes = Math.min(length, inbox.receiveBytes)
    const headerSum = addresses + UDP_PROTOCOL_FIELD + length16 + sumOfHalves(ports) + length16 + checksum
    let sum = headerSum + this.copyAndChecksum(words, u + 2, inbox.words, i * inbox.strideWords, copiedBytes)
    if (length > copiedBytes) sum += this.checksumSum(u + 2 + (copiedBytes >> 2), length - copiedBytes)
    // Between VMs or containers on one host, checksum offload may never complete. The field then holds only
    // the pseudo-header sum.
    const unfinished = checksum === foldChecksum(addresses + UDP_PROTOCOL_FIELD + length16)
    if (foldChecksum(sum) !== 0xffff && !unfinished && !(checksumOptional && checksum === 0)) return false
    inbox.lengths[i * 16 + 14] = copiedBytes
    inbox.from[i * ADDRESS_WORDS] = ports << 16
    return true
  }

  /**
   * Builds the frame of response `o` at offset `frame` and returns its length. Returns 0 if its link-layer
   * header has been evicted.
   */
  write(outbox: Outbox, o: number, frame: number): number {
    const { halves, words, links } = this
    const t = o * ADDRESS_WORDS
    const link = links.offsetOf(outbox.to[t]! & 0xffff)
    if (link < 0) return 0
    const a = links.word(link)
    const b = links.word(link + 1)
    const c = links.word(link + 2)
    const tag = links.word(link + 3)
    const h = frame >> 1
    halves[h] = b >>> 16
    halves[h + 1] = c
    halves[h + 2] = c >>> 16
    halves[h + 3] = a
    halves[h + 4] = a >>> 16
    halves[h + 5] = b
    let ip = frame + ETHERNET_BYTES
    if (tag !== 0) {
      halves[h + 6] = tag
      halves[h + 7] = tag >>> 16
      ip += 4
    }
    const size = outbox.lengths[o * 4 + 2]!
    const v4 = outbox.family === 4
    halves[(ip >> 1) - 1] = v4 ? ETHERTYPE_IPV4 : ETHERTYPE_IPV6
    const addresses = v4
      ? this.writeIpv4Header(outbox, o, ip >> 2, size)
      : this.writeIpv6Header(outbox, o, ip >> 2, size)
    const udp = ip + (v4 ? 20 : 40)
    const u = udp >> 2
    const length16 = swapBytes16(size + 8)
    const ports = (outbox.to[t]! & -65536) | this.port
    words[u] = ports
    const body = this.copyAndChecksum(outbox.words, o * outbox.strideWords, words, u + 2, size)
    const sum =
      ~foldChecksum(addresses + UDP_PROTOCOL_FIELD + length16 + sumOfHalves(ports) + length16 + body) & 0xffff
    words[u + 1] = length16 | ((sum === 0 ? 0xffff : sum) << 16)
    return udp + 8 + size - frame
  }

  /**
   * Writes the IPv4 header and returns the checksum of both addresses. Don't Fragment is set, so no
   * identification is needed (RFC 6864).
   */
  private writeIpv4Header(outbox: Outbox, o: number, w: number, size: number): number {
    const { words } = this
    const from = outbox.control[o * outbox.controlWords + 5]!
    const to = outbox.to[o * ADDRESS_WORDS + 1]!
    const addresses = sumOfHalves(from) + sumOfHalves(to)
    const total = swapBytes16(size + 28)
    words[w] = 0x45 | (total << 16)
    words[w + 1] = 0x00400000
    words[w + 2] =
      TTL |
      UDP_PROTOCOL_FIELD |
      (~foldChecksum(0x45 + total + 0x40 + (TTL | UDP_PROTOCOL_FIELD) + addresses) << 16)
    words[w + 3] = from
    words[w + 4] = to
    return addresses
  }

  private writeIpv6Header(outbox: Outbox, o: number, w: number, size: number): number {
    const { words } = this
    words[w] = 0x60
    words[w + 1] = swapBytes16(size + 8) | (UDP_PROTOCOL_FIELD << 8) | (TTL << 24)
    const t = o * ADDRESS_WORDS + 2
    const c = o * outbox.controlWords + 4
    for (let k = 0; k < 4; k++) {
      words[w + 2 + k] = outbox.control[c + k]!
      words[w + 6 + k] = outbox.to[t + k]!
    }
    return this.checksumSum(w + 2, 32)
  }

  /**
   * Returns the sum of 16-bit values for the Internet checksum, before carries are folded, over `bytes` bytes
   * starting at word `w`.
   */
  private checksumSum(w: number, bytes: number): number {
    const { words } = this
    const endWord = w + (bytes >> 2)
    let sum = 0
    for (let k = w; k < endWord; k++) sum += sumOfHalves(words[k]!)
    return (bytes & 3) === 0 ? sum : sum + sumOfHalves(words[endWord]! & ((1 << ((bytes & 3) * 8)) - 1))
  }

  /**
   * Copies `bytes` bytes, rounded up to a whole word, and returns their Internet checksum before carries are
   * folded.
   */
  private copyAndChecksum(
    source: Int32Array,
    from: number,
    target: Int32Array,
    to: number,
    bytes: number,
  ): number {
    const count = bytes >> 2
    // Adding whole words may overflow. The separate sum of the upper halves recovers the sum of the lower
    // halves.
    let all = 0
    let upper = 0
    let k = count & 1
    if (k === 1) {
      all = target[to] = source[from]!
      upper = all >>> 16
    }
    for (; k < count; k = (k + 2) | 0) {
      const a = source[(from + k) | 0]!
      const b = source[(from + k + 1) | 0]!
      target[(to + k) | 0] = a
      target[(to + k + 1) | 0] = b
      all = (all + a + b) | 0
      upper = (upper + (a >>> 16) + (b >>> 16)) | 0
    }
    const sum = (all - (upper << 16) + upper) | 0
    if ((bytes & 3) === 0) return sum
    const last = source[from + count]! & ((1 << ((bytes & 3) * 8)) - 1)
    target[to + count] = last
    return sum + sumOfHalves(last)
  }
}
