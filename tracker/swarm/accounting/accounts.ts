// Read side of per-passkey accounting. An account represents one client of a passkey in one swarm, and takes
// a place under the passkey's peer limit (accounting.ts). Any thread can use this class to check whether an
// announce reports anything new. A read that races with the writer may wrongly say yes, which only costs one
// extra commit.
//
// The `trafficAccounts` buffer has three parts. First come the hash chain heads, keyed by passkey, torrent
// and client, or only by passkey and torrent if the passkey has a peer limit. Then comes a reserved
// area. The accounts follow, with 16 words each:
//   0      next account in the chain or the free list (index + 1)
//   1      passkey number, 0 if the account is free
//   2-6    info_hash
//   7      client (hash of the peer_id)
//   8-11   key of a WebSocket peer, continued in word 15
//   12     hash of downloaded, uploaded and left
//   13     time bucket of the last change | flags | the passkey's RESET_COUNT_MASK at that time
//   14     client in the chain key, 0 if the key has none
//   15     last two bytes of a WebSocket peer's key
//
// The byte totals are in sessions (ledger.ts).
//
// Offsets into a change record are relative to its info_hash, because from there on the ring and log formats
// are the same.

import { CREDENTIAL_MAX_PEERS_OFFSET, credentialOffsetOf } from '../credentials/credentials.ts'
import {
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  hashPeerIdentity,
  isWebPeer,
  SEEDER_FLAG,
} from '../table/change.ts'
import {
  ACCOUNT_WORDS,
  CTRL_SETTINGS_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  firstAccountOffset,
  maxTrafficAccounts,
  TIME_BUCKET_MS,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/** Word offsets of the fields of an announce's change record, relative to its info_hash. */
export const ANNOUNCE_PEER_ID_OFFSET = 6
export const ANNOUNCE_KEY_OFFSET = 11
const ANNOUNCE_DOWNLOADED_OFFSET = 12
const ANNOUNCE_LEFT_OFFSET = 14
const ANNOUNCE_UPLOADED_OFFSET = 16
export const ANNOUNCE_PASSKEY_OFFSET = 18

export const ACCOUNT_PASSKEY_OFFSET = 1
export const ACCOUNT_INFO_HASH_OFFSET = 2
export const ACCOUNT_PEER_ID_HASH_OFFSET = 7
export const ACCOUNT_WEB_KEY_OFFSET = 8
export const ACCOUNT_TOTALS_HASH_OFFSET = 12
export const ACCOUNT_TIMESTAMP_OFFSET = 13
export const ACCOUNT_CHAIN_KEY_OFFSET = 14
export const ACCOUNT_WEB_KEY_END_OFFSET = 15

/**
 * Maximum number of accounts that a lookup visits in one hash chain. Only a read that races with the writer
 * can reach it.
 */
const MAX_HASH_CHAIN_STEPS = 4096

export class Accounts {
  protected readonly store: Store
  protected readonly accountWords: Int32Array<SharedArrayBuffer>
  private readonly hashInputScratch = new Int32Array(7)

  constructor(store: Store) {
    this.store = store
    this.accountWords = new Int32Array(store.buffers.trafficAccounts)
  }

  protected get hashChainCount(): number {
    return maxTrafficAccounts(this.store.limits)
  }

  /**
   * True if the announce must be committed for accounting: it has no account, its totals differ from the last
   * report, or its account is about to expire.
   */
  announceNeedsAccounting(words: Int32Array, hash: number): boolean {
    const a = this.findAccount(words, hash, hashPeerId(words, hash + ANNOUNCE_PEER_ID_OFFSET))
    if (a < 0) return true
    const { controlWords } = this.store
    const age =
      (controlWords[CTRL_TIME_BUCKET_OFFSET]! - this.accountWords[a + ACCOUNT_TIMESTAMP_OFFSET]!) & 0xffff
    return (
      this.accountWords[a + ACCOUNT_TOTALS_HASH_OFFSET] !== hashAnnouncedTotals(words, hash) ||
      age * TIME_BUCKET_MS > controlWords[CTRL_SETTINGS_OFFSET + 1]! * 1500
    )
  }

  /**
   * Returns the word offset of a client's traffic account, or -1 if there is none. `client` is the hash of
   * its peer_id. The torrent and passkey come from the announce whose info_hash is at words[hash].
   */
  protected findAccount(words: Int32Array, hash: number, client: number): number {
    const chainKey = this.hashChainKeyOf(words[hash + ANNOUNCE_PASSKEY_OFFSET]!, client)
    const a = this.findAccountInChain(words, hash, client, chainKey)
    // If the passkey's peer limit was just set or removed, the sweep has yet to move the account.
    return a >= 0 || !this.store.supportsSiteRules
      ? a
      : this.findAccountInChain(words, hash, client, chainKey === 0 ? client : 0)
  }

  /** True if a passkey's client has an account in the torrent whose info_hash is `infoHash`. */
  hasAccount(infoHash: Int32Array, passkey: number, client: number): boolean {
    const announce = new Int32Array(ANNOUNCE_PASSKEY_OFFSET + 1)
    announce.set(infoHash)
    announce[ANNOUNCE_PASSKEY_OFFSET] = passkey
    return this.findAccount(announce, 0, client) >= 0
  }

  private findAccountInChain(words: Int32Array, hash: number, client: number, chainKey: number): number {
    const A = this.accountWords
    const passkey = words[hash + ANNOUNCE_PASSKEY_OFFSET]!
    let a = this.nextAccountOffsetInChain(this.hashChainHeadOffset(words, hash, passkey, chainKey))
    for (let i = 0; a >= 0 && i < MAX_HASH_CHAIN_STEPS; i++, a = this.nextAccountOffsetInChain(a)) {
      if (A[a + ACCOUNT_PEER_ID_HASH_OFFSET] !== client || A[a + ACCOUNT_PASSKEY_OFFSET] !== passkey) continue
      let j = 0
      while (j < 5 && A[a + ACCOUNT_INFO_HASH_OFFSET + j] === words[hash + j]) j++
      if (j === 5) return a
    }
    return -1
  }

  /** Returns the offset of the account that a chain head or another account links to, or -1 at the end. */
  protected nextAccountOffsetInChain(at: number): number {
    return this.accountWords[at] === 0 ? -1 : this.accountOffsetOf(this.accountWords[at]!)
  }

  /** Returns the word offset of an account by its 1-based number. */
  protected accountOffsetOf(number: number): number {
    return firstAccountOffset(this.hashChainCount) + (number - 1) * ACCOUNT_WORDS
  }

  /**
   * Returns the client's part of the key that selects an account's hash chain. It is 0 for a passkey with a
   * peer limit, so that all its clients in a torrent share a chain and can be counted.
   */
  protected hashChainKeyOf(passkey: number, client: number): number {
    const r = credentialOffsetOf(this.store, passkey)
    return r >= 0 && this.store.credentialRecords[r + CREDENTIAL_MAX_PEERS_OFFSET] !== 0 ? 0 : client
  }

  protected hashChainHeadOffset(words: Int32Array, hash: number, passkey: number, chained: number): number {
    const { hashInputScratch } = this
    for (let i = 0; i < 5; i++) hashInputScratch[i] = words[hash + i]!
    hashInputScratch[5] = passkey
    hashInputScratch[6] = chained
    return this.store.hashing.hashWords(hashInputScratch, 0, 7) & (this.hashChainCount - 1)
  }
}

/**
 * Returns a nonzero hash of the peer_id. The announce's `key` parameter is left out, because some clients
 * change it with every announce.
 */
export function hashPeerId(words: Int32Array, at: number): number {
  return hashPeerIdentity(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!, 1)
}

/**
 * Returns the tag that identifies a client across addresses, for the change record at words[at]. With a
 * passkey, the tag is derived from the passkey instead of the announce's `key` parameter. That lets a
 * revocation find the peer, and no other user can produce the same tag.
 */
export function identityTagOfRecord(words: Int32Array, at: number, hash: number): number {
  return (words[at]! & (HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG)) ===
    (HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG)
    ? identityTagForPasskey(
        hashPeerId(words, hash + ANNOUNCE_PEER_ID_OFFSET),
        words[hash + ANNOUNCE_PASSKEY_OFFSET]!,
      )
    : words[hash + 5]!
}

export function identityTagForPasskey(client: number, passkey: number): number {
  return hashPeerIdentity(client, passkey, 0, 0, 0, 1)
}

export function readDownloadedBytes(words: Int32Array, hash: number): number {
  return readUint64BigEndian(words, hash + ANNOUNCE_DOWNLOADED_OFFSET)
}

/** The record of a WebSocket leecher does not contain `left`, so it has 1 byte left. */
export function readLeftBytes(words: Int32Array, at: number, hash: number): number {
  const minLeft = isWebPeer(words[at]!) && (words[at]! & SEEDER_FLAG) === 0 ? 1 : 0
  return Math.max(minLeft, readUint64BigEndian(words, hash + ANNOUNCE_LEFT_OFFSET))
}

export function readUploadedBytes(words: Int32Array, hash: number): number {
  return readUint64BigEndian(words, hash + ANNOUNCE_UPLOADED_OFFSET)
}

/** Reads a 64-bit number in network order. Values above 2^53 lose precision. */
function readUint64BigEndian(words: Int32Array, at: number): number {
  return toHostByteOrder(words[at]!) * 2 ** 32 + toHostByteOrder(words[at + 1]!)
}

function toHostByteOrder(w: number): number {
  return ((w << 24) | ((w & 0xff00) << 8) | ((w >>> 8) & 0xff00) | (w >>> 24)) >>> 0
}

/** Returns a hash of an announce's `downloaded`, `uploaded` and `left` byte totals. */
export function hashAnnouncedTotals(words: Int32Array, hash: number): number {
  return hashPeerIdentity(
    words[hash + ANNOUNCE_DOWNLOADED_OFFSET]!,
    words[hash + ANNOUNCE_DOWNLOADED_OFFSET + 1]!,
    words[hash + ANNOUNCE_UPLOADED_OFFSET]!,
    words[hash + ANNOUNCE_UPLOADED_OFFSET + 1]!,
    words[hash + ANNOUNCE_LEFT_OFFSET]!,
    words[hash + ANNOUNCE_LEFT_OFFSET + 1]! ^ 0x5bd1e995 || 1,
  )
}
