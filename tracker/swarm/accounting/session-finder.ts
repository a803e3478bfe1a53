// Finds the session of a passkey's client, on any thread and without allocating. A lookup that races with the
// state machine may miss a session, which only costs one extra commit.

import { peekCredential } from '../credentials/credentials.ts'
import { SESSION_KEY, type Session } from '../records/accounting.ts'
import { copyWords, type ReadonlyWords, type ViewOf, wordsOf } from '../records/record.ts'
import { INFO_HASH_WORDS } from '../records/torrent.ts'
import { CHANGE_BODY } from '../table/change.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { hashPeerId, hashTotals } from './announce.ts'

/** An announce with unchanged totals is committed after this many maximum intervals. */
export const MAX_INTERVALS_WITHOUT_COMMIT = 1.5
/** The same for a browser. Only commits credit its seed time, so it loses this much if its replica stops. */
const MAX_WEB_INTERVALS_WITHOUT_COMMIT = 0.5

export class SessionFinder {
  private readonly store: Store
  private readonly key = SESSION_KEY.create()
  private readonly keyInfoHash = wordsOf(this.key)
    .subarray(SESSION_KEY.offsets.infoHash)
    .subarray(0, INFO_HASH_WORDS)

  constructor(store: Store) {
    this.store = store
  }

  /**
   * True if the announce must be committed for accounting: it has no session, its totals differ from the last
   * report, or its session is about to expire. The body of its change record is at words[body].
   */
  needsCommit(words: Int32Array, body: number): boolean {
    const { store } = this
    const { passkey, peerId } = CHANGE_BODY.offsets
    const index = this.findIndex(words[body + passkey]!, words, body, hashPeerId(words, body + peerId))
    if (index < 0) return true
    const session = store.sessions.peek(index)
    const idleSeconds = (idleBucketsOf(store, session) * TIME_BUCKET_MS) / 1000
    const maxIntervals = session.isWebPeer ? MAX_WEB_INTERVALS_WITHOUT_COMMIT : MAX_INTERVALS_WITHOUT_COMMIT
    return (
      session.totalsHash !== hashTotals(words, body) ||
      idleSeconds > store.control.intervalMaxSeconds * maxIntervals
    )
  }

  /**
   * True if other clients of the passkey take all `maxPeers` places in the torrent. The body of the client's
   * change record is at words[body].
   */
  isPeerLimitTaken(words: Int32Array, body: number, maxPeers: number): boolean {
    const { sessions } = this.store
    const { passkey, peerId } = CHANGE_BODY.offsets
    const peerIdHash = hashPeerId(words, body + peerId)
    const key = this.keyFor(words[body + passkey]!, words, body, peerIdHash)
    let others = 0
    for (let index = sessions.findIndex(key); index >= 0; index = sessions.findIndex(key, index))
      if (sessions.peek(index).peerIdHash !== peerIdHash && ++others === maxPeers) return true
    return false
  }

  /** Returns the index of a client's session in the torrent whose info_hash is at words[at], or -1. */
  findIndex(passkey: number, words: ReadonlyWords, at: number, peerIdHash: number): number {
    const usualKey = this.keyFor(passkey, words, at, peerIdHash)
    const index = this.findWithKey(usualKey, peerIdHash)
    if (index >= 0) return index
    // If the passkey's peer limit was just set or removed, the sweep has yet to change the session's key.
    this.key.peerIdHashOrZero = usualKey.peerIdHashOrZero === 0 ? peerIdHash : 0
    return this.findWithKey(this.key, peerIdHash)
  }

  /** Returns the key that such a session should have. It is valid until the next call of any method. */
  keyFor(passkey: number, words: ReadonlyWords, at: number, peerIdHash: number): ViewOf<typeof SESSION_KEY> {
    const { key, keyInfoHash } = this
    key.passkey = passkey
    copyWords(words, at, keyInfoHash, 0, keyInfoHash.length)
    key.peerIdHashOrZero = peekCredential(this.store, passkey)?.maxPeers ? 0 : peerIdHash
    return key
  }

  private findWithKey(key: ViewOf<typeof SESSION_KEY>, peerIdHash: number): number {
    const { sessions } = this.store
    let index = sessions.findIndex(key)
    while (index >= 0 && sessions.peek(index).peerIdHash !== peerIdHash)
      index = sessions.findIndex(key, index)
    return index
  }
}

/** Returns the number of time buckets since the last committed announce of a session. */
export function idleBucketsOf(store: Store, session: Session): number {
  return (store.currentTimeBucket - session.renewedBucket) & 0xffff
}
