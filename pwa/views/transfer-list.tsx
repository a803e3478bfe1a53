// The agent's torrents in a narrow window, with search, sorting and filters.

import type { ComponentChildren } from 'preact'
import { IconButton } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { VirtualList } from '../components/list.tsx'
import { SearchField } from '../components/search-field.tsx'
import { Select } from '../components/select.tsx'
import { PendingTorrents } from '../components/torrent-state.tsx'
import { TransferRow } from '../components/transfer-row.tsx'
import { FILTERS, GROUPINGS } from '../model/selection.ts'
import { messages } from '../state/preferences.ts'
import { selectedTorrents } from '../state/selected.ts'
import { changeSelection, filterCounts, groupCounts, selection, visibleTorrents } from '../state/store.ts'

async function loadBulkActions() {
  return (await import('./bulk-actions.tsx')).BulkActions
}

/** `children` appear above the list. */
export function TransferList({ children }: { children: ComponentChildren }) {
  const t = messages.value
  const keys = visibleTorrents.value
  return (
    <>
      <Toolbar />
      {children}
      <PendingTorrents />
      {keys.length === 0 ? (
        <p class="placeholder">{t.noResults}</p>
      ) : (
        <VirtualList keys={keys} label={t.transfers} row={(key) => <TransferRow infoHash={key} />} />
      )}
      {selectedTorrents.value && <Lazy load={loadBulkActions} />}
    </>
  )
}

function Toolbar() {
  const t = messages.value
  const { order } = selection.value
  return (
    <div class="toolbar">
      <SearchField />
      <Select
        name={t.sortBy}
        value={order}
        choices={t.orders}
        onChange={(order) => changeSelection({ order, isReversed: false })}
      />
      <IconButton
        icon="select"
        label={t.select}
        title={t.select}
        aria-pressed={selectedTorrents.value !== null}
        onClick={() => {
          selectedTorrents.value = selectedTorrents.value === null ? new Set() : null
        }}
      />
      <FilterChips />
    </div>
  )
}

/** Filter buttons for states, categories and labels. A tracker appears only while it is selected. */
function FilterChips() {
  const t = messages.value
  const { filter } = selection.value
  return (
    <fieldset class="chips">
      {FILTERS.filter((other) => other === 'all' || other === filter || filterCounts.value[other] > 0).map(
        (option) => (
          <button
            key={option}
            type="button"
            aria-pressed={option === filter}
            onClick={() => changeSelection({ filter: option })}
          >
            {t.filter[option]} <small>{filterCounts.value[option]}</small>
          </button>
        ),
      )}
      {GROUPINGS.flatMap((grouping) => {
        const chosen = selection.value[grouping]
        return [...groupCounts.value[grouping].keys()]
          .filter((name) => name === chosen || (name !== '' && grouping !== 'tracker'))
          .map((name) => (
            <button
              key={`${grouping} ${name}`}
              type="button"
              class={grouping}
              aria-pressed={name === chosen}
              onClick={() => changeSelection({ [grouping]: name === chosen ? null : name })}
            >
              <bdi>{name || t.none}</bdi>
            </button>
          ))
      })}
    </fieldset>
  )
}
