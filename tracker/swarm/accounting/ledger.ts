// Stores the sessions of sessions.ts in the swarm table, and expires them. Only the state machine writes.
// Sessions outlive their peers, so that a client that returns continues from its last totals.
//
// A record in `transferSessions` (record-table.ts) has 26 words:
//   1      passkey number
//   2-6    info_hash; the v1 info_hash for a registered hybrid torrent
//   7      hash of the peer_id
//   8-9    key for IPv4 and IPv6
//   10-11  endpoint hash for IPv4 and IPv6
//   12-14  changedAt, seenAt and startedAt
//   15     one bit for each of SESSION_FLAGS | COUNTED_MASKS | spareStarts << 8
//   16-25  downloaded, uploaded, their uncredited parts, and left (float64)
//
// The table's extra words are three arrays with one word per record of capacity:
//   1. The number of sessions, by a hash of the passkey number.
//   2. Two Bloom filters of the clients whose unfinished session was dropped. When one is full, the other is
//      cleared and takes over, so that false positives stay rare.
//   3. Unused, but part of the layout in snapshots.
// The next word counts the clients that were added to the Bloom filters, modulo the capacity of both. The
// last one is 1 if any client was added.

import { CREDENTIAL_FEED_LINES_OFFSET, credentialOffsetOf } from '../credentials/credentials.ts'
import { hashPeerIdentity } from '../table/change.ts'
import {
  accountsThatFitInMemory,
  CTRL_LOST_SESSIONS_UNTIL_OFFSET,
  CTRL_SESSION_SWEEP_CURSOR_OFFSET,
  CTRL_SETTINGS_OFFSET,
  sessionTableLayout,
  transferFeedCapacity,
} from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import type { Store } from '../table/store.ts'
import { RecordTable } from './record-table.ts'
import { applyReport, type Credit, MAX_DELAY_SECONDS, type Report, type Session } from './sessions.ts'
import { shrinkingShareOf } from './shrinking-share.ts'

/** Words in the key of a session: the passkey number, the info_hash and the hash of the peer_id. */
export const SESSION_KEY_WORDS = 7
const KEYS_OFFSET = 8
const ENDPOINTS_OFFSET = 10
const CHANGED_AT_OFFSET = 12
const SEEN_AT_OFFSET = 13
const STARTED_AT_OFFSET = 14
const FLAGS_OFFSET = 15
const TOTALS_OFFSET = 16
const SESSION_FLAGS = [
  'isStopped',
  'isSuperseded',
  'hasProgressed',
  'hasUncertainOwner',
  'hasCompleted',
  'isRolledBack',
] as const
const STOPPED_OR_SUPERSEDED_MASK = 3
const ROLLED_BACK_MASK = 32
/** The client's completion is in the scrape of the key's info_hash, and in that of its v2 info_hash. */
const COUNTED_MASKS = [64, 128] as const

/** How long the session of a silent client is retained. */
const UNFINISHED_SESSION_RETENTION_SECONDS = 7 * 86_400
/** How long a session is retained after it was stopped or superseded. */
const ENDED_SESSION_RETENTION_SECONDS = 3600
/** The same when space is short. It covers Transmission's first two retries of `stopped`. */
const SHORT_ENDED_SESSION_RETENTION_SECONDS = 600
/** Maximum fraction of all sessions for one passkey, and of the feed's lines for one passkey and hour. */
const MAX_SHARE_PER_PASSKEY = 0.25
const FEED_LINE_COUNT_BITS = 21
const HOUR_MS = 3_600_000
/**
 * Number of clients in one full Bloom filter, as a fraction of the session capacity. It has 64 bits for each.
 */
const BLOOM_FILTER_CLIENTS_PER_SESSION = 1 / 4
/** Above this fraction of the table or of a passkey's share, sessions are retained only as long as needed. */
const SHORT_RETENTION_ABOVE_FILL = 0.5
/** Approximate time to check every session once for expiry, in milliseconds of cluster time. */
const FULL_SWEEP_DURATION_MS = 60_000
const MIN_SESSIONS_CHECKED_PER_SWEEP = 1024

/** Selects records by the info_hash at words[at]. */
export type InfoHashFilter = (words: Int32Array, at: number) => boolean

/** Returns the number of sessions, and of accounts, that fit. */
export function usableCapacityOf(store: Store): number {
  return accountsThatFitInMemory(store.limits, store.swarmBytesInUse)
}

/**
 * Returns how many more sessions or accounts a passkey may open, if it has `ownCount` of all `usedCount`. At
 * least 512 passkeys are needed to fill a table of 16,384 or more.
 */
export function roomForPasskey(store: Store, usedCount: number, ownCount: number): number {
  const capacity = usableCapacityOf(store)
  const share = shrinkingShareOf(capacity, usedCount, Math.max(4, capacity / 4096))
  return Math.min(capacity - usedCount, share - ownCount)
}

export class SessionLedger {
  readonly table: RecordTable
  private readonly store: Store
  private readonly floats: Float64Array<SharedArrayBuffer>

  constructor(store: Store) {
    this.store = store
    this.table = new RecordTable(store, sessionTableLayout, SESSION_KEY_WORDS)
    this.floats = new Float64Array(store.buffers.transferSessions)
  }

  /**
   * Applies a report to the sessions with this key and returns its credit. `wasInSwarm` is true if the client
   * has been in the swarm since its previous announce.
   */
  record(key: Int32Array, report: Report, wasInSwarm: boolean): Credit {
    const { table } = this
    const { capacity } = table.layout
    const records = table.find(key, 0)
    const sessions = records.map((record) => this.readSession(record))
    const room = roomForPasskey(this.store, table.count, table.words[this.sessionCountOffsetOf(key[0]!)]!)
    const credit = applyReport(sessions, report, {
      mayOpenSession: room > 0,
      mayHaveBeenForgotten:
        this.lostSessionSeconds > 0 ||
        (table.words[4 * capacity + 1] !== 0 &&
          [0, 1].some((filter) =>
            this.forgottenBitsOf(filter, key, 0).every((bit) => (table.words[bit >>> 5]! & (1 << bit)) !== 0),
          )),
      maxSeedGapSeconds: wasInSwarm ? this.maxCommitGapSeconds : 0,
      clusterVersion: this.store.clusterVersion,
    })
    sessions.forEach((session, i) => {
      if (i >= records.length) this.adjustSessionCount(key[0]!, 1)
      this.writeSession(records[i] ?? table.insert(key, 0), session)
    })
    return credit
  }

  /** Records a completion in the sessions with this key. Returns false if one of them has it already. */
  claimCompletion(key: Int32Array, isV2: boolean): boolean {
    const { table } = this
    const mask = COUNTED_MASKS[isV2 ? 1 : 0]
    let isFirst = true
    for (const record of table.find(key, 0)) {
      isFirst &&= (table.words[record + FLAGS_OFFSET]! & mask) === 0
      table.copyBeforeWrite(record + FLAGS_OFFSET, 1)
      table.words[record + FLAGS_OFFSET]! |= mask
    }
    return isFirst
  }

  /** The remaining time for which every client counts as possibly forgotten. */
  get lostSessionSeconds(): number {
    const { controlWords, timeMs } = this.store
    return Math.max(0, controlWords[CTRL_LOST_SESSIONS_UNTIL_OFFSET]! - Math.floor(timeMs / 1000))
  }

  /** Records that unknown sessions were lost, for as long as they would have been retained. */
  recordLostSessions(seconds = UNFINISHED_SESSION_RETENTION_SECONDS): void {
    if (seconds > this.lostSessionSeconds)
      this.store.controlWords[CTRL_LOST_SESSIONS_UNTIL_OFFSET] = this.store.timeMs / 1000 + seconds
  }

  /** Records that the table has returned to an earlier state, by a restore or a forced recovery. */
  recordRollback(): void {
    const { table } = this
    this.recordLostSessions()
    for (let number = 0; number < table.highWaterMark; number++) {
      const record = table.offsetOf(number)
      table.copyBeforeWrite(record + FLAGS_OFFSET, 1)
      if (table.words[record + 1] !== 0) table.words[record + FLAGS_OFFSET]! |= ROLLED_BACK_MASK
    }
  }

  /**
   * Drops expired sessions and those of revoked passkeys. `stepMs` is the cluster time since the last call.
   */
  dropExpiredSessions(stepMs: number): void {
    const { table, store } = this
    if (table.count === 0) return
    const { words, highWaterMark } = table
    const now = Math.floor(store.timeMs / 1000)
    const share = Math.ceil((highWaterMark * stepMs) / FULL_SWEEP_DURATION_MS)
    const checks = Math.min(highWaterMark, Math.max(MIN_SESSIONS_CHECKED_PER_SWEEP, share))
    const first = store.controlWords[CTRL_SESSION_SWEEP_CURSOR_OFFSET]!
    const capacity = usableCapacityOf(store)
    for (let i = 0; i < checks; i++) {
      const record = table.offsetOf((first + i) % highWaterMark)
      const passkey = words[record + 1]!
      if (passkey === 0) continue
      const idleSeconds = now - Math.max(words[record + SEEN_AT_OFFSET]!, words[record + CHANGED_AT_OFFSET]!)
      if (idleSeconds <= MAX_DELAY_SECONDS) continue
      if (idleSeconds > this.retentionSecondsOf(record, capacity) || credentialOffsetOf(store, passkey) < 0)
        this.dropSession(record)
    }
    store.controlWords[CTRL_SESSION_SWEEP_CURSOR_OFFSET] = (first + checks) % highWaterMark
  }

  /**
   * Returns copies of the sessions that share the key of the record with this 0-based number, for another
   * shard. They are in order, and word 0 of each holds the current time. Returns null unless the record is
   * the first of them and `isSelected` accepts its info_hash.
   */
  exportSessions(number: number, isSelected: InfoHashFilter): number[] | null {
    const { table } = this
    const record = table.offsetOf(number)
    if (table.words[record + 1] === 0 || !isSelected(table.words, record + 2)) return null
    const records = table.find(table.words, record + 1)
    const now = Math.floor(this.store.timeMs / 1000)
    if (records[0] !== record) return null
    return records.flatMap((at) => [now, ...table.words.subarray(at + 1, at + table.layout.recordWords)])
  }

  /**
   * Stores sessions from `exportSessions` with times on this cluster's clock. Returns false if they do not
   * fit.
   */
  importSessions(sessions: Int32Array): boolean {
    const { table } = this
    const { recordWords } = table.layout
    // The sessions of a hybrid torrent may arrive more than once.
    for (let at = 0; at < sessions.length && this.store.clusterVersion >= 8; at += recordWords)
      for (const record of table.find(sessions, at + 1)) this.removeSession(record)
    for (let at = 0; at < sessions.length; at += recordWords) {
      const record = table.insert(sessions, at + 1)
      if (record < 0) return false
      table.words.set(sessions.subarray(at + 1, at + recordWords), record + 1)
      for (const time of [CHANGED_AT_OFFSET, SEEN_AT_OFFSET, STARTED_AT_OFFSET])
        table.words[record + time]! += Math.floor(this.store.timeMs / 1000) - sessions[at]!
      this.adjustSessionCount(sessions[at + 1]!, 1)
    }
    return true
  }

  /** Removes the selected sessions with 0-based numbers from `first` up to, but not including, `end`. */
  deleteSessions(first: number, end: number, isSelected: InfoHashFilter): void {
    const { table } = this
    for (let number = first; number < Math.min(end, table.highWaterMark); number++) {
      const record = table.offsetOf(number)
      if (table.words[record + 1] !== 0 && isSelected(table.words, record + 2)) this.removeSession(record)
    }
  }

  /** Converts the sessions and the extra words from the layout for `oldLimits` to the current one. */
  growFrom(oldLimits: TableLimits): void {
    const { table } = this
    const { words, highWaterMark } = table
    const { capacity } = table.layout
    const old = sessionTableLayout(oldLimits).capacity
    const [forgottenCount, hasForgotten] = words.subarray(4 * old)
    const filters = hasForgotten ? words.slice(2 * old, 3 * old) : null
    table.growFrom(oldLimits)
    for (let number = 0; number < highWaterMark; number++) {
      const passkey = words[table.offsetOf(number) + 1]!
      if (passkey !== 0) this.adjustSessionCount(passkey, 1)
    }
    if (filters === null) return
    // A larger Bloom filter uses more bits of the same hashes. Repeating the old filter therefore keeps its
    // clients, and leaves it equally full.
    for (let at = 0; at < capacity; at += old / 2)
      words.set(
        at < capacity / 2 ? filters.subarray(0, old / 2) : filters.subarray(old / 2),
        2 * capacity + at,
      )
    words.set([forgottenCount! * (capacity / old), 1], 4 * capacity)
  }

  private retentionSecondsOf(record: number, capacity: number): number {
    const { words, count } = this.table
    const passkeySessions = words[this.sessionCountOffsetOf(words[record + 1]!)]!
    const isSpaceShort =
      Math.max(count, passkeySessions / MAX_SHARE_PER_PASSKEY) > capacity * SHORT_RETENTION_ABOVE_FILL
    if ((words[record + FLAGS_OFFSET]! & STOPPED_OR_SUPERSEDED_MASK) !== 0)
      return isSpaceShort ? SHORT_ENDED_SESSION_RETENTION_SECONDS : ENDED_SESSION_RETENTION_SECONDS
    return isSpaceShort ? this.maxCommitGapSeconds : UNFINISHED_SESSION_RETENTION_SECONDS
  }

  private dropSession(record: number): void {
    const { isStopped, downloaded, uploaded } = this.readSession(record)
    if (!isStopped && downloaded + uploaded > 0) this.addForgottenClient(record)
    this.removeSession(record)
  }

  private removeSession(record: number): void {
    this.adjustSessionCount(this.table.words[record + 1]!, -1)
    this.table.remove(record)
  }

  private addForgottenClient(record: number): void {
    const { table } = this
    const { words } = table
    const { capacity } = table.layout
    const clientsPerFilter = capacity * BLOOM_FILTER_CLIENTS_PER_SESSION
    const count = words[4 * capacity]!
    const filter = Math.floor(count / clientsPerFilter)
    if (count % clientsPerFilter === 0) {
      const from = 2 * capacity + (filter * capacity) / 2
      table.copyBeforeWrite(from, capacity / 2)
      words.fill(0, from, from + capacity / 2)
    }
    for (const bit of this.forgottenBitsOf(filter, words, record + 1)) {
      table.copyBeforeWrite(bit >>> 5, 1)
      words[bit >>> 5]! |= 1 << bit
    }
    table.copyBeforeWrite(4 * capacity, 2)
    words[4 * capacity + 1] = 1
    words[4 * capacity] = (count + 1) % (2 * clientsPerFilter)
  }

  /**
   * Counts a line of the transfer feed against its passkey's share of the current hour. The caller has
   * preserved the passkey's record for a running snapshot.
   */
  countFeedLine(passkey: number): void {
    if (this.hasUsedFeedShare(passkey)) return
    const at = credentialOffsetOf(this.store, passkey) + CREDENTIAL_FEED_LINES_OFFSET
    this.store.credentialRecords[at] = this.currentHourBits | (this.feedLinesThisHourOf(passkey) + 1)
  }

  /** True if the passkey has used its share of the transfer feed for this hour. Any thread may call it. */
  hasUsedFeedShare(passkey: number): boolean {
    return (
      this.feedLinesThisHourOf(passkey) >= transferFeedCapacity(this.store.limits) * MAX_SHARE_PER_PASSKEY
    )
  }

  private feedLinesThisHourOf(passkey: number): number {
    const r = credentialOffsetOf(this.store, passkey)
    if (r < 0) return 0
    const lines = this.store.credentialRecords[r + CREDENTIAL_FEED_LINES_OFFSET]! ^ this.currentHourBits
    return lines >>> FEED_LINE_COUNT_BITS === 0 ? lines : 0
  }

  private get currentHourBits(): number {
    return (this.store.timeMs / HOUR_MS) << FEED_LINE_COUNT_BITS
  }

  /**
   * The longest time between two committed announces of a stored peer. Unchanged totals are not committed for
   * 1.5 maximum intervals (accounts.ts), and a peer expires 2 intervals after its last announce.
   */
  private get maxCommitGapSeconds(): number {
    return 3.5 * this.store.controlWords[CTRL_SETTINGS_OFFSET + 1]!
  }

  private sessionCountOffsetOf(passkey: number): number {
    const { capacity } = this.table.layout
    return capacity + (hashPeerIdentity(passkey, 0, 0, 0, 0, 1) & (capacity - 1))
  }

  private adjustSessionCount(passkey: number, by: number): void {
    const at = this.sessionCountOffsetOf(passkey)
    this.table.copyBeforeWrite(at, 1)
    this.table.words[at]! += by
  }

  /** Returns the indexes, within the whole buffer, of the bits for key[at..] in Bloom filter 0 or 1. */
  private forgottenBitsOf(filter: number, key: Int32Array, at: number): number[] {
    const filterBits = this.table.layout.capacity * 16
    return [1, 2, 3].map((seed) => {
      const hash = hashPeerIdentity(key[at]!, key[at + 1]!, key[at + 2]!, key[at + 3]!, key[at + 6]!, seed)
      return (4 + filter) * filterBits + (hash & (filterBits - 1))
    })
  }

  private readSession(record: number): Session {
    const { floats } = this
    const { words } = this.table
    const flags = words[record + FLAGS_OFFSET]!
    const totals = (record + TOTALS_OFFSET) / 2
    return {
      keys: [words[record + KEYS_OFFSET]!, words[record + KEYS_OFFSET + 1]!],
      endpoints: [words[record + ENDPOINTS_OFFSET]!, words[record + ENDPOINTS_OFFSET + 1]!],
      downloaded: floats[totals]!,
      uploaded: floats[totals + 1]!,
      uncredited: { downloaded: floats[totals + 2]!, uploaded: floats[totals + 3]! },
      left: floats[totals + 4]!,
      changedAt: words[record + CHANGED_AT_OFFSET]!,
      seenAt: words[record + SEEN_AT_OFFSET]!,
      startedAt: words[record + STARTED_AT_OFFSET]!,
      spareStarts: flags >>> 8,
      isStopped: (flags & 1) !== 0,
      isSuperseded: (flags & 2) !== 0,
      hasProgressed: (flags & 4) !== 0,
      hasUncertainOwner: (flags & 8) !== 0,
      hasCompleted: (flags & 16) !== 0,
      isRolledBack: (flags & ROLLED_BACK_MASK) !== 0,
    }
  }

  private writeSession(record: number, session: Session): void {
    const { floats, table } = this
    const { words } = table
    table.copyBeforeWrite(record, table.layout.recordWords)
    for (let family = 0; family < 2; family++) {
      words[record + KEYS_OFFSET + family] = session.keys[family]!
      words[record + ENDPOINTS_OFFSET + family] = session.endpoints[family]!
    }
    words[record + CHANGED_AT_OFFSET] = session.changedAt
    words[record + SEEN_AT_OFFSET] = session.seenAt
    words[record + STARTED_AT_OFFSET] = session.startedAt
    const kept = this.store.clusterVersion < 8 ? 0 : COUNTED_MASKS[0] | COUNTED_MASKS[1]
    words[record + FLAGS_OFFSET] = SESSION_FLAGS.reduce(
      (flags, name, bit) => (session[name] ? flags | (1 << bit) : flags),
      (session.spareStarts << 8) | (words[record + FLAGS_OFFSET]! & kept),
    )
    const totals = (record + TOTALS_OFFSET) / 2
    floats[totals] = session.downloaded
    floats[totals + 1] = session.uploaded
    floats[totals + 2] = session.uncredited.downloaded
    floats[totals + 3] = session.uncredited.uploaded
    floats[totals + 4] = session.left
  }
}
