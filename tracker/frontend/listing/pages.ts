// Pagination of swarm listings. The sort order is computed for the first page and cached for the following
// ones, so that no swarm is skipped when the ranking changes. If the cached order was evicted or belongs to
// another replica, the swarms are sorted again and the listing resumes after the last swarm shown.

import { createHash } from 'node:crypto'
import { SwarmRow } from '../../swarm/queries/row.ts'
import { TORRENT_RECORD_WORDS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { SwarmFilter } from './filter.ts'
import { type ListQuery, sortKeyOf, sortSwarms } from './order.ts'

/** Limits of the LRU cache of sorted lists. A list takes four bytes per swarm. */
const MAX_CACHED_LISTS = 64
const MAX_LIST_BYTES = 64 * 1024 * 1024
/** A page token holds the name of the page's last torrent, truncated to this many characters. */
const MAX_KEY_LENGTH = 100

/**
 * Start of the next page: an offset in a cached list, with the last sort key and torrent number as a
 * fallback. `isTruncated` means that the key is a truncated name.
 */
type Cursor = {
  readonly list: string
  readonly at: number
  readonly number: number
  readonly key: string
  readonly isTruncated: boolean
}

export type PageOf<T> = { readonly rows: readonly T[]; readonly next: string; readonly total: number }

/** The page token is malformed or belongs to a different query. */
export class InvalidPageTokenError extends Error {}

export class Paginator {
  private readonly store: Store
  private readonly row: SwarmRow
  private readonly lists = new Map<string, Uint32Array>()
  private readonly processId: string
  private listCount = 0

  /**
   * `name` is a random ID of this process, so that tokens from other processes never match its cached lists.
   */
  constructor(store: Store, name: string) {
    this.store = store
    this.processId = name
    this.row = new SwarmRow(store)
  }

  /**
   * Returns one page. `convertRow` converts each row, which is reused afterwards. Throws
   * `InvalidPageTokenError`.
   */
  page<T>(query: ListQuery, size: number, token: string, convertRow: (row: SwarmRow) => T): PageOf<T> {
    const queryHash = queryHashOf(query)
    const cursor = token === '' ? null : this.restoreTruncatedName(parseToken(token, queryHash), query)
    const cached = cursor === null ? undefined : this.lists.get(cursor.list)
    const wasShown =
      cursor === null
        ? undefined
        : (key: number | string, number: number) => isOnEarlierPage(cursor, query, key, number)
    const { numbers, at: first } =
      cached === undefined ? sortSwarms(this.store, query, wasShown) : { numbers: cached, at: cursor!.at }
    const total = numbers.length
    const rows: T[] = []
    const filter = new SwarmFilter(query.filter)
    const { row } = this
    let last = { number: 0, key: '', isTruncated: false }
    let at = first
    for (; at < total && rows.length < size; at++) {
      const number = numbers[at]!
      // The torrent may have been removed, and its number reused.
      if (!row.read(number * TORRENT_RECORD_WORDS) || !filter.matches(row)) continue
      rows.push(convertRow(row))
      if (rows.length === size) last = { number, ...truncateKey(String(sortKeyOf(row, query.order))) }
    }
    if (at >= total) return { rows, next: '', total }
    const list =
      cursor !== null && cached !== undefined ? cursor.list : `${this.processId}-${++this.listCount}`
    this.cacheList(list, numbers)
    return { rows, next: encodePageToken({ list, at, ...last }, queryHash), total }
  }

  /** Restores a name that was truncated in the token, if its torrent still has that name. */
  private restoreTruncatedName(cursor: Cursor, { order }: ListQuery): Cursor {
    const { row } = this
    if (cursor.isTruncated && order !== 'name') throw new InvalidPageTokenError()
    if (!cursor.isTruncated || !row.read(cursor.number * TORRENT_RECORD_WORDS)) return cursor
    const key = String(sortKeyOf(row, order))
    return key.startsWith(cursor.key) ? { ...cursor, key, isTruncated: false } : cursor
  }

  private cacheList(id: string, list: Uint32Array): void {
    const { lists } = this
    lists.delete(id)
    lists.set(id, list)
    let bytes = 0
    for (const { byteLength } of lists.values()) bytes += byteLength
    for (const [oldest, { byteLength }] of lists) {
      if (lists.size === 1 || (lists.size <= MAX_CACHED_LISTS && bytes <= MAX_LIST_BYTES)) break
      lists.delete(oldest)
      bytes -= byteLength
    }
  }
}

/** True if a swarm was on an earlier page. Returns false when in doubt, preferring a duplicate to a gap. */
function isOnEarlierPage(
  cursor: Cursor,
  { order, reverse }: ListQuery,
  key: number | string,
  number: number,
): boolean {
  const last = order === 'name' ? cursor.key : Number(cursor.key)
  if (cursor.isTruncated && (key as string).startsWith(cursor.key)) return false
  const before = key < last || (key === last && number < cursor.number)
  return (key === last && number === cursor.number) || before !== reverse
}

function truncateKey(key: string): { readonly key: string; readonly isTruncated: boolean } {
  // Drop a trailing lone surrogate, which would not survive UTF-8 encoding.
  return {
    key: key.slice(0, MAX_KEY_LENGTH).replace(/[\ud800-\udbff]$/, ''),
    isTruncated: key.length > MAX_KEY_LENGTH,
  }
}

const queryHashOf = ({ order, reverse, filter }: ListQuery): string =>
  createHash('sha256')
    .update(JSON.stringify([order, reverse, filter]))
    .digest('base64url')
    .slice(0, 8)

const encodePageToken = ({ list, at, number, key, isTruncated }: Cursor, queryHash: string): string =>
  Buffer.from(`${queryHash} ${list} ${at} ${number} ${isTruncated ? 1 : 0}${key}`).toString('base64url')

function parseToken(token: string, queryHash: string): Cursor {
  const text = Buffer.from(token, 'base64url').toString()
  const found = /^(\S{8}) (\S{1,40}) (\d{1,10}) (\d{1,10}) ([01])(.*)$/s.exec(text)
  if (found === null || found[1] !== queryHash) throw new InvalidPageTokenError()
  const [, , list, at, number, isTruncated, key] = found as unknown as string[]
  return { list: list!, at: Number(at), number: Number(number), key: key!, isTruncated: isTruncated === '1' }
}
