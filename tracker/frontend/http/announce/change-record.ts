// Converts an HTTP announce to a change record: the binary form in which a peer's join, update or departure
// enters the Raft log (swarm/table/change.ts).

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  hashPeerIdentity,
  IPV6_FLAG,
} from '../../../swarm/table/change.ts'
import { type AnnounceQuery, swapBytes32 } from './query.ts'

export function writeChangeRecord(
  record: Int32Array,
  query: AnnounceQuery,
  { v6, words }: ClientAddress,
): void {
  const { peerId: id, infoHashWords, key, transferWords } = query
  record[0] = query.changeKindAndFlags | (v6 ? IPV6_FLAG : 0) | swapBytes32(query.port)
  for (let i = 0; i < 4; i++) record[CHANGE_ADDRESS_OFFSET + i] = words[i]!
  for (let i = 0; i < 5; i++) record[CHANGE_INFO_HASH_OFFSET + i] = infoHashWords[i]!
  record[CHANGE_IDENTITY_TAG_OFFSET] = hashPeerIdentity(id[0]!, id[1]!, id[2]!, id[3]!, id[4]!, key)
  for (let i = 0; i < 5; i++) record[CHANGE_PEER_DETAILS_OFFSET + i] = id[i]!
  record[CHANGE_PEER_DETAILS_OFFSET + 5] = key
  for (let i = 0; i < 6; i++) record[CHANGE_PEER_DETAILS_OFFSET + 6 + i] = transferWords[i]!
}
