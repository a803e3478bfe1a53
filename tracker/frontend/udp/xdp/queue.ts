// An AF_XDP socket in copy mode (Linux Documentation/networking/af_xdp.rst). It exchanges the frames of one
// interface queue through rings shared with the kernel. The worker loop sees it as two sockets, one per IP
// version.
//
// Each socket has its own UMEM of 2 KiB frames, with the receive frames first. A receive frame cycles between
// the fill ring and the RX ring. A send frame cycles from the free list through the TX ring and the
// completion ring.

import { setMapEntry } from '../../../native/bpf.ts'
import {
  allocateFixedAddressBuffer,
  bind,
  close,
  errno,
  getsockopt,
  lastErrnoName,
  type MappedMemory,
  mapMemory,
  sendto,
  setsockopt,
  unmapMemory,
  writePointer,
} from '../../../native/libc.ts'
import { Inbox, Outbox } from '../socket/slots.ts'
import type { UdpSocket } from '../socket/socket.ts'
import type { XdpAttachment } from './attach.ts'
import { FrameCodec } from './frames.ts'

const FRAME_BYTES = 2048
/** Approximate size that the kernel charges to a socket buffer for a small datagram. */
const SOCKET_BUFFER_BYTES_PER_DATAGRAM = 768
/**
 * Numbers of receive and send frames. Both must be powers of two. The frames total 6 MiB per queue, so one
 * queue fits into the default memlock limit.
 */
const RX_FRAME_COUNT = 2048
const TX_FRAME_COUNT = 1024
/** The kernel reserves 256 bytes before a frame. Two more make the IP header word-aligned. */
const HEADROOM_BYTES = 2
/** Send frames start at one of this many cache lines, so that they do not all map to the same cache sets. */
const DISTINCT_CACHE_LINE_OFFSETS = 7
/**
 * Maximum number of sendto(2) calls to transmit one batch. The kernel sends 32 frames per call, or a
 * configurable number since Linux 6.17.
 */
const MAX_SEND_CALLS_PER_BATCH = 64
const MAX_FRAMES_PER_SEND_CALL = 256

const AF_XDP = 44
const SOL_XDP = 283
const [MMAP_OFFSETS, RECEIVE_RING, SEND_RING, XDP_UMEM_REG, FILL_RING, COMPLETION_RING, STATISTICS] = [
  1, 2, 3, 4, 5, 6, 7,
]
const XDP_MAX_TX_SKB_BUDGET = 9
/** The mmap offset of each ring. */
const RING_MMAP_OFFSETS = [0, 0x80000000, 0x100000000, 0x180000000] as const
const [XDP_COPY, XDP_USE_NEED_WAKEUP] = [2, 8]
const MSG_DONTWAIT = 0x40
const [EAGAIN, EBUSY, ENOBUFS, EINTR] = [11, 16, 105, 4]

const { words: scratch, address: scratchAddress } = allocateFixedAddressBuffer()

/**
 * An AF_XDP ring: free-running 32-bit producer and consumer counters, and a power-of-two number of entries.
 */
class Ring {
  readonly words: Int32Array
  readonly producerWordOffset: number
  readonly consumerWordOffset: number
  readonly entriesWordOffset: number
  readonly indexMask: number
  readonly mapped: MappedMemory
  /** This process's position in the ring. The kernel's position is read each time it is needed. */
  localPosition = 0

  /**
   * `which` is 0 for the RX, 1 for the TX, 2 for the fill and 3 for the completion ring. `entryWords` is 4
   * for descriptors with a length and 2 for plain addresses.
   */
  constructor(fd: number, which: number, count: number, entryWords: number, offsets: readonly number[]) {
    const [producer, consumer, entries] = offsets as [number, number, number]
    const mapped = mapMemory(entries + count * entryWords * 4, fd, RING_MMAP_OFFSETS[which]!)
    if (mapped === null) throw new Error(`mapping an AF_XDP ring failed with ${lastErrnoName()}`)
    this.mapped = mapped
    this.words = new Int32Array(mapped.buffer)
    this.producerWordOffset = producer >> 2
    this.consumerWordOffset = consumer >> 2
    this.entriesWordOffset = entries >> 2
    this.indexMask = count - 1
  }
}

export type XdpLimits = {
  /** Maximum number of datagrams per iteration and IP version. */
  readonly maxBatchSize: number
  readonly maxResponseBytes: number
  readonly seed: number
}

export class XdpQueue {
  readonly fd: number
  /**
   * The IPv4 and the IPv6 socket. Receiving on the IPv4 one reads the ring for both, so it must be polled
   * first.
   */
  readonly virtualSockets: readonly [SingleIpVersionSocket, SingleIpVersionSocket]
  private readonly frameCodec: FrameCodec
  private readonly umem: MappedMemory
  private readonly rx: Ring
  private readonly tx: Ring
  private readonly fillRing: Ring
  private readonly completionRing: Ring
  /** Addresses of the free send frames. */
  private readonly freeSendFrameAddresses = new Int32Array(TX_FRAME_COUNT)
  private freeSendFrameCount = 0
  /** Number of frames left in the RX ring after the last `receive`. */
  unreadRxFrames = 0

  /**
   * Configures and binds the socket of a queue. If the kernel rejects a step, closes the socket and throws.
   */
  constructor(attachment: XdpAttachment, queue: number, limits: XdpLimits) {
    this.fd = attachment.socketFdsByQueue[queue]!
    const bytes = (RX_FRAME_COUNT + TX_FRAME_COUNT) * FRAME_BYTES
    const memory = mapMemory(bytes)
    if (memory === null) throw new Error(`allocating packet memory failed with ${lastErrnoName()}`)
    this.umem = memory
    scratch.fill(0, 0, 8)
    writePointer(scratch, 0, memory.address)
    scratch[2] = bytes
    scratch[4] = FRAME_BYTES
    scratch[5] = HEADROOM_BYTES
    this.closeAndThrowIfSyscallFailed(
      'registering packet memory',
      setsockopt(this.fd, SOL_XDP, XDP_UMEM_REG, scratchAddress, 32),
    )
    this.setSocketOption(FILL_RING, RX_FRAME_COUNT)
    this.setSocketOption(COMPLETION_RING, TX_FRAME_COUNT)
    this.setSocketOption(RECEIVE_RING, RX_FRAME_COUNT)
    this.setSocketOption(SEND_RING, TX_FRAME_COUNT)
    // struct xdp_mmap_offsets has four 64-bit fields per ring: producer, consumer, entries and flags.
    scratch[64] = 128
    this.closeAndThrowIfSyscallFailed(
      'setting up the rings',
      getsockopt(this.fd, SOL_XDP, MMAP_OFFSETS, scratchAddress, scratchAddress + 256),
    )
    const offsets = [0, 8, 16, 24].map((at) => [scratch[at]!, scratch[at + 2]!, scratch[at + 4]!])
    this.rx = new Ring(this.fd, 0, RX_FRAME_COUNT, 4, offsets[0]!)
    this.tx = new Ring(this.fd, 1, TX_FRAME_COUNT, 4, offsets[1]!)
    this.fillRing = new Ring(this.fd, 2, RX_FRAME_COUNT, 2, offsets[2]!)
    this.completionRing = new Ring(this.fd, 3, TX_FRAME_COUNT, 2, offsets[3]!)
    this.frameCodec = new FrameCodec(memory.buffer, attachment.port, limits.seed)
    for (let i = 0; i < RX_FRAME_COUNT; i++) this.recycleReceiveFrame(i * FRAME_BYTES)
    Atomics.store(this.fillRing.words, this.fillRing.producerWordOffset, this.fillRing.localPosition)
    for (let i = 0; i < TX_FRAME_COUNT; i++)
      this.freeSendFrameAddresses[this.freeSendFrameCount++] =
        (RX_FRAME_COUNT + i) * FRAME_BYTES + (i % DISTINCT_CACHE_LINE_OFFSETS) * 64 + HEADROOM_BYTES
    this.virtualSockets = [
      new SingleIpVersionSocket(this, 4, attachment.port, limits),
      new SingleIpVersionSocket(this, 6, attachment.port, limits),
    ]
    // struct sockaddr_xdp: family and flags, interface, queue, shared UMEM descriptor.
    scratch.set([AF_XDP | ((XDP_COPY | XDP_USE_NEED_WAKEUP) << 16), attachment.interfaceIndex, queue, 0])
    this.closeAndThrowIfSyscallFailed('bind', bind(this.fd, scratchAddress, 16))
    scratch[0] = MAX_FRAMES_PER_SEND_CALL
    setsockopt(this.fd, SOL_XDP, XDP_MAX_TX_SKB_BUDGET, scratchAddress, 4)
    // Register the socket in the XSKMAP. From then on, the XDP program redirects this queue's frames to it.
    setMapEntry(attachment.socketMapFd, new Uint32Array([queue]), new Uint32Array([this.fd]))
  }

  private setSocketOption(option: number, value: number): void {
    scratch[0] = value
    this.closeAndThrowIfSyscallFailed(
      'setting up the rings',
      setsockopt(this.fd, SOL_XDP, option, scratchAddress, 4),
    )
  }

  private closeAndThrowIfSyscallFailed(step: string, result: number): void {
    if (result === 0) return
    const code = lastErrnoName()
    close(this.fd)
    const hint =
      code === 'ENOBUFS' ? ': raise the locked memory limit (ulimit -l, LimitMEMLOCK=infinity)' : ''
    throw new Error(`${step} failed with ${code}${hint}`)
  }

  /** Reads a batch from the RX ring and sorts it into both inboxes. */
  receive(): void {
    const [four, six] = this.virtualSockets
    // Read nothing while the IPv6 inbox still holds unprocessed datagrams, because it may have no room.
    if (six.unreadDatagramCount > 0) return
    const { rx, frameCodec } = this
    const { words, entriesWordOffset, indexMask } = rx
    const available = (Atomics.load(words, rx.producerWordOffset) - rx.localPosition) | 0
    const n = Math.min(available, four.inbox.slotCount)
    this.unreadRxFrames = available - n
    if (n === 0) return
    for (let i = 0; i < n; i++)
      frameCodec.prefetch(words[entriesWordOffset + ((rx.localPosition + i) & indexMask) * 4]!)
    for (let i = 0; i < n; i++) {
      const entry = entriesWordOffset + (rx.localPosition & indexMask) * 4
      const frame = words[entry]!
      const family = frameCodec.parseFrameIntoInbox(
        frame,
        words[entry + 2]!,
        four.inbox,
        four.unreadDatagramCount,
        six.inbox,
        six.unreadDatagramCount,
      )
      if (family === 4) four.unreadDatagramCount++
      else if (family === 6) six.unreadDatagramCount++
      this.recycleReceiveFrame(frame)
      rx.localPosition = (rx.localPosition + 1) | 0
    }
    Atomics.store(words, rx.consumerWordOffset, rx.localPosition)
    Atomics.store(this.fillRing.words, this.fillRing.producerWordOffset, this.fillRing.localPosition)
  }

  /** Returns a frame to the fill ring. The kernel sees it once the producer counter is published. */
  private recycleReceiveFrame(frame: number): void {
    const { fillRing } = this
    const entry = fillRing.entriesWordOffset + (fillRing.localPosition & fillRing.indexMask) * 2
    fillRing.words[entry] = frame
    fillRing.words[entry + 1] = 0
    fillRing.localPosition = (fillRing.localPosition + 1) | 0
  }

  /** Sends the outbox. Returns the number of responses processed before the free frames ran out. */
  send(outbox: Outbox): number {
    const n = outbox.queuedCount
    outbox.queuedCount = 0
    const { tx, frameCodec, freeSendFrameAddresses } = this
    const { words, entriesWordOffset, indexMask } = tx
    this.reclaimSendFrames()
    let sent = 0
    for (; sent < n; sent++) {
      if (this.freeSendFrameCount === 0) {
        this.submitTxRing()
        this.reclaimSendFrames()
        if (this.freeSendFrameCount === 0) break
      }
      const frame = freeSendFrameAddresses[this.freeSendFrameCount - 1]!
      const length = frameCodec.buildResponseFrame(outbox, sent, frame)
      if (length === 0) continue
      this.freeSendFrameCount--
      const entry = entriesWordOffset + (tx.localPosition & indexMask) * 4
      words[entry] = frame
      words[entry + 1] = 0
      words[entry + 2] = length
      words[entry + 3] = 0
      tx.localPosition = (tx.localPosition + 1) | 0
    }
    this.submitTxRing()
    return sent
  }

  /** Moves completed send frames back to the free list. */
  private reclaimSendFrames(): void {
    const { completionRing, freeSendFrameAddresses } = this
    const { words, entriesWordOffset, indexMask } = completionRing
    const end = Atomics.load(words, completionRing.producerWordOffset)
    if (end === completionRing.localPosition) return
    for (
      ;
      completionRing.localPosition !== end;
      completionRing.localPosition = (completionRing.localPosition + 1) | 0
    )
      freeSendFrameAddresses[this.freeSendFrameCount++] =
        words[entriesWordOffset + (completionRing.localPosition & indexMask) * 2]!
    Atomics.store(words, completionRing.consumerWordOffset, end)
  }

  /**
   * Submits the TX ring. Frames that the kernel does not take now are sent by the next call or by poll(2).
   */
  private submitTxRing(): void {
    const { words, producerWordOffset, consumerWordOffset, localPosition } = this.tx
    Atomics.store(words, producerWordOffset, localPosition)
    for (
      let i = 0;
      i < MAX_SEND_CALLS_PER_BATCH && Atomics.load(words, consumerWordOffset) !== localPosition;
      i++
    ) {
      if ((sendto(this.fd, 0, 0, MSG_DONTWAIT, 0, 0) as number) >= 0) continue
      const code = errno()
      if (code !== EAGAIN && code !== EBUSY && code !== ENOBUFS && code !== EINTR) return
    }
  }

  /**
   * Closes the socket and unmaps its memory, which must not be used afterwards. The kernel releases the queue
   * only when the rings are unmapped.
   */
  close(): void {
    close(this.fd)
    for (const { mapped } of [this.rx, this.tx, this.fillRing, this.completionRing]) unmapMemory(mapped)
    unmapMemory(this.umem)
  }

  /** Returns rx_dropped + rx_ring_full, the first and fourth 64-bit field of struct xdp_statistics. */
  receiveDropCount(): number {
    scratch[64] = 48
    if (getsockopt(this.fd, SOL_XDP, STATISTICS, scratchAddress, scratchAddress + 256) !== 0) return 0
    return scratch[0]! + scratch[6]!
  }
}

/** Presents the IPv4 or the IPv6 datagrams of an AF_XDP queue as a UDP socket. */
class SingleIpVersionSocket implements UdpSocket {
  readonly fd: number
  readonly family: 4 | 6
  readonly port: number
  readonly receiveBufferBytes = RX_FRAME_COUNT * SOCKET_BUFFER_BYTES_PER_DATAGRAM
  readonly inbox: Inbox
  readonly outbox: Outbox
  readonly sendErrorCount = 0
  readonly pollsWithoutSyscall = true
  /** Number of datagrams in the inbox that `receive` has not returned yet. */
  unreadDatagramCount = 0
  private readonly queue: XdpQueue

  constructor(queue: XdpQueue, family: 4 | 6, port: number, { maxBatchSize, maxResponseBytes }: XdpLimits) {
    this.queue = queue
    this.fd = queue.fd
    this.family = family
    this.port = port
    this.inbox = new Inbox(family, maxBatchSize)
    this.outbox = new Outbox(family, maxBatchSize, maxResponseBytes)
  }

  get hasMoreQueued(): boolean {
    return this.queue.unreadRxFrames > 0
  }

  receive(): number {
    if (this.family === 4) this.queue.receive()
    const n = this.unreadDatagramCount
    this.unreadDatagramCount = 0
    return n
  }

  send(): number {
    return this.queue.send(this.outbox)
  }

  receiveDropCount(): number {
    return this.family === 4 ? this.queue.receiveDropCount() : 0
  }

  close(): void {
    if (this.family === 4) this.queue.close()
  }
}
