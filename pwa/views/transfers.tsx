// The transfers screen: the agent's torrents with search, sorting and filters.

import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { VirtualList } from '../components/list.tsx'
import { TransferRow } from '../components/transfer-row.tsx'
import { FILTERS, type Order, SORT_ORDERS } from '../model/selection.ts'
import { messages } from '../state/preferences.ts'
import { selectedTorrents } from '../state/selected.ts'
import { agent, allLabels, filterCounts, selection, visibleTorrents } from '../state/store.ts'

/** Must match `--row-height` in the styles. */
const ROW_HEIGHT_REM = 5.25
const loadBulkActions = async () => (await import('./bulk-actions.tsx')).BulkActions

/** `isSplitView` is true when a torrent is shown next to the list and provides the main heading. */
export function Transfers({ isSplitView = false }: { isSplitView?: boolean }) {
  const t = messages.value
  const keys = visibleTorrents.value
  const empty = filterCounts.value.all === 0
  return (
    <section aria-label={t.transfers}>
      {isSplitView ? null : <h1 class="visually-hidden">{t.transfers}</h1>}
      {empty ? null : <Toolbar />}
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
  const { order, search } = selection.value
  return (
    <div class="toolbar">
      <label class="search">
        <Icon name="search" />
        <input
          type="search"
          value={search}
          placeholder={t.search}
          aria-label={t.search}
          aria-keyshortcuts="Control+K"
          title="Ctrl K"
          onInput={({ currentTarget }) => {
            selection.value = { ...selection.value, search: currentTarget.value }
          }}
        />
      </label>
      <select
        aria-label={t.sortBy}
        value={order}
        onChange={({ currentTarget }) => {
          selection.value = { ...selection.value, order: currentTarget.value as Order }
        }}
      >
        {SORT_ORDERS.map((order) => (
          <option key={order} value={order}>
            {t.orders[order]}
          </option>
        ))}
      </select>
      <button
        type="button"
        class="icon-button"
        aria-label={t.select}
        title={t.select}
        aria-pressed={selectedTorrents.value !== null}
        onClick={() => {
          selectedTorrents.value = selectedTorrents.value === null ? new Set() : null
        }}
      >
        <Icon name="select" />
      </button>
      <FilterChips />
    </div>
  )
}

/** Filter buttons for states and labels. */
function FilterChips() {
  const t = messages.value
  const { filter, label } = selection.value
  return (
    <fieldset class="chips">
      {FILTERS.filter((other) => other === 'all' || other === filter || filterCounts.value[other] > 0).map(
        (option) => (
          <button
            key={option}
            type="button"
            aria-pressed={option === filter}
            onClick={() => {
              selection.value = { ...selection.value, filter: option }
            }}
          >
            {t.filter[option]} <small>{filterCounts.value[option]}</small>
          </button>
        ),
      )}
      {allLabels.value.map((candidate) => (
        <button
          key={candidate}
          type="button"
          class="label"
          aria-pressed={candidate === label}
          onClick={() => {
            selection.value = { ...selection.value, label: candidate === label ? null : candidate }
          }}
        >
          <bdi>{candidate}</bdi>
        </button>
      ))}
    </fieldset>
  )
}

/** Placeholder rows shown until the first state arrives. */
const LoadingSkeleton = () => (
  <div class="skeleton" aria-busy="true">
    {[62, 48, 71, 39, 55].map((width) => (
      <div key={width}>
        <i style={{ width: `${width}%` }} />
        <i />
      </div>
    ))}
  </div>
)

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
