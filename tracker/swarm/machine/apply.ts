// The replicated state machine: applies committed log entries to the swarm table. It is the only writer, and
// it is deterministic, so the same entries produce the same bytes on every member. Peers expire here too,
// based on the time in the entries.

import { WINDOW_MS } from '../credentials/connection-id.ts'
import type { CredentialChange } from '../credentials/credential-entry.ts'
import { CredentialIssuer } from '../credentials/issuer.ts'
import {
  ACCESS,
  ACCESS_OPERATIONS,
  AUDIT_EVENT,
  type AuditEvent,
  BATCH,
  BOOTSTRAP,
  type BootstrapRecord,
  CLUSTER_VERSION,
  CREDENTIAL,
  decodeBootstrapEntry,
  decodeJsonEntry,
  decodeSettingsEntry,
  ENTRY_WORDS,
  type HashKey,
  ID_KEY,
  NETWORKS,
  PART_CHANGES,
  PART_PUBLICATIONS,
  PART_WORDS,
  REPLACE,
  RESTORE_CHUNK,
  SECTION_WORDS,
  SETTINGS,
} from '../entries/entry.ts'
import { unpackRefreshes } from '../entries/refreshes.ts'
import { sweep } from '../peers/expiry.ts'
import { closeSocketOwner, removeSocketOwners, renewSocketOwner } from '../peers/socket-owners.ts'
import { Table } from '../peers/table.ts'
import { INITIAL_INDEX_LEVEL } from '../peers/torrent-index.ts'
import { rehash } from '../snapshot/rehash.ts'
import { replaceSwarms } from '../snapshot/replace.ts'
import { Staging } from '../snapshot/staging.ts'
import { type AccessList, changeAccess } from '../table/access.ts'
import { CLOSE_ALL_SOCKETS, IPV6, KIND_MASK, LEAVE, loggedWords } from '../table/change.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { KEYED_HASH_MIN_VERSION } from '../table/hashing.ts'
import {
  BATCH_MEMBERS,
  BUCKET_MS,
  C_BATCHES,
  C_BOOTSTRAP,
  C_BUCKET,
  C_CLUSTER_VERSION,
  C_HASH_KEY,
  C_ID_KEYS,
  C_INDEX_LEVEL,
  C_MAGIC,
  C_RESTORED,
  C_TIME,
  MAGIC,
} from '../table/layout.ts'
import { changeNetworks } from '../table/networks.ts'
import { publicationWords } from '../table/publications.ts'
import {
  DEFAULT_SETTINGS,
  readSettings,
  type Settings,
  settingsForClusterVersion,
  validateSettings,
  writeSettings,
} from '../table/settings.ts'
import type { Store } from '../table/store.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from './prefetch.ts'

/** Maximum advance of cluster time per entry, in milliseconds. */
export const MAX_CLOCK_STEP_MS = 2000

export type ApplierEvents = {
  /**
   * Called after `count` changes from one front end (`producer`) of a member were applied. Their sequence
   * numbers start at `first`. `incarnation` identifies the run of the member's process.
   */
  onPart(member: number, incarnation: number, producer: number, first: number, count: number): void
  /**
   * Called for each batch of changes. `accepted` is false if it was ignored as a duplicate or out of order.
   */
  onBatch(member: number, incarnation: number, number: number, accepted: boolean): void
  /** Receives entries for the event log. If absent, they are dropped. */
  onAuditEvent?(note: AuditEvent): void
}

export class EntryApplier {
  readonly table: Table
  private readonly store: Store
  private readonly events: ApplierEvents
  private readonly staging: Staging
  private readonly issuer: CredentialIssuer
  private readonly prefetcher: Prefetcher
  private words = new Int32Array(1 << 18)
  /** A byte view of `words`. */
  private bytes = new Uint8Array(this.words.buffer)

  /**
   * `staging` collects the chunks of a backup restore from the Raft log. Without it, restore entries cannot
   * be applied.
   */
  constructor(store: Store, events: ApplierEvents, staging = new Staging(() => null)) {
    this.store = store
    this.staging = staging
    this.table = new Table(store)
    this.issuer = new CredentialIssuer(store)
    this.prefetcher = new Prefetcher(store)
    this.events = events
    if (store.control[C_MAGIC] === 0) initializeTable(store)
  }

  /**
   * Applies one committed entry. `data` is copied first, so it may be a view of reused memory. `index` is the
   * entry's index in this member's log.
   */
  apply(data: Uint8Array, index = 0): void {
    if (data.length < ENTRY_WORDS * 4) return // a new leader's empty entry
    const n = data.length >>> 2
    if (n > this.words.length) {
      this.words = new Int32Array(2 ** Math.ceil(Math.log2(n)))
      this.bytes = new Uint8Array(this.words.buffer)
    }
    this.bytes.set(data)
    const w = this.words
    this.advanceClusterTime((w[1]! >>> 0) + w[2]! * 2 ** 32)
    switch (w[0]! & 0xff) {
      case BATCH:
        this.applyBatch(w)
        break
      case SETTINGS:
        this.applySettings(decodeSettingsEntry(w))
        break
      case ACCESS:
        changeAccess(
          this.store,
          (w[3]! & 0xff) as AccessList,
          ACCESS_OPERATIONS[w[3]! >>> 8]!,
          w[4]! >>> 0,
          w.slice(ENTRY_WORDS + 1, n),
        )
        break
      case NETWORKS: {
        const networks = this.bytes.slice((ENTRY_WORDS + 1) * 4, n * 4)
        changeNetworks(this.store, ACCESS_OPERATIONS[w[3]!]!, w[4]! >>> 0, networks)
        break
      }
      case BOOTSTRAP:
        this.applyBootstrap(decodeBootstrapEntry(w))
        break
      case CLUSTER_VERSION:
        this.raiseClusterVersion(decodeJsonEntry(w) as { level: number; hashKey?: HashKey })
        break
      case ID_KEY:
        this.applyConnectionIdKey((decodeJsonEntry(w) as { key: [number, number] }).key)
        break
      case CREDENTIAL:
        this.issuer.applyChange(decodeJsonEntry(w) as CredentialChange)
        break
      case AUDIT_EVENT:
        this.events.onAuditEvent?.(decodeJsonEntry(w) as AuditEvent)
        break
      case RESTORE_CHUNK:
        this.staging.add(index, w, n, this.store.timeMs)
        break
      case REPLACE:
        this.applyRestore(w[3]!, w[4]!, w[5]!, w[6] === 1)
    }
  }

  /**
   * Advances cluster time, which is carried in the log and moves forward by a bounded step per entry, and
   * expires inactive peers.
   */
  private advanceClusterTime(timeMs: number): void {
    const times = this.store.times
    const was = times[C_TIME / 2]!
    if (timeMs <= was) return
    const now = Math.min(timeMs, was + MAX_CLOCK_STEP_MS)
    times[C_TIME / 2] = now
    Atomics.store(this.store.control, C_BUCKET, Math.floor(now / BUCKET_MS) & 0xffff)
    this.staging.expire(now)
    const seconds = Math.floor(now / 1000) - Math.floor(was / 1000)
    if (seconds > 0) sweep(this.table, seconds * 1000)
  }

  private applyBatch(w: Int32Array): void {
    let at = ENTRY_WORDS
    for (let section = 0; section < w[3]!; section++) {
      const member = (w[at]! >>> 0) + w[at + 1]! * 2 ** 32
      const incarnation = w[at + 2]!
      const number = w[at + 3]!
      const accepted = this.acceptIfNext(member, incarnation, number)
      if (accepted) renewSocketOwner(this.store, member, incarnation)
      if (accepted) this.applyParts(w, at + SECTION_WORDS, w[at + 5]!, member, incarnation)
      else this.store.count('duplicate_batches')
      this.events.onBatch(member, incarnation, number, accepted)
      at += w[at + 4]!
    }
  }

  private applyParts(w: Int32Array, from: number, parts: number, member: number, incarnation: number): void {
    const table = this.table
    table.member = member
    table.incarnation = incarnation
    let at = from
    for (let part = 0; part < parts; part++) {
      const count = w[at + 2]!
      const end = at + PART_WORDS + w[at + 3]!
      if (w[at]! >>> 16 === PART_CHANGES) {
        for (let o = at + PART_WORDS, i = 0; i < count; i += MAX_PREFETCH_BATCH)
          o = this.applyChanges(w, o, Math.min(count - i, MAX_PREFETCH_BATCH))
        this.events.onPart(member, incarnation, w[at]! & 0xffff, w[at + 1]!, count)
      } else if (w[at]! >>> 16 === PART_PUBLICATIONS) {
        for (let o = at + PART_WORDS, i = 0; i < count; i++) {
          table.publish(w, o)
          o += publicationWords(w[o]!)
        }
        this.events.onPart(member, incarnation, w[at]! & 0xffff, w[at + 1]!, count)
      } else unpackRefreshes(this.bytes, (at + PART_WORDS) * 4, end * 4, count, this.applyRefreshes)
      at = end
    }
  }

  private readonly applyRefreshes = (words: Int32Array, count: number): void => {
    this.prefetcher.prefetchForRefreshes(words, count)
    for (let i = 0; i < count; i++) this.table.refresh(words[i]!)
  }

  /** Applies `count` logged records starting at w[from]. Returns the offset after them. */
  private applyChanges(w: Int32Array, from: number, count: number): number {
    const { table, prefetcher } = this
    let o = from
    for (let i = 0; i < count; i++, o += loggedWords(w[o]!)) {
      const v6 = (w[o]! & IPV6) !== 0
      const infoHash = o + (v6 ? 5 : 2)
      prefetcher.register(i, w, infoHash, w[o + 1]!, w[o]!, w[infoHash + 5]!)
    }
    prefetcher.prefetchForChanges()
    o = from
    for (let i = 0; i < count; i++, o += loggedWords(w[o]!)) {
      const kind = w[o]! & KIND_MASK
      if (kind === LEAVE) table.leave(w, o)
      else if (kind === CLOSE_ALL_SOCKETS) closeSocketOwner(this.store, table.member, table.incarnation)
      else table.put(w, o, prefetcher.torrentHints[i]!)
    }
    return o
  }

  /**
   * True if this is the member's next batch, which is then recorded. Strict ordering keeps a duplicate join
   * from undoing a later leave. Batch numbers wrap around.
   */
  private acceptIfNext(member: number, incarnation: number, number: number): boolean {
    const c = this.store.control
    const low = member | 0
    const high = Math.floor(member / 2 ** 32)
    let slot = -1
    for (let i = 0; i < BATCH_MEMBERS && slot < 0; i++) {
      const at = C_BATCHES + i * 4
      if (c[at] === low && c[at + 1] === high) slot = at
      else if (c[at] === 0 && c[at + 1] === 0) slot = at
    }
    if (slot < 0) return false
    const fresh = incarnation > c[slot + 2]!
    if (fresh ? number !== 1 : incarnation !== c[slot + 2] || number !== ((c[slot + 3]! + 1) | 0))
      return false
    // Claim the member's slot only after the check, so that a late batch from a removed member does not take
    // one.
    c[slot] = low
    c[slot + 1] = high
    c[slot + 2] = incarnation
    c[slot + 3] = number
    return true
  }

  /** Returns the last applied batch of a member. */
  lastBatch(member: number): { incarnation: number; number: number } {
    const c = this.store.control
    for (let at = C_BATCHES; at < C_BATCHES + BATCH_MEMBERS * 4; at += 4)
      if (c[at] === (member | 0) && c[at + 1] === Math.floor(member / 2 ** 32))
        return { incarnation: c[at + 2]!, number: c[at + 3]! }
    return { incarnation: 0, number: 0 }
  }

  /** Frees the batch table slot and the WebSocket ownership of a permanently removed member. */
  forgetMember(member: number): void {
    const c = this.store.control
    removeSocketOwners(this.store, member)
    const from = C_BATCHES
    for (let i = 0; i < BATCH_MEMBERS; i++) {
      const at = from + i * 4
      if (c[at] !== (member | 0) || c[at + 1] !== Math.floor(member / 2 ** 32)) continue
      c.copyWithin(at, at + 4, from + BATCH_MEMBERS * 4)
      c.fill(0, from + (BATCH_MEMBERS - 1) * 4, from + BATCH_MEMBERS * 4)
      return
    }
  }

  private applySettings(change: Partial<Settings>): void {
    const next = settingsForClusterVersion(this.store.clusterVersion, {
      ...readSettings(this.store.control),
      ...change,
    })
    if (validateSettings(next) === null) writeSettings(this.store.control, next)
  }

  private applyBootstrap(bootstrap: BootstrapRecord): void {
    const c = this.store.control
    if (c[C_BOOTSTRAP + 6] !== 0) return
    for (let i = 0; i < 4; i++)
      c[C_BOOTSTRAP + i] = Number.parseInt(bootstrap.clusterId.slice(i * 8, i * 8 + 8), 16)
    c[C_BOOTSTRAP + 5] = bootstrap.hashSeed
    c[C_BOOTSTRAP + 6] = 1
    if (bootstrap.level > MAX_CLUSTER_VERSION) throw new ClusterVersionUnsupported(bootstrap.level)
    // Write the hash key first, because readers use it as soon as they see the cluster version.
    if (bootstrap.hashKey !== undefined) c.set(bootstrap.hashKey, C_HASH_KEY)
    Atomics.store(c, C_CLUSTER_VERSION, bootstrap.level)
    c[C_ID_KEYS] = bootstrap.idKey[0]
    c[C_ID_KEYS + 1] = bootstrap.idKey[1]
    // A bootstrap entry from an older release lacks newer settings.
    writeSettings(
      c,
      settingsForClusterVersion(bootstrap.level, { ...DEFAULT_SETTINGS, ...bootstrap.settings }),
    )
    this.store.hashing.refresh()
  }

  /** Raises the cluster version. Later entries are interpreted by the new version's rules. */
  private raiseClusterVersion({
    level: clusterVersion,
    hashKey,
  }: {
    level: number
    hashKey?: HashKey
  }): void {
    const c = this.store.control
    if (clusterVersion <= c[C_CLUSTER_VERSION]!) return
    if (clusterVersion > MAX_CLUSTER_VERSION) throw new ClusterVersionUnsupported(clusterVersion)
    if (c[C_CLUSTER_VERSION]! >= KEYED_HASH_MIN_VERSION) Atomics.store(c, C_CLUSTER_VERSION, clusterVersion)
    else rehash(this.table, clusterVersion, hashKey ?? [0, 0, 0, 0])
  }

  /** Replaces the swarms with the staged restore chunks, if they match the given ID and count. */
  private applyRestore(chunks: number, low: number, high: number, onlyEmpty: boolean): void {
    const { staging, store } = this
    if (!staging.has(low, high, chunks)) return
    if (!onlyEmpty || store.torrentCount === 0) {
      replaceSwarms(this.table, () => staging.read())
      store.control[C_RESTORED] = low
      store.control[C_RESTORED + 1] = high
    }
    staging.clear()
  }

  private applyConnectionIdKey(key: readonly [number, number]): void {
    const c = this.store.control
    c[C_ID_KEYS + 2] = c[C_ID_KEYS]!
    c[C_ID_KEYS + 3] = c[C_ID_KEYS + 1]!
    c[C_ID_KEYS] = key[0]
    c[C_ID_KEYS + 1] = key[1]
    c[C_ID_KEYS + 4] = Math.floor(this.store.timeMs / WINDOW_MS) + 1
  }
}

/** Initializes the control words of an empty table. */
export function initializeTable(store: Store): void {
  store.control[C_MAGIC] = MAGIC
  store.control[C_INDEX_LEVEL] = INITIAL_INDEX_LEVEL
}

/** Returns the cluster ID as 32 hex digits, or '' before bootstrap. */
export function clusterIdOf(store: Store): string {
  if (store.control[C_BOOTSTRAP + 6] === 0) return ''
  let id = ''
  for (let i = 0; i < 4; i++) id += (store.control[C_BOOTSTRAP + i]! >>> 0).toString(16).padStart(8, '0')
  return id
}
