// Pagination of swarm listings. The sort order is computed for the first page and cached for the following
// ones, so that no swarm is skipped when the ranking changes. If the cached order was evicted or belongs to
// another replica, the swarms are sorted again and the listing resumes after the last swarm shown.

import { createHash } from 'node:crypto'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'
import { SwarmFilter } from './filter.ts'
import { type ListQuery, sortKeyOf, sortSwarms } from './order.ts'

/** Maximum number of sorted swarm lists in the LRU cache. A list takes four bytes per swarm. */
const MAX_CACHED_LISTS = 64
const MAX_LIST_CACHE_BYTES = 64 * 1024 * 1024
/** A page token holds the name of the page's last torrent, truncated to this many characters. */
const MAX_TOKEN_SORT_KEY_CHARS = 100

/**
 * The position where the next page starts: an offset in a cached sorted list. If that list is gone, the last
 * sort key and torrent slot are used instead. A name that serves as the sort key may be truncated.
 */
type PageCursor = {
  readonly cachedListId: string
  readonly offsetInList: number
  readonly lastTorrentSlot: number
  readonly lastSortKey: string
  readonly isSortKeyTruncated: boolean
}

export type PageOf<T> = {
  readonly rows: readonly T[]
  readonly nextPageToken: string
  readonly totalRows: number
}

/** The page token is malformed or belongs to a different query. */
export class InvalidPageTokenError extends Error {}

export class Paginator {
  private readonly store: Store
  private readonly rowReader: SwarmRowReader
  private readonly sortedListsById = new Map<string, Uint32Array>()
  private readonly listIdPrefix: string
  private lastCachedListNumber = 0

  /**
   * `name` is a random ID of this process, so that tokens from other processes never match its cached lists.
   */
  constructor(store: Store, name: string) {
    this.store = store
    this.listIdPrefix = name
    this.rowReader = new SwarmRowReader(store)
  }

  /**
   * Returns one page. `convertRow` converts each row, which is reused afterwards. Throws
   * `InvalidPageTokenError`.
   */
  readPage<T>(
    query: ListQuery,
    size: number,
    token: string,
    convertRow: (row: SwarmRowReader) => T,
  ): PageOf<T> {
    const queryHash = queryHashOf(query)
    const cursor = token === '' ? null : this.restoreTruncatedName(parseToken(token, queryHash), query)
    const cached = cursor === null ? undefined : this.sortedListsById.get(cursor.cachedListId)
    const wasShown =
      cursor === null
        ? undefined
        : (key: number | string, number: number) => isOnEarlierPage(cursor, query, key, number)
    const { torrentSlots, countOnEarlierPages: first } =
      cached === undefined
        ? sortSwarms(this.store, query, wasShown)
        : { torrentSlots: cached, countOnEarlierPages: cursor!.offsetInList }
    const totalRows = torrentSlots.length
    const rows: T[] = []
    const filter = new SwarmFilter(query.filter)
    const { rowReader } = this
    let last = { lastTorrentSlot: 0, lastSortKey: '', isSortKeyTruncated: false }
    let offsetInList = first
    for (; offsetInList < totalRows && rows.length < size; offsetInList++) {
      const lastTorrentSlot = torrentSlots[offsetInList]!
      // The torrent may have been removed, and its number reused.
      if (!rowReader.tryReadTorrent(lastTorrentSlot * TORRENT.wordCount) || !filter.matches(rowReader))
        continue
      rows.push(convertRow(rowReader))
      if (rows.length === size)
        last = { lastTorrentSlot, ...truncateSortKey(String(sortKeyOf(rowReader, query.order))) }
    }
    if (offsetInList >= totalRows) return { rows, nextPageToken: '', totalRows }
    const cachedListId =
      cursor !== null && cached !== undefined
        ? cursor.cachedListId
        : `${this.listIdPrefix}-${++this.lastCachedListNumber}`
    cacheList(
      this.sortedListsById,
      cachedListId,
      torrentSlots,
      (list) => list.byteLength,
      MAX_LIST_CACHE_BYTES,
    )
    return {
      rows,
      nextPageToken: encodePageToken({ cachedListId, offsetInList, ...last }, queryHash),
      totalRows,
    }
  }

  /** Restores a name that was truncated in the token, if its torrent still has that name. */
  private restoreTruncatedName(cursor: PageCursor, { order }: ListQuery): PageCursor {
    const { rowReader } = this
    if (cursor.isSortKeyTruncated && order !== 'name') throw new InvalidPageTokenError()
    if (!cursor.isSortKeyTruncated || !rowReader.tryReadTorrent(cursor.lastTorrentSlot * TORRENT.wordCount))
      return cursor
    const lastSortKey = String(sortKeyOf(rowReader, order))
    return lastSortKey.startsWith(cursor.lastSortKey)
      ? { ...cursor, lastSortKey, isSortKeyTruncated: false }
      : cursor
  }
}

/** True if a swarm was on an earlier page. Returns false when in doubt, preferring a duplicate to a gap. */
function isOnEarlierPage(
  cursor: PageCursor,
  { order, reverse }: ListQuery,
  key: number | string,
  number: number,
): boolean {
  const last = order === 'name' ? cursor.lastSortKey : Number(cursor.lastSortKey)
  if (cursor.isSortKeyTruncated && (key as string).startsWith(cursor.lastSortKey)) return false
  const before = key < last || (key === last && number < cursor.lastTorrentSlot)
  return (key === last && number === cursor.lastTorrentSlot) || before !== reverse
}

export function truncateSortKey(key: string): {
  readonly lastSortKey: string
  readonly isSortKeyTruncated: boolean
} {
  // Drop a trailing lone surrogate, which would not survive UTF-8 encoding.
  return {
    lastSortKey: key.slice(0, MAX_TOKEN_SORT_KEY_CHARS).replace(/[\ud800-\udbff]$/, ''),
    isSortKeyTruncated: key.length > MAX_TOKEN_SORT_KEY_CHARS,
  }
}

export function queryHashOf({ order, reverse, filter }: ListQuery): string {
  return createHash('sha256')
    .update(JSON.stringify([order, reverse, filter]))
    .digest('base64url')
    .slice(0, 8)
}

function encodePageToken(
  { cachedListId, offsetInList, lastTorrentSlot, lastSortKey, isSortKeyTruncated }: PageCursor,
  queryHash: string,
): string {
  return Buffer.from(
    `${queryHash} ${cachedListId} ${offsetInList} ${lastTorrentSlot} ${isSortKeyTruncated ? 1 : 0}${lastSortKey}`,
  ).toString('base64url')
}

function parseToken(token: string, queryHash: string): PageCursor {
  const text = Buffer.from(token, 'base64url').toString()
  const found = /^(\S{8}) (\S{1,40}) (\d{1,10}) (\d{1,10}) ([01])(.*)$/s.exec(text)
  if (found === null || found[1] !== queryHash) throw new InvalidPageTokenError()
  const [, , list, at, number, isTruncated, key] = found
  return {
    cachedListId: list!,
    offsetInList: Number(at),
    lastTorrentSlot: Number(number),
    lastSortKey: key!,
    isSortKeyTruncated: isTruncated === '1',
  }
}

/** Stores `list` as the newest of `lists`, and evicts the oldest others while they exceed a limit. */
export function cacheList<L>(
  lists: Map<string, L>,
  id: string,
  list: L,
  sizeOf: (list: L) => number,
  maxSize: number,
): void {
  lists.delete(id)
  lists.set(id, list)
  let size = lists.values().reduce((sum, each) => sum + sizeOf(each), 0)
  for (const [oldestId, oldest] of lists) {
    if (lists.size === 1 || (lists.size <= MAX_CACHED_LISTS && size <= maxSize)) break
    lists.delete(oldestId)
    size -= sizeOf(oldest)
  }
}
