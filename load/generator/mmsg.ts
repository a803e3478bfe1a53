// Load sockets built on Linux's recvmmsg, sendmmsg and UDP segmentation offload, called through koffi. They
// let a JavaScript generator spend less CPU per request than the server under test. This code is deliberately
// separate from the tracker's own socket bindings.

import { createRequire } from 'node:module'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import type { LoadSockets, SocketOptions } from './sockets.ts'
import { MAX_RECEIVE_BATCH, MAX_SEGMENTS, MAX_SLOTS, SEGMENT_BYTES, SLOT_BYTES } from './sockets.ts'

const AF_INET = 2
const AF_INET6 = 10
const SOCK_DGRAM = 2
const SOL_SOCKET = 1
const SO_SNDBUFFORCE = 32
const SO_RCVBUFFORCE = 33
const SOL_UDP = 17
const UDP_SEGMENT = 103
const MSG_DONTWAIT = 0x40
const MSG_TRUNC = 0x20
const POLLIN = 1
const EAGAIN = 11
/** sizeof(struct mmsghdr) on 64-bit Linux. */
const HEADER_BYTES = 64
const IOVEC_BYTES = 16
const BUFFER_BYTES = 16 << 20

type LibcFunction = (...args: unknown[]) => number
type Libc = Record<
  'socket' | 'bind' | 'connect' | 'setsockopt' | 'recvmmsg' | 'sendmmsg' | 'sendmsg',
  LibcFunction
> & {
  close: LibcFunction
  poll: LibcFunction
  syscall: LibcFunction
}
type NativeBuffer = {
  pointer: unknown
  address: bigint
  bytes: Uint8Array
  view: DataView
  words: Int32Array
}

/** libc functions, and an allocator for native memory whose address can be passed to them. */
export type SystemCalls = {
  readonly libc: Libc
  readonly allocateBuffer: (size: number) => NativeBuffer
  readonly errno: () => number
}

/** Loads the libc bindings. Returns undefined on an unsupported platform or without koffi. */
export function loadSystemCalls(): SystemCalls | undefined {
  if (process.platform !== 'linux' || !['x64', 'arm64'].includes(process.arch)) return undefined
  const koffi = loadKoffi()
  if (koffi === undefined) return undefined
  const libc = declareLibcFunctions(koffi)
  const allocateBuffer = (size: number): NativeBuffer => {
    const pointer = koffi.alloc('uint8_t', size)
    const buffer = koffi.view(pointer, size)
    const bytes = new Uint8Array(buffer)
    bytes.fill(0)
    return {
      pointer,
      address: BigInt(koffi.address(pointer)),
      bytes,
      view: new DataView(buffer),
      words: new Int32Array(buffer, 0, size >> 2),
    }
  }
  return { libc, allocateBuffer, errno: () => koffi.errno() }
}

/** Opens one connected socket per source. Returns undefined if the libc bindings are unavailable. */
export function openMmsg(options: SocketOptions): LoadSockets | undefined {
  const calls = loadSystemCalls()
  return calls === undefined
    ? undefined
    : createLoadSockets(options, calls.libc, calls.allocateBuffer, calls.errno)
}

// biome-ignore lint/suspicious/noExplicitAny: koffi's own types follow its C declarations at run time
function loadKoffi(): any {
  try {
    return createRequire(import.meta.url)('koffi')
  } catch {
    return undefined
  }
}

// biome-ignore lint/suspicious/noExplicitAny: see loadKoffi
function declareLibcFunctions(koffi: any): Libc {
  const lib = koffi.load('libc.so.6')
  return {
    socket: lib.func('int socket(int, int, int)'),
    bind: lib.func('int bind(int, void*, uint32_t)'),
    connect: lib.func('int connect(int, void*, uint32_t)'),
    setsockopt: lib.func('int setsockopt(int, int, int, void*, uint32_t)'),
    recvmmsg: lib.func('int recvmmsg(int, void*, uint32_t, int, void*)'),
    sendmmsg: lib.func('int sendmmsg(int, void*, uint32_t, int)'),
    sendmsg: lib.func('int64_t sendmsg(int, void*, int)'),
    close: lib.func('int close(int)'),
    poll: lib.func('int poll(void*, uint64_t, int)'),
    syscall: lib.func('long syscall(long, long, void *, long)'),
  }
}

/** Builds `count` message headers with one iovec each, over buffers that are `stride` bytes apart. */
function buildMessageHeaders(
  block: (size: number) => NativeBuffer,
  data: NativeBuffer,
  count: number,
  stride: number,
  length: number,
) {
  const iovecs = block(count * IOVEC_BYTES)
  const messages = block(count * HEADER_BYTES)
  for (let i = 0; i < count; i++) {
    iovecs.view.setBigUint64(i * IOVEC_BYTES, data.address + BigInt(i * stride), true)
    iovecs.view.setBigUint64(i * IOVEC_BYTES + 8, BigInt(length), true)
    messages.view.setBigUint64(i * HEADER_BYTES + 16, iovecs.address + BigInt(i * IOVEC_BYTES), true)
    messages.view.setBigUint64(i * HEADER_BYTES + 24, 1n, true)
  }
  return { iovecs, messages }
}

function buildSockaddr(
  block: (size: number) => NativeBuffer,
  address: string,
  port: number,
): { at: NativeBuffer; size: number } {
  const four = parseIPv4(address)
  const at = block(28)
  at.view.setUint16(0, four === null ? AF_INET6 : AF_INET, true)
  at.view.setUint16(2, port)
  const raw = four ?? parseIPv6(address)
  if (raw === null) throw new Error(`${address} is not a numeric IP address`)
  at.bytes.set(raw, four === null ? 8 : 4)
  return { at, size: four === null ? 28 : 16 }
}

/** Returns the functions that wait, with poll(2), until one of the sockets is readable. */
function pollFunctions(
  libc: Libc,
  block: (size: number) => NativeBuffer,
  fds: readonly number[],
): Pick<LoadSockets, 'waitUntilReadable' | 'isReadable' | 'onceReadable'> {
  const polled = block(fds.length * 8)
  for (const [i, fd] of fds.entries()) {
    polled.view.setInt32(i * 8, fd, true)
    polled.view.setInt16(i * 8 + 4, POLLIN, true)
  }
  const waitUntilReadable = (milliseconds: number): void =>
    void libc.poll(polled.pointer, fds.length, milliseconds)
  return {
    waitUntilReadable,
    // revents is the upper half of the second word of struct pollfd.
    isReadable: (k) => polled.words[2 * k + 1]! >>> 16 !== 0,
    // Block this thread. A wake-up from another thread would cost more than all the rest of handling a
    // response.
    onceReadable: (milliseconds, done) => {
      waitUntilReadable(milliseconds)
      setImmediate(done)
    },
  }
}

function openSockets(
  options: SocketOptions,
  libc: Libc,
  block: (size: number) => NativeBuffer,
  errno: () => number,
) {
  const { target } = options
  const to = buildSockaddr(block, target.address, target.port)
  const size = block(4)
  size.words[0] = BUFFER_BYTES
  return options.sourceAddresses.map((source) => {
    const fd = libc.socket(target.family === 4 ? AF_INET : AF_INET6, SOCK_DGRAM, 0)
    if (fd < 0) throw new Error(`cannot create a socket: errno ${errno()}`)
    libc.setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, size.pointer, 4)
    libc.setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, size.pointer, 4)
    const from = buildSockaddr(block, source, 0)
    if (libc.bind(fd, from.at.pointer, from.size) !== 0)
      throw new Error(`cannot bind to the source address ${source}: errno ${errno()}`)
    if (libc.connect(fd, to.at.pointer, to.size) !== 0)
      throw new Error(`${target.address} cannot be reached from ${source}: errno ${errno()}`)
    return fd
  })
}

function createLoadSockets(
  options: SocketOptions,
  libc: Libc,
  block: (size: number) => NativeBuffer,
  errno: () => number,
): LoadSockets {
  const fds = openSockets(options, libc, block, errno)
  const segments = block(MAX_SEGMENTS * SEGMENT_BYTES)
  const slots = block(MAX_SLOTS * SLOT_BYTES)
  const incoming = block(MAX_RECEIVE_BATCH * options.maxResponseBytes)
  const one = buildMessageHeaders(block, segments, 1, 0, 0)
  let each = buildMessageHeaders(block, segments, MAX_SEGMENTS, SEGMENT_BYTES, SEGMENT_BYTES)
  const out = buildMessageHeaders(block, slots, MAX_SLOTS, SLOT_BYTES, 0)
  const into = buildMessageHeaders(
    block,
    incoming,
    MAX_RECEIVE_BATCH,
    options.maxResponseBytes,
    options.maxResponseBytes,
  )
  const control = segmentControlMessage(block)
  one.messages.view.setBigUint64(32, control.address, true)
  const receivedLengths = new Int32Array(MAX_RECEIVE_BATCH)
  let refused = 0
  let segmentation = true
  const took = (sent: number, count: number): number => {
    const left = Math.max(sent, 0)
    if (left < count && errno() !== EAGAIN) refused += count - left
    return left
  }
  return {
    engine: 'mmsg',
    socketCount: fds.length,
    segmentSendBuffer: segments.bytes,
    maxSegments: MAX_SEGMENTS,
    sendSegments(k, count, size) {
      if (segmentation && count > 1) {
        one.iovecs.words[2] = count * size
        one.messages.words[10] = 24
        control.view.setUint16(16, size, true)
        const sent = libc.sendmsg(fds[k], one.messages.pointer, MSG_DONTWAIT)
        if (sent >= 0) return Math.floor(sent / size)
        // EIO, EINVAL or ENOPROTOOPT: the kernel or device lacks segmentation, so use sendmmsg from now on.
        if (![5, 22, 92].includes(errno())) return took(-1, count)
        segmentation = false
      }
      if (each.iovecs.words[2] !== size) each = buildMessageHeaders(block, segments, MAX_SEGMENTS, size, size)
      return took(libc.sendmmsg(fds[k], each.messages.pointer, count, MSG_DONTWAIT), count)
    },
    slotSendBuffer: slots.bytes,
    slotBytes: SLOT_BYTES,
    maxSlots: MAX_SLOTS,
    sendSlots(k, count, lengths) {
      for (let i = 0; i < count; i++) out.iovecs.words[i * 4 + 2] = lengths[i]!
      return took(libc.sendmmsg(fds[k], out.messages.pointer, count, MSG_DONTWAIT), count)
    },
    receive(k) {
      const n = libc.recvmmsg(
        fds[k],
        into.messages.pointer,
        MAX_RECEIVE_BATCH,
        MSG_DONTWAIT | MSG_TRUNC,
        null,
      )
      for (let i = 0; i < n; i++) receivedLengths[i] = into.messages.words[i * 16 + 14]!
      return n
    },
    receiveBuffer: incoming.bytes,
    receiveSlotBytes: options.maxResponseBytes,
    receivedLengths,
    sendFailures: () => refused,
    ...pollFunctions(libc, block, fds),
    close: () => {
      for (const fd of fds.splice(0)) libc.close(fd)
    },
  }
}

/** Returns a UDP_SEGMENT control message, which makes the kernel split one buffer into equal datagrams. */
function segmentControlMessage(block: (size: number) => NativeBuffer): NativeBuffer {
  const control = block(24)
  control.view.setBigUint64(0, 18n, true)
  control.view.setInt32(8, SOL_UDP, true)
  control.view.setInt32(12, UDP_SEGMENT, true)
  return control
}
