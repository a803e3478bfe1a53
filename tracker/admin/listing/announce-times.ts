// Looks up when a peer last announced. The table renews that time without the swarm's seqlock, so it is read
// apart from the list of peers.

import type { SwarmPeer } from '../../swarm/queries/peers-row.ts'
import {
  CTRL_TIME_BUCKET_OFFSET,
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TIME_BUCKET_MS,
} from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'

/**
 * Returns the time bucket of the last announce of a peer of the torrent at word offset `k`. Returns null for
 * a peer that has just left, and for a browser, whose time is renewed for as long as its WebSocket is open.
 */
export function announceBucketOf(store: Store, k: number, peer: SwarmPeer): number | null {
  if (peer.kind === 'web') return null
  const isIpv6 = peer.kind === 'v6'
  const [family, records, base] = isIpv6
    ? [store.peers6, store.extensionRecords, store.extensionOffsetOf(k)]
    : [store.peers4, store.torrentRecords, k]
  const [leechers, seeders] = isIpv6
    ? [EXT_IPV6_LEECHER_SET_OFFSET, EXT_IPV6_SEEDER_SET_OFFSET]
    : [IPV4_LEECHER_SET_OFFSET, IPV4_SEEDER_SET_OFFSET]
  family.lookupKey.set(new Uint16Array(peer.endpointOrPeerId.buffer))
  const unit = base < 0 ? -1 : family.findByLookupKey(records, base + (peer.seeder ? seeders : leechers))
  return unit < 0 ? null : family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey]!
}

/** Returns the seconds of cluster time since a time bucket, or null without one. */
export function secondsSinceBucket(store: Store, bucket: number | null): number | null {
  if (bucket === null) return null
  return (((store.controlWords[CTRL_TIME_BUCKET_OFFSET]! - bucket) & 0xffff) * TIME_BUCKET_MS) / 1000
}
