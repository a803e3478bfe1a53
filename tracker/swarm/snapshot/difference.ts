// Previews a restore: which peers the cluster would lose and gain if its swarms were replaced by those of
// another table.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { EXT_IPV6_LEECHER_SET_OFFSET, IPV4_LEECHER_SET_OFFSET } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import * as chunks from './restore-chunks.ts'

/** Maximum number of torrents that a preview lists, and of lost peers that it lists for each. */
export const MAX_PREVIEW_EXAMPLES = 10

/**
 * Compares the current swarms, which are the `swarms` chunks of a backup, with those in `next`. Returns the
 * fields of the control API's RestorePreview.
 */
export async function restoreDifference(
  current: AsyncIterable<{ readonly kind: string; readonly words: Int32Array }>,
  next: Store,
) {
  const examples: { infoHash: string; peers: number; addresses: string[] }[] = []
  let [removed, kept, torrents, lostInTorrent] = [0, 0, 0, 0]
  for await (const { kind, words } of current)
    for (let at = 0; kind === 'swarms' && at < words.length; at += chunks.torrentRecordWordCount(words, at)) {
      if ((words[at]! & chunks.CONTINUES_TORRENT_FLAG) === 0) lostInTorrent = 0
      const k = next.findTorrentOffset(words, at + 1)
      chunks.forEachPeerOfRecord(words, at, (peer, v6) => {
        const { lookupKey } = chunks.loadPeerLookupKey(next, words, peer, v6)
        if (k >= 0 && hasLookupKey(next, k, v6)) return kept++
        removed++
        if (lostInTorrent++ === 0 && ++torrents <= MAX_PREVIEW_EXAMPLES)
          examples.push({
            infoHash: Buffer.from(words.slice(at + 1, at + 6).buffer).toString('hex'),
            peers: 0,
            addresses: [],
          })
        const example = examples[torrents - 1]
        if (example !== undefined && ++example.peers <= MAX_PREVIEW_EXAMPLES)
          example.addresses.push(formatEndpoint(lookupKey, v6))
      })
    }
  return { removed, added: next.peerCount - kept, kept, torrents, examples }
}

/** True if torrent `k` has the peer in the family's lookup key, as a leecher or as a seeder. */
function hasLookupKey(store: Store, k: number, v6: boolean): boolean {
  const e = store.extensionOffsetOf(k)
  if (v6 && e < 0) return false
  const family = v6 ? store.peers6 : store.peers4
  const sets = v6 ? store.extensionRecords : store.torrentRecords
  const leechers = v6 ? e + EXT_IPV6_LEECHER_SET_OFFSET : k + IPV4_LEECHER_SET_OFFSET
  return family.findByLookupKey(sets, leechers) >= 0 || family.findByLookupKey(sets, leechers + 2) >= 0
}

/** Formats a lookup key as `192.0.2.1:6881` or `[2001:db8::1]:6881`. */
function formatEndpoint(key: Uint16Array, v6: boolean): string {
  const bytes = Buffer.from(key.slice().buffer)
  return v6
    ? `[${formatIPv6(bytes, 0)}]:${bytes.readUInt16BE(16)}`
    : `${formatIPv4(bytes, 0)}:${bytes.readUInt16BE(4)}`
}
