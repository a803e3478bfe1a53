// Stores and expires sessions. Only the state machine uses it. The life of a session:
//
// 1. It *opens* with the first announce of a client's run, usually `started`. One peer ID can have several
//    sessions in a torrent, because a late announce of an earlier run must not count again.
// 2. It *advances* with each committed announce. sessions.ts credits what its totals have grown by.
// 3. It *ends* with `stopped`, or is *superseded* by the client's next `started`. It stays for a while, so
//    that repeated announces are recognized. If the client merely falls silent, the session stays much
//    longer, so that the client can return and continue from its last totals.
// 4. The sweep *drops* it. If it had bytes and no `stopped`, its client is remembered as *forgotten*. The
//    next totals of such a client only set a baseline, because they may have been credited before.
//
// A restore or a recovery *rolls back* all sessions, and a lost shard loses some. Every client then counts as
// forgotten, for as long as a session would have stayed.

import { invariant } from '@skep/wire/invariant.ts'
import { peekCredential, slotOfNumber } from '../credentials/credentials.ts'
import { SESSION, type StoredSession } from '../records/accounting.ts'
import { clearRecord, copyRecord, wordsOf } from '../records/record.ts'
import { ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import type { Store } from '../table/store.ts'
import { MAX_INTERVALS_WITHOUT_COMMIT } from './account-finder.ts'
import type { Client, InfoHashFilter } from './accounts.ts'
import type { Announce } from './announce.ts'
import { hasRoomForPasskey, recentCapacityOf, sweepShareOf } from './capacity.ts'
import {
  alignSeedingWithImportedPeer,
  beginSeeding,
  continuesSeeding,
  endSeeding,
  isSeeding,
  longestIntervalSecondsOf,
  PEER_LIFETIME_INTERVALS,
  seedsAfterMove,
} from './seed-time.ts'
import { applyReport, type Credit, MAX_DELAY_SECONDS, type Session } from './sessions.ts'

/** How long the session of a silent client is retained. */
const UNFINISHED_SESSION_RETENTION_SECONDS = 7 * 86_400
/** How long a session is retained after it was stopped or superseded. */
const ENDED_SESSION_RETENTION_SECONDS = 3600
/** The same when space is short. It covers Transmission's first two retries of `stopped`. */
const SHORT_ENDED_SESSION_RETENTION_SECONDS = 600
/** Space is short above these fractions of the capacity, for all sessions and for those of one passkey. */
const [SHORT_ABOVE_FILL, SHORT_ABOVE_PASSKEY_FILL] = [1 / 2, 1 / 8]
const HOUR_SECONDS = 3600
/** No peer ID has this hash. */
const NO_CLIENT = 0

export class SessionLedger {
  private readonly store: Store
  private readonly sessions: Store['sessions']
  /** A session outside the table. */
  private readonly scratch = SESSION.create()

  constructor(store: Store) {
    this.store = store
    this.sessions = store.sessions
  }

  /**
   * Applies an announce to its client's sessions and returns its credit. `wasInSwarm` is true if the client
   * has been in the swarm since its previous announce.
   */
  record(announce: Announce, wasInSwarm: boolean): Credit {
    const { store, sessions } = this
    const blankSession = this.blankSessionFor(announce)
    const key = sessions.keyOf(blankSession)
    const before = sessions.findAll(key).map((session) => sessions.edit(session))
    const after: Session[] = [...before]
    const seeding = before.filter(isSeeding)
    const hasSeeded =
      wasInSwarm && (continuesSeeding(announce) || seedsAfterMove(store, seeding[0], announce))
    const seedSeconds = endSeeding(store, seeding[0], hasSeeded ? announce.announcedAt : null)
    const credit = applyReport(after, announce, {
      blankSession,
      mayOpenSession: () => this.hasRoomFor(announce.passkey),
      mayHaveBeenForgotten: this.lostSessionSeconds > 0 || store.forgottenClients.mayHave(key),
    })
    credit.seedSeconds = seedSeconds
    if (announce.left === 0 && announce.event !== 'stopped') beginSeeding(after, announce.now)
    // A migration of 0.9.0 can have copied a session twice, which must not stop every replica.
    const count = after.filter(isSeeding).length
    invariant(count <= Math.max(1, seeding.length), 'at most one session of a client is seeding', count)
    // The rules have edited the stored sessions in place. They may also have replaced one, or opened one.
    for (const session of before) if (!after.includes(session)) this.removeSession(session)
    if (after.includes(blankSession)) this.insertSession(blankSession)
    return credit
  }

  /** Returns when a client last announced in the torrent of `announce`, or null if it has no session. */
  lastSeenOf({ passkey, infoHash, v1InfoHash }: Announce, peerIdHash: number): number | null {
    const key = this.sessions.keyOf(this.blankSessionFor({ passkey, infoHash, v1InfoHash, peerIdHash }))
    const times = this.sessions.findAll(key).map(({ seenAt }) => seenAt)
    return times.length === 0 ? null : Math.max(...times)
  }

  /**
   * Records that an announce replaces another client of its passkey (peer-limit.ts). Returns false if the
   * swarm has had `maxPerHour` of those, or there is no space. Each is stored as a stopped session without a
   * client, so it outlasts the clients, moves between shards and expires like any session.
   */
  claimReplacement(announce: Announce, maxPerHour: number): boolean {
    const { sessions } = this
    const { now, passkey, infoHash } = announce
    // The two swarms of a hybrid torrent count separately, because a restart replaces a client in each.
    const record = this.blankSessionFor({ passkey, infoHash, v1InfoHash: null, peerIdHash: NO_CLIENT })
    const recent = sessions
      .findAll(sessions.keyOf(record))
      .filter(({ seenAt }) => now - seenAt < HOUR_SECONDS)
    if (recent.length >= maxPerHour || !this.hasRoomFor(passkey)) return false
    record.isStopped = true
    record.startedAt = record.changedAt = record.seenAt = now
    return this.insertSession(record) !== null
  }

  /** Records a completion in the client's sessions. Returns false if one of them has it already. */
  claimCompletion(announce: Announce): boolean {
    const { sessions } = this
    const field = announce.v1InfoHash === null ? 'isInScrape' : 'isInV2Scrape'
    const own = sessions.findAll(sessions.keyOf(this.blankSessionFor(announce)))
    const isFirst = !own.some((session) => session[field])
    for (const session of own) sessions.edit(session)[field] = true
    return isFirst
  }

  /**
   * Drops expired sessions and those of revoked passkeys. `stepMs` is the cluster time since the last call.
   */
  dropExpiredSessions(stepMs: number): void {
    const { store, sessions } = this
    const { control, timeSeconds } = store
    const { count, highWater } = sessions.state
    if (count === 0) return
    const checks = Math.min(highWater, sweepShareOf(highWater, stepMs))
    const capacity = recentCapacityOf(store)
    for (let i = 0; i < checks; i++) {
      const session = sessions.peek((control.sessionSweepCursor + i) % highWater)
      const idleSeconds = timeSeconds - Math.max(session.seenAt, session.changedAt)
      if (session.passkey === 0 || idleSeconds <= MAX_DELAY_SECONDS) continue
      if (peekCredential(store, session.passkey) && idleSeconds <= this.retentionSecondsOf(session, capacity))
        continue
      if (!session.isStopped && session.downloaded + session.uploaded > 0)
        store.forgottenClients.add(sessions.keyOf(session))
      this.removeSession(session)
    }
    control.sessionSweepCursor = (control.sessionSweepCursor + checks) % highWater
  }

  private retentionSecondsOf(
    { passkey, peerIdHash, isStopped, isSuperseded }: StoredSession,
    capacity: number,
  ): number {
    if (peerIdHash === NO_CLIENT && this.store.clusterVersion >= ROAMING_CLIENTS_VERSION) return HOUR_SECONDS
    const isSpaceShort =
      this.sessions.state.count > capacity * SHORT_ABOVE_FILL ||
      sessionCountOf(this.store, passkey) > capacity * SHORT_ABOVE_PASSKEY_FILL
    if (isStopped || isSuperseded)
      return isSpaceShort ? SHORT_ENDED_SESSION_RETENTION_SECONDS : ENDED_SESSION_RETENTION_SECONDS
    return isSpaceShort ? this.maxCommitGapSeconds : UNFINISHED_SESSION_RETENTION_SECONDS
  }

  /** The longest time between two committed announces of a stored peer. */
  private get maxCommitGapSeconds(): number {
    return (MAX_INTERVALS_WITHOUT_COMMIT + PEER_LIFETIME_INTERVALS) * longestIntervalSecondsOf(this.store)
  }

  /** The remaining time for which every client counts as forgotten. */
  get lostSessionSeconds(): number {
    return Math.max(0, this.store.control.lostSessionsUntilSeconds - this.store.timeSeconds)
  }

  /** Records that unknown sessions were lost, for as long as they would have been retained. */
  recordLostSessions(seconds = UNFINISHED_SESSION_RETENTION_SECONDS): void {
    const { control, timeSeconds } = this.store
    if (seconds > this.lostSessionSeconds) control.lostSessionsUntilSeconds = timeSeconds + seconds
  }

  /** Records that the table has returned to an earlier state, by a restore or a forced recovery. */
  recordRollback(): void {
    const { store, sessions } = this
    this.recordLostSessions()
    for (const stored of sessions.recordsInUse()) {
      const session = sessions.edit(stored)
      session.isRolledBack = true
      // The feed may have delivered its pending seed time.
      endSeeding(store, session, null)
    }
  }

  /**
   * Returns the words of all sessions that have the key of the one with this index, oldest first. Returns
   * null unless that session is the oldest of them and is selected.
   */
  exportSessions(index: number, isSelected: InfoHashFilter): number[] | null {
    const { sessions, store, scratch } = this
    const session = sessions.read(index)
    if (!sessions.isInUse(session) || !isSelected(session.infoHash, 0)) return null
    const all = sessions.findAll(sessions.keyOf(session))
    if (sessions.indexOf(all[0]!) !== index) return null
    return all.flatMap((each) => {
      copyRecord(each, scratch)
      scratch.exportedAt = store.timeSeconds
      return [...wordsOf(scratch)]
    })
  }

  /** Stores exported sessions, with their times on this cluster's clock. Returns false if they do not fit. */
  importSessions(imported: readonly StoredSession[]): boolean {
    const { sessions, store } = this
    // The sessions of a hybrid torrent may arrive more than once.
    for (const each of imported)
      for (const old of sessions.findAll(sessions.keyOf(each))) this.removeSession(old)
    for (const each of imported) {
      const session = this.insertSession(each)
      if (session === null) return false
      for (const time of ['changedAt', 'seenAt', 'startedAt'] as const)
        session[time] += store.timeSeconds - each.exportedAt
      alignSeedingWithImportedPeer(store, session, each.exportedAt)
    }
    return true
  }

  /** Removes the selected sessions with an index from `first` up to, but not including, `end`. */
  deleteSessions(first: number, end: number, isSelected: InfoHashFilter): void {
    for (const session of this.sessions.recordsInUse(first, end))
      if (isSelected(session.infoHash, 0)) this.removeSession(session)
  }

  /** Returns a session that has only the announce's key. It is valid until the next call. */
  private blankSessionFor({
    passkey,
    infoHash,
    v1InfoHash,
    peerIdHash,
  }: Client & Pick<Announce, 'v1InfoHash'>) {
    const session = this.scratch
    clearRecord(session)
    session.passkey = passkey
    session.infoHash = v1InfoHash ?? infoHash
    session.peerIdHash = peerIdHash
    return session
  }

  private hasRoomFor(passkey: number): boolean {
    const { store, sessions } = this
    return hasRoomForPasskey(recentCapacityOf(store), sessions.state.count, sessionCountOf(store, passkey))
  }

  private insertSession(source: StoredSession) {
    const session = this.sessions.insertCopy(source)
    if (session !== null) this.addToSessionCount(session.passkey, 1)
    return session
  }

  private removeSession(session: StoredSession): void {
    this.addToSessionCount(session.passkey, -1)
    this.sessions.remove(session)
  }

  private addToSessionCount(passkey: number, change: number): void {
    // A revoked passkey opens no more sessions, and its slot may have a new owner.
    if (peekCredential(this.store, passkey) === null) return
    const count = Math.max(0, sessionCountOf(this.store, passkey) + change)
    const record = this.store.sessionCounts.editAt(slotOfNumber(passkey))
    record.passkey = passkey
    record.count = count
  }
}

/** Returns the number of sessions of the passkey with this number. Any thread may call it. */
export function sessionCountOf({ sessionCounts }: Store, passkey: number): number {
  const record = sessionCounts.peek(slotOfNumber(passkey))
  return record.passkey === passkey ? record.count : 0
}
