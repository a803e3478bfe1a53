// Enlarges a chained hash table in place. The tables of accounts, sessions and hybrid torrents all have their
// chain heads at the start of their buffer, and their records after them.

/** The parts of a table's layout that depend on its capacity. `chainCount` is a power of two. */
type ChainLayout = { readonly chainCount: number; readonly firstRecordOffset: number }

type ChainedTable = {
  readonly words: Int32Array
  readonly recordWords: number
  /** Number of records that have ever been used. Word 0 of each links to the next (number + 1). */
  readonly highWaterMark: number
  /** Returns the offset of the chain head for the record at this offset, in the new layout. */
  headOffsetOf(record: number): number
  copyBeforeWrite(from: number, count: number): void
}

/**
 * Moves the records to `firstRecordOffset`, splits the chains, and zeroes the words between heads and
 * records. Records keep their numbers and their order in a chain, so free lists, sweeps and running exports
 * stay valid.
 */
export function growChains(table: ChainedTable, old: ChainLayout, firstRecordOffset: number): void {
  const { words, recordWords, highWaterMark } = table
  if (highWaterMark === 0) return
  const oldEnd = old.firstRecordOffset + highWaterMark * recordWords
  table.copyBeforeWrite(0, oldEnd)
  words.copyWithin(firstRecordOffset, old.firstRecordOffset, oldEnd)
  words.fill(0, old.chainCount, Math.min(oldEnd, firstRecordOffset))
  const offsetOf = (link: number): number => firstRecordOffset + (link - 1) * recordWords
  const links: number[] = []
  for (let oldHead = 0; oldHead < old.chainCount; oldHead++) {
    if (words[oldHead] === 0) continue
    for (let link = words[oldHead]!; link !== 0; link = words[offsetOf(link)]!) links.push(link)
    words[oldHead] = 0
    // A record's new head is either its old one or beyond all old ones, so no record is visited twice.
    while (links.length > 0) {
      const link = links.pop()!
      const head = table.headOffsetOf(offsetOf(link))
      words[offsetOf(link)] = words[head]!
      words[head] = link
    }
  }
}
