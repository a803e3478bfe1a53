// Network namespaces and TUN interfaces, from which the benchmarks build an emulated Internet.

import { constants, openSync } from 'node:fs'
import { checked, declareFunction } from './koffi.ts'
import { ioctl } from './sockets.ts'

const TUNSETIFF = 0x400454ca
const IFF_TUN_AND_NO_PI = 0x1001
const CLONE_NEWNET = 0x40000000

const setns = declareFunction('int setns(int fd, int type)')

/** Moves the calling thread into the network namespace that `fd` refers to. */
export function enterNetworkNamespace(fd: number): void {
  checked(setns(fd, CLONE_NEWNET), 'setns')
}

/** Creates a TUN interface in the thread's network namespace and returns its non-blocking descriptor. */
export function openTunInterface(name: string): number {
  const fd = openSync('/dev/net/tun', constants.O_RDWR | constants.O_NONBLOCK)
  // struct ifreq: a name of 16 bytes, then the flags.
  const request = Buffer.alloc(40)
  request.write(name)
  request.writeUInt16LE(IFF_TUN_AND_NO_PI, 16)
  checked(ioctl(fd, TUNSETIFF, request), 'TUNSETIFF')
  return fd
}
