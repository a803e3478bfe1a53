// Matches the tracker's URL paths: `/announce` and `/scrape`, also with the suffix `.php`. A passkey can be
// in the path as `/t/PASSKEY/announce`, or as `/PASSKEY/announce` or `/announce/PASSKEY` as on other private
// trackers. It is equivalent to the query parameters `t` and `passkey`, and is converted to the former.

import { PASSKEY_SYNTAX } from '../../swarm/credentials/passkey-hash.ts'

/** A matched tracker route. `passkey` is the passkey in the path, or null if there is none. */
export type TrackerRoute = { readonly name: 'announce' | 'scrape'; readonly passkey: string | null }

const ENDPOINTS = ['announce', 'announce.php', 'scrape', 'scrape.php']
const PASSKEY_PREFIX = '/t/'
/** The WebSocket path of PeerTube's player. */
const PEERTUBE_PATH = '/tracker/socket'

/**
 * The prefixes that a reverse proxy must forward. No page or API is below them. They cover all paths except
 * `/PASSKEY/announce` and a WebSocket at `/`, which no prefix can tell from the pages.
 */
export const TRACKER_PATH_PREFIXES = [...ENDPOINTS.map((name) => `/${name}`), PASSKEY_PREFIX, PEERTUBE_PATH]

export function matchTrackerRoute(path: string): TrackerRoute | null {
  const [, prefixed, before, endpoint, after] = TRACKER_ROUTE.exec(path) ?? []
  if (endpoint === undefined || (after !== undefined && (prefixed ?? before) !== undefined)) return null
  const name = endpoint.startsWith('announce') ? 'announce' : 'scrape'
  return { name, passkey: prefixed ?? before ?? after ?? null }
}
const TRACKER_ROUTE = new RegExp(
  `^(?:${PASSKEY_PREFIX}([^/]*)|/(${PASSKEY_SYNTAX}))?/(${ENDPOINTS.join('|').replaceAll('.', '\\.')})(?:/(${PASSKEY_SYNTAX}))?$`,
)

export function isWebSocketPath(path: string): boolean {
  return path === '/' || path === PEERTUBE_PATH || matchTrackerRoute(path)?.name === 'announce'
}

/** Appends the passkey from the path to the query. It overrides a passkey in the query. */
export function appendPasskeyToQuery(query: string, passkey: string | null): string {
  return passkey === null ? query : `${query}&t=${passkey}`
}

const ABSOLUTE_TARGET = /^https?:\/\/([^/?#]+)\/?/i

/**
 * Splits a request target (RFC 9112, section 3.2). `authority` is null unless the target is an absolute URL.
 * The path is percent-decoded, because encoded and plain characters are equivalent (RFC 3986, section
 * 6.2.2.2).
 */
export function parseTarget(target: string): { authority: string | null; path: string; query: string } {
  const absolute = ABSOLUTE_TARGET.exec(target)
  const relative = absolute === null ? target : `/${target.slice(absolute[0].length)}`
  const mark = relative.indexOf('?')
  const path = (mark < 0 ? relative : relative.slice(0, mark)).replace(/%([0-9a-f]{2})/gi, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  )
  return { authority: absolute?.[1] ?? null, path, query: mark < 0 ? '' : relative.slice(mark + 1) }
}
