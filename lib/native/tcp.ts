// Accepts and serves TCP connections with system calls, because a Node.js socket object costs more than an
// announce. No call blocks.
//
// One epoll instance watches all connections, because a poll handle for each costs as much as the announce.

import { type BoundSocket, Socket, type SocketConstructorOpts } from 'node:net'
import { constants } from 'node:os'
import { checked, declareFunction, errno, loadKoffi } from './koffi.ts'
import { addressOf, allocateWords } from './memory.ts'
import { descriptorOf } from './node-sockets.ts'
import { AF_INET, SOCKADDR_BYTES } from './sockaddr.ts'
import { closeDescriptor, O_CLOEXEC, O_NONBLOCK, setOptions, trySetOption } from './sockets.ts'

const { EAGAIN, EMFILE, ENFILE, ENOBUFS, ENOMEM } = constants.errno
const OUT_OF_RESOURCES = [EMFILE, ENFILE, ENOBUFS, ENOMEM]
const AF_UNIX = 1
const SOCK_STREAM = 1
const F_DUPFD_CLOEXEC = 1030
const MSG_PEEK = 2
const MSG_NOSIGNAL = 0x4000
const MSG_MORE = 0x8000
const SHUT_WR = 1
const EPOLL_CTL_ADD = 1
const EPOLL_CTL_DEL = 2
const EPOLLIN = 1
/** A word of struct epoll_event that belongs to its `data` on both x64, where it is packed, and arm64. */
const EPOLL_DATA_WORD = 2
/** The word after the sockaddr in `scratch`, which holds its length. */
const SOCKADDR_LENGTH_WORD = SOCKADDR_BYTES / 4

/** The send buffer of a relay. It bounds what the other thread holds for a client that does not read. */
const RELAY_BUFFER_BYTES = 8192

/** Maximum number of ready descriptors that are handled per event loop iteration. */
export const MAX_EVENTS_PER_ITERATION = 32
/** The same maximum, including the events that `extendDispatch` adds. */
const MAX_EXTENDED_EVENTS_PER_ITERATION = 512

const listen = declareFunction('int listen(int fd, int backlog)')
const accept4 = declareFunction('int accept4(int fd, uintptr_t address, uintptr_t length, int flags)')
const recv = declareFunction('int64_t recv(int fd, uintptr_t bytes, size_t length, int flags)')
const send = declareFunction('int64_t send(int fd, uintptr_t bytes, size_t length, int flags)')
const shutdown = declareFunction('int shutdown(int fd, int how)')
const socketpair = declareFunction('int socketpair(int family, int type, int protocol, uintptr_t fds)')
const fcntl = declareFunction('int fcntl(int fd, int command, int argument)')
const epollCreate = declareFunction('int epoll_create1(int flags)')
const epollControl = declareFunction('int epoll_ctl(int epoll, int operation, int fd, uintptr_t event)')
const epollWait = declareFunction('int epoll_wait(int epoll, uintptr_t events, int count, int timeout)')

const scratch = allocateWords(16)
const ipv4Bytes = new Uint8Array(scratch.buffer, 4, 4)
const ipv6Bytes = new Uint8Array(scratch.buffer, 8, 16)
/** Holds the bytes of one `recv` or `send`. */
const buffer = Buffer.allocUnsafeSlow(32 * 1024)
/** A `DescriptorPoller` sets these addresses, so that importing this module needs no native calls. */
let scratchAddress = 0
let bufferAddress = 0

export type DescriptorHandler = {
  /**
   * Called when `dispatch` has work to do. It must only schedule that call with `setImmediate`, because Koffi
   * discards its exceptions and does not run its microtasks.
   */
  onDescriptorsReady(): void
  /** Called when a connection cannot be accepted for lack of descriptors or memory. */
  refuseConnections(): void
}

/** `clientIp` has 4 or 16 bytes, and is valid only until the next call into this module. */
type AcceptCallback = (descriptor: Descriptor, clientIp: Uint8Array) => void

/** A client's connection that is ready for another thread, and a socket pair to that thread. */
type Relay = {
  readonly clientFd: number
  /** The bytes that a Node.js socket had read but not delivered, one per character. */
  readonly unread: string
  /** This thread's end of the pair. */
  readonly plaintext: Descriptor
  readonly plaintextFd: number
}

/** An epoll instance with the listening sockets and the idle connections of one port. */
export class DescriptorPoller {
  private readonly fd = checked(epollCreate(O_CLOEXEC), 'epoll_create1')
  private readonly callbacksByFd = new Map<number, () => void>()
  private readonly handler: DescriptorHandler
  private readonly watcher: { start(callback: () => void): void; stop(): void; close(): void }
  private pauseTimer: NodeJS.Timeout | undefined
  private isReady = false
  private dispatchLimit = 0

  constructor(handler: DescriptorHandler) {
    this.handler = handler
    scratchAddress = addressOf(scratch)
    bufferAddress = addressOf(buffer)
    this.watcher = loadKoffi().node.poll(this.fd, this.onReady)
  }

  private readonly onReady = (): void => {
    this.isReady = true
    this.handler.onDescriptorsReady()
  }

  get watchedCount(): number {
    return this.callbacksByFd.size
  }

  /** Lets new connections and input accumulate for `ms` milliseconds. */
  pause(ms: number): void {
    this.watcher.stop()
    this.pauseTimer = setTimeout(() => this.watcher.start(this.onReady), ms)
  }

  /** Listens on a socket, and returns a function that closes it. Throws an error with an errno `code`. */
  listen(bound: BoundSocket, backlog: number, onAccept: AcceptCallback): () => void {
    const fd = bound.fd()
    const stop = (): void => {
      this.unwatch(fd)
      bound.close()
    }
    try {
      // Connections inherit TCP_NODELAY. TCP_DEFER_ACCEPT waits up to 1 s for the first bytes of a
      // connection.
      setOptions(fd, { TCP_NODELAY: 1, TCP_DEFER_ACCEPT: 1 })
      checked(listen(fd, backlog), 'listen')
      checked(
        this.watch(fd, () => this.accept(fd, onAccept)),
        'epoll_ctl',
      )
    } catch (error) {
      stop()
      throw error
    }
    return stop
  }

  /**
   * Handles ready descriptors and returns their number. It fetches one event at a time, so that none is about
   * a closed descriptor. `limit` is by default 0 unless the poller has reported work.
   */
  dispatch(limit = this.isReady ? MAX_EVENTS_PER_ITERATION : 0): number {
    this.dispatchLimit = limit
    let n = 0
    for (; n < this.dispatchLimit && epollWait(this.fd, scratchAddress, 1, 0) === 1; n++)
      this.callbacksByFd.get(scratch[EPOLL_DATA_WORD]!)?.()
    this.isReady = false
    return n
  }

  /** Lets the running `dispatch` handle one more event, because the current one took little time. */
  extendDispatch(): void {
    if (this.dispatchLimit < MAX_EXTENDED_EVENTS_PER_ITERATION) this.dispatchLimit++
  }

  private accept(listener: number, onAccept: AcceptCallback): void {
    scratch[SOCKADDR_LENGTH_WORD] = SOCKADDR_BYTES
    const fd = accept4(listener, scratchAddress, scratchAddress + SOCKADDR_BYTES, O_CLOEXEC | O_NONBLOCK)
    if (fd >= 0) {
      const clientIp = (scratch[0]! & 0xffff) === AF_INET ? ipv4Bytes : ipv6Bytes
      onAccept(new Descriptor(fd, this), clientIp)
    } else if (OUT_OF_RESOURCES.includes(errno())) this.handler.refuseConnections()
  }

  /**
   * Takes the descriptor from a paused connection, which must not be used afterward, and opens a socket pair.
   * Returns null and changes nothing on a failure.
   */
  tryOpenRelay(client: Socket | Descriptor): Relay | null {
    if (socketpair(AF_UNIX, SOCK_STREAM | O_CLOEXEC | O_NONBLOCK, 0, scratchAddress) < 0) return null
    const [ownFd, plaintextFd] = [scratch[0]!, scratch[1]!]
    const pair = { plaintext: new Descriptor(ownFd, this, true), plaintextFd }
    if (client instanceof Descriptor) return { ...pair, clientFd: client.fd, unread: '' }
    // A Node.js socket gives up its descriptor only by closing it.
    const clientFd = fcntl(descriptorOf(client) ?? -1, F_DUPFD_CLOEXEC, 0)
    if (clientFd < 0) {
      for (const fd of [ownFd, plaintextFd]) closeDescriptor(fd)
      return null
    }
    let unread = ''
    while (client.readableLength > 0) unread += client.read().toString('latin1')
    client.destroy()
    return { ...pair, clientFd, unread }
  }

  /**
   * Calls `callback` whenever `fd` is readable. Returns the result of epoll_ctl(2), which is 0 on success.
   */
  watch(fd: number, callback: () => void): number {
    this.callbacksByFd.set(fd, callback)
    scratch[0] = EPOLLIN
    scratch[EPOLL_DATA_WORD] = fd
    return epollControl(this.fd, EPOLL_CTL_ADD, fd, scratchAddress)
  }

  unwatch(fd: number): void {
    if (this.callbacksByFd.delete(fd)) epollControl(this.fd, EPOLL_CTL_DEL, fd, 0)
  }

  close(): void {
    this.isReady = false
    clearTimeout(this.pauseTimer)
    this.watcher.close()
    closeDescriptor(this.fd)
  }
}

/** An accepted connection. It must end with exactly one call of `close`, `toSocket` or `tryOpenRelay`. */
export class Descriptor {
  readonly fd: number
  private readonly poller: DescriptorPoller
  /** True for an end of a socket pair. */
  private readonly isRelay: boolean

  constructor(fd: number, poller: DescriptorPoller, isRelay = false) {
    this.isRelay = isRelay
    this.fd = fd
    this.poller = poller
  }

  /** True if no input is left and none can come, because the other side has closed the connection. */
  get hasEnded(): boolean {
    const length = recv(this.fd, bufferAddress, 1, MSG_PEEK)
    return length === 0 || (length < 0 && errno() !== EAGAIN)
  }

  /** Returns the bytes that have arrived, one per character. Returns '' if there are none or on an error. */
  receive(): string {
    const length = recv(this.fd, bufferAddress, buffer.length, 0)
    return length > 0 ? buffer.toString('latin1', 0, length) : ''
  }

  /**
   * Sends `text`, which has one character per byte, and returns the part that must be sent later. If `isLast`
   * is true, the end of the data and the FIN are sent in one segment.
   */
  send(text: string, isLast: boolean): string {
    const sent = send(
      this.fd,
      bufferAddress,
      buffer.write(text, 'latin1'),
      MSG_NOSIGNAL | (isLast ? MSG_MORE : 0),
    )
    // If more input has arrived, `close` resets the connection and discards what MSG_MORE has held back.
    if (isLast && sent === text.length && !this.isRelay) shutdown(this.fd, SHUT_WR)
    return sent >= 0 ? text.slice(sent) : errno() === EAGAIN ? text : ''
  }

  /** Calls `callback` when the client sends more or disconnects. Returns false if that is not possible. */
  tryWatch(callback: () => void): boolean {
    return this.poller.watch(this.fd, callback) === 0
  }

  unwatch(): void {
    this.poller.unwatch(this.fd)
  }

  /** Gives the descriptor to a Node.js socket, which first delivers `input`. */
  toSocket(input: string, options: SocketConstructorOpts): Socket {
    this.unwatch()
    if (this.isRelay) trySetOption(this.fd, 'SO_SNDBUF', RELAY_BUFFER_BYTES)
    const socket = new Socket({ ...options, fd: this.fd })
    if (input !== '') socket.unshift(input, 'latin1')
    return socket
  }

  close(): void {
    this.unwatch()
    closeDescriptor(this.fd)
  }
}
