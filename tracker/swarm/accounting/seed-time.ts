// Decides the seed time of a passkey's client, which is the time from each of its announces as a seeder to
// the next one. Only the state machine uses it.
//
// An idle seeder's announces are refreshes, which only renew the time bucket of its peer. The sweep over the
// accounts notes each of them in the client's session. That time is *pending* until the client's next
// committed announce, or until its account expires. It needs no commit and no line in the feed of its own.
// A browser has no such refreshes, and is credited only by its commits.
//
// One session of a client holds the time up to which it is counted. A second address family, the second swarm
// of a hybrid torrent and a repeated announce therefore add nothing.

import { findCredential } from '../credentials/credentials.ts'
import { type Account, MAX_PENDING_SEED_SECONDS, SESSION_KEY } from '../records/accounting.ts'
import type { ReadonlyWords } from '../records/record.ts'
import { ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import type { AccountPeers } from './account-peers.ts'
import type { TransferFeed } from './feed.ts'
import { v1InfoHashOf } from './hybrid-pairs.ts'
import { type Credit, hasKeyAndTotalsOf, isActive, type Report, type Session } from './sessions.ts'

/** A peer expires this many maximum intervals after its last announce. */
export const PEER_LIFETIME_INTERVALS = 2
/** The sweeps may take this long to remove an expired peer and to close its account. */
const SWEEP_DELAY_SECONDS = 120

export class SeedTime {
  private readonly store: Store
  private readonly peers: AccountPeers
  private readonly feed: TransferFeed
  private readonly sessionKey = SESSION_KEY.create()

  constructor(store: Store, peers: AccountPeers, feed: TransferFeed) {
    this.store = store
    this.peers = peers
    this.feed = feed
  }

  /** Adds the time up to the client's last refresh to its pending time. Returns false if it has no seeder. */
  noteRefresh(account: Account): boolean {
    const { store } = this
    const ageBuckets = this.peers.seederAgeOf(account)
    if (ageBuckets === null) return false
    if (ageBuckets >= store.bucketsSince(account.notedBucket) || !this.peers.isServed(account)) return true
    store.accounts.edit(account).notedBucket = store.currentTimeBucket - ageBuckets
    // The start of the bucket is never later than the refresh.
    const refreshedAt = ((Math.floor(store.timeMs / TIME_BUCKET_MS) - ageBuckets) * TIME_BUCKET_MS) / 1000
    if (store.control.passkeys !== 'off') this.extendSeeding(account, refreshedAt)
    return true
  }

  private extendSeeding(account: Account, refreshedAt: number): void {
    const sessions = this.sessionsOf(account)
    if (sessions.some(({ seenAt }) => seenAt >= refreshedAt)) return
    const session = sessions.find(isSeeding)
    // A rollback has ended the seeding, or the client has left one swarm of a hybrid torrent.
    if (session === undefined) return void beginSeeding(sessions, this.store.timeSeconds)
    const seconds = seedSecondsUntil(this.store, session, refreshedAt)
    const fits = seconds <= MAX_PENDING_SEED_SECONDS
    session.seenAt = refreshedAt
    session.pendingSeedSeconds = fits ? seconds : 0
    if (!fits) this.appendTransfer(account, seconds)
  }

  /** Ends the seeding of a client that has left without an announce. Returns the seconds to credit. */
  end(account: Account): number {
    return endSeeding(this.store, this.sessionsOf(account).find(isSeeding), null)
  }

  /** Credits seed time that no announce carries. */
  appendTransfer(account: Account, seedSeconds: number): void {
    const credential = findCredential(this.store, account.passkey)
    if (seedSeconds > 0 && credential?.kind === 'passkey')
      this.feed.append(credential, this.sessionInfoHashOf(account), seedTimeCredit(seedSeconds))
  }

  /** Returns none for a revoked passkey, which gets no more credits. */
  private sessionsOf(account: Account): Session[] {
    const { sessions } = this.store
    const key = this.sessionKey
    if (findCredential(this.store, account.passkey) === null) return []
    key.passkey = account.passkey
    key.infoHash = this.sessionInfoHashOf(account)
    key.peerIdHash = account.peerIdHash
    return sessions.findAll(key).map((session) => sessions.edit(session))
  }

  private sessionInfoHashOf({ infoHash }: Account): ReadonlyWords {
    return v1InfoHashOf(this.store, infoHash, 0) ?? infoHash
  }
}

/**
 * True if a client that was a seeder at its previous announce has seeded until this one. Otherwise it may
 * have quit or lost its data at any time in between.
 */
export function continuesSeeding({ event, left }: Report): boolean {
  return left === 0 && event !== 'started'
}

/** True if a seeder's `started` is no restart. libtorrent sends one when its address changes. */
export function seedsAfterMove(store: Store, seeding: Session | undefined, report: Report): boolean {
  if (seeding === undefined || store.clusterVersion < ROAMING_CLIENTS_VERSION) return false
  return report.left === 0 && hasKeyAndTotalsOf(seeding, report)
}

export function isSeeding(session: Session): boolean {
  return session.isSeeding
}

/** Starts to count in one of a client's sessions. None of them may be seeding. */
export function beginSeeding(sessions: readonly Session[], now: number): void {
  // An ended session is dropped sooner, and its pending time with it.
  let latest = sessions.at(-1)
  for (const session of sessions)
    if (isActive(session) && (!isActive(latest!) || session.seenAt > latest!.seenAt)) latest = session
  if (latest === undefined) return
  latest.isSeeding = true
  latest.seenAt = now
}

/**
 * Stops counting, and returns the seconds to credit. They include the time up to `seededUntil`, or else end
 * at the last noted announce.
 */
export function endSeeding(store: Store, session: Session | undefined, seededUntil: number | null): number {
  if (session === undefined) return 0
  const seconds = seedSecondsUntil(store, session, seededUntil ?? session.seenAt)
  session.isSeeding = false
  session.pendingSeedSeconds = 0
  return seconds
}

/**
 * Call for a session from another cluster, whose clock showed `exportedAt`. The client's peer keeps its age
 * in time buckets, which may begin later here. The client must not be credited with that difference.
 */
export function alignSeedingWithImportedPeer(
  { timeSeconds }: Store,
  session: Session,
  exportedAt: number,
): void {
  const bucketSeconds = TIME_BUCKET_MS / 1000
  const delay = (exportedAt % bucketSeconds) - (timeSeconds % bucketSeconds)
  if (session.isSeeding && delay > 0) session.seenAt = Math.min(timeSeconds, session.seenAt + delay)
}

export function seedTimeCredit(seedSeconds: number): Credit {
  return { downloaded: 0, uploaded: 0, seedSeconds, completed: false, ignoredBecause: null }
}

/** The longest interval that a stored peer may have got, even if the setting was lowered since. */
export function longestIntervalSecondsOf({ control }: Store): number {
  return Math.max(control.intervalMaxSeconds, control.formerIntervalMaxSeconds)
}

/** A silence after which the peer would have expired does not count, even if a restore has kept the peer. */
function seedSecondsUntil(store: Store, session: Session, time: number): number {
  const gap = time - session.seenAt
  const maxGap = PEER_LIFETIME_INTERVALS * longestIntervalSecondsOf(store) + SWEEP_DELAY_SECONDS
  return session.pendingSeedSeconds + (gap > 0 && gap <= maxGap ? gap : 0)
}
