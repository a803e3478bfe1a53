// Bulk actions for the selected torrents.

import type { TorrentRow } from '@skep/wire/control.ts'
import { send, showCommandError } from '../commands.ts'
import { ActionButton } from '../parts/act.tsx'
import { Icon } from '../parts/icon.tsx'
import { Labels } from '../parts/labels.tsx'
import { Rate } from '../parts/rate.tsx'
import { Remove } from '../parts/remove.tsx'
import { picked } from '../picked.ts'
import { messages } from '../preferences.ts'
import { rowOf, shown } from '../store.ts'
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
