// Implements `skep swarms list`. Prints swarms page by page, holding only one page in memory. In watch mode
// it shows a live table on a terminal and prints JSON lines otherwise.

import { sanitizeForTerminal, truncateToColumns } from '@skep/runtime/terminal/screen.ts'
import { outputWidth } from '@skep/runtime/terminal/table.ts'
import { formatCount, formatNumber } from '@skep/wire/format.ts'
import {
  ListSwarmsRequest_Order as ByOrder,
  type SwarmColumns,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { SwarmsContext } from './api-client.ts'
import { type SwarmSummary, swarmJson } from './json.ts'
import { swarmTableFormatter } from './rows.ts'
import { showLiveSwarms } from './screen.ts'
import { watchSwarmsWithRetry } from './watch.ts'

export const SORT_KEYS = ['seeders', 'leechers', 'name', 'age'] as const
const MAX_PAGE_SIZE = 1000
const MAX_COLUMN_PAGE_SIZE = 10_000
const SWARMS_PER_PRINT = 1000
const INFO_HASH_BYTES = 20

/** Prints the swarms as a table or a JSON array. Rejects with `CallError`, possibly after partial output. */
export async function listSwarms({ service, options, print, printListing }: SwarmsContext): Promise<void> {
  const { filter = '', sort, reverse = false, limit = Number.POSITIVE_INFINITY, json } = options
  const order = sort === undefined ? ByOrder.ORDER_UNSPECIFIED : ByOrder[sort as keyof typeof ByOrder]
  const { headerLine, formatRow } = swarmTableFormatter(outputWidth())
  let total = 0
  async function* pages() {
    let [left, pageToken] = [limit, '']
    do {
      const sizes = {
        pageSize: Math.min(MAX_PAGE_SIZE, left),
        columnPageSize: Math.min(MAX_COLUMN_PAGE_SIZE, left),
      }
      const page = await service.call((client) =>
        client.listSwarms({ filter, order, reverse, pageToken, ...sizes }),
      )
      yield* page.columns ? swarmsOf(page.columns) : [page.swarms]
      left -= page.columns?.seeders.length ?? page.swarms.length
      total = page.totalCount
      pageToken = page.nextPageToken
    } while (pageToken !== '' && left > 0)
  }
  const count = await printListing(pages(), {
    toJson: swarmJson,
    toLines: (swarms, isFirstPage) => [...(isFirstPage ? [headerLine] : []), ...swarms.map(formatRow)],
  })
  if (!json) print(formatListSummary(count, total, filter))
}

/** Yields the swarms in at least one part. Those of a whole page would outlive the young generation. */
function* swarmsOf({ infoHashes, seeders, leechers, completed, publications }: SwarmColumns) {
  for (let i = 0; i === 0 || i < seeders.length; i += SWARMS_PER_PRINT)
    yield seeders.slice(i, i + SWARMS_PER_PRINT).map(
      (count, j): SwarmSummary => ({
        infoHash: infoHashes.subarray((i + j) * INFO_HASH_BYTES, (i + j + 1) * INFO_HASH_BYTES),
        seeders: count,
        leechers: leechers[i + j]!,
        completed: completed[i + j]!,
        publication: publications[i + j],
      }),
    )
}

function formatListSummary(printedCount: number, total: number, filter: string): string {
  return `${printedCount < total ? `${formatNumber(printedCount)} of ` : ''}${formatCount(total, 'swarm')}${filter === '' ? '' : ` with "${sanitizeForTerminal(filter)}"`}`
}

/** Watches the swarm list until `signal` aborts. Rejects with `CallError`. */
export async function watchSwarmList(context: SwarmsContext): Promise<void> {
  const { filter = '', sort = 'size', reverse = false, limit = Number.POSITIVE_INFINITY } = context.options
  await showLiveSwarms(
    context,
    watchSwarmsWithRetry(context.service, { filter }, context.signal),
    (state, columns, rows) => {
      const { headerLine, formatRow } = swarmTableFormatter(columns)
      const swarms = state.sortedSwarms(sort, reverse, Math.min(limit, rows - 2))
      return [
        headerLine,
        ...swarms.map(formatRow),
        truncateToColumns(formatListSummary(swarms.length, state.swarmsByInfoHash.size, filter), columns),
      ]
    },
  )
}
