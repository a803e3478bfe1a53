// The WebTorrent tracker protocol: JSON over WebSocket, with hashes and IDs as Latin-1 strings of one
// character per byte. It has no specification, so this follows `bittorrent-tracker`. An announce may carry
// WebRTC offers, which the tracker forwards to other browsers. Their WebRTC answers also arrive as announces.
// Invalid messages yield an error description.

import type { Message } from '../json.ts'
import type { offerSchema, torrentRequestSchema } from './web-request.ts'

/** Maximum message size in bytes. It fits ten offers from a browser with many addresses. */
export const MAX_WEB_MESSAGE_BYTES = 64 * 1024
/** Maximum number of offers accepted per announce. Clients send 5 to 10. */
export const MAX_OFFERS = 10
/** Maximum announce interval of a browser, in seconds. It meets other peers only through announces. */
export const MAX_WEB_INTERVAL_SECONDS = 120
/** Maximum number of torrents per scrape. */
const MAX_WEB_SCRAPE_HASHES = 256
/** Maximum length of the SDP (RFC 8866) in an offer or answer, in characters. */
const MAX_SDP_LENGTH = 32 * 1024
/** Maximum length of a client-chosen offer ID. All known clients use 20 characters. */
const MAX_OFFER_ID_LENGTH = 64

export type Offer = Message<typeof offerSchema>

/** A client's request. `infoHash`, `peerId` and `to` are 20-character Latin-1 strings. */
export type WebRequest =
  Message<typeof torrentRequestSchema> | { readonly kind: 'scrape'; readonly infoHashes: readonly string[] }

/**
 * An invalid message. `reason` is the error text. `action` and `infoHash` let the client match the failure
 * to its request.
 */
export type WebRequestError = {
  readonly kind: 'error'
  readonly reason: string
  readonly action: string
  readonly infoHash: string
}

type JsonFields = Readonly<Record<string, unknown>>

/**
 * The number of an announce's offers that are malformed or beyond a limit. It is absent if there are none.
 */
type IgnoredOffers = { readonly ignoredOfferCount?: number }

export function readWebRequest(text: string): (WebRequest & IgnoredOffers) | WebRequestError {
  let message: unknown
  try {
    message = JSON.parse(text)
  } catch {
    return requestError('invalid JSON')
  }
  if (typeof message !== 'object' || message === null) return requestError('the message is not a JSON object')
  const fields = message as JsonFields
  if (fields.action === 'scrape') return parseScrape(fields)
  if (fields.action !== 'announce') return requestError('action must be announce or scrape')
  const { info_hash: infoHash, peer_id: peerId } = fields
  if (!is20ByteString(infoHash)) return requestError('info_hash must have 20 bytes', 'announce')
  if (!is20ByteString(peerId)) return requestError('peer_id must have 20 bytes', 'announce', infoHash)
  return fields.answer === undefined || fields.answer === null
    ? parseAnnounce(fields, infoHash, peerId)
    : parseAnswer(fields, infoHash, peerId)
}

function requestError(reason: string, action = '', infoHash = ''): WebRequestError {
  return {
    kind: 'error',
    reason,
    action,
    infoHash,
  }
}

/** True for a 20-character Latin-1 string. */
function is20ByteString(value: unknown): value is string {
  return typeof value === 'string' && value.length === 20 && /^[\0-\xff]*$/.test(value)
}

function parseAnnounce(fields: JsonFields, infoHash: string, peerId: string): WebRequest & IgnoredOffers {
  const { event, left, offers, numwant, downloaded, uploaded } = fields
  const known = event === 'started' || event === 'stopped' || event === 'completed'
  const offerList = Array.isArray(offers) ? offers : []
  const maxOffers = Math.min(MAX_OFFERS, typeof numwant === 'number' && numwant >= 0 ? numwant : MAX_OFFERS)
  const validOffers = offerList.slice(0, maxOffers).flatMap((each: unknown) => {
    const { offer, offer_id } = (each ?? {}) as JsonFields
    return parseOffer(offer, 'offer', offer_id) ?? []
  })
  const ignoredOfferCount = offerList.length - validOffers.length
  return {
    kind: 'announce',
    infoHash,
    peerId,
    event: known ? event : 'none',
    // A client that does not know the size yet (magnet link) sends null.
    seeder: (typeof left === 'number' || typeof left === 'string') && left !== '' && Number(left) === 0,
    downloadedBytes: parseByteCount(downloaded),
    uploadedBytes: parseByteCount(uploaded),
    offers: validOffers,
    ...(ignoredOfferCount > 0 && { ignoredOfferCount }),
  }
}

function parseByteCount(raw: unknown): number {
  return typeof raw === 'number' && Number.isSafeInteger(raw) && raw > 0 ? raw : 0
}

/** Validates a session description and keeps only its ID and SDP. Returns null if it is invalid. */
function parseOffer(description: unknown, type: string, id: unknown): Offer | null {
  const raw = (description ?? {}) as JsonFields
  if (raw.type !== type || typeof raw.sdp !== 'string' || raw.sdp.length > MAX_SDP_LENGTH) return null
  return typeof id === 'string' && id !== '' && id.length <= MAX_OFFER_ID_LENGTH ? { id, sdp: raw.sdp } : null
}

function parseAnswer(fields: JsonFields, infoHash: string, peerId: string): WebRequest | WebRequestError {
  const { to_peer_id: to } = fields
  const offer = parseOffer(fields.answer, 'answer', fields.offer_id)
  if (!is20ByteString(to)) return requestError('to_peer_id must have 20 bytes', 'announce', infoHash)
  if (offer === null)
    return requestError('answer must be a WebRTC answer and needs an offer_id', 'announce', infoHash)
  return { kind: 'answer', infoHash, peerId, to, offer }
}

function parseScrape({ info_hash: requested }: JsonFields): WebRequest | WebRequestError {
  const infoHashes: unknown[] = Array.isArray(requested) ? requested : [requested]
  if (infoHashes.length === 0 || !infoHashes.every(is20ByteString))
    return requestError('info_hash must be a 20-byte string or a list of them', 'scrape')
  if (infoHashes.length > MAX_WEB_SCRAPE_HASHES)
    return requestError(`a scrape can have at most ${MAX_WEB_SCRAPE_HASHES} info-hashes`, 'scrape')
  return { kind: 'scrape', infoHashes }
}

export type WebCounts = { readonly seeders: number; readonly leechers: number; readonly completed: number }

export function announceReply(
  infoHash: string,
  { seeders, leechers, completed }: WebCounts,
  interval: number,
): string {
  return JSON.stringify({
    action: 'announce',
    info_hash: infoHash,
    interval,
    complete: seeders,
    incomplete: leechers,
    downloaded: completed,
  })
}

export function scrapeReply(files: ReadonlyMap<string, WebCounts>, interval: number): string {
  return JSON.stringify({
    action: 'scrape',
    files: Object.fromEntries(
      [...files].map(([infoHash, { seeders, leechers, completed }]) => [
        infoHash,
        { complete: seeders, incomplete: leechers, downloaded: completed },
      ]),
    ),
    flags: { min_request_interval: interval },
  })
}

/**
 * Encodes a message that only sets the announce interval. After a reconnect, WebTorrent has no announce timer
 * until a message without a failure gives it one.
 */
export function intervalReply(infoHash: string, interval: number): string {
  return JSON.stringify({ action: 'announce', info_hash: infoHash, interval })
}

/**
 * Encodes a failure. WebTorrent displays the reason and ignores the interval. libtorrent 2.1 ignores the
 * reason, and does not announce again without an interval.
 */
export function failureReply(reason: string, action: string, infoHash: string): string {
  return JSON.stringify({
    ...(action === '' ? {} : { action }),
    'failure reason': reason,
    interval: MAX_WEB_INTERVAL_SECONDS,
    ...(infoHash === '' ? {} : { info_hash: infoHash }),
  })
}

/** Encodes a WebRTC offer or answer from `peerId` for forwarding to another browser. */
export function encodeForwardedSignal(
  type: 'offer' | 'answer',
  infoHash: string,
  peerId: string,
  { id, sdp }: Offer,
): string {
  const description = { type, sdp }
  // A computed key would make this several times slower.
  return JSON.stringify(
    type === 'offer'
      ? { offer: description, action: 'announce', info_hash: infoHash, peer_id: peerId, offer_id: id }
      : { answer: description, action: 'announce', info_hash: infoHash, peer_id: peerId, offer_id: id },
  )
}
