// BEP 15 constants as the words that a packet's bytes form in memory. On a little-endian machine, action 1 is
// 0x01000000.

import { ANNOUNCE_BYTES, CONNECT_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import { bits, int32, overlay, words } from '../../../swarm/records/fields.ts'
import { defineRecord } from '../../../swarm/records/record.ts'
import { INFO_HASH_WORDS, PEER_ID_WORDS } from '../../../swarm/records/torrent.ts'
import type { Inbox } from '../socket/slots.ts'

/** The word offsets in an announce. Every request starts with its first three fields. */
export const REQUEST = defineRecord({
  /** In a connect request, the protocol_id. */
  connectionId: words(2),
  action: int32,
  transactionId: int32,
  /** In a scrape, the first of its info_hashes. */
  infoHash: words(INFO_HASH_WORDS),
  peerId: words(PEER_ID_WORDS),
  downloaded: words(2),
  left: words(2),
  uploaded: words(2),
  event: int32,
  ip: int32,
  key: int32,
  numwant: int32,
  port: bits(16),
}).offsets

/** The word offsets in a response to an announce. Every response starts with its first two fields. */
export const RESPONSE = defineRecord({
  action: int32,
  transactionId: int32,
  interval: int32,
  leechers: int32,
  seeders: int32,
  peers: int32,
  /** Of a response to a connect request. */
  connectionId: overlay('interval', words(2)),
  /** Of a response to a scrape: the first of its entries. */
  scrapeEntries: overlay('interval', int32),
  /** Of an error response: the start of its text. */
  message: overlay('interval', int32),
}).offsets

export const ACTION_CONNECT = 0
export const ACTION_ANNOUNCE = 0x01000000
export const ACTION_SCRAPE = 0x02000000
export const ACTION_ERROR = 0x03000000
export const EVENT_COMPLETED = 0x01000000
export const EVENT_STARTED = 0x02000000
export const EVENT_STOPPED = 0x03000000
/**
 * BEP 15's 64-bit protocol_id, 0x41727101980, as the two words that a little-endian machine reads from a
 * packet.
 */
export const PROTOCOL_ID_WORD0 = 0x17040000
export const PROTOCOL_ID_WORD1 = 0x80191027 | 0

/** True if datagram `i` has the length, action and protocol_id of a connect request. */
export function looksLikeConnect(inbox: Inbox, i: number): boolean {
  const w = i * inbox.strideWords
  const { words } = inbox
  return (
    inbox.lengthOf(i) >= CONNECT_BYTES &&
    words[w + REQUEST.action] === ACTION_CONNECT &&
    words[w] === PROTOCOL_ID_WORD0 &&
    words[w + 1] === PROTOCOL_ID_WORD1
  )
}

/** True if datagram `i` is an announce with an event. */
export function isEventAnnounce(inbox: Inbox, i: number): boolean {
  return (
    inbox.lengthOf(i) >= ANNOUNCE_BYTES &&
    inbox.words[i * inbox.strideWords + REQUEST.action] === ACTION_ANNOUNCE &&
    inbox.words[i * inbox.strideWords + REQUEST.event] !== 0
  )
}

/**
 * True if datagram `i` is an announce with an event other than `started`, such as `completed` or `stopped`.
 */
export function isNonStartEventAnnounce(inbox: Inbox, i: number): boolean {
  return isEventAnnounce(inbox, i) && inbox.words[i * inbox.strideWords + REQUEST.event] !== EVENT_STARTED
}

/** Swaps the bytes of a 32-bit number, converting between host and network order. */
export function swapBytes32(x: number): number {
  return ((x & 0xff) << 24) | ((x & 0xff00) << 8) | ((x >>> 8) & 0xff00) | (x >>> 24)
}
