// Converts an HTTP announce to a change record (swarm/table/change.ts).

import {
  DETAILS,
  HAS_PASSKEY,
  IPV6,
  peerTag,
  WORD_ADDRESS,
  WORD_DETAILS,
  WORD_HASH,
  WORD_PASSKEY,
  WORD_TAG,
} from '../../../swarm/table/change.ts'
import type { ClientAddress } from '../common/address.ts'
import { type AnnounceQuery, swap32 } from './query.ts'

/**
 * Writes the change record for an announce. `passkeyNumber` is the number of the credential that authorized
 * it, or 0 for none. `details` is true if the table stores peer details for all peers.
 */
export function writeRecord(
  record: Int32Array,
  query: AnnounceQuery,
  { v6, words }: ClientAddress,
  passkeyNumber: number,
  details: boolean,
): void {
  const { peerId: id, hash, key, amounts } = query
  const detailed = details || passkeyNumber !== 0
  const flags = (v6 ? IPV6 : 0) | (detailed ? DETAILS : 0) | (passkeyNumber === 0 ? 0 : HAS_PASSKEY)
  record[0] = query.kind | flags | swap32(query.port)
  for (let i = 0; i < 4; i++) record[WORD_ADDRESS + i] = words[i]!
  for (let i = 0; i < 5; i++) record[WORD_HASH + i] = hash[i]!
  record[WORD_TAG] = peerTag(id[0]!, id[1]!, id[2]!, id[3]!, id[4]!, key)
  record[WORD_PASSKEY] = passkeyNumber
  if (!detailed) return
  for (let i = 0; i < 5; i++) record[WORD_DETAILS + i] = id[i]!
  record[WORD_DETAILS + 5] = key
  for (let i = 0; i < 6; i++) record[WORD_DETAILS + 6 + i] = amounts[i]!
}
