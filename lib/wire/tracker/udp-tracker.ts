// The UDP tracker protocol (BEP 15) and its options (BEP 41): constants, and a simple codec for clients and
// tests. The tracker's fast path (tracker/frontend/udp/protocol/packet.ts) has its own parser. Decoding never
// throws.
//
// Requests, as offset, field and size in bytes (big-endian):
//   connect   0 magic 8, 8 action 4, 12 transaction_id 4 (16 bytes)
//   announce  0 connection_id 8, 8 action 4, 12 transaction_id 4, 16 info_hash 20, 36 peer_id 20,
// 56 downloaded 8, 64 left 8, 72 uploaded 8, 80 event 4, 84 IP address 4, 88 key 4, 92 num_want 4, 96 port 2
// (98 bytes, followed by options)
//   scrape    0 connection_id 8, 8 action 4, 12 transaction_id 4, 16 info_hash 20 each
//
// Responses:
//   connect   0 action 4, 4 transaction_id 4, 8 connection_id 8 (16 bytes)
//   announce  0 action 4, 4 transaction_id 4, 8 interval 4, 12 leechers 4, 16 seeders 4,
// 20 peers, 6 or 18 each
//   scrape    0 action 4, 4 transaction_id 4, 8 (seeders 4, completed 4, leechers 4) each
//   error     0 action 4, 4 transaction_id 4, 8 message

import { decodePeers, encodePeers, type Peer, trimPartialPeer } from '../bittorrent/compact.ts'

export const CONNECT = 0
export const ANNOUNCE = 1
export const SCRAPE = 2
export const ERROR = 3

export const EVENT_NONE = 0
export const EVENT_COMPLETED = 1
export const EVENT_STARTED = 2
export const EVENT_STOPPED = 3

/** The protocol_id of a connect request. */
export const PROTOCOL_ID = 0x41727101980n

export const CONNECT_BYTES = 16
export const ANNOUNCE_BYTES = 98
/** Size of a scrape request before its infohashes. */
export const SCRAPE_HEAD_BYTES = 16
/** Maximum number of infohashes per scrape (BEP 15). */
export const MAX_SCRAPE_HASHES = 74
export const ANNOUNCE_RESPONSE_BYTES = 20
export const SCRAPE_RESPONSE_BYTES = 8
/** Size of each entry in a scrape response. */
export const SCRAPE_ENTRY_BYTES = 12

/** BEP 41 option types. */
export const OPTION_END = 0
export const OPTION_URL_DATA = 2
const MAX_OPTION_BYTES = 255

export type ConnectRequest = { readonly kind: 'connect'; readonly transactionId: number }
export type AnnounceRequest = {
  readonly kind: 'announce'
  readonly connectionId: bigint
  readonly transactionId: number
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly downloaded: bigint
  readonly left: bigint
  readonly uploaded: bigint
  /** One of the `EVENT_` constants. Unknown values are preserved. */
  readonly event: number
  /** The IPv4 address that the client claims, or 0 for none. */
  readonly ip: number
  readonly key: number
  /** -1 selects the tracker's default. */
  readonly numWant: number
  readonly port: number
  /** Path and query of the tracker URL (BEP 41), or empty if absent. */
  readonly urlData: Uint8Array
}
export type ScrapeRequest = {
  readonly kind: 'scrape'
  readonly connectionId: bigint
  readonly transactionId: number
  readonly infoHashes: readonly Uint8Array[]
}
export type Request = ConnectRequest | AnnounceRequest | ScrapeRequest

export type UdpConnectResponse = {
  readonly kind: 'connect'
  readonly transactionId: number
  readonly connectionId: bigint
}
export type UdpAnnounceResponse = {
  readonly kind: 'announce'
  readonly transactionId: number
  readonly intervalSeconds: number
  readonly leechers: number
  readonly seeders: number
  readonly peers: readonly Peer[]
}
export type SwarmCounts = { readonly seeders: number; readonly completed: number; readonly leechers: number }
export type UdpScrapeResponse = {
  readonly kind: 'scrape'
  readonly transactionId: number
  readonly counts: readonly SwarmCounts[]
}
export type UdpErrorResponse = {
  readonly kind: 'error'
  readonly transactionId: number
  readonly message: string
}
export type UdpResponse = UdpConnectResponse | UdpAnnounceResponse | UdpScrapeResponse | UdpErrorResponse

/** The result of decoding a malformed packet. It is not a tracker's error response. */
export type UdpDecodeFailure = {
  readonly kind: 'refused'
  readonly reason: 'too short' | 'bad magic' | 'bad action' | 'truncated option' | 'bad length'
}

export function decodeFailure(reason: UdpDecodeFailure['reason']): UdpDecodeFailure {
  return { kind: 'refused', reason }
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

/**
 * Encodes a request. Throws a RangeError if an infohash or peer ID does not have 20 bytes, or if there are
 * too many infohashes.
 */
export function encodeRequest(request: Request): Uint8Array {
  switch (request.kind) {
    case 'connect': {
      const bytes = new Uint8Array(CONNECT_BYTES)
      viewOf(bytes).setBigUint64(0, PROTOCOL_ID)
      viewOf(bytes).setUint32(12, request.transactionId)
      return bytes
    }
    case 'announce':
      return encodeAnnounce(request)
    case 'scrape': {
      if (request.infoHashes.length > MAX_SCRAPE_HASHES)
        throw new RangeError('too many info-hashes for one scrape')
      const bytes = new Uint8Array(SCRAPE_HEAD_BYTES + 20 * request.infoHashes.length)
      const view = viewOf(bytes)
      view.setBigUint64(0, request.connectionId)
      view.setUint32(8, SCRAPE)
      view.setUint32(12, request.transactionId)
      request.infoHashes.forEach((infoHash, i) => {
        write20Bytes(bytes, SCRAPE_HEAD_BYTES + 20 * i, infoHash)
      })
      return bytes
    }
  }
}

function encodeAnnounce(request: AnnounceRequest): Uint8Array {
  const options = encodeUrlData(request.urlData)
  const bytes = new Uint8Array(ANNOUNCE_BYTES + options.length)
  const view = viewOf(bytes)
  view.setBigUint64(0, request.connectionId)
  view.setUint32(8, ANNOUNCE)
  view.setUint32(12, request.transactionId)
  write20Bytes(bytes, 16, request.infoHash)
  write20Bytes(bytes, 36, request.peerId)
  view.setBigUint64(56, request.downloaded)
  view.setBigUint64(64, request.left)
  view.setBigUint64(72, request.uploaded)
  view.setUint32(80, request.event)
  view.setUint32(84, request.ip)
  view.setUint32(88, request.key)
  view.setInt32(92, request.numWant)
  view.setUint16(96, request.port)
  bytes.set(options, ANNOUNCE_BYTES)
  return bytes
}

function write20Bytes(bytes: Uint8Array, at: number, hash: Uint8Array): void {
  if (hash.length !== 20) throw new RangeError(`invalid hash length: ${hash.length} bytes; expected 20`)
  bytes.set(hash, at)
}

/** Encodes URL data as BEP 41 options followed by an end marker. Empty data yields no bytes. */
export function encodeUrlData(data: Uint8Array): Uint8Array {
  if (data.length === 0) return new Uint8Array(0)
  const parts = Math.ceil(data.length / MAX_OPTION_BYTES)
  const bytes = new Uint8Array(data.length + 2 * parts + 1)
  let at = 0
  for (let from = 0; from < data.length; from += MAX_OPTION_BYTES) {
    const part = data.subarray(from, from + MAX_OPTION_BYTES)
    bytes[at] = OPTION_URL_DATA
    bytes[at + 1] = part.length
    bytes.set(part, at + 2)
    at += 2 + part.length
  }
  bytes[at] = OPTION_END
  return bytes
}

/** Encodes a response. `family` is the address family of the packet, and thus of its peers. */
export function encodeUdpResponse(response: UdpResponse, family: 4 | 6): Uint8Array {
  switch (response.kind) {
    case 'connect': {
      const bytes = new Uint8Array(CONNECT_BYTES)
      viewOf(bytes).setUint32(4, response.transactionId)
      viewOf(bytes).setBigUint64(8, response.connectionId)
      return bytes
    }
    case 'announce': {
      const peers = encodePeers(response.peers, family)
      const bytes = new Uint8Array(ANNOUNCE_RESPONSE_BYTES + peers.length)
      const view = viewOf(bytes)
      view.setUint32(0, ANNOUNCE)
      view.setUint32(4, response.transactionId)
      view.setUint32(8, response.intervalSeconds)
      view.setUint32(12, response.leechers)
      view.setUint32(16, response.seeders)
      bytes.set(peers, ANNOUNCE_RESPONSE_BYTES)
      return bytes
    }
    case 'scrape': {
      const bytes = new Uint8Array(SCRAPE_RESPONSE_BYTES + SCRAPE_ENTRY_BYTES * response.counts.length)
      const view = viewOf(bytes)
      view.setUint32(0, SCRAPE)
      view.setUint32(4, response.transactionId)
      response.counts.forEach((counts, i) => {
        view.setUint32(8 + 12 * i, counts.seeders)
        view.setUint32(12 + 12 * i, counts.completed)
        view.setUint32(16 + 12 * i, counts.leechers)
      })
      return bytes
    }
    case 'error': {
      const message = new TextEncoder().encode(response.message)
      const bytes = new Uint8Array(8 + message.length)
      viewOf(bytes).setUint32(0, ERROR)
      viewOf(bytes).setUint32(4, response.transactionId)
      bytes.set(message, 8)
      return bytes
    }
  }
}

/**
 * Decodes a response received over `family`. `lenient` ignores a truncated peer at the end, as Transmission
 * and aria2 do.
 */
export function decodeUdpResponse(
  bytes: Uint8Array,
  family: 4 | 6,
  lenient = false,
): UdpResponse | UdpDecodeFailure {
  if (bytes.length < 8) return decodeFailure('too short')
  const view = viewOf(bytes)
  const transactionId = view.getUint32(4)
  switch (view.getUint32(0)) {
    case CONNECT:
      if (bytes.length < CONNECT_BYTES) return decodeFailure('too short')
      return { kind: 'connect', transactionId, connectionId: view.getBigUint64(8) }
    case ANNOUNCE: {
      // opentracker refuses a torrent that is not on its list with only the header.
      if (lenient && bytes.length === 8)
        return { kind: 'error', transactionId, message: 'the tracker refused the torrent without a reason' }
      if (bytes.length < ANNOUNCE_RESPONSE_BYTES) return decodeFailure('too short')
      const list = bytes.subarray(ANNOUNCE_RESPONSE_BYTES)
      if (lenient && family === 6 && looksLikeIpv4Peers(list)) family = 4
      const peers = decodePeers(lenient ? trimPartialPeer(list, family) : list, family)
      if (peers === null) return decodeFailure('bad length')
      return {
        kind: 'announce',
        transactionId,
        intervalSeconds: view.getUint32(8),
        leechers: view.getUint32(12),
        seeders: view.getUint32(16),
        peers,
      }
    }
    case SCRAPE: {
      if ((bytes.length - SCRAPE_RESPONSE_BYTES) % SCRAPE_ENTRY_BYTES !== 0)
        return decodeFailure('bad length')
      const counts: SwarmCounts[] = []
      for (let at = 8; at < bytes.length; at += SCRAPE_ENTRY_BYTES)
        counts.push({
          seeders: view.getUint32(at),
          completed: view.getUint32(at + 4),
          leechers: view.getUint32(at + 8),
        })
      return { kind: 'scrape', transactionId, counts }
    }
    case ERROR:
      return { kind: 'error', transactionId, message: new TextDecoder().decode(bytes.subarray(8)) }
    default:
      return decodeFailure('bad action')
  }
}

/**
 * True if a peer list that arrived over IPv6 holds IPv4 peers, as from bittorrent-tracker 11. Three of them
 * are as long as one IPv6 peer, but most do not begin like an IPv6 address in use: ::/6, 2000::/3 or
 * fc00::/6.
 */
function looksLikeIpv4Peers(list: Uint8Array): boolean {
  if (list.length % 18 !== 0) return list.length % 6 === 0
  const unassigned = list.filter((byte, at) => at % 18 === 0 && byte >= 4 && byte < 0xfc && byte >> 5 !== 1)
  return 2 * unassigned.length >= list.length / 18
}
