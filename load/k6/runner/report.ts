// Renders the results of a k6 run as a self-contained HTML page and as text. Pass or fail is decided by the
// script's thresholds.

import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import type { Report } from '../bridge/statistics.ts'
import { escapeXml, linePlot } from './plot.ts'

/** A metric from `k6 run --summary-export`: its values by name, and which thresholds failed. */
type Metric = Readonly<Record<string, number | Record<string, boolean>>>
export type Summary = {
  readonly scenario: string
  readonly target: string
  /** The requested rate, and what it counts, such as `announces`. */
  readonly ratePerSecond: number
  readonly rateUnit: string
  /** The requested duration. An interrupted run is shorter. */
  readonly durationSeconds: number
  /** k6's exit code: 0 for success, or 99 if a threshold failed. */
  readonly exitCode: number
  readonly at: string
  readonly metrics: Record<string, Metric>
  /** The bridge's exact statistics. Absent if the scenario did not use the bridge. */
  readonly udp?: Report
}

const THRESHOLD_HEADINGS = ['threshold', 'measured', ''] as const
const LATENCY_HEADINGS = ['UDP latency, ms', 'p50', 'p90', 'p99', 'p99.9', 'longest'] as const
/** k6's exit code for a test that aborts itself, as these scripts do when the tracker does not respond. */
const ABORTED_EXIT_CODE = 108

export function formatSummary(summary: Summary): string {
  const { scenario, target, exitCode, udp } = summary
  const lines = [`${scenario} against ${target}: ${formatVerdict(summary)}`, formatRequestedLoad(summary)]
  // Thresholds are meaningless for a test that never started.
  if (exitCode !== ABORTED_EXIT_CODE)
    lines.push('', formatTable(THRESHOLD_HEADINGS, thresholdRows(summary), ['left', 'right', 'left']))
  if (udp !== undefined && latencyRows(udp).length > 0)
    lines.push('', formatTable(LATENCY_HEADINGS, latencyRows(udp), ['left']))
  return `${lines.join('\n')}\n`
}

function formatRequestedLoad({ ratePerSecond, rateUnit, durationSeconds }: Summary): string {
  return `Requested rate: ${Math.round(ratePerSecond)} ${rateUnit} per second. Duration: ${durationSeconds} s.`
}

const VERDICT_BY_EXIT_CODE: Record<number, string> = {
  0: 'all thresholds passed',
  99: 'thresholds failed',
  [ABORTED_EXIT_CODE]: 'aborted because the tracker or the bridge does not respond',
}

function formatVerdict({ exitCode }: Summary): string {
  return VERDICT_BY_EXIT_CODE[exitCode] ?? `k6 exited with ${exitCode}`
}

/** Returns one row per threshold, failed ones first. In k6's export, `true` means failed. */
function thresholdRows({ metrics }: Summary): string[][] {
  const rows: string[][] = []
  for (const [name, metric] of Object.entries(metrics))
    for (const [threshold, failed] of Object.entries((metric.thresholds as Record<string, boolean>) ?? {}))
      rows.push([
        `${name} ${threshold}`,
        metricValueForThreshold(name, metric, threshold),
        failed ? 'FAILED' : 'passed',
      ])
  const order = ([name, , how]: string[]): string => `${how === 'FAILED' ? 0 : 1} ${name}`
  return rows.sort((a, b) => (order(a) < order(b) ? -1 : 1))
}

/** Returns the metric value that a threshold such as `p(99)<100` or `count==0` refers to. */
function metricValueForThreshold(name: string, metric: Metric, threshold: string): string {
  const named = /^[^<>=!]+/.exec(threshold)?.[0].trim() ?? ''
  const statistic = named in metric ? named : 'value'
  const value = metric[statistic]
  return typeof value === 'number' ? formatMetricValue(name, statistic, value) : ''
}

/** k6's summary has no units, so they are derived from the names of the metrics. */
const TIME_METRIC_PATTERN =
  /_(duration|p50|p99|longest|blocked|connecting|handshaking|sending|waiting|receiving|ping)\b/
const FRACTION_METRIC_PATTERN = /^(checks|http_req_failed|tracker_loss)\b/

/** Formats one statistic of a metric, such as `avg` or `count`, with its unit. */
function formatMetricValue(name: string, statistic: string, value: number): string {
  const format = (number: number): string =>
    Number.isInteger(number) ? String(number) : formatFixed(number, 3)
  if (statistic === 'passes' || statistic === 'fails') return format(value)
  if (FRACTION_METRIC_PATTERN.test(name)) return `${Number(value.toFixed(6))} (${format(100 * value)} %)`
  const unit = TIME_METRIC_PATTERN.test(name) ? ' ms' : name.startsWith('data_') ? ' B' : ''
  return `${format(value)}${unit}${statistic === 'rate' ? '/s' : ''}`
}

function latencyRows({ waits: all }: Report): string[][] {
  return Object.entries(all)
    .filter(([, { count }]) => count > 0)
    .map(([action, w]) => [
      `${formatWithSuffix(w.count)} ${action}s`,
      ...[w.p50, w.p90, w.p99, w.p999, w.longest].map((ms) => formatFixed(ms, 2)),
    ])
}

export function renderPage(summary: Summary): string {
  const { scenario, target, at, udp, metrics } = summary
  const plots = udp === undefined || udp.lines.length < 2 ? [] : udpPlots(udp)
  const all = Object.entries(metrics).map(([name, metric]) => [
    name,
    Object.entries(metric)
      .flatMap(([what, value]) =>
        typeof value === 'number' ? [`${what} ${formatMetricValue(name, what, value)}`] : [],
      )
      .join(', '),
  ])
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${escapeXml(scenario)}: ${escapeXml(formatVerdict(summary))}</title>
<style>
:root { color-scheme: light dark }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem }
table { border-collapse: collapse; margin: 1rem 0; width: 100% }
td, th { text-align: left; padding: .25rem .75rem .25rem 0; border-bottom: 1px solid #8884; vertical-align: top }
section { overflow-x: auto }
@media (max-width: 30rem) { table { font-size: .85rem } h1 { font-size: 1.5rem } }
.plots { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(100%, 24rem), 1fr)); gap: 1rem }
svg { width: 100%; height: auto }
.FAILED { color: #d55e00; font-weight: bold }
</style>
<h1>${escapeXml(scenario)}: ${escapeXml(formatVerdict(summary))}</h1>
<p>Target: ${escapeXml(target)}<br>${escapeXml(formatRequestedLoad(summary))}<br>Ended ${at.slice(0, 16).replace('T', ' ')} UTC</p>
${renderHtmlTable(THRESHOLD_HEADINGS, thresholdRows(summary))}
<div class="plots">${plots.join('\n')}</div>
${udp === undefined ? '' : renderHtmlTable(LATENCY_HEADINGS, latencyRows(udp))}
<details><summary>All metrics</summary>${renderHtmlTable(['metric', 'values'], all)}</details>
</html>
`
}

function renderHtmlTable(heads: readonly string[], lines: readonly (readonly string[])[]): string {
  return `<section><table><tr>${heads.map((head) => `<th>${escapeXml(head)}</th>`).join('')}</tr>${lines
    .map(
      (line) =>
        `<tr class="${line.at(-1) === 'FAILED' ? 'FAILED' : ''}">${line.map((cell) => `<td>${escapeXml(cell)}</td>`).join('')}</tr>`,
    )
    .join('')}</table></section>`
}

/** Plot width at which two plots fit side by side. */
const PLOT_WIDTH = 460

function udpPlots({ lines, lineSeconds }: Report): string[] {
  const over = (read: (line: Report['lines'][number]) => number): [number, number][] =>
    lines.map((line) => [line.at, read(line)])
  return [
    linePlot({
      title: 'Requests per second',
      yLabel: '1/s',
      width: PLOT_WIDTH,
      xLabel: 'seconds',
      series: [
        { name: 'sent', points: over(({ sent }) => sent / lineSeconds) },
        { name: 'answered', points: over(({ answered }) => answered / lineSeconds) },
        { name: 'lost', points: over(({ lost }) => lost / lineSeconds) },
      ],
    }),
    linePlot({
      title: 'Announce latency',
      yLabel: 'ms',
      width: PLOT_WIDTH,
      xLabel: 'seconds',
      isLogScale: true,
      series: [
        { name: 'median', points: over(({ p50 }) => p50) },
        { name: 'p99', points: over(({ p99 }) => p99) },
        { name: 'longest', points: over(({ longest }) => longest) },
      ],
    }),
  ]
}
