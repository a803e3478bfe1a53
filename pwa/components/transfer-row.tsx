// A row of the torrent list: name, progress and a pause/resume button.

import { pending, send, showCommandError } from '../state/outbox.ts'
import { bytes, duration, percent, rate } from '../model/format.ts'
import { hasProblem, isUnknown } from '../model/selection.ts'
import { pick, picked } from '../state/selected.ts'
import { language, messages } from '../state/preferences.ts'
import { route, rowOf } from '../state/store.ts'
import { Icon } from './icon.tsx'

export function TransferRow({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)?.value
  if (row === undefined) return null
  const w = messages.value
  const isStopped = row.state === 'paused' || row.state === 'failed'
  const isPending = pending.value.has(infoHash)
  const name = row.name || infoHash
  const marks = picked.value
  const at = route.value
  return (
    <div class={`transfer ${row.state}`} data-trouble={hasProblem(row)} data-pending={isPending}>
      {marks === null ? null : (
        <label class="round">
          <input
            type="checkbox"
            aria-label={name}
            checked={marks.has(infoHash)}
            onClick={(event) => pick(infoHash, event.shiftKey)}
          />
        </label>
      )}
      <button
        type="button"
        class="round"
        hidden={marks !== null}
        aria-label={`${isStopped ? w.resume : w.pause}: ${name}`}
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
          pick(infoHash, event.shiftKey)
        }}
      >
        <bdi class="name">{name}</bdi>
        <progress value={row.progress} max={1} aria-label={w.orders.progress} />
        <span class="facts">
          <Facts infoHash={infoHash} />
        </span>
      </a>
    </div>
  )
}

function Facts({ infoHash }: { infoHash: string }) {
  const row = rowOf(infoHash)!.value
  const w = messages.value
  const locale = language.value
  if (pending.value.has(infoHash)) return <span>{w.waiting}</span>
  if (row.problem !== null) return <span class="problem">{row.problem}</span>
  if (row.state === 'metadata') return <span>{w.state.metadata}</span>
  if (isUnknown(row)) return [w.state[row.state], w.sizeUnknown].map((fact) => <span key={fact}>{fact}</span>)
  const size = bytes(row.sizeBytes, locale)
  const facts =
    row.progress >= 1
      ? [w.state[row.state], size, w.peers(row.peers)]
      : [row.state === 'downloading' ? '' : w.state[row.state], w.of(percent(row.progress, locale), size)]
  if (row.downBytesPerSecond > 0) facts.push(`↓ ${rate(row.downBytesPerSecond, locale)}`)
  if (row.upBytesPerSecond > 0) facts.push(`↑ ${rate(row.upBytesPerSecond, locale)}`)
  if (row.secondsLeft !== null && row.progress < 1) facts.push(w.left(duration(row.secondsLeft)))
  return facts.filter((fact) => fact !== '').map((fact) => <span key={fact}>{fact}</span>)
}
