// Hash functions of the swarm table, whose keys are chosen by untrusted clients. They are HalfSipHash-1-3
// (Aumasson and Bernstein) with a 128-bit key, so collisions cannot be constructed without the cluster's
// secret. The length word is omitted, because all inputs of one table have the same length.
//
// Faster keyed hashes are not safe here. MurmurHash has collisions that do not depend on the key, and
// universal hashing does not resist an attacker who measures response times.

import type { ReadonlyWords } from '../records/record.ts'

/** Mixes one word into the hash `h`. It is fast, but does not resist chosen collisions. */
export function mixWordIntoHash(h: number, word: number): number {
  let x = Math.imul(h ^ word, 0x85ebca6b)
  x = Math.imul(x ^ (x >>> 15), 0xc2b2ae35)
  return x ^ (x >>> 13)
}

export class Hashing {
  declare private readonly key: ReadonlyWords
  declare private readonly sharedVersion: Int32Array
  /**
   * The cluster version when the hash key was last loaded from shared memory, or -1 if it has not been
   * loaded.
   */
  private clusterVersion = -1
  private sipKey0 = 0
  private sipKey1 = 0
  private sipKey2 = 0
  private sipKey3 = 0
  /** Scratch space for inputs whose words are not contiguous. */
  private readonly scratch = new Int32Array(8)
  /**
   * Cached hashes of the last IPv4 peer and the last identity tag, because adding a peer needs each several
   * times.
   */
  private cachedPeerAddress = 0
  private cachedPeerPort = -1
  private cachedPeerHash = 0
  private cachedIdentityTag = 0
  private cachedIdentityTagHash = 0

  /** `key` is read again whenever the first word of `sharedVersion` has changed. */
  constructor(key: ReadonlyWords, sharedVersion: Int32Array = new Int32Array(1)) {
    this.key = key
    this.sharedVersion = sharedVersion
  }

  /**
   * Reloads the cluster version and the hash key from shared memory. This object may have been created before
   * bootstrap, which stores the key and then the version.
   */
  reloadHashKey(): void {
    this.clusterVersion = this.sharedVersion[0]!
    this.cachedPeerPort = -1
    this.cachedIdentityTag = 0
    this.sipKey0 = this.key[0]!
    this.sipKey1 = this.key[1]!
    this.sipKey2 = this.key[2]!
    this.sipKey3 = this.key[3]!
  }

  /** Hashes the info_hash at words[at]. */
  hashInfoHash(words: ReadonlyWords, at: number): number {
    if (this.clusterVersion !== this.sharedVersion[0]) this.reloadHashKey()
    return this.halfSipHash(words, at, 5)
  }

  /** Hashes an IPv4 peer to an unsigned 32-bit number. */
  hashIpv4Peer(address: number, port: number): number {
    if (this.clusterVersion !== this.sharedVersion[0]) this.reloadHashKey()
    if (address !== this.cachedPeerAddress || port !== this.cachedPeerPort) {
      this.scratch[0] = this.cachedPeerAddress = address
      this.scratch[1] = this.cachedPeerPort = port
      this.cachedPeerHash = this.halfSipHash(this.scratch, 0, 2)
    }
    return this.cachedPeerHash >>> 0
  }

  /** Hashes the `length` 16-bit elements at units[at] to an unsigned 32-bit number. */
  hashUint16s(units: Uint16Array, at: number, length: number): number {
    const head = units[at]! | (units[at + 1]! << 16)
    if (length === 3) return this.hashIpv4Peer(head, units[at + 2]!)
    if (this.clusterVersion !== this.sharedVersion[0]) this.reloadHashKey()
    const { scratch: words } = this
    if (length === 2 && head !== 0) {
      if (head !== this.cachedIdentityTag) {
        words[0] = this.cachedIdentityTag = head
        this.cachedIdentityTagHash = this.halfSipHash(words, 0, 1)
      }
      return this.cachedIdentityTagHash >>> 0
    }
    const n = (length + 1) >> 1
    for (let i = 0; i < n; i++) {
      const high = 2 * i + 1 < length ? units[at + 2 * i + 1]! : 0
      words[i] = units[at + 2 * i]! | (high << 16)
    }
    return this.halfSipHash(words, 0, n) >>> 0
  }

  /** Hashes `n` words starting at words[at]. */
  hashWords(words: ReadonlyWords, at: number, n: number): number {
    if (this.clusterVersion !== this.sharedVersion[0]) this.reloadHashKey()
    return this.halfSipHash(words, at, n)
  }

  /** HalfSipHash-1-3 of `n` words starting at words[at]. */
  private halfSipHash(words: ReadonlyWords, at: number, n: number): number {
    let v0 = this.sipKey0
    let v1 = this.sipKey1
    let v2 = this.sipKey2 ^ 0x6c796765
    let v3 = this.sipKey3 ^ 0x74656462
    for (let i = at; i < at + n; i++) {
      const m = words[i]!
      v3 ^= m
      v0 = (v0 + v1) | 0
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0
      v0 = (v0 << 16) | (v0 >>> 16)
      v2 = (v2 + v3) | 0
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
      v0 = (v0 + v3) | 0
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
      v2 = (v2 + v1) | 0
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2
      v2 = (v2 << 16) | (v2 >>> 16)
      v0 ^= m
    }
    v2 ^= 0xff
    for (let i = 0; i < 3; i++) {
      v0 = (v0 + v1) | 0
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0
      v0 = (v0 << 16) | (v0 >>> 16)
      v2 = (v2 + v3) | 0
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
      v0 = (v0 + v3) | 0
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
      v2 = (v2 + v1) | 0
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2
      v2 = (v2 << 16) | (v2 >>> 16)
    }
    return v1 ^ v3
  }
}
