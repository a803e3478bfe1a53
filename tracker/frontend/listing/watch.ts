// Builds WatchSwarms messages. `AllSwarmsWatch` watches all swarms that match a filter, and
// `SelectedSwarmsWatch` watches specific swarms and their peers. Each sends the current state first and then
// differences. Messages are built on demand from the current table, so nothing queues up for a slow client.
// Timing is handled in watchers.ts.

import { PeersRow, type SwarmPeer } from '../../swarm/queries/peers-row.ts'
import { SwarmRow } from '../../swarm/queries/row.ts'
import { TORRENT_RECORD_WORDS } from '../../swarm/table/layout.ts'
import { publicationWords } from '../../swarm/table/publications.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { ChangeScanner, Removal } from './changes.ts'
import type { SwarmFilter } from './filter.ts'

/** Maximum number of swarms per message. The next message may follow immediately. */
const MAX_SWARMS_PER_MESSAGE = 1000

type Hash = Uint8Array<ArrayBuffer>
export type WatchUpdate<T> = {
  /** True if the client must discard all earlier state. */
  readonly reset: boolean
  /** True if the update did not fit into this message and continues in the next one. */
  readonly more: boolean
  readonly swarms: readonly T[]
  readonly gone: readonly Hash[]
  readonly peers: readonly PeersUpdate[]
}
export type PeersUpdate = {
  readonly infoHash: Hash
  readonly peers: readonly SwarmPeer[]
  readonly more: number
}

/** `nextUpdate` returns the next message, or null if nothing changed. */
export type Watch<T> = { nextUpdate(): WatchUpdate<T> | null }
/** Converts a swarm table row to the form sent to clients. It must copy, because the row object is reused. */
type RowConverter<T> = (row: SwarmRow) => T

/** Watches all matching swarms. Its state is a few counters and one bit per torrent. */
export class AllSwarmsWatch<T> implements Watch<T> {
  private readonly changes: ChangeScanner
  private readonly filter: SwarmFilter
  private readonly convertRow: RowConverter<T>
  private readonly row: SwarmRow
  /** Bitmap of the torrents that were sent to the client, by number. */
  private sentBitmap = new Uint8Array(0)
  /** Number of the latest table scan whose changes have all been sent to the client. */
  private sentThroughScan = 0
  /** The scanner's count of removed torrents when the client was last told about removals. */
  private sentRemovalCount = 0
  /** Progress of an update that spans several messages: the scan it covers, and the next torrent number. */
  private pendingScan = 0
  private nextTorrentNumber = 0

  /** The `changes` scanner must already have scanned the swarm table at least once. */
  constructor(store: Store, changes: ChangeScanner, filter: SwarmFilter, convertRow: RowConverter<T>) {
    this.changes = changes
    this.filter = filter
    this.convertRow = convertRow
    this.row = new SwarmRow(store)
  }

  nextUpdate(): WatchUpdate<T> | null {
    const { changes } = this
    const removed = changes.removalsSince(this.sentRemovalCount)
    const reset = this.pendingScan === 0 || removed === null
    const continuing = this.nextTorrentNumber > 0
    if (reset) {
      this.sentBitmap = new Uint8Array(0)
      this.sentThroughScan = 0
      this.nextTorrentNumber = 0
    }
    const gone = reset ? [] : this.takeRemovals(removed)
    this.sentRemovalCount = changes.removalCount
    if (this.nextTorrentNumber === 0) this.pendingScan = changes.scanCount
    this.growBitmap()
    const swarms = this.collectChanged(gone)
    const more = this.nextTorrentNumber < changes.top
    if (!more) {
      this.sentThroughScan = this.pendingScan
      this.nextTorrentNumber = 0
    }
    if (!reset && !continuing && !more && swarms.length + gone.length === 0) return null
    return { reset, more, swarms, gone, peers: [] }
  }

  private growBitmap(): void {
    const bytes = (this.changes.top + 7) >>> 3
    if (bytes <= this.sentBitmap.length) return
    const sent = new Uint8Array(bytes * 2)
    sent.set(this.sentBitmap)
    this.sentBitmap = sent
  }

  private takeRemovals(removed: readonly Removal[]): Hash[] {
    const gone: Hash[] = []
    for (const { number, hash } of removed) if (this.unmarkSent(number)) gone.push(hash)
    return gone
  }

  /** Records that the client no longer has a torrent. Returns false if it was never sent to the client. */
  private unmarkSent(number: number): boolean {
    const bit = 1 << (number & 7)
    if ((this.sentBitmap[number >>> 3]! & bit) === 0) return false
    this.sentBitmap[number >>> 3]! &= ~bit
    return true
  }

  /**
   * Returns the changed swarms from `nextTorrentNumber` on, as many as fit in a message. Swarms that no
   * longer match the filter are added to `gone`.
   */
  private collectChanged(gone: Hash[]): T[] {
    const { changes, row, sentThroughScan } = this
    const { changedInScan, top } = changes
    const swarms: T[] = []
    let number = this.nextTorrentNumber
    for (; number < top && swarms.length < MAX_SWARMS_PER_MESSAGE; number++) {
      if (changedInScan[number]! <= sentThroughScan) continue
      // If the torrent is unreadable or its slot was reused since the last scan, defer it to the next scan.
      if (!row.read(number * TORRENT_RECORD_WORDS) || !changes.isSameTorrent(row, number))
        changes.markForNextScan(number)
      else if (this.filter.matches(row)) {
        this.sentBitmap[number >>> 3]! |= 1 << (number & 7)
        swarms.push(this.convertRow(row))
        if (!changes.isUnchanged(row, number)) changes.markForNextScan(number)
      } else if (this.unmarkSent(number)) gone.push(hashOf(row))
    }
    this.nextTorrentNumber = number
    return swarms
  }
}

/** A page of a swarm's peer list: up to `limit` peers from index `from`. A `limit` of 0 means no limit. */
export type PeersPage = { readonly from: number; readonly limit: number }
type LastSent = { readonly sequence: number; readonly fingerprint: string }
const ABSENT: LastSent = { sequence: -1, fingerprint: '' }

/** Watches specific swarms by direct lookup, without scanning the table. */
export class SelectedSwarmsWatch<T> implements Watch<T> {
  private readonly row: PeersRow
  private readonly hashes: readonly Hash[]
  private readonly peers: PeersPage | null
  private readonly convertRow: RowConverter<T>
  private readonly lastSent: LastSent[]
  private hasSentInitialState = false

  /** `peers` is the range of each swarm's peers to send, or null for none. */
  constructor(store: Store, hashes: readonly Hash[], peers: PeersPage | null, convertRow: RowConverter<T>) {
    this.row = new PeersRow(store)
    this.hashes = hashes
    this.peers = peers
    this.convertRow = convertRow
    this.lastSent = hashes.map(() => ABSENT)
  }

  nextUpdate(): WatchUpdate<T> | null {
    const { row } = this
    const update = { swarms: [] as T[], gone: [] as Hash[], peers: [] as PeersUpdate[] }
    this.hashes.forEach((infoHash, i) => {
      const words = new Int32Array(infoHash.slice().buffer)
      const k = row.find(words, 0)
      const exists = k >= 0 && row.read(k) && row.hash.every((word, at) => word === words[at])
      if (row.busy) return
      const before = this.lastSent[i]!
      if (!exists) {
        if (before !== ABSENT) update.gone.push(infoHash)
        this.lastSent[i] = ABSENT
        return
      }
      if (row.sequence === before.sequence) return
      const fingerprint = fingerprintOf(row)
      if (fingerprint !== before.fingerprint) update.swarms.push(this.convertRow(row))
      if (this.peers !== null) update.peers.push({ infoHash, ...pageOf(row, this.peers) })
      this.lastSent[i] = { sequence: row.sequence, fingerprint }
    })
    const reset = !this.hasSentInitialState
    this.hasSentInitialState = true
    if (!reset && update.swarms.length + update.gone.length + update.peers.length === 0) return null
    return { reset, more: false, ...update }
  }
}

function pageOf(row: PeersRow, { from, limit }: PeersPage): Omit<PeersUpdate, 'infoHash'> {
  const all = row.peers()
  const peers = all.slice(from, limit === 0 ? undefined : from + limit)
  return { peers, more: row.omittedCount + all.length - peers.length }
}

const hashOf = ({ hash }: SwarmRow): Hash => new Uint8Array(hash.buffer.slice(0))

const fingerprintOf = ({ seeders, leechers, completed, published, publication }: SwarmRow): string =>
  [
    seeders,
    leechers,
    completed,
    published ? publication.subarray(0, publicationWords(publication[0]!)) : '',
  ].join()
