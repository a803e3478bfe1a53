// The replicated state machine: applies committed log entries to the swarm table. It is the only writer, and
// it is deterministic, so the same entries produce the same bytes on every member. Peers expire here too,
// based on the time in the entries.
//
// Throughout, `w` holds the entry as 32-bit words, with the headers of records/entry.ts.

import { invariant } from '@skep/wire/invariant.ts'
import { runAtOnce } from '@skep/wire/steps.ts'
import { validateSettings } from '@skep/wire/tracker/settings.ts'
import { changeHybridPairs } from '../accounting/hybrid-pairs.ts'
import { CONNECTION_ID_WINDOW_MS } from '../credentials/connection-id.ts'
import type { CredentialChange } from '../credentials/credential-entry.ts'
import { CredentialIssuer } from '../credentials/issuer.ts'
import {
  ACCESS_LIST_ENTRY_KIND,
  AUDIT_EVENT_ENTRY_KIND,
  type AuditEvent,
  BATCH_ENTRY_KIND,
  BOOTSTRAP_ENTRY_KIND,
  CLUSTER_VERSION_ENTRY_KIND,
  COMPLETIONS_ENTRY_KIND,
  CONNECTION_ID_KEY_ENTRY_KIND,
  CREDENTIAL_ENTRY_KIND,
  DELETE_SWARM_ENTRY_KIND,
  DENIED_NETWORKS_ENTRY_KIND,
  decodeJsonEntry,
  GROWTH_ENTRY_KIND,
  type Growth,
  HYBRID_PAIRS_ENTRY_KIND,
  isConfigEntry,
  PART_TYPE_PEER_AMOUNTS,
  PART_TYPE_PEER_CHANGES,
  PART_TYPE_PUBLICATIONS,
  PART_TYPE_REFRESHES_WITHOUT_AMOUNTS,
  REPLACE_SWARMS_ENTRY_KIND,
  RESTORE_CHUNK_ENTRY_KIND,
  SETTINGS_ENTRY_KIND,
  SHARD_ENTRY_KIND,
} from '../entries/entry.ts'
import { unpackRefreshes } from '../entries/refreshes.ts'
import { keepLifetimeOfStoredPeers, sweepExpiredPeers } from '../peers/expiry.ts'
import { restartEvictions } from '../peers/hidden-swarms.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../peers/prefetch.ts'
import {
  endOwnershipOfRemovedMember,
  endWebPeerOwnership,
  renewWebPeerOwnership,
} from '../peers/socket-owners.ts'
import { TableWriter } from '../peers/table-writer.ts'
import { INITIAL_INDEX_LOG2_SIZE } from '../peers/torrent-index.ts'
import { CONTROL, type Control } from '../records/control.ts'
import {
  BATCH_ENTRY,
  BATCH_PART,
  COMPLETIONS_ENTRY,
  DELETE_SWARM_ENTRY,
  ENTRY,
  HYBRID_PAIRS_ENTRY,
  IMPORTED_COMPLETIONS,
  JSON_ENTRY,
  LIST_ENTRY,
  MEMBER_BATCH,
  REPLACE_SWARMS_ENTRY,
  RESTORE_CHUNK_ENTRY,
} from '../records/entry.ts'
import { type ReadonlyWords, toBytes, toWords, type ViewOf, wordsAfter, wordsOf } from '../records/record.ts'
import { ShardApplier } from '../slots/applier.ts'
import { decodeShardEntry } from '../slots/commands.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { replaceSwarms } from '../snapshot/replace.ts'
import { RestoreStaging } from '../snapshot/staging.ts'
import { type AccessList, changeAccessList } from '../table/access.ts'
import { countDownAllowListGrace, endAllowListGrace } from '../table/allow-list-grace.ts'
import type { BootstrapRecord } from '../table/bootstrap-record.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_BODY,
  CHANGE_KIND_MASK,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  loggedBodyOffset,
  loggedRecordWordCount,
} from '../table/change.ts'
import {
  ClusterVersionUnsupported,
  KEPT_COMPLETIONS_VERSION,
  STEPWISE_RESTORE_VERSION,
} from '../table/cluster-version.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import { changeDeniedNetworks } from '../table/networks.ts'
import { PUBLICATION_RECORD, publicationRecordWordCount } from '../table/publications.ts'
import { type Settings, settingsOfVersion, writeSettings } from '../table/settings.ts'
import type { Store } from '../table/store.ts'
import { growTable } from './grow.ts'

/** Maximum advance of cluster time per entry, in milliseconds. */
export const MAX_CLOCK_ADVANCE_PER_ENTRY_MS = 2000

const IDENTITY_TAG = CHANGE_BODY.offsets.identityTag

type BatchPart = ViewOf<typeof BATCH_PART>

export type ApplierEvents = {
  /**
   * Called after `count` peer changes or publications were applied. They came from the front-end thread
   * `producer` of `member`, and their sequence numbers start at `first`. `incarnation` identifies the run of
   * the member's process. `wasMoved` is true if they were ignored because this shard does not serve their
   * slots.
   */
  onChangesApplied(
    member: number,
    incarnation: number,
    producer: number,
    first: number,
    count: number,
    wasMoved: boolean,
  ): void
  /**
   * Called for each batch of changes. `accepted` is false if it was ignored as a duplicate or out of order.
   */
  onBatch(member: number, incarnation: number, number: number, accepted: boolean): void
  /** Receives entries for the event log. If absent, they are dropped. */
  onAuditEvent?(note: AuditEvent): void
  /** Called after the table has grown. */
  onGrown?(growth: Growth): void
}

export class EntryApplier {
  readonly tableWriter: TableWriter
  private readonly store: Store
  private readonly events: ApplierEvents
  private readonly restoreStaging: RestoreStaging
  private readonly credentialIssuer: CredentialIssuer
  private readonly prefetcher: Prefetcher
  private readonly routes: ShardRoutes
  private readonly shardApplier: ShardApplier
  private readonly lastBatches: Control['lastBatches']
  private currentEntryWords = new Int32Array(1 << 12)
  /** A byte view of the log entry that is being applied. */
  private currentEntryBytes = new Uint8Array(this.currentEntryWords.buffer)

  /**
   * `staging` collects the chunks of a backup restore from the Raft log. Without it, restore entries cannot
   * be applied.
   */
  constructor(store: Store, events: ApplierEvents, staging = new RestoreStaging(() => null)) {
    this.store = store
    this.restoreStaging = staging
    this.tableWriter = new TableWriter(store)
    this.credentialIssuer = new CredentialIssuer(store)
    this.prefetcher = new Prefetcher(store)
    this.routes = new ShardRoutes(store)
    this.shardApplier = new ShardApplier(this.tableWriter, this.routes)
    this.events = events
    this.lastBatches = store.control.lastBatches
    store.control.indexLog2Size ||= INITIAL_INDEX_LOG2_SIZE
  }

  /**
   * Applies one committed entry. `data` is copied first, so it may be a view of reused memory. `index` is the
   * entry's index in this member's log.
   */
  apply(data: Uint8Array, index = 0): void {
    if (data.length < 4 * JSON_ENTRY.wordCount) return // a new leader's empty entry
    let n = data.length >>> 2
    if (n > this.currentEntryWords.length) {
      this.currentEntryWords = new Int32Array(2 ** Math.ceil(Math.log2(n)))
      this.currentEntryBytes = new Uint8Array(this.currentEntryWords.buffer)
    }
    this.currentEntryBytes.set(data)
    const { kind, hasUnixTime, timeMs } = ENTRY.over(this.currentEntryWords)
    if (hasUnixTime) this.store.control.unixSeconds = this.currentEntryWords[--n]!
    const w = this.currentEntryWords.subarray(0, n)
    this.advanceClusterTime(timeMs)
    if (isConfigEntry(data)) this.store.countConfigChange()
    if (kind === BATCH_ENTRY_KIND) return void this.applyBatches(w)
    // The settings and the lists also arrive in the entries of shards, and a restore brings hidden swarms.
    const { store } = this
    const { intervalMaxSeconds } = store.control
    store.control.adminEntryCount++
    this.applyCommand(kind, w, index)
    if (store.control.intervalMaxSeconds < intervalMaxSeconds)
      keepLifetimeOfStoredPeers(store, intervalMaxSeconds)
    if (kind === ACCESS_LIST_ENTRY_KIND || kind === SHARD_ENTRY_KIND || kind === REPLACE_SWARMS_ENTRY_KIND)
      restartEvictions(store)
  }

  /** Applies an entry that is not a batch. */
  private applyCommand(kind: number, w: Int32Array, index: number): void {
    switch (kind) {
      case SETTINGS_ENTRY_KIND:
        this.applySettings(decodeJsonEntry(w) as Partial<Settings>)
        break
      case ACCESS_LIST_ENTRY_KIND: {
        const entry = LIST_ENTRY.over(w)
        const { allowListRevision } = this.store.control
        changeAccessList(
          this.store,
          entry.list as AccessList,
          entry.operation,
          entry.revision,
          wordsAfter(entry),
        )
        if (entry.endsReplacement && this.store.control.allowListRevision !== allowListRevision)
          endAllowListGrace(this.store)
        break
      }
      case DENIED_NETWORKS_ENTRY_KIND: {
        const entry = LIST_ENTRY.over(w)
        changeDeniedNetworks(this.store, entry.operation, entry.revision, toBytes(wordsAfter(entry)))
        break
      }
      case DELETE_SWARM_ENTRY_KIND:
        this.deleteSwarm(DELETE_SWARM_ENTRY.over(w).infoHash)
        break
      case COMPLETIONS_ENTRY_KIND:
        this.importCompletions(wordsAfter(COMPLETIONS_ENTRY.over(w)))
        break
      case BOOTSTRAP_ENTRY_KIND:
        this.applyBootstrap(decodeJsonEntry(w) as BootstrapRecord)
        break
      case CLUSTER_VERSION_ENTRY_KIND:
        this.raiseClusterVersion((decodeJsonEntry(w) as { clusterVersion: number }).clusterVersion)
        break
      case GROWTH_ENTRY_KIND: {
        const growth = decodeJsonEntry(w) as Growth
        if (growTable(this.store, growth.memoryMiB)) this.events.onGrown?.(growth)
        break
      }
      case CONNECTION_ID_KEY_ENTRY_KIND:
        this.applyConnectionIdKey((decodeJsonEntry(w) as { key: [number, number] }).key)
        break
      case CREDENTIAL_ENTRY_KIND:
        this.credentialIssuer.applyChange(decodeJsonEntry(w) as CredentialChange)
        break
      case HYBRID_PAIRS_ENTRY_KIND: {
        const entry = HYBRID_PAIRS_ENTRY.over(w)
        changeHybridPairs(this.store, entry.isRemoval, wordsAfter(entry))
        break
      }
      case SHARD_ENTRY_KIND:
        this.shardApplier.apply(...decodeShardEntry(w))
        break
      case AUDIT_EVENT_ENTRY_KIND:
        this.events.onAuditEvent?.(decodeJsonEntry(w) as AuditEvent)
        break
      case RESTORE_CHUNK_ENTRY_KIND:
        this.restoreStaging.stageChunk(index, RESTORE_CHUNK_ENTRY.over(w), this.store.timeMs)
        break
      case REPLACE_SWARMS_ENTRY_KIND:
        this.applyRestore(REPLACE_SWARMS_ENTRY.over(w))
        break
      default:
        // A replica that skipped the entry would differ from those that know its kind.
        invariant(false, 'every kind of entry is known', kind)
    }
  }

  /**
   * Advances cluster time, which is carried in the log and moves forward by a bounded step per entry, and
   * expires inactive peers.
   */
  private advanceClusterTime(timeMs: number): void {
    const was = this.store.timeMs
    if (timeMs <= was) return
    const now = Math.min(timeMs, was + MAX_CLOCK_ADVANCE_PER_ENTRY_MS)
    this.store.control.timeMs = now
    Atomics.store(
      this.store.controlWords,
      CONTROL.offsets.timeBucket,
      Math.floor(now / TIME_BUCKET_MS) & 0xffff,
    )
    const { isRestoring } = this.store.control
    if (!isRestoring) this.restoreStaging.clearIfTimedOut(now)
    const seconds = Math.floor(now / 1000) - Math.floor(was / 1000)
    if (seconds === 0) return
    countDownAllowListGrace(this.store)
    this.credentialIssuer.passkeyImporter.discardIfStalled()
    // Until a restore has adopted its peers, the sweep would take their times for refreshes.
    if (!isRestoring) sweepExpiredPeers(this.tableWriter, seconds * 1000)
  }

  private applyBatches(w: Int32Array): void {
    let at = BATCH_ENTRY.wordCount
    for (let left = BATCH_ENTRY.over(w).batchCount; left > 0; left--) {
      const batch = MEMBER_BATCH.over(w, at)
      const { member, incarnation, number } = batch
      const accepted = this.acceptBatchIfInSequence(member, incarnation, number)
      if (accepted) this.applyMemberBatch(w, batch)
      else this.store.incrementCounter('duplicate_batches')
      this.events.onBatch(member, incarnation, number, accepted)
      at += batch.totalWords
    }
    invariant(at === w.length, 'the batches fill their entry', at)
  }

  private applyMemberBatch(
    w: Int32Array,
    { member, incarnation, partCount, offset }: ViewOf<typeof MEMBER_BATCH>,
  ): void {
    renewWebPeerOwnership(this.store, member, incarnation)
    this.tableWriter.batchMemberId = member
    this.tableWriter.batchMemberIncarnation = incarnation
    for (let at = offset + MEMBER_BATCH.wordCount, left = partCount; left > 0; left--) {
      const part = BATCH_PART.over(w, at)
      const payload = at + BATCH_PART.wordCount
      at = payload + part.payloadWords
      if (part.type === PART_TYPE_PEER_CHANGES) this.applyServedPeerChanges(w, payload, part)
      else if (part.type === PART_TYPE_PUBLICATIONS) this.applyServedPublications(w, payload, part)
      else if (part.type === PART_TYPE_PEER_AMOUNTS) this.applyServedAmounts(w, payload, part)
      else {
        const lacksAmounts = part.type === PART_TYPE_REFRESHES_WITHOUT_AMOUNTS
        unpackRefreshes(this.currentEntryBytes, payload * 4, at * 4, part.count, (words, count) => {
          this.prefetcher.prefetchForRefreshes(words, count)
          for (let i = 0; i < count; i++) this.tableWriter.refreshPeerTimestamp(words[i]!, lacksAmounts)
        })
      }
    }
  }

  private applyServedAmounts(w: Int32Array, from: number, { count }: BatchPart): void {
    for (let o = from, i = 0; i < count; i++, o += loggedRecordWordCount(w[o]!))
      if (this.routes.servesInfoHash(w, loggedBodyOffset(w, o))) this.tableWriter.refreshPeerAmounts(w, o)
  }

  private applyServedPublications(w: Int32Array, from: number, part: BatchPart): void {
    for (let o = from, i = 0; i < part.count; i++, o += publicationRecordWordCount(w, o)) {
      const record = PUBLICATION_RECORD.over(w, o)
      const isServed = this.routes.servesInfoHash(record.infoHash, 0)
      if (isServed) this.tableWriter.applyPublication(record)
      this.reportChanges(part, i, 1, !isServed)
    }
  }

  /** Applies the peer changes of a part, except those of slots that this shard does not serve. */
  private applyServedPeerChanges(w: Int32Array, from: number, part: BatchPart): void {
    const { count } = part
    for (let o = from, done = 0; done < count;) {
      const served = this.routes.isSharded ? this.countServedRecords(w, o, count - done) : count
      for (let i = 0; i < served; i += MAX_PREFETCH_BATCH)
        o = this.applyPeerChanges(w, o, Math.min(served - i, MAX_PREFETCH_BATCH))
      if (served > 0) this.reportChanges(part, done, served, false)
      done += served
      if (done === count) return
      o += loggedRecordWordCount(w[o]!)
      this.reportChanges(part, done++, 1, true)
    }
  }

  /**
   * Returns how many consecutive records from w[from] on, up to `max`, are for slots that this shard serves.
   */
  private countServedRecords(w: Int32Array, from: number, max: number): number {
    for (let o = from, i = 0; i < max; i++, o += loggedRecordWordCount(w[o]!)) {
      const hasInfoHash = (w[o]! & CHANGE_KIND_MASK) !== KIND_REMOVE_MEMBER_WEB_PEERS
      if (hasInfoHash && !this.routes.servesInfoHash(w, loggedBodyOffset(w, o))) return i
    }
    return max
  }

  /** Reports the outcome of `count` changes of a part, after its first `skipped` ones. */
  private reportChanges(part: BatchPart, skipped: number, count: number, wasMoved: boolean): void {
    const { batchMemberId, batchMemberIncarnation } = this.tableWriter
    const first = (part.first + skipped) | 0
    this.events.onChangesApplied(batchMemberId, batchMemberIncarnation, part.producer, first, count, wasMoved)
  }

  /** Applies `count` logged records starting at w[from]. Returns the offset after them. */
  private applyPeerChanges(w: Int32Array, from: number, count: number): number {
    const { tableWriter, prefetcher } = this
    let o = from
    for (let i = 0; i < count; i++, o += loggedRecordWordCount(w[o]!)) {
      const body = loggedBodyOffset(w, o)
      prefetcher.queueTorrentForPrefetch(
        i,
        w,
        body,
        w[o + CHANGE_ADDRESS_OFFSET]!,
        w[o]!,
        w[body + IDENTITY_TAG]!,
      )
    }
    prefetcher.prefetchForChanges()
    o = from
    for (let i = 0; i < count; i++, o += loggedRecordWordCount(w[o]!)) {
      const kind = w[o]! & CHANGE_KIND_MASK
      if (kind === KIND_REMOVE_PEER) tableWriter.applyLeaveRecord(w, o)
      else if (kind === KIND_REMOVE_MEMBER_WEB_PEERS)
        endWebPeerOwnership(this.store, tableWriter.batchMemberId, tableWriter.batchMemberIncarnation)
      else tableWriter.applyPutPeerRecord(w, o, prefetcher.likelyTorrentOffsets[i]!)
    }
    return o
  }

  /**
   * True if this batch of changes has the member's next batch number, which is then recorded. Strict ordering
   * keeps a duplicated peer join from undoing a later leave. Batch numbers wrap around.
   */
  private acceptBatchIfInSequence(member: number, incarnation: number, number: number): boolean {
    const last = this.findLastBatch(member) ?? this.findLastBatch(0)
    if (last === undefined) return false
    const next = incarnation > last.incarnation ? 1 : (last.number + 1) | 0
    if (incarnation < last.incarnation || number !== next) return false
    // A member gets a slot only now, so that a late batch from a removed member does not occupy one.
    last.member = member
    last.incarnation = incarnation
    last.number = number
    return true
  }

  private findLastBatch(member: number) {
    return this.lastBatches.find((last) => last.member === member)
  }

  /** Returns the last applied batch of a member. */
  lastBatch(member: number): { incarnation: number; number: number } {
    const { incarnation = 0, number = 0 } = this.findLastBatch(member) ?? {}
    return { incarnation, number }
  }

  /**
   * Forgets the last batch number of a permanently removed member, and marks its WebSocket peers for removal.
   */
  forgetMember(member: number): void {
    endOwnershipOfRemovedMember(this.store, member)
    const last = this.findLastBatch(member)
    if (last !== undefined) wordsOf(last).fill(0)
  }

  private applySettings(change: Partial<Settings>): void {
    const { settings, clusterVersion, control } = this.store
    const next = { ...settings, ...settingsOfVersion(clusterVersion, change) }
    if (validateSettings(next) === null) writeSettings(control, next)
  }

  private deleteSwarm(infoHash: ReadonlyWords): void {
    const k = this.store.findTorrentOffset(infoHash, 0)
    if (k >= 0 && this.routes.servesInfoHash(infoHash, 0)) this.tableWriter.dropTorrent(k)
  }

  private importCompletions(records: Int32Array): void {
    if (this.store.clusterVersion < KEPT_COMPLETIONS_VERSION) return
    for (const { infoHash, completed } of IMPORTED_COMPLETIONS.decodeAll(records))
      if (this.routes.servesInfoHash(infoHash, 0)) this.tableWriter.importCompletions(infoHash, completed)
  }

  private applyBootstrap(bootstrap: BootstrapRecord): void {
    const { control, controlWords, hashing } = this.store
    if (control.clusterVersion !== 0) return
    ClusterVersionUnsupported.check(bootstrap.clusterVersion)
    control.clusterId = toWords(Buffer.from(bootstrap.clusterId, 'hex'))
    if (bootstrap.shard !== undefined) this.shardApplier.bootstrapAsShard(bootstrap.shard)
    // Write the hash key first, because readers use it as soon as they see the cluster version.
    control.hashKey = Int32Array.from(bootstrap.hashKey)
    Atomics.store(controlWords, CONTROL.offsets.clusterVersion, bootstrap.clusterVersion)
    control.connectionIdKey = Int32Array.from(bootstrap.idKey)
    writeSettings(control, settingsOfVersion(bootstrap.clusterVersion, bootstrap.settings))
    hashing.reloadHashKey()
  }

  /** Raises the cluster version. Later entries are interpreted by the new version's rules. */
  private raiseClusterVersion(clusterVersion: number): void {
    if (clusterVersion <= this.store.clusterVersion) return
    ClusterVersionUnsupported.check(clusterVersion)
    Atomics.store(this.store.controlWords, CONTROL.offsets.clusterVersion, clusterVersion)
  }

  /** Begins a restore, or applies the next step of the one that has begun. */
  private applyRestore(entry: ViewOf<typeof REPLACE_SWARMS_ENTRY>): void {
    const { restoreStaging, store } = this
    const steps = (restoreStaging.steps ??= this.restoreIfComplete(entry))
    if (store.clusterVersion < STEPWISE_RESTORE_VERSION) runAtOnce(steps)
    store.control.isRestoring = !steps.next().done
    if (!store.control.isRestoring) restoreStaging.steps = null
  }

  /** Replaces all swarms with the committed chunks of a backup, if their restore ID and count match. */
  private *restoreIfComplete(entry: ViewOf<typeof REPLACE_SWARMS_ENTRY>): Generator<void> {
    const { restoreStaging } = this
    const { control } = this.store
    const { chunkCount, onlyEmpty } = entry
    const restoreId = entry.restoreId.slice()
    // An empty backup stages no chunks, so only the ID of the last restore shows that its entry is repeated.
    if (chunkCount === 0 && restoreId.join() !== control.lastRestoreId.join()) restoreStaging.dropChunks()
    else if (!restoreStaging.hasAllChunksOfRestore(restoreId, chunkCount)) return
    if (!onlyEmpty || control.torrentCount === 0) {
      const chunks = () => restoreStaging.readStagedChunks()
      control.lastRestoreShortfall = yield* replaceSwarms(this.tableWriter, chunks)
      control.lastRestoreId = restoreId
    }
    restoreStaging.dropChunks()
  }

  private applyConnectionIdKey(key: readonly [number, number]): void {
    const { control, sharedTimeMs } = this.store
    control.previousConnectionIdKey = control.connectionIdKey
    control.connectionIdKey = Int32Array.from(key)
    control.connectionIdKeyWindow = Math.floor(sharedTimeMs / CONNECTION_ID_WINDOW_MS) + 1
  }
}
