// Selects BBR congestion control for TCP connections. Unlike the usual default, CUBIC, it does not fill the
// router's buffer, so an upload adds little latency to other traffic.

import type { Socket } from 'node:net'
import { descriptorOf } from '@skep/native/node-sockets.ts'
import { trySetOption } from '@skep/native/sockets.ts'

/**
 * Switches a connected socket to BBR. Returns false and leaves the socket unchanged without native
 * calls, or if BBR is not in `net.ipv4.tcp_allowed_congestion_control` and the process is unprivileged.
 */
export function useBbr(socket: Socket): boolean {
  const fd = descriptorOf(socket)
  return fd !== null && trySetOption(fd, 'TCP_CONGESTION', 'bbr')
}
