// Finds out why a download has no peers.

import { once } from 'node:events'
import { ExitError } from '@skep/runtime/command.ts'
import { UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { peersInMagnetLink } from '../session/sources.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'

const MAX_PROBED_PEERS = 4
const PROBE_TIMEOUT_MS = 3000
const REFUSES = 'refuses connections: the share has ended, or a firewall blocks it'

/**
 * Returns what the addresses in the link do with a TCP connection, and the errors of the trackers. The result
 * is empty if a peer is connected. Rejects if all addresses refuse and there is no other source of peers.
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
            ? REFUSES
            : 'cannot be reached: it is offline or probably blocked by a NAT or firewall, and Skep has no relay',
      )
      socket.destroy()
      return `The sender at ${address} port ${port} ${result}.`
    }),
  )
  if (hasPeers()) return []
  const { trackerError } = handle.toStatusRow()
  const trackers = handle.record.tiers.flat()
  // The link of an unlisted share names the sender as its tracker, unless the sender has named another.
  const isSender = (url: string) => peers.some(({ address, port }) => url.includes(`//${address}:${port}/`))
  if (
    handle.record.unlisted &&
    trackers.length > 0 &&
    trackers.every(isSender) &&
    results.every((line) => line.includes(REFUSES))
  )
    throw new ExitError(results.join('\n'), UNAVAILABLE)
  if (trackers.some((url) => /^wss?:/i.test(url)))
    results.push(
      'If the sender is a browser, this link needs WebRTC, which Skep lacks. Use a WebTorrent client.',
    )
  else if (trackerError && peers.length === 0)
    results.push(sanitizeForTerminal(`No tracker works: ${trackerError}`))
  return results
}
