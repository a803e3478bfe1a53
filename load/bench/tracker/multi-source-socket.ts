// A single UDP socket that sends from any number of addresses in 127.0.0.0/8. Each datagram sets its own
// source address with IP_PKTINFO (ip(7)), and all responses return to this socket. It works only on Linux,
// with a target on loopback.

import { loadSystemCalls, type SystemCalls } from '../../generator/mmsg.ts'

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
export const MAX_BATCH_DATAGRAMS = 128
/** Size of a request slot. Responses are truncated to `RECEIVE_SLOT_BYTES`. */
export const SEND_SLOT_BYTES = 512
export const RECEIVE_SLOT_BYTES = 64

/** Returns the address 127.0.0.0 + `n` as a word in network byte order. For example, 65536 is 127.1.0.0. */
const loopbackAddressWord = (n: number): number =>
  127 | (((n >>> 16) & 0xff) << 8) | (((n >>> 8) & 0xff) << 16) | ((n & 0xff) << 24)

export class MultiSourceSocket {
  readonly sendSlots: Uint8Array
  readonly receiveSlots: Uint8Array
  private readonly systemCalls: SystemCalls
  private readonly fd: number
  private readonly controlMessages: Int32Array
  private readonly lengths: Int32Array
  private readonly sendHeaders: { pointer: unknown }
  private readonly receiveHeaders: { pointer: unknown }

  /** `bufferBytes` is the receive buffer size. Responses beyond it are dropped. */
  constructor(port: number, bufferBytes: number) {
    const calls = loadSystemCalls()
    if (calls === undefined)
      throw new Error('sending from many source addresses needs Linux and the koffi package')
    this.systemCalls = calls
    const { libc, allocateBuffer } = calls
    const slots = allocateBuffer(MAX_BATCH_DATAGRAMS * SEND_SLOT_BYTES)
    const responses = allocateBuffer(MAX_BATCH_DATAGRAMS * RECEIVE_SLOT_BYTES)
    const control = allocateBuffer(MAX_BATCH_DATAGRAMS * CONTROL_BYTES)
    const to = allocateBuffer(16)
    to.view.setUint16(0, AF_INET, true)
    to.view.setUint16(2, port)
    to.bytes.set([127, 0, 0, 1], 4)
    const vectors = allocateBuffer(MAX_BATCH_DATAGRAMS * 32)
    const [sending, receiving] = [
      allocateBuffer(MAX_BATCH_DATAGRAMS * HEADER_WORDS * 4),
      allocateBuffer(MAX_BATCH_DATAGRAMS * HEADER_WORDS * 4),
    ]
    for (let i = 0; i < MAX_BATCH_DATAGRAMS; i++) {
      const [head, out, into] = [i * HEADER_WORDS * 4, i * 16, MAX_BATCH_DATAGRAMS * 16 + i * 16]
      vectors.view.setBigUint64(out, slots.address + BigInt(i * SEND_SLOT_BYTES), true)
      vectors.view.setBigUint64(into, responses.address + BigInt(i * RECEIVE_SLOT_BYTES), true)
      vectors.view.setBigUint64(into + 8, BigInt(RECEIVE_SLOT_BYTES), true)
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
    this.sendSlots = slots.bytes
    this.receiveSlots = responses.bytes
    this.controlMessages = control.words
    this.lengths = vectors.words
    this.sendHeaders = sending
    this.receiveHeaders = receiving
    this.fd = libc.socket(AF_INET, SOCK_DGRAM, 0)
    const size = allocateBuffer(4)
    size.words[0] = bufferBytes
    libc.setsockopt(this.fd, SOL_SOCKET, SO_RCVBUFFORCE, size.pointer, 4)
    size.words[0] = 16 << 20
    libc.setsockopt(this.fd, SOL_SOCKET, SO_SNDBUFFORCE, size.pointer, 4)
  }

  /** Sets the length of request `i` and its source address, given as an offset from 127.0.0.0. */
  prepareDatagram(i: number, bytes: number, from: number): void {
    this.lengths[i * 4 + 2] = bytes
    this.controlMessages[i * (CONTROL_BYTES >> 2) + 5] = loopbackAddressWord(from)
  }

  /** Sends the first `count` requests. */
  send(count: number): void {
    this.systemCalls.libc.sendmmsg(this.fd, this.sendHeaders.pointer, count, MSG_DONTWAIT)
  }

  /**
   * Receives up to `MAX_BATCH_DATAGRAMS` responses without blocking. Returns their number, or -1 if there are
   * none.
   */
  receive(): number {
    return this.systemCalls.libc.recvmmsg(
      this.fd,
      this.receiveHeaders.pointer,
      MAX_BATCH_DATAGRAMS,
      MSG_DONTWAIT,
      null,
    )
  }

  [Symbol.dispose](): void {
    this.systemCalls.libc.close(this.fd)
  }
}
