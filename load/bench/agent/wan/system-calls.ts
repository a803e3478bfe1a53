// The Linux system calls that the emulated network needs and Node.js lacks.

import { constants, openSync } from 'node:fs'
import koffi from 'koffi'

const TUNSETIFF = 0x400454ca
const IFF_TUN_AND_NO_PI = 0x1001
const CLONE_NEWNET = 0x40000000

const libc = koffi.load('libc.so.6')
const ioctl = libc.func('int ioctl(int fd, unsigned long request, void *argument)')
const setns = libc.func('int setns(int fd, int type)')

/** read(2). Unlike `readSync`, it returns -1 instead of throwing if no packet is waiting. */
export const read = libc.func('long read(int fd, void *buffer, size_t count)') as (
  fd: number,
  buffer: Buffer,
  count: number,
) => number

/** poll(2). Each entry has two words: the descriptor, then `events` (low half) and `revents` (high half). */
export const poll = libc.func('int poll(void *entries, unsigned long count, int timeout)') as (
  entries: Int32Array,
  count: number,
  timeoutMs: number,
) => number

/** Moves the calling thread into the network namespace that `fd` refers to. */
export function enterNetworkNamespace(fd: number): void {
  if (setns(fd, CLONE_NEWNET) !== 0) throw new Error(`setns failed with errno ${koffi.errno()}`)
}

/** Creates a TUN interface in the thread's network namespace and returns its non-blocking descriptor. */
export function openTunInterface(name: string): number {
  const fd = openSync('/dev/net/tun', constants.O_RDWR | constants.O_NONBLOCK)
  // struct ifreq: a name of 16 bytes, then the flags.
  const request = Buffer.alloc(40)
  request.write(name)
  request.writeUInt16LE(IFF_TUN_AND_NO_PI, 16)
  if (ioctl(fd, TUNSETIFF, request) !== 0) throw new Error(`TUNSETIFF failed with errno ${koffi.errno()}`)
  return fd
}
