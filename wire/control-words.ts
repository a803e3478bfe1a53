// What commands to an agent are made of (control.ts): amounts, names, settings, each with what is wrong where
// it is not of that shape. Refuses: to know of commands.

import * as v from 'valibot'
import { parseIPv4, parseIPv6 } from './ip.ts'

/** Torrents that one command may name. */
const TORRENTS_MOST = 100_000
export const FILES_MOST = 1_000_000
const TEXT_MOST = 4096

export const text = v.pipe(v.string(), v.minLength(1), v.maxLength(TEXT_MOST))
export const infoHash = v.pipe(
  v.string(),
  v.regex(/^[0-9a-f]{40}$/, 'an infoHash has 40 hexadecimal digits in small letters'),
)
export const torrents = v.pipe(v.array(infoHash), v.minLength(1), v.maxLength(TORRENTS_MOST))
export const amount = v.pipe(v.number(), v.safeInteger(), v.minValue(0))
/** Bytes a second; null: no limit. */
export const rate = v.nullable(
  v.pipe(v.number(), v.safeInteger(), v.minValue(1024, 'a limit is 1024 bytes a second or more')),
)
/** `ADDRESS:PORT`, IPv6 in brackets: how a peer is named in `PeerRow.peer`, too. */
export const peer = v.pipe(
  v.string(),
  v.maxLength(64),
  v.regex(/^(\[[0-9a-f:.]+\]|[0-9.]+):\d{1,5}$/i, 'a peer is ADDRESS:PORT, an IPv6 address in brackets'),
  v.check(
    (value) => {
      const [, ipv6, ipv4 = '', port] = /^(?:\[(.*)\]|(.*)):(\d+)$/.exec(value) ?? []
      const address = ipv6 === undefined ? parseIPv4(ipv4) : parseIPv6(ipv6)
      return address !== null && Number(port) >= 1 && Number(port) <= 65_535
    },
    ({ input }) => `${input} needs a valid IP address and a port from 1 to 65535`,
  ),
)
/** What people sort their torrents by. */
const label = v.pipe(
  v.string(),
  v.regex(
    /^[^\s\p{C},](?:[^\p{C},]{0,48}[^\s\p{C},])?$/u,
    'a label has 1 to 50 characters, no comma, and no space around it',
  ),
)
export const labels = v.pipe(v.array(label), v.maxLength(20))
/** As a browser's `PushSubscription` says it in JSON: endpoint, and keys in base64url (RFC 8291). */
export const subscription = v.object({
  endpoint: v.pipe(v.string(), v.maxLength(2048), v.url(), v.startsWith('https://')),
  keys: v.object({
    p256dh: v.pipe(v.string(), v.regex(/^[\w-]{87}=?$/)),
    auth: v.pipe(v.string(), v.regex(/^[\w-]{22}(==)?$/)),
  }),
})
export type PushSubscribed = v.InferOutput<typeof subscription>
export const torrentVersion = v.picklist(['v1', 'v2', 'hybrid'])

/**
 * Padded base64 (RFC 4648, section 4). `v.base64()` repeats a regex group, which overflows the stack on a few
 * megabytes.
 */
const base64 = v.pipe(
  v.string(),
  v.check(
    (value) => value.length % 4 === 0 && !/[^A-Za-z0-9+/=]|=[^=]|===/.test(value),
    'is not valid base64',
  ),
)

/**
 * Where a torrent comes from. `torrent`: the bytes of a .torrent file in base64. `url`: of one, by HTTP(S).
 */
export const source = v.variant('kind', [
  v.strictObject({ kind: v.literal('magnet'), magnet: v.pipe(v.string(), v.maxLength(64 * 1024)) }),
  v.strictObject({ kind: v.literal('torrent'), torrent: base64 }),
  v.strictObject({ kind: v.literal('url'), url: v.pipe(v.string(), v.maxLength(TEXT_MOST), v.url()) }),
])

/** Minutes of the day (local time) and its days (0: Sunday) at which the alternative limits hold. */
const schedule = v.strictObject({
  fromMinute: v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(1439)),
  /** Up to this minute; one before `fromMinute` is on the next day. */
  toMinute: v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(1439)),
  days: v.pipe(
    v.array(v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(6))),
    v.minLength(1),
    v.maxLength(7),
  ),
})

/** What can be set while the agent runs; kept over restarts. */
export const settings = {
  down: rate,
  up: rate,
  /** Slower, or faster, limits beside the usual ones; `on`: by hand, until it is turned off. */
  alternative: v.strictObject({ down: rate, up: rate, on: v.boolean(), schedule: v.nullable(schedule) }),
  /** Who has given so many times what it holds seeds on slowly instead of resting; null: all as fast. */
  slowSeeding: v.nullable(
    v.strictObject({
      ratio: v.pipe(v.number(), v.minValue(0.1), v.maxValue(1000)),
      /** Of each such torrent, bytes a second. */
      up: v.pipe(v.number(), v.safeInteger(), v.minValue(1024, 'a limit is 1024 bytes a second or more')),
    }),
  ),
}
