// One metric of the overview as stacked columns. An invisible slider lies over them, so that the pointer, the
// keyboard and screen readers can all read every step.

import type { HistoryPeriod } from '@skep/wire/tracker/history.ts'
import { type Metric, type Step, sumOf } from '../model/history.ts'
import { language } from '../state/preferences.ts'
import { clusterMessages, formatMeasure } from './state/language.ts'

/** The smallest top of the vertical axis of shares, so that a few failures do not fill the chart. */
const MIN_TOP_SHARE = 0.01
/** The positions of the vertical axis's labels, as fractions of the axis. */
const TICKS = [0, 0.5, 1]
/** The age of the start and the middle of each period. */
const TIME_LABELS = { live: ['5 min', '150 s'], hour: ['60 min', '30 min'], day: ['24 h', '12 h'] }

type Props = {
  readonly metric: Metric
  readonly period: HistoryPeriod
  readonly steps: readonly Step[]
  readonly cursor: number | null
  readonly onCursor: (index: number | null) => void
}

export function Chart({ metric, period, steps, cursor, onCursor }: Props) {
  const t = clusterMessages.value
  const isShare = metric === 'failures' || metric === 'fill'
  const isMean = metric === 'failures' || metric === 'commitTime'
  const isRate = isMean || metric === 'announces'
  const format = (value: number, notation?: 'compact'): string =>
    formatMeasure(value, { notation, style: isShare ? 'percent' : 'decimal' })
  const labels = Object.entries(t.series[metric])
  const columns = steps.map((step) => labels.map(([name]) => step[metric].parts?.[name] ?? 0))
  const top = roundUp(Math.max(...columns.map(sumOf), metric === 'failures' ? MIN_TOP_SHARE : 1))
  const last = steps.length - 1
  const at = Math.min(cursor ?? last, last)
  const { parts, isPartial } = steps[at]![metric]
  const sum = `${isPartial ? (isMean ? '≈ ' : '≥ ') : ''}${format(sumOf(columns[at]!))}`
  const total = !parts
    ? t.noData
    : metric === 'announces'
      ? t.perSecond(sum)
      : metric === 'commitTime'
        ? `${sum} ms`
        : sum
  const time = new Date(steps[at]!.start * 1000).toLocaleString(language.value, {
    weekday: period === 'day' && at < last ? 'short' : undefined,
    hour: '2-digit',
    minute: '2-digit',
    second: period === 'live' ? '2-digit' : undefined,
    hourCycle: 'h23',
  })
  return (
    <section class={`panel chart ${metric}`}>
      <h2>{t[metric]}</h2>
      <p>
        <strong>{total}</strong> {at < last ? time : isRate ? parts && t.averageSince(time) : t.now}
      </p>
      <ul>
        {labels.map(
          ([name, label], i) =>
            columns.some((column) => column[i]) && (
              <li key={name} class={`series${i}`}>
                {label} <b>{parts ? format(columns[at]![i]!) : '–'}</b>
              </li>
            ),
        )}
      </ul>
      <div class="columns">
        {steps.map(({ start, [metric]: point }, index) => (
          <div
            key={start}
            data-gap={!point.parts}
            data-partial={point.isPartial}
            data-cursor={index === cursor}
          >
            {columns[index]!.map(
              (value, i) =>
                value > 0 && (
                  <i key={labels[i]![0]} class={`series${i}`} style={{ height: `${(100 * value) / top}%` }} />
                ),
            )}
          </div>
        ))}
        <input
          type="range"
          max={last}
          value={at}
          aria-label={t[metric]}
          aria-valuetext={`${time}: ${total}`}
          onInput={({ currentTarget }) => onCursor(currentTarget.valueAsNumber)}
          onPointerMove={({ offsetX, currentTarget }) =>
            onCursor(Math.max(0, Math.floor((offsetX / currentTarget.clientWidth) * steps.length)))
          }
          onMouseLeave={() => onCursor(null)}
          onBlur={() => onCursor(null)}
        />
      </div>
      <div class="axis vertical" aria-hidden="true">
        {TICKS.map((tick) => (
          <span key={tick}>{format(tick * top, 'compact')}</span>
        ))}
      </div>
      <div class="axis" aria-hidden="true">
        {[...TIME_LABELS[period].map(t.ago), t.now].map((label) => (
          <span key={label}>{label}</span>
        ))}
      </div>
    </section>
  )
}

/** Returns a round number that is at least `value`, and has one significant digit. */
function roundUp(value: number): number {
  const unit = 10 ** Math.floor(Math.log10(value))
  return Math.ceil(value / unit) * unit
}
