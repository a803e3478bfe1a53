// ListSwarms over all shards. The overall order is by sort key, then shard, then torrent number. Each shard
// returns its next rows after the position in the page token, and this replica merges them. As in pages.ts, a
// shard caches its order for the following pages, so that no swarm is skipped when the ranking changes.

import { randomBytes } from 'node:crypto'
import { type MessageInitShape, toJson } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { count, type Message, text } from '@skep/wire/json.ts'
import {
  ListedSwarmSchema,
  type ListSwarmsRequest,
  type ListSwarmsResponseSchema,
  SwarmColumnsSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import * as v from 'valibot'
import { callAllShards, servedSlotsOf } from '../../shard/forward/fan-out.ts'
import type { ShardChannels } from '../../shard/transport/channels.ts'
import { protobufJson } from '../../shard/transport/protobuf.ts'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { TORRENT } from '../../swarm/records/torrent.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { slotList } from '../../swarm/slots/ring/schemas.ts'
import type { Store } from '../../swarm/table/store.ts'
import { ColumnWriter } from './columns.ts'
import { SwarmFilter } from './filter.ts'
import {
  DEFAULT_PAGE_SIZE,
  invalidPageTokenError,
  listedSwarmOf,
  listQueryOf,
  publicationOf,
} from './list.ts'
import { LIST_SERVICE } from './messages.ts'
import { forEachMatch, type ListQuery, listQuerySchema, sortKeyOf } from './order.ts'
import { cacheList, queryHashOf, truncateSortKey } from './pages.ts'

/** Maximum number of rows of all cached orders. A row takes about 60 bytes. */
const MAX_CACHED_ROWS = 2_000_000

const sortKeySchema = v.union([v.number(), text])
/** The sort key, the shard and the torrent number of a row. */
const positionSchema = v.tuple([sortKeySchema, count, count])
type Position = Message<typeof positionSchema>
const PART_SERVICE = {
  name: LIST_SERVICE,
  request: v.object({
    query: listQuerySchema,
    listId: text,
    after: v.nullable(positionSchema),
    size: count,
    /** Asks for this many swarms as `columns`, instead of `rows`. */
    columnSize: v.optional(count),
  }),
  response: v.object({
    slots: slotList,
    rows: v.array(v.object({ position: positionSchema, swarm: protobufJson(ListedSwarmSchema) })),
    columns: v.optional(
      v.object({
        shard: count,
        keys: v.array(sortKeySchema),
        numbers: v.array(v.number()),
        swarms: protobufJson(SwarmColumnsSchema),
      }),
    ),
    totalCount: count,
  }),
}
type PartRequest = Message<typeof PART_SERVICE.request>
/** `slots` is the text of the slots that the shard served when it sorted the list. */
type SortedList = { readonly slots: string; readonly positions: readonly Position[] }

function comparatorOf({ reverse }: ListQuery) {
  return (a: Position, b: Position): number =>
    (reverse ? -1 : 1) * (a[0] < b[0] ? -1 : a[0] > b[0] ? 1 : a[1] - b[1] || a[2] - b[2])
}

export class ShardedList {
  private readonly store: Store
  private readonly routes: ShardRoutes
  private readonly channels: ShardChannels
  private readonly listsById = new Map<string, SortedList>()

  constructor(store: Store, routes: ShardRoutes, channels: ShardChannels) {
    this.store = store
    this.routes = routes
    this.channels = channels
    channels.handleJsonCalls(PART_SERVICE, (request) => this.readPart(request))
  }

  /** Returns the requested page. Throws `ConnectError` for an invalid page token or an unavailable shard. */
  async listSwarms(request: ListSwarmsRequest): Promise<MessageInitShape<typeof ListSwarmsResponseSchema>> {
    const query = listQueryOf(request)
    const { columnPageSize } = request
    const pageSize = request.pageSize || DEFAULT_PAGE_SIZE
    const { listId, after } = parsePageToken(request.pageToken, query)
    // One additional row shows whether there is another page.
    const sizes = { size: pageSize + 1, ...(columnPageSize > 0 && { columnSize: columnPageSize + 1 }) }
    const parts = await callAllShards(this.routes, this.channels, PART_SERVICE, {
      query,
      listId,
      after,
      ...sizes,
    }).catch(({ message }: Error) => {
      throw new ConnectError(`cannot list all swarms: ${message}`, Code.Unavailable)
    })
    const compare = comparatorOf(query)
    const merge = <Row extends { position: Position }>(rows: Row[], size: number) => {
      rows.sort((a, b) => compare(a.position, b.position))
      const token =
        rows.length > size ? [queryHashOf(query), listId, ...rows[size - 1]!.position.toReversed()] : []
      return {
        rows: rows.slice(0, size),
        nextPageToken: Buffer.from(token.join(' ')).toString('base64url'),
        totalCount: parts.reduce((sum, part) => sum + part.totalCount, 0),
      }
    }
    if (columnPageSize === 0) {
      const { rows, ...page } = merge(
        parts.flatMap((part) => part.rows),
        pageSize,
      )
      return { swarms: rows.map(({ swarm }) => swarm), ...page }
    }
    // During an upgrade, a shard may not have columns yet.
    if (parts.some((part) => part.columns === undefined))
      return await this.listSwarms({ ...request, columnPageSize: 0 })
    const candidates = parts.flatMap(({ columns }) => {
      const { shard, keys, numbers, swarms } = columns!
      return keys.map((key, i) => ({ position: [key, shard, numbers[i]!] as Position, swarms, i }))
    })
    const { rows, ...page } = merge(candidates, columnPageSize)
    const writer = new ColumnWriter(rows.length)
    for (const { swarms, i } of rows) writer.copy(swarms, i)
    return { columns: writer.finish(), ...page }
  }

  private readPart({
    query,
    listId,
    after,
    size,
    columnSize,
  }: PartRequest): Message<typeof PART_SERVICE.response> {
    const { store, routes } = this
    const slots = servedSlotsOf(routes)
    const cached = this.listsById.get(listId)
    const list =
      cached?.slots === slots.join() ? cached : { slots: slots.join(), positions: this.sortSwarms(query) }
    const { positions } = list
    cacheList(this.listsById, listId, list, ({ positions }) => positions.length, MAX_CACHED_ROWS)
    const rows: { position: Position; swarm: unknown }[] = []
    const [keys, numbers, writer] = [[] as Position[0][], [] as number[], new ColumnWriter(columnSize ?? 0)]
    this.forEachRowAfter(positions, query, after, columnSize ?? size, (row, position) => {
      if (columnSize === undefined)
        rows.push({ position, swarm: toJson(ListedSwarmSchema, listedSwarmOf(row, store)) })
      else {
        keys.push(position[0])
        numbers.push(position[2])
        writer.add(row.infoHashBytes, row, publicationOf(row, store))
      }
    })
    const part = { slots: slots.filter((slot) => routes.serves(slot)), rows, totalCount: positions.length }
    if (columnSize === undefined) return part
    const swarms = toJson(SwarmColumnsSchema, writer.finish())
    return { ...part, columns: { shard: routes.localShard, keys, numbers, swarms } }
  }

  /** Calls `visit` for up to `size` of the sorted swarms. `row` is reused between calls. */
  private forEachRowAfter(
    positions: readonly Position[],
    query: ListQuery,
    after: Position | null,
    size: number,
    visit: (row: SwarmRowReader, position: Position) => void,
  ): void {
    const compare = comparatorOf(query)
    const row = new SwarmRowReader(this.store)
    const filter = new SwarmFilter(query.filter, this.routes)
    let first = 0
    for (let end = after === null ? 0 : positions.length; first < end;) {
      const middle = (first + end) >>> 1
      if (compare(positions[middle]!, after!) <= 0) first = middle + 1
      else end = middle
    }
    for (let i = first, left = size; i < positions.length && left > 0; i++) {
      const position = positions[i]!
      // The torrent may have been removed, and its number reused.
      if (!row.tryReadTorrent(position[2] * TORRENT.wordCount) || !filter.matches(row)) continue
      visit(row, position)
      left--
    }
  }

  private sortSwarms(query: ListQuery): Position[] {
    const { store, routes } = this
    // Publication times are on each shard's own clock, so they are compared as Unix times.
    const clockOffsetSeconds = Math.round((Date.now() - store.timeMs) / 1000)
    const positions: Position[] = []
    forEachMatch(store, new SwarmFilter(query.filter, routes), (row, torrentNumber) => {
      let key = sortKeyOf(row, query.order)
      if (typeof key === 'string') key = truncateSortKey(key).lastSortKey
      else if (query.order === 'age' && row.isPublished) key -= clockOffsetSeconds
      positions.push([key, routes.localShard, torrentNumber])
    })
    return positions.sort(comparatorOf(query))
  }
}

/** A token is the query's hash, the list ID, and the last row's torrent number, shard and sort key. */
function parsePageToken(token: string, query: ListQuery): Pick<PartRequest, 'listId' | 'after'> {
  const queryHash = queryHashOf(query)
  if (token === '') return { listId: queryHash + randomBytes(6).toString('hex'), after: null }
  const text = Buffer.from(token, 'base64url').toString()
  const [, hash, listId, torrentNumber, shard, key] =
    /^(\S{8}) (\1[\da-f]{12}) (\d{1,10}) (\d{1,3}) (.*)$/s.exec(text) ?? []
  if (hash !== queryHash) throw invalidPageTokenError()
  return {
    listId: listId!,
    after: [query.order === 'name' ? key! : Number(key), Number(shard), Number(torrentNumber)],
  }
}
