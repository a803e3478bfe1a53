// Handler for ListSwarms, which returns one page of the swarm table.

import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import {
  type ListedSwarm,
  ListedSwarmSchema,
  ListSwarmsRequest_Order as ListOrder,
  type ListSwarmsRequest,
  type ListSwarmsResponseSchema,
  type Publication,
  PublicationSchema,
  SwarmColumnsSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { torrentMetadataToProto } from '../../frontend/rpc/message-codec.ts'
import { v1InfoHashOf } from '../../swarm/accounting/hybrid-pairs.ts'
import type { SwarmRowReader } from '../../swarm/queries/row.ts'
import { copyWords } from '../../swarm/records/record.ts'
import { INFO_HASH_WORDS } from '../../swarm/records/torrent.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { ListQuery } from './order.ts'
import { InvalidPageTokenError, type Paginator } from './pages.ts'

const SORT_ORDER_BY_PROTO_ENUM = {
  [ListOrder.ORDER_UNSPECIFIED]: 'size',
  [ListOrder.ORDER_SEEDERS]: 'seeders',
  [ListOrder.ORDER_LEECHERS]: 'leechers',
  [ListOrder.ORDER_NAME]: 'name',
  [ListOrder.ORDER_AGE]: 'age',
} as const
/** Number of swarms per page if the request does not set a page size. */
export const DEFAULT_PAGE_SIZE = 100

export function listQueryOf({ filter, order, reverse }: ListSwarmsRequest): ListQuery {
  return {
    order: SORT_ORDER_BY_PROTO_ENUM[order as keyof typeof SORT_ORDER_BY_PROTO_ENUM],
    reverse,
    filter,
  }
}

export function invalidPageTokenError(): ConnectError {
  return new ConnectError(
    'page_token does not match this filter and order; start again with an empty page_token',
    Code.InvalidArgument,
  )
}

/** Returns the requested page. Throws `ConnectError` for an invalid page token. */
export function listSwarms(
  store: Store,
  pages: Paginator,
  request: ListSwarmsRequest,
): MessageInitShape<typeof ListSwarmsResponseSchema> {
  const { pageSize, columnPageSize, pageToken } = request
  const readPage = <T>(size: number, convertRow: (row: SwarmRowReader) => T) =>
    pages.readPage(listQueryOf(request), size, pageToken, convertRow)
  try {
    if (columnPageSize === 0) {
      const page = readPage(pageSize || DEFAULT_PAGE_SIZE, (row) => listedSwarmOf(row, store))
      return { swarms: [...page.rows], nextPageToken: page.nextPageToken, totalCount: page.totalRows }
    }
    const columns = create(SwarmColumnsSchema)
    const infoHashes = new Int32Array(columnPageSize * INFO_HASH_WORDS)
    const { rows, nextPageToken, totalRows } = readPage(columnPageSize, (row) => {
      const position = columns.seeders.push(row.seeders) - 1
      columns.leechers.push(row.leechers)
      columns.completed.push(row.completed)
      copyWords(row.infoHash, 0, infoHashes, position * INFO_HASH_WORDS, INFO_HASH_WORDS)
      if (row.isPublished) columns.publications[position] = publicationOf(row, store)
    })
    columns.infoHashes = new Uint8Array(infoHashes.buffer, 0, rows.length * 4 * INFO_HASH_WORDS)
    return { columns, nextPageToken, totalCount: totalRows }
  } catch (error) {
    throw error instanceof InvalidPageTokenError ? invalidPageTokenError() : error
  }
}

/** Converts a row of the swarm table to a ListedSwarm protobuf message. */
export function listedSwarmOf(row: SwarmRowReader, store: Store): ListedSwarm {
  const v1Hash = v1InfoHashOf(store, row.infoHash, 0)
  // A complete message is encoded without another copy, which would take as long as the rest of a listing.
  const swarm: ListedSwarm = {
    $typeName: ListedSwarmSchema.typeName,
    infoHash: row.infoHashBytes.slice(),
    seeders: row.seeders,
    leechers: row.leechers,
    completed: row.completed,
  }
  if (row.isPublished) swarm.publication = publicationOf(row, store)
  if (v1Hash !== null) swarm.hybridInfoHashV1 = new Uint8Array(v1Hash.buffer)
  return swarm
}

function publicationOf(row: SwarmRowReader, store: Store): Publication {
  return create(PublicationSchema, torrentMetadataToProto(row.publication.decode(), store.timeMs))
}
