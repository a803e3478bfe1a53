// Finds the stored peers of an account's client (tracker/swarm/accounting/accounts.ts). The client has at
// most one peer per address family in a swarm, and its identity tag finds that peer.

import type { AccountPeers } from '../accounting/account-peers.ts'
import { Announce, identityTagForPasskey } from '../accounting/announce.ts'
import type { Account } from '../records/accounting.ts'
import { copyWords, type ReadonlyWords } from '../records/record.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import {
  addressWordCount,
  CHANGE,
  CHANGE_BODY,
  loggedBodyOffset,
  networkPortOf,
  word0For,
} from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { findPeerByTag } from './dual-stack.ts'
import { UNCOUNTED_MARK_OFFSET } from './uncounted-seeders.ts'
import { webPeerSetOffset } from './web-peers.ts'

/** Length of an IPv6 /64 prefix in 16-bit elements. A host may change its address within that prefix. */
const IPV6_PREFIX_UINT16S = 4

/** `evictByTag` removes the IPv4 and IPv6 peers with an identity tag from a torrent. */
export function accountPeersOf(
  store: Store,
  evictByTag: (infoHash: ReadonlyWords, tag: number) => void,
): AccountPeers {
  const record = new Int32Array(CHANGE.wordCount)
  const routes = new ShardRoutes(store)
  return {
    isServed: (account) => routes.servesInfoHash(account.infoHash, 0),
    evict: (account) => evictByTag(account.infoHash, tagOf(account)),
    isInSwarm(account) {
      const [k, tag] = [store.findTorrentOffset(account.infoHash, 0), tagOf(account)]
      if (k < 0) return false
      if ((findPeerByTag(store, k, false, tag) ?? findPeerByTag(store, k, true, tag)) !== null) return true
      return [false, true].some((seeder) => findWebPeer(store, k, account, seeder) >= 0)
    },
    seederAgeOf(account) {
      const [k, tag] = [store.findTorrentOffset(account.infoHash, 0), tagOf(account)]
      if (k < 0) return null
      const seederSlotOf = (v6: boolean): number => {
        const found = findPeerByTag(store, k, v6, tag)
        return found?.seeder ? found.peerSlot : -1
      }
      const ageOf = (v6: boolean, unit: number): number =>
        unit < 0 ? Number.POSITIVE_INFINITY : store.bucketsSince(store.peersOf(v6).timeBucketOf(unit))
      const age = Math.min(ageOf(false, seederSlotOf(false)), ageOf(true, seederSlotOf(true)))
      return Number.isFinite(age) ? age : null
    },
    lastAnnounceOf(account) {
      const [k, tag] = [store.findTorrentOffset(account.infoHash, 0), tagOf(account)]
      if (k < 0) return null
      const [four, six] = [findPeerByTag(store, k, false, tag), findPeerByTag(store, k, true, tag)]
      const v6 = four === null || (!four.seeder && six?.seeder === true)
      const found = v6 ? six : four
      if (found === null) return null
      const family = store.peersOf(v6)
      const unit = found.peerSlot
      record.fill(0).set([word0For(family.networkPortOf(unit), v6, found.seeder)])
      const body = loggedBodyOffset(record, 0)
      const { peerId, passkey } = CHANGE_BODY.offsets
      copyWords(
        family.unitInt32s,
        unit * family.wordsPerUnit,
        record,
        CHANGE.offsets.address,
        addressWordCount(v6),
      )
      record.set(account.infoHash, body)
      family.copyDetails(unit, record, body + peerId)
      if (found.seeder) record[body + peerId + UNCOUNTED_MARK_OFFSET] = 0
      record[body + passkey] = account.passkey
      return new Announce(store, record, 0)
    },
    matchEndpoint(account, { header, address, isIpv6 }) {
      const k = store.findTorrentOffset(account.infoHash, 0)
      const found = k < 0 ? null : findPeerByTag(store, k, isIpv6, tagOf(account))
      if (found === null) return 'none'
      const { unitUint16s, uint16sPerUnit, uint16sPerKey } = store.peersOf(isIpv6)
      const stored = found.peerSlot * uint16sPerUnit
      const addressLength = uint16sPerKey - 1
      let equal = 0
      while (equal < addressLength && unitUint16s[stored + equal] === uint16At(address, equal)) equal++
      if (equal === addressLength && unitUint16s[stored + equal] === networkPortOf(header)) return 'endpoint'
      return equal >= Math.min(addressLength, IPV6_PREFIX_UINT16S) ? 'address' : 'none'
    },
  }
}

function tagOf({ peerIdHash, passkey }: Account): number {
  return identityTagForPasskey(peerIdHash, passkey)
}

/** Returns the unit of an account's browser among the seeders or the leechers of the torrent `k`, or -1. */
function findWebPeer(store: Store, k: number, account: Account, seeder: boolean): number {
  const { peers6, extensionRecords } = store
  const e = account.isWebPeer ? store.extensionOffsetOf(k) : -1
  if (e < 0) return -1
  peers6.lookupKeyWords.set([...account.webKeyStart, account.webKeyEnd])
  return peers6.findByLookupKey(extensionRecords, webPeerSetOffset(e, seeder))
}

function uint16At(words: Int32Array, index: number): number {
  return (words[index >> 1]! >>> (16 * (index & 1))) & 0xffff
}
