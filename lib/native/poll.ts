// Waits for file descriptors with poll(2), and wakes a waiting thread with eventfd(2).

import { checked, declareFunction } from './koffi.ts'
import { addressOf, allocateWords } from './memory.ts'
import { O_CLOEXEC, O_NONBLOCK } from './sockets.ts'

const POLLIN = 1
const POLLOUT = 4
const POLLERR = 8

const poll = declareFunction('int poll(uintptr_t entries, uint64_t count, int timeout)')
const eventfd = declareFunction('int eventfd(uint32_t value, int flags)')
const write = declareFunction('int64_t write(int fd, void *bytes, size_t length)')
/** read(2). Unlike `readSync`, it returns -1 instead of throwing if nothing is waiting. */
export const read: (fd: number, into: ArrayBufferView, length: number) => number = declareFunction(
  'int64_t read(int fd, void *bytes, size_t length)',
)

/** Receives the 64-bit counter of an eventfd. */
const eventCounter = allocateWords(2)

/** Creates an eventfd. Writing 8 bytes to it (`signalEventFd` or `writeSync`) ends a `Poller`'s wait. */
export function createEventFd(): number {
  return checked(eventfd(0, O_CLOEXEC | O_NONBLOCK), 'eventfd')
}

export function signalEventFd(fd: number): void {
  write(fd, BigUint64Array.of(1n), 8)
}

/** Blocks for at most `timeoutMs`. Returns true if `fd` has space in its send buffer. */
export function waitUntilWritable(fd: number, timeoutMs: number): boolean {
  const poller = new Poller([fd], -1, POLLOUT)
  poller.wait(timeoutMs)
  return poller.isReady(0)
}

/** Waits until a descriptor is readable or the eventfd is signaled. */
export class Poller {
  /** An array of struct pollfd: the descriptor, then `events` (low half) and `revents` (high half). */
  private readonly entries: Int32Array
  private readonly address: number
  private readonly count: number
  private readonly eventFd: number

  /** `eventFd` is -1 if there is none. poll(2) ignores a negative descriptor. */
  constructor(fds: readonly number[], eventFd = -1, events = POLLIN) {
    this.eventFd = eventFd
    this.count = fds.length + 1
    this.entries = allocateWords(this.count * 2)
    this.entries.set([...fds, eventFd].flatMap((fd) => [fd, events]))
    this.address = addressOf(this.entries)
  }

  /** Blocks for at most `timeoutMs` milliseconds, or not at all if something is ready. Resets the eventfd. */
  wait(timeoutMs: number): void {
    if (poll(this.address, this.count, timeoutMs) > 0) this.resetEventFd()
  }

  /**
   * Like `wait`, but on a thread pool thread. The process cannot exit until it returns, so call
   * `signalEventFd` at shutdown. Only one wait may be in progress, and its sockets must stay open meanwhile.
   */
  async waitAsync(timeoutMs: number): Promise<void> {
    if ((await poll.inThreadPool(this.address, this.count, timeoutMs)) > 0) this.resetEventFd()
  }

  /** True if the last wait found descriptor `i` ready or failed. */
  isReady(i: number): boolean {
    return this.entries[2 * i + 1]! >>> 16 !== 0
  }

  hasFailed(i: number): boolean {
    return ((this.entries[2 * i + 1]! >>> 16) & POLLERR) !== 0
  }

  private resetEventFd(): void {
    if (this.isReady(this.count - 1)) read(this.eventFd, eventCounter, 8)
  }
}
