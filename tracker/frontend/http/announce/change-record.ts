// Converts an HTTP announce to a change record: the binary form in which a peer's join, update or departure
// enters the Raft log (swarm/table/change.ts).

import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_PASSKEY_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  hashPeerIdentity,
  IPV6_FLAG,
} from '../../../swarm/table/change.ts'
import type { ClientAddress } from '../request/address.ts'
import { type AnnounceQuery, swapBytes32 } from './query.ts'

/**
 * Encodes an announce as a binary record for the Raft log. `passkeyNumber` identifies the credential that
 * authorized it, or is 0. `details` is true if the tracker stores peer_id, key and byte counts for all peers.
 */
export function writeChangeRecord(
  record: Int32Array,
  query: AnnounceQuery,
  { v6, words }: ClientAddress,
  passkeyNumber: number,
  details: boolean,
): void {
  const { peerId: id, infoHashWords, key, transferWords } = query
  const detailed = details || passkeyNumber !== 0
  const flags =
    (v6 ? IPV6_FLAG : 0) |
    (detailed ? HAS_PEER_DETAILS_FLAG : 0) |
    (passkeyNumber === 0 ? 0 : HAS_PASSKEY_FLAG)
  record[0] = query.changeKindAndFlags | flags | swapBytes32(query.port)
  for (let i = 0; i < 4; i++) record[CHANGE_ADDRESS_OFFSET + i] = words[i]!
  for (let i = 0; i < 5; i++) record[CHANGE_INFO_HASH_OFFSET + i] = infoHashWords[i]!
  record[CHANGE_IDENTITY_TAG_OFFSET] = hashPeerIdentity(id[0]!, id[1]!, id[2]!, id[3]!, id[4]!, key)
  record[CHANGE_PASSKEY_OFFSET] = passkeyNumber
  for (let i = 0; i < 5; i++) record[CHANGE_PEER_DETAILS_OFFSET + i] = id[i]!
  if (!detailed) return
  record[CHANGE_PEER_DETAILS_OFFSET + 5] = key
  for (let i = 0; i < 6; i++) record[CHANGE_PEER_DETAILS_OFFSET + 6 + i] = transferWords[i]!
}
