// Builds bencoded tracker responses (BEP 3, 7, 23, 24, 31, 48) and HTTP/1.1 response framing, as strings with
// one character per byte.

import { STATUS_CODES } from 'node:http'
import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { StepMeter } from '@skep/wire/steps.ts'

/** The number of torrents in one step of a full scrape. */
export const TORRENTS_PER_STEP = 2048

/**
 * HTTP statuses of tracker responses. Failures that the user should see are sent with 200, because most
 * clients discard the body of other statuses.
 */
export const HTTP_OK = 200
export const HTTP_UNAVAILABLE = 503
/** Value of the Retry-After header in a 503 response, in seconds. */
export const RETRY_AFTER_SECONDS = 5

export type SwarmCounts = { readonly seeders: number; readonly leechers: number; readonly completed: number }

/**
 * The announce interval and the minimum interval, in seconds. The minimum limits manual re-announces, and 0
 * omits it.
 */
export type AnnounceIntervals = { intervalSeconds: number; minIntervalSeconds: number }

/** Returns the part of an announce response before the peer list, with sorted keys. */
function announceResponsePrefix(
  counts: SwarmCounts,
  externalIp: string,
  { intervalSeconds, minIntervalSeconds }: AnnounceIntervals,
): string {
  return (
    `d8:completei${counts.seeders}e10:downloadedi${counts.completed}e11:external ip${externalIp}` +
    `10:incompletei${counts.leechers}e8:intervali${intervalSeconds}e` +
    `${minIntervalSeconds === 0 ? '' : `12:min intervali${minIntervalSeconds}e`}5:peers`
  )
}

/**
 * Returns a compact announce response (BEP 23). `peers4` has 6 bytes per peer and `peers6` (BEP 7) has 18. An
 * empty `peers6` is omitted.
 */
export function compactAnnounceResponse(
  counts: SwarmCounts,
  externalIp: string,
  intervals: AnnounceIntervals,
  peers4: string,
  peers6: string,
): string {
  return (
    `${announceResponsePrefix(counts, externalIp, intervals)}${peers4.length}:${peers4}` +
    (peers6 === '' ? 'e' : `6:peers6${peers6.length}:${peers6}e`)
  )
}

/**
 * Returns an announce response in the dictionary form of BEP 3. `bytes` holds `count4` 6-byte peers at `at`,
 * followed by `count6` 18-byte peers. `peerIds` holds their 20-byte IDs in the same order. It is null if the
 * tracker stores no IDs or the client wants none.
 */
export function nonCompactAnnounceResponse(
  counts: SwarmCounts,
  externalIp: string,
  intervals: AnnounceIntervals,
  bytes: Uint8Array,
  at: number,
  count4: number,
  count6: number,
  peerIds: readonly (string | null)[] | null,
): string {
  let list = ''
  let o = at
  for (let i = 0; i < count4 + count6; i++) {
    const v6 = i >= count4
    const ip = v6 ? formatIPv6(bytes, o) : formatIPv4(bytes, o)
    o += v6 ? 16 : 4
    const id = peerIds?.[i] ?? null
    list += `d2:ip${ip.length}:${ip}${id === null ? '' : `7:peer id20:${id}`}4:porti${(bytes[o]! << 8) | bytes[o + 1]!}ee`
    o += 2
  }
  return `${announceResponsePrefix(counts, externalIp, intervals)}l${list}ee`
}

/** Returns a failure response (BEP 3). `retryMinutes` sets `retry in` (BEP 31), and 0 omits that key. */
export function bencodedFailureResponse(
  reason: string,
  intervalSeconds: number,
  retryMinutes: number,
): string {
  const retry = retryMinutes === 0 ? '' : `8:retry ini${retryMinutes}e`
  return `d14:failure reason${reason.length}:${reason}8:intervali${intervalSeconds}e${retry}e`
}

/**
 * Returns a scrape response (BEP 48). The keys of `entries` are 20-byte info_hashes. A `minRequestInterval`
 * of 0 is omitted.
 */
export function scrapeResponse(entries: Map<string, SwarmCounts>, minRequestInterval: number): string {
  return scrapeResponseAround(encodeScrapedFiles([...entries.keys()], entries), minRequestInterval)
}

/** Like `scrapeResponse`, but yields between the groups of info_hashes that have the same first byte. */
export function* longScrapeResponse(entries: Map<string, SwarmCounts>, minRequestInterval: number) {
  const groups = Map.groupBy(entries.keys(), (hash) => hash.charCodeAt(0))
  const meter = new StepMeter(TORRENTS_PER_STEP)
  const parts: string[] = []
  for (let byte = 0; byte < 256; byte++) {
    const hashes = groups.get(byte) ?? []
    if (meter.isDue(hashes.length)) yield
    parts.push(encodeScrapedFiles(hashes, entries))
  }
  return scrapeResponseAround(parts.join(''), minRequestInterval)
}

function encodeScrapedFiles(hashes: string[], entries: Map<string, SwarmCounts>): string {
  const files = hashes.sort().map((hash) => {
    const counts = entries.get(hash)!
    return `20:${hash}d8:completei${counts.seeders}e10:downloadedi${counts.completed}e10:incompletei${counts.leechers}ee`
  })
  return files.join('')
}

function scrapeResponseAround(files: string, minRequestInterval: number): string {
  const flags = minRequestInterval === 0 ? '' : `5:flagsd20:min_request_intervali${minRequestInterval}ee`
  return `d5:filesd${files}e${flags}e`
}

/** Returns a complete HTTP/1.1 response with a plain text body. `allowsAnyOrigin` adds the CORS header. */
export function httpResponse(status: number, body: string, close: boolean, allowsAnyOrigin = false): string {
  const extra =
    (allowsAnyOrigin ? 'Access-Control-Allow-Origin: *\r\n' : '') +
    (status === HTTP_UNAVAILABLE ? `Retry-After: ${RETRY_AFTER_SECONDS}\r\n` : '') +
    (close ? 'Connection: close\r\n' : '')
  return `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nContent-Type: text/plain\r\nContent-Length: ${body.length}\r\n${extra}\r\n${body}`
}
