// Sets a thread's scheduler time slice. Unlike raising its priority, this needs no privileges.

import { allocateFixedAddressBuffer, syscall4, writePointer } from './libc.ts'

const SYS_SCHED_SETATTR = process.arch === 'x64' ? 314 : 274

/** Buffer for the `struct sched_attr` argument of sched_setattr(2). */
const schedAttrBuffer = allocateFixedAddressBuffer()

/**
 * Requests a time slice for the calling thread (sched_setattr(2), Linux 6.12+). With a long slice, threads
 * with shorter slices run first when they wake up. Returns false if the kernel rejects the call.
 */
export function setSchedulerSlice(nanoseconds: number): boolean {
  const { words, address } = schedAttrBuffer
  words.fill(0, 0, 14)
  words[0] = 48 // size; policy, flags, nice stay 0
  writePointer(words, 6, nanoseconds) // sched_runtime, 64 bits at byte 24
  return (syscall4(SYS_SCHED_SETATTR, 0, address, 0) as number) === 0
}
