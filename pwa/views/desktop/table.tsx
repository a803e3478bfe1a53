// The transfers screen in a wide window: a toolbar and a table that renders only the rows in view.

import type { ComponentChildren } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { SelectionButtons } from '../../components/command-button.tsx'
import { Icon } from '../../components/icon.tsx'
import { Lazy } from '../../components/lazy.tsx'
import { SearchField } from '../../components/search-field.tsx'
import { widthStyle } from '../../components/table/column-widths.ts'
import { Heading } from '../../components/table/heading.tsx'
import { PendingTorrents } from '../../components/torrent-state.tsx'
import { hasProblem } from '../../model/selection.ts'
import { pendingNames } from '../../state/outbox.ts'
import { language, messages } from '../../state/preferences.ts'
import { openDialog, selectedTorrents, visibleSelectedTorrents } from '../../state/selected.ts'
import { changeSelection, route, rowOf, selection, visibleTorrents } from '../../state/store.ts'
import { viewState } from '../../storage/view-state.ts'
import { COLUMNS, type ColumnName, visibleColumns } from './columns.tsx'
import { cursor, openContextMenu, openDetails, rowElementId, selectRow } from './cursor.ts'

export { Sidebar } from './sidebar.tsx'

/** Must match the height of the cells in desktop.css. */
const ROW_HEIGHT_REM = 1.75
/** Number of extra rows rendered beyond each edge. */
const OVERSCAN_ROWS = 8

async function loadColumnPicker() {
  return (await import('./column-picker.tsx')).ColumnPicker
}

/** `children` appear in the status bar. */
export function TransferTable({ children }: { children: ComponentChildren }) {
  const t = messages.value
  const torrents = visibleSelectedTorrents()
  const count = visibleTorrents.value.length
  return (
    <section class="table-pane" aria-label={t.transfers}>
      {route.value.screen !== 'torrent' && <h1 class="visually-hidden">{t.transfers}</h1>}
      <div class="table-toolbar">
        <SelectionButtons torrents={torrents} />
        <SearchField />
        <button type="button" popovertarget="columns">
          <Icon name="columns" /> {t.chooseColumns}
        </button>
      </div>
      <Table />
      <div class="table-status">
        <span role="status">
          {torrents.length > 0 ? t.selectedOf(torrents.length, count) : t.selectedCount(count)}
        </span>
        {children}
        <button type="button" onClick={() => openDialog('shortcuts', [])}>
          {t.shortcuts}
        </button>
        <fieldset id="columns" popover="auto" aria-label={t.chooseColumns}>
          <Lazy load={loadColumnPicker} />
        </fieldset>
      </div>
    </section>
  )
}

/** Returns the range of rows to render, and keeps the cursor's row in view. Pending rows come first. */
function useVisibleRange() {
  const scroller = useRef<HTMLDivElement>(null)
  const [{ from, to }, setRange] = useState({ from: 0, to: 40 })
  const rowHeight = (): number =>
    ROW_HEIGHT_REM * Number.parseFloat(getComputedStyle(document.documentElement).fontSize)
  useLayoutEffect(() => {
    const element = scroller.current!
    const update = (): void => {
      viewState.top = element.scrollTop
      const first = Math.floor(element.scrollTop / rowHeight()) - pendingNames.value.length
      setRange({
        from: Math.max(0, first - OVERSCAN_ROWS),
        to: Math.max(0, first) + Math.ceil(element.clientHeight / rowHeight()) + OVERSCAN_ROWS,
      })
    }
    element.scrollTop = viewState.top
    element.addEventListener('scroll', update, { passive: true })
    const observer = new ResizeObserver(update)
    observer.observe(element)
    if (document.activeElement === document.body)
      element.querySelector('table')!.focus({ preventScroll: true })
    return () => observer.disconnect()
  }, [])
  useLayoutEffect(() => {
    const element = scroller.current!
    const index = visibleTorrents.value.indexOf(cursor.value)
    const top = (index + pendingNames.value.length) * rowHeight()
    // The header takes the height of one row.
    if (index >= 0)
      element.scrollTop = Math.min(
        top,
        Math.max(element.scrollTop, top + 2 * rowHeight() - element.clientHeight),
      )
  }, [cursor.value, route.value.screen])
  return { scroller, from, to }
}

function Table() {
  const t = messages.value
  const keys = visibleTorrents.value
  const columns = visibleColumns.value
  const range = useVisibleRange()
  const [keyboard, setKeyboard] = useState<typeof import('./keyboard.ts')>()
  useEffect(() => void import('./keyboard.ts').then(setKeyboard, () => {}), [])
  const from = Math.min(range.from, keys.length)
  const rendered = keys.slice(from, range.to)
  const spacer = (rows: number) => (
    <tbody aria-hidden="true">
      <tr style={{ height: `${rows * ROW_HEIGHT_REM}rem` }} />
    </tbody>
  )
  return (
    <div class="table-scroller" ref={range.scroller}>
      <PendingTorrents />
      <table
        // biome-ignore lint/a11y/noNoninteractiveElementToInteractiveRole: the ARIA grid pattern uses a table
        role="grid"
        tabIndex={0}
        aria-label={t.transfers}
        aria-multiselectable="true"
        aria-rowcount={keys.length + 1}
        aria-activedescendant={rendered.includes(cursor.value) ? rowElementId(cursor.value) : undefined}
        onKeyDown={(event) => keyboard?.handleTableKey(event)}
      >
        <thead {...keyboard?.RESIZE_HANDLERS}>
          <tr aria-rowindex={1}>
            {columns.map((name) => (
              <HeaderCell key={name} name={name} />
            ))}
          </tr>
        </thead>
        {spacer(from)}
        <tbody>
          {rendered.map((infoHash, i) => (
            <Row key={infoHash} infoHash={infoHash} index={from + i} />
          ))}
        </tbody>
        {spacer(keys.length - from - rendered.length)}
      </table>
      {keys.length === 0 && <p class="placeholder">{t.noResults}</p>}
    </div>
  )
}

function HeaderCell({ name }: { name: ColumnName }) {
  const { order, isReversed = false } = selection.value
  const [rem, kind] = COLUMNS[name]
  const direction = kind.includes('descending') === isReversed ? 'ascending' : 'descending'
  return (
    <Heading
      column={name}
      kind={kind}
      rem={rem}
      sort={order === name ? direction : undefined}
      onSort={() => changeSelection({ order: name, isReversed: order === name && !isReversed })}
    >
      {messages.value.columns[name]}
    </Heading>
  )
}

function Row({ infoHash, index }: { infoHash: string; index: number }) {
  const row = rowOf(infoHash)?.value
  if (row === undefined) return null
  const click = (event: MouseEvent): void => {
    const target = event.target as Element
    target.closest('table')!.focus({ preventScroll: true })
    if (target.closest('button')) return
    event.preventDefault()
    selectRow(infoHash, event)
    if (target.closest('a') && !(event.shiftKey || event.ctrlKey || event.metaKey)) openDetails(infoHash)
  }
  return (
    <tr
      id={rowElementId(infoHash)}
      class={row.state}
      data-error={hasProblem(row)}
      data-cursor={cursor.value === infoHash}
      aria-rowindex={index + 2}
      aria-selected={selectedTorrents.value?.has(infoHash) ?? false}
      onClick={click}
      onDblClick={() => openDetails(infoHash)}
      onContextMenu={(event) => openContextMenu(infoHash, event)}
    >
      {visibleColumns.value.map((name) => {
        const [, kind, cell] = COLUMNS[name]
        const content = cell(row, language.value)
        return (
          <td
            key={name}
            class={kind}
            data-column={name}
            style={widthStyle(name)}
            title={kind === 'text' && typeof content === 'string' ? content : undefined}
          >
            {content}
          </td>
        )
      })}
    </tr>
  )
}
