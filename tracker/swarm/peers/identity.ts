// Decides whether a stored peer that has a client's identity tag is that client at an old endpoint. The tag
// has only 32 bits and is not keyed, so it can collide by chance or on purpose. A table with peer details
// therefore compares the peer_id and key themselves.

import * as change from '../table/change.ts'
import type { PeerSetPool } from '../table/family.ts'

const { HAS_PASSKEY_FLAG, HAS_PEER_DETAILS_FLAG, PEER_DETAIL_WORDS } = change

/** aria2 and anacrolix/torrent send a part of their peer_id as `key`, so every peer knows their key. */
const CLIENTS_WITH_PUBLIC_KEY = change.clientCodes('A2-', '-GT')

/**
 * True if the stored peer `unit` is the client that now announces from `family.lookupKey`. `word0` is the
 * first word of the client's logged change record, and words[details] is the record's peer_id.
 */
export function isOldEndpointOfClient(
  family: PeerSetPool,
  unit: number,
  word0: number,
  words: Int32Array,
  details: number,
): boolean {
  if ((word0 & HAS_PASSKEY_FLAG) !== 0) return true
  const q = unit * family.uint16sPerUnit
  const port = family.uint16sPerKey - 1
  let isSameAddress = true
  for (let i = 0; i < port; i++) isSameAddress &&= family.unitUint16s[q + i] === family.lookupKey[i]
  if (family.peerDetailWords.length === 0 || (word0 & HAS_PEER_DETAILS_FLAG) === 0)
    return isSameAddress || family.unitUint16s[q + port] === family.lookupKey[port]
  return (
    hasPeerId(family, unit, words, details) &&
    family.peerDetailWords[unit * PEER_DETAIL_WORDS + 5] === words[details + 5] &&
    (isSameAddress || !CLIENTS_WITH_PUBLIC_KEY.includes(change.clientCodeOf(words[details]!)))
  )
}

/** True if the stored peer `unit` has the peer_id at words[at], or if the table stores no peer details. */
export function hasPeerId(
  { peerDetailWords }: PeerSetPool,
  unit: number,
  words: Int32Array,
  at: number,
): boolean {
  if (peerDetailWords.length === 0) return true
  for (let i = 0; i < 5; i++)
    if (peerDetailWords[unit * PEER_DETAIL_WORDS + i] !== words[at + i]) return false
  return true
}
