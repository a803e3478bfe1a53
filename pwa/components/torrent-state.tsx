// A torrent's state as an icon and in words, and the torrents that wait to be added.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { isStopped } from '../model/selection.ts'
import { pendingNames } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { runAction } from '../state/selected.ts'
import { Icon, IconButton } from './icon.tsx'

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

export function PendingTorrents() {
  return pendingNames.value.map((name, i) => (
    <p key={i} class="pending">
      <Icon name="queued" /> <bdi>{name}</bdi> <small>{messages.value.waiting}</small>
    </p>
  ))
}
