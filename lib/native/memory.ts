// Addresses of buffers, and the calls that control the process's memory.

import { declareFunction, hasNativeCalls, loadKoffi } from './koffi.ts'

const MADV_DONTNEED = 4
const MADV_COLLAPSE = 25
const M_TRIM_THRESHOLD = -1
const M_MMAP_THRESHOLD = -3
/** Alignment of the ranges passed to madvise(2). It is a multiple of every supported page size. */
const PAGE_ALIGNMENT_BYTES = 64 * 1024

const madvise = declareFunction('int madvise(uintptr_t address, size_t length, int advice)')
const mallocTrim = declareFunction('int malloc_trim(size_t pad)')
const mallopt = declareFunction('int mallopt(int parameter, int value)')

/**
 * Returns the address of `view`. Keep a reference to `view` for as long as the address is used. Otherwise it
 * is garbage-collected, and the kernel writes to freed memory.
 */
export function addressOf(view: ArrayBufferView): number {
  return Number(loadKoffi().address(view))
}

/** Allocates 32-bit words outside the V8 heap, so that their address never changes. */
export function allocateWords(count: number): Int32Array {
  return new Int32Array(new ArrayBuffer(count * 4))
}

/** Writes an address as a 64-bit value at the 32-bit word index `at`. */
export function writePointer(words: Int32Array, at: number, address: number): void {
  words[at] = address
  words[at + 1] = address / 2 ** 32
}

/**
 * Releases the physical memory of the whole pages in `zeros`, which must be zero-filled and not written
 * concurrently. They still read as zeros. Does nothing without native calls.
 */
export function releaseZeroPages(zeros: ArrayBufferView): void {
  if (!hasNativeCalls()) return
  const address = addressOf(zeros)
  const from = Math.ceil(address / PAGE_ALIGNMENT_BYTES) * PAGE_ALIGNMENT_BYTES
  const to = Math.floor((address + zeros.byteLength) / PAGE_ALIGNMENT_BYTES) * PAGE_ALIGNMENT_BYTES
  if (to > from) madvise(from, to - from, MADV_DONTNEED)
}

/** Moves memory into transparent huge pages (madvise(2), Linux 6.1). Resolves to false if that is refused. */
export async function collapseIntoHugePages(address: number, lengthBytes: number): Promise<boolean> {
  return (await madvise.inThreadPool(address, lengthBytes, MADV_COLLAPSE)) === 0
}

/** Returns free heap memory to the OS (malloc_trim(3)). Does nothing without native calls or glibc. */
export async function trimHeap(): Promise<void> {
  await mallocTrim.inThreadPool(0).catch(() => {})
}

/**
 * Sets the size from which glibc maps a block separately, and trims the end of a heap (mallopt(3)). Does
 * nothing without native calls or glibc.
 */
export function setHeapThresholds(bytes: number): void {
  try {
    mallopt(M_MMAP_THRESHOLD, bytes)
    mallopt(M_TRIM_THRESHOLD, bytes)
  } catch {
    // The allocator keeps its defaults.
  }
}
