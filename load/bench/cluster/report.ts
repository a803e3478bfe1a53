// Result tables and performance goals of the cluster benchmark.

import { median } from '../../stats/statistics.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import { type Goal, goalAtLeast, goalAtMost } from '../rivals/goals.ts'
import type { EtcdRow } from './etcd.ts'
import {
  type ClusterLoadResult,
  type MixedWorkloadResult,
  medianRoundRatio,
  type ReplicationBytesResult,
} from './measurements.ts'
import type { LeadershipTransferRow, OutageRow } from './outage.ts'
import type { SnapshotTransferResult } from './transfer.ts'

export type ClusterResults = {
  newPeerAnnounces?: ClusterLoadResult[]
  etcd?: EtcdRow
  mixedWorkload?: MixedWorkloadResult[]
  replicationBytes?: ReplicationBytesResult[]
  leaderKillOutages: OutageRow[]
  leadershipTransfers?: LeadershipTransferRow
  snapshotTransfer?: SnapshotTransferResult
  /** The measurements that were skipped, each with the reason. */
  skipReasons: string[]
}

const MIN_NEW_PEERS_PER_SECOND = 100_000
const MAX_CPU_US_PER_NEW_PEER = 11
const MAX_CPU_US_PER_NEW_PEER_AT_FIXED_RATE = 18
const MAX_NEW_PEER_P99_MS_AT_FIXED_RATE = 10
const MIN_SPEEDUP_OVER_ETCD = 10
const MIN_EFFICIENCY_RELATIVE_TO_SINGLE_REPLICA = 0.85
const MAX_CHANGE_BYTES = 40
const MAX_REFRESH_BYTES = 4
const ELECTION_TIMEOUT_HEARTBEATS = 2
const MAX_OUTAGE_BEYOND_ELECTION_MS = 100
const MAX_LEADERSHIP_TRANSFER_MS = 50
const MIN_SNAPSHOT_SPEED_RELATIVE_TO_TCP_COPY = 0.5
const MAX_EVENT_LOOP_PAUSE_MS = 50

export function clusterGoals(results: ClusterResults): Goal[] {
  return [...replicationCostGoals(results), ...failoverAndTransferGoals(results)]
}

function replicationCostGoals(results: ClusterResults): Goal[] {
  const { newPeerAnnounces = [], etcd, mixedWorkload = [], replicationBytes = [] } = results
  const goals: Goal[] = []
  // Use the better of the two saturated rows (leader only, or all replicas), because clients can choose.
  const saturated = newPeerAnnounces.filter(({ name }) => name.startsWith('saturated'))
  const paced = newPeerAnnounces.filter(({ name }) => !name.startsWith('saturated'))
  const best = Math.max(...saturated.map((row) => row.newPeersPerSecond))
  if (saturated.length > 0) {
    const lowestCpuUs = Math.min(...saturated.map((row) => row.cpuUsPerNewPeer))
    goals.push(goalAtLeast('new peers added', best, MIN_NEW_PEERS_PER_SECOND, 'per second'))
    goals.push(
      goalAtMost('CPU per new peer, summed over three replicas', lowestCpuUs, MAX_CPU_US_PER_NEW_PEER, 'us'),
    )
  }
  for (const row of paced) {
    goals.push(
      goalAtMost(`${row.name}: CPU`, row.cpuUsPerNewPeer, MAX_CPU_US_PER_NEW_PEER_AT_FIXED_RATE, 'us'),
    )
    goals.push(goalAtMost(`${row.name}: p99`, row.p99Ms, MAX_NEW_PEER_P99_MS_AT_FIXED_RATE, 'ms'))
  }
  if (saturated.length > 0 && etcd !== undefined)
    goals.push(
      goalAtLeast(
        'new peers per second relative to etcd puts per second',
        best / etcd.putsPerSecond,
        MIN_SPEEDUP_OVER_ETCD,
        'x',
      ),
    )
  for (const { name, efficiencyRelativeToSingleReplica } of mixedWorkload)
    goals.push(
      goalAtLeast(
        `mix, ${name}: responses per CPU-second, relative to a single replica`,
        efficiencyRelativeToSingleReplica,
        MIN_EFFICIENCY_RELATIVE_TO_SINGLE_REPLICA,
        'x',
      ),
    )
  // Use the rows in which the leader receives the requests. A request to a follower crosses a link once more.
  for (const { name, logBytesPerAnnounce, linkBytesPerAnnounce } of replicationBytes.filter((row) =>
    row.name.endsWith('the leader'),
  )) {
    const limit = name.startsWith('change') ? MAX_CHANGE_BYTES : MAX_REFRESH_BYTES
    goals.push(goalAtMost(`${name}: in the log`, logBytesPerAnnounce, limit, 'bytes'))
    goals.push(goalAtMost(`${name}: on a link`, linkBytesPerAnnounce, limit, 'bytes'))
  }
  return goals
}

function failoverAndTransferGoals(results: ClusterResults): Goal[] {
  const { leaderKillOutages, leadershipTransfers, snapshotTransfer } = results
  const goals: Goal[] = []
  for (const { keepaliveMs, writeOutageMs } of leaderKillOutages)
    goals.push(
      goalAtMost(
        `leader killed, keepalive ${keepaliveMs} ms: longest outage minus the election timeout`,
        Math.max(...writeOutageMs) - ELECTION_TIMEOUT_HEARTBEATS * keepaliveMs,
        MAX_OUTAGE_BEYOND_ELECTION_MS,
        'ms',
      ),
    )
  if (leadershipTransfers !== undefined) {
    goals.push(
      goalAtMost(
        'leadership transfers: lost requests',
        leadershipTransfers.unansweredRequestCount,
        0,
        'requests',
      ),
    )
    goals.push(
      goalAtMost(
        'leadership transfers: max added latency',
        Math.max(...leadershipTransfers.addedLatencyMs),
        MAX_LEADERSHIP_TRANSFER_MS,
        'ms',
      ),
    )
  }
  if (snapshotTransfer !== undefined) {
    const { millionsOfPeers, snapshotMbPerSecond, plainTcpMbPerSecond, sendingPauseMs, snapshotPauseMs } =
      snapshotTransfer
    goals.push(
      goalAtLeast(
        `snapshot speed with ${millionsOfPeers}M peers, relative to a plain TCP copy`,
        snapshotMbPerSecond / plainTcpMbPerSecond,
        MIN_SNAPSHOT_SPEED_RELATIVE_TO_TCP_COPY,
        'x',
      ),
    )
    goals.push(
      goalAtMost(
        'snapshot transfer: longest event loop pause while sending',
        sendingPauseMs,
        MAX_EVENT_LOOP_PAUSE_MS,
        'ms',
      ),
    )
    goals.push(
      goalAtMost(
        'snapshot transfer: longest event loop pause while taking the snapshot',
        snapshotPauseMs,
        MAX_EVENT_LOOP_PAUSE_MS,
        'ms',
      ),
    )
  }
  return goals
}

const loadCells = (row: ClusterLoadResult, name = row.name): string[] => [
  ...[
    name,
    formatWithSuffix(row.responsesPerSecond),
    formatWithSuffix(row.newPeersPerSecond),
    formatFixed(row.cpuUsPerResponse),
    formatFixed(row.cpuUsPerNewPeer),
  ],
  ...[
    formatFixed(row.clusterCpuCoresUsed),
    formatFixed(row.generatorCpuCoresUsed),
    formatFixed(row.p50Ms, 1),
    formatFixed(row.p99Ms, 1),
  ],
  ...[`${formatFixed(row.lostRequestFraction * 100, 2)} %`, formatWithSuffix(row.unsentRequestCount)],
]
const OTHER_CHECKOUT_LABEL = '  the other checkout'
const LOAD_TABLE_HEADER = [
  ...[
    'responses/s',
    'new peers/s',
    'CPU us/response',
    'CPU us/new peer',
    'cluster cores',
    'generator cores',
    'p50 ms',
    'p99 ms',
    'lost',
  ],
  'requests not sent',
]
const medianAndMaxCells = (values: readonly number[]): string[] => [
  formatFixed(median(values), 0),
  formatFixed(Math.max(...values), 0),
]

export function formatClusterResults(results: ClusterResults): string {
  const {
    newPeerAnnounces,
    etcd,
    mixedWorkload,
    replicationBytes,
    leaderKillOutages,
    leadershipTransfers,
    snapshotTransfer,
  } = results
  const parts: string[] = []
  if (newPeerAnnounces !== undefined) parts.push(formatNewPeerTable(newPeerAnnounces))
  if (etcd !== undefined) parts.push(etcdTable(etcd))
  if (mixedWorkload !== undefined) parts.push(formatMixedWorkloadTable(mixedWorkload))
  if (replicationBytes !== undefined) parts.push(formatReplicationBytesTable(replicationBytes))
  if (leaderKillOutages.length > 0) parts.push(outagesTable(leaderKillOutages))
  if (leadershipTransfers !== undefined) parts.push(leadershipTransferTable(leadershipTransfers))
  if (snapshotTransfer !== undefined) parts.push(formatSnapshotTransferTable(snapshotTransfer))
  return parts.map((part) => `\n${part}\n`).join('')
}

function etcdTable(etcd: NonNullable<ClusterResults['etcd']>): string {
  const head = ['puts/s', 'CPU us/put', 'cluster cores', 'generator cores', 'p50 ms', 'p99 ms', 'failed']
  const cost = [
    formatFixed(etcd.cpuUsPerPut, 0),
    formatFixed(etcd.clusterCpuCoresUsed),
    formatFixed(etcd.generatorCpuCoresUsed),
  ]
  const latency = [formatFixed(etcd.p50LatencyMs, 1), formatFixed(etcd.p99LatencyMs, 1)]
  const row = [
    'gRPC, 512 concurrent',
    formatWithSuffix(etcd.putsPerSecond),
    ...cost,
    ...latency,
    String(etcd.failedPutCount),
  ]
  return formatTable(['etcd, three members, 64-byte puts', ...head], [row])
}

function formatReplicationBytesTable(bytes: NonNullable<ClusterResults['replicationBytes']>): string {
  const rows = bytes.map((row) => [
    row.name,
    formatFixed(row.logBytesPerAnnounce),
    formatFixed(row.linkBytesPerAnnounce),
    formatWithSuffix(row.announceCount),
  ])
  return formatTable(['bytes per announce', 'in the Raft log', 'per replica link', 'announces'], rows)
}

function outagesTable(outages: ClusterResults['leaderKillOutages']): string {
  const head = [
    'kills',
    'election timeout',
    'writes: median',
    'worst',
    'any response: median',
    'worst',
    'unanswered',
  ]
  const rows = outages.map((row) => [
    `keepalive ${row.keepaliveMs} ms`,
    String(row.leaderKillCount),
    String(ELECTION_TIMEOUT_HEARTBEATS * row.keepaliveMs),
    ...medianAndMaxCells(row.writeOutageMs),
    ...medianAndMaxCells(row.outageMs),
    `${row.unansweredRequestCount} of ${row.requestCount}`,
  ])
  return formatTable(['leader killed, outage in ms', ...head], rows)
}

function leadershipTransferTable(moves: NonNullable<ClusterResults['leadershipTransfers']>): string {
  const head = [
    'transfers',
    'max latency: median',
    'worst',
    'max latency before: median',
    'worst',
    'unanswered',
  ]
  const unanswered = `${moves.unansweredRequestCount} of ${moves.requestCount}`
  const row = [
    'planned',
    String(moves.transferCount),
    ...medianAndMaxCells(moves.maxLatencyMs),
    ...medianAndMaxCells(moves.maxLatencyBeforeTransferMs),
    unanswered,
  ]
  return formatTable(['leadership transfer, ms', ...head], [row])
}

function formatNewPeerTable(joins: readonly ClusterLoadResult[]): string {
  const cells = joins.flatMap((row) => [
    loadCells(row),
    ...(row.otherCheckout ? [loadCells(row.otherCheckout, OTHER_CHECKOUT_LABEL)] : []),
  ])
  const lines = [formatTable(['announces of new peers, three replicas', ...LOAD_TABLE_HEADER], cells), '']
  for (const row of joins) {
    const threads = Object.entries(row.cpuUsPerResponseByThread).map(
      ([name, us]) => `${name} ${formatFixed(us)}`,
    )
    lines.push(`  ${row.name}, CPU us per response by thread: ${threads.join(', ')}`)
    if (row.otherCheckout === undefined) continue
    const [cpu, p99] = [
      medianRoundRatio(row, row.otherCheckout, 'cpuUsPerResponse'),
      medianRoundRatio(row, row.otherCheckout, 'p99Ms'),
    ]
    lines.push(
      `    relative to the other checkout, paired by round: CPU ${formatFixed(cpu)}, p99 ${formatFixed(p99)}`,
    )
  }
  return lines.join('\n')
}

function formatMixedWorkloadTable(mix: readonly MixedWorkloadResult[]): string {
  const cellsOf = (
    { cluster, singleReplica, efficiencyRelativeToSingleReplica, otherCheckout }: MixedWorkloadResult,
    name: string,
  ): string[][] => [
    [...loadCells(cluster, `${name}, three replicas`), formatFixed(efficiencyRelativeToSingleReplica)],
    [...loadCells(singleReplica, `${name}, one replica`), ''],
    ...(otherCheckout === undefined ? [] : cellsOf(otherCheckout, OTHER_CHECKOUT_LABEL)),
  ]
  const cells = mix.flatMap((row) => cellsOf(row, row.name))
  return formatTable(
    ['95 % known peers, 4 % new peers, 1 % scrapes', ...LOAD_TABLE_HEADER, 'efficiency vs one replica'],
    cells,
  )
}

const formatSnapshotTransferTable = (row: SnapshotTransferResult): string =>
  formatTable(
    [
      'snapshot transfer',
      'MB',
      'MB/s',
      'plain TCP MB/s',
      'speed vs plain TCP',
      'TLS only MB/s',
      'disk only MB/s',
      'send pause ms',
      'snapshot pause ms',
      'baseline pause ms',
      'restore time s',
    ],
    [
      [
        ...[
          `${row.millionsOfPeers}M peers`,
          formatFixed(row.snapshotMegabytes, 0),
          formatFixed(row.snapshotMbPerSecond, 0),
          formatFixed(row.plainTcpMbPerSecond, 0),
        ],
        ...[
          formatFixed(row.snapshotMbPerSecond / row.plainTcpMbPerSecond),
          formatFixed(row.tlsOnlyMbPerSecond, 0),
          formatFixed(row.diskOnlyMbPerSecond, 0),
        ],
        ...[formatFixed(row.sendingPauseMs, 1), formatFixed(row.snapshotPauseMs, 1)],
        ...[formatFixed(row.baselinePauseMs, 1), formatFixed(row.restoreDurationSeconds, 1)],
      ],
    ],
  )
