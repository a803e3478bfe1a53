// A row of the torrent list: name, progress and a pause/resume button.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { shareRatioOf } from '@skep/wire/agent/seeding.ts'
import type { ComponentChildren } from 'preact'
import { formatBytes, formatDuration, formatPercent, formatRate, formatRatio } from '../model/format.ts'
import { hasProblem, isSizeUnknown, isStopped } from '../model/selection.ts'
import { pendingInfoHashes } from '../state/outbox.ts'
import { language, messages } from '../state/preferences.ts'
import { openDialog, selectedTorrents, toggleSelected, visibleSelectedTorrents } from '../state/selected.ts'
import { rowOf, staleSince } from '../state/store.ts'
import { describeProblem, describeState, StateButton } from './torrent-state.tsx'

export function TransferRow({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)?.value
  if (row === undefined) return null
  const marks = selectedTorrents.value
  return (
    <div class={`transfer ${row.state}`} data-error={hasProblem(row)}>
      {marks === null ? (
        <StateButton row={row} />
      ) : (
        <label class="icon-button">
          <input
            type="checkbox"
            aria-label={row.name || infoHash}
            checked={marks.has(infoHash)}
            onClick={(event) => toggleSelected(infoHash, event.shiftKey)}
          />
        </label>
      )}
      <a
        href={`#/torrent/${infoHash}`}
        onContextMenu={(event) => {
          event.preventDefault()
          openDialog('menu', marks?.has(infoHash) ? visibleSelectedTorrents() : [infoHash])
        }}
        onClick={(event) => {
          if (marks === null && !event.ctrlKey && !event.metaKey) return
          event.preventDefault()
          toggleSelected(infoHash, event.shiftKey)
        }}
      >
        <RowSummary
          row={row}
          isLive={!staleSince.value}
          status={pendingInfoHashes.value.has(infoHash) ? messages.value.waiting : null}
        />
      </a>
    </div>
  )
}

/** A torrent's name and progress, and then `children` and its facts. A `status` replaces the facts. */
export function RowSummary({
  row,
  isLive,
  status,
  children,
}: {
  row: TorrentRow
  isLive: boolean
  status: string | null
  children?: ComponentChildren
}) {
  const t = messages.value
  return (
    <>
      <bdi class="name">{row.name || row.infoHash}</bdi>
      <progress value={row.progress} max={1} aria-label={t.orders.progress} />
      <span class="details">{describeSize(row)}</span>
      <span class="details facts-line">
        {children}
        {(status ? [status] : factsOf(row, isLive)).map((fact) => fact && <span key={fact}>{fact}</span>)}
      </span>
    </>
  )
}

/** Returns a torrent's size, and how much of it is complete. */
export function describeSize(row: TorrentRow): string {
  if (isSizeUnknown(row)) return messages.value.sizeUnknown
  const size = formatBytes(row.sizeBytes, language.value)
  return row.progress < 1
    ? messages.value.partOfTotal(formatPercent(row.progress, language.value), size)
    : size
}

/** Returns the facts in the order of their importance, because those that do not fit are hidden. */
function factsOf(row: TorrentRow, isLive: boolean): (string | false)[] {
  const t = messages.value
  const { state, downBytesPerSecond: down, upBytesPerSecond: up, secondsLeft } = row
  const problem = describeProblem(row)
  if (problem !== null) return [problem]
  const words = describeState(row) + (state === 'queued' && row.queuePosition ? ` #${row.queuePosition}` : '')
  return [
    (words !== t.state.downloading || down === 0) && words,
    down > 0 && `↓ ${formatRate(down, language.value)}`,
    isLive && !isStopped(row) && state !== 'queued' && t.peers(row.peers),
    secondsLeft !== null && row.progress < 1 && t.timeLeft(formatDuration(secondsLeft)),
    up > 0 && `↑ ${formatRate(up, language.value)}`,
    row.progress >= 1 && `${t.orders.ratio} ${formatRatio(shareRatioOf(row), language.value)}`,
  ]
}
