// A single UDP socket that sends from any number of addresses in 127.0.0.0/8. Each datagram sets its own
// source address with IP_PKTINFO (ip(7)), and all responses return to this socket. It works only on Linux,
// with a target on loopback.

import { type Calls, openCalls } from '../../generator/mmsg.ts'

const AF_INET = 2
const SOCK_DGRAM = 2
const SOL_SOCKET = 1
const SO_SNDBUFFORCE = 32
const SO_RCVBUFFORCE = 33
const IP_PKTINFO = 8
const MSG_DONTWAIT = 0x40
/** sizeof(struct mmsghdr), in 32-bit words. */
const HEADER_WORDS = 16
const CONTROL_BYTES = 32

/** Maximum number of datagrams per sendmmsg or recvmmsg call. */
export const BATCH = 128
/** Size of a request slot. Responses are truncated to `IN_BYTES`. */
const OUT_BYTES = 512
const IN_BYTES = 64

/** Returns the address 127.0.0.0 + `n` as a word in network byte order. For example, 65536 is 127.1.0.0. */
const address = (n: number): number =>
  127 | (((n >>> 16) & 0xff) << 8) | (((n >>> 8) & 0xff) << 16) | ((n & 0xff) << 24)

export class MultiSourceSocket {
  /** Request slots as raw words in network byte order. Slot i starts at i * `outWords`. */
  readonly out: Int32Array
  readonly outWords = OUT_BYTES >> 2
  /** Response slots of 64 bytes. Slot i starts at i * `inWords`. */
  readonly in: Int32Array
  readonly inWords = IN_BYTES >> 2
  /** Number of datagrams that the kernel did not accept. */
  sendFailures = 0
  private readonly calls: Calls
  private readonly fd: number
  private readonly control: Int32Array
  private readonly lengths: Int32Array
  private readonly sending: { pointer: unknown; words: Int32Array }
  private readonly receiving: { pointer: unknown; words: Int32Array }

  /** `bufferBytes` is the receive buffer size. Responses beyond it are dropped. */
  constructor(port: number, bufferBytes: number) {
    const calls = openCalls()
    if (calls === undefined)
      throw new Error('sending from many source addresses needs Linux and the koffi package')
    this.calls = calls
    const { libc, block } = calls
    const slots = block(BATCH * OUT_BYTES)
    const responses = block(BATCH * IN_BYTES)
    const control = block(BATCH * CONTROL_BYTES)
    const to = block(16)
    to.view.setUint16(0, AF_INET, true)
    to.view.setUint16(2, port)
    to.bytes.set([127, 0, 0, 1], 4)
    const vectors = block(BATCH * 32)
    const [sending, receiving] = [block(BATCH * HEADER_WORDS * 4), block(BATCH * HEADER_WORDS * 4)]
    for (let i = 0; i < BATCH; i++) {
      const [head, out, into] = [i * HEADER_WORDS * 4, i * 16, BATCH * 16 + i * 16]
      vectors.view.setBigUint64(out, slots.address + BigInt(i * OUT_BYTES), true)
      vectors.view.setBigUint64(into, responses.address + BigInt(i * IN_BYTES), true)
      vectors.view.setBigUint64(into + 8, BigInt(IN_BYTES), true)
      sending.view.setBigUint64(head, to.address, true)
      sending.view.setInt32(head + 8, 16, true)
      sending.view.setBigUint64(head + 16, vectors.address + BigInt(out), true)
      sending.view.setBigUint64(head + 24, 1n, true)
      sending.view.setBigUint64(head + 32, control.address + BigInt(i * CONTROL_BYTES), true)
      sending.view.setBigUint64(head + 40, BigInt(CONTROL_BYTES), true)
      receiving.view.setBigUint64(head + 16, vectors.address + BigInt(into), true)
      receiving.view.setBigUint64(head + 24, 1n, true)
      // struct cmsghdr: length 28 (including the 12 bytes of in_pktinfo), level IPPROTO_IP (0), type
      // IP_PKTINFO.
      control.view.setBigUint64(i * CONTROL_BYTES, 28n, true)
      control.view.setInt32(i * CONTROL_BYTES + 12, IP_PKTINFO, true)
    }
    this.out = slots.words
    this.in = responses.words
    this.control = control.words
    this.lengths = vectors.words
    this.sending = sending
    this.receiving = receiving
    this.fd = libc.socket(AF_INET, SOCK_DGRAM, 0)
    const size = block(4)
    size.words[0] = bufferBytes
    libc.setsockopt(this.fd, SOL_SOCKET, SO_RCVBUFFORCE, size.pointer, 4)
    size.words[0] = 16 << 20
    libc.setsockopt(this.fd, SOL_SOCKET, SO_SNDBUFFORCE, size.pointer, 4)
  }

  /** Sets the length of request `i` and its source address, given as an offset from 127.0.0.0. */
  set(i: number, bytes: number, from: number): void {
    this.lengths[i * 4 + 2] = bytes
    this.control[i * (CONTROL_BYTES >> 2) + 5] = address(from)
  }

  /** Sends the first `count` requests and returns the number sent. */
  send(count: number): number {
    const sent = Math.max(0, this.calls.libc.sendmmsg(this.fd, this.sending.pointer, count, MSG_DONTWAIT))
    this.sendFailures += count - sent
    return sent
  }

  /** Receives up to `BATCH` responses without blocking. Returns their number, or -1 if there are none. */
  receive(): number {
    return this.calls.libc.recvmmsg(this.fd, this.receiving.pointer, BATCH, MSG_DONTWAIT, null)
  }

  /** Returns the length of response `i`, after truncation. */
  lengthOf(i: number): number {
    return this.receiving.words[i * HEADER_WORDS + 14]!
  }

  close(): void {
    this.calls.libc.close(this.fd)
  }
}
