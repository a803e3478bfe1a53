// An AF_XDP socket in copy mode (Linux Documentation/networking/af_xdp.rst). It exchanges the frames of one
// interface queue through rings shared with the kernel. The worker loop sees it as two sockets, one per IP
// version.
//
// Each socket has its own UMEM of 2 KiB frames, with the receive frames first. A receive frame cycles between
// the fill ring and the RX ring. A send frame cycles from the free list through the TX ring and the
// completion ring.

import { setEntry } from '../../../native/bpf.ts'
import {
  allocatePinned,
  bind,
  close,
  errno,
  errorName,
  getsockopt,
  type MappedMemory,
  mapMemory,
  putAddress,
  sendto,
  setsockopt,
  unmapMemory,
} from '../../../native/libc.ts'
import { Inbox, Outbox } from '../socket/slots.ts'
import type { UdpSocket } from '../socket/socket.ts'
import type { XdpAttachment } from './attach.ts'
import { FrameCodec } from './frames.ts'

const FRAME_BYTES = 2048
/** Approximate size that the kernel charges to a socket buffer for a small datagram. */
const SOCKET_BYTES_PER_DATAGRAM = 768
/**
 * Numbers of receive and send frames. Both must be powers of two. The frames total 6 MiB per queue, so one
 * queue fits into the default memlock limit.
 */
const RECEIVE_FRAMES = 2048
const SEND_FRAMES = 1024
/** The kernel reserves 256 bytes before a frame. Two more make the IP header word-aligned. */
const HEADROOM_BYTES = 2
/** Send frames start at one of this many cache lines, so that they do not all map to the same cache sets. */
const SEND_FRAME_STAGGER_LINES = 7
/**
 * Maximum number of system calls per batch. The kernel sends 32 frames per call, or up to `SEND_BUDGET` since
 * Linux 6.17.
 */
const MAX_SEND_CALLS_PER_BATCH = 64
const SEND_BUDGET = 256

const AF_XDP = 44
const SOL_XDP = 283
const [MMAP_OFFSETS, RECEIVE_RING, SEND_RING, XDP_UMEM_REG, FILL_RING, COMPLETION_RING, STATISTICS] = [
  1, 2, 3, 4, 5, 6, 7,
]
const MAX_TX_SKB_BUDGET = 9
/** The mmap offset of each ring. */
const RING_MMAP_OFFSETS = [0, 0x80000000, 0x100000000, 0x180000000] as const
const [XDP_COPY, XDP_USE_NEED_WAKEUP] = [2, 8]
const MSG_DONTWAIT = 0x40
const [EAGAIN, EBUSY, ENOBUFS, EINTR] = [11, 16, 105, 4]

const { words: scratch, address: scratchAddress } = allocatePinned()

/** An AF_XDP ring: free-running 32-bit producer and consumer counters, and `mask + 1` entries. */
class Ring {
  readonly words: Int32Array
  readonly producer: number
  readonly consumer: number
  readonly entries: number
  readonly mask: number
  readonly mapped: MappedMemory
  /** This process's position in the ring. The kernel's position is read each time it is needed. */
  at = 0

  /**
   * `which` selects one of the four rings. `entryWords` is 4 for descriptors with a length and 2 for plain
   * addresses.
   */
  constructor(fd: number, which: number, count: number, entryWords: number, offsets: readonly number[]) {
    const [producer, consumer, entries] = offsets as [number, number, number]
    const mapped = mapMemory(entries + count * entryWords * 4, fd, RING_MMAP_OFFSETS[which]!)
    if (mapped === null) throw new Error(`mapping an AF_XDP ring failed with ${errorName()}`)
    this.mapped = mapped
    this.words = new Int32Array(mapped.buffer)
    this.producer = producer >> 2
    this.consumer = consumer >> 2
    this.entries = entries >> 2
    this.mask = count - 1
  }
}

export type XdpLimits = {
  /** Maximum number of datagrams per iteration and IP version. */
  readonly batch: number
  readonly maxResponseBytes: number
  readonly seed: number
}

export class XdpQueue {
  readonly fd: number
  /**
   * The IPv4 and the IPv6 socket. Receiving on the IPv4 one reads the ring for both, so it must be polled
   * first.
   */
  readonly virtualSockets: readonly [FamilySocket, FamilySocket]
  private readonly frames: FrameCodec
  private readonly memory: MappedMemory
  private readonly rx: Ring
  private readonly tx: Ring
  private readonly fillRing: Ring
  private readonly completionRing: Ring
  /** Addresses of the free send frames. */
  private readonly freeSendFrames = new Int32Array(SEND_FRAMES)
  private freeSendFrameCount = 0
  /** Number of frames left in the RX ring after the last `receive`. */
  remainingFrames = 0

  /**
   * Configures and binds the socket of a queue. If the kernel rejects a step, closes the socket and throws.
   */
  constructor(attachment: XdpAttachment, queue: number, limits: XdpLimits) {
    this.fd = attachment.sockets[queue]!
    const bytes = (RECEIVE_FRAMES + SEND_FRAMES) * FRAME_BYTES
    const memory = mapMemory(bytes)
    if (memory === null) throw new Error(`allocating packet memory failed with ${errorName()}`)
    this.memory = memory
    scratch.fill(0, 0, 8)
    putAddress(scratch, 0, memory.address)
    scratch[2] = bytes
    scratch[4] = FRAME_BYTES
    scratch[5] = HEADROOM_BYTES
    this.checkResult(
      'registering packet memory',
      setsockopt(this.fd, SOL_XDP, XDP_UMEM_REG, scratchAddress, 32),
    )
    this.setSocketOption(FILL_RING, RECEIVE_FRAMES)
    this.setSocketOption(COMPLETION_RING, SEND_FRAMES)
    this.setSocketOption(RECEIVE_RING, RECEIVE_FRAMES)
    this.setSocketOption(SEND_RING, SEND_FRAMES)
    // struct xdp_mmap_offsets has four 64-bit fields per ring: producer, consumer, entries and flags.
    scratch[64] = 128
    this.checkResult(
      'setting up the rings',
      getsockopt(this.fd, SOL_XDP, MMAP_OFFSETS, scratchAddress, scratchAddress + 256),
    )
    const offsets = [0, 8, 16, 24].map((at) => [scratch[at]!, scratch[at + 2]!, scratch[at + 4]!])
    this.rx = new Ring(this.fd, 0, RECEIVE_FRAMES, 4, offsets[0]!)
    this.tx = new Ring(this.fd, 1, SEND_FRAMES, 4, offsets[1]!)
    this.fillRing = new Ring(this.fd, 2, RECEIVE_FRAMES, 2, offsets[2]!)
    this.completionRing = new Ring(this.fd, 3, SEND_FRAMES, 2, offsets[3]!)
    this.frames = new FrameCodec(memory.buffer, attachment.port, limits.seed)
    for (let i = 0; i < RECEIVE_FRAMES; i++) this.recycleReceiveFrame(i * FRAME_BYTES)
    Atomics.store(this.fillRing.words, this.fillRing.producer, this.fillRing.at)
    for (let i = 0; i < SEND_FRAMES; i++)
      this.freeSendFrames[this.freeSendFrameCount++] =
        (RECEIVE_FRAMES + i) * FRAME_BYTES + (i % SEND_FRAME_STAGGER_LINES) * 64 + HEADROOM_BYTES
    this.virtualSockets = [
      new FamilySocket(this, 4, attachment.port, limits),
      new FamilySocket(this, 6, attachment.port, limits),
    ]
    // struct sockaddr_xdp: family and flags, interface, queue, shared UMEM descriptor.
    scratch.set([AF_XDP | ((XDP_COPY | XDP_USE_NEED_WAKEUP) << 16), attachment.index, queue, 0])
    this.checkResult('bind', bind(this.fd, scratchAddress, 16))
    scratch[0] = SEND_BUDGET
    setsockopt(this.fd, SOL_XDP, MAX_TX_SKB_BUDGET, scratchAddress, 4)
    // From here on, the program redirects this queue's frames to the socket.
    setEntry(attachment.map, new Uint32Array([queue]), new Uint32Array([this.fd]))
  }

  private setSocketOption(option: number, value: number): void {
    scratch[0] = value
    this.checkResult('setting up the rings', setsockopt(this.fd, SOL_XDP, option, scratchAddress, 4))
  }

  private checkResult(step: string, result: number): void {
    if (result === 0) return
    const code = errorName()
    close(this.fd)
    const hint =
      code === 'ENOBUFS' ? ': raise the locked memory limit (ulimit -l, LimitMEMLOCK=infinity)' : ''
    throw new Error(`${step} failed with ${code}${hint}`)
  }

  /** Reads a batch from the RX ring and sorts it into both inboxes. */
  receive(): void {
    const [four, six] = this.virtualSockets
    // Read nothing while the IPv6 inbox still holds unprocessed datagrams, because it may have no room.
    if (six.count > 0) return
    const { rx, frames } = this
    const { words, entries, mask } = rx
    const available = (Atomics.load(words, rx.producer) - rx.at) | 0
    const n = Math.min(available, four.inbox.slots)
    this.remainingFrames = available - n
    if (n === 0) return
    for (let i = 0; i < n; i++) frames.prefetch(words[entries + ((rx.at + i) & mask) * 4]!)
    for (let i = 0; i < n; i++) {
      const entry = entries + (rx.at & mask) * 4
      const frame = words[entry]!
      const family = frames.read(frame, words[entry + 2]!, four.inbox, four.count, six.inbox, six.count)
      if (family === 4) four.count++
      else if (family === 6) six.count++
      this.recycleReceiveFrame(frame)
      rx.at = (rx.at + 1) | 0
    }
    Atomics.store(words, rx.consumer, rx.at)
    Atomics.store(this.fillRing.words, this.fillRing.producer, this.fillRing.at)
  }

  /** Returns a frame to the fill ring. The kernel sees it once the producer counter is published. */
  private recycleReceiveFrame(frame: number): void {
    const { fillRing } = this
    const entry = fillRing.entries + (fillRing.at & fillRing.mask) * 2
    fillRing.words[entry] = frame
    fillRing.words[entry + 1] = 0
    fillRing.at = (fillRing.at + 1) | 0
  }

  /** Sends the outbox. Returns the number of responses processed before the free frames ran out. */
  send(outbox: Outbox): number {
    const n = outbox.count
    outbox.count = 0
    const { tx, frames, freeSendFrames } = this
    const { words, entries, mask } = tx
    this.reclaimSendFrames()
    let sent = 0
    for (; sent < n; sent++) {
      if (this.freeSendFrameCount === 0) {
        this.flush()
        this.reclaimSendFrames()
        if (this.freeSendFrameCount === 0) break
      }
      const frame = freeSendFrames[this.freeSendFrameCount - 1]!
      const length = frames.write(outbox, sent, frame)
      if (length === 0) continue
      this.freeSendFrameCount--
      const entry = entries + (tx.at & mask) * 4
      words[entry] = frame
      words[entry + 1] = 0
      words[entry + 2] = length
      words[entry + 3] = 0
      tx.at = (tx.at + 1) | 0
    }
    this.flush()
    return sent
  }

  /** Moves completed send frames back to the free list. */
  private reclaimSendFrames(): void {
    const { completionRing, freeSendFrames } = this
    const { words, entries, mask } = completionRing
    const end = Atomics.load(words, completionRing.producer)
    if (end === completionRing.at) return
    for (; completionRing.at !== end; completionRing.at = (completionRing.at + 1) | 0)
      freeSendFrames[this.freeSendFrameCount++] = words[entries + (completionRing.at & mask) * 2]!
    Atomics.store(words, completionRing.consumer, end)
  }

  /**
   * Submits the TX ring. Frames that the kernel does not take now are sent by the next call or by poll(2).
   */
  private flush(): void {
    const { words, producer, consumer, at } = this.tx
    Atomics.store(words, producer, at)
    for (let i = 0; i < MAX_SEND_CALLS_PER_BATCH && Atomics.load(words, consumer) !== at; i++) {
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
    unmapMemory(this.memory)
  }

  /** Returns rx_dropped + rx_ring_full, the first and fourth 64-bit field of struct xdp_statistics. */
  drops(): number {
    scratch[64] = 48
    if (getsockopt(this.fd, SOL_XDP, STATISTICS, scratchAddress, scratchAddress + 256) !== 0) return 0
    return scratch[0]! + scratch[6]!
  }
}

/** Presents the IPv4 or the IPv6 datagrams of an AF_XDP queue as a UDP socket. */
class FamilySocket implements UdpSocket {
  readonly fd: number
  readonly family: 4 | 6
  readonly port: number
  readonly receiveBufferBytes = RECEIVE_FRAMES * SOCKET_BYTES_PER_DATAGRAM
  readonly inbox: Inbox
  readonly outbox: Outbox
  readonly sendErrors = 0
  readonly pollsWithoutSyscall = true
  /** Number of datagrams in the inbox that `receive` has not returned yet. */
  count = 0
  private readonly queue: XdpQueue

  constructor(queue: XdpQueue, family: 4 | 6, port: number, { batch, maxResponseBytes }: XdpLimits) {
    this.queue = queue
    this.fd = queue.fd
    this.family = family
    this.port = port
    this.inbox = new Inbox(family, batch)
    this.outbox = new Outbox(family, batch, maxResponseBytes)
  }

  get hasMoreQueued(): boolean {
    return this.queue.remainingFrames > 0
  }

  receive(): number {
    if (this.family === 4) this.queue.receive()
    const n = this.count
    this.count = 0
    return n
  }

  send(): number {
    return this.queue.send(this.outbox)
  }

  drops(): number {
    return this.family === 4 ? this.queue.drops() : 0
  }

  close(): void {
    if (this.family === 4) this.queue.close()
  }
}
