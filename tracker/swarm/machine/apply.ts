// The replicated state machine: applies committed log entries to the swarm table. It is the only writer, and
// it is deterministic, so the same entries produce the same bytes on every member. Peers expire here too,
// based on the time in the entries.
//
// Throughout, `w` holds the entry as 32-bit words, in the layout that entries/entry.ts describes.

import { invariant } from '@skep/wire/invariant.ts'
import { changeHybridPairs } from '../accounting/hybrid-pairs.ts'
import { CONNECTION_ID_WINDOW_MS } from '../credentials/connection-id.ts'
import type { CredentialChange } from '../credentials/credential-entry.ts'
import { CredentialIssuer } from '../credentials/issuer.ts'
import {
  ACCESS_LIST_ENTRY_KIND,
  ACCESS_OPERATIONS,
  AUDIT_EVENT_ENTRY_KIND,
  type AuditEvent,
  BATCH_ENTRY_KIND,
  BATCH_PART_HEADER_WORDS,
  BOOTSTRAP_ENTRY_KIND,
  CLUSTER_VERSION_ENTRY_KIND,
  CONNECTION_ID_KEY_ENTRY_KIND,
  CREDENTIAL_ENTRY_KIND,
  DENIED_NETWORKS_ENTRY_KIND,
  decodeJsonEntry,
  GROWTH_ENTRY_KIND,
  type Growth,
  HAS_UNIX_TIME_FLAG,
  HYBRID_PAIRS_ENTRY_KIND,
  isConfigEntry,
  LOG_ENTRY_HEADER_WORDS,
  MEMBER_BATCH_HEADER_WORDS,
  PART_TYPE_PEER_CHANGES,
  PART_TYPE_PUBLICATIONS,
  REPLACE_SWARMS_ENTRY_KIND,
  RESTORE_CHUNK_ENTRY_KIND,
  SETTINGS_ENTRY_KIND,
  SHARD_ENTRY_KIND,
} from '../entries/entry.ts'
import { unpackRefreshes } from '../entries/refreshes.ts'
import { sweepExpiredPeers } from '../peers/expiry.ts'
import {
  endOwnershipOfRemovedMember,
  endWebPeerOwnership,
  renewWebPeerOwnership,
} from '../peers/socket-owners.ts'
import { TableWriter } from '../peers/table.ts'
import { INITIAL_INDEX_LOG2_SIZE } from '../peers/torrent-index.ts'
import { ShardApplier } from '../slots/applier.ts'
import { decodeShardEntry } from '../slots/commands.ts'
import { ShardRoutes } from '../slots/ring/routes.ts'
import { replaceSwarms } from '../snapshot/replace.ts'
import { RestoreStaging } from '../snapshot/staging.ts'
import { type AccessList, changeAccessList } from '../table/access.ts'
import type { BootstrapRecord } from '../table/bootstrap-record.ts'
import {
  CHANGE_KIND_MASK,
  IPV6_FLAG,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  loggedRecordWordCount,
} from '../table/change.ts'
import { ClusterVersionUnsupported } from '../table/cluster-version.ts'
import {
  CTRL_BOOTSTRAP_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_CONNECTION_ID_KEYS_OFFSET,
  CTRL_HASH_KEY_OFFSET,
  CTRL_INDEX_LOG2_SIZE_OFFSET,
  CTRL_LAST_BATCH_PER_MEMBER_OFFSET,
  CTRL_LAST_RESTORE_ID_OFFSET,
  CTRL_LAST_RESTORE_SHORTFALL_OFFSET,
  CTRL_MAGIC_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_UNIX_TIME_OFFSET,
  MAX_BATCH_TRACKED_MEMBERS,
  TABLE_MAGIC,
  TIME_BUCKET_MS,
} from '../table/layout.ts'
import { changeDeniedNetworks } from '../table/networks.ts'
import { publicationRecordWordCount } from '../table/publications.ts'
import { readSettings, type Settings, validateSettings, writeSettings } from '../table/settings.ts'
import type { Store } from '../table/store.ts'
import { growTable } from './grow.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from './prefetch.ts'

/** Maximum advance of cluster time per entry, in milliseconds. */
export const MAX_CLOCK_ADVANCE_PER_ENTRY_MS = 2000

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
    if (store.controlWords[CTRL_MAGIC_OFFSET] === 0) initializeTable(store)
  }

  /**
   * Applies one committed entry. `data` is copied first, so it may be a view of reused memory. `index` is the
   * entry's index in this member's log.
   */
  apply(data: Uint8Array, index = 0): void {
    if (data.length < LOG_ENTRY_HEADER_WORDS * 4) return // a new leader's empty entry
    let n = data.length >>> 2
    if (n > this.currentEntryWords.length) {
      this.currentEntryWords = new Int32Array(2 ** Math.ceil(Math.log2(n)))
      this.currentEntryBytes = new Uint8Array(this.currentEntryWords.buffer)
    }
    this.currentEntryBytes.set(data)
    const w = this.currentEntryWords
    if ((w[0]! & HAS_UNIX_TIME_FLAG) !== 0) this.store.controlWords[CTRL_UNIX_TIME_OFFSET] = w[--n]!
    this.advanceClusterTime((w[1]! >>> 0) + w[2]! * 2 ** 32)
    if (isConfigEntry(data)) this.store.countConfigChange()
    const kind = w[0]! & 0xff
    switch (kind) {
      case BATCH_ENTRY_KIND:
        this.applyBatch(w, n)
        break
      case SETTINGS_ENTRY_KIND:
        this.applySettings(decodeJsonEntry(w) as Partial<Settings>)
        break
      case ACCESS_LIST_ENTRY_KIND:
        changeAccessList(
          this.store,
          (w[3]! & 0xff) as AccessList,
          ACCESS_OPERATIONS[w[3]! >>> 8]!,
          w[4]! >>> 0,
          w.slice(LOG_ENTRY_HEADER_WORDS + 1, n),
        )
        break
      case DENIED_NETWORKS_ENTRY_KIND: {
        const networks = this.currentEntryBytes.slice((LOG_ENTRY_HEADER_WORDS + 1) * 4, n * 4)
        changeDeniedNetworks(this.store, ACCESS_OPERATIONS[w[3]!]!, w[4]! >>> 0, networks)
        break
      }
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
      case HYBRID_PAIRS_ENTRY_KIND:
        changeHybridPairs(this.store, w[3] === 1, w.subarray(LOG_ENTRY_HEADER_WORDS, n))
        break
      case SHARD_ENTRY_KIND:
        this.shardApplier.apply(...decodeShardEntry(w.subarray(0, n)))
        break
      case AUDIT_EVENT_ENTRY_KIND:
        this.events.onAuditEvent?.(decodeJsonEntry(w) as AuditEvent)
        break
      case RESTORE_CHUNK_ENTRY_KIND:
        this.restoreStaging.stageChunk(index, w, n, this.store.timeMs)
        break
      case REPLACE_SWARMS_ENTRY_KIND:
        this.applyRestore(w[3]!, w[4]!, w[5]!, w[6] === 1)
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
    Atomics.store(this.store.controlWords, CTRL_TIME_BUCKET_OFFSET, Math.floor(now / TIME_BUCKET_MS) & 0xffff)
    this.restoreStaging.clearIfTimedOut(now)
    const seconds = Math.floor(now / 1000) - Math.floor(was / 1000)
    if (seconds > 0) this.credentialIssuer.passkeyImporter.discardIfStalled()
    if (seconds > 0) sweepExpiredPeers(this.tableWriter, seconds * 1000)
  }

  private applyBatch(w: Int32Array, wordCount: number): void {
    let at = LOG_ENTRY_HEADER_WORDS
    for (let section = 0; section < w[3]!; section++) {
      const member = (w[at]! >>> 0) + w[at + 1]! * 2 ** 32
      const incarnation = w[at + 2]!
      const number = w[at + 3]!
      const accepted = this.acceptBatchIfInSequence(member, incarnation, number)
      if (accepted) renewWebPeerOwnership(this.store, member, incarnation)
      if (accepted)
        this.applyMemberBatchParts(w, at + MEMBER_BATCH_HEADER_WORDS, w[at + 5]!, member, incarnation)
      else this.store.incrementCounter('duplicate_batches')
      this.events.onBatch(member, incarnation, number, accepted)
      at += w[at + 4]!
    }
    invariant(at === wordCount, 'the batches fill their entry', at)
  }

  private applyMemberBatchParts(
    w: Int32Array,
    from: number,
    parts: number,
    member: number,
    incarnation: number,
  ): void {
    const table = this.tableWriter
    table.batchMemberId = member
    table.batchMemberIncarnation = incarnation
    let at = from
    for (let part = 0; part < parts; part++) {
      const count = w[at + 2]!
      const end = at + BATCH_PART_HEADER_WORDS + w[at + 3]!
      if (w[at]! >>> 16 === PART_TYPE_PEER_CHANGES) this.applyServedPeerChanges(w, at)
      else if (w[at]! >>> 16 === PART_TYPE_PUBLICATIONS)
        for (let o = at + BATCH_PART_HEADER_WORDS, i = 0; i < count; i++) {
          const isServed = this.routes.servesInfoHash(w, o + 1)
          if (isServed) table.applyPublication(w, o)
          o += publicationRecordWordCount(w[o]!)
          this.reportChanges(w, at, i, 1, !isServed)
        }
      else
        unpackRefreshes(
          this.currentEntryBytes,
          (at + BATCH_PART_HEADER_WORDS) * 4,
          end * 4,
          count,
          this.applyPeerRefreshes,
        )
      at = end
    }
  }

  /**
   * Applies the peer changes of the batch part at w[part], except those of slots that this shard does not
   * serve.
   */
  private applyServedPeerChanges(w: Int32Array, part: number): void {
    const count = w[part + 2]!
    for (let o = part + BATCH_PART_HEADER_WORDS, done = 0; done < count; ) {
      const served = this.routes.isSharded ? this.countServedRecords(w, o, count - done) : count
      for (let i = 0; i < served; i += MAX_PREFETCH_BATCH)
        o = this.applyPeerChanges(w, o, Math.min(served - i, MAX_PREFETCH_BATCH))
      if (served > 0) this.reportChanges(w, part, done, served, false)
      done += served
      if (done === count) return
      o += loggedRecordWordCount(w[o]!)
      this.reportChanges(w, part, done++, 1, true)
    }
  }

  /**
   * Returns how many consecutive records from w[from] on, up to `max`, are for slots that this shard serves.
   */
  private countServedRecords(w: Int32Array, from: number, max: number): number {
    for (let o = from, i = 0; i < max; i++, o += loggedRecordWordCount(w[o]!)) {
      const hasInfoHash = (w[o]! & CHANGE_KIND_MASK) !== KIND_REMOVE_MEMBER_WEB_PEERS
      if (hasInfoHash && !this.routes.servesInfoHash(w, o + ((w[o]! & IPV6_FLAG) !== 0 ? 5 : 2))) return i
    }
    return max
  }

  /** Reports the outcome of `count` changes of the batch part at w[part], after its first `skipped` ones. */
  private reportChanges(
    w: Int32Array,
    part: number,
    skipped: number,
    count: number,
    wasMoved: boolean,
  ): void {
    const { batchMemberId, batchMemberIncarnation } = this.tableWriter
    const first = (w[part + 1]! + skipped) | 0
    this.events.onChangesApplied(
      batchMemberId,
      batchMemberIncarnation,
      w[part]! & 0xffff,
      first,
      count,
      wasMoved,
    )
  }

  private readonly applyPeerRefreshes = (words: Int32Array, count: number): void => {
    this.prefetcher.prefetchForRefreshes(words, count)
    for (let i = 0; i < count; i++) this.tableWriter.refreshPeerTimestamp(words[i]!)
  }

  /** Applies `count` logged records starting at w[from]. Returns the offset after them. */
  private applyPeerChanges(w: Int32Array, from: number, count: number): number {
    const { tableWriter, prefetcher } = this
    let o = from
    for (let i = 0; i < count; i++, o += loggedRecordWordCount(w[o]!)) {
      const v6 = (w[o]! & IPV6_FLAG) !== 0
      const infoHash = o + (v6 ? 5 : 2)
      prefetcher.queueTorrentForPrefetch(i, w, infoHash, w[o + 1]!, w[o]!, w[infoHash + 5]!)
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
    const c = this.store.controlWords
    // A member's slot has four words: the two halves of its ID, its incarnation and its last batch number.
    const low = member | 0
    const high = Math.floor(member / 2 ** 32)
    let slot = -1
    for (let i = 0; i < MAX_BATCH_TRACKED_MEMBERS && slot < 0; i++) {
      const at = CTRL_LAST_BATCH_PER_MEMBER_OFFSET + i * 4
      if (c[at] === low && c[at + 1] === high) slot = at
      else if (c[at] === 0 && c[at + 1] === 0) slot = at
    }
    if (slot < 0) return false
    const fresh = incarnation > c[slot + 2]!
    if (fresh ? number !== 1 : incarnation !== c[slot + 2] || number !== ((c[slot + 3]! + 1) | 0))
      return false
    // Record the member in the table of batch numbers only after its batch is accepted, so that a late batch
    // from a removed member does not occupy a slot.
    c[slot] = low
    c[slot + 1] = high
    c[slot + 2] = incarnation
    c[slot + 3] = number
    return true
  }

  /** Returns the last applied batch of a member. */
  lastBatch(member: number): { incarnation: number; number: number } {
    const c = this.store.controlWords
    for (
      let at = CTRL_LAST_BATCH_PER_MEMBER_OFFSET;
      at < CTRL_LAST_BATCH_PER_MEMBER_OFFSET + MAX_BATCH_TRACKED_MEMBERS * 4;
      at += 4
    )
      if (c[at] === (member | 0) && c[at + 1] === Math.floor(member / 2 ** 32))
        return { incarnation: c[at + 2]!, number: c[at + 3]! }
    return { incarnation: 0, number: 0 }
  }

  /**
   * Forgets the last batch number of a permanently removed member, and marks its WebSocket peers for removal.
   */
  forgetMember(member: number): void {
    const c = this.store.controlWords
    endOwnershipOfRemovedMember(this.store, member)
    const from = CTRL_LAST_BATCH_PER_MEMBER_OFFSET
    for (let i = 0; i < MAX_BATCH_TRACKED_MEMBERS; i++) {
      const at = from + i * 4
      if (c[at] !== (member | 0) || c[at + 1] !== Math.floor(member / 2 ** 32)) continue
      c.copyWithin(at, at + 4, from + MAX_BATCH_TRACKED_MEMBERS * 4)
      c.fill(0, from + (MAX_BATCH_TRACKED_MEMBERS - 1) * 4, from + MAX_BATCH_TRACKED_MEMBERS * 4)
      return
    }
  }

  private applySettings(change: Partial<Settings>): void {
    const next = { ...readSettings(this.store.control), ...change }
    if (validateSettings(next) === null) writeSettings(this.store.control, next)
  }

  private applyBootstrap(bootstrap: BootstrapRecord): void {
    const c = this.store.controlWords
    if (c[CTRL_BOOTSTRAP_OFFSET + 6] !== 0) return
    for (let i = 0; i < 4; i++)
      c[CTRL_BOOTSTRAP_OFFSET + i] = Number.parseInt(bootstrap.clusterId.slice(i * 8, i * 8 + 8), 16)
    c[CTRL_BOOTSTRAP_OFFSET + 6] = 1
    ClusterVersionUnsupported.check(bootstrap.clusterVersion)
    if (bootstrap.shard !== undefined) this.shardApplier.bootstrapAsShard(bootstrap.shard)
    // Write the hash key first, because readers use it as soon as they see the cluster version.
    c.set(bootstrap.hashKey, CTRL_HASH_KEY_OFFSET)
    Atomics.store(c, CTRL_CLUSTER_VERSION_OFFSET, bootstrap.clusterVersion)
    c[CTRL_CONNECTION_ID_KEYS_OFFSET] = bootstrap.idKey[0]
    c[CTRL_CONNECTION_ID_KEYS_OFFSET + 1] = bootstrap.idKey[1]
    writeSettings(this.store.control, bootstrap.settings)
    this.store.hashing.reloadHashKey()
  }

  /** Raises the cluster version. Later entries are interpreted by the new version's rules. */
  private raiseClusterVersion(clusterVersion: number): void {
    const c = this.store.controlWords
    if (clusterVersion <= c[CTRL_CLUSTER_VERSION_OFFSET]!) return
    ClusterVersionUnsupported.check(clusterVersion)
    Atomics.store(c, CTRL_CLUSTER_VERSION_OFFSET, clusterVersion)
  }

  /**
   * Replaces all swarms with the previously committed chunks of a backup, if their restore ID and count
   * match. With `onlyEmpty`, it does so only if the table has no torrents.
   */
  private applyRestore(chunks: number, low: number, high: number, onlyEmpty: boolean): void {
    const { restoreStaging, store } = this
    // An empty backup stages no chunks, so only the ID of the last restore shows that its entry is repeated.
    const [lastLow, lastHigh] = store.controlWords.subarray(CTRL_LAST_RESTORE_ID_OFFSET)
    if (chunks === 0 && (low !== lastLow || high !== lastHigh)) restoreStaging.clear()
    else if (!restoreStaging.hasAllChunksOfRestore(low, high, chunks)) return
    if (!onlyEmpty || store.torrentCount === 0) {
      store.controlWords[CTRL_LAST_RESTORE_SHORTFALL_OFFSET] = replaceSwarms(this.tableWriter, () =>
        restoreStaging.readStagedChunks(),
      )
      store.controlWords[CTRL_LAST_RESTORE_ID_OFFSET] = low
      store.controlWords[CTRL_LAST_RESTORE_ID_OFFSET + 1] = high
    }
    restoreStaging.clear()
  }

  private applyConnectionIdKey(key: readonly [number, number]): void {
    const c = this.store.controlWords
    c[CTRL_CONNECTION_ID_KEYS_OFFSET + 2] = c[CTRL_CONNECTION_ID_KEYS_OFFSET]!
    c[CTRL_CONNECTION_ID_KEYS_OFFSET + 3] = c[CTRL_CONNECTION_ID_KEYS_OFFSET + 1]!
    c[CTRL_CONNECTION_ID_KEYS_OFFSET] = key[0]
    c[CTRL_CONNECTION_ID_KEYS_OFFSET + 1] = key[1]
    c[CTRL_CONNECTION_ID_KEYS_OFFSET + 4] = Math.floor(this.store.sharedTimeMs / CONNECTION_ID_WINDOW_MS) + 1
  }
}

/** Initializes the control words of an empty table. */
function initializeTable(store: Store): void {
  store.controlWords[CTRL_MAGIC_OFFSET] = TABLE_MAGIC
  store.controlWords[CTRL_INDEX_LOG2_SIZE_OFFSET] = INITIAL_INDEX_LOG2_SIZE
}

/** Returns the cluster ID as 32 hex digits, or '' before bootstrap. */
export function clusterIdOf(store: Store): string {
  return store.clusterId
}
