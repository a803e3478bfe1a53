// The parts of the HTTP tracker protocol that only tests and simulated trackers need.

import { type Encodable, encode } from '../bittorrent/bencode.ts'
import { formatIPv4, formatIPv6 } from '../net/ip.ts'
import type { FailureReply, ScrapeReply } from './http-tracker.ts'

export function encodeFailureReply(reply: FailureReply): Uint8Array {
  return encode({
    'failure reason': reply.reason,
    interval: reply.intervalSeconds,
    'retry in': reply.retryIn,
  })
}

export function encodeScrapeReply(reply: ScrapeReply): Uint8Array {
  const files = new Map<string, Encodable>()
  for (const [hex, counts] of reply.files)
    files.set(
      (hex.match(/../g) ?? []).map((byte) => String.fromCharCode(Number.parseInt(byte, 16))).join(''),
      counts,
    )
  const min = reply.minRequestIntervalSeconds
  return encode({ files, flags: min === undefined ? undefined : { min_request_interval: min } })
}

/** Formats a BEP 24 address. Returns null if its length is invalid. */
export function externalIpText(bytes: Uint8Array): string | null {
  return bytes.length === 4 ? formatIPv4(bytes) : bytes.length === 16 ? formatIPv6(bytes) : null
}
