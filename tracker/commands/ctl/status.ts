// Implements `skep ctl status`, which prints the deployment's health and the replica's status once or every
// second.

import { type StatusResponse, StatusResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type Health, healthOf } from '@skep/wire/tracker/health.ts'
import type { ClusterClient } from '../../admin/client/client.ts'
import { formatStatusTable, printRefresh, protoJson } from './format.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const STATUS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'status',
    summary: 'Show the health of all shards and the status of the replica.',
    options: [['--watch', 'Refresh every second until Ctrl-C.']],
    run: printStatus,
  },
]

/** Returns the health of the deployment, which is unknown if the replica cannot list the shards. */
export function fetchHealth(client: ClusterClient): Promise<Health> {
  return client.listShards({}, { timeoutMs: 5000 }).then(
    ({ shards }) => healthOf(shards),
    () => healthOf(),
  )
}

async function printStatus(context: CtlContext): Promise<void> {
  const { client, options, printResult } = context
  const render = async (status: StatusResponse) => {
    const health = await fetchHealth(client)
    return [
      { health, ...(protoJson(StatusResponseSchema, status) as object) },
      formatStatusTable(status, health),
    ] as const
  }
  if (options.watch !== true) return printResult(...(await render(await client.status({}))))
  for await (const { status } of client.watch({}))
    if (status !== undefined) printRefresh(context, ...(await render(status)))
}
