// Probes a tracker over HTTP to see whether it accepts a new peer.

const HTTP_PORT = 8168
const RESPONSE_TIMEOUT_MS = 10_000

export function announcePath(hash: string, extraQuery: string): string {
  return `/announce?info_hash=${hash}&peer_id=-XX0000-000000000000&port=7777&left=1&compact=1&${extraQuery}`
}

let probeCount = 0

export type ProbeResult = 'stored' | 'busy' | 'refused' | 'nothing'

/**
 * Announces a peer and classifies the response. By default it uses a new info hash, so that no client finds
 * the peer.
 */
export async function probeAnnounce(
  address: string,
  hash = `knock${String(probeCount++).padStart(15, '0')}`,
): Promise<ProbeResult> {
  const url = `http://${address}:${HTTP_PORT}${announcePath(hash, 'event=started')}`
  const response = await fetch(url, {
    headers: { connection: 'close' },
    signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
  }).catch(() => undefined)
  const text = await response?.text().catch(() => undefined)
  if (response === undefined || text === undefined) return 'nothing'
  if (response.status === 503) return 'busy'
  return text.includes('failure reason') ? 'refused' : 'stored'
}
