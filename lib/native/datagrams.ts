// Sends and receives several datagrams per system call, with sendmmsg(2) and recvmmsg(2). No call blocks.

import { declareFunction } from './koffi.ts'
import { addressOf, allocateWords, writePointer } from './memory.ts'
import { CONTROL_HEADER_WORDS, HEADER, HEADER_WORDS, VECTOR_LENGTH, VECTOR_WORDS } from './mmsghdr.ts'
import { SOCKADDR_BYTES, SOCKADDR_WORDS } from './sockaddr.ts'
import { SOCKET_OPTIONS } from './sockets.ts'

/** The size of the data of each type of control message, in bytes. */
const CONTROL_DATA_BYTES = { IP_PKTINFO: 12, IPV6_PKTINFO: 20, UDP_SEGMENT: 2 }
const MSG_TRUNC = 0x20
const MSG_DONTWAIT = 0x40

const recvmmsg = declareFunction('int recvmmsg(int fd, uintptr_t headers, uint32_t, int flags, uintptr_t)')
const sendmmsg = declareFunction('int sendmmsg(int fd, uintptr_t headers, uint32_t count, int flags)')

/** The memory of a batch. Each array has one entry per datagram. */
export type BatchMemory = {
  readonly count: number
  /** The datagrams, `strideBytes` apart. */
  readonly bytes: Uint8Array
  readonly strideBytes: number
  /** The initial length of each datagram, or the maximum length to receive. The default is `strideBytes`. */
  readonly lengthBytes?: number
  /** The remote addresses (sockaddr.ts). A connected socket needs none. */
  readonly addresses?: Int32Array
  /** The control messages (cmsg(3)), which are all of the same size. */
  readonly controls?: Int32Array | undefined
  /** The arrays of struct mmsghdr and struct iovec, for a caller that accesses the lengths directly. */
  readonly headers?: Int32Array
  readonly vectors?: Int32Array
}

export class DatagramBatch {
  /** The kernel uses this memory by its address, so the reference keeps it from being garbage-collected. */
  declare readonly memory: BatchMemory
  declare private readonly headers: Int32Array
  declare private readonly vectors: Int32Array
  declare private readonly headersAddress: number

  constructor(memory: BatchMemory) {
    const { count, bytes, strideBytes, lengthBytes = strideBytes, addresses, controls } = memory
    const { headers = allocateWords(count * HEADER_WORDS), vectors = allocateWords(count * VECTOR_WORDS) } =
      memory
    this.memory = memory
    this.headers = headers
    this.vectors = vectors
    this.headersAddress = addressOf(headers)
    for (let i = 0; i < count; i++) {
      const at = i * HEADER_WORDS
      writePointer(vectors, i * VECTOR_WORDS, addressOf(bytes) + i * strideBytes)
      this.setLength(i, lengthBytes)
      writePointer(headers, at + HEADER.vector, addressOf(vectors) + i * VECTOR_WORDS * 4)
      headers[at + HEADER.vectorCount] = 1
      if (addresses) {
        writePointer(headers, at + HEADER.name, addressOf(addresses) + i * SOCKADDR_WORDS * 4)
        this.resetAddressLength(i)
      }
      if (controls) {
        const controlBytes = controls.byteLength / count
        writePointer(headers, at + HEADER.control, addressOf(controls) + i * controlBytes)
        headers[at + HEADER.controlLength] = controlBytes
      }
    }
  }

  /**
   * Receives the waiting datagrams. Returns their number, or -1 with errno set. With `reportsFullLengths`,
   * `receivedLength` also counts the bytes that did not fit.
   */
  receive(fd: number, reportsFullLengths = false): number {
    const flags = reportsFullLengths ? MSG_DONTWAIT | MSG_TRUNC : MSG_DONTWAIT
    return recvmmsg(fd, this.headersAddress, this.memory.count, flags, 0)
  }

  receivedLength(i: number): number {
    return this.headers[i * HEADER_WORDS + HEADER.length]!
  }

  /** Lets entry `i` receive an IPv6 address again. The kernel lowers its size after an IPv4 datagram. */
  resetAddressLength(i: number): void {
    this.headers[i * HEADER_WORDS + HEADER.nameLength] = SOCKADDR_BYTES
  }

  /** Sets the number of bytes to send from entry `i`. */
  setLength(i: number, bytes: number): void {
    this.vectors[i * VECTOR_WORDS + VECTOR_LENGTH] = bytes
  }

  /** Sends `count` datagrams from entry `first` on. Returns the number sent, or -1 with errno set. */
  send(fd: number, count: number, first = 0): number {
    return sendmmsg(fd, this.headersAddress + first * HEADER_WORDS * 4, count, MSG_DONTWAIT)
  }

  /** Writes the header of each control message. The caller writes their data. */
  setControlType(type: keyof typeof CONTROL_DATA_BYTES): void {
    const { count, controls } = this.memory
    // struct cmsghdr: the length including the data (64 bits), the level and the type.
    const header = [CONTROL_HEADER_WORDS * 4 + CONTROL_DATA_BYTES[type], 0, ...SOCKET_OPTIONS[type]]
    for (let i = 0; i < count; i++) controls!.set(header, (i * controls!.length) / count)
  }
}
