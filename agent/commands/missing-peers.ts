// Finds out why a download has no peers.

import { once } from 'node:events'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { peersInMagnetLink } from '../session/sources.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'

const MAX_PROBED_PEERS = 4
const PROBE_TIMEOUT_MS = 3000

/**
 * Returns what the addresses in the link do with a TCP connection, and the errors of the trackers. The result
 * is empty if a peer is connected.
 */
export async function explainMissingPeers(
  handle: TorrentHandle,
  source: string | Uint8Array,
): Promise<string[]> {
  const hasPeers = () => handle.toStatusRow().peers > 0
  if (hasPeers()) return []
  const peers = peersInMagnetLink(typeof source === 'string' ? source : null).slice(0, MAX_PROBED_PEERS)
  const results = await Promise.all(
    peers.map(async ({ address, port }) => {
      const socket = handle.context.network.connect({ host: address, port })
      const result = await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) }).then(
        () => 'accepts connections, but has not sent this torrent',
        ({ code }) =>
          code === 'ECONNREFUSED'
            ? 'refuses connections: the share has ended, or a firewall blocks it'
            : 'cannot be reached: it is offline or probably blocked by a NAT or firewall, and Skep has no relay',
      )
      socket.destroy()
      return `The sender at ${address} port ${port} ${result}.`
    }),
  )
  const { trackerError } = handle.toStatusRow()
  if (handle.record.tiers.flat().some((url) => /^wss?:/i.test(url)))
    results.push(
      'If the sender is a browser, this link needs WebRTC, which Skep lacks. Use a WebTorrent client.',
    )
  else if (trackerError && peers.length === 0)
    results.push(sanitizeForTerminal(`No tracker works: ${trackerError}`))
  return hasPeers() ? [] : results
}
