// Registered hybrid torrents (BEP 52). A client announces such a torrent under two info_hashes with the same
// totals, and nothing in the announces relates the two. Once an operator has registered the pair, both are
// accounted under the v1 info_hash.
//
// A record in `hybridPairs` (record-table.ts) has the v2 info_hash in words 1-5 and the v1 info_hash in words
// 6-10. The v2 info_hash is truncated to 20 bytes, as in announces.

import {
  CTRL_CONFIG_VERSION_OFFSET,
  CTRL_GROWTH_SEQLOCK_OFFSET,
  CTRL_HYBRID_PAGE_VERSIONS_OFFSET,
  hybridPairTableLayout,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { RecordTable } from './record-table.ts'

const INFO_HASH_WORDS = 5
const V1_HASH_OFFSET = 6

/** Number of records that are copied to other shards together (tracker/swarm/slots/config.ts). */
export const HYBRID_PAIRS_PER_PAGE = 1024

export class HybridPairs {
  readonly table: RecordTable
  private readonly store: Store

  constructor(store: Store) {
    this.store = store
    this.table = new RecordTable(store, hybridPairTableLayout, INFO_HASH_WORDS)
  }

  /** Returns the v1 info_hash that is registered for the v2 info_hash at words[at], or null. */
  v1HashOf(words: Int32Array, at: number): Int32Array | null {
    if (this.table.count === 0) return null
    const c = this.store.controlWords
    // Front ends choose the shard by the result, so they wait while a growth moves the records.
    for (;;) {
      const sequence = Atomics.load(c, CTRL_GROWTH_SEQLOCK_OFFSET)
      if ((sequence & 1) === 1) continue
      const [record] = this.table.find(words, at)
      const v1Hash =
        record === undefined
          ? null
          : this.table.words.slice(record + V1_HASH_OFFSET, record + V1_HASH_OFFSET + INFO_HASH_WORDS)
      if (Atomics.load(c, CTRL_GROWTH_SEQLOCK_OFFSET) === sequence) return v1Hash
    }
  }

  /**
   * Registers or removes pairs, with ten words each: the v1 and then the v2 info_hash. Registering a v2
   * info_hash again replaces its pair. The proposer checks that the pairs fit. Returns false if one did not.
   */
  applyChange(isRemoval: boolean, pairs: Int32Array): boolean {
    const { table } = this
    let fits = true
    for (let v1 = 0; v1 < pairs.length; v1 += 2 * INFO_HASH_WORDS) {
      const v2 = v1 + INFO_HASH_WORDS
      for (const record of table.find(pairs, v2)) {
        table.remove(record)
        this.stampPageOf(record)
      }
      const record = isRemoval ? -1 : table.insert(pairs, v2)
      fits &&= isRemoval || record >= 0
      if (record < 0) continue
      table.words.set(pairs.subarray(v1, v2), record + V1_HASH_OFFSET)
      this.stampPageOf(record)
    }
    return fits
  }

  /** Returns all pairs, in the form that `applyChange` takes. */
  listPairs(): Int32Array {
    const { table } = this
    const pairs: number[] = []
    for (let number = 0; number < table.highWaterMark; number++) {
      const words = table.words.subarray(table.offsetOf(number) + 1, table.offsetOf(number + 1))
      if (words.some(Boolean))
        pairs.push(...words.subarray(INFO_HASH_WORDS), ...words.subarray(0, INFO_HASH_WORDS))
    }
    return Int32Array.from(pairs)
  }

  /** Returns a copy of a page's records below the number `max`, for other shards. */
  readPage(page: number, max: number): Int32Array {
    const { table } = this
    const end = Math.min(max, (page + 1) * HYBRID_PAIRS_PER_PAGE)
    return table.words.slice(table.offsetOf(page * HYBRID_PAIRS_PER_PAGE), table.offsetOf(end))
  }

  /** Stores a page that `readPage` returned on shard 0. Shard 0 checks that its pairs fit every shard. */
  replacePage(page: number, records: Int32Array): void {
    const { recordWords, capacity } = this.table.layout
    for (
      let at = 0, number = page * HYBRID_PAIRS_PER_PAGE;
      at < records.length && number < capacity;
      at += recordWords
    )
      this.table.overwrite(number++, records.subarray(at + 1, at + recordWords))
  }

  /** Records the configuration version at which a record's page changed. It is 0 without other shards. */
  private stampPageOf(record: number): void {
    const { table } = this
    const c = this.store.controlWords
    const page = Math.floor((record - table.offsetOf(0)) / table.layout.recordWords / HYBRID_PAIRS_PER_PAGE)
    c[CTRL_HYBRID_PAGE_VERSIONS_OFFSET + page] = c[CTRL_CONFIG_VERSION_OFFSET]!
  }
}
