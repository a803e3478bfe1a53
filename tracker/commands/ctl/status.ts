// Implements `skep ctl status`, which prints the replica's status once or every second.

import { StatusResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { formatStatusTable, printRefresh, protoJson } from './format.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const STATUS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'status',
    summary: 'Show the status of the replica.',
    options: [['--watch', 'Refresh every second until Ctrl-C.']],
    run: printStatus,
  },
]

async function printStatus(context: CtlContext): Promise<void> {
  const { client, options, printResult } = context
  if (options.watch !== true) {
    const response = await client.status({})
    printResult(protoJson(StatusResponseSchema, response), formatStatusTable(response))
    return
  }
  for await (const { status: response } of client.watch({}))
    if (response !== undefined)
      printRefresh(context, protoJson(StatusResponseSchema, response), formatStatusTable(response))
}
