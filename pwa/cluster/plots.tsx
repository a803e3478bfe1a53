// Charts of recent replica metrics, with leaderless periods and injected faults shaded. The module and uPlot
// load lazily. The latest values also appear as text for accessibility.

import { useEffect, useRef } from 'preact/hooks'
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import type { Instance } from '../model/cluster.ts'
import { leaderTermsOf, mergeLeaderTerms } from '../model/elections.ts'
import { type MarkedPeriod, markedPeriodsOf, type PlotPoint } from '../model/history.ts'
import { language } from '../state/preferences.ts'
import { clusterMessages, formatNumber } from './state/language.ts'
import { events, instances, samples } from './state/watch.ts'

const PLOTTED_METRICS = ['announces', 'responseMs', 'lag'] as const
type PlottedMetric = (typeof PLOTTED_METRICS)[number]
const FRACTION_DIGITS = { announces: 1, responseMs: 1, lag: 0 } as const
const PLOT_HEIGHT_PX = 140
const TIME_FORMAT_OPTIONS = {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
} as const
/** Axis increments, all integers. */
const AXIS_INCREMENTS = [1, 2, 5]
  .flatMap((one) => Array.from({ length: 7 }, (_, power) => one * 10 ** power))
  .sort((a, b) => a - b)
/** Minimum time span shown, in milliseconds. */
const MIN_SPAN_MS = 60_000

export function Plots() {
  const t = clusterMessages.value
  const eventLogs = [...events.value.values()]
  const marks = markedPeriodsOf(mergeLeaderTerms(eventLogs.map(leaderTermsOf)), eventLogs[0] ?? [])
  return (
    <section class="plots" aria-labelledby="plots">
      <h2 id="plots">{t.plots}</h2>
      {PLOTTED_METRICS.map((line) => (
        <figure key={line}>
          <figcaption>
            <span>{t.plotTitles[line]}</span>
            {instances.value.map(({ name, number: replicaNumber }) => (
              <span key={name} class={`legend-item series${replicaNumber % 4}`}>
                {name} <b>{formatLatestValue(name, line)}</b>
              </span>
            ))}
          </figcaption>
          <Plot line={line} marks={marks} replicas={instances.value} />
        </figure>
      ))}
    </section>
  )
}

function formatLatestValue(name: string, line: PlottedMetric): string {
  const value = samples.value.at(-1)?.points.get(name)?.[line] ?? null
  return value === null ? '–' : formatNumber(value, FRACTION_DIGITS[line])
}

type Props = {
  readonly line: PlottedMetric
  readonly marks: readonly MarkedPeriod[]
  readonly replicas: readonly Instance[]
}

function Plot({ line, marks, replicas }: Props) {
  const container = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | null>(null)
  const marked = useRef(marks)
  marked.current = marks
  const lines = replicas.map(({ name, number: replicaNumber }) => `${name}/${replicaNumber % 4}`).join()
  useEffect(() => {
    const at = container.current!
    const chart = new uPlot(
      buildPlotOptions(at, lines.split(','), () => marked.current),
      [[]],
      at,
    )
    plot.current = chart
    const size = new ResizeObserver(() => chart.setSize({ width: at.clientWidth, height: PLOT_HEIGHT_PX }))
    size.observe(at)
    return () => {
      size.disconnect()
      chart.destroy()
    }
  }, [lines, language.value])
  const all = samples.value
  useEffect(() => {
    const column = (name: string) => all.map(({ points }) => metricValueAt(points.get(name), line))
    plot.current?.setData([all.map(({ atMs }) => atMs / 1000), ...replicas.map(({ name }) => column(name))])
  })
  return <div ref={container} aria-hidden="true" />
}

function metricValueAt(point: PlotPoint | undefined, line: PlottedMetric): number | null {
  return point?.[line] ?? null
}

/** Returns the uPlot options. Colors are read from CSS at draw time, so they follow the theme. */
function buildPlotOptions(
  at: HTMLElement,
  lines: readonly string[],
  marks: () => readonly MarkedPeriod[],
): uPlot.Options {
  const color = (name: string) => () => getComputedStyle(at).getPropertyValue(name)
  const axis = { stroke: () => getComputedStyle(at).color, ticks: { show: false }, font: '12px system-ui' }
  const grid = { stroke: () => getComputedStyle(at).borderTopColor, width: 1 }
  const clock = (seconds: number) =>
    new Date(seconds * 1000).toLocaleTimeString(language.value, TIME_FORMAT_OPTIONS)
  return {
    width: at.clientWidth,
    height: PLOT_HEIGHT_PX,
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: (_, from, to) => [Math.min(from, to - MIN_SPAN_MS / 1000), to] },
      y: { range: (_, _from, to) => [0, Math.max(1, (to ?? 0) * 1.1)] },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 24, space: 90, values: (_, all) => all.map(clock) },
      {
        ...axis,
        grid,
        size: 44,
        space: 36,
        incrs: AXIS_INCREMENTS,
        values: (_, all) => all.map((value) => formatNumber(value)),
      },
    ],
    series: [
      {},
      ...lines.map((line) => ({
        stroke: color(`--series${line.split('/')[1]}`),
        width: 2,
        points: { show: false },
      })),
    ],
    hooks: { drawClear: [(plot) => shadeMarkedPeriods(plot, marks(), color('--shading')())] },
  }
}

function shadeMarkedPeriods(plot: uPlot, marks: readonly MarkedPeriod[], color: string): void {
  const { ctx, bbox } = plot
  ctx.save()
  ctx.fillStyle = color
  for (const { fromMs, toMs } of marks) {
    const [from, to] = [fromMs, toMs].map((ms) => plot.valToPos(ms / 1000, 'x', true)) as [number, number]
    const left = Math.max(from, bbox.left)
    const width = Math.max(2 * devicePixelRatio, to - left)
    if (to >= bbox.left && from <= bbox.left + bbox.width) ctx.fillRect(left, bbox.top, width, bbox.height)
  }
  ctx.restore()
}
