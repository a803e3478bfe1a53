// The calls that concern the process or the calling thread: exit, sleep, scheduling and clocks.

import { declareFunction } from './koffi.ts'
import { addressOf, allocateWords, writePointer } from './memory.ts'

const SYS_SCHED_SETATTR = process.arch === 'x64' ? 314 : 274
const CLOCK_REALTIME = 0
const CLOCK_MONOTONIC = 1

const syscall = declareFunction('int64_t syscall(int64_t number, int64_t, void *, int64_t)')
const clockGettime = declareFunction('int clock_gettime(int clock, uintptr_t time)')
/** Exits the process immediately, even if threads are blocked. */
export const exitNow: (code: number) => void = declareFunction('void _exit(int code)')
/** Makes the kernel end the process with SIGALRM after the given time, whatever its threads do. */
export const killAfterSeconds: (seconds: number) => void = declareFunction('uint32_t alarm(uint32_t)')
/** Blocks the calling thread for the given time. */
export const sleepMicroseconds: (microseconds: number) => void = declareFunction('int usleep(uint32_t)')

/**
 * Requests a time slice for the calling thread (sched_setattr(2), Linux 6.12). With a long slice, threads
 * with shorter slices run first when they wake up. Unlike raising a priority, this needs no privileges.
 */
export function requestSchedulerSlice(nanoseconds: number): void {
  // struct sched_attr: its size comes first, and sched_runtime is at byte 24. The other fields stay 0.
  const attributes = allocateWords(12)
  attributes[0] = attributes.byteLength
  writePointer(attributes, 6, nanoseconds)
  syscall(SYS_SCHED_SETATTR, 0, attributes, 0)
}

/** Reads the kernel's real-time clock, which receive timestamps use, and its monotonic clock. */
export class SystemClocks {
  wallClockMs = 0
  monotonicMs = 0
  private readonly timespec = allocateWords(4)
  private readonly address = addressOf(this.timespec)

  readClocks(): void {
    clockGettime(CLOCK_REALTIME, this.address)
    this.wallClockMs = readTimespecMs(this.timespec, 0)
    clockGettime(CLOCK_MONOTONIC, this.address)
    this.monotonicMs = readTimespecMs(this.timespec, 0)
  }
}

/**
 * Returns the struct timespec at `words[at]` in milliseconds. It has 64 bits of seconds, then nanoseconds.
 */
export function readTimespecMs(words: Int32Array, at: number): number {
  return ((words[at]! >>> 0) + words[at + 1]! * 2 ** 32) * 1000 + words[at + 2]! / 1e6
}
