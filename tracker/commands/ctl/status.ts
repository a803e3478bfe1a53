// Implements `skep ctl status`, which prints the replica's status once or every second.

import { statusTable, toJson } from './common/format.ts'
import type { CtlContext, CtlSubcommand } from './common/subcommand.ts'

export const STATUS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'status',
    summary: 'Show the status of the replica.',
    options: [['--watch', 'Refresh every second until Ctrl-C.']],
    run: printStatus,
  },
]

async function printStatus({ client, json, options, print }: CtlContext): Promise<number | undefined> {
  if (options.watch !== true) {
    const response = await client.status({})
    print(json ? toJson('status', response) : statusTable(response))
    return
  }
  for await (const { status: response } of client.watch({})) {
    if (response === undefined) continue
    if (json) print(toJson('status', response, false))
    else print(`${process.stdout.isTTY ? '\u001b[H\u001b[2J' : ''}${statusTable(response)}`)
  }
}
