// Reports the agent's name, and the name and size of its published torrents, to a Skep tracker's gRPC/Connect
// API (docs/reference/tracker-api.md). Reports are best effort, because other trackers have no such API and a
// cluster may deny access.

import { setTimeout } from 'node:timers/promises'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { sanitizePublishedName } from '@skep/wire/tracker/published-name.ts'
import type { SessionContext } from './context.ts'

const SERVICE_PATH = '/skep.tracker.v1.Tracker/'
const TIMEOUT_MS = 10_000
/**
 * Initial retry delay for reporting the name, and the maximum delay while there is no torrent to announce, in
 * milliseconds. The delay doubles each time.
 */
const [FIRST_RETRY_MS, MAX_IDLE_RETRY_MS] = [500, 60_000]
/** HTTP statuses of a server without the tracker API: Not Found, Method Not Allowed, Not Implemented. */
const UNSUPPORTED_STATUSES: readonly unknown[] = [404, 405, 501]
/**
 * Interval at which the agent's name is reported again. A tracker replica forgets it after three intervals.
 */
const NAME_REFRESH_MS = 10 * 60_000

type ApiCallContext = Pick<SessionContext, 'peers' | 'signer' | 'log'>

/** An API endpoint: its origin, such as `http://127.0.0.1:8168`, and its passkey or null. */
export type ApiEndpoint = { readonly origin: string; readonly passkey: string | null }

/** Returns the distinct endpoints among `origins` and the origins of the HTTP trackers in `urls`. */
export function distinctApiEndpoints(origins: readonly string[], urls: readonly string[]): ApiEndpoint[] {
  const passkeys = new Map<string, string | null>(origins.map((origin) => [origin, null]))
  for (const url of urls)
    if (/^https?:/i.test(url) && URL.canParse(url)) passkeys.set(new URL(url).origin, skepPasskeyOf(url))
  return [...passkeys].map(([origin, passkey]) => ({ origin, passkey }))
}

export function reportPublication(
  caller: ApiCallContext,
  services: readonly ApiEndpoint[],
  metainfo: Metainfo,
): void {
  const { sizeBytes, pieceLengthBytes, filesCount } = metainfo
  const request = {
    name: sanitizePublishedName(metainfo.name),
    sizeBytes: String(sizeBytes),
    pieceLengthBytes,
    filesCount,
    private: metainfo.private,
    port: caller.peers.port,
  }
  for (const service of services)
    for (const infoHash of swarmHashes(metainfo))
      void callTrackerApi(caller, service, 'Publish', { ...request, infoHash: infoHash.toBase64() })
}

/**
 * Periodically reports the agent's name until the returned function is called. It sends a query-only
 * `Announce` (port 0) for a torrent that these trackers already know. After a failure it retries with backoff
 * and the next torrent. It gives up on servers that lack the method.
 */
export function reportAgentName(
  caller: ApiCallContext,
  services: readonly ApiEndpoint[],
  peerName: string,
  torrents: () => Iterable<TorrentRow>,
): () => void {
  const ended = new AbortController()
  const reportTo = async (service: ApiEndpoint): Promise<void> => {
    let [waitMs, failures] = [FIRST_RETRY_MS, 0]
    while (await setTimeout(waitMs, true, { signal: ended.signal }).catch(() => false)) {
      const announced = [...torrents()].filter(isAnnounced)
      const infoHash = announced[failures % announced.length]?.infoHash.slice(0, 40)
      if (infoHash === undefined) {
        waitMs = Math.min(2 * waitMs, MAX_IDLE_RETRY_MS)
        continue
      }
      const outcome = await callTrackerApi(caller, service, 'Announce', { peerName, infoHash, numwant: 0 })
      if (UNSUPPORTED_STATUSES.includes(outcome)) return
      if (outcome !== 200) failures++
      waitMs = Math.min(outcome === 200 ? NAME_REFRESH_MS : FIRST_RETRY_MS * 2 ** failures, NAME_REFRESH_MS)
    }
  }
  for (const service of services) void reportTo(service)
  return () => ended.abort()
}

const isAnnounced = (row: TorrentRow): boolean =>
  !row.private && (row.state === 'downloading' || row.state === 'seeding')

/** Calls an API method. Resolves to the HTTP status, or to an error message if there was no response. */
async function callTrackerApi(
  { peers, signer, log }: ApiCallContext,
  { origin, passkey }: ApiEndpoint,
  method: string,
  request: object,
): Promise<number | string> {
  // Trackers up to 0.4.0 know the passkey field only by its deprecated name, which newer ones still accept.
  const credentials = passkey === null ? {} : { ticket: passkey }
  const body = Buffer.from(JSON.stringify({ ...request, ...credentials, peerId: peers.peerId.toBase64() }))
  const signed = passkey === null ? signer?.signatureHeaders(SERVICE_PATH + method, body) : {}
  const response = await fetch(origin + SERVICE_PATH + method, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...signed },
    body,
    // Contact only the host that the user configured.
    redirect: 'error',
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((error: Error) => error)
  const outcome = response instanceof Error ? response.message : response.status
  if (!(response instanceof Error)) await response.body?.cancel().catch(() => {})
  log.debug({ service: origin, method, outcome }, 'called the tracker API')
  return outcome
}
