// Finds the stored peers of a passkey's client, for the peer limit and for revocation
// (tracker/swarm/accounting/accounting.ts). Such a client has at most one entry
// per address family in a swarm, and its identity tag finds that entry.

import type { EndpointMatch, PasskeyPeers } from '../accounting/accounting.ts'
import { ANNOUNCE_PASSKEY_OFFSET, ANNOUNCE_PEER_ID_OFFSET } from '../accounting/accounts.ts'
import { IPV6_FLAG, PEER_DETAIL_WORDS, SEEDER_FLAG } from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { findPeerByTag } from './dual-stack.ts'
import { UNCOUNTED_MARK_OFFSET } from './uncounted-seeders.ts'
import { webPeerSetOffset } from './web-peers.ts'

/** Length of an IPv6 /64 prefix in 16-bit elements. A host may change its address within that prefix. */
const IPV6_PREFIX_UINT16S = 4

export function passkeyPeersOf(store: Store, evict: PasskeyPeers['evict']): PasskeyPeers {
  const record = new Int32Array(5 + ANNOUNCE_PASSKEY_OFFSET + 1)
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
    changeRecordOf(infoHash, tag, passkey) {
      const k = store.findTorrentOffset(infoHash, 0)
      if (k < 0) return null
      const [four, six] = [findPeerByTag(store, k, false, tag), findPeerByTag(store, k, true, tag)]
      const v6 = four === null || (!four.seeder && six?.seeder === true)
      const found = v6 ? six : four
      if (found === null) return null
      const { unitUint16s, unitInt32s, uint16sPerUnit, uint16sPerKey, peerDetailWords } = v6
        ? store.peers6
        : store.peers4
      const [stored, details] = [found.peerSlot * uint16sPerUnit, found.peerSlot * PEER_DETAIL_WORDS]
      const hash = v6 ? 5 : 2
      record.fill(0)
      record[0] =
        (unitUint16s[stored + uint16sPerKey - 1]! << 16) |
        (v6 ? IPV6_FLAG : 0) |
        (found.seeder ? SEEDER_FLAG : 0)
      record.set(unitInt32s.subarray(stored / 2, stored / 2 + hash - 1), 1)
      record.set(infoHash, hash)
      record.set(
        peerDetailWords.subarray(details, details + PEER_DETAIL_WORDS),
        hash + ANNOUNCE_PEER_ID_OFFSET,
      )
      if (found.seeder) record[hash + ANNOUNCE_PEER_ID_OFFSET + UNCOUNTED_MARK_OFFSET] = 0
      record[hash + ANNOUNCE_PASSKEY_OFFSET] = passkey
      return record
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
