// The transfers screen: the agent's torrents with search, sorting and filters.

import type { ComponentChildren } from 'preact'
import { IconButton } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { VirtualList } from '../components/list.tsx'
import { SearchField } from '../components/search-field.tsx'
import { Select } from '../components/select.tsx'
import { TransferRow } from '../components/transfer-row.tsx'
import { FILTERS, GROUPINGS } from '../model/selection.ts'
import { messages } from '../state/preferences.ts'
import { selectedTorrents } from '../state/selected.ts'
import {
  agent,
  changeSelection,
  filterCounts,
  groupCounts,
  selection,
  visibleTorrents,
} from '../state/store.ts'

/** Must match `--row-height` in the styles. */
const ROW_HEIGHT_REM = 5.25

async function loadBulkActions() {
  return (await import('./bulk-actions.tsx')).BulkActions
}

/** `children` appear above the list. */
export function Transfers({ children }: { children: ComponentChildren }) {
  const t = messages.value
  const keys = visibleTorrents.value
  const empty = filterCounts.value.all === 0
  return (
    <section aria-label={t.transfers}>
      <h1 class="visually-hidden">{t.transfers}</h1>
      {empty ? null : <Toolbar />}
      {children}
      {agent.value === null ? (
        <LoadingSkeleton />
      ) : empty ? (
        <EmptyListMessage />
      ) : keys.length === 0 ? (
        <p class="placeholder">{t.noResults}</p>
      ) : (
        <VirtualList
          keys={keys}
          rem={ROW_HEIGHT_REM}
          label={t.transfers}
          row={(key) => <TransferRow infoHash={key} />}
        />
      )}
      {selectedTorrents.value === null ? null : <Lazy load={loadBulkActions} />}
    </section>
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

/** Placeholder rows shown until the first state arrives. */
function LoadingSkeleton() {
  return (
    <div class="skeleton" aria-busy="true">
      {[62, 48, 71, 39, 55].map((width) => (
        <div key={width}>
          <i style={{ width: `${width}%` }} />
          <i />
        </div>
      ))}
    </div>
  )
}

function EmptyListMessage() {
  const t = messages.value
  return (
    <div class="empty">
      <svg viewBox="0 0 120 100" aria-hidden="true">
        <path d="M20 84c0-44 18-70 40-70s40 26 40 70z" />
        <path d="M31 50h58M25 67h70M41 33h38" />
        <path d="M52 84a8 10 0 0 1 16 0z" class="hive-entrance" />
      </svg>
      <h2>{t.emptyTitle}</h2>
      <p>{t.emptyText}</p>
    </div>
  )
}
