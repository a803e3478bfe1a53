// Bulk actions for the selected torrents.

import { ActionButton, DialogButton } from '../components/command-button.tsx'
import { Icon } from '../components/icon.tsx'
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
        <ActionButton action="resume" torrents={torrents} />
        <ActionButton action="pause" torrents={torrents} />
        <DialogButton kind="remove" torrents={torrents} />
        <DialogButton kind="menu" torrents={torrents} />
      </div>
    </section>
  )
}
