// Detects changes in the swarm table for all watchers at once. Each scan compares every torrent's sequence
// number with that of the previous scan, so it costs one read per torrent and only changed torrents are read
// in full. A watcher only has to remember the last scan that it was sent. Removals are kept in a bounded
// list; a watcher that falls further behind must start over.

import { SwarmRow } from '../../swarm/queries/row.ts'
import { C_TORRENT_TOP, T_SEQUENCE, TORRENT_RECORD_WORDS } from '../../swarm/table/layout.ts'
import { publicationWords } from '../../swarm/table/publications.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Maximum number of removed torrents that are remembered. */
const MAX_REMOVALS = 65_536
/** 32-bit words stored per torrent: 5 for the info hash, 3 for its counts and 1 for its metadata's hash. */
const WORDS_PER_TORRENT = 9

export type Removal = { readonly number: number; readonly hash: Uint8Array<ArrayBuffer> }

export class ChangeScanner {
  /** Number of scans of the swarm table so far. */
  scanCount = 0
  /** Number of torrent slots that the last scan covered. Every torrent number is below it. */
  top = 0
  /** For each torrent slot, the scan in which its counts or publication last changed, or 0 if it is empty. */
  changedInScan = new Uint32Array(0)
  /** Total number of torrents that scans found removed. The most recent ones are in `removals`. */
  removalCount = 0
  private removals: Removal[] = []
  private sequences = new Int32Array(0)
  private lastValues = new Int32Array(0)
  private readonly store: Store
  private readonly row: SwarmRow
  private readonly maxRemovals: number

  /** `maxRemovals` limits how many removed torrents are remembered for watchers. */
  constructor(store: Store, maxRemovals = MAX_REMOVALS) {
    this.store = store
    this.maxRemovals = maxRemovals
    this.row = new SwarmRow(store)
  }

  /** Scans the table and records the changes since the previous scan. */
  scan(): void {
    const { torrents, control } = this.store
    const top = control[C_TORRENT_TOP]!
    this.scanCount++
    if (top > this.sequences.length) this.grow(top)
    // The table may have shrunk after a snapshot was restored.
    for (let number = top; number < this.top; number++) this.recordRemoval(number)
    this.top = top
    const { sequences } = this
    for (let number = 0, k = T_SEQUENCE; number < top; number++, k += TORRENT_RECORD_WORDS)
      if (torrents[k] !== sequences[number]) this.rescanTorrent(number)
  }

  private grow(top: number): void {
    const capacity = Math.max(1024, 2 ** Math.ceil(Math.log2(top)))
    const [sequences, changedInScan, lastValues] = [
      new Int32Array(capacity),
      new Uint32Array(capacity),
      new Int32Array(capacity * WORDS_PER_TORRENT),
    ]
    // -1 matches no sequence number, so all new slots are read.
    sequences.fill(-1).set(this.sequences)
    changedInScan.set(this.changedInScan)
    lastValues.set(this.lastValues)
    Object.assign(this, { sequences, changedInScan, lastValues })
  }

  private rescanTorrent(number: number): void {
    const { row, lastValues } = this
    const exists = row.read(number * TORRENT_RECORD_WORDS)
    if (row.busy) return
    const same = exists && this.changedInScan[number] !== 0 && this.isSameTorrent(row, number)
    if (!same) this.recordRemoval(number)
    this.sequences[number] = row.sequence
    if (!exists) return
    const o = number * WORDS_PER_TORRENT
    const values = [
      row.seeders,
      row.leechers,
      row.completed | 0,
      row.published ? publicationHash(row.publication) : 0,
    ]
    if (same && values.every((value, i) => lastValues[o + 5 + i] === value)) return
    lastValues.set(row.hash, o)
    lastValues.set(values, o + 5)
    this.changedInScan[number] = this.scanCount
  }

  /**
   * True if the row is the torrent that the last scan saw under this number. The slot may have been reused
   * since.
   */
  isSameTorrent({ hash }: SwarmRow, number: number): boolean {
    for (let i = 0; i < 5; i++) if (this.lastValues[number * WORDS_PER_TORRENT + i] !== hash[i]) return false
    return true
  }

  /**
   * True if the torrent is unchanged since the last scan. If it has changed, it could change back before the
   * next scan, which would then report no change.
   */
  isUnchanged({ sequence }: SwarmRow, number: number): boolean {
    return this.sequences[number] === sequence
  }

  /** Marks a torrent as changed in the next scan, so that watchers read it again. */
  markForNextScan(number: number): void {
    this.changedInScan[number] = this.scanCount + 1
  }

  /** Records the removal of the torrent in this slot, if any. */
  private recordRemoval(number: number): void {
    if (this.changedInScan[number] === 0) return
    this.changedInScan[number] = 0
    this.sequences[number] = -1
    const from = number * WORDS_PER_TORRENT
    const hash = new Uint8Array(this.lastValues.slice(from, from + 5).buffer)
    this.removals.push({ number, hash })
    this.removalCount++
    // Drop half at once to amortize the cost of shifting the array.
    if (this.removals.length > this.maxRemovals) this.removals = this.removals.slice(this.maxRemovals >>> 1)
  }

  /** Returns the removals after the first `count`, oldest first, or null if some are no longer remembered. */
  removalsSince(count: number): readonly Removal[] | null {
    const missing = this.removalCount - count
    return missing > this.removals.length ? null : this.removals.slice(this.removals.length - missing)
  }
}

/**
 * Returns a nonzero FNV-1a hash of a torrent's published metadata. 0 is reserved for unpublished torrents.
 */
function publicationHash(words: Int32Array): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < publicationWords(words[0]!); i++) hash = Math.imul(hash ^ words[i]!, 0x01000193)
  return hash | 1
}
