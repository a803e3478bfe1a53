// Hash functions of the swarm table, whose keys are chosen by untrusted clients. From cluster version 2 on,
// this is HalfSipHash-1-3 (Aumasson and Bernstein) with a 128-bit key, so collisions cannot be constructed
// without the cluster's secret. The length word is omitted, because all inputs of one table have the same
// length. Cluster version 1 uses the weaker hash of release 0.1.0. tracker/swarm/snapshot/rehash.ts rebuilds
// the tables when the function changes.

import { C_BOOTSTRAP, C_CLUSTER_VERSION, C_HASH_KEY } from './layout.ts'

/** First cluster version that uses the keyed hash. */
export const KEYED_HASH_MIN_VERSION = 2

/**
 * Mixes one word into the hash `h`. This is the weak hash function of cluster version 1, which starts from
 * the cluster's seed.
 */
export const mixInto = (h: number, word: number): number => {
  let x = Math.imul(h ^ word, 0x85ebca6b)
  x = Math.imul(x ^ (x >>> 15), 0xc2b2ae35)
  return x ^ (x >>> 13)
}

export class Hashing {
  declare private readonly control: Int32Array
  /** Cluster version at which the key was last read, or -1 if it has not been read. */
  private clusterVersion = -1
  private usesKeyedHash = false
  private seed = 0
  private k0 = 0
  private k1 = 0
  private k2 = 0
  private k3 = 0
  /** Scratch space for inputs whose words are not contiguous. */
  private readonly scratch = new Int32Array(8)
  /**
   * Cached hashes of the last IPv4 peer and the last identity tag, because adding a peer needs each several
   * times.
   */
  private lastAddress = 0
  private lastPort = -1
  private lastPeerHash = 0
  private lastTag = 0
  private lastTagHash = 0

  constructor(control: Int32Array) {
    this.control = control
  }

  /**
   * Reloads the cluster version and the hash key from shared memory. This object may have been created before
   * bootstrap or before the cluster version was raised.
   */
  refresh(): void {
    const c = this.control
    this.clusterVersion = c[C_CLUSTER_VERSION]!
    this.usesKeyedHash = this.clusterVersion >= KEYED_HASH_MIN_VERSION
    this.seed = c[C_BOOTSTRAP + 5]!
    this.readKey()
    this.lastPort = -1
    this.lastTag = 0
  }

  /**
   * Switches the replica thread to the keyed hash during a rehash, while other threads still use the old one.
   */
  begin(): void {
    this.refresh()
    this.usesKeyedHash = true
  }

  private readKey(): void {
    const c = this.control
    this.k0 = c[C_HASH_KEY]!
    this.k1 = c[C_HASH_KEY + 1]!
    this.k2 = c[C_HASH_KEY + 2]!
    this.k3 = c[C_HASH_KEY + 3]!
  }

  /** Hashes the info_hash at words[at]. */
  infoHash(words: Int32Array, at: number): number {
    if (this.clusterVersion !== this.control[C_CLUSTER_VERSION]) this.refresh()
    if (!this.usesKeyedHash) return mixInto(mixInto(this.seed, words[at]!), words[at + 1]!)
    return this.hashFiveWords(words, at)
  }

  /** Hashes an IPv4 peer to an unsigned 32-bit number. */
  peer4(address: number, port: number): number {
    if (this.clusterVersion !== this.control[C_CLUSTER_VERSION]) this.refresh()
    if (!this.usesKeyedHash) {
      const h = mixInto(mixInto(this.seed, address), port)
      return (h ^ (h >>> 16)) >>> 0
    }
    if (address !== this.lastAddress || port !== this.lastPort) {
      this.scratch[0] = this.lastAddress = address
      this.scratch[1] = this.lastPort = port
      this.lastPeerHash = this.halfSipHash(this.scratch, 0, 2)
    }
    return this.lastPeerHash >>> 0
  }

  /** Hashes the `length` 16-bit elements at units[at] to an unsigned 32-bit number. */
  hashUint16s(units: Uint16Array, at: number, length: number): number {
    const head = units[at]! | (units[at + 1]! << 16)
    if (length === 3) return this.peer4(head, units[at + 2]!)
    if (this.clusterVersion !== this.control[C_CLUSTER_VERSION]) this.refresh()
    const { scratch: words } = this
    if (length === 2 && head !== 0 && this.usesKeyedHash) {
      if (head !== this.lastTag) {
        words[0] = this.lastTag = head
        this.lastTagHash = this.halfSipHash(words, 0, 1)
      }
      return this.lastTagHash >>> 0
    }
    const n = (length + 1) >> 1
    for (let i = 0; i < n; i++) {
      const high = 2 * i + 1 < length ? units[at + 2 * i + 1]! : 0
      words[i] = units[at + 2 * i]! | (high << 16)
    }
    if (this.usesKeyedHash) return this.halfSipHash(words, 0, n) >>> 0
    let h = this.seed
    for (let i = 0; i < n; i++) h = mixInto(h, words[i]!)
    return (h ^ (h >>> 16)) >>> 0
  }

  /** Hashes `n` words starting at words[at]. Requires a cluster version with the keyed hash. */
  words(words: Int32Array, at: number, n: number): number {
    if (this.clusterVersion !== this.control[C_CLUSTER_VERSION]) this.refresh()
    return this.halfSipHash(words, at, n)
  }

  /**
   * HalfSipHash-1-3 of a five-word info_hash. The loop of `halfSipHash` is unrolled here, because every
   * announce needs this hash and V8 needs more instructions for a loop. tracker/swarm/table/siphash.test.ts
   * checks it against a reference implementation.
   */
  // biome-ignore format: four lines per round are easier to compare with the specification
  private hashFiveWords(words: Int32Array, at: number): number {
    const m0 = words[at]!, m1 = words[at + 1]!, m2 = words[at + 2]!, m3 = words[at + 3]!, m4 = words[at + 4]!
    let v0 = this.k0, v1 = this.k1, v2 = this.k2 ^ 0x6c796765, v3 = this.k3 ^ 0x74656462
    v3 ^= m0; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= m0
    v3 ^= m1; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= m1
    v3 ^= m2; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= m2
    v3 ^= m3; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= m3
    v3 ^= m4; v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16); v0 ^= m4
    v2 ^= 0xff
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    v0 = (v0 + v1) | 0; v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0; v0 = (v0 << 16) | (v0 >>> 16)
    v2 = (v2 + v3) | 0; v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2
    v0 = (v0 + v3) | 0; v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0
    v2 = (v2 + v1) | 0; v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2; v2 = (v2 << 16) | (v2 >>> 16)
    return v1 ^ v3
  }

  /** HalfSipHash-1-3 of `n` words starting at words[at]. */
  private halfSipHash(words: Int32Array, at: number, n: number): number {
    let v0 = this.k0
    let v1 = this.k1
    let v2 = this.k2 ^ 0x6c796765
    let v3 = this.k3 ^ 0x74656462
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
