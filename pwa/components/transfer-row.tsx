// A row of the torrent list: name, progress and a pause/resume button.

import { formatBytes, formatDuration, formatPercent, formatRate } from '../model/format.ts'
import { hasProblem, isSizeUnknown } from '../model/selection.ts'
import { pendingInfoHashes, send, showCommandError } from '../state/outbox.ts'
import { language, messages } from '../state/preferences.ts'
import { selectedTorrents, toggleSelected } from '../state/selected.ts'
import { route, rowOf } from '../state/store.ts'
import { Icon } from './icon.tsx'

export function TransferRow({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)?.value
  if (row === undefined) return null
  const t = messages.value
  const isStopped = row.state === 'paused' || row.state === 'failed'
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
      <button
        type="button"
        class="icon-button"
        hidden={marks !== null}
        aria-label={`${isStopped ? t.resume : t.pause}: ${name}`}
        onClick={() =>
          void send({ command: isStopped ? 'resume' : 'pause', torrents: [infoHash] }).catch(showCommandError)
        }
      >
        <Icon name={isStopped ? 'resume' : row.state === 'seeding' ? 'up' : 'pause'} />
      </button>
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
        <span class="details">
          <Details infoHash={infoHash} />
        </span>
      </a>
    </div>
  )
}

function Details({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)!.value
  const t = messages.value
  const locale = language.value
  if (pendingInfoHashes.value.has(infoHash)) return <span>{t.waiting}</span>
  if (row.problem !== null) return <span class="problem">{row.problem}</span>
  if (row.state === 'metadata') return <span>{t.state.metadata}</span>
  if (isSizeUnknown(row))
    return [t.state[row.state], t.sizeUnknown].map((fact) => <span key={fact}>{fact}</span>)
  const size = formatBytes(row.sizeBytes, locale)
  const details =
    row.progress >= 1
      ? [t.state[row.state], size, t.peers(row.peers)]
      : [
          row.state === 'downloading' ? '' : t.state[row.state],
          t.partOfTotal(formatPercent(row.progress, locale), size),
        ]
  if (row.downBytesPerSecond > 0) details.push(`↓ ${formatRate(row.downBytesPerSecond, locale)}`)
  if (row.upBytesPerSecond > 0) details.push(`↑ ${formatRate(row.upBytesPerSecond, locale)}`)
  if (row.secondsLeft !== null && row.progress < 1) details.push(t.timeLeft(formatDuration(row.secondsLeft)))
  return details.filter((fact) => fact !== '').map((fact) => <span key={fact}>{fact}</span>)
}
