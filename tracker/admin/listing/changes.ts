// Detects changes in the swarm table for all watchers at once. Each scan compares every torrent's sequence
// number with that of the previous scan, so it costs one read per torrent and only changed torrents are read
// in full. A watcher only has to remember the last scan that it was sent. Removals are kept in a bounded
// list; a watcher that falls further behind must start over.

import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { CONTROL } from '../../swarm/records/control.ts'
import { int32, words } from '../../swarm/records/fields.ts'
import { areWordsEqual, copyRecord, defineRecord, isEqual } from '../../swarm/records/record.ts'
import { INFO_HASH_WORDS, SWARM_COUNTS, TORRENT } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Maximum number of removed torrents that are remembered. */
const MAX_REMEMBERED_REMOVALS = 65_536
/** What the last scan saw of a torrent. It starts with the info_hash. */
const SCANNED_TORRENT = defineRecord({
  infoHash: words(INFO_HASH_WORDS),
  ...SWARM_COUNTS.fields,
  publicationHash: int32,
})
const WORDS_PER_TORRENT = SCANNED_TORRENT.wordCount

export type RemovedTorrent = { readonly torrentSlot: number; readonly infoHash: Uint8Array<ArrayBuffer> }

export class SwarmChangeScanner {
  /** Number of scans of the swarm table so far. */
  scanCount = 0
  /** Number of torrent slots that the last scan covered. Every torrent number is below it. */
  scannedSlotCount = 0
  /** For each torrent slot, the scan in which its counts or publication last changed, or 0 if it is empty. */
  changedAtScan = new Uint32Array(0)
  /** Total number of torrents that scans found removed. The most recent ones are in `removals`. */
  totalRemovedTorrents = 0
  private removals: RemovedTorrent[] = []
  private seqlockValuesBySlot = new Int32Array(0)
  private accessListsVersion = ''
  private lastScannedTorrentData = new Int32Array(0)
  private readonly scanned = SCANNED_TORRENT.create()
  private readonly store: Store
  private readonly rowReader: SwarmRowReader
  private readonly maxRememberedRemovals: number

  /** `maxRemovals` limits how many removed torrents are remembered for watchers. */
  constructor(store: Store, maxRemovals = MAX_REMEMBERED_REMOVALS) {
    this.store = store
    this.maxRememberedRemovals = maxRemovals
    this.rowReader = new SwarmRowReader(store)
  }

  /** Scans the table and records the changes since the previous scan. */
  scan(): void {
    const { torrentRecords, control, controlWords } = this.store
    // The access lists hide a torrent without changing its sequence number.
    const version = `${Atomics.load(controlWords, CONTROL.offsets.accessSeqlock)} ${control.activeAccessLists}`
    if (version !== this.accessListsVersion) this.seqlockValuesBySlot.fill(-1)
    this.accessListsVersion = version
    const top = control.torrentHighWater
    this.scanCount++
    if (top > this.seqlockValuesBySlot.length) this.growSlotArrays(top)
    // The table may have shrunk after a snapshot was restored.
    for (let torrentSlot = top; torrentSlot < this.scannedSlotCount; torrentSlot++)
      this.recordRemoval(torrentSlot)
    this.scannedSlotCount = top
    const { seqlockValuesBySlot } = this
    for (
      let torrentSlot = 0, k = TORRENT.offsets.seqlock;
      torrentSlot < top;
      torrentSlot++, k += TORRENT.wordCount
    )
      if (torrentRecords[k] !== seqlockValuesBySlot[torrentSlot]) this.rescanTorrent(torrentSlot)
  }

  private growSlotArrays(top: number): void {
    const capacity = Math.max(1024, 2 ** Math.ceil(Math.log2(top)))
    const [sequences, changedInScan, lastValues] = [
      new Int32Array(capacity),
      new Uint32Array(capacity),
      new Int32Array(capacity * WORDS_PER_TORRENT),
    ]
    // Initialize new slots with -1, which matches no seqlock sequence, so that the next scan reads their
    // torrents.
    sequences.fill(-1).set(this.seqlockValuesBySlot)
    changedInScan.set(this.changedAtScan)
    lastValues.set(this.lastScannedTorrentData)
    this.seqlockValuesBySlot = sequences
    this.changedAtScan = changedInScan
    this.lastScannedTorrentData = lastValues
  }

  private rescanTorrent(torrentSlot: number): void {
    const { rowReader, lastScannedTorrentData } = this
    const exists = rowReader.tryReadTorrent(torrentSlot * TORRENT.wordCount)
    if (rowReader.lastReadHitConcurrentWrite) return
    const same =
      exists &&
      this.changedAtScan[torrentSlot] !== 0 &&
      this.slotHeldSameTorrentAtScan(rowReader, torrentSlot)
    if (!same) this.recordRemoval(torrentSlot)
    this.seqlockValuesBySlot[torrentSlot] = rowReader.seqlockValueAtRead
    if (!exists) return
    const { infoHash, seeders, leechers, completed, isPublished, publication } = rowReader
    const publicationHash = isPublished ? publishedMetadataHash(publication.words) : 0
    Object.assign(this.scanned, { infoHash, seeders, leechers, completed, publicationHash })
    const last = SCANNED_TORRENT.over(lastScannedTorrentData, torrentSlot * WORDS_PER_TORRENT)
    if (same && isEqual(this.scanned, last)) return
    copyRecord(this.scanned, last)
    this.changedAtScan[torrentSlot] = this.scanCount
  }

  /**
   * True if the row is the torrent that the last scan saw under this number. The slot may have been reused
   * since.
   */
  slotHeldSameTorrentAtScan({ infoHash }: SwarmRowReader, torrentSlot: number): boolean {
    return areWordsEqual(
      this.lastScannedTorrentData,
      torrentSlot * WORDS_PER_TORRENT,
      infoHash,
      0,
      INFO_HASH_WORDS,
    )
  }

  /**
   * True if the torrent's seqlock sequence is the same as in the last scan, so that the torrent has not been
   * modified since.
   */
  isUnchangedSinceScan({ seqlockValueAtRead }: SwarmRowReader, torrentSlot: number): boolean {
    return this.seqlockValuesBySlot[torrentSlot] === seqlockValueAtRead
  }

  /** Marks a torrent as changed in the next scan, so that watchers read it again. */
  markChangedInNextScan(torrentSlot: number): void {
    this.changedAtScan[torrentSlot] = this.scanCount + 1
  }

  /** Records the removal of the torrent in this slot, if any. */
  private recordRemoval(torrentSlot: number): void {
    if (this.changedAtScan[torrentSlot] === 0) return
    this.changedAtScan[torrentSlot] = 0
    this.seqlockValuesBySlot[torrentSlot] = -1
    const from = torrentSlot * WORDS_PER_TORRENT
    const infoHash = new Uint8Array(this.lastScannedTorrentData.slice(from, from + INFO_HASH_WORDS).buffer)
    this.removals.push({ torrentSlot, infoHash })
    this.totalRemovedTorrents++
    // Drop half at once to amortize the cost of shifting the array.
    if (this.removals.length > this.maxRememberedRemovals)
      this.removals = this.removals.slice(this.maxRememberedRemovals >>> 1)
  }

  /** Returns the removals after the first `count`, oldest first, or null if some are no longer remembered. */
  removalsSince(count: number): readonly RemovedTorrent[] | null {
    const missing = this.totalRemovedTorrents - count
    return missing > this.removals.length ? null : this.removals.slice(this.removals.length - missing)
  }
}

/**
 * Returns a nonzero FNV-1a hash of a torrent's published metadata. 0 is reserved for unpublished torrents.
 */
function publishedMetadataHash(words: Int32Array): number {
  return words.reduce((hash, word) => Math.imul(hash ^ word, 0x01000193), 0x811c9dc5) | 1
}
