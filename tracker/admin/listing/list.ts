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
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { torrentMetadataToProto } from '../../frontend/rpc/message-codec.ts'
import { v1InfoHashOf } from '../../swarm/accounting/hybrid-pairs.ts'
import type { SwarmRowReader } from '../../swarm/queries/row.ts'
import type { Store } from '../../swarm/table/store.ts'
import { ColumnWriter } from './columns.ts'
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
    const writer = new ColumnWriter(columnPageSize)
    const page = readPage(columnPageSize, (row) =>
      writer.add(row.infoHashBytes, row, publicationOf(row, store)),
    )
    return { columns: writer.finish(), nextPageToken: page.nextPageToken, totalCount: page.totalRows }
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
  const publication = publicationOf(row, store)
  if (publication !== undefined) swarm.publication = publication
  if (v1Hash !== null) swarm.hybridInfoHashV1 = new Uint8Array(v1Hash.buffer)
  return swarm
}

export function publicationOf(row: SwarmRowReader, store: Store): Publication | undefined {
  if (!row.isPublished) return undefined
  return create(PublicationSchema, torrentMetadataToProto(row.publication.decode(), store.timeMs))
}
