// An announce with a passkey, as accounting reads it from a logged change record (table/change.ts).

import type { ReadonlyWords } from '../records/record.ts'
import {
  CHANGE_BODY,
  COMPLETED_EVENT_FLAG,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  hashPeerIdentity,
  IPV6_FLAG,
  isLeave,
  isWebPeer,
  loggedBodyOffset,
  readUint64,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { v1InfoHashOf } from './hybrid-pairs.ts'
import type { Report } from './runs.ts'

// The front ends read these fields for each announce, so they use offsets instead of views.
const { infoHash: INFO_HASH, identityTag: IDENTITY_TAG, passkey: PASSKEY } = CHANGE_BODY.offsets
const {
  peerId: PEER_ID,
  key: KEY,
  downloaded: DOWNLOADED,
  left: LEFT,
  uploaded: UPLOADED,
} = CHANGE_BODY.offsets

/** The arrays share the memory of the change record. Those that few announces need are created on demand. */
export class Announce implements Report {
  /** The first word of the change record, with its flags and its port. */
  readonly header: number
  /** The number of the passkey or of the client key. */
  readonly passkey: number
  readonly infoHash: Int32Array
  /** Null unless `infoHash` is the v2 info_hash of a registered hybrid torrent. */
  readonly v1InfoHash: Int32Array | null
  readonly peerIdHash: number
  readonly totalsHash: number
  readonly event: Report['event']
  readonly downloaded: number
  readonly uploaded: number
  readonly left: number
  readonly key: number
  readonly endpoint: number
  readonly isIpv6: boolean
  readonly now: number
  /** When the client announced. That is before `now` if a replica removes a browser on its behalf. */
  readonly announcedAt: number
  private readonly words: Int32Array
  private readonly at: number
  private readonly body: number

  /** Decodes the logged change record at words[at]. */
  constructor(store: Store, words: Int32Array, at: number) {
    const header = words[at]!
    const body = loggedBodyOffset(words, at)
    // The record has 0 for a leecher that sent no `left`, and for a browser that is stored as a leecher.
    const minLeft = (header & SEEDER_FLAG) === 0 ? 1 : 0
    this.header = header
    this.passkey = words[body + PASSKEY]!
    this.infoHash = words.subarray(body + INFO_HASH, body + IDENTITY_TAG)
    this.v1InfoHash = v1InfoHashOf(store, words, body + INFO_HASH)
    this.peerIdHash = hashPeerId(words, body + PEER_ID)
    this.totalsHash = hashTotals(words, body)
    this.event = eventOf(header)
    this.downloaded = readUint64(words, body + DOWNLOADED)
    this.uploaded = readUint64(words, body + UPLOADED)
    this.left = Math.max(minLeft, readUint64(words, body + LEFT))
    this.key = isWebPeer(header) ? 0 : words[body + KEY]!
    this.endpoint = hashEndpoint(header >>> 16, words, at + 1, body)
    this.isIpv6 = (header & IPV6_FLAG) !== 0
    this.now = store.timeSeconds
    // The removal of a browser has the seconds since its last announce in place of a key.
    this.announcedAt = this.now - (isWebPeer(header) && isLeave(header) ? words[body + KEY]! : 0)
    this.words = words
    this.at = at
    this.body = body
  }

  /** One word for IPv4, and four for IPv6 or a browser. */
  get address(): Int32Array {
    return this.words.subarray(this.at + 1, this.body)
  }

  /** Copies `address` to four words of `to`, without allocating. */
  copyAddress(to: Int32Array, at: number): void {
    for (let i = 0; i < 4; i++) to[at + i] = this.at + 1 + i < this.body ? this.words[this.at + 1 + i]! : 0
  }

  get peerId(): Int32Array {
    return this.words.subarray(this.body + PEER_ID, this.body + KEY)
  }
}

/** Hashes the port and the address in words[at..end), or a browser's peer_id. */
function hashEndpoint(port: number, words: Int32Array, at: number, end: number): number {
  return end === at + 1
    ? hashPeerIdentity(port, words[at]!, 0, 0, 0, 1)
    : hashPeerIdentity(port, words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, 1)
}

function eventOf(header: number): Report['event'] {
  if (isLeave(header)) return 'stopped'
  if ((header & STARTED_EVENT_FLAG) !== 0) return 'started'
  return (header & COMPLETED_EVENT_FLAG) !== 0 ? 'completed' : 'none'
}

/** True if a change record has a passkey, and the peer details that accounting needs. */
export function isAccountable(header: number): boolean {
  return (header & HAS_PASSKEY_FLAG) !== 0 && (header & HAS_PEER_DETAILS_FLAG) !== 0
}

/** True if the change record whose body is at words[body] reports any bytes. */
export function reportsBytes(words: Int32Array, body: number): boolean {
  return readUint64(words, body + DOWNLOADED) + readUint64(words, body + UPLOADED) > 0
}

/**
 * Returns a hash of `downloaded`, `left` and `uploaded` in the change record whose body is at words[body].
 */
export function hashTotals(words: Int32Array, body: number): number {
  const downloaded = body + DOWNLOADED
  const uploaded = body + UPLOADED
  const left = body + LEFT
  return hashPeerIdentity(
    words[downloaded]!,
    words[downloaded + 1]!,
    words[uploaded]!,
    words[uploaded + 1]!,
    words[left]!,
    words[left + 1]! ^ 0x5bd1e995 || 1,
  )
}

/**
 * Returns a nonzero hash of the peer_id at words[at]. The announce's `key` parameter is left out, because
 * some clients change it with every announce.
 */
export function hashPeerId(words: ReadonlyWords, at: number): number {
  return hashPeerIdentity(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!, 1)
}

/**
 * Returns the tag that identifies a client across addresses, for the change record at words[at]. With a
 * passkey, the tag is derived from the passkey instead of the announce's `key` parameter. That lets a
 * revocation find the peer, and no other user can produce the same tag.
 */
export function identityTagOfRecord(words: Int32Array, at: number, body: number): number {
  return isAccountable(words[at]!)
    ? identityTagForPasskey(hashPeerId(words, body + PEER_ID), words[body + PASSKEY]!)
    : words[body + IDENTITY_TAG]!
}

export function identityTagForPasskey(peerIdHash: number, passkey: number): number {
  return hashPeerIdentity(peerIdHash, passkey, 0, 0, 0, 1)
}
