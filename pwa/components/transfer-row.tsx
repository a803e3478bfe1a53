// A row of the torrent list: name, progress and a pause/resume button.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { formatBytes, formatDuration, formatPercent, formatRate } from '../model/format.ts'
import { hasProblem, isSizeUnknown, isStopped } from '../model/selection.ts'
import { pendingInfoHashes } from '../state/outbox.ts'
import { language, messages } from '../state/preferences.ts'
import { runAction, selectedTorrents, toggleSelected } from '../state/selected.ts'
import { route, rowOf } from '../state/store.ts'
import { IconButton } from './icon.tsx'

export function TransferRow({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)?.value
  if (row === undefined) return null
  const t = messages.value
  const isPending = pendingInfoHashes.value.has(infoHash)
  const name = row.name || infoHash
  const marks = selectedTorrents.value
  const at = route.value
  return (
    <div class={`transfer ${row.state}`} data-error={hasProblem(row)} data-pending={isPending}>
      {marks === null ? null : (
        <label class="icon-button">
          <input
            type="checkbox"
            aria-label={name}
            checked={marks.has(infoHash)}
            onClick={(event) => toggleSelected(infoHash, event.shiftKey)}
          />
        </label>
      )}
      {marks === null && <StateButton row={row} />}
      <a
        href={`#/torrent/${infoHash}`}
        aria-current={at.screen === 'torrent' && at.infoHash === infoHash ? 'true' : undefined}
        onClick={(event) => {
          if (marks === null && !event.ctrlKey && !event.metaKey) return
          event.preventDefault()
          toggleSelected(infoHash, event.shiftKey)
        }}
      >
        <bdi class="name">{name}</bdi>
        <progress value={row.progress} max={1} aria-label={t.orders.progress} />
        <span class="details">{isPending ? <span>{t.waiting}</span> : <RowFacts row={row} />}</span>
      </a>
    </div>
  )
}

/** A running torrent shows what it does, because a pause symbol would make it look paused. */
export const STATE_ICONS = {
  metadata: 'down',
  downloading: 'down',
  stalled: 'down',
  checking: 'verify',
  seeding: 'up',
  queued: 'queued',
  paused: 'resume',
  failed: 'trouble',
} as const

/** A button that shows a torrent's state, and pauses or resumes it. */
export function StateButton({ row, tabIndex }: { row: TorrentRow; tabIndex?: number }) {
  const action = isStopped(row) ? 'resume' : 'pause'
  return (
    <IconButton
      icon={STATE_ICONS[row.state]}
      tabIndex={tabIndex}
      title={messages.value[action]}
      label={`${messages.value[action]}: ${row.name || row.infoHash}`}
      onClick={() => runAction(action, [row.infoHash])}
    />
  )
}

/** Returns a torrent's state in words, with a force start, a reached goal, a tracker's refusal or doubt. */
export function describeState(row: TorrentRow): string {
  const t = messages.value
  if (row.goalReached && row.state === 'paused') return t.goalReached
  return [
    row.trackerError && `${t.columns.tracker}: ${row.trackerError}`,
    row.isDoubted && t.doubted,
    row.forced && !isStopped(row) ? t.forced(t.state[row.state]) : t.state[row.state],
  ]
    .filter(Boolean)
    .join(' · ')
}

/** The line below a torrent's name: its problem, or its state, size and rates. */
export function RowFacts({ row }: { row: TorrentRow }) {
  const t = messages.value
  const locale = language.value
  if (row.problem !== null) return <span class="problem">{row.problem}</span>
  if (row.state === 'metadata') return <span>{describeState(row)}</span>
  if (isSizeUnknown(row))
    return [describeState(row), t.sizeUnknown].map((fact) => <span key={fact}>{fact}</span>)
  const state =
    describeState(row) + (row.state === 'queued' && row.queuePosition ? ` #${row.queuePosition}` : '')
  const size = formatBytes(row.sizeBytes, locale)
  const details =
    row.progress >= 1
      ? [state, size, t.peers(row.peers)]
      : [
          state === t.state.downloading && row.downBytesPerSecond > 0 ? '' : state,
          t.partOfTotal(formatPercent(row.progress, locale), size),
        ]
  if (row.downBytesPerSecond > 0) details.push(`↓ ${formatRate(row.downBytesPerSecond, locale)}`)
  if (row.upBytesPerSecond > 0) details.push(`↑ ${formatRate(row.upBytesPerSecond, locale)}`)
  if (row.secondsLeft !== null && row.progress < 1) details.push(t.timeLeft(formatDuration(row.secondsLeft)))
  return details.filter((fact) => fact !== '').map((fact) => <span key={fact}>{fact}</span>)
}
