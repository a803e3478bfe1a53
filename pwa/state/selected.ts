// The torrents selected for a bulk action.

import { signal } from '@preact/signals'
import { shown } from './store.ts'

/** The selected infohashes, or null outside selection mode. */
export const picked = signal<ReadonlySet<string> | null>(null)
let last = ''

/** Toggles a torrent. With `through`, selects the visible range from the last clicked torrent to this one. */
export function pick(infoHash: string, through = false): void {
  const now = new Set(picked.value)
  const ends = [shown.value.indexOf(last), shown.value.indexOf(infoHash)].sort((a, b) => a - b)
  if (through && ends[0]! >= 0) for (const each of shown.value.slice(ends[0], ends[1]! + 1)) now.add(each)
  else if (!now.delete(infoHash)) now.add(infoHash)
  last = infoHash
  picked.value = now
}
