// Result tables and performance goals of the cluster benchmark.

import { median } from '../../stats/statistics.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import { type Goal, goalAtLeast, goalAtMost } from '../rivals/goals.ts'
import type { EtcdRow } from './etcd.ts'
import { type BytesRow, type LoadRow, type MixRow, medianRoundRatio } from './measurements.ts'
import type { LeadershipTransferRow, OutageRow } from './outage.ts'
import type { TransferRow } from './transfer.ts'

export type ClusterResults = {
  joins?: LoadRow[]
  etcd?: EtcdRow
  mix?: MixRow[]
  bytes?: BytesRow[]
  outages: OutageRow[]
  moves?: LeadershipTransferRow
  transfer?: TransferRow
  /** The measurements that were skipped, each with the reason. */
  missing: string[]
}

const MIN_JOINS_PER_SECOND = 100_000
const MAX_JOIN_US = 11
const MAX_JOIN_36K_US = 18
const MAX_JOIN_36K_P99_MS = 10
const MIN_SPEEDUP_OVER_ETCD = 10
const MIN_MIX_RATIO = 0.85
const MAX_CHANGE_BYTES = 40
const MAX_REFRESH_BYTES = 4
const ELECTION_TIMEOUT_HEARTBEATS = 2
const MAX_OUTAGE_BEYOND_ELECTION_MS = 100
const MAX_LEADERSHIP_TRANSFER_MS = 50
const MIN_TRANSFER_RATIO = 0.5
const MAX_PAUSE_MS = 50

export function clusterGoals(results: ClusterResults): Goal[] {
  const { joins = [], etcd, mix = [], bytes = [], outages, moves, transfer } = results
  const goals: Goal[] = []
  // Use the better of the two saturated rows (leader only, or all replicas), because clients can choose.
  const saturated = joins.filter(({ name }) => name.startsWith('saturated'))
  const paced = joins.filter(({ name }) => !name.startsWith('saturated'))
  const best = Math.max(...saturated.map((row) => row.joinsPerSecond))
  if (saturated.length > 0) {
    const lowestCpuUs = Math.min(...saturated.map((row) => row.cpuUsPerJoin))
    goals.push(goalAtLeast('first joins', best, MIN_JOINS_PER_SECOND, 'a second'))
    goals.push(goalAtMost('first joins: CPU, three processes', lowestCpuUs, MAX_JOIN_US, 'us'))
  }
  for (const row of paced) {
    goals.push(goalAtMost(`${row.name}: CPU`, row.cpuUsPerJoin, MAX_JOIN_36K_US, 'us'))
    goals.push(goalAtMost(`${row.name}: p99`, row.p99Ms, MAX_JOIN_36K_P99_MS, 'ms'))
  }
  if (saturated.length > 0 && etcd !== undefined)
    goals.push(
      goalAtLeast("first joins / etcd's puts", best / etcd.putsPerSecond, MIN_SPEEDUP_OVER_ETCD, 'x'),
    )
  for (const { name, ratio } of mix)
    goals.push(
      goalAtLeast(
        `mix, ${name}: responses per CPU-second, relative to a single replica`,
        ratio,
        MIN_MIX_RATIO,
        'x',
      ),
    )
  // Use the rows in which the leader receives the requests. A request to a follower crosses a link once more.
  for (const { name, logBytes, linkBytes } of bytes.filter((row) => row.name.endsWith('the leader'))) {
    const limit = name.startsWith('change') ? MAX_CHANGE_BYTES : MAX_REFRESH_BYTES
    goals.push(goalAtMost(`${name}: in the log`, logBytes, limit, 'bytes'))
    goals.push(goalAtMost(`${name}: on a link`, linkBytes, limit, 'bytes'))
  }
  for (const { keepaliveMs, joinOutageMs } of outages)
    goals.push(
      goalAtMost(
        `leader killed, keepalive ${keepaliveMs} ms: longest outage minus the election timeout`,
        Math.max(...joinOutageMs) - ELECTION_TIMEOUT_HEARTBEATS * keepaliveMs,
        MAX_OUTAGE_BEYOND_ELECTION_MS,
        'ms',
      ),
    )
  if (moves !== undefined) {
    goals.push(goalAtMost('leadership transfers: lost requests', moves.unanswered, 0, 'requests'))
    goals.push(
      goalAtMost(
        'leadership transfers: max added latency',
        Math.max(...moves.addedMs),
        MAX_LEADERSHIP_TRANSFER_MS,
        'ms',
      ),
    )
  }
  if (transfer !== undefined) {
    const { millions, sentMBs, plainMBs, sendingPauseMs, snapshotPauseMs } = transfer
    goals.push(
      goalAtLeast(
        `transfer of ${millions}M peers / a plain TCP copy`,
        sentMBs / plainMBs,
        MIN_TRANSFER_RATIO,
        'x',
      ),
    )
    goals.push(goalAtMost('transfer: longest pause while sending', sendingPauseMs, MAX_PAUSE_MS, 'ms'))
    goals.push(
      goalAtMost('transfer: longest pause while taking the snapshot', snapshotPauseMs, MAX_PAUSE_MS, 'ms'),
    )
  }
  return goals
}

const loadCells = (row: LoadRow, name = row.name): string[] => [
  ...[
    name,
    formatWithSuffix(row.responsesPerSecond),
    formatWithSuffix(row.joinsPerSecond),
    formatFixed(row.cpuUs),
    formatFixed(row.cpuUsPerJoin),
  ],
  ...[
    formatFixed(row.clusterCores),
    formatFixed(row.generatorCores),
    formatFixed(row.p50Ms, 1),
    formatFixed(row.p99Ms, 1),
  ],
  ...[`${formatFixed(row.loss * 100, 2)} %`, formatWithSuffix(row.throttled)],
]
const OTHER_CHECKOUT_LABEL = '  the other checkout'
const LOAD_TABLE_HEADER = [
  ...['responses/s', 'joins/s', 'CPU us', 'CPU us/join', 'cores', 'generator', 'p50 ms', 'p99 ms', 'lost'],
  'held back',
]
const medianAndMaxCells = (values: readonly number[]): string[] => [
  formatFixed(median(values), 0),
  formatFixed(Math.max(...values), 0),
]

export function formatClusterResults(results: ClusterResults): string {
  const { joins, etcd, mix, bytes, outages, moves, transfer } = results
  const parts: string[] = []
  if (joins !== undefined) parts.push(joinsTable(joins))
  if (etcd !== undefined) parts.push(etcdTable(etcd))
  if (mix !== undefined) parts.push(mixTable(mix))
  if (bytes !== undefined) parts.push(bytesTable(bytes))
  if (outages.length > 0) parts.push(outagesTable(outages))
  if (moves !== undefined) parts.push(leadershipTransferTable(moves))
  if (transfer !== undefined) parts.push(transferTable(transfer))
  return parts.map((part) => `\n${part}\n`).join('')
}

function etcdTable(etcd: NonNullable<ClusterResults['etcd']>): string {
  const head = ['puts/s', 'CPU us', 'cores', 'generator', 'p50 ms', 'p99 ms', 'failed']
  const cost = [formatFixed(etcd.cpuUs, 0), formatFixed(etcd.clusterCores), formatFixed(etcd.generatorCores)]
  const latency = [formatFixed(etcd.p50Ms, 1), formatFixed(etcd.p99Ms, 1)]
  const row = [
    'gRPC, 512 concurrent',
    formatWithSuffix(etcd.putsPerSecond),
    ...cost,
    ...latency,
    String(etcd.failed),
  ]
  return formatTable(['etcd, three members, 64-byte puts', ...head], [row])
}

function bytesTable(bytes: NonNullable<ClusterResults['bytes']>): string {
  const rows = bytes.map((row) => [
    row.name,
    formatFixed(row.logBytes),
    formatFixed(row.linkBytes),
    formatWithSuffix(row.count),
  ])
  return formatTable(['bytes', 'in the log', 'on a link', 'counted'], rows)
}

function outagesTable(outages: ClusterResults['outages']): string {
  const head = ['kills', 'detection', 'joins: median', 'worst', 'any response: median', 'worst', 'unanswered']
  const rows = outages.map((row) => [
    `keepalive ${row.keepaliveMs} ms`,
    String(row.kills),
    String(ELECTION_TIMEOUT_HEARTBEATS * row.keepaliveMs),
    ...medianAndMaxCells(row.joinOutageMs),
    ...medianAndMaxCells(row.outageMs),
    `${row.unanswered} of ${row.requested}`,
  ])
  return formatTable(['leader killed, outage in ms', ...head], rows)
}

function leadershipTransferTable(moves: NonNullable<ClusterResults['moves']>): string {
  const head = ['moves', 'max latency: median', 'worst', 'before: median', 'worst', 'unanswered']
  const unanswered = `${moves.unanswered} of ${moves.requested}`
  const row = [
    'planned',
    String(moves.moves),
    ...medianAndMaxCells(moves.longestMs),
    ...medianAndMaxCells(moves.baselineMs),
    unanswered,
  ]
  return formatTable(['leadership transfer, ms', ...head], [row])
}

function joinsTable(joins: readonly LoadRow[]): string {
  const cells = joins.flatMap((row) => [
    loadCells(row),
    ...(row.beside ? [loadCells(row.beside, OTHER_CHECKOUT_LABEL)] : []),
  ])
  const lines = [formatTable(['first joins, three replicas', ...LOAD_TABLE_HEADER], cells), '']
  for (const row of joins) {
    const threads = Object.entries(row.threads).map(([name, us]) => `${name} ${formatFixed(us)}`)
    lines.push(`  ${row.name}, us per response by thread: ${threads.join(', ')}`)
    if (row.beside === undefined) continue
    const [cpu, p99] = [
      medianRoundRatio(row, row.beside, 'cpuUs'),
      medianRoundRatio(row, row.beside, 'p99Ms'),
    ]
    lines.push(
      `    relative to the other checkout, paired by round: CPU ${formatFixed(cpu)}, p99 ${formatFixed(p99)}`,
    )
  }
  return lines.join('\n')
}

function mixTable(mix: readonly MixRow[]): string {
  const cellsOf = ({ cluster, single, ratio, beside }: MixRow, name: string): string[][] => [
    [...loadCells(cluster, `${name}, three`), formatFixed(ratio)],
    [...loadCells(single, `${name}, one`), ''],
    ...(beside === undefined ? [] : cellsOf(beside, OTHER_CHECKOUT_LABEL)),
  ]
  const cells = mix.flatMap((row) => cellsOf(row, row.name))
  return formatTable(['95 refreshes, 4 joins, 1 scrape', ...LOAD_TABLE_HEADER, 'ratio'], cells)
}

const transferTable = (row: TransferRow): string =>
  formatTable(
    [
      'full transfer',
      'MB',
      'MB/s',
      'plain copy',
      'share',
      'bare TLS',
      'bare disk',
      'pause: sending',
      'taking',
      'without',
      'restored s',
    ],
    [
      [
        ...[
          `${row.millions}M peers`,
          formatFixed(row.megabytes, 0),
          formatFixed(row.sentMBs, 0),
          formatFixed(row.plainMBs, 0),
        ],
        ...[
          formatFixed(row.sentMBs / row.plainMBs),
          formatFixed(row.bareTlsMBs, 0),
          formatFixed(row.bareDiskMBs, 0),
        ],
        ...[formatFixed(row.sendingPauseMs, 1), formatFixed(row.snapshotPauseMs, 1)],
        ...[formatFixed(row.baselinePauseMs, 1), formatFixed(row.restoredSeconds, 1)],
      ],
    ],
  )
