// The speed screen: a graph of the agent's recent transfer rates, its totals and the free disk space.

import type { Statistics, TorrentRow } from '@skep/wire/agent/control.ts'
import { useEffect, useState } from 'preact/hooks'
import { formatBytes, formatDuration, formatRate } from '../model/format.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { query } from '../state/outbox.ts'
import { dataSaverEnabled, language } from '../state/preferences.ts'
import { agent, allTorrents, staleSince } from '../state/store.ts'
import '../styles/screens.css'
import './speed.css'

const POLL_INTERVAL_MS = 2000
const DATA_SAVER_POLL_INTERVAL_MS = 10_000
/** The graph is at least this many samples wide, and this many bytes per second high. */
const MIN_SAMPLES = 30
const MIN_TOP_RATE = 4096
const DIRECTIONS = ['down', 'up'] as const

export function Speed() {
  const t = lazyMessages.value
  const statistics = useStatistics()
  const torrents = allTorrents()
  const sum = (field: keyof TorrentRow & `${'downloaded' | 'uploaded' | 'left'}Bytes`): number =>
    torrents.reduce((bytes, row) => bytes + row[field], 0)
  const { downloaded, uploaded } = t.columns
  const totals = {
    [t.sinceStart]: { [downloaded]: statistics?.downloadedBytes, [uploaded]: statistics?.uploadedBytes },
    [t.inList]: { [downloaded]: sum('downloadedBytes'), [uploaded]: sum('uploadedBytes') },
    [t.disk]: { [t.freeSpace]: agent.value?.freeBytes, [t.toDownload]: sum('leftBytes') },
  }
  return (
    <section class="speed-screen" aria-labelledby="title">
      <h1 id="title">{t.speed}</h1>
      <Graph rates={statistics?.rates ?? []} intervalSeconds={statistics?.intervalSeconds ?? 2} />
      {Object.entries(totals).map(([title, amounts]) => (
        <div key={title} class="card">
          <h2>{title}</h2>
          <dl>
            {Object.entries(amounts).map(([name, bytes]) => (
              <div key={name}>
                <dt>{name}</dt>
                <dd>{typeof bytes === 'number' ? formatBytes(bytes, language.value) : '–'}</dd>
              </div>
            ))}
          </dl>
        </div>
      ))}
    </section>
  )
}

/** Screen readers get the current and the peak rates from the legend. */
function Graph({ rates, intervalSeconds }: Pick<Statistics, 'rates' | 'intervalSeconds'>) {
  const t = lazyMessages.value
  const format = (rate = 0): string => formatRate(rate, language.value)
  const width = Math.max(MIN_SAMPLES, rates.length)
  // A power of two gives round labels in binary units.
  const top = 2 ** Math.ceil(Math.log2(Math.max(MIN_TOP_RATE, ...rates.flat())))
  return (
    <div class="card graph">
      <dl>
        {DIRECTIONS.map((direction, i) => (
          <div key={direction} class={direction}>
            <dt>{t[direction]}</dt>
            <dd>{staleSince.value ? '–' : format(agent.value?.[`${direction}BytesPerSecond`])}</dd>
            <dd class="hint">{t.peak(format(Math.max(0, ...rates.map((pair) => pair[i]!))))}</dd>
          </div>
        ))}
      </dl>
      <div class="plot" aria-hidden="true">
        <span>{format(top)}</span>
        <span>{format(top / 2)}</span>
        <svg
          viewBox={`${rates.length - 1 - width} -1 ${width} 1`}
          preserveAspectRatio="none"
          aria-hidden="true"
        >
          {DIRECTIONS.map((direction, i) => {
            const line = rates.map((pair, x) => `${x},${-pair[i]! / top}`).join(' ')
            return (
              <g key={direction} class={direction}>
                <polygon points={`0,0 ${line} ${rates.length - 1},0`} />
                <polyline points={line} />
              </g>
            )
          })}
        </svg>
      </div>
      <p class="details" aria-hidden="true" hidden={!!staleSince.value}>
        <span>{t.ago(formatDuration(Math.round((width * intervalSeconds) / 60) * 60))}</span>
        <span>{t.now}</span>
      </p>
    </div>
  )
}

/** Polls the agent. The result is null until it replies. */
function useStatistics(): Statistics | null {
  const [statistics, setStatistics] = useState<Statistics | null>(null)
  useEffect(() => {
    const intervalMs = dataSaverEnabled.value ? DATA_SAVER_POLL_INTERVAL_MS : POLL_INTERVAL_MS
    const poll = (): void => void query({ command: 'statistics' }).then(setStatistics, () => {})
    // Each reply starts the next wait, so no queries pile up while the agent is unreachable.
    const timer = setTimeout(poll, statistics === null ? 0 : intervalMs)
    return () => clearTimeout(timer)
  }, [statistics])
  return statistics
}
