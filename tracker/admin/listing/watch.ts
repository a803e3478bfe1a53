// Builds WatchSwarms messages. `AllSwarmsWatch` watches all swarms that match a filter, and
// `SelectedSwarmsWatch` watches specific swarms and their peers. Each sends the current state first and then
// differences. Messages are built on demand from the current table, so nothing queues up for a slow client.
// Timing is handled in watchers.ts.

import { type SwarmPeer, SwarmPeersReader } from '../../swarm/queries/peers-row.ts'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'
import { announceBucketOf, secondsSinceBucket } from './announce-times.ts'
import type { RemovedTorrent, SwarmChangeScanner } from './changes.ts'
import type { SwarmFilter } from './filter.ts'

/** Maximum number of swarms per message. The next message may follow immediately. */
const MAX_SWARMS_PER_MESSAGE = 1000

type InfoHash = Uint8Array<ArrayBuffer>
export type WatchUpdate<T> = {
  /** True if the client must discard all earlier state. */
  readonly reset: boolean
  /** True if the update did not fit into this message and continues in the next one. */
  readonly more: boolean
  readonly swarms: T[]
  readonly gone: InfoHash[]
  readonly peers: readonly PeersUpdate[]
}
export type ListedPeer = SwarmPeer & { readonly announcedSecondsAgo: number | null }
export type PeersUpdate = {
  readonly infoHash: InfoHash
  readonly peers: readonly ListedPeer[]
  readonly moreCount: number
}

/** `nextUpdate` returns the next message, or null if nothing changed. */
export type Watch<T> = { nextUpdate(): WatchUpdate<T> | null }
/** Converts a swarm table row to the form sent to clients. It must copy, because the row object is reused. */
type RowConverter<T> = (row: SwarmRowReader) => T

/** Watches all matching swarms. Its state is a few counters and one bit per torrent. */
export class AllSwarmsWatch<T> implements Watch<T> {
  private readonly changeScanner: SwarmChangeScanner
  private readonly filter: SwarmFilter
  private readonly convertRow: RowConverter<T>
  private readonly rowReader: SwarmRowReader
  /** Bitmap of the torrents that were sent to the client, by number. */
  private sentTorrentsBitmap = new Uint8Array(0)
  /** Number of the latest table scan whose changes have all been sent to the client. */
  private lastSentScan = 0
  /** The scanner's count of removed torrents when the client was last told about removals. */
  private sentRemovalCount = 0
  /**
   * Number of the table scan whose changes are being sent. An update that spans several messages continues at
   * `nextTorrentSlotToSend`.
   */
  private scanNumberBeingSent = 0
  private nextTorrentSlotToSend = 0

  /** The `changes` scanner must already have scanned the swarm table at least once. */
  constructor(store: Store, changes: SwarmChangeScanner, filter: SwarmFilter, convertRow: RowConverter<T>) {
    this.changeScanner = changes
    this.filter = filter
    this.convertRow = convertRow
    this.rowReader = new SwarmRowReader(store)
  }

  nextUpdate(): WatchUpdate<T> | null {
    const { changeScanner } = this
    const removed = changeScanner.removalsSince(this.sentRemovalCount)
    const reset = this.scanNumberBeingSent === 0 || removed === null
    const continuing = this.nextTorrentSlotToSend > 0
    if (reset) {
      this.sentTorrentsBitmap = new Uint8Array(0)
      this.lastSentScan = 0
      this.nextTorrentSlotToSend = 0
    }
    const gone = reset ? [] : this.takeRemovals(removed)
    this.sentRemovalCount = changeScanner.totalRemovedTorrents
    if (this.nextTorrentSlotToSend === 0) this.scanNumberBeingSent = changeScanner.scanCount
    this.growBitmap()
    const swarms = this.collectChangedSwarms(gone)
    const more = this.nextTorrentSlotToSend < changeScanner.scannedSlotCount
    if (!more) {
      this.lastSentScan = this.scanNumberBeingSent
      this.nextTorrentSlotToSend = 0
    }
    if (!reset && !continuing && !more && swarms.length + gone.length === 0) return null
    return { reset, more, swarms, gone, peers: [] }
  }

  private growBitmap(): void {
    const bytes = (this.changeScanner.scannedSlotCount + 7) >>> 3
    if (bytes <= this.sentTorrentsBitmap.length) return
    const sent = new Uint8Array(bytes * 2)
    sent.set(this.sentTorrentsBitmap)
    this.sentTorrentsBitmap = sent
  }

  private takeRemovals(removed: readonly RemovedTorrent[]): InfoHash[] {
    const gone: InfoHash[] = []
    for (const { torrentSlot, infoHash } of removed) if (this.clearSentBit(torrentSlot)) gone.push(infoHash)
    return gone
  }

  /** Records that the client no longer has a torrent. Returns false if it was never sent to the client. */
  private clearSentBit(torrentSlot: number): boolean {
    const bit = 1 << (torrentSlot & 7)
    if ((this.sentTorrentsBitmap[torrentSlot >>> 3]! & bit) === 0) return false
    this.sentTorrentsBitmap[torrentSlot >>> 3]! &= ~bit
    return true
  }

  /**
   * Returns the changed swarms from `nextTorrentSlotToSend` on, as many as fit in a message. Swarms that no
   * longer match the filter are added to `gone`.
   */
  private collectChangedSwarms(gone: InfoHash[]): T[] {
    const { changeScanner, rowReader, lastSentScan } = this
    const { changedAtScan, scannedSlotCount } = changeScanner
    const swarms: T[] = []
    let torrentSlot = this.nextTorrentSlotToSend
    for (; torrentSlot < scannedSlotCount && swarms.length < MAX_SWARMS_PER_MESSAGE; torrentSlot++) {
      if (changedAtScan[torrentSlot]! <= lastSentScan) continue
      // If the torrent is unreadable or its slot was reused since the last scan, defer it to the next scan.
      if (
        !rowReader.tryReadTorrent(torrentSlot * TORRENT.wordCount) ||
        !changeScanner.slotHeldSameTorrentAtScan(rowReader, torrentSlot)
      )
        changeScanner.markChangedInNextScan(torrentSlot)
      else if (this.filter.matches(rowReader)) {
        this.sentTorrentsBitmap[torrentSlot >>> 3]! |= 1 << (torrentSlot & 7)
        swarms.push(this.convertRow(rowReader))
        if (!changeScanner.isUnchangedSinceScan(rowReader, torrentSlot))
          changeScanner.markChangedInNextScan(torrentSlot)
      } else if (this.clearSentBit(torrentSlot)) gone.push(copyInfoHash(rowReader))
    }
    this.nextTorrentSlotToSend = torrentSlot
    return swarms
  }
}

/** A page of a swarm's peer list. A `maxPeers` of 0 means no limit. */
export type PeerListRange = { readonly firstPeerIndex: number; readonly maxPeers: number }
/** `version` has the record's offset and its sequence. A swarm that returns can get another record. */
type LastSentSwarmState = {
  readonly version: string
  readonly fingerprint: string
  readonly peers: readonly SwarmPeer[]
  /** The time bucket of each peer's last announce. It changes without the version. */
  readonly buckets: readonly (number | null)[]
}
const NOTHING_SENT: LastSentSwarmState = { version: '', fingerprint: '', peers: [], buckets: [] }

/** Watches specific swarms by direct lookup, without scanning the table. */
export class SelectedSwarmsWatch<T> implements Watch<T> {
  private readonly store: Store
  private readonly rowReader: SwarmPeersReader
  private readonly watchedInfoHashes: readonly InfoHash[]
  private readonly peers: PeerListRange | null
  private readonly convertRow: RowConverter<T>
  private readonly sentStates: LastSentSwarmState[]
  private hasSentInitialState = false

  /** `peers` is the range of each swarm's peers to send, or null for none. */
  constructor(
    store: Store,
    hashes: readonly InfoHash[],
    peers: PeerListRange | null,
    convertRow: RowConverter<T>,
  ) {
    this.store = store
    this.rowReader = new SwarmPeersReader(store)
    this.watchedInfoHashes = hashes
    this.peers = peers
    this.convertRow = convertRow
    this.sentStates = hashes.map(() => NOTHING_SENT)
  }

  nextUpdate(): WatchUpdate<T> | null {
    const { store, rowReader } = this
    const update = { swarms: [] as T[], gone: [] as InfoHash[], peers: [] as PeersUpdate[] }
    this.watchedInfoHashes.forEach((infoHash, i) => {
      const words = new Int32Array(infoHash.slice().buffer)
      const k = rowReader.findTorrentOffset(words, 0)
      const exists =
        k >= 0 && rowReader.tryReadTorrent(k) && rowReader.infoHash.every((word, at) => word === words[at])
      if (rowReader.lastReadHitConcurrentWrite) return
      const before = this.sentStates[i]!
      if (!exists) {
        if (before !== NOTHING_SENT) update.gone.push(infoHash)
        this.sentStates[i] = NOTHING_SENT
        return
      }
      const version = `${k} ${rowReader.seqlockValueAtRead}`
      const bucketOf = (peer: SwarmPeer) => announceBucketOf(store, k, peer)
      if (
        version === before.version &&
        before.peers.every((peer, at) => bucketOf(peer) === before.buckets[at])
      )
        return
      const fingerprint = fingerprintOf(rowReader)
      if (fingerprint !== before.fingerprint) update.swarms.push(this.convertRow(rowReader))
      const { peers, moreCount } = this.peers
        ? peersPageOf(rowReader, this.peers)
        : { peers: [], moreCount: 0 }
      const buckets = peers.map(bucketOf)
      const listed = peers.map((peer, at) => ({
        ...peer,
        announcedSecondsAgo: secondsSinceBucket(store, buckets[at]!),
      }))
      if (this.peers !== null) update.peers.push({ infoHash, peers: listed, moreCount })
      this.sentStates[i] = { version, fingerprint, peers, buckets }
    })
    const reset = !this.hasSentInitialState
    this.hasSentInitialState = true
    if (!reset && update.swarms.length + update.gone.length + update.peers.length === 0) return null
    return { reset, more: false, ...update }
  }
}

function peersPageOf(
  row: SwarmPeersReader,
  { firstPeerIndex, maxPeers }: PeerListRange,
): { peers: SwarmPeer[]; moreCount: number } {
  const all = row.peers()
  const peers = all.slice(firstPeerIndex, maxPeers === 0 ? undefined : firstPeerIndex + maxPeers)
  return { peers, moreCount: row.omittedPeerCount + all.length - peers.length }
}

function copyInfoHash({ infoHash }: SwarmRowReader): InfoHash {
  return new Uint8Array(infoHash.buffer.slice(0))
}

function fingerprintOf({ seeders, leechers, completed, isPublished, publication }: SwarmRowReader): string {
  return [seeders, leechers, completed, isPublished ? publication.words : ''].join()
}
