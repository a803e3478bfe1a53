// The torrents selected for a bulk action.

import { signal } from '@preact/signals'
import { visibleTorrents } from './store.ts'

/** The selected infohashes, or null outside selection mode. */
export const selectedTorrents = signal<ReadonlySet<string> | null>(null)
let lastToggledInfoHash = ''

/**
 * Toggles a torrent. With `selectRange`, selects the visible range from the last clicked torrent to this one.
 */
export function toggleSelected(infoHash: string, selectRange = false): void {
  const now = new Set(selectedTorrents.value)
  const bounds = [
    visibleTorrents.value.indexOf(lastToggledInfoHash),
    visibleTorrents.value.indexOf(infoHash),
  ].sort((a, b) => a - b)
  if (selectRange && bounds[0]! >= 0)
    for (const each of visibleTorrents.value.slice(bounds[0], bounds[1]! + 1)) now.add(each)
  else if (!now.delete(infoHash)) now.add(infoHash)
  lastToggledInfoHash = infoHash
  selectedTorrents.value = now
}
