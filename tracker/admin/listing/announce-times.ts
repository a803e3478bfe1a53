// Looks up when a peer last announced. The table renews that time without the swarm's seqlock, so it is read
// apart from the list of peers.

import type { SwarmPeer } from '../../swarm/queries/peers-row.ts'
import { TIME_BUCKET_MS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'

/**
 * Returns the time bucket of the last announce of a peer of the torrent at word offset `k`. Returns null for
 * a peer that has just left, and for a browser, whose time is renewed for as long as its WebSocket is open.
 */
export function announceBucketOf(store: Store, k: number, peer: SwarmPeer): number | null {
  if (peer.kind === 'web') return null
  const isIpv6 = peer.kind === 'v6'
  const family = store.peersOf(isIpv6)
  family.lookupKey.set(new Uint16Array(peer.endpointOrPeerId.buffer))
  const unit = store.findPeer(k, isIpv6, peer.seeder)
  return unit < 0 ? null : family.timeBucketOf(unit)
}

/** Returns the seconds of cluster time since a time bucket, or null without one. */
export function secondsSinceBucket(store: Store, bucket: number | null): number | null {
  if (bucket === null) return null
  return (store.bucketsSince(bucket) * TIME_BUCKET_MS) / 1000
}
