// Reports the agent's name, and the name and size of its published torrents, to a Skep tracker's gRPC/Connect
// API (docs/reference/tracker-api.md). Reports are best effort, because other trackers have no such API and a
// cluster may deny access.

import { request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import { setTimeout } from 'node:timers/promises'
import { type Metainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { sanitizePublishedName } from '@skep/wire/tracker/published-name.ts'
import { hostPortOf } from '../network/address-policy.ts'
import type { SessionContext } from '../session/context.ts'
import type { Session } from '../session/session.ts'

const TRACKER_API_PATH_PREFIX = '/skep.tracker.v1.Tracker/'
const API_CALL_TIMEOUT_MS = 10_000
/**
 * Initial retry delay for reporting the name, and the maximum delay while there is no torrent to announce, in
 * milliseconds. The delay doubles each time.
 */
const [FIRST_NAME_REPORT_RETRY_MS, MAX_IDLE_RETRY_MS] = [500, 60_000]
/** HTTP statuses of a server without the tracker API: Not Found, Method Not Allowed, Not Implemented. */
const NO_API_HTTP_STATUSES: readonly unknown[] = [404, 405, 501]
/**
 * Interval at which the agent's name is reported again. A tracker replica forgets it after three intervals.
 */
const NAME_REPORT_INTERVAL_MS = 10 * 60_000

/** An API endpoint: its origin, such as `http://127.0.0.1:8168`, and its passkey or null. */
export type ApiEndpoint = { readonly origin: string; readonly passkey: string | null }

/** Returns the distinct endpoints among `origins` and the origins of the HTTP trackers in `urls`. */
export function distinctApiEndpoints(origins: readonly string[], urls: readonly string[]): ApiEndpoint[] {
  const passkeys = new Map<string, string | null>(origins.map((origin) => [origin, null]))
  for (const url of urls)
    if (/^https?:/i.test(url) && URL.canParse(url)) passkeys.set(new URL(url).origin, skepPasskeyOf(url))
  return [...passkeys].map(([origin, passkey]) => ({ origin, passkey }))
}

export function reportPublishedTorrent(
  context: SessionContext,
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
  }
  const reportTo = async (service: ApiEndpoint): Promise<void> => {
    const { network, peerManager } = context
    // `Publish` also registers the agent as a seeder, so it needs the same port as an announce.
    const [address = ''] = await network.lookup(hostPortOf(service.origin)?.host ?? '').catch(() => [])
    const port = network.announcedPort(peerManager.listenPort, address)
    for (const infoHash of swarmHashes(metainfo))
      void callTrackerApi(context, service, 'Publish', { ...request, port, infoHash: infoHash.toBase64() })
  }
  for (const service of services) void reportTo(service)
}

/**
 * Periodically reports the agent's name until the returned function is called. It sends a query-only
 * `Announce` (port 0) for a torrent that these trackers already know. After a failure it retries with backoff
 * and the next torrent. It gives up on servers that lack the method.
 */
export function startReportingAgentName(
  session: Session,
  services: readonly ApiEndpoint[],
  peerName: string,
): () => void {
  const ended = new AbortController()
  const reportTo = async (service: ApiEndpoint): Promise<void> => {
    let [waitMs, failures] = [FIRST_NAME_REPORT_RETRY_MS, 0]
    while (await setTimeout(waitMs, true, { signal: ended.signal }).catch(() => false)) {
      const announced = [...session.torrents.values()].filter(
        ({ swarm, state }) => !swarm.isUnlisted && ['downloading', 'stalled', 'seeding'].includes(state),
      )
      const infoHash = announced[failures % announced.length]?.record.infoHash
      if (infoHash === undefined) {
        waitMs = Math.min(2 * waitMs, MAX_IDLE_RETRY_MS)
        continue
      }
      const outcome = await callTrackerApi(session.context, service, 'Announce', {
        peerName,
        infoHash,
        numwant: 0,
      })
      if (NO_API_HTTP_STATUSES.includes(outcome)) return
      if (outcome !== 200) failures++
      waitMs = Math.min(
        outcome === 200 ? NAME_REPORT_INTERVAL_MS : FIRST_NAME_REPORT_RETRY_MS * 2 ** failures,
        NAME_REPORT_INTERVAL_MS,
      )
    }
  }
  for (const service of services) void reportTo(service)
  return () => ended.abort()
}

/** Calls an API method. Resolves to the HTTP status, or to an error message if there was no response. */
async function callTrackerApi(
  { peerManager, signer, log, network }: SessionContext,
  { origin, passkey }: ApiEndpoint,
  method: string,
  request: object,
): Promise<number | string> {
  const credentials = passkey === null ? {} : { passkey }
  const body = Buffer.from(
    JSON.stringify({ ...request, ...credentials, peerId: peerManager.peerId.toBase64() }),
  )
  const signed = passkey === null ? signer?.signatureHeaders(TRACKER_API_PATH_PREFIX + method, body) : {}
  const isSecure = origin.startsWith('https:')
  const options = {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...signed },
    agent: network.createHttpAgents()[isSecure ? 'https:' : 'http:'],
    signal: AbortSignal.timeout(API_CALL_TIMEOUT_MS),
  }
  // Redirects are not followed, so that only the tracker that the user configured is contacted.
  const outcome = await new Promise<number | string>((resolve) =>
    (isSecure ? requestHttps : requestHttp)(origin + TRACKER_API_PATH_PREFIX + method, options)
      .on('response', (response) => resolve(response.destroy().statusCode ?? 0))
      .on('error', ({ message }) => resolve(message))
      .on('close', () => resolve('the connection was closed before a response'))
      .end(body),
  )
  log.debug({ service: origin, method, outcome }, 'called the tracker API')
  return outcome
}
