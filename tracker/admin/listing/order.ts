// Sorts the swarms that match a filter, and returns their torrent numbers. A number is stable for a torrent's
// lifetime and identical on all replicas, so it serves as the tie-breaker. Rows are not retained; they are
// reread when a page is served.

import { flag, type Message, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'
import { SwarmFilter } from './filter.ts'

export const listQuerySchema = v.object({
  order: v.picklist(['size', 'seeders', 'leechers', 'name', 'age']),
  reverse: flag,
  filter: text,
})
export type ListQuery = Message<typeof listQuerySchema>
export type SortOrder = ListQuery['order']

/** The largest numeric sort key, which places swarms without published metadata last. */
const NO_METADATA_NUMERIC_SORT_KEY = 0xffffffff
const NO_METADATA_NAME_SORT_KEY = '\u{10ffff}'

/** Returns a swarm's sort key. Smaller keys come first unless the order is reversed. */
export function sortKeyOf(row: SwarmRowReader, order: SortOrder): number | string {
  switch (order) {
    case 'size':
      return NO_METADATA_NUMERIC_SORT_KEY - row.seeders - row.leechers
    case 'seeders':
      return NO_METADATA_NUMERIC_SORT_KEY - row.seeders
    case 'leechers':
      return NO_METADATA_NUMERIC_SORT_KEY - row.leechers
    case 'age':
      return row.isPublished
        ? NO_METADATA_NUMERIC_SORT_KEY - 1 - row.publication.publishedSeconds
        : NO_METADATA_NUMERIC_SORT_KEY
    case 'name':
      return row.isPublished ? row.publication.name.toLowerCase() : NO_METADATA_NAME_SORT_KEY
  }
}

/** Sorted torrent numbers, and how many of them were already shown on earlier pages. */
export type SortedSwarms = { readonly torrentSlots: Uint32Array; readonly countOnEarlierPages: number }
type WasOnEarlierPage = (key: number | string, torrentSlot: number) => boolean

export function sortSwarms(
  store: Store,
  query: ListQuery,
  wasShown: WasOnEarlierPage = () => false,
): SortedSwarms {
  const result =
    query.order === 'name' ? sortByName(store, query, wasShown) : sortByNumericKey(store, query, wasShown)
  if (query.reverse) result.torrentSlots.reverse()
  return result
}

/** Calls `visit` for each torrent that matches the filter. `row` is reused between calls. */
export function forEachMatch(
  store: Store,
  matcher: SwarmFilter,
  visit: (row: SwarmRowReader, torrentSlot: number) => void,
): void {
  const row = new SwarmRowReader(store)
  const top = store.control.torrentHighWater
  for (let torrentSlot = 0; torrentSlot < top; torrentSlot++)
    if (row.tryReadTorrent(torrentSlot * TORRENT.wordCount) && matcher.matches(row)) visit(row, torrentSlot)
}

/** Sorts swarms by a numeric key. Key and torrent number share 64 bits, so no comparator is needed. */
function sortByNumericKey(store: Store, query: ListQuery, wasShown: WasOnEarlierPage): SortedSwarms {
  let words = new Uint32Array(2 * 1024)
  let count = 0
  forEachMatch(store, new SwarmFilter(query.filter), (row, torrentSlot) => {
    if (2 * count === words.length) {
      const more = new Uint32Array(4 * count)
      more.set(words)
      words = more
    }
    words[2 * count] = torrentSlot
    words[2 * count + 1] = sortKeyOf(row, query.order) as number
    count++
  })
  new BigUint64Array(words.buffer, 0, count).sort()
  const torrentSlots = new Uint32Array(count)
  let countOnEarlierPages = 0
  for (let i = 0; i < count; i++) {
    torrentSlots[i] = words[2 * i]!
    if (wasShown(words[2 * i + 1]!, torrentSlots[i]!)) countOnEarlierPages++
  }
  return { torrentSlots, countOnEarlierPages }
}

function sortByName(store: Store, query: ListQuery, wasShown: WasOnEarlierPage): SortedSwarms {
  const all: { readonly name: string; readonly torrentSlot: number }[] = []
  forEachMatch(store, new SwarmFilter(query.filter), (row, torrentSlot) =>
    all.push({ name: sortKeyOf(row, 'name') as string, torrentSlot }),
  )
  all.sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : a.torrentSlot - b.torrentSlot))
  const countOnEarlierPages = all.filter(({ name, torrentSlot }) => wasShown(name, torrentSlot)).length
  return { torrentSlots: Uint32Array.from(all, ({ torrentSlot }) => torrentSlot), countOnEarlierPages }
}
