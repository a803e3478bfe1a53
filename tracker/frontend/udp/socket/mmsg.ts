// Batched UDP with recvmmsg(2) and sendmmsg(2). Where native calls are unavailable (threads/libc.ts),
// importing this module throws and dgram.ts is used instead. Receiving never blocks; `Poller` waits for data.

import { getSystemErrorName } from 'node:util'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import {
  allocateFixedAddressBuffer,
  bind,
  bytesToNextCacheLine,
  close,
  errno,
  eventfd,
  getsockname,
  getsockopt,
  lastErrnoName,
  pointerTo,
  poll,
  read,
  recvmmsg,
  sendmmsg,
  setsockopt,
  socket,
  usleep,
  write,
  writePointer,
} from '../../../threads/libc.ts'
import { AF_INET, AF_INET6, Inbox, Outbox } from './slots.ts'
import { UdpOpenError, type UdpSocket, type UdpSocketOptions } from './socket.ts'

/** Size of struct mmsghdr in bytes. */
const MMSGHDR_BYTES = 64
/** Offsets of the fields of struct mmsghdr, in 32-bit words. */
const MSG_NAME_WORD_OFFSET = 0
const MSG_NAMELEN_WORD_OFFSET = 2
const MSG_IOV_WORD_OFFSET = 4
const MSG_IOVLEN_WORD_OFFSET = 6
const MSG_CONTROL_WORD_OFFSET = 8
const MSG_CONTROLLEN_WORD_OFFSET = 10

const SOCK_DGRAM = 2
const SOCK_CLOEXEC = 0o2000000
const SOL_SOCKET = 1
const SO_SNDBUF = 7
const SO_RCVBUF = 8
const SO_REUSEPORT = 15
const SO_SNDBUFFORCE = 32
const SO_RCVBUFFORCE = 33
const SO_MEMINFO = 55
/** Index of the drop counter in the result of SO_MEMINFO. */
const SK_MEMINFO_DROPS = 8
const IPPROTO_IP = 0
const IP_PKTINFO = 8
const IP_MTU_DISCOVER = 10
const IP_PMTUDISC_PROBE = 3
const IPPROTO_IPV6 = 41
const IPV6_V6ONLY = 26
const IPV6_RECVPKTINFO = 49
const IPV6_PKTINFO = 50
const MSG_DONTWAIT = 0x40
const POLLIN = 1
const POLLOUT = 4
const EFD_FLAGS = 0o2000000 | 0o4000 // EFD_CLOEXEC | EFD_NONBLOCK
const EAGAIN = 11
const EINTR = 4
const ENOBUFS = 105

/** Responses up to this many bytes fit the MTU of practically every path. */
const MAX_UNFRAGMENTED_BYTES = 1200
/** How long to wait for space in a full send buffer, in milliseconds. */
const SEND_BUFFER_WAIT_MS = 5

const { words: scratch, address: scratchAddress } = allocateFixedAddressBuffer()

/** Opens and binds a socket. Throws a UdpOpenError. */
export function openUdp(options: UdpSocketOptions): BatchSocket {
  const raw4 = parseIPv4(options.host)
  const raw = raw4 ?? parseIPv6(options.host)
  if (raw === null) throw new UdpOpenError('EINVAL', options.host, options.port, 'parsing the address')
  const family = raw4 === null ? 6 : 4
  const fd = socket(family === 4 ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0)
  const fail = (step: string): never => {
    const error = new UdpOpenError(lastErrnoName(), options.host, options.port, step)
    if (fd >= 0) close(fd)
    throw error
  }
  if (fd < 0) fail('socket')
  const set = (level: number, option: number, value: number): boolean => {
    scratch[0] = value
    return setsockopt(fd, level, option, scratchAddress, 4) === 0
  }
  if (options.reusePort && !set(SOL_SOCKET, SO_REUSEPORT, 1)) fail('SO_REUSEPORT')
  if (family === 6 && !set(IPPROTO_IPV6, IPV6_V6ONLY, 1)) fail('IPV6_V6ONLY')
  // On a wildcard address, the kernel would choose the response's source address by route, and a client that
  // sent to another local address would discard the response. PKTINFO avoids that. A specific address does
  // not need it.
  const wildcard = raw.every((byte) => byte === 0)
  if (wildcard && !(family === 4 ? set(IPPROTO_IP, IP_PKTINFO, 1) : set(IPPROTO_IPV6, IPV6_RECVPKTINFO, 1)))
    fail('PKTINFO')
  // Set Don't Fragment if all responses are small. The kernel then generates no IP ID, which avoids
  // contention on a table shared by all cores.
  if (family === 4 && options.maxResponseBytes <= MAX_UNFRAGMENTED_BYTES)
    set(IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE)
  if (!set(SOL_SOCKET, SO_RCVBUFFORCE, options.receiveBufferBytes))
    set(SOL_SOCKET, SO_RCVBUF, options.receiveBufferBytes)
  if (!set(SOL_SOCKET, SO_SNDBUFFORCE, options.sendBufferBytes))
    set(SOL_SOCKET, SO_SNDBUF, options.sendBufferBytes)
  const name = new Uint8Array(scratch.buffer, 0, 28).fill(0)
  scratch[0] = family === 4 ? AF_INET : AF_INET6
  name[2] = options.port >>> 8
  name[3] = options.port & 0xff
  name.set(raw, family === 4 ? 4 : 8)
  if (bind(fd, scratchAddress, family === 4 ? 16 : 28) !== 0) fail('bind')
  scratch[16] = 28
  getsockname(fd, scratchAddress, scratchAddress + 64)
  const port = (name[2]! << 8) | name[3]!
  return new BatchSocket(fd, family, port, wildcard ? WITH_PKTINFO : WITHOUT_PKTINFO, options)
}

/** Whether received and sent datagrams carry a control message (ancillary data), such as IP_PKTINFO. */
export type AncillaryDataUsage = { readonly onReceivedDatagrams: boolean; readonly onSentDatagrams: boolean }
const WITH_PKTINFO: AncillaryDataUsage = { onReceivedDatagrams: true, onSentDatagrams: true }
const WITHOUT_PKTINFO: AncillaryDataUsage = { onReceivedDatagrams: false, onSentDatagrams: false }

export class BatchSocket implements UdpSocket {
  readonly fd: number
  readonly family: 4 | 6
  readonly port: number
  readonly receiveBufferBytes: number
  readonly inbox: Inbox
  readonly outbox: Outbox
  sendErrorCount = 0
  private readonly receiveMmsghdrPointer: number
  private readonly sendMmsghdrPointer: number
  /**
   * References to buffers that are passed to the kernel by pointer, so that they are not garbage-collected
   * while the socket exists.
   */
  readonly buffersKeptAlive: readonly ArrayBufferView[]

  /** Wraps a bound socket. All control messages that it receives must have the same size. */
  constructor(
    fd: number,
    family: 4 | 6,
    port: number,
    controlled: AncillaryDataUsage,
    options: Pick<UdpSocketOptions, 'maxBatchSize' | 'maxResponseBytes' | 'maxDatagramBytes'>,
  ) {
    this.fd = fd
    this.family = family
    this.port = port
    const { maxBatchSize, maxResponseBytes } = options
    this.inbox = new Inbox(family, maxBatchSize, bytesToNextCacheLine, options)
    this.outbox = new Outbox(family, maxBatchSize, maxResponseBytes, bytesToNextCacheLine)
    const iov = new Int32Array(new ArrayBuffer(maxBatchSize * 16))
    const receiveHeads = this.inbox.lengths
    const sendHeads = new Int32Array(new ArrayBuffer(maxBatchSize * MMSGHDR_BYTES + 64))
    this.buffersKeptAlive = [iov, sendHeads]
    const { inbox, outbox } = this
    const head = (
      heads: Int32Array,
      i: number,
      box: Inbox | Outbox,
      addresses: Int32Array,
      vector: number,
      control: boolean,
    ) => {
      const at = (i * MMSGHDR_BYTES) >> 2
      writePointer(heads, at + MSG_NAME_WORD_OFFSET, pointerTo(addresses) + i * 32)
      heads[at + MSG_NAMELEN_WORD_OFFSET] = family === 4 ? 16 : 28
      writePointer(heads, at + MSG_IOV_WORD_OFFSET, vector)
      heads[at + MSG_IOVLEN_WORD_OFFSET] = 1
      if (!control) return
      writePointer(heads, at + MSG_CONTROL_WORD_OFFSET, pointerTo(box.pktinfo) + i * box.pktinfoWords * 4)
      heads[at + MSG_CONTROLLEN_WORD_OFFSET] = box.pktinfoWords * 4
    }
    for (let i = 0; i < maxBatchSize; i++) {
      writePointer(iov, i * 4, pointerTo(inbox.bytes) + i * inbox.strideWords * 4)
      iov[i * 4 + 2] = inbox.maxDatagramBytes
      head(receiveHeads, i, inbox, inbox.senders, pointerTo(iov) + i * 16, controlled.onReceivedDatagrams)
      writePointer(outbox.lengths, i * 4, pointerTo(outbox.bytes) + i * outbox.strideWords * 4)
      head(
        sendHeads,
        i,
        outbox,
        outbox.recipients,
        pointerTo(outbox.lengths) + i * 16,
        controlled.onSentDatagrams,
      )
      // struct cmsghdr: length including the data (64 bits), level, type.
      const at = i * outbox.pktinfoWords
      outbox.pktinfo[at] = family === 4 ? 28 : 36
      outbox.pktinfo[at + 2] = family === 4 ? IPPROTO_IP : IPPROTO_IPV6
      outbox.pktinfo[at + 3] = family === 4 ? IP_PKTINFO : IPV6_PKTINFO
    }
    this.receiveMmsghdrPointer = pointerTo(receiveHeads)
    this.sendMmsghdrPointer = pointerTo(sendHeads)
    scratch[1] = 4
    getsockopt(fd, SOL_SOCKET, SO_RCVBUF, scratchAddress, scratchAddress + 4)
    this.receiveBufferBytes = scratch[0]! >> 1 // Linux reports twice the buffer size that was set
  }

  receive(): number {
    // Every datagram on a wildcard socket has a control message of the same size, so the lengths in the
    // mmsghdr structs need no reset between calls.
    const n = recvmmsg(this.fd, this.receiveMmsghdrPointer, this.inbox.slotCount, MSG_DONTWAIT, 0) as number
    if (n >= 0) return n
    const code = errno()
    if (code === EAGAIN || code === EINTR) return 0
    throw new Error(`recvmmsg on UDP port ${this.port} failed with ${getSystemErrorName(-code)}`)
  }

  send(): number {
    const total = this.outbox.queuedCount
    this.outbox.queuedCount = 0
    let sent = 0
    let accepted = 0
    while (sent < total) {
      const n = sendmmsg(
        this.fd,
        this.sendMmsghdrPointer + sent * MMSGHDR_BYTES,
        total - sent,
        MSG_DONTWAIT,
      ) as number
      if (n > 0) {
        sent += n
        accepted += n
        continue
      }
      const code = errno()
      if (code === EINTR) continue
      if (code === EAGAIN || code === ENOBUFS) {
        if (this.waitUntilWritable()) continue
        break
      }
      // An error other than EINTR or a full buffer concerns only the first unsent datagram, so count and skip
      // it.
      this.sendErrorCount++
      sent++
    }
    return accepted
  }

  /** Waits briefly for space in the send buffer. If it returns false, the rest of the batch is dropped. */
  private waitUntilWritable(): boolean {
    scratch[0] = this.fd
    scratch[1] = POLLOUT
    return (poll(scratchAddress, 1, SEND_BUFFER_WAIT_MS) as number) === 1
  }

  receiveDropCount(): number {
    scratch[16] = 64
    if (getsockopt(this.fd, SOL_SOCKET, SO_MEMINFO, scratchAddress, scratchAddress + 64) !== 0) return 0
    return scratch[SK_MEMINFO_DROPS]! >>> 0
  }

  close(): void {
    close(this.fd)
  }
}

/**
 * Creates an eventfd. Writing 8 bytes to it (with `signalEventFd` or fs.writeSync) wakes a thread in
 * `Poller.wait`.
 */
export function createEventFd(): number {
  const fd = eventfd(0, EFD_FLAGS) as number
  if (fd < 0) throw new Error(`eventfd failed with ${lastErrnoName()}`)
  return fd
}

/**
 * Buffer for eventfd I/O. Words 0-1 hold the 64-bit value 1, which is written to wake a thread. Words 16-17
 * receive the value that is read.
 */
const eventFdIoBuffer = allocateFixedAddressBuffer()
eventFdIoBuffer.words[0] = 1

/** Wakes the thread that waits on the eventfd. */
export function signalEventFd(fd: number): void {
  write(fd, eventFdIoBuffer.address, 8)
}

/** Waits until a socket is readable or the eventfd is signaled. */
export class Poller {
  private readonly pollFdArray: Int32Array
  private readonly address: number
  private readonly pollFdCount: number
  private readonly eventFd: number

  constructor(sockets: readonly { readonly fd: number }[], eventFd: number) {
    const all = sockets.map(({ fd }) => fd)
    if (eventFd >= 0) all.push(eventFd)
    this.eventFd = eventFd
    this.pollFdCount = all.length
    this.pollFdArray = new Int32Array(new ArrayBuffer(4096))
    all.forEach((fd, i) => {
      this.pollFdArray[i * 2] = fd
      this.pollFdArray[i * 2 + 1] = POLLIN
    })
    this.address = pointerTo(this.pollFdArray)
  }

  /** Blocks for at most `timeoutMs` milliseconds, or not at all if something is ready. Resets the eventfd. */
  wait(timeoutMs: number): void {
    if ((poll(this.address, this.pollFdCount, timeoutMs) as number) > 0) this.resetEventFd()
  }

  /**
   * Like `wait`, but on a thread pool thread. The process cannot exit until it returns, so call
   * `signalEventFd` at shutdown. Only one wait may be in progress, and its sockets must stay open meanwhile.
   */
  waitAsync(timeoutMs: number): Promise<void> {
    return new Promise((resolve, reject) =>
      poll.async(this.address, this.pollFdCount, timeoutMs, (error: Error | null, ready: number) => {
        if (error !== null) reject(error)
        else {
          if (ready > 0) this.resetEventFd()
          resolve()
        }
      }),
    )
  }

  private resetEventFd(): void {
    if (this.eventFd >= 0 && this.pollFdArray[this.pollFdCount * 2 - 1]! >>> 16 !== 0)
      read(this.eventFd, eventFdIoBuffer.address + 64, 8)
  }
}

/** Blocks the calling thread for the given time, even if datagrams arrive. */
export function sleepMicroseconds(microseconds: number): void {
  usleep(microseconds)
}
