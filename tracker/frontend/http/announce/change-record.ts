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
 * True if the client announces at `min interval` instead of `interval`. rTorrent does so while it wants more
 * peers, and assumes 600 s if there is none. That helps a leecher, but an idle seeder never has enough peers.
 */
export function usesMinIntervalAsPeriod(record: Int32Array): boolean {
  const client = clientCodeOf(record[CHANGE.offsets.peerId]!)
  return client === ARIA2 || client === RQBIT || (client === RTORRENT && isSeeder(record[0]!))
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
