// Sockets for UDP tracker requests: one per address family for the whole process, opened on first use. The
// protocol logic is in udp-requests.ts.

import { randomInt } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import type { TrackerHosts } from './hosts.ts'
import { type Endpoint, type UdpRequestSpec, UdpRequestStateMachine } from './udp-requests.ts'

/** Receive buffer size. Responses for 1,000 torrents may arrive at once. */
const RECEIVE_BUFFER_BYTES = 1 << 20
const MAX_TIMER_DELAY_MS = 60_000

export type UdpTrackerClient = {
  /** Starts a request. Returns a function that cancels it. */
  startRequest(spec: UdpRequestSpec): () => void
  close(): void
}

export function openUdpTrackerClient(hosts: TrackerHosts): UdpTrackerClient {
  const sockets = new Map<4 | 6, Socket>()
  let timer: NodeJS.Timeout | undefined
  let dueMs = Number.POSITIVE_INFINITY
  const now = (): number => performance.now()
  const requests = new UdpRequestStateMachine(
    (to, bytes) => {
      socketOf(to).send(bytes, to.port, to.address, (error) => {
        if (error !== null) requests.onUnreachable(now(), to)
      })
    },
    () => randomInt(2 ** 32),
    hosts,
  )
  const socketOf = ({ address }: Endpoint): Socket => {
    const family = address.includes(':') ? 6 : 4
    const known = sockets.get(family)
    if (known !== undefined) return known
    const socket = createSocket({
      type: `udp${family}`,
      ipv6Only: family === 6,
      recvBufferSize: RECEIVE_BUFFER_BYTES,
      // Skip DNS, so that the address checked by the SSRF policy is the one used.
      lookup: (host, _options, found) => found(null, host, family),
    })
    socket.on('message', (bytes, { address: from, port }) => {
      requests.receive(now(), { address: from, port }, bytes)
      wake()
    })
    // Ignore socket errors. If the address family is unavailable, the callback of `socket.send` reports it.
    socket.on('error', () => {})
    sockets.set(family, socket)
    return socket
  }
  const wake = (): void => {
    const next = requests.runTimersAndGetNextDueMs(now())
    if (next === dueMs) return
    dueMs = next
    clearTimeout(timer)
    if (next < Number.POSITIVE_INFINITY)
      timer = setTimeout(
        () => {
          dueMs = Number.POSITIVE_INFINITY
          wake()
        },
        Math.min(MAX_TIMER_DELAY_MS, Math.max(1, next - now())),
      )
  }
  return {
    startRequest(spec) {
      const cancel = requests.request(now(), spec)
      wake()
      return cancel
    },
    close() {
      clearTimeout(timer)
      for (const socket of sockets.values()) socket.close()
      sockets.clear()
    },
  }
}
