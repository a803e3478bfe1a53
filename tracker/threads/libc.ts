// FFI bindings to the C library, and memory with a stable address that can be passed to the kernel. This is
// the tracker's only use of koffi. It requires Linux on x64 or arm64. On other platforms the import throws,
// and callers fall back to portable code.

import { endianness } from 'node:os'
import { getSystemErrorName } from 'node:util'
// biome-ignore lint/style/noRestrictedImports: this file wraps the package
import koffi from 'koffi'

if (process.platform !== 'linux' || !['x64', 'arm64'].includes(process.arch) || endianness() !== 'LE')
  throw new Error(
    `native system calls require Linux on x64 or arm64, not ${process.platform} on ${process.arch}`,
  )

const libc = koffi.load(null)
// Addresses are passed as numbers, because they are below 2^53 on the supported platforms.
export const socket = libc.func('int socket(int, int, int)')
export const bind = libc.func('int bind(int, uintptr_t, uint32_t)')
export const setsockopt = libc.func('int setsockopt(int, int, int, uintptr_t, uint32_t)')
export const getsockopt = libc.func('int getsockopt(int, int, int, uintptr_t, uintptr_t)')
export const getsockname = libc.func('int getsockname(int, uintptr_t, uintptr_t)')
export const listen = libc.func('int listen(int, int)')
export const accept4 = libc.func('int accept4(int, uintptr_t, uintptr_t, int)')
export const recv = libc.func('int64_t recv(int, uintptr_t, size_t, int)')
export const send = libc.func('int64_t send(int, uintptr_t, size_t, int)')
export const shutdown = libc.func('int shutdown(int, int)')
export const epollCreate = libc.func('int epoll_create1(int)')
export const epollControl = libc.func('int epoll_ctl(int, int, int, uintptr_t)')
export const epollWait = libc.func('int epoll_wait(int, uintptr_t, int, int)')
export const recvmmsg = libc.func('int recvmmsg(int, uintptr_t, uint32_t, int, uintptr_t)')
export const sendmmsg = libc.func('int sendmmsg(int, uintptr_t, uint32_t, int)')
export const poll = libc.func('int poll(uintptr_t, uint64_t, int)')
export const read = libc.func('int64_t read(int, uintptr_t, size_t)')
export const write = libc.func('int64_t write(int, uintptr_t, size_t)')
export const close = libc.func('int close(int)')
/** Exits the process immediately, even if threads are blocked. */
export const exitNow = libc.func('void _exit(int)')
export const usleep = libc.func('int usleep(uint32_t)')
export const eventfd = libc.func('int eventfd(uint32_t, int)')
/**
 * clock_gettime(2), which writes a struct timespec (two 64-bit words). CLOCK_REALTIME is 0, CLOCK_MONOTONIC
 * 1.
 */
export const clockGettime = libc.func('int clock_gettime(int, uintptr_t)')
/** Returns the index of a network interface, or 0 if no interface has this name. */
export const interfaceIndex = libc.func('uint32_t if_nametoindex(const char *)')
export const madvise = libc.func('int madvise(uintptr_t, size_t, int)')
export const syscall4 = libc.func('syscall', 'int64_t', ['int64_t', 'int64_t', 'uintptr_t', 'int64_t'])
/** malloc_trim(3), which returns free heap memory to the OS. Null if the C library is not glibc. */
export const mallocTrim = libcFunctionOrNull('int malloc_trim(size_t)')
/** mallopt(3), which sets a parameter of the allocator. Null if the C library lacks it. */
export const mallopt = libcFunctionOrNull('int mallopt(int, int)')

function libcFunctionOrNull(declaration: string): ReturnType<typeof libc.func> | null {
  try {
    return libc.func(declaration)
  } catch {
    return null
  }
}

/**
 * Calls `callback` in each event loop iteration in which `fd` is readable. The callback should only schedule
 * work with `setImmediate`, because koffi discards its exceptions and does not run its microtasks.
 */
export const watchReadable = (fd: number, callback: () => void): { close(): void } =>
  koffi.node.poll(fd, callback)

/** Returns errno of the last call. */
export const errno = (): number => koffi.errno()
export const pointerTo = (view: ArrayBufferView): number => Number(koffi.address(view))
/** Returns the offset of the first cache-line-aligned byte in `buffer`. */
export const bytesToNextCacheLine = (buffer: ArrayBuffer): number => -pointerTo(new Uint8Array(buffer)) & 63
/** Returns the errno name of the last call, such as EAGAIN. */
export const lastErrnoName = (): string => getSystemErrorName(-koffi.errno())

/**
 * A buffer at a fixed address, for system calls that take pointers to small structures. Always access it
 * through this object. If only the address were kept, the buffer would be garbage-collected and the kernel
 * would write to freed memory.
 */
export type PinnedBuffer = { readonly words: Int32Array; readonly address: number }
export const allocateFixedAddressBuffer = (): PinnedBuffer => {
  const words = new Int32Array(new ArrayBuffer(4096))
  return { words, address: pointerTo(words) }
}

/** Writes `address` as a 64-bit value at 32-bit word index `at`. */
export function writePointer(words: Int32Array, at: number, address: number): void {
  words[at] = address | 0
  words[at + 1] = Math.floor(address / 2 ** 32)
}
