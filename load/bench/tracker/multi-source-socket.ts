// A single UDP socket that sends from any number of addresses in 127.0.0.0/8. Each datagram sets its own
// source address with IP_PKTINFO (ip(7)), and all responses return to this socket. It works only on Linux,
// with a target on loopback.

import { DatagramBatch } from '@skep/native/datagrams.ts'
import { allocateWords } from '@skep/native/memory.ts'
import { CONTROL_HEADER_WORDS } from '@skep/native/mmsghdr.ts'
import { SOCKADDR_WORDS, writeSockaddr } from '@skep/native/sockaddr.ts'
import { closeDescriptor, openUdpSocket, requestBufferSizes } from '@skep/native/sockets.ts'

/** Size of an IP_PKTINFO control message, and the offset of its source address, in 32-bit words. */
const CONTROL_WORDS = 8
const SOURCE_WORD = CONTROL_HEADER_WORDS + 1

/** Maximum number of datagrams per sendmmsg or recvmmsg call. */
export const MAX_BATCH_DATAGRAMS = 128
/** Size of a request slot. Responses are truncated to `RECEIVE_SLOT_BYTES`. */
export const SEND_SLOT_BYTES = 512
export const RECEIVE_SLOT_BYTES = 64

/** Returns the address 127.0.0.0 + `n` as a word in network byte order. For example, 65536 is 127.1.0.0. */
function loopbackAddressWord(n: number): number {
  return 127 | (((n >>> 16) & 0xff) << 8) | (((n >>> 8) & 0xff) << 16) | ((n & 0xff) << 24)
}

export class MultiSourceSocket {
  readonly sendSlots = new Uint8Array(MAX_BATCH_DATAGRAMS * SEND_SLOT_BYTES)
  readonly receiveSlots = new Uint8Array(MAX_BATCH_DATAGRAMS * RECEIVE_SLOT_BYTES)
  private readonly fd: number
  private readonly controls = allocateWords(MAX_BATCH_DATAGRAMS * CONTROL_WORDS)
  private readonly outgoing: DatagramBatch
  private readonly incoming: DatagramBatch

  /** `bufferBytes` is the receive buffer size. Responses beyond it are dropped. */
  constructor(port: number, bufferBytes: number) {
    const count = MAX_BATCH_DATAGRAMS
    const addresses = allocateWords(count * SOCKADDR_WORDS)
    for (let i = 0; i < count; i++)
      writeSockaddr(addresses, i * SOCKADDR_WORDS, Uint8Array.of(127, 0, 0, 1), port)
    const { sendSlots: bytes, controls } = this
    this.outgoing = new DatagramBatch({ count, bytes, strideBytes: SEND_SLOT_BYTES, addresses, controls })
    this.outgoing.setControlType('IP_PKTINFO')
    this.incoming = new DatagramBatch({ count, bytes: this.receiveSlots, strideBytes: RECEIVE_SLOT_BYTES })
    this.fd = openUdpSocket(4, (fd) => requestBufferSizes(fd, bufferBytes, 16 << 20))
  }

  /** Sets the length of request `i` and its source address, given as an offset from 127.0.0.0. */
  prepareDatagram(i: number, bytes: number, from: number): void {
    this.outgoing.setLength(i, bytes)
    this.controls[i * CONTROL_WORDS + SOURCE_WORD] = loopbackAddressWord(from)
  }

  /** Sends the first `count` requests. */
  send(count: number): void {
    this.outgoing.send(this.fd, count)
  }

  /**
   * Receives up to `MAX_BATCH_DATAGRAMS` responses without blocking. Returns their number, or -1 if there are
   * none.
   */
  receive(): number {
    return this.incoming.receive(this.fd)
  }

  [Symbol.dispose](): void {
    closeDescriptor(this.fd)
  }
}
