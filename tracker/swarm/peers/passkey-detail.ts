// Records which passkey a stored peer belongs to. Its number replaces a word of the peer details that such a
// peer does not need, so it passes through snapshots, backups and migrations with them. That word is the
// `key`, or for a browser the high half of `left`.

import { CHANGE_BODY, HAS_PASSKEY_FLAG, isWebPeer, PEER_DETAIL_WORDS } from '../table/change.ts'
import type { PeerSetPool } from '../table/family.ts'

/** Returns the offset of the passkey number in the peer details. */
export function passkeyDetailOffset(isBrowser: boolean): number {
  return isBrowser ? 8 : 5
}

/** Call after the details of the logged change record at words[at] were written to the peer `unit`. */
export function writePasskeyDetail(
  family: PeerSetPool,
  unit: number,
  words: Int32Array,
  at: number,
  hash: number,
): void {
  if ((words[at]! & HAS_PASSKEY_FLAG) !== 0 && family.peerDetailWords.length > 0)
    family.peerDetailWords[unit * PEER_DETAIL_WORDS + passkeyDetailOffset(isWebPeer(words[at]!))] =
      words[hash + CHANGE_BODY.offsets.passkey]!
}
