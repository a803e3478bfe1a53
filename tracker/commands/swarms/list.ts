// Implements `skep swarms list`. Prints swarms page by page, holding only one page in memory. In watch mode
// it shows a live table on a terminal and prints JSON lines otherwise.

import { once } from 'node:events'
import { OK } from '@skep/cli/exit-codes.ts'
import { sanitizeForTerminal, truncateToColumns } from '@skep/cli/terminal/screen.ts'
import { formatCount } from '@skep/wire/format.ts'
import { ListSwarmsRequest_Order as ByOrder } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { FailoverClient } from './api-client.ts'
import { printChanges } from './changes.ts'
import { swarmJson } from './json.ts'
import { tableOf } from './rows.ts'
import { drawSwarms } from './screen.ts'
import { watch } from './watch.ts'

export const SORT_KEYS = ['seeders', 'leechers', 'name', 'age'] as const
const MAX_PAGE_SIZE = 1000

export type ListOptions = {
  readonly filter?: string
  readonly sort?: (typeof SORT_KEYS)[number]
  readonly reverse?: true
  readonly limit?: number
  readonly json?: true
}

/** Prints the swarms as a table or a JSON array. Rejects with `CallError`, possibly after partial output. */
export async function listSwarms(service: FailoverClient, options: ListOptions): Promise<number> {
  const { filter = '', sort, reverse = false, limit = Number.POSITIVE_INFINITY, json } = options
  const order = sort === undefined ? ByOrder.ORDER_UNSPECIFIED : ByOrder[sort]
  const { head, row } = tableOf(process.stdout.isTTY ? process.stdout.columns : Number.POSITIVE_INFINITY)
  let started = false
  let printedCount = 0
  let total = 0
  let pageToken = ''
  do {
    const pageSize = Math.min(MAX_PAGE_SIZE, limit - printedCount)
    const page = await service.call((client) =>
      client.listSwarms({ filter, order, reverse, pageToken, pageSize }),
    )
    if (!started && !json) await print(`${head}\n`)
    started = true
    for (const swarm of page.swarms)
      await print(
        json ? `${printedCount++ === 0 ? '[' : ','}\n${JSON.stringify(swarmJson(swarm))}` : `${row(swarm)}\n`,
      )
    if (!json) printedCount += page.swarms.length
    total = page.totalCount
    pageToken = page.nextPageToken
  } while (pageToken !== '' && printedCount < limit)
  await print(
    json ? `${printedCount === 0 ? '[' : '\n'}]\n` : `${formatListSummary(printedCount, total, filter)}\n`,
  )
  return OK
}

const formatListSummary = (printedCount: number, total: number, filter: string): string =>
  `${printedCount < total ? `${printedCount.toLocaleString('en')} of ` : ''}${formatCount(total, 'swarm')}${filter === '' ? '' : ` with "${sanitizeForTerminal(filter)}"`}`

/** Writes to standard output, respecting backpressure. */
async function print(text: string): Promise<void> {
  if (!process.stdout.write(text)) await once(process.stdout, 'drain')
}

/** Watches the swarm list until `signal` aborts. Rejects with `CallError`. */
export async function watchList(
  service: FailoverClient,
  options: ListOptions,
  signal: AbortSignal,
): Promise<number> {
  const { filter = '', sort = 'size', reverse = false, limit = Number.POSITIVE_INFINITY, json } = options
  const events = watch(service, { filter }, signal)
  if (json || !process.stdout.isTTY) return await printChanges(events)
  return await drawSwarms(
    events,
    () => service.url,
    (state, columns, rows) => {
      const { head, row } = tableOf(columns)
      const swarms = state.top(sort, reverse, Math.min(limit, rows - 2))
      return [
        head,
        ...swarms.map(row),
        truncateToColumns(formatListSummary(swarms.length, state.swarms.size, filter), columns),
      ]
    },
  )
}
