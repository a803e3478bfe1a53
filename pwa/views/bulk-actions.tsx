// Bulk actions for the selected torrents.

import { SelectionButtons } from '../components/command-button.tsx'
import { IconButton } from '../components/icon.tsx'
import { lazyMessages } from '../state/lazy-messages.ts'
import { selectedTorrents, visibleSelectedTorrents } from '../state/selected.ts'
import { visibleTorrents } from '../state/store.ts'
import '../styles/screens.css'

export function BulkActions() {
  const t = lazyMessages.value
  const torrents = visibleSelectedTorrents()
  return (
    <section class="bulk-actions" aria-label={t.select}>
      <div class="field">
        <strong role="status">{t.selectedCount(torrents.length)}</strong>
        <button type="button" onClick={() => (selectedTorrents.value = new Set(visibleTorrents.value))}>
          {t.filter.all}
        </button>
        <IconButton icon="close" label={t.close} onClick={() => (selectedTorrents.value = null)} />
      </div>
      <div class="actions">
        <SelectionButtons torrents={torrents} />
      </div>
    </section>
  )
}
