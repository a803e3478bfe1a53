// Parses an infohash from hex, base32 or a magnet link (BEP 9, 52).

import { hexOfBase32, readMagnet } from './magnet.ts'

/** Size of an infohash. Trackers see v2 hashes truncated to this length (BEP 52). */
export const INFO_HASH_BYTES = 20

/** Returns the infohash as 40 lowercase hex digits, or null if the text is invalid. */
export function readInfoHash(entry: string): string | null {
  if (/^[0-9a-f]{40}$/i.test(entry)) return entry.toLowerCase()
  if (/^[a-z2-7]{32}$/i.test(entry)) return hexOfBase32(entry)
  if (/^[0-9a-f]{64}$/i.test(entry)) return entry.slice(0, 2 * INFO_HASH_BYTES).toLowerCase()
  const read = readMagnet(entry)
  if (!read.ok) return null
  const { infoHashV1, infoHashV2 } = read.magnet
  return (infoHashV1 ?? infoHashV2!.subarray(0, INFO_HASH_BYTES)).toHex()
}

/** Returns the source that the agent's command `add` takes for an HTTP URL, a magnet link or an info-hash. */
export function sourceOfLink(link: string) {
  if (/^https?:/i.test(link)) return { kind: 'url', url: link } as const
  const magnet = /^magnet:/i.test(link) ? link : `magnet:?xt=urn:btih:${readInfoHash(link)}`
  return { kind: 'magnet', magnet } as const
}
