// What a cluster is told by its typed service (docs/reference/tracker-api.md), so that it shows more than
// hashes and addresses: name and size of what was published here, and the agent's own name. Refuses: to
// insist: other trackers have no such service, and a cluster may let nobody in.

import { setTimeout } from 'node:timers/promises'
import { ticketOf } from '@skep/wire/announce-url.ts'
import type { TorrentRow } from '@skep/wire/control.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/metainfo.ts'
import { publishedName } from '@skep/wire/published-name.ts'
import type { Shared } from './shared.ts'

const CALLS = '/skep.tracker.v1.Tracker/'
const PATIENCE_MS = 10_000
/** Between two tries to tell the name, milliseconds: doubled each time; without a torrent to a minute. */
const [TRY_FIRST_MS, LOOK_MOST_MS] = [500, 60_000]
/** Not Found, Method Not Allowed, Not Implemented. */
const NO_SUCH_CALL: readonly unknown[] = [404, 405, 501]
/** A replica forgets a name after three times as long. */
const NAME_AGAIN_MS = 10 * 60_000

type Caller = Pick<Shared, 'peers' | 'signer' | 'log'>

/** `origin`: as `http://127.0.0.1:8168`; `ticket`: for it, or null. */
export type Service = { readonly origin: string; readonly ticket: string | null }

/** Each once: `origins`, and those of trackers by HTTP among the announce URLs that the user named. */
export function servicesOf(origins: readonly string[], urls: readonly string[]): Service[] {
  const tickets = new Map<string, string | null>(origins.map((origin) => [origin, null]))
  for (const url of urls)
    if (/^https?:/i.test(url) && URL.canParse(url)) tickets.set(new URL(url).origin, ticketOf(url))
  return [...tickets].map(([origin, ticket]) => ({ origin, ticket }))
}

export function tellPublication(caller: Caller, services: readonly Service[], metainfo: Metainfo): void {
  const { sizeBytes, pieceLengthBytes, filesCount } = metainfo
  const said = {
    ...{ name: publishedName(metainfo.name), sizeBytes: String(sizeBytes), pieceLengthBytes, filesCount },
    ...{ private: metainfo.private, port: caller.peers.port },
  }
  for (const service of services)
    for (const infoHash of swarmHashes(metainfo))
      void call(caller, service, 'Publish', { ...said, infoHash: infoHash.toBase64() })
}

/**
 * Now and then, until what is returned is called: an Announce that only asks (port 0), of a torrent that
 * these trackers hear of anyway. Who did not take it is told again soon, with the next torrent; who has no
 * such call is not asked again.
 */
export function tellName(
  caller: Caller,
  services: readonly Service[],
  peerName: string,
  torrents: () => Iterable<TorrentRow>,
): () => void {
  const ended = new AbortController()
  const tell = async (service: Service): Promise<void> => {
    let [waitMs, refusals] = [TRY_FIRST_MS, 0]
    while (await setTimeout(waitMs, true, { signal: ended.signal }).catch(() => false)) {
      const announced = [...torrents()].filter(isAnnounced)
      const infoHash = announced[refusals % announced.length]?.infoHash.slice(0, 40)
      if (infoHash === undefined) {
        waitMs = Math.min(2 * waitMs, LOOK_MOST_MS)
        continue
      }
      const outcome = await call(caller, service, 'Announce', { peerName, infoHash, numwant: 0 })
      if (NO_SUCH_CALL.includes(outcome)) return
      if (outcome !== 200) refusals++
      waitMs = Math.min(outcome === 200 ? NAME_AGAIN_MS : TRY_FIRST_MS * 2 ** refusals, NAME_AGAIN_MS)
    }
  }
  for (const service of services) void tell(service)
  return () => ended.abort()
}

const isAnnounced = (row: TorrentRow): boolean =>
  !row.private && (row.state === 'downloading' || row.state === 'seeding')

/** Resolves to the status of the answer, or to why none came. */
async function call(
  { peers, signer, log }: Caller,
  { origin, ticket }: Service,
  method: string,
  said: object,
): Promise<number | string> {
  const shown = ticket === null ? {} : { ticket }
  const body = Buffer.from(JSON.stringify({ ...said, ...shown, peerId: peers.peerId.toBase64() }))
  const signed = ticket === null ? signer?.headers(CALLS + method, body) : {}
  const answer = await fetch(origin + CALLS + method, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...signed },
    body,
    // Nobody but whom the user named.
    redirect: 'error',
    signal: AbortSignal.timeout(PATIENCE_MS),
  }).catch((error: Error) => error)
  const outcome = answer instanceof Error ? answer.message : answer.status
  if (!(answer instanceof Error)) await answer.body?.cancel().catch(() => {})
  log.debug({ service: origin, method, outcome }, 'called the tracker API')
  return outcome
}
