// Formats the result tables of the UDP benchmark. A server without a result is listed with the reason.

import { median } from '../../stats/statistics.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import type { Goal, Results } from './goals.ts'
import type { ShapeRow } from './measurements.ts'
import type { ServerResult } from './rounds.ts'
import { ECHO, SKEP } from './servers.ts'

const TABLE_HEADER = [
  'contender',
  'responses/s',
  'CPU us',
  'CPU us above echo server',
  '[quartiles]',
  'speed/echo',
  'CPU/ours',
  'peers',
  'p99 ms',
  'insert us',
]

function resultCells(result: ServerResult): string[] {
  const { name } = result
  if (result.failed !== undefined) return [name, 'none:', result.failed]
  const [low, high] = result.overEchoQuartiles
  return [
    name,
    formatWithSuffix(result.responsesPerSecond),
    formatFixed(result.cpuUs),
    name === ECHO ? '-' : formatFixed(result.overEchoUs),
    name === ECHO ? '-' : `${formatFixed(low)}..${formatFixed(high)}`,
    formatFixed(result.speedOfEcho),
    name === SKEP ? '-' : formatFixed(result.cpuRelativeToSkep),
    formatFixed(result.peersPerAnnounce, 1),
    formatFixed(result.p99Ms, 2),
    formatFixed(result.insertUs, 2),
  ]
}

function shapeTable(title: string, results: readonly ServerResult[]): string {
  const lines = [`\n${title}`, formatTable(TABLE_HEADER, results.map(resultCells))]
  for (const { name, failed, rounds, cpuRelativeToSkep, cpuRelativeInterval } of results)
    if (failed === undefined && name.startsWith(`${SKEP}-`)) {
      const [low, high] = cpuRelativeInterval.map((ratio) => formatFixed(ratio, 3))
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
  for (const { name, warning } of results)
    if (warning !== undefined) lines.push(`  warning for ${name}: ${warning}`)
  return `${lines.join('\n')}\n`
}

export function formatResults(results: Results): string {
  let text = ''
  for (const row of Object.values(results.shapes) as ShapeRow[]) text += shapeTable(row.name, row.results)
  for (const row of results.rates) text += shapeTable(row.name, row.results)
  if (results.latency.length > 0)
    text += `\nlatency at half of its own load, one request at a time\n${formatTable(
      ['contender', 'requests/s', 'p50 ms', 'p99 ms', 'p99.9 ms', 'cores busy'],
      results.latency.map((row) => [
        row.name,
        formatWithSuffix(row.rate),
        formatFixed(row.p50Ms, 3),
        formatFixed(row.p99Ms, 3),
        formatFixed(row.p999Ms, 3),
        formatFixed(row.serverCores),
      ]),
    )}\n`
  if (results.joins !== undefined) text += joinTable(results.joins)
  if (results.memory.length > 0)
    text += `\nmemory: resident bytes over the empty server, a peer\n${formatTable(
      ['', 'bytes/peer'],
      results.memory.map((row) => [row.name, formatFixed(row.bytesPerPeer, 1)]),
    )}\n`
  if (typeof results.scaling === 'string') text += `\nscaling: ${results.scaling}\n`
  else if (results.scaling !== undefined)
    text += `\nscaling\n${formatTable(
      ['workers', 'responses/s', 'CPU us', 'times one worker'],
      results.scaling.map((row) => [
        String(row.workers),
        formatWithSuffix(row.responsesPerSecond),
        formatFixed(row.cpuUs),
        formatFixed(row.speedup),
      ]),
    )}\n`
  return text
}

function joinTable({ rows, beside, disk }: NonNullable<Results['joins']>): string {
  const cells = [...rows, ...beside].map((row) => [
    row.name,
    formatWithSuffix(row.joinsPerSecond),
    formatFixed(row.cpuUs),
    formatFixed(row.cpuRelativeToSkep),
    formatFixed(row.p50Ms),
    formatFixed(row.p99Ms),
    formatFixed(row.p99Ms / disk.medianMs, 1),
    `${formatFixed(row.loss * 100, 2)} %`,
  ])
  const head = [
    'first joins, single replica',
    'joins/s',
    'CPU us/join',
    'CPU/ours',
    'p50 ms',
    'p99 ms',
    'p99/write',
    'lost',
  ]
  const threads = rows.map(
    (row) =>
      `  ${row.name}, us per response by thread: ${Object.entries(row.threads)
        .map(([name, us]) => `${name} ${formatFixed(us)}`)
        .join(', ')}`,
  )
  const write = `  a synced write of 16 KiB on this disk: median ${formatFixed(disk.medianMs)} ms, p99 ${formatFixed(disk.p99Ms)} ms`
  return `\n${formatTable(head, cells)}\n${threads.join('\n')}\n${write}\n`
}

export function formatGoals(list: readonly Goal[]): string {
  const rows = list.map((goal) => [
    goal.what,
    `${formatFixed(goal.measured)} ${goal.unit}`,
    goal.max === undefined ? `at least ${goal.min}` : `at most ${goal.max}`,
    goal.met === undefined ? 'not measured' : goal.met ? 'reached' : 'NOT REACHED',
  ])
  return `\n${formatTable(['goal', 'measured', 'wanted', ''], rows, ['left', 'right', 'left', 'left'])}\n`
}
