// Registered hybrid torrents (BEP 52). A client announces such a torrent under two info_hashes with the same
// totals, and nothing in the announces relates the two. Once an operator has registered the pair, both are
// accounted under the v1 info_hash.

import { EXPORTED_HYBRID_PAIR, HYBRID_KEY, HYBRID_PAIR } from '../records/accounting.ts'
import { CONTROL } from '../records/control.ts'
import { copyWords, type ReadonlyWords, type ViewOf } from '../records/record.ts'
import { INFO_HASH_WORDS } from '../records/torrent.ts'
import type { Store } from '../table/store.ts'

/** Number of records that are copied to other shards together (tracker/swarm/slots/config.ts). */
export const HYBRID_PAIRS_PER_PAGE = 1024

const key = HYBRID_KEY.create()

/** Returns the v1 info_hash that is registered for the v2 info_hash at words[at], or null. Any thread. */
export function v1InfoHashOf(
  { hybridPairs, controlWords }: Store,
  words: ReadonlyWords,
  at: number,
): Int32Array | null {
  if (hybridPairs.state.count === 0) return null
  copyWords(words, at, key.memory.words, 0, key.wordCount)
  // Front ends choose the shard by the result, so they wait while a growth changes the chains.
  for (;;) {
    const sequence = Atomics.load(controlWords, CONTROL.offsets.growthSeqlock)
    if ((sequence & 1) === 1) continue
    const v1InfoHash = hybridPairs.find(key)?.v1InfoHash.slice() ?? null
    if (Atomics.load(controlWords, CONTROL.offsets.growthSeqlock) === sequence) return v1InfoHash
  }
}

/**
 * Registers or removes pairs, which are the words of EXPORTED_HYBRID_PAIR records. Registering a v2 info_hash
 * again replaces its pair. The proposer checks that the pairs fit. Returns false if one did not.
 */
export function changeHybridPairs(store: Store, isRemoval: boolean, pairs: Int32Array): boolean {
  const { hybridPairs } = store
  let fits = true
  for (const { v1InfoHash, v2InfoHash } of EXPORTED_HYBRID_PAIR.decodeAll(pairs)) {
    key.v2InfoHash = v2InfoHash
    for (const old of hybridPairs.findAll(key)) {
      hybridPairs.remove(old)
      stampPageOf(store, old)
    }
    const pair = isRemoval ? null : hybridPairs.insert(key)
    fits &&= isRemoval || pair !== null
    if (pair === null) continue
    pair.v1InfoHash = v1InfoHash
    stampPageOf(store, pair)
  }
  return fits
}

/** Records the version of the configuration at which a pair's page changed. It is 0 without other shards. */
function stampPageOf({ hybridPairs, control }: Store, pair: ViewOf<typeof HYBRID_PAIR>): void {
  control.hybridPageVersions[Math.floor(hybridPairs.indexOf(pair) / HYBRID_PAIRS_PER_PAGE)] =
    control.configVersion
}

/** Returns all pairs, in the form that `changeHybridPairs` takes. */
export function exportHybridPairs({ hybridPairs }: Store): Int32Array {
  const { words } = hybridPairs.region
  const [from, to] = [HYBRID_PAIR.offsets, EXPORTED_HYBRID_PAIR.offsets]
  const pairs = new Int32Array(hybridPairs.state.highWater * EXPORTED_HYBRID_PAIR.wordCount)
  let length = 0
  // A backup copies all pairs in one step, so this loop allocates nothing.
  for (let index = 0, end = hybridPairs.state.highWater; index < end; index++) {
    const pair = hybridPairs.peek(index)
    if (!hybridPairs.isInUse(pair)) continue
    copyWords(words, pair.offset + from.v1InfoHash, pairs, length + to.v1InfoHash, INFO_HASH_WORDS)
    copyWords(words, pair.offset + from.v2InfoHash, pairs, length + to.v2InfoHash, INFO_HASH_WORDS)
    length += EXPORTED_HYBRID_PAIR.wordCount
  }
  return pairs.subarray(0, length)
}

/** Returns a copy of a page's records with an index below `end`, for other shards. */
export function readHybridPage({ hybridPairs }: Store, page: number, end: number): Int32Array {
  const first = page * HYBRID_PAIRS_PER_PAGE
  const { wordCount } = HYBRID_PAIR
  return hybridPairs.region.words.slice(
    first * wordCount,
    Math.min(end, first + HYBRID_PAIRS_PER_PAGE) * wordCount,
  )
}

/** Stores a page that `readHybridPage` returned on shard 0. Shard 0 checks that its pairs fit every shard. */
export function replaceHybridPage({ hybridPairs }: Store, page: number, words: Int32Array): void {
  for (const [i, pair] of HYBRID_PAIR.decodeAll(words).entries()) {
    const index = page * HYBRID_PAIRS_PER_PAGE + i
    if (index < hybridPairs.capacity) hybridPairs.overwrite(index, pair)
  }
}
