// The main thread's once-per-second tick, and the readiness and liveness state. It adapts the announce
// interval, advances the peer count scan and checks that the replica thread responds. On the leader it also
// rotates the connection ID key and raises the cluster version.

import { randomBytes } from 'node:crypto'
import type { Logger } from '@skep/cli/log.ts'
import type { Probe } from '../../frontend/http/health/health.ts'
import type { MemberStatus, ReplicaStatus } from '../../replica/thread/common/messages.ts'
import type { ReplicaHandle } from '../../replica/thread/handle.ts'
import { WINDOW_MS } from '../../swarm/credentials/connection-id.ts'
import { clusterVersionEntry, type HashKey, idKeyEntry } from '../../swarm/entries/entry.ts'
import { C_ID_KEYS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { type Control, monotonicMs } from '../../threads/state.ts'
import { type IntervalLimits, nextInterval, startInterval } from './interval.ts'
import { rejectedReplicaWarner } from './rejected-connections.ts'
import type { PeerTotals } from './table-scan.ts'

const SECOND_MS = 1000
/**
 * A replica stays ready this long after it last held a lease to serve announces, so that an election does not
 * remove it from load balancers.
 */
const READY_GRACE_MS = 10_000
/**
 * A replica that has heard from no other member for this many heartbeats, and at least this long, is
 * considered partitioned and becomes unready sooner.
 */
const PARTITION_HEARTBEATS = 3
const MIN_PARTITION_MS = 3000
/** Liveness fails if the replica thread has not responded for this long. */
const LIVENESS_TIMEOUT_MS = 30_000
/** Age, in cluster time, at which the leader rotates the connection ID key. */
export const ID_KEY_MAX_AGE_MS = 86_400_000
/** Interval between checks of the connection ID key's age, and thus between retries of a failed rotation. */
const ID_KEY_CHECK_INTERVAL_SECONDS = 60

/** Minimum interval between warnings about a copied data directory. */
const DUPLICATE_MEMBER_WARNING_INTERVAL_MS = 60_000

/** Returns how long a replica stays ready after its last lease, in milliseconds. */
export function readyGraceMsOf(
  members: readonly Pick<MemberStatus, 'self' | 'msSinceContact'>[],
  keepaliveMs: number,
): number {
  const silentMs = Math.max(MIN_PARTITION_MS, PARTITION_HEARTBEATS * keepaliveMs)
  const others = members.filter(({ self }) => !self)
  const hasContact = others.some(({ msSinceContact }) => msSinceContact !== null && msSinceContact < silentMs)
  return others.length === 0 || hasContact ? READY_GRACE_MS : Math.min(silentMs, READY_GRACE_MS)
}

export type TickerOptions = {
  readonly keepaliveMs: number
  readonly targetResponseRate: number
  readonly log: Logger
  readonly store: Store
  readonly control: Control
  readonly peerTotals: PeerTotals
  readonly replica: Pick<ReplicaHandle, 'status' | 'propose' | 'removed' | 'incarnationRejected'>
  /** Returns the number of responses since startup, across all front ends. */
  readonly responseCount: () => number
  readonly isDraining: () => boolean
  /** Returns the number of announces rejected for their source address since startup. */
  readonly rejectionCount: () => number
  readonly listErrors: () => Readonly<Record<string, string>>
}

export type Ticker = {
  /** Returns responses per second, smoothed over a few seconds for display. */
  rate(): number
  /** Ready if the replica held a lease recently and is neither draining nor removed. */
  ready(): Probe
  live(): Probe
  stop(): void
}

/** Minimum interval between warnings about rejected addresses. */
const REJECTION_WARNING_INTERVAL_MS = 60_000

/**
 * Returns a function that periodically warns while announces are rejected for their address. The affected
 * clients have no way to tell the operator.
 */
function createRejectionWarner({
  rejectionCount,
  log,
}: Pick<TickerOptions, 'rejectionCount' | 'log'>): (nowMs: number) => void {
  let lastWarning = { refused: 0, atMs: Number.NEGATIVE_INFINITY }
  return (nowMs) => {
    const refused = rejectionCount()
    if (refused === lastWarning.refused || nowMs - lastWarning.atMs < REJECTION_WARNING_INTERVAL_MS) return
    log.warn(
      { refused: refused - lastWarning.refused },
      'announces were rejected because of their source address; see the allow-private-ips setting (skep ctl settings)',
    )
    lastWarning = { refused, atMs: nowMs }
  }
}

const notReadyReason = (servedMs: number): string =>
  servedMs === Number.NEGATIVE_INFINITY
    ? 'starting: reading the Raft log'
    : 'no lease: announces are waiting for a leader'

export function startTicker(options: TickerOptions): Ticker {
  const { control, store, replica } = options
  const limits = (): IntervalLimits => ({ ...store.settings, targetResponseRate: options.targetResponseRate })
  let interval = startInterval({ ...limits(), intervalSeconds: control.intervalSeconds })
  let previous = { responseCount: 0, atMs: monotonicMs() }
  let rate = 0
  let servedMs = Number.NEGATIVE_INFINITY
  let lastResponseMs = monotonicMs()
  let statusPending = false
  let readyGraceMs = READY_GRACE_MS
  const warnOfCopies = createDuplicateMemberWarner(options.log)
  const warnOfRejectedPeers = rejectedReplicaWarner(options.log)
  let ticks = 0
  const warnOfRejections = createRejectionWarner(options)

  const tick = (): void => {
    const now = monotonicMs()
    const elapsed = (now - previous.atMs) / SECOND_MS
    const responses = options.responseCount() - previous.responseCount
    previous = { responseCount: previous.responseCount + responses, atMs: now }
    rate += (responses / Math.max(elapsed, 0.001) - rate) * Math.min(1, elapsed / 5)
    if (control.canServeReads(now)) {
      servedMs = now
      // Settings come from the log, so they are valid only once it has been replayed.
      interval = nextInterval(interval, responses, elapsed, limits())
      control.setIntervalSeconds(Math.round(interval.seconds))
    }
    options.peerTotals.step()
    warnOfRejections(now)
    if (!statusPending) {
      statusPending = true
      replica.status().then(
        (status) => {
          statusPending = false
          lastResponseMs = monotonicMs()
          readyGraceMs = readyGraceMsOf(status.members, options.keepaliveMs)
          warnOfCopies(status)
          warnOfRejectedPeers(status)
          if (status.role !== 'leader') return
          if (ticks++ % ID_KEY_CHECK_INTERVAL_SECONDS === 0) void rotateIdKey(options)
          if (status.versionUpgrade.to > 0)
            void raiseClusterVersion(options, status.clusterVersion, status.versionUpgrade.to)
        },
        () => {}, // The thread has exited; `failed` reports why.
      )
    }
  }

  const timer = setInterval(tick, SECOND_MS)
  const notes = (): string =>
    [...Object.values(options.listErrors()).filter((error) => error !== ''), ...tableFullNotes(store)].join(
      '; ',
    )
  return {
    rate: () => rate,
    ready() {
      const now = monotonicMs()
      if (control.canServeReads(now)) servedMs = now
      if (options.isDraining()) return { ok: false, reason: 'draining: still serving, but about to stop' }
      if (replica.removed() !== '') return { ok: false, reason: replica.removed() }
      if (now - servedMs < readyGraceMs) return { ok: true, reason: 'serving', note: notes() }
      return { ok: false, reason: replica.incarnationRejected() || notReadyReason(servedMs) }
    },
    live() {
      const silentMs = monotonicMs() - lastResponseMs
      return silentMs < LIVENESS_TIMEOUT_MS
        ? { ok: true, reason: 'alive' }
        : { ok: false, reason: `the replica thread has not responded for ${Math.round(silentMs / 1000)} s` }
    },
    stop: () => clearInterval(timer),
  }
}

/** Returns a function that periodically warns while a copy of a member's data directory tries to connect. */
function createDuplicateMemberWarner(log: Logger): (status: ReplicaStatus) => void {
  let copies = 0
  let lastWarningMs = Number.NEGATIVE_INFINITY
  return ({ rejectedIncarnations, lastIncarnationRejection }) => {
    if (rejectedIncarnations <= copies) return
    copies = rejectedIncarnations
    if (monotonicMs() < lastWarningMs + DUPLICATE_MEMBER_WARNING_INTERVAL_MS) return
    lastWarningMs = monotonicMs()
    log.warn(`connection rejected: ${lastIncarnationRejection}`)
  }
}

/** True if the current connection ID key has been in use for a day of cluster time. */
export const isIdKeyExpired = (store: Store): boolean =>
  store.timeMs - store.control[C_ID_KEYS + 4]! * WINDOW_MS >= ID_KEY_MAX_AGE_MS

type ProposalDependencies = Pick<TickerOptions, 'store' | 'replica' | 'log'>

async function rotateIdKey({ store, replica, log }: ProposalDependencies): Promise<void> {
  if (!isIdKeyExpired(store)) return
  const key = new Int32Array(new Uint8Array(randomBytes(8)).buffer)
  const outcome = await replica.propose(idKeyEntry([key[0]!, key[1]!])).catch(() => 'unknown')
  if (outcome === 'committed') log.info('connection ID key rotated')
}

/** Proposes the next cluster version. It is retried on each tick while the upgrade is due. */
async function raiseClusterVersion(
  { replica, log }: ProposalDependencies,
  from: number,
  to: number,
): Promise<void> {
  const [a, b, c, d] = new Int32Array(new Uint8Array(randomBytes(16)).buffer) as unknown as HashKey
  const outcome = await replica.propose(clusterVersionEntry(to, [a, b, c, d])).catch(() => 'unknown')
  if (outcome === 'committed')
    log.info(
      { from, to },
      `cluster version raised to ${to}; a rollback to older releases is no longer possible`,
    )
}

/** Returns a note for the readiness response if the table is nearly full. It does not affect readiness. */
const tableFullNotes = (store: Store): string[] =>
  store.isNearlyFull
    ? [
        'the swarm table is nearly full: once it is full, peers of new torrents get a response but are not stored, so ' +
          'they cannot find each other (counted in peers_refused_full and torrents_refused_full)',
      ]
    : []
