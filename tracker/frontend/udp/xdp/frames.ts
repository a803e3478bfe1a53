// Converts between raw Ethernet frames and the datagrams in an inbox or outbox. It does the kernel's job:
// validates lengths and checksums, drops what the kernel would drop, and builds headers. Every frame must be
// placed so that its IP header is word-aligned.
//
//   Ethernet  destination (bytes 0-5), source (6-11), optional VLAN tag (TPID, TCI), EtherType
//   IP        IPv4 (RFC 791, 20 bytes) or IPv6 (RFC 8200, 40 bytes)
//   UDP       ports, length, checksum (RFC 768, 8 bytes)

import { type Inbox, type Outbox, SOCKADDR_WORDS } from '../socket/slots.ts'
import { LinkHeaderTable } from './link-headers.ts'

/** Size of an Ethernet header without a VLAN tag. */
const ETHERNET_HEADER_BYTES = 14
/** The EtherTypes of IPv4 and IPv6, as a little-endian machine reads them from a frame. */
const [ETHERTYPE_IPV4, ETHERTYPE_IPV6] = [0x0008, 0xdd86]
const [VLAN_TPID_8021Q, VLAN_TPID_8021AD] = [0x0081, 0xa888]
const UDP_PROTOCOL_IN_HIGH_BYTE = 17 << 8
const TTL = 64

const swapBytes16 = (x: number): number => ((x & 0xff) << 8) | ((x >>> 8) & 0xff)
const sumOf16BitHalves = (word: number): number => (word & 0xffff) + (word >>> 16)
/** Folds a sum into a 16-bit ones' complement sum (RFC 1071). Valid for sums over up to 64 KiB. */
function foldChecksum(sum: number): number {
  const once = (sum & 0xffff) + (sum >>> 16)
  return (once + (once >>> 16)) & 0xffff
}

export class FrameCodec {
  private readonly umemWords: Int32Array
  private readonly umemUint16: Uint16Array
  private readonly ethernetHeaders: LinkHeaderTable
  private readonly networkOrderPort: number
  /** Stores the values that `prefetch` reads, so that the compiler cannot eliminate those reads. */
  unusedPrefetchResult = 0

  /** `port` is the local UDP port, and `seed` seeds the hash in link-headers.ts. */
  constructor(memory: ArrayBuffer, port: number, seed: number) {
    this.ethernetHeaders = new LinkHeaderTable(seed)
    this.umemWords = new Int32Array(memory)
    this.umemUint16 = new Uint16Array(memory)
    this.networkOrderPort = swapBytes16(port)
  }

  /**
   * Loads the first three cache lines of a frame into the CPU cache. Call it for all frames of a batch before
   * parsing any, so that the cache misses overlap.
   */
  prefetch(frame: number): void {
    const { umemUint16 } = this
    const h = frame >> 1
    this.unusedPrefetchResult = umemUint16[h]! ^ umemUint16[h + 32]! ^ umemUint16[h + 64]!
  }

  /**
   * Parses a frame of `length` bytes at offset `frame`, which the XDP program redirected. Copies its datagram
   * to slot `i` of `four` or slot `j` of `six`. Returns the family, or 0 if the frame was dropped.
   */
  parseFrameIntoInbox(
    frame: number,
    length: number,
    four: Inbox,
    i: number,
    six: Inbox,
    j: number,
  ): 0 | 4 | 6 {
    const { umemUint16 } = this
    const h = frame >> 1
    let type = umemUint16[h + 6]!
    let ip = frame + ETHERNET_HEADER_BYTES
    let tag = 0
    if (type === VLAN_TPID_8021Q || type === VLAN_TPID_8021AD) {
      tag = type | (umemUint16[h + 7]! << 16)
      type = umemUint16[h + 8]!
      ip += 4
    }
    const end = frame + length
    const accepted =
      type === ETHERTYPE_IPV4
        ? this.readIpv4Packet(ip, end, four, i)
        : type === ETHERTYPE_IPV6 && this.readIpv6Packet(ip, end, six, j)
    if (!accepted) return 0
    const a = umemUint16[h]! | (umemUint16[h + 1]! << 16)
    const b = umemUint16[h + 2]! | (umemUint16[h + 3]! << 16)
    const c = umemUint16[h + 4]! | (umemUint16[h + 5]! << 16)
    // Store the number of the frame's Ethernet header (link-headers.ts) in the unused family field of the
    // sender's address, so that the response can reuse that header.
    const at = type === ETHERTYPE_IPV4 ? i : j
    const inbox = type === ETHERTYPE_IPV4 ? four : six
    inbox.senders[at * SOCKADDR_WORDS]! |= this.ethernetHeaders.internHeader(a, b, c, tag)
    return type === ETHERTYPE_IPV4 ? 4 : 6
  }

  private readIpv4Packet(ip: number, end: number, inbox: Inbox, i: number): boolean {
    const { umemWords } = this
    const w = ip >> 2
    const total = swapBytes16(umemWords[w]! >>> 16)
    if (total < 28 || ip + total > end) return false
    const from = umemWords[w + 3]!
    const to = umemWords[w + 4]!
    // Drop sources that cannot receive a response: 0/8, loopback, multicast and reserved addresses.
    const first = from & 0xff
    if (first === 0 || first === 127 || first >= 224) return false
    const addresses = sumOf16BitHalves(from) + sumOf16BitHalves(to)
    const rest =
      sumOf16BitHalves(umemWords[w]!) +
      sumOf16BitHalves(umemWords[w + 1]!) +
      sumOf16BitHalves(umemWords[w + 2]!)
    if (foldChecksum(addresses + rest) !== 0xffff) return false
    if (!this.readUdp(ip + 20, ip + total, addresses, true, inbox, i)) return false
    inbox.senders[i * SOCKADDR_WORDS + 1] = from
    inbox.pktinfo[i * inbox.pktinfoWords + 5] = to
    return true
  }

  private readIpv6Packet(ip: number, end: number, inbox: Inbox, i: number): boolean {
    const { umemWords } = this
    const w = ip >> 2
    const udp = ip + 40
    const total = swapBytes16(umemWords[w + 1]! & 0xffff)
    if (total < 8 || udp + total > end) return false
    const first = umemWords[w + 2]!
    const rest = first | umemWords[w + 3]! | umemWords[w + 4]!
    // Drop multicast, unspecified (::) and loopback (::1) sources.
    if ((first & 0xff) === 0xff || (rest === 0 && (umemWords[w + 5]! & 0xfeffffff) === 0)) return false
    if (!this.readUdp(udp, udp + total, this.unfoldedChecksum(w + 2, 32), false, inbox, i)) return false
    const f = i * SOCKADDR_WORDS
    const c = i * inbox.pktinfoWords + 4
    for (let k = 0; k < 4; k++) {
      inbox.senders[f + 2 + k] = umemWords[w + 2 + k]!
      inbox.pktinfo[c + k] = umemWords[w + 6 + k]!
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
    const { umemWords } = this
    const u = udp >> 2
    const ports = umemWords[u]!
    const length16 = umemWords[u + 1]! & 0xffff
    const checksum = umemWords[u + 1]! >>> 16
    const length = swapBytes16(length16) - 8
    if (length < 0 || udp + 8 + length > end || (ports & 0xffff) === 0) return false
    const copiedBytes = Math.min(length, inbox.maxDatagramBytes)
    const headerSum =
      addresses + UDP_PROTOCOL_IN_HIGH_BYTE + length16 + sumOf16BitHalves(ports) + length16 + checksum
    let sum =
      headerSum + this.copyAndChecksum(umemWords, u + 2, inbox.words, i * inbox.strideWords, copiedBytes)
    if (length > copiedBytes) sum += this.unfoldedChecksum(u + 2 + (copiedBytes >> 2), length - copiedBytes)
    // Between VMs or containers on one host, checksum offload may never complete. The field then holds only
    // the pseudo-header sum.
    const unfinished = checksum === foldChecksum(addresses + UDP_PROTOCOL_IN_HIGH_BYTE + length16)
    if (foldChecksum(sum) !== 0xffff && !unfinished && !(checksumOptional && checksum === 0)) return false
    inbox.lengths[i * 16 + 14] = copiedBytes
    inbox.senders[i * SOCKADDR_WORDS] = ports << 16
    return true
  }

  /**
   * Builds the frame of response `o` at offset `frame` and returns its length. Returns 0 if its link-layer
   * header has been evicted.
   */
  buildResponseFrame(outbox: Outbox, o: number, frame: number): number {
    const { umemUint16, umemWords, ethernetHeaders } = this
    const t = o * SOCKADDR_WORDS
    const link = ethernetHeaders.wordOffsetOfHeader(outbox.recipients[t]! & 0xffff)
    if (link < 0) return 0
    const a = ethernetHeaders.headerWordAt(link)
    const b = ethernetHeaders.headerWordAt(link + 1)
    const c = ethernetHeaders.headerWordAt(link + 2)
    const tag = ethernetHeaders.headerWordAt(link + 3)
    const h = frame >> 1
    umemUint16[h] = b >>> 16
    umemUint16[h + 1] = c
    umemUint16[h + 2] = c >>> 16
    umemUint16[h + 3] = a
    umemUint16[h + 4] = a >>> 16
    umemUint16[h + 5] = b
    let ip = frame + ETHERNET_HEADER_BYTES
    if (tag !== 0) {
      umemUint16[h + 6] = tag
      umemUint16[h + 7] = tag >>> 16
      ip += 4
    }
    const size = outbox.lengths[o * 4 + 2]!
    const v4 = outbox.family === 4
    umemUint16[(ip >> 1) - 1] = v4 ? ETHERTYPE_IPV4 : ETHERTYPE_IPV6
    const addresses = v4
      ? this.writeIpv4Header(outbox, o, ip >> 2, size)
      : this.writeIpv6Header(outbox, o, ip >> 2, size)
    const udp = ip + (v4 ? 20 : 40)
    const u = udp >> 2
    const length16 = swapBytes16(size + 8)
    const ports = (outbox.recipients[t]! & -65536) | this.networkOrderPort
    umemWords[u] = ports
    const body = this.copyAndChecksum(outbox.words, o * outbox.strideWords, umemWords, u + 2, size)
    const sum =
      ~foldChecksum(
        addresses + UDP_PROTOCOL_IN_HIGH_BYTE + length16 + sumOf16BitHalves(ports) + length16 + body,
      ) & 0xffff
    umemWords[u + 1] = length16 | ((sum === 0 ? 0xffff : sum) << 16)
    return udp + 8 + size - frame
  }

  /**
   * Writes the IPv4 header and returns the checksum of both addresses. Don't Fragment is set, so no
   * identification is needed (RFC 6864).
   */
  private writeIpv4Header(outbox: Outbox, o: number, w: number, size: number): number {
    const { umemWords } = this
    const from = outbox.pktinfo[o * outbox.pktinfoWords + 5]!
    const to = outbox.recipients[o * SOCKADDR_WORDS + 1]!
    const addresses = sumOf16BitHalves(from) + sumOf16BitHalves(to)
    const total = swapBytes16(size + 28)
    umemWords[w] = 0x45 | (total << 16)
    umemWords[w + 1] = 0x00400000
    umemWords[w + 2] =
      TTL |
      UDP_PROTOCOL_IN_HIGH_BYTE |
      (~foldChecksum(0x45 + total + 0x40 + (TTL | UDP_PROTOCOL_IN_HIGH_BYTE) + addresses) << 16)
    umemWords[w + 3] = from
    umemWords[w + 4] = to
    return addresses
  }

  private writeIpv6Header(outbox: Outbox, o: number, w: number, size: number): number {
    const { umemWords } = this
    umemWords[w] = 0x60
    umemWords[w + 1] = swapBytes16(size + 8) | (UDP_PROTOCOL_IN_HIGH_BYTE << 8) | (TTL << 24)
    const t = o * SOCKADDR_WORDS + 2
    const c = o * outbox.pktinfoWords + 4
    for (let k = 0; k < 4; k++) {
      umemWords[w + 2 + k] = outbox.pktinfo[c + k]!
      umemWords[w + 6 + k] = outbox.recipients[t + k]!
    }
    return this.unfoldedChecksum(w + 2, 32)
  }

  /**
   * Returns the sum of 16-bit values for the Internet checksum, before carries are folded, over `bytes` bytes
   * starting at word `w`.
   */
  private unfoldedChecksum(w: number, bytes: number): number {
    const { umemWords } = this
    const endWord = w + (bytes >> 2)
    let sum = 0
    for (let k = w; k < endWord; k++) sum += sumOf16BitHalves(umemWords[k]!)
    return (bytes & 3) === 0
      ? sum
      : sum + sumOf16BitHalves(umemWords[endWord]! & ((1 << ((bytes & 3) * 8)) - 1))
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
    // The checksum needs the sum of all 16-bit halves. For speed, add whole 32-bit words with overflow, and
    // add the upper halves separately; the sum of the lower halves follows from these two.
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
    return sum + sumOf16BitHalves(last)
  }
}
