// Replaces a table's swarms with those in restore chunks (restore-chunks.ts), identically on every member.
// Peer ages are relative to this cluster's clock. Peers that have expired under its settings are skipped, and
// so are the hidden swarms and the idle torrents that do not fit. Restored peers get their sessions and live
// runs back. No other state is changed.
//
// The work is done in steps, between which other log entries change the table. A change of a torrent that
// still awaits its turn is replaced like one from before the restore.

import { StepMeter } from '@skep/wire/steps.ts'
import { RECORDS_PER_ADOPTION } from '../accounting/sessions.ts'
import { startRevocationSweep } from '../credentials/record-writer.ts'
import { BUILD_TAG_INDEX_AT_PEERS } from '../peers/dual-stack.ts'
import { IdleCountRoom } from '../peers/idle-torrents.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../peers/prefetch.ts'
import type { TableWriter } from '../peers/table-writer.ts'
import { EXPORTED_SESSION } from '../records/accounting.ts'
import type { ReadonlyWords } from '../records/record.ts'
import type { ExportedTorrent } from '../records/restore-chunk.ts'
import { TORRENT } from '../records/torrent.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { isTorrentAllowed } from '../table/access.ts'
import { RECORDS_PER_ENTRY, STEPWISE_RESTORE_VERSION } from '../table/cluster-version.ts'
import { UNITS_PER_PAGE } from '../table/layout.ts'
import type { PeerSetPool } from '../table/peer-set-pool.ts'
import type { Store } from '../table/store.ts'
import { infoHashOffsetOf, isSessionsChunk, swarmRecordsOf } from './restore-chunks.ts'
import { SwarmBuilder } from './swarm-builder.ts'

/**
 * A backup is restored in one pass if the current and the restored peers together fill at most this fraction
 * of the capacity. Otherwise the swarms that shrink are restored in a first pass.
 */
const MAX_FILL_FOR_ONE_PASS_RESTORE = 0.7

/** In a step, a torrent that is created or dropped, and a peer of a large swarm, count as several records. */
const [RECORDS_PER_TORRENT, RECORDS_PER_INDEXED_PEER] = [4, 4]
/** Reading this many words of a chunk counts as one record. */
const WORDS_PER_RECORD = 8
/** In place of a number of peers: the torrent is left out, or an earlier pass has restored it. */
const [LEFT_OUT, RESTORED] = [-1, -2]

/** Each call must iterate from the first chunk. */
type Chunks = () => Iterable<Int32Array>

/**
 * Replaces all swarms, and yields after each step. The chunks were validated before they were proposed
 * (restore-chunks.ts). Returns how many torrents, peers and publications did not fit.
 */
export function* replaceSwarms(table: TableWriter, chunks: Chunks): Generator<void, number> {
  const { store } = table
  const build = (source: Chunks, withHidden: boolean) =>
    countRefusals(store, new Replacement(table, source, withHidden).run())
  let shortfall = yield* build(chunks, true)
  for (const withHidden of store.hasActiveAccessList ? [true, false] : [true]) {
    if (shortfall === 0) break
    // The old swarms were in the way. Without them, the table has as much room as in the trial (trial.ts).
    yield* build(() => [], withHidden)
    shortfall = yield* build(chunks, withHidden)
  }
  yield* table.accounting.sessions.adoptRestoredPeers()
  // The backup may have peers of passkeys that were revoked after it was taken.
  startRevocationSweep(store)
  store.incrementCounter('restores')
  return shortfall
}

export const RESTORED_PARTS = ['torrent', 'peer', 'publication'] as const

/** Returns how much the table has refused during the steps, without the joins between them. */
function* countRefusals(store: Store, steps: Generator<void>): Generator<void, number> {
  const total = () =>
    RESTORED_PARTS.reduce((sum, part) => sum + store.readCounter(`${part}s_refused_full`), 0)
  for (let count = 0; ; yield) {
    const before = total()
    const { done } = steps.next()
    count += total() - before
    if (done) return count
  }
}

/** One attempt to replace the swarms. */
class Replacement {
  private readonly table: TableWriter
  private readonly chunks: Chunks
  private readonly withHidden: boolean
  private readonly routes: ShardRoutes
  private readonly meter = new StepMeter(RECORDS_PER_ENTRY)
  private readonly prefetcher: Prefetcher
  private readonly idleCounts: IdleCountRoom
  /** For each torrent record of the table, 1 if the backup has that torrent. */
  private readonly isInBackup: Uint8Array
  /** For each torrent of the backup, in their order, its number of peers, LEFT_OUT or RESTORED. */
  private readonly peerCounts: number[] = []
  /** For each of them, the offset that it had in the table when it was counted, or -1. */
  private readonly offsets: number[] = []
  private ipv4PeerCount = 0
  private ipv6PeerCount = 0
  private readonly isStepwise: boolean

  constructor(table: TableWriter, chunks: Chunks, withHidden: boolean) {
    this.table = table
    this.chunks = chunks
    this.withHidden = withHidden
    this.isStepwise = table.store.clusterVersion >= STEPWISE_RESTORE_VERSION
    this.routes = new ShardRoutes(table.store)
    this.prefetcher = new Prefetcher(table.store)
    this.idleCounts = new IdleCountRoom(table.store)
    this.isInBackup = new Uint8Array(table.store.control.torrentHighWater)
  }

  *run(): Generator<void> {
    let hasSessions = false
    for (const chunk of this.chunks()) {
      const records = [...swarmRecordsOf(chunk)]
      while (records.length > 0) this.countRecords(records.splice(0, MAX_PREFETCH_BATCH))
      hasSessions ||= isSessionsChunk(chunk) && chunk.length > 1
      if (this.meter.isDue(chunk.length / WORDS_PER_RECORD)) yield
    }
    if (hasSessions && !this.isStepwise) yield* this.importSessions()
    if (this.idleCounts.shareRoom() > 0) yield* this.leaveOutCountsWithoutRoom()
    yield* this.dropTorrentsNotInBackup()
    // If space is short, restore the swarms that shrink first, to make room for those that grow.
    if (!this.fitsInSinglePass) yield* this.buildSwarms(true)
    yield* this.buildSwarms(false)
    // Any earlier, a client could close its session between two steps, and then get its peer back.
    if (hasSessions && this.isStepwise) yield* this.importSessions()
  }

  private *importSessions(): Generator<void> {
    for (const chunk of this.chunks()) {
      const sessions = isSessionsChunk(chunk) ? EXPORTED_SESSION.decodeAll(chunk.subarray(1)) : []
      this.table.accounting.sessions.importSessions(
        sessions.filter(({ infoHash }) => this.isRestored(infoHash, 0)),
      )
      if (this.meter.isDue(chunk.length / WORDS_PER_RECORD + sessions.length * RECORDS_PER_ADOPTION)) yield
    }
  }

  /** False if the torrent is hidden and left out, or belongs to another shard. */
  private isRestored(words: ReadonlyWords, at: number): boolean {
    const isWanted = this.withHidden || isTorrentAllowed(this.table.store, words, at)
    return isWanted && this.routes.servesInfoHash(words, at)
  }

  private findTorrent(record: ExportedTorrent, guess = -1): number {
    return this.table.store.findTorrentOffset(record.memory.words, infoHashOffsetOf(record), guess)
  }

  private countRecords(records: readonly ExportedTorrent[]): void {
    const { prefetcher } = this
    records.forEach((record, i) => {
      prefetcher.queueTorrentForPrefetch(i, record.memory.words, infoHashOffsetOf(record), 0, 0, 0)
    })
    prefetcher.prefetchTorrents()
    records.forEach((record, i) => {
      this.countRecord(record, prefetcher.likelyTorrentOffsets[i]!)
    })
  }

  private countRecord(record: ExportedTorrent, likelyOffset: number): void {
    const { peerCounts } = this
    const { isContinuation, ipv4PeerCount, ipv6PeerCount } = record
    if (!isContinuation) {
      const isRestored = this.isRestored(record.memory.words, infoHashOffsetOf(record))
      const k = isRestored ? this.findTorrent(record, likelyOffset) : -1
      peerCounts.push(isRestored ? 0 : LEFT_OUT)
      this.offsets.push(k)
      if (k >= 0) this.isInBackup[k / TORRENT.wordCount] = 1
      if (isRestored) this.idleCounts.add(record)
    }
    if (peerCounts.at(-1) === LEFT_OUT) return
    peerCounts[peerCounts.length - 1]! += ipv4PeerCount + ipv6PeerCount
    this.ipv4PeerCount += ipv4PeerCount
    this.ipv6PeerCount += ipv6PeerCount
  }

  private *leaveOutCountsWithoutRoom(): Generator<void> {
    let number = -1
    for (const chunk of this.chunks()) {
      for (const record of swarmRecordsOf(chunk)) {
        if (record.isContinuation || this.peerCounts[++number] !== 0 || this.idleCounts.admit(record))
          continue
        this.peerCounts[number] = LEFT_OUT
        const k = this.offsets[number]!
        if (k >= 0) this.isInBackup[k / TORRENT.wordCount] = 0
      }
      if (this.meter.isDue(chunk.length / WORDS_PER_RECORD)) yield
    }
  }

  private *dropTorrentsNotInBackup(): Generator<void> {
    const { store } = this.table
    for (let number = 0; number < this.isInBackup.length; number++) {
      const k = number * TORRENT.wordCount
      const isDropped = this.isInBackup[number] === 0 && store.torrentAt(k).isInUse
      if (isDropped) this.table.dropTorrent(k)
      if (this.meter.isDue(isDropped ? RECORDS_PER_TORRENT : 1)) yield
    }
  }

  private get fitsInSinglePass(): boolean {
    const { peers4, peers6, limits } = this.table.store
    const { pages4, pages6 } = limits
    const room = (family: PeerSetPool, added: number, pages: number): boolean =>
      family.storedPeerOrTagCount + added <= pages * UNITS_PER_PAGE * MAX_FILL_FOR_ONE_PASS_RESTORE
    return room(peers4, this.ipv4PeerCount, pages4) && room(peers6, this.ipv6PeerCount, pages6)
  }

  private *buildSwarms(onlyShrinking: boolean): Generator<void> {
    const builder = new SwarmBuilder(this.table, { installsEarly: this.isStepwise })
    let number = -1
    const isDue = (record: ExportedTorrent): boolean => this.claimTorrent(++number, record, onlyShrinking)
    let isStepOver = false
    for (const chunk of this.chunks())
      for (const record of swarmRecordsOf(chunk)) {
        if (!record.isContinuation) builder.installRestoredSwarm()
        if (isStepOver && builder.isAllInstalled) {
          isStepOver = false
          yield
        }
        if ((number + 1) % MAX_PREFETCH_BATCH === 0) this.prefetchSwarms(number + 1)
        builder.likelyOffset = this.offsets[number + 1] ?? -1
        builder.addRecord(record, isDue)
        const peers = record.ipv4PeerCount + record.ipv6PeerCount
        const recordsPerPeer = peers < BUILD_TAG_INDEX_AT_PEERS ? 1 : RECORDS_PER_INDEXED_PEER
        if (this.meter.isDue(RECORDS_PER_TORRENT + peers * recordsPerPeer)) isStepOver = true
      }
    builder.installRestoredSwarm()
  }

  /** Prefetches the old swarms from this number on. Once freed, their memory holds the next new ones. */
  private prefetchSwarms(first: number): void {
    const offsets = this.offsets.slice(first, first + MAX_PREFETCH_BATCH)
    this.prefetcher.likelyTorrentOffsets.set(offsets)
    this.prefetcher.prefetchSwarms(offsets.length)
  }

  /** True if the backup's torrent with this number is to be restored in the current pass. */
  private claimTorrent(number: number, record: ExportedTorrent, onlyShrinking: boolean): boolean {
    const { store } = this.table
    const peers = this.peerCounts[number]!
    if (peers === LEFT_OUT) return false
    if (!onlyShrinking) return peers !== RESTORED || this.findTorrent(record) < 0
    const k = this.findTorrent(record)
    if (k < 0 || peers > store.seederCountOf(k) + store.leecherCountOf(k)) return false
    this.peerCounts[number] = RESTORED
    return true
  }
}
