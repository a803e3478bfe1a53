// Defines which peer sources an unlisted or private (BEP 27) torrent may use. All code that discovers, shares
// or accepts peers checks here.

import type { PeerDiscoverySource } from './events.ts'

/** `other-trackers` are the trackers that the user has configured for all torrents. */
type PeerSource = PeerDiscoverySource | 'other-trackers'

/** A private torrent gets peers only from its own trackers, the user and incoming connections. */
const SOURCES_ALLOWED_IF_PRIVATE: readonly PeerSource[] = ['tracker', 'manual', 'incoming']

export function isSourceAllowed(source: PeerSource, isUnlisted: boolean): boolean {
  return !isUnlisted || SOURCES_ALLOWED_IF_PRIVATE.includes(source)
}
