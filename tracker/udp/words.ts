// BEP 15's numbers as raw words, as they lie in a packet: on a little-endian machine action 1 is 0x01000000.

import { ANNOUNCE_BYTES, CONNECT_BYTES } from '@skep/wire/udp-tracker.ts'
import type { Inbox } from './slots.ts'

export const CONNECT = 0
export const ANNOUNCE = 0x01000000
export const SCRAPE = 0x02000000
export const ERROR = 0x03000000
export const EVENT_COMPLETED = 0x01000000
export const EVENT_STARTED = 0x02000000
export const EVENT_STOPPED = 0x03000000
/** BEP 15's protocol_id, 0x41727101980. */
export const MAGIC_LO = 0x17040000
export const MAGIC_HI = 0x80191027 | 0

/** A connect by its shape: length, action, protocol_id. */
export function looksLikeConnect(inbox: Inbox, i: number): boolean {
  const w = i * inbox.strideWords
  const { words } = inbox
  return (
    inbox.lengths[i * 16 + 14]! >= CONNECT_BYTES &&
    words[w + 2] === CONNECT &&
    words[w] === MAGIC_LO &&
    words[w + 1] === MAGIC_HI
  )
}

/** An announce that says something new: started, completed, stopped. */
export const bearsEvent = (inbox: Inbox, i: number): boolean =>
  inbox.lengths[i * 16 + 14]! >= ANNOUNCE_BYTES &&
  inbox.words[i * inbox.strideWords + 2] === ANNOUNCE &&
  inbox.words[i * inbox.strideWords + 20] !== 0

/** An announce that says completed or stopped. */
export const bearsEnd = (inbox: Inbox, i: number): boolean =>
  bearsEvent(inbox, i) && inbox.words[i * inbox.strideWords + 20] !== EVENT_STARTED

/** Between a number and the word that its big-endian bytes make. */
export const swap = (x: number): number =>
  ((x & 0xff) << 24) | ((x & 0xff00) << 8) | ((x >>> 8) & 0xff00) | (x >>> 24)
