// Bulk actions for the selected torrents.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { ActionButton } from '../components/command-button.tsx'
import { Icon } from '../components/icon.tsx'
import { Labels } from '../components/forms/labels.tsx'
import { Rate } from '../components/forms/rate.tsx'
import { Remove } from '../components/remove.tsx'
import { picked } from '../state/selected.ts'
import { messages } from '../state/preferences.ts'
import { rowOf, shown } from '../state/store.ts'
import '../styles/screens.css'

export function BulkActions() {
  const w = messages.value
  const rows = [...(picked.value ?? [])].flatMap((infoHash) => rowOf(infoHash)?.value ?? [])
  const torrents = rows.map(({ infoHash }) => infoHash)
  const limit = (rates: { down?: number | null; up?: number | null }): void =>
    void send({ command: 'limit', torrents, ...rates }).catch(showCommandError)
  return (
    <section class="picked" aria-label={w.select}>
      <div class="field">
        <strong role="status">{w.picked(rows.length)}</strong>
        <button type="button" onClick={() => (picked.value = new Set(shown.value))}>
          {w.filter.all}
        </button>
        <button type="button" class="round" aria-label={w.close} onClick={() => (picked.value = null)}>
          <Icon name="close" />
        </button>
      </div>
      <div class="actions">
        <ActionButton command="resume" name={w.resume} torrents={torrents} />
        <ActionButton command="pause" name={w.pause} torrents={torrents} />
        <ActionButton command="verify" name={w.verify} torrents={torrents} />
        <Remove
          torrents={torrents}
          name={rows.length === 1 ? rows[0]!.name : w.picked(rows.length)}
          done={() => (picked.value = null)}
        />
      </div>
      {rows.length === 0 ? null : (
        <>
          <Labels torrents={torrents} labels={[...new Set(rows.flatMap(({ labels }) => labels))]} />
          <Rate name={w.down} value={common(rows, 'downLimit')} choose={(down) => limit({ down })} />
          <Rate name={w.up} value={common(rows, 'upLimit')} choose={(up) => limit({ up })} />
        </>
      )}
    </section>
  )
}

/** Returns the limit that all rows share, or undefined if they differ. */
function common(rows: readonly TorrentRow[], limit: 'downLimit' | 'upLimit'): number | null | undefined {
  const first = rows[0]![limit]
  return rows.every((row) => row[limit] === first) ? first : undefined
}
