// Fetches the announce URLs that replicas advertise at /stats. Replicas that do not respond quickly are
// skipped.

const STATS_REQUEST_TIMEOUT_MS = 3000
const MAX_URLS_PER_REPLICA = 16

/**
 * Returns the announce URLs of the replicas at these base URLs, in order and without duplicates. If none
 * responds, falls back to the first base URL's /announce.
 */
export async function fetchAnnounceUrls(urls: readonly string[]): Promise<readonly string[]> {
  const advertised = await Promise.all(urls.map(fetchReplicaAnnounceUrls))
  const all = [...new Set(advertised.flat())]
  return all.length > 0 ? all : [`${urls[0]}/announce`]
}

async function fetchReplicaAnnounceUrls(url: string): Promise<readonly string[]> {
  try {
    const response = await fetch(`${url}/stats`, {
      headers: { accept: 'application/json' },
      signal: AbortSignal.timeout(STATS_REQUEST_TIMEOUT_MS),
    })
    const { announce } = (await response.json()) as { announce?: unknown }
    const list = Array.isArray(announce) ? announce : []
    return list
      .filter((item): item is string => typeof item === 'string' && URL.canParse(item))
      .slice(0, MAX_URLS_PER_REPLICA)
  } catch {
    return []
  }
}
