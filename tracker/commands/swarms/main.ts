// Implements `skep swarms`, which lists, shows and watches swarms through the gRPC/Connect API with a
// read-only token. Output is a table, or JSON with `--json`.

import { Code } from '@connectrpc/connect'
import { type Command, newCommand, UsageError, wholeNumber } from '@skep/cli/command.ts'
import { complain } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { catchSignals } from '@skep/cli/signals.ts'
import { addConnectionFlags, authenticatedService, connectionOptionsOf } from './connection-options.ts'
import { type Listing, listSwarms, ORDERS, watchList } from './list.ts'
import { CallError } from './api-client.ts'
import { showSwarm } from './show.ts'

/** Subcommands and flags for shell completion. */
export const SWARMS_WORDS = [
  ...['list', 'show', '--json', '--watch', '--filter', '--sort', '--reverse', '--limit'],
  ...['--http', '--token-file', '--data-dir'],
]

export async function swarmsCommand(args: string[]): Promise<number> {
  let code = OK
  const program = newCommand(
    'skep swarms',
    'List swarms, show one, and watch them, with a token of the cluster.',
  )
  program.usage('[options] <command>').enablePositionalOptions(false)
  const list = commandOf(program, 'list', 'Swarms with names, sizes and counts; the largest come first.')
    .option('--filter <text>', 'Only those with this in their name, or whose info-hash begins with it.')
    .option(
      '--sort <order>',
      `By ${ORDERS.join(', ')}; without it by seeders and leechers together.`,
      orderOf,
    )
    .option('--reverse', 'The other way round.')
    .option('--limit <count>', 'So many at most.', wholeNumber(1))
  list.action(async () => {
    code = await run(list, (service, signal) => {
      const options = list.opts<Listing & { watch?: true }>()
      return options.watch === true ? watchList(service, options, signal) : listSwarms(service, options)
    })
  })
  const show = commandOf(program, 'show', 'One swarm, what was published about it, and its peers.').argument(
    '<info-hash>',
    'in any form, or its first digits',
  )
  show.action(async (infoHash: string) => {
    code = await run(show, (service, signal) => showSwarm(service, infoHash, show.opts(), signal))
  })
  await program.parseAsync(args.length === 0 ? ['--help'] : args, { from: 'user' })
  return code
}

const commandOf = (program: Command, name: string, summary: string): Command =>
  addConnectionFlags(program.command(name).description(summary))
    .option('--watch', 'Go on showing what changes, until Ctrl-C.')
    .option('--json', 'Print JSON instead of a table; with --watch a line for each change.')
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)

type Run = (service: Awaited<ReturnType<typeof authenticatedService>>, signal: AbortSignal) => Promise<number>

async function run(command: Command, call: Run): Promise<number> {
  const connection = connectionOptionsOf(command, process.env)
  try {
    // Only `--watch` needs to handle signals for a clean exit.
    const { signal } = new AbortController()
    return await call(
      await authenticatedService(connection, 'read'),
      command.opts().watch ? catchSignals().opening : signal,
    )
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    const tokenRejected = error.code === Code.Unauthenticated && !error.message.startsWith('no token')
    complain(tokenRejected ? `${error.message}. The token is from ${connection.source}` : error.message)
    return error.exitCode
  }
}

function orderOf(text: string): string {
  if (ORDERS.includes(text as (typeof ORDERS)[number])) return text
  throw new UsageError(`--sort is ${ORDERS.join(', ')}, not "${text}"`)
}
