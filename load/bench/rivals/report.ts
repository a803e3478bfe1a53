// Formats the result tables of the UDP benchmark. A server without a result is listed with the reason.

import { median } from '../../stats/statistics.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import type { Goal, Results } from './goals.ts'
import type { PopulationThroughput } from './measurements.ts'
import type { ServerResult } from './rounds.ts'
import { ECHO, SKEP } from './servers.ts'

const TABLE_HEADER = [
  'server',
  'responses/s',
  'CPU us',
  'CPU us above echo server',
  '[quartiles]',
  'speed vs echo server',
  'CPU vs Skep',
  'peers/response',
  'p99 ms',
  'CPU us/new peer',
]

function resultCells(result: ServerResult): string[] {
  const { name } = result
  if (result.failureReason !== undefined) return [name, 'failed:', result.failureReason]
  const [low, high] = result.cpuUsAboveEchoServerQuartiles
  return [
    name,
    formatWithSuffix(result.responsesPerSecond),
    formatFixed(result.cpuUsPerResponse),
    name === ECHO ? '-' : formatFixed(result.cpuUsAboveEchoServer),
    name === ECHO ? '-' : `${formatFixed(low)}..${formatFixed(high)}`,
    formatFixed(result.speedRelativeToEchoServer),
    name === SKEP ? '-' : formatFixed(result.cpuRelativeToSkep),
    formatFixed(result.peersPerAnnounce, 1),
    formatFixed(result.p99Ms, 2),
    formatFixed(result.cpuUsPerPreloadedPeer, 2),
  ]
}

function shapeTable(title: string, results: readonly ServerResult[]): string {
  const lines = [`\n${title}`, formatTable(TABLE_HEADER, results.map(resultCells))]
  for (const {
    name,
    failureReason,
    rounds,
    cpuRelativeToSkep,
    cpuRelativeToSkepConfidenceInterval,
  } of results)
    if (failureReason === undefined && name.startsWith(`${SKEP}-`)) {
      const [low, high] = cpuRelativeToSkepConfidenceInterval.map((ratio) => formatFixed(ratio, 3))
      const of = `${rounds.length} paired rounds, 95 % interval of the median ${low}..${high}`
      lines.push(`  CPU of ${name} relative to Skep: ${formatFixed(cpuRelativeToSkep, 3)} (${of})`)
    }
  const energy = results.flatMap(({ name, rounds }) => {
    const joules = median(rounds.map(({ joulesPerMillion }) => joulesPerMillion).filter((j) => j > 0))
    return Number.isNaN(joules) ? [] : [`${name} ${formatFixed(joules, 1)}`]
  })
  lines.push(
    energy.length > 0
      ? `  joules of the whole machine per million responses: ${energy.join(', ')}`
      : '  energy: this machine has no readable energy counter',
  )
  for (const { name, validityWarning } of results)
    if (validityWarning !== undefined) lines.push(`  warning for ${name}: ${validityWarning}`)
  return `${lines.join('\n')}\n`
}

export function formatResults(results: Results): string {
  let text = ''
  for (const row of Object.values(results.throughputByPopulation) as PopulationThroughput[])
    text += shapeTable(row.name, row.results)
  for (const row of results.fixedRateResults) text += shapeTable(row.name, row.results)
  if (results.halfLoadLatencies.length > 0)
    text += `\nlatency at half of each server's maximum throughput, without request bursts\n${formatTable(
      ['server', 'requests/s', 'p50 ms', 'p99 ms', 'p99.9 ms', 'cores busy'],
      results.halfLoadLatencies.map((row) => [
        row.name,
        formatWithSuffix(row.rate),
        formatFixed(row.p50Ms, 3),
        formatFixed(row.p99Ms, 3),
        formatFixed(row.p999Ms, 3),
        formatFixed(row.serverCpuCoresUsed),
      ]),
    )}\n`
  if (results.newPeerAnnounces !== undefined) text += joinTable(results.newPeerAnnounces)
  if (results.memoryPerPeer.length > 0)
    text += `\nresident memory per peer, in addition to that of the empty server\n${formatTable(
      ['', 'bytes/peer'],
      results.memoryPerPeer.map((row) => [row.name, formatFixed(row.bytesPerPeer, 1)]),
    )}\n`
  if (typeof results.workerScaling === 'string') text += `\nscaling: ${results.workerScaling}\n`
  else if (results.workerScaling !== undefined)
    text += `\nscaling\n${formatTable(
      ['workers', 'responses/s', 'CPU us', 'speedup over one worker'],
      results.workerScaling.map((row) => [
        String(row.workers),
        formatWithSuffix(row.responsesPerSecond),
        formatFixed(row.cpuUsPerResponse),
        formatFixed(row.speedupOverOneWorker),
      ]),
    )}\n`
  return text
}

function joinTable({
  rows,
  otherCheckoutRows,
  syncedWriteLatency,
}: NonNullable<Results['newPeerAnnounces']>): string {
  const cells = [...rows, ...otherCheckoutRows].map((row) => [
    row.name,
    formatWithSuffix(row.newPeersPerSecond),
    formatFixed(row.cpuUsPerResponse),
    formatFixed(row.cpuRelativeToSkep),
    formatFixed(row.p50Ms),
    formatFixed(row.p99Ms),
    formatFixed(row.p99Ms / syncedWriteLatency.medianMs, 1),
    `${formatFixed(row.lostRequestFraction * 100, 2)} %`,
  ])
  const head = [
    'announces of new peers, single replica',
    'new peers/s',
    'CPU us/new peer',
    'CPU vs Skep',
    'p50 ms',
    'p99 ms',
    'p99 vs synced disk write',
    'lost',
  ]
  const threads = rows.map(
    (row) =>
      `  ${row.name}, CPU us per response by thread: ${Object.entries(row.cpuUsPerResponseByThread)
        .map(([name, us]) => `${name} ${formatFixed(us)}`)
        .join(', ')}`,
  )
  const write = `  a synced write of 16 KiB on this disk: median ${formatFixed(syncedWriteLatency.medianMs)} ms, p99 ${formatFixed(syncedWriteLatency.p99Ms)} ms`
  return `\n${formatTable(head, cells)}\n${threads.join('\n')}\n${write}\n`
}

export function formatGoals(list: readonly Goal[]): string {
  const rows = list.map((goal) => [
    goal.description,
    `${formatFixed(goal.measuredValue)} ${goal.unit}`,
    goal.max === undefined ? `at least ${goal.min}` : `at most ${goal.max}`,
    goal.isMet === undefined ? 'not measured' : goal.isMet ? 'reached' : 'NOT REACHED',
  ])
  return `\n${formatTable(['goal', 'measured', 'target', ''], rows, ['left', 'right', 'left', 'left'])}\n`
}
