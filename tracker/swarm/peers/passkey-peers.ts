// Finds the stored peers of a passkey's client, for the peer limit and for revocation
// (tracker/swarm/accounting/accounting.ts). Such a client has at most one entry
// per address family in a swarm, and its identity tag finds that entry.

import type { EndpointMatch, PasskeyPeers } from '../accounting/accounting.ts'
import { IPV6_FLAG } from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { findPeerByTag } from './dual-stack.ts'
import { webPeerSetOffset } from './web-peers.ts'

/** Length of an IPv6 /64 prefix in 16-bit elements. A host may change its address within that prefix. */
const IPV6_PREFIX_UINT16S = 4

export function passkeyPeersOf(store: Store, evict: PasskeyPeers['evict']): PasskeyPeers {
  return {
    evict,
    hasPeer(infoHash, tag) {
      const k = store.findTorrentOffset(infoHash, 0)
      return k >= 0 && (findPeerByTag(store, k, false, tag) ?? findPeerByTag(store, k, true, tag)) !== null
    },
    hasWebPeer(infoHash, key) {
      const k = store.findTorrentOffset(infoHash, 0)
      const e = k < 0 ? -1 : store.extensionOffsetOf(k)
      const { peers6, extensionRecords } = store
      for (let i = 0; i < peers6.uint16sPerKey; i++) peers6.lookupKey[i] = key[i >> 1]! >>> (16 * (i & 1))
      return (
        e >= 0 &&
        [false, true].some(
          (seeder) => peers6.findByLookupKey(extensionRecords, webPeerSetOffset(e, seeder)) >= 0,
        )
      )
    },
    matchEndpoint(infoHash, tag, words, at): EndpointMatch {
      const v6 = (words[at]! & IPV6_FLAG) !== 0
      const k = store.findTorrentOffset(infoHash, 0)
      const found = k < 0 ? null : findPeerByTag(store, k, v6, tag)
      if (found === null) return 'none'
      const { unitUint16s, uint16sPerUnit, uint16sPerKey } = v6 ? store.peers6 : store.peers4
      const stored = found.peerSlot * uint16sPerUnit
      const addressLength = uint16sPerKey - 1
      let equal = 0
      while (
        equal < addressLength &&
        unitUint16s[stored + equal] === ((words[at + 1 + (equal >> 1)]! >>> (16 * (equal & 1))) & 0xffff)
      )
        equal++
      if (equal === addressLength && unitUint16s[stored + equal] === words[at]! >>> 16) return 'endpoint'
      return equal >= Math.min(addressLength, IPV6_PREFIX_UINT16S) ? 'address' : 'none'
    },
  }
}
