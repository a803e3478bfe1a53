// Keyboard shortcuts of the torrent table. They load after the table is shown.

import { isStopped } from '../../model/selection.ts'
import { openDialog, runAction, selectedTorrents, visibleSelectedTorrents } from '../../state/selected.ts'
import { route, rowOf, visibleTorrents } from '../../state/store.ts'
import { cursor, openDetails, rowElementId, selectRow } from './cursor.ts'

export { RESIZE_HANDLERS } from '../../components/table/resize.ts'

const ROWS_PER_PAGE = 20
const CURSOR_STEPS: Readonly<Record<string, number>> = {
  ArrowUp: -1,
  ArrowDown: 1,
  PageUp: -ROWS_PER_PAGE,
  PageDown: ROWS_PER_PAGE,
  Home: -Infinity,
  End: Infinity,
}
const DIALOG_KEYS = {
  Delete: 'remove',
  Backspace: 'remove',
  c: 'category',
  l: 'options',
  m: 'move',
  '?': 'shortcuts',
} as const

/** Handles a key while the table has the focus. Single letters apply nowhere else (WCAG 2.1.4). */
export function handleTableKey(event: KeyboardEvent): void {
  const isOnHeader = (event.target as Element).closest('th') !== null
  if (isOnHeader && (event.key === 'Enter' || event.key === ' ')) return
  if (runShortcut(event)) event.preventDefault()
}

/**
 * Selects the torrent whose details were opened without the table, as by Back or Add. The toolbar would
 * otherwise act on another torrent than the one shown.
 */
export function selectShownTorrent(infoHash: string): void {
  if (!location.hash.includes(infoHash) || selectedTorrents.value?.has(infoHash)) return
  selectedTorrents.value = null
  selectRow(infoHash, { ctrlKey: true })
}

/** Returns false if the key is not a shortcut. */
function runShortcut({ key, shiftKey, altKey, ctrlKey, metaKey }: KeyboardEvent): boolean {
  const keys = visibleTorrents.value
  const torrents = visibleSelectedTorrents()
  const step = CURSOR_STEPS[key]
  if (ctrlKey || metaKey) {
    if (key === 'a') selectedTorrents.value = new Set(keys)
    return key === 'a'
  }
  if (altKey) {
    if (step === -1) runAction(shiftKey ? 'top' : 'up', torrents)
    if (step === 1) runAction(shiftKey ? 'bottom' : 'down', torrents)
    return step === -1 || step === 1
  }
  if (step !== undefined) {
    const next = keys[Math.max(0, Math.min(keys.length - 1, keys.indexOf(cursor.value) + step))]
    if (next !== undefined) selectRow(next, { shiftKey })
  } else if (key in DIALOG_KEYS) openDialog(DIALOG_KEYS[key as keyof typeof DIALOG_KEYS], torrents)
  else if (key === 'ContextMenu' || (key === 'F10' && shiftKey))
    openDialog('menu', torrents, document.getElementById(rowElementId(cursor.value)) ?? undefined)
  else return runPlainShortcut(key, torrents)
  return true
}

function runPlainShortcut(key: string, torrents: readonly string[]): boolean {
  const [first] = torrents
  const shortcut = {
    ' ': () =>
      runAction(
        torrents.every((infoHash) => isStopped(rowOf(infoHash)!.value)) ? 'resume' : 'pause',
        torrents,
      ),
    f: () => runAction('force', torrents),
    s: () => torrents.length === 1 && openDialog('share', torrents),
    n: () => location.assign('#/add/'),
    '/': () => document.querySelector<HTMLElement>('input[type=search]')?.focus(),
    Enter: () => first && openDetails(torrents.includes(cursor.value) ? cursor.value : first),
    Escape: () => {
      if (route.value.screen === 'torrent') location.assign('#/transfers')
      else selectedTorrents.value = null
    },
  }[key]
  shortcut?.()
  return shortcut !== undefined
}
