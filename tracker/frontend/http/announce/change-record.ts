// Converts an HTTP announce to a change record: the binary form in which a peer's join, update or departure
// enters the Raft log (swarm/table/change.ts).

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { copyWords } from '../../../swarm/records/record.ts'
import { INFO_HASH_WORDS, PEER_ID_WORDS, TOTALS_WORDS } from '../../../swarm/records/torrent.ts'
import {
  CHANGE,
  clientCodeOf,
  clientCodes,
  hashPeerIdentity,
  IPV6_FLAG,
  isSeeder,
} from '../../../swarm/table/change.ts'
import { type AnnounceQuery, swapBytes32 } from './query.ts'

const [ARIA2, RQBIT, RTORRENT] = clientCodes('A2-', '-rQ', '-lt')

/**
 * Some clients announce at `min interval` instead of `interval`, so they must get the same value in both.
 * Returns the shortest interval for which that applies, in seconds, or Infinity for other clients. rTorrent
 * does so while it wants more peers, which an idle seeder always does. Without the key, it waits 600 s.
 */
export function equalIntervalsFromSeconds(record: Int32Array): number {
  const client = clientCodeOf(record[CHANGE.offsets.peerId]!)
  if (client === ARIA2 || client === RQBIT) return 0
  return client === RTORRENT && isSeeder(record[0]!) ? 600 : Number.POSITIVE_INFINITY
}

export function writeChangeRecord(
  record: Int32Array,
  query: AnnounceQuery,
  { v6, words }: ClientAddress,
): void {
  const { peerId: id, infoHashWords, key, transferWords } = query
  const { offsets } = CHANGE
  record[offsets.word0] = query.changeKindAndFlags | (v6 ? IPV6_FLAG : 0) | swapBytes32(query.port)
  for (let i = 0; i < 4; i++) record[offsets.address + i] = words[i]!
  copyWords(infoHashWords, 0, record, offsets.infoHash, INFO_HASH_WORDS)
  record[offsets.identityTag] = hashPeerIdentity(id[0]!, id[1]!, id[2]!, id[3]!, id[4]!, key)
  copyWords(id, 0, record, offsets.peerId, PEER_ID_WORDS)
  record[offsets.key] = key
  copyWords(transferWords, 0, record, offsets.downloaded, TOTALS_WORDS)
}
