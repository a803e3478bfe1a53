// Sockets for UDP tracker requests: one per address family for the whole process, opened on first use. The
// protocol logic is in udp-requests.ts.

import { randomInt } from 'node:crypto'
import { isLoopback } from '../../network/bound-interface.ts'
import { LOOPBACK_ADDRESSES, type Network } from '../../network/network.ts'
import type { UdpSocket } from '../../network/socks.ts'
import { requestBufferSizes } from '../../network/udp-port.ts'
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

export function openUdpTrackerClient(hosts: TrackerHosts, network: Network): UdpTrackerClient {
  const sockets = new Map<string, UdpSocket>()
  let timer: NodeJS.Timeout | undefined
  let dueMs = Number.POSITIVE_INFINITY
  let isClosed = false
  const now = (): number => network.now()
  const requests = new UdpRequestStateMachine(
    (to, bytes) => {
      const onSent = (error: Error | null): void => {
        if (error === null || isClosed) return
        requests.onUnreachable(now(), to)
        wake()
      }
      try {
        socketOf(to).send(bytes, to.port, to.address, onSent)
      } catch (error) {
        // The address family is unavailable.
        queueMicrotask(() => onSent(error as Error))
      }
    },
    () => randomInt(2 ** 32),
    hosts,
  )
  const socketOf = ({ address }: Endpoint): UdpSocket => {
    const family = address.includes(':') ? 6 : 4
    // Loopback trackers get their own socket. One that is bound to an interface could not reach them, and a
    // wildcard socket would be open to the network without need.
    const options = !network.isProxied && isLoopback(address) ? { address: LOOPBACK_ADDRESSES[family] } : {}
    return sockets.getOrInsertComputed(`${family} ${options.address}`, () => {
      const socket = network.openUdp(family, options)
      requestBufferSizes(socket, RECEIVE_BUFFER_BYTES)
      socket.on('message', (bytes, { address: from, port }) => {
        requests.receive(now(), { address: from, port }, bytes)
        wake()
      })
      return socket
    })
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
  const closeSockets = (): void => {
    for (const socket of sockets.values()) socket.close()
    sockets.clear()
  }
  const stopWatchingNetwork = network.onChange((change) => change === 'interface' && closeSockets())
  return {
    startRequest(spec) {
      const cancel = requests.request(now(), spec)
      wake()
      return cancel
    },
    close() {
      clearTimeout(timer)
      isClosed = true
      stopWatchingNetwork()
      closeSockets()
    },
  }
}
