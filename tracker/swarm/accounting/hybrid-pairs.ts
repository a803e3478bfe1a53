// Registered hybrid torrents (BEP 52). A client announces such a torrent under two info_hashes with the same
// totals, and nothing in the announces relates the two. Once an operator has registered the pair, both are
// accounted under the v1 info_hash.
//
// A record in `hybridPairs` (record-table.ts) has the v2 info_hash in words 1-5 and the v1 info_hash in words
// 6-10. The v2 info_hash is truncated to 20 bytes, as in announces.

import { PRIVATE_SITE_MIN_VERSION } from '../table/cluster-version.ts'
import { hybridPairTableLayout } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { RecordTable } from './record-table.ts'

const INFO_HASH_WORDS = 5
const V1_HASH_OFFSET = 6

export class HybridPairs {
  readonly table: RecordTable
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
    this.table = new RecordTable(store, hybridPairTableLayout(store.buffers.limits), INFO_HASH_WORDS)
  }

  /** Returns the v1 info_hash that is registered for the v2 info_hash at words[at], or null. */
  v1HashOf(words: Int32Array, at: number): Int32Array | null {
    if (this.table.count === 0) return null
    const [record] = this.table.find(words, at)
    return record === undefined
      ? null
      : this.table.words.subarray(record + V1_HASH_OFFSET, record + V1_HASH_OFFSET + INFO_HASH_WORDS)
  }

  /**
   * Registers or removes pairs, with ten words each: the v1 and then the v2 info_hash. Registering a v2
   * info_hash again replaces its pair. The proposer checks that the pairs fit.
   */
  applyChange(isRemoval: boolean, pairs: Int32Array): void {
    const { table } = this
    if (this.store.clusterVersion < PRIVATE_SITE_MIN_VERSION) return
    for (let v1 = 0; v1 < pairs.length; v1 += 2 * INFO_HASH_WORDS) {
      const v2 = v1 + INFO_HASH_WORDS
      for (const record of table.find(pairs, v2)) table.remove(record)
      const record = isRemoval ? -1 : table.insert(pairs, v2)
      if (record >= 0) table.words.set(pairs.subarray(v1, v2), record + V1_HASH_OFFSET)
    }
  }
}
