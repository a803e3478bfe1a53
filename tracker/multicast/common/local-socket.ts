// Opens a node:dgram socket for a low-volume multicast group, bound to one interface by sockets.ts. Datagrams
// from off-link senders are dropped. The receive rate is limited, because parsing a message costs more than
// sending one.

import { createSocket, type Socket } from 'node:dgram'
import type { Endpoint } from '@skep/cli/options/values.ts'
import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { CidrSet } from '../../frontend/udp/socket/networks.ts'
import type { SidecarEventCounts } from './counters.ts'
import type { NetworkInterface } from './links.ts'
import { openMulticastSocketFd } from './sockets.ts'

/** Maximum bytes processed per socket and second. This is many times the traffic of a busy link. */
const MAX_RECEIVED_BYTES_PER_SECOND = 128 << 10
const SECOND_MS = 1000

/** Handles a received multicast datagram. `from.address` has no IPv6 zone suffix such as `%eth0`. */
export type DatagramHandler = (
  bytes: Uint8Array,
  from: { readonly address: string; readonly port: number },
) => void

/**
 * Opens a socket that joins a multicast group on one network interface. `hops` is the TTL of outgoing
 * datagrams. Throws `SocketError`.
 */
export function openLanMulticastSocket(
  link: NetworkInterface,
  group: Endpoint,
  hops: number,
  counts: SidecarEventCounts,
  onDatagram: DatagramHandler,
): Socket {
  const onLink = new CidrSet([
    ...link.addresses.map((item) => `${item.address}/${item.prefixLength}`),
    'fe80::/10',
  ])
  const socket = createSocket(group.host.includes(':') ? 'udp6' : 'udp4')
  let sinceMs = 0
  let read = 0
  socket.on('message', (bytes, from) => {
    const now = performance.now()
    if (now - sinceMs >= SECOND_MS) {
      sinceMs = now
      read = 0
    }
    read += bytes.length
    if (read > MAX_RECEIVED_BYTES_PER_SECOND) {
      counts.lsdMdnsDropped++
      return
    }
    const address = from.address.split('%')[0]!
    const words = new Int32Array(mappedAddress(address)!.buffer)
    if (onLink.has(words[0]!, words[1]!, words[2]!, words[3]!))
      onDatagram(bytes, { address, port: from.port })
  })
  socket.bind({ fd: openMulticastSocketFd(link, group, hops) })
  // Ignore socket errors. If the interface disappears, the sidecar notices and closes the socket.
  socket.on('error', () => {})
  return socket
}
