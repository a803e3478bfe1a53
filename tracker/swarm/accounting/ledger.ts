// Stores and expires runs. Only the state machine uses it. The life of a run:
//
// 1. It *opens* with the client's first announce, usually `started`. One peer ID can have several
//    runs in a torrent, because a late announce of an earlier run must not count again.
// 2. It *advances* with each committed announce. runs.ts credits what its totals have grown by.
// 3. It *ends* with `stopped`, or is *superseded* by the client's next `started`. It stays for a while, so
//    that repeated announces are recognized. If the client merely falls silent, the run stays much
//    longer, so that the client can return and continue from its last totals.
// 4. The sweep *drops* it. If it had bytes and no `stopped`, its client is remembered as *forgotten*. The
//    next totals of such a client only set a baseline, because they may have been credited before.
//
// A restore or a recovery *rolls back* all runs, and a lost shard loses some. Every client then counts as
// forgotten, for as long as a run would have stayed.

import { invariant } from '@skep/wire/invariant.ts'
import { peekCredential, slotOfNumber } from '../credentials/credentials.ts'
import { RUN, type StoredRun } from '../records/accounting.ts'
import { clearRecord, copyRecord, type RecordView } from '../records/record.ts'
import { ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import type { Store } from '../table/store.ts'
import type { Announce } from './announce.ts'
import { hasRoomForPasskey, recentCapacityOf, sweepShareOf } from './capacity.ts'
import { applyReport, type Credit, MAX_DELAY_SECONDS, type Run } from './runs.ts'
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
import { MAX_INTERVALS_WITHOUT_COMMIT } from './session-finder.ts'
import type { Client, InfoHashFilter } from './sessions.ts'

/** How long the run of a silent client is retained. */
const UNFINISHED_RUN_RETENTION_SECONDS = 7 * 86_400
/** How long a run is retained after it was stopped or superseded. */
const ENDED_RUN_RETENTION_SECONDS = 3600
/** The same when space is short. It covers Transmission's first two retries of `stopped`. */
const SHORT_ENDED_RUN_RETENTION_SECONDS = 600
/** Space is short above these fractions of the capacity, for all runs and for those of one passkey. */
const [SHORT_ABOVE_FILL, SHORT_ABOVE_PASSKEY_FILL] = [1 / 2, 1 / 8]
const HOUR_SECONDS = 3600
/** No peer ID has this hash. */
const NO_CLIENT = 0

export class RunLedger {
  private readonly store: Store
  private readonly runs: Store['runs']
  /** A run outside the table. */
  private readonly scratch = RUN.create()

  constructor(store: Store) {
    this.store = store
    this.runs = store.runs
  }

  /**
   * Applies an announce to its client's runs and returns its credit. `wasInSwarm` is true if the client
   * has been in the swarm since its previous announce.
   */
  record(announce: Announce, wasInSwarm: boolean): Credit {
    const { store, runs } = this
    const blankRun = this.blankRunFor(announce)
    const key = runs.keyOf(blankRun)
    const before = runs.findAll(key).map((run) => runs.edit(run))
    const after: Run[] = [...before]
    const seeding = before.filter(isSeeding)
    const hasSeeded =
      wasInSwarm && (continuesSeeding(announce) || seedsAfterMove(store, seeding[0], announce))
    const seedSeconds = endSeeding(store, seeding[0], hasSeeded ? announce.announcedAt : null)
    const credit = applyReport(after, announce, {
      blankRun,
      mayOpenRun: () => this.hasRoomFor(announce.passkey),
      mayHaveBeenForgotten: this.lostRunSeconds > 0 || store.forgottenClients.mayHave(key),
    })
    credit.seedSeconds = seedSeconds
    if (announce.left === 0 && announce.event !== 'stopped') beginSeeding(after, announce.now)
    // A migration of 0.9.0 can have copied a run twice, which must not stop every replica.
    const count = after.filter(isSeeding).length
    invariant(count <= Math.max(1, seeding.length), 'at most one run of a client is seeding', count)
    // The rules have edited the stored runs in place. They may also have replaced one, or opened one.
    for (const run of before) if (!after.includes(run)) this.removeRun(run)
    if (after.includes(blankRun)) this.insertRun(blankRun)
    return credit
  }

  /** Returns when a client last announced in the torrent of `announce`, or null if it has no run. */
  lastSeenOf({ passkey, infoHash, v1InfoHash }: Announce, peerIdHash: number): number | null {
    const key = this.runs.keyOf(this.blankRunFor({ passkey, infoHash, v1InfoHash, peerIdHash }))
    const times = this.runs.findAll(key).map(({ seenAt }) => seenAt)
    return times.length === 0 ? null : Math.max(...times)
  }

  /**
   * Records that an announce replaces another client of its passkey (peer-limit.ts). Returns false if the
   * swarm has had `maxPerHour` of those, or there is no space. Each is stored as a stopped run without a
   * client, so it outlasts the clients, moves between shards and expires like any run.
   */
  claimReplacement(announce: Announce, maxPerHour: number): boolean {
    const { runs } = this
    const { now, passkey, infoHash } = announce
    // The two swarms of a hybrid torrent count separately, because a restart replaces a client in each.
    const record = this.blankRunFor({ passkey, infoHash, v1InfoHash: null, peerIdHash: NO_CLIENT })
    const recent = runs.findAll(runs.keyOf(record)).filter(({ seenAt }) => now - seenAt < HOUR_SECONDS)
    if (recent.length >= maxPerHour || !this.hasRoomFor(passkey)) return false
    record.isStopped = true
    record.startedAt = record.changedAt = record.seenAt = now
    return this.insertRun(record) !== null
  }

  /** Records a completion in the client's runs. Returns false if one of them has it already. */
  claimCompletion(announce: Announce): boolean {
    const { runs } = this
    const field = announce.v1InfoHash === null ? 'isInScrape' : 'isInV2Scrape'
    const own = runs.findAll(runs.keyOf(this.blankRunFor(announce)))
    const isFirst = !own.some((run) => run[field])
    for (const run of own) runs.edit(run)[field] = true
    return isFirst
  }

  /**
   * Drops expired runs and those of revoked passkeys. `stepMs` is the cluster time since the last call.
   */
  dropExpiredRuns(stepMs: number): void {
    const { store, runs } = this
    const { control, timeSeconds } = store
    const { count, highWater } = runs.state
    if (count === 0) return
    const checks = Math.min(highWater, sweepShareOf(highWater, stepMs))
    const capacity = recentCapacityOf(store)
    for (let i = 0; i < checks; i++) {
      const run = runs.peek((control.runSweepCursor + i) % highWater)
      const idleSeconds = timeSeconds - Math.max(run.seenAt, run.changedAt)
      if (run.passkey === 0 || idleSeconds <= MAX_DELAY_SECONDS) continue
      if (peekCredential(store, run.passkey) && idleSeconds <= this.retentionSecondsOf(run, capacity))
        continue
      if (!run.isStopped && run.downloaded + run.uploaded > 0) store.forgottenClients.add(runs.keyOf(run))
      this.removeRun(run)
    }
    control.runSweepCursor = (control.runSweepCursor + checks) % highWater
  }

  private retentionSecondsOf(
    { passkey, peerIdHash, isStopped, isSuperseded }: StoredRun,
    capacity: number,
  ): number {
    if (peerIdHash === NO_CLIENT && this.store.clusterVersion >= ROAMING_CLIENTS_VERSION) return HOUR_SECONDS
    const isSpaceShort =
      this.runs.state.count > capacity * SHORT_ABOVE_FILL ||
      runCountOf(this.store, passkey) > capacity * SHORT_ABOVE_PASSKEY_FILL
    if (isStopped || isSuperseded)
      return isSpaceShort ? SHORT_ENDED_RUN_RETENTION_SECONDS : ENDED_RUN_RETENTION_SECONDS
    return isSpaceShort ? this.maxCommitGapSeconds : UNFINISHED_RUN_RETENTION_SECONDS
  }

  /** The longest time between two committed announces of a stored peer. */
  private get maxCommitGapSeconds(): number {
    return (MAX_INTERVALS_WITHOUT_COMMIT + PEER_LIFETIME_INTERVALS) * longestIntervalSecondsOf(this.store)
  }

  /** The remaining time for which every client counts as forgotten. */
  get lostRunSeconds(): number {
    return Math.max(0, this.store.control.lostRunsUntilSeconds - this.store.timeSeconds)
  }

  /** Records that unknown runs were lost, for as long as they would have been retained. */
  recordLostRuns(seconds = UNFINISHED_RUN_RETENTION_SECONDS): void {
    const { control, timeSeconds } = this.store
    if (seconds > this.lostRunSeconds) control.lostRunsUntilSeconds = timeSeconds + seconds
  }

  /** Records that the table has returned to an earlier state, by a restore or a forced recovery. */
  recordRollback(): void {
    const { store, runs } = this
    this.recordLostRuns()
    for (const stored of runs.recordsInUse()) {
      const run = runs.edit(stored)
      run.isRolledBack = true
      // The feed may have delivered its pending seed time.
      endSeeding(store, run, null)
    }
  }

  /**
   * Passes all runs that have the key of the one with this index to `write`, oldest first. Does nothing
   * unless that run is the oldest of them and is selected.
   */
  exportRuns(index: number, isSelected: InfoHashFilter, write: (record: RecordView) => void): void {
    const { runs, store, scratch } = this
    const run = runs.read(index)
    if (!runs.isInUse(run) || !isSelected(run.memory.words, run.offset + RUN.offsets.infoHash)) return
    const all = runs.findAll(runs.keyOf(run))
    if (runs.indexOf(all[0]!) !== index) return
    for (const each of all) {
      copyRecord(each, scratch)
      scratch.exportedAt = store.timeSeconds
      write(scratch)
    }
  }

  /** Stores exported runs, with their times on this cluster's clock. Returns false if they do not fit. */
  importRuns(imported: readonly StoredRun[]): boolean {
    const { runs, store } = this
    // The runs of a hybrid torrent may arrive more than once.
    for (const each of imported) for (const old of runs.findAll(runs.keyOf(each))) this.removeRun(old)
    for (const each of imported) {
      const run = this.insertRun(each)
      if (run === null) return false
      for (const time of ['changedAt', 'seenAt', 'startedAt'] as const)
        run[time] += store.timeSeconds - each.exportedAt
      alignSeedingWithImportedPeer(store, run, each.exportedAt)
    }
    return true
  }

  /** Removes the selected runs with an index from `first` up to, but not including, `end`. */
  deleteRuns(first: number, end: number, isSelected: InfoHashFilter): void {
    for (const run of this.runs.recordsInUse(first, end)) if (isSelected(run.infoHash, 0)) this.removeRun(run)
  }

  /** Returns a run that has only the announce's key. It is valid until the next call. */
  private blankRunFor({ passkey, infoHash, v1InfoHash, peerIdHash }: Client & Pick<Announce, 'v1InfoHash'>) {
    const run = this.scratch
    clearRecord(run)
    run.passkey = passkey
    run.infoHash = v1InfoHash ?? infoHash
    run.peerIdHash = peerIdHash
    return run
  }

  private hasRoomFor(passkey: number): boolean {
    const { store, runs } = this
    return hasRoomForPasskey(recentCapacityOf(store), runs.state.count, runCountOf(store, passkey))
  }

  private insertRun(source: StoredRun) {
    const run = this.runs.insertCopy(source)
    if (run !== null) this.addToRunCount(run.passkey, 1)
    return run
  }

  private removeRun(run: StoredRun): void {
    this.addToRunCount(run.passkey, -1)
    this.runs.remove(run)
  }

  private addToRunCount(passkey: number, change: number): void {
    // A revoked passkey opens no more runs, and its slot may have a new owner.
    if (peekCredential(this.store, passkey) === null) return
    const count = Math.max(0, runCountOf(this.store, passkey) + change)
    const record = this.store.runCounts.editAt(slotOfNumber(passkey))
    record.passkey = passkey
    record.count = count
  }
}

/** Returns the number of runs of the passkey with this number. Any thread may call it. */
export function runCountOf({ runCounts }: Store, passkey: number): number {
  const record = runCounts.peek(slotOfNumber(passkey))
  return record.passkey === passkey ? record.count : 0
}
