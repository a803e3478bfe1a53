// The main thread's once-per-second tick, and the readiness and liveness state. It adapts the announce
// interval, advances the peer count scan, measures what clients get and checks that the replica thread
// responds. On the leader it also rotates the connection ID key and raises the cluster version.

import { randomBytes } from 'node:crypto'
import { statfs } from 'node:fs/promises'
import type { Logger } from '@skep/runtime/log.ts'
import type { ProbeResult } from '@skep/runtime/probe-server.ts'
import { HEALTH_MESSAGES } from '@skep/wire/tracker/health.ts'
import { totalOf } from '../../announce/counts.ts'
import { SHORT_INTERVAL_LOAD_FRACTION } from '../../announce/ratelimit/lonely-peers.ts'
import type { MemberStatus, ReplicaStatus } from '../../replica-thread/status.ts'
import { CONNECTION_ID_WINDOW_MS } from '../../swarm/credentials/connection-id.ts'
import { clusterVersionEntry, connectionIdKeyEntry } from '../../swarm/entries/entry.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { CTRL_CONNECTION_ID_KEYS_OFFSET } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import { withReadDeadline } from './deadline.ts'
import { initialIntervalState, nextIntervalState, TARGET_RESPONSE_RATE } from './interval.ts'
import { createRejectedReplicaWarner } from './rejected-connections.ts'
import { ResultMeter } from './results.ts'
import {
  countersOf,
  requestCountsOf,
  responseCountOf,
  type StatsSources,
  silentThreadMessage,
} from './stats.ts'

const SECOND_MS = 1000
/**
 * A replica stays ready this long after it last held a lease to serve announces, so that an election does not
 * remove it from load balancers.
 */
const READY_WITHOUT_LEASE_GRACE_MS = 10_000
/**
 * A replica that has heard from no other member for this many heartbeats, and at least this long, is
 * considered partitioned and becomes unready sooner.
 */
const PARTITION_MISSED_HEARTBEATS = 3
const MIN_PARTITION_SILENCE_MS = 3000
/** Liveness fails if the replica thread has not responded for this long. */
const LIVENESS_TIMEOUT_MS = 30_000
/** Age, on the replicated clock, at which the leader rotates the key that signs UDP connection IDs. */
export const CONNECTION_ID_KEY_MAX_AGE_MS = 86_400_000
/** Interval between checks of the connection ID key's age, and thus between retries of a failed rotation. */
const KEY_AGE_CHECK_INTERVAL_SECONDS = 60

/** Minimum interval between warnings that a copy of a member's data directory tried to connect. */
const DUPLICATE_MEMBER_WARNING_INTERVAL_MS = 60_000

/**
 * Returns how long the readiness probe keeps passing after the replica last could serve announces, in
 * milliseconds.
 */
export function readinessGraceMsOf(
  members: readonly Pick<MemberStatus, 'isLocalReplica' | 'msSinceContact'>[],
  keepaliveMs: number,
): number {
  const silentMs = Math.max(MIN_PARTITION_SILENCE_MS, PARTITION_MISSED_HEARTBEATS * keepaliveMs)
  const others = members.filter(({ isLocalReplica }) => !isLocalReplica)
  const hasContact = others.some(({ msSinceContact }) => msSinceContact !== null && msSinceContact < silentMs)
  return others.length === 0 || hasContact
    ? READY_WITHOUT_LEASE_GRACE_MS
    : Math.min(silentMs, READY_WITHOUT_LEASE_GRACE_MS)
}

export type Ticker = ReturnType<typeof startTicker>

/** Minimum interval between warnings that announces were rejected because of their source address. */
const BAD_SOURCE_IP_WARNING_INTERVAL_MS = 60_000

/**
 * Returns a function that periodically warns while announces are rejected for their address. The affected
 * clients have no way to tell the operator.
 */
function createAddressRejectionWarner(sources: StatsSources): (nowMs: number) => void {
  let lastWarning = { refused: 0, atMs: Number.NEGATIVE_INFINITY }
  return (nowMs) => {
    const refused = totalOf(requestCountsOf(sources).announces, ['denied_address'])
    if (refused === lastWarning.refused || nowMs - lastWarning.atMs < BAD_SOURCE_IP_WARNING_INTERVAL_MS)
      return
    sources.log.warn(
      { refused: refused - lastWarning.refused },
      'announces were rejected because of their source address; see the allow-private-ips setting (skep ctl settings)',
    )
    lastWarning = { refused, atMs: nowMs }
  }
}

function notReadyReason(lastServingAtMs: number): string {
  return lastServingAtMs === Number.NEGATIVE_INFINITY
    ? 'starting: reading the Raft log'
    : 'no lease: announces are waiting for a leader'
}

function refillShortIntervalBudget({ servingState, config }: StatsSources): void {
  servingState.refillShortIntervalBudget(
    Math.ceil(TARGET_RESPONSE_RATE * SHORT_INTERVAL_LOAD_FRACTION),
    config.intervalMinSeconds,
  )
}

function readinessNotes({ accessFiles }: StatsSources, fault: string): string {
  return [fault, ...Object.values(accessFiles.errorsByList())].filter((note) => note !== '').join('; ')
}

export function startTicker(sources: StatsSources) {
  const { servingState, store, replica } = sources

  let interval = initialIntervalState({ ...store.settings, intervalSeconds: servingState.intervalSeconds })
  let previous = { responseCount: 0, atMs: monotonicMs() }
  let rate = 0
  let lastServingAtMs = Number.NEGATIVE_INFINITY
  let silentMs = 0
  const readThreadStatus = withReadDeadline(replica.status)
  const results = new ResultMeter()
  let readyGraceMs = READY_WITHOUT_LEASE_GRACE_MS
  const warnOfCopies = createDuplicateMemberWarner(sources.log)
  const warnOfRejectedPeers = createRejectedReplicaWarner(sources.log)
  let ticks = 0
  const warnOfRejections = createAddressRejectionWarner(sources)

  const tick = (): void => {
    const now = monotonicMs()
    const elapsed = (now - previous.atMs) / SECOND_MS
    const responses = responseCountOf(sources) - previous.responseCount
    previous = { responseCount: previous.responseCount + responses, atMs: now }
    rate += (responses / Math.max(elapsed, 0.001) - rate) * Math.min(1, elapsed / 5)
    if (servingState.canServeReads(now)) {
      lastServingAtMs = now
      // The interval settings come from the Raft log, so they are valid only after the log has been replayed.
      interval = nextIntervalState(interval, responses, elapsed, store.settings)
      servingState.setAnnounceIntervalSeconds(Math.round(interval.intervalSeconds))
    }
    refillShortIntervalBudget(sources)
    sources.peerTotals.scanNextSlice()
    warnOfRejections(now)
    // The read fails if the replica thread has exited. Its `failed` promise reports why.
    readStatus().then(onStatus, () => {})
  }

  /** Returns the replica thread's status. While that thread does not respond, it is the last one. */
  const readStatus = async () => {
    const [status, overdueMs] = await readThreadStatus()
    silentMs = overdueMs
    return {
      ...status,
      silentMs,
      serving: servingState.canServeReads(monotonicMs()),
      changeWaitMs: Math.max(status.changeWaitMs, silentMs),
      members: status.members.map((m) => (m.isLocalReplica ? { ...m, fault: results.fault } : m)),
    }
  }

  const onStatus = (status: ReplicaStatus): void => {
    const { fault } = results
    // Replaying the log repeats the table's old events.
    if (lastServingAtMs !== Number.NEGATIVE_INFINITY) results.update(countersOf(sources), store, status)
    // A blocked Raft loop sends no status reports by itself.
    if (results.fault !== fault || fault === 'disk_stalled')
      replica.reportFault(results.fault).catch(() => {})
    readyGraceMs = readinessGraceMsOf(status.members, sources.config.keepaliveMs)
    warnOfCopies(status)
    warnOfRejectedPeers(status)
    if (status.role !== 'leader' || silentMs > 0) return
    if (ticks++ % KEY_AGE_CHECK_INTERVAL_SECONDS === 0) void rotateKeyIfExpired(sources)
    const { targetVersion } = status.nextClusterVersionUpgrade
    if (targetVersion > 0) void raiseClusterVersion(sources, status.clusterVersion, targetVersion)
  }

  const timer = setInterval(tick, SECOND_MS)
  refillShortIntervalBudget(sources)
  const shardRoutes = new ShardRoutes(sources.store)
  return {
    results,
    readStatus,
    readDisk: withReadDeadline(() => statfs(sources.config.dataDir).catch(() => null), null),
    /** Returns responses per second, smoothed over a few seconds for display. */
    responsesPerSecond: () => rate,
    /**
     * The readiness probe. It passes if the replica could serve announces recently, and is neither stalled,
     * draining nor removed.
     */
    checkReadiness(): ProbeResult {
      const now = monotonicMs()
      if (servingState.canServeReads(now)) lastServingAtMs = now
      if (sources.controlListener.draining)
        return { ok: false, reason: 'draining: still serving, but about to stop' }
      if (replica.removalReason() !== '') return { ok: false, reason: replica.removalReason() }
      if (shardRoutes.unavailableReason !== '') return { ok: false, reason: shardRoutes.unavailableReason }
      const fault = results.fault && HEALTH_MESSAGES.problems[results.fault](sources.config.name)
      if (results.isStalled && results.fault.startsWith('disk_')) return { ok: false, reason: fault }
      if (now - lastServingAtMs >= readyGraceMs)
        return { ok: false, reason: replica.copyRejectionReason() || notReadyReason(lastServingAtMs) }
      if (results.isStalled) return { ok: false, reason: fault }
      return { ok: true, reason: 'serving', note: readinessNotes(sources, fault) }
    },
    /** The liveness probe. It passes if the replica thread has responded recently. */
    checkLiveness(): ProbeResult {
      return silentMs < LIVENESS_TIMEOUT_MS
        ? { ok: true, reason: 'alive' }
        : { ok: false, reason: silentThreadMessage(silentMs) }
    },
    stop: () => clearInterval(timer),
  }
}

/** Returns a function that periodically warns while a copy of a member's data directory tries to connect. */
function createDuplicateMemberWarner(log: Logger): (status: ReplicaStatus) => void {
  let copies = 0
  let lastWarningMs = Number.NEGATIVE_INFINITY
  return ({ copiedDataDirRejectionCount, lastCopyRejectionReason }) => {
    if (copiedDataDirRejectionCount <= copies) return
    copies = copiedDataDirRejectionCount
    if (monotonicMs() < lastWarningMs + DUPLICATE_MEMBER_WARNING_INTERVAL_MS) return
    lastWarningMs = monotonicMs()
    log.warn(`connection rejected: ${lastCopyRejectionReason}`)
  }
}

/** True if the current connection ID key has been in use for a day on the replicated clock. */
export function isConnectionIdKeyExpired(store: Store): boolean {
  return (
    store.sharedTimeMs - store.controlWords[CTRL_CONNECTION_ID_KEYS_OFFSET + 4]! * CONNECTION_ID_WINDOW_MS >=
    CONNECTION_ID_KEY_MAX_AGE_MS
  )
}

async function rotateKeyIfExpired({ store, replica, log }: StatsSources): Promise<void> {
  if (!isConnectionIdKeyExpired(store)) return
  const key = new Int32Array(new Uint8Array(randomBytes(8)).buffer)
  const outcome = await replica.propose(connectionIdKeyEntry([key[0]!, key[1]!])).catch(() => 'unknown')
  if (outcome === 'committed') log.info('connection ID key rotated')
}

/**
 * Proposes raising the cluster version, which enables newer log formats. Called every second until it
 * commits.
 */
async function raiseClusterVersion({ replica, log }: StatsSources, from: number, to: number): Promise<void> {
  const outcome = await replica.propose(clusterVersionEntry(to)).catch(() => 'unknown')
  if (outcome === 'committed')
    log.info(
      { from, to },
      `cluster version raised to ${to}; a rollback to older releases is no longer possible`,
    )
}
