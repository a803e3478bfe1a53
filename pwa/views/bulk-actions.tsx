// Bulk actions for the selected torrents.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { ActionButton } from '../components/command-button.tsx'
import { Labels } from '../components/forms/labels.tsx'
import { RateLimitSelect } from '../components/forms/rate.tsx'
import { Icon } from '../components/icon.tsx'
import { Remove } from '../components/remove.tsx'
import { send, showCommandError } from '../state/outbox.ts'
import { messages } from '../state/preferences.ts'
import { selectedTorrents } from '../state/selected.ts'
import { rowOf, visibleTorrents } from '../state/store.ts'
import '../styles/screens.css'

export function BulkActions() {
  const t = messages.value
  const rows = [...(selectedTorrents.value ?? [])].flatMap((infoHash) => rowOf(infoHash)?.value ?? [])
  const torrents = rows.map(({ infoHash }) => infoHash)
  const limit = (rates: { down?: number | null; up?: number | null }): void =>
    void send({ command: 'limit', torrents, ...rates }).catch(showCommandError)
  return (
    <section class="bulk-actions" aria-label={t.select}>
      <div class="field">
        <strong role="status">{t.selectedCount(rows.length)}</strong>
        <button type="button" onClick={() => (selectedTorrents.value = new Set(visibleTorrents.value))}>
          {t.filter.all}
        </button>
        <button
          type="button"
          class="icon-button"
          aria-label={t.close}
          onClick={() => (selectedTorrents.value = null)}
        >
          <Icon name="close" />
        </button>
      </div>
      <div class="actions">
        <ActionButton command="resume" name={t.resume} torrents={torrents} />
        <ActionButton command="pause" name={t.pause} torrents={torrents} />
        <ActionButton command="verify" name={t.verify} torrents={torrents} />
        <Remove
          torrents={torrents}
          name={rows.length === 1 ? rows[0]!.name : t.selectedCount(rows.length)}
          onDone={() => (selectedTorrents.value = null)}
        />
      </div>
      {rows.length === 0 ? null : (
        <>
          <Labels torrents={torrents} labels={[...new Set(rows.flatMap(({ labels }) => labels))]} />
          <RateLimitSelect
            name={t.down}
            value={commonRateLimit(rows, 'downLimit')}
            onChange={(down) => limit({ down })}
          />
          <RateLimitSelect
            name={t.up}
            value={commonRateLimit(rows, 'upLimit')}
            onChange={(up) => limit({ up })}
          />
        </>
      )}
    </section>
  )
}

/** Returns the limit that all rows share, or undefined if they differ. */
function commonRateLimit(
  rows: readonly TorrentRow[],
  limit: 'downLimit' | 'upLimit',
): number | null | undefined {
  const first = rows[0]![limit]
  return rows.every((row) => row[limit] === first) ? first : undefined
}
