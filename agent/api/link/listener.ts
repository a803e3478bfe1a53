// The link port: a listener that serves only short links. It does not use --bind-interface or --proxy, so
// links work while the peers' traffic stays in the VPN.

import { HandshakeLimiter } from '@skep/runtime/limits/handshake-limits.ts'
import type { Endpoint } from '@skep/runtime/options/values.ts'
import { DIRECT_NETWORK } from '../../network/network.ts'
import { listenTcp } from '../../network/transport/tcp.ts'
import type { PeerTransport } from '../../network/transport/transport.ts'
import { MAX_HTTP_REQUEST_BYTES } from '../../peer/connection-manager.ts'
import type { LinkServer } from './server.ts'

/** The limits of connections without a valid link. One address may fill them, because it can be a proxy. */
const PENDING_LIMITS = { maxPendingHandshakes: 256, maxPendingPerIpNetwork: 256, timeoutMs: 10_000 }

/** Resolves to a function that closes the port and its connections. Rejects if binding fails. */
export async function openLinkPort({ host, port }: Endpoint, links: LinkServer): Promise<() => void> {
  const transports = new Set<PeerTransport>()
  const pending = new HandshakeLimiter<PeerTransport>(
    PENDING_LIMITS,
    (transport) => transport.close(),
    () => false,
  )
  const accept = (transport: PeerTransport): void => {
    const stream = transport.toStream!(MAX_HTTP_REQUEST_BYTES).once('close', () => {
      transports.delete(transport)
      pending.remove(transport)
    })
    transports.add(transport)
    pending.add(transport, transport.address)
    links.serve(stream, transport.address, () => pending.remove(transport))
  }
  const server = await listenTcp(DIRECT_NETWORK, host, port, () => true, accept)
  return () => {
    server.close()
    for (const transport of transports) transport.close()
  }
}
