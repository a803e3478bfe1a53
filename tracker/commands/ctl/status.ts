// Implements `skep ctl status`, which prints the replica's status once or every second.

import { formatProtoJson, formatStatusTable } from './common/format.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'

export const STATUS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'status',
    helpSummary: 'Show the status of the replica.',
    options: [['--watch', 'Refresh every second until Ctrl-C.']],
    run: printStatus,
  },
]

async function printStatus({ client, wantsJson, options, print }: CtlContext): Promise<number | undefined> {
  if (options.watch !== true) {
    const response = await client.status({})
    print(wantsJson ? formatProtoJson('status', response) : formatStatusTable(response))
    return
  }
  for await (const { status: response } of client.watch({})) {
    if (response === undefined) continue
    if (wantsJson) print(formatProtoJson('status', response, false))
    else print(`${process.stdout.isTTY ? '\u001b[H\u001b[2J' : ''}${formatStatusTable(response)}`)
  }
}
