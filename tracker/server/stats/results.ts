// Derives a replica's fault, an input of `healthOf`, from what its clients get: how long the oldest change
// has waited, and which requests have failed through no fault of the client. It reads only existing counters.

import type { ReplicaFault } from '@skep/wire/tracker/health.ts'
import { type CountsByProtocol, totalOf } from '../../announce/counts.ts'
import type { OutcomeName } from '../../announce/outcomes.ts'
import type { UdpCounter } from '../../frontend/udp/socket/counters.ts'
import type { ReplicaStatus } from '../../replica-thread/status.ts'
import { isAccountingNearlyFull } from '../../swarm/accounting/accounting.ts'
import type { Store } from '../../swarm/table/store.ts'

/** Number of updates, one per second, over which requests are counted. */
const WINDOW_UPDATES = 10
/** The share of failed requests above which a replica has a fault. */
const MAX_FAILED_SHARE = 0.01
/**
 * The time that a commit may take before the replica is stalled. A flood cannot cause that: it delays a
 * change in its queue, but at most for the request timeout, which is added to this.
 */
const MAX_COMMIT_MS = 4000

/** If syncs take longer than this on average, the disk is named as the cause of failures. */
const SLOW_SYNC_SECONDS = 0.5

const UNSTORED_PARTS = ['peers', 'torrents', 'websocket_owners'] as const

export type ResultCounters = Record<'announces' | 'scrapes', CountsByProtocol> & {
  readonly udp: Record<UdpCounter, number>
  readonly http: Record<string, number> | undefined
  readonly webSocket?: Record<string, number> | undefined
}

export class ResultMeter {
  fault: ReplicaFault | '' = ''
  /** The share of the recent requests that failed through no fault of the client, from 0 to 1. */
  failedShare = 0
  /**
   * True if commits take so long that the replica is not ready, or if its disk fails requests that another
   * member can serve. It needs no requests to become false.
   */
  isStalled = false
  private readonly samples: ReturnType<typeof sampleOf>[] = []
  private readonly failureCountsWhileStarting: number[] = []

  /**
   * Call it once per second. `hasServed` is false until the replica first serves. Returns true if the other
   * members must be told the fault now.
   */
  measure(counters: ResultCounters, store: Store, status: ReplicaStatus, hasServed: boolean): boolean {
    const { fault } = this
    if (hasServed) this.update(counters, store, status)
    else this.updateWhileStarting(counters)
    // A blocked Raft loop sends no status reports by itself.
    return this.fault !== fault || fault === 'disk_stalled'
  }

  /** Looks only at requests, because replaying the log repeats the table's old events. */
  private updateWhileStarting(counters: ResultCounters): void {
    const { overloaded, unserved } = requestResultsOf(counters)
    const counts = this.failureCountsWhileStarting
    if (counts.push(overloaded + unserved) > WINDOW_UPDATES + 1) counts.shift()
    this.fault = counts.at(-1)! > counts[0]! ? 'requests_failing' : ''
  }

  private update(counters: ResultCounters, store: Store, status: ReplicaStatus): void {
    const { changeWaitMs, diskWaitMs, requestTimeoutMs } = status
    const sample = sampleOf(counters, store, status)
    if (this.samples.push(sample) > WINDOW_UPDATES + 1) this.samples.shift()
    const recent = (name: keyof typeof sample): number => sample[name] - this.samples[0]![name]
    const failed = recent('overloaded') + recent('unserved')
    this.failedShare = Math.min(1, (failed + recent('unstored')) / (failed + recent('served') || 1))
    const isOverdue = changeWaitMs > requestTimeoutMs + MAX_COMMIT_MS
    const isDiskSlow = recent('syncExcess') > 0
    if (diskWaitMs > requestTimeoutMs) this.fault = 'disk_stalled'
    else if (isOverdue || (changeWaitMs > requestTimeoutMs && recent('committed') === 0))
      this.fault = isDiskSlow ? 'disk_stalled' : 'commits_stalled'
    // A replica that is not ready gets no requests, so its fault lasts for as long as the disk is slow.
    else if (isDiskSlow && (recent('unserved') > 0 || !status.serving || this.isStalled))
      this.fault = 'disk_slow'
    // In a nearly full table, the joins of the busiest addresses are shed before they can be refused.
    else if (recent('unstored') > 0 || (store.isNearlyFull && recent('overloaded') > 0))
      this.fault = 'table_full'
    else if (counters.http?.refusingNow || recent('portFull') > 0) this.fault = 'http_full'
    else if (recent('webFull') > 0) this.fault = 'webtorrent_full'
    // In tables with room, only a passkey that exceeds its share is refused.
    else if (recent('uncredited') > 0 && isAccountingNearlyFull(store)) this.fault = 'accounting_full'
    else if (this.failedShare <= MAX_FAILED_SHARE) this.fault = ''
    else this.fault = recent('overloaded') > recent('unserved') ? 'overloaded' : 'requests_failing'
    const hasHealthyMember = status.members.some((m) => !m.isLocalReplica && m.serving && m.fault === '')
    this.isStalled = isOverdue || (this.fault.startsWith('disk_') && hasHealthyMember)
  }
}

/** Returns totals since the start. */
function sampleOf(counters: ResultCounters, store: Store, status: ReplicaStatus) {
  const { announces, http, webSocket } = counters
  return {
    ...requestResultsOf(counters),
    committed: totalOf(announces, ['committed']),
    unstored: UNSTORED_PARTS.reduce((sum, part) => sum + store.readCounter(`${part}_refused_full`), 0),
    // This grows only while the average sync is slow.
    syncExcess: status.totalLogSyncSeconds - status.logSyncCount * SLOW_SYNC_SECONDS,
    webFull: webSocket?.refusedFull ?? 0,
    uncredited: store.readCounter('accounts_refused_full'),
    portFull: http?.connectionsRefused ?? 0,
  }
}

/**
 * Returns the announces and scrapes since the start by their result. `rejected` ones are the client's fault.
 */
export function requestResultsOf({ announces, scrapes, udp }: ResultCounters) {
  const count = (...outcomes: OutcomeName[]) => totalOf(announces, outcomes) + totalOf(scrapes, outcomes)
  return {
    served: count('served', 'committed'),
    rejected: count(
      'invalid',
      'denied_network',
      'denied_address',
      'denied_torrent',
      'unauthorized',
      'rate_limited',
      'peer_limit',
    ),
    overloaded: count('shed', 'busy') + udp.socketDrops + udp.backlogDropped,
    unserved:
      udp.connectsDropped +
      count(
        'no_client_address',
        'cannot_store',
        'no_leader',
        'shard_unavailable',
        'expired',
        'commit_unknown',
        'config_outdated',
      ),
  }
}
