// Detects changes in the swarm table for all watchers at once. Each scan compares every torrent's sequence
// number with that of the previous scan, so it costs one read per torrent and only changed torrents are read
// in full. A watcher only has to remember the last scan that it was sent. Removals are kept in a bounded
// list; a watcher that falls further behind must start over.

import { C_TORRENT_TOP, RECORD, T_SEQUENCE } from '../../swarm/table/layout.ts'
import { publicationWords } from '../../swarm/table/publications.ts'
import { SwarmRow } from '../../swarm/queries/row.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Maximum number of removed torrents that are remembered. */
const MAX_REMOVALS = 65_536
/** 32-bit words stored per torrent: 5 for the info hash and 4 for the listed values. */
const WORDS = 9

export type Gone = { readonly number: number; readonly hash: Uint8Array<ArrayBuffer> }

export class Changes {
  /** Number of scans so far. */
  look = 0
  /** Upper bound on the torrent numbers in the last scan. */
  top = 0
  /** By torrent number, the scan in which its listed values last changed. 0 means that the slot is empty. */
  at = new Uint32Array(0)
  /** Total number of removals. The most recent ones are in `gone`. */
  goneCount = 0
  private gone: Gone[] = []
  private sequences = new Int32Array(0)
  private seen = new Int32Array(0)
  private readonly store: Store
  private readonly row: SwarmRow
  private readonly maxRemovals: number

  /** The second argument limits the number of remembered removals. */
  constructor(store: Store, maxRemovals = MAX_REMOVALS) {
    this.store = store
    this.maxRemovals = maxRemovals
    this.row = new SwarmRow(store)
  }

  /** Scans the table and records the changes since the previous scan. */
  next(): void {
    const { torrents, control } = this.store
    const top = control[C_TORRENT_TOP]!
    this.look++
    if (top > this.sequences.length) this.grow(top)
    // The table may have shrunk after a snapshot was restored.
    for (let number = top; number < this.top; number++) this.recordRemoval(number)
    this.top = top
    const { sequences } = this
    for (let number = 0, k = T_SEQUENCE; number < top; number++, k += RECORD)
      if (torrents[k] !== sequences[number]) this.changed(number)
  }

  private grow(top: number): void {
    const capacity = Math.max(1024, 2 ** Math.ceil(Math.log2(top)))
    const [sequences, at, seen] = [
      new Int32Array(capacity),
      new Uint32Array(capacity),
      new Int32Array(capacity * WORDS),
    ]
    // -1 matches no sequence number, so all new slots are read.
    sequences.fill(-1).set(this.sequences)
    at.set(this.at)
    seen.set(this.seen)
    Object.assign(this, { sequences, at, seen })
  }

  private changed(number: number): void {
    const { row, seen } = this
    const exists = row.read(number * RECORD)
    if (row.busy) return
    const same = exists && this.at[number] !== 0 && this.isOf(row, number)
    if (!same) this.recordRemoval(number)
    this.sequences[number] = row.sequence
    if (!exists) return
    const o = number * WORDS
    const figures = [
      row.seeders,
      row.leechers,
      row.completed | 0,
      row.published ? publicationHash(row.publication) : 0,
    ]
    if (same && figures.every((figure, i) => seen[o + 5 + i] === figure)) return
    seen.set(row.hash, o)
    seen.set(figures, o + 5)
    this.at[number] = this.look
  }

  /**
   * True if the row is the torrent that the last scan saw under this number. The slot may have been reused
   * since.
   */
  isOf({ hash }: SwarmRow, number: number): boolean {
    for (let i = 0; i < 5; i++) if (this.seen[number * WORDS + i] !== hash[i]) return false
    return true
  }

  /**
   * True if the row is unchanged since the last scan. Otherwise it may show a state that the next scan
   * misses.
   */
  isLooked({ sequence }: SwarmRow, number: number): boolean {
    return this.sequences[number] === sequence
  }

  /** Marks a torrent that could not be read as changed in the next scan too. */
  again(number: number): void {
    this.at[number] = this.look + 1
  }

  /** Records the removal of the torrent in this slot, if any. */
  private recordRemoval(number: number): void {
    if (this.at[number] === 0) return
    this.at[number] = 0
    this.sequences[number] = -1
    const from = number * WORDS
    const hash = new Uint8Array(this.seen.slice(from, from + 5).buffer)
    this.gone.push({ number, hash })
    this.goneCount++
    // Drop half at once to amortize the cost of shifting the array.
    if (this.gone.length > this.maxRemovals) this.gone = this.gone.slice(this.maxRemovals >>> 1)
  }

  /** Returns the removals after the first `count`, oldest first, or null if some are no longer remembered. */
  goneSince(count: number): readonly Gone[] | null {
    const missing = this.goneCount - count
    return missing > this.gone.length ? null : this.gone.slice(this.gone.length - missing)
  }
}

/** Returns a nonzero hash of a publication (FNV-1a over 32-bit words). 0 stands for no publication. */
function publicationHash(words: Int32Array): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < publicationWords(words[0]!); i++) hash = Math.imul(hash ^ words[i]!, 0x01000193)
  return hash | 1
}
