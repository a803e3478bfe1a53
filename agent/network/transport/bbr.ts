// Selects BBR congestion control for TCP connections. Unlike the usual default, CUBIC, it does not fill the
// router's buffer, so an upload adds little latency to other traffic.

import type { Socket } from 'node:net'
import { loadFfiLibrary } from '../../storage/fs/native.ts'

const IPPROTO_TCP = 6
const TCP_CONGESTION = 13
const ALGORITHM_NAME = Buffer.alloc(3, 'bbr')

/**
 * Returns 0 on success. It is null if the platform does not support it, and undefined before its first use.
 */
let setCongestionControl: ((fd: number) => number) | null | undefined

/**
 * Switches a connected socket to BBR. Returns false and leaves the socket unchanged if the system is not
 * Linux, or if BBR is not in `net.ipv4.tcp_allowed_congestion_control` and the process is unprivileged.
 */
export function useBbr(socket: Socket): boolean {
  if (setCongestionControl === undefined) {
    const ffi = loadFfiLibrary()
    const setsockopt = ffi?.bindCFunction('int setsockopt(int, int, int, uintptr_t, unsigned int)')
    setCongestionControl =
      ffi && ((fd) => setsockopt!(fd, IPPROTO_TCP, TCP_CONGESTION, ffi.addressOf(ALGORITHM_NAME), 3))
  }
  const fd = (socket as { _handle?: { fd?: number } | null })._handle?.fd ?? -1
  return fd >= 0 && setCongestionControl?.(fd) === 0
}
