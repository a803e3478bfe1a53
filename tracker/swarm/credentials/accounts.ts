// Read side of per-passkey traffic accounting. Clients report cumulative totals, so an account stores the
// last totals of each client in each torrent, and the passkey is credited with the difference
// (accounting.ts). Any thread can use this class to check whether an announce reports anything new. A read
// that races with the writer may wrongly say yes, which only costs one extra commit.
//
// The `accounts` array has three parts. First come the hash chain heads, keyed by passkey, torrent and
// client, or only by passkey and torrent if the passkey has a peer limit. Then comes the table of recent
// reports (accounting.ts). The accounts follow, with 16 words each:
//   0      next account in the chain or the free list (index + 1)
//   1      passkey number, 0 if the account is free
//   2-6    info_hash
//   7      client (hash of the peer_id)
//   8-9    downloaded (float64)
//   10-11  uploaded (float64)
//   12     hash of downloaded, uploaded and left
//   13     time bucket of the last change
//   14     client in the chain key, 0 if the key has none
//   15     hash of address and port
//
// Offsets into a change record are relative to its info_hash, because from there on the ring and log formats
// are the same.

import { DETAILS, HAS_PASSKEY, peerTag } from '../table/change.ts'
import {
  ACCOUNT_WORDS,
  accountChainCount,
  BUCKET_MS,
  C_BUCKET,
  C_SETTINGS,
  firstAccountOffset,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { credentialOffsetOf, R_MAX_PEERS } from './credentials.ts'

/** Word offsets of the fields of an announce's change record, relative to its info_hash. */
export const PEER_ID = 6
const DOWNLOADED = 12
const LEFT = 14
const UPLOADED = 16
export const PASSKEY_NUMBER = 18

export const A_PASSKEY = 1
export const A_HASH = 2
export const A_CLIENT = 7
export const A_DOWN = 8
export const A_UP = 10
export const A_REPORT_HASH = 12
export const A_STAMP = 13
export const A_CHAINED = 14
export const A_ENDPOINT = 15

/**
 * Maximum number of accounts that a lookup visits in one hash chain. Only a read that races with the writer
 * can reach it.
 */
const MAX_CHAIN_LENGTH = 4096

export class Accounts {
  protected readonly store: Store
  protected readonly words: Int32Array<SharedArrayBuffer>
  protected readonly byteAmounts: Float64Array<SharedArrayBuffer>
  protected readonly chainHeadCount: number
  private readonly hashInput = new Int32Array(7)

  constructor(store: Store) {
    this.store = store
    this.words = new Int32Array(store.buffers.accounts)
    this.byteAmounts = new Float64Array(store.buffers.accounts)
    this.chainHeadCount = accountChainCount(store.buffers.limits)
  }

  /**
   * True if the announce must be committed for accounting: it has no account, its totals differ from the last
   * report, or its account is about to expire.
   */
  needsCommit(words: Int32Array, hash: number): boolean {
    const a = this.findAccount(words, hash, clientHashOf(words, hash + PEER_ID))
    if (a < 0) return true
    const { control } = this.store
    const age = (control[C_BUCKET]! - this.words[a + A_STAMP]!) & 0xffff
    return (
      this.words[a + A_REPORT_HASH] !== reportHashOf(words, hash) ||
      age * BUCKET_MS > control[C_SETTINGS + 1]! * 1500
    )
  }

  /**
   * Returns the word offset of the account for `client` and for the torrent and passkey of the record at
   * words[hash], or -1 if there is none.
   */
  protected findAccount(words: Int32Array, hash: number, client: number): number {
    const A = this.words
    const passkey = words[hash + PASSKEY_NUMBER]!
    let a = this.linkedOffset(this.chainHeadOf(words, hash, passkey, this.chainKeyOf(passkey, client)))
    for (let i = 0; a >= 0 && i < MAX_CHAIN_LENGTH; i++, a = this.linkedOffset(a)) {
      if (A[a + A_CLIENT] !== client || A[a + A_PASSKEY] !== passkey) continue
      let j = 0
      while (j < 5 && A[a + A_HASH + j] === words[hash + j]) j++
      if (j === 5) return a
    }
    return -1
  }

  /** Returns the offset of the account that a chain head or another account links to, or -1 at the end. */
  protected linkedOffset(at: number): number {
    return this.words[at] === 0 ? -1 : this.offsetOf(this.words[at]!)
  }

  /** Returns the word offset of an account by its 1-based number. */
  protected offsetOf(number: number): number {
    return firstAccountOffset(this.chainHeadCount) + (number - 1) * ACCOUNT_WORDS
  }

  /**
   * Returns the client's part of the key that selects an account's hash chain. It is 0 for a passkey with a
   * peer limit, so that all its clients in a torrent share a chain and can be counted.
   */
  protected chainKeyOf(passkey: number, client: number): number {
    const r = credentialOffsetOf(this.store, passkey)
    return r >= 0 && this.store.credentials[r + R_MAX_PEERS] !== 0 ? 0 : client
  }

  protected chainHeadOf(words: Int32Array, hash: number, passkey: number, chained: number): number {
    const { hashInput } = this
    for (let i = 0; i < 5; i++) hashInput[i] = words[hash + i]!
    hashInput[5] = passkey
    hashInput[6] = chained
    return this.store.hashing.words(hashInput, 0, 7) & (this.chainHeadCount - 1)
  }
}

/**
 * Returns a nonzero hash of the peer_id. The announce's `key` parameter is left out, because some clients
 * change it with every announce.
 */
export const clientHashOf = (words: Int32Array, at: number): number =>
  peerTag(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!, words[at + 4]!, 1)

/**
 * Returns the tag that identifies a client across addresses, for the change record at words[at]. With a
 * passkey, the tag is derived from the passkey instead of the announce's `key` parameter. That lets a
 * revocation find the peer, and no other user can produce the same tag.
 */
export const peerTagIn = (words: Int32Array, at: number, hash: number): number =>
  (words[at]! & (HAS_PASSKEY | DETAILS)) === (HAS_PASSKEY | DETAILS)
    ? passkeyTag(clientHashOf(words, hash + PEER_ID), words[hash + PASSKEY_NUMBER]!)
    : words[hash + 5]!

export const passkeyTag = (client: number, passkey: number): number => peerTag(client, passkey, 0, 0, 0, 1)

export const downloadedIn = (words: Int32Array, hash: number): number => amountAt(words, hash + DOWNLOADED)
export const uploadedIn = (words: Int32Array, hash: number): number => amountAt(words, hash + UPLOADED)

/** Reads a 64-bit number in network order. Values above 2^53 lose precision. */
const amountAt = (words: Int32Array, at: number): number =>
  toHostByteOrder(words[at]!) * 2 ** 32 + toHostByteOrder(words[at + 1]!)

const toHostByteOrder = (w: number): number =>
  ((w << 24) | ((w & 0xff00) << 8) | ((w >>> 8) & 0xff00) | (w >>> 24)) >>> 0

/** Returns a hash of an announce's `downloaded`, `uploaded` and `left` byte totals. */
export const reportHashOf = (words: Int32Array, hash: number): number =>
  peerTag(
    words[hash + DOWNLOADED]!,
    words[hash + DOWNLOADED + 1]!,
    words[hash + UPLOADED]!,
    words[hash + UPLOADED + 1]!,
    words[hash + LEFT]!,
    words[hash + LEFT + 1]! ^ 0x5bd1e995 || 1,
  )
