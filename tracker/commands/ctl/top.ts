// Implements `skep ctl top`, which shows the networks and torrents with the most requests. The figures cover
// only the queried replica.

import { setTimeout as wait } from 'node:timers/promises'
import {
  Action,
  type Talker,
  type TopResponse,
  TopResponseSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { printRefresh, protoJson } from './format.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const TOP_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'top',
    targetsOneReplica: () => true,
    summary: 'Show the busiest networks and torrents, refreshed every second until Ctrl-C.',
    options: [['--once', 'Print once and exit.']],
    run: runTop,
  },
]

const REFRESH_INTERVAL_MS = 1000
const MAX_LISTED_PEER_NAMES = 20

const TRAFFIC_ACTION_LABELS: Readonly<Record<Action, string>> = {
  [Action.UNSPECIFIED]: '',
  [Action.SERVED]: '',
  [Action.RATE_LIMITED]: 'rate-limited',
  [Action.DENIED]: 'denied',
}

async function runTop(context: CtlContext): Promise<void> {
  const { client, options, printResult } = context
  for (;;) {
    const response = await client.top({})
    const [value, table] = [protoJson(TopResponseSchema, response), formatTopTable(response)]
    if (options.once === true) return printResult(value, table)
    printRefresh(context, value, table)
    await wait(REFRESH_INTERVAL_MS)
  }
}

export function formatTopTable({ networks, torrents, named }: TopResponse): string {
  const rows = (talkers: readonly Talker[], width: number): string[] =>
    talkers.map(({ name, perSecond, share, action }) => {
      const rate = perSecond < 10 ? perSecond.toFixed(1) : Math.round(perSecond).toLocaleString('en')
      return `${name.padEnd(width)}${rate.padStart(10)}${`${(share * 100).toFixed(1)} %`.padStart(9)}  ${TRAFFIC_ACTION_LABELS[action]}`.trimEnd()
    })
  const emptyTable = ['no requests']
  return [
    `${'network'.padEnd(24)}requests/s    share`,
    ...(networks.length === 0 ? emptyTable : rows(networks, 24)),
    '',
    `${'torrent'.padEnd(40)}announces/s   share`,
    ...(torrents.length === 0 ? emptyTable : rows(torrents, 41)),
    ...(named.length === 0 ? [] : ['', `${'peer'.padEnd(40)}seconds ago  reported name`]),
    ...named
      .slice(0, MAX_LISTED_PEER_NAMES)
      .map(
        ({ address, ageSeconds, name }) => `${address.padEnd(40)}${String(ageSeconds).padStart(11)}  ${name}`,
      ),
    ...(named.length > MAX_LISTED_PEER_NAMES
      ? [`and ${named.length - MAX_LISTED_PEER_NAMES} more; use --json to see all`]
      : []),
  ].join('\n')
}
