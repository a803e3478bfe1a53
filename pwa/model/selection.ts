// Filtering and sorting of the torrent list. Ties are broken by infohash, so rows do not jump around unless
// the user sorts by a changing value.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { shareRatioOf } from '@skep/wire/agent/seeding.ts'

export const FILTERS = ['all', 'downloading', 'seeding', 'paused', 'troubled'] as const
export type Filter = (typeof FILTERS)[number]
export const SORT_ORDERS = ['added', 'name', 'progress', 'size', 'rate', 'ratio'] as const
export type Order = (typeof SORT_ORDERS)[number]

export type Selection = {
  readonly filter: Filter
  readonly order: Order
  readonly search: string
  /** Shows only torrents with this label. Null shows all. */
  readonly label?: string | null
}

export const hasProblem = (row: TorrentRow): boolean => row.state === 'failed' || row.problem !== null

/** True for a magnet link whose metadata is still unknown. False for a torrent with no files selected. */
export const isSizeUnknown = ({ sizeBytes, progress }: TorrentRow): boolean =>
  sizeBytes === 0 && progress === 0

function matchesFilter(row: TorrentRow, filter: Filter): boolean {
  switch (filter) {
    case 'all':
      return true
    case 'downloading':
      return row.state === 'downloading' || row.state === 'metadata' || row.state === 'checking'
    case 'troubled':
      return hasProblem(row)
    default:
      return row.state === filter
  }
}

const nameCollator = new Intl.Collator(undefined, { numeric: true, sensitivity: 'base' })
const SORT_KEYS: { readonly [order in Exclude<Order, 'name'>]: (row: TorrentRow) => number } = {
  added: (row) => -row.addedAt,
  progress: (row) => row.progress,
  size: (row) => -row.sizeBytes,
  rate: (row) => -(row.downBytesPerSecond + row.upBytesPerSecond),
  ratio: (row) => -shareRatioOf(row),
}

/** True if a change may affect the torrent's position in the list or the filters that it passes. */
export const affectsOrder = (before: TorrentRow, after: TorrentRow, order: Order): boolean =>
  before.name !== after.name ||
  before.state !== after.state ||
  String(before.labels) !== String(after.labels) ||
  hasProblem(before) !== hasProblem(after) ||
  (order !== 'name' && SORT_KEYS[order](before) !== SORT_KEYS[order](after))

/** Returns the infohashes of the visible torrents, in order. */
export function filterAndSortTorrents(
  torrents: Iterable<TorrentRow>,
  { filter, order, search, label = null }: Selection,
): string[] {
  const query = search.trim().toLocaleLowerCase()
  const found: TorrentRow[] = []
  for (const row of torrents)
    if (
      matchesFilter(row, filter) &&
      (label === null || row.labels?.includes(label)) &&
      (query === '' || matchesQuery(row, query))
    )
      found.push(row)
  const byHash = (a: TorrentRow, b: TorrentRow): number => (a.infoHash < b.infoHash ? -1 : 1)
  if (order === 'name')
    return found
      .sort((a, b) => nameCollator.compare(a.name, b.name) || byHash(a, b))
      .map(({ infoHash }) => infoHash)
  return found
    .map((row) => ({ row, key: SORT_KEYS[order](row) }))
    .sort((a, b) => a.key - b.key || byHash(a.row, b.row))
    .map(({ row }) => row.infoHash)
}

const matchesQuery = (row: TorrentRow, query: string): boolean =>
  row.name.toLocaleLowerCase().includes(query) || row.infoHash.startsWith(query)

/** Returns the number of torrents that pass each filter. */
export function countByFilter(torrents: Iterable<TorrentRow>): Record<Filter, number> {
  const found = { all: 0, downloading: 0, seeding: 0, paused: 0, troubled: 0 }
  for (const row of torrents) for (const filter of FILTERS) if (matchesFilter(row, filter)) found[filter]++
  return found
}

/** Returns all labels in use, sorted alphabetically. */
export function labelsOf(torrents: Iterable<TorrentRow>): string[] {
  const found = new Set<string>()
  // Rows cached by an older version have no `labels`.
  for (const { labels } of torrents) for (const label of labels ?? []) found.add(label)
  return [...found].sort(nameCollator.compare)
}
