// The torrent table's cursor and selection, which work as in a file manager.

import { signal } from '@preact/signals'
import { routeToFragment } from '../../model/route.ts'
import { openDialog, selectedTorrents, visibleSelectedTorrents } from '../../state/selected.ts'
import { route, visibleTorrents } from '../../state/store.ts'

/** The infohash of the row that the arrow keys move from. */
export const cursor = signal('')
/** The infohash of the row at which a range starts. */
let anchor = ''

export function rowElementId(infoHash: string): string {
  return `row-${infoHash}`
}

/** Shows a torrent's details, on the tab that is open. Switching between torrents adds no history entry. */
export function openDetails(infoHash: string): void {
  const at = route.value
  if (at.screen === 'torrent') location.replace(routeToFragment({ ...at, infoHash }))
  else location.hash = routeToFragment({ screen: 'torrent', infoHash, tab: 'files' })
}

/** Selects a row. Shift selects a range, and Ctrl or Command keeps the other rows. */
export function selectRow(
  infoHash: string,
  { shiftKey = false, ctrlKey = false, metaKey = false } = {},
): void {
  const keys = visibleTorrents.value
  const selected = new Set(ctrlKey || metaKey ? selectedTorrents.value : [])
  if (!shiftKey || !keys.includes(anchor)) anchor = infoHash
  const [from, to] = [keys.indexOf(anchor), keys.indexOf(infoHash)].sort((a, b) => a - b)
  if (shiftKey || !selected.delete(infoHash)) for (const key of keys.slice(from, to! + 1)) selected.add(key)
  selectedTorrents.value = selected
  cursor.value = infoHash
  if (route.value.screen === 'torrent' && !(shiftKey || ctrlKey || metaKey)) openDetails(infoHash)
}

export function openContextMenu(infoHash: string, event: MouseEvent): void {
  event.preventDefault()
  if (!selectedTorrents.value?.has(infoHash)) {
    // The details stay as they are, because a navigation would close the menu.
    selectedTorrents.value = null
    selectRow(infoHash, { ctrlKey: true })
  }
  openDialog('menu', visibleSelectedTorrents(), event)
}
