// Reads a torrent's counts and publication for listings, concurrently with the writer. A read is either
// consistent or fails, and allocates nothing inside the seqlock.

import { T_COMPLETED, T_SEQUENCE, T_STATE, TORRENT_RECORD_WORDS } from '../table/layout.ts'
import { MAX_PUBLICATION_WORDS, readPublicationWords } from '../table/publications.ts'
import { lock, type Store } from '../table/store.ts'

/** Maximum number of read attempts on a swarm that keeps changing. */
const MAX_READ_ATTEMPTS = 64

export class SwarmRow {
  readonly hash = new Int32Array(5)
  seeders = 0
  leechers = 0
  completed = 0
  published = false
  /** The publication in the format of `readPublicationWords`. Valid if `published` is true. */
  readonly publication = new Int32Array(MAX_PUBLICATION_WORDS)
  /** The swarm's sequence number at the read. The swarm is unchanged as long as it still has this number. */
  sequence = 0
  /** True if the last read failed because the swarm kept changing. */
  busy = false
  protected readonly store: Store

  constructor(store: Store) {
    this.store = store
  }

  /** Returns the word offset of the torrent with the info_hash at words[at], or -1 if there is none. */
  find(words: Int32Array, at: number): number {
    const { store } = this
    for (let attempts = 0; ; attempts++) {
      const before = store.indexSequence
      const k = store.torrent(words, at)
      if (k >= 0 || attempts === MAX_READ_ATTEMPTS || ((before & 1) === 0 && store.indexSequence === before))
        return k
    }
  }

  /** Reads the torrent at word offset `k`. Returns false if there is none or it kept changing. */
  read(k: number): boolean {
    const { torrents, buffers } = this.store
    this.busy = false
    if (k < 0 || k + TORRENT_RECORD_WORDS > torrents.length) return false
    for (let attempts = 0; attempts < MAX_READ_ATTEMPTS; attempts++) {
      if (!buffers.ordered) {
        lock(torrents, k + T_SEQUENCE)
        this.sequence = Atomics.load(torrents, k + T_SEQUENCE) - 1
        const exists = this.copy(k)
        Atomics.store(torrents, k + T_SEQUENCE, this.sequence)
        return exists
      }
      this.sequence = Atomics.load(torrents, k + T_SEQUENCE)
      if ((this.sequence & 1) !== 0) continue
      const exists = this.copy(k)
      if (Atomics.load(torrents, k + T_SEQUENCE) === this.sequence) return exists
    }
    this.busy = true
    return false
  }

  protected copy(k: number): boolean {
    const { store, hash } = this
    const T = store.torrents
    if (T[k + T_STATE] !== 1) return false
    for (let i = 0; i < 5; i++) hash[i] = T[k + i]!
    this.seeders = store.seeders(k)
    this.leechers = store.leechers(k)
    this.completed = T[k + T_COMPLETED]! >>> 0
    this.published = readPublicationWords(store, k, this.publication)
    return true
  }
}
