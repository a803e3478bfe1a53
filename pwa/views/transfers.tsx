// The transfers screen: the agent's torrents with search, sorting and filters.

import { FILTERS, ORDERS, type Order } from '../model/selection.ts'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { List } from '../components/list.tsx'
import { TransferRow } from '../components/transfer-row.tsx'
import { picked } from '../state/selected.ts'
import { messages } from '../state/preferences.ts'
import { agent, allLabels, filterCounts, selection, shown } from '../state/store.ts'

/** Must match `--row` in the styles. */
const ROW_REM = 5.25
const loadPicked = async () => (await import('./bulk-actions.tsx')).BulkActions

/** `beside` is true when a torrent is shown next to the list and provides the main heading. */
export function Transfers({ beside = false }: { beside?: boolean }) {
  const w = messages.value
  const keys = shown.value
  const empty = filterCounts.value.all === 0
  return (
    <section aria-label={w.transfers}>
      {beside ? null : <h1 class="unseen">{w.transfers}</h1>}
      {empty ? null : <Toolbar />}
      {agent.value === null ? (
        <Skeleton />
      ) : empty ? (
        <Empty />
      ) : keys.length === 0 ? (
        <p class="nothing">{w.nothingFound}</p>
      ) : (
        <List keys={keys} rem={ROW_REM} label={w.transfers} row={(key) => <TransferRow infoHash={key} />} />
      )}
      {picked.value === null ? null : <Lazy load={loadPicked} />}
    </section>
  )
}

function Toolbar() {
  const w = messages.value
  const { order, search } = selection.value
  return (
    <div class="choice">
      <label class="search">
        <Icon name="search" />
        <input
          type="search"
          value={search}
          placeholder={w.search}
          aria-label={w.search}
          aria-keyshortcuts="Control+K"
          title="Ctrl K"
          onInput={({ currentTarget }) => {
            selection.value = { ...selection.value, search: currentTarget.value }
          }}
        />
      </label>
      <select
        aria-label={w.order}
        value={order}
        onChange={({ currentTarget }) => {
          selection.value = { ...selection.value, order: currentTarget.value as Order }
        }}
      >
        {ORDERS.map((each) => (
          <option key={each} value={each}>
            {w.orders[each]}
          </option>
        ))}
      </select>
      <button
        type="button"
        class="round"
        aria-label={w.select}
        title={w.select}
        aria-pressed={picked.value !== null}
        onClick={() => {
          picked.value = picked.value === null ? new Set() : null
        }}
      >
        <Icon name="select" />
      </button>
      <Chips />
    </div>
  )
}

/** Filter buttons for states and labels. */
function Chips() {
  const w = messages.value
  const { filter, label } = selection.value
  return (
    <fieldset class="chips">
      {FILTERS.filter((each) => each === 'all' || each === filter || filterCounts.value[each] > 0).map(
        (each) => (
          <button
            key={each}
            type="button"
            aria-pressed={each === filter}
            onClick={() => {
              selection.value = { ...selection.value, filter: each }
            }}
          >
            {w.filter[each]} <small>{filterCounts.value[each]}</small>
          </button>
        ),
      )}
      {allLabels.value.map((each) => (
        <button
          key={each}
          type="button"
          class="label"
          aria-pressed={each === label}
          onClick={() => {
            selection.value = { ...selection.value, label: each === label ? null : each }
          }}
        >
          <bdi>{each}</bdi>
        </button>
      ))}
    </fieldset>
  )
}

/** Placeholder rows shown until the first state arrives. */
const Skeleton = () => (
  <div class="skeleton" aria-busy="true">
    {[62, 48, 71, 39, 55].map((width) => (
      <div key={width}>
        <i style={{ width: `${width}%` }} />
        <i />
      </div>
    ))}
  </div>
)

function Empty() {
  const w = messages.value
  return (
    <div class="empty">
      <svg viewBox="0 0 120 100" aria-hidden="true">
        <path d="M20 84c0-44 18-70 40-70s40 26 40 70z" />
        <path d="M31 50h58M25 67h70M41 33h38" />
        <path d="M52 84a8 10 0 0 1 16 0z" class="door" />
      </svg>
      <h2>{w.emptyTitle}</h2>
      <p>{w.emptyText}</p>
    </div>
  )
}
