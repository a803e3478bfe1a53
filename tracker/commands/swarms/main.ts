// Implements `skep swarms`, which lists, shows and watches swarms through the gRPC/Connect API with a
// read-only token. Output is a table, or JSON with `--json`.

import { Code } from '@connectrpc/connect'
import { type Command, integerArgumentParser, newCommand, UsageError } from '@skep/cli/command.ts'
import { printErrorLines } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { catchSignals } from '@skep/cli/signals.ts'
import { CallError } from './api-client.ts'
import { addConnectionFlags, authenticatedClient, connectionOptionsOf } from './connection-options.ts'
import { type ListOptions, listSwarms, SORT_KEYS, watchSwarmList } from './list.ts'
import { showSwarm } from './show.ts'

/** Subcommands and flags for shell completion. */
export const SWARMS_SHELL_COMPLETIONS = [
  ...['list', 'show', '--json', '--watch', '--filter', '--sort', '--reverse', '--limit'],
  ...['--http', '--token-file', '--data-dir'],
]

export async function swarmsCommand(args: string[]): Promise<number> {
  let code = OK
  const program = newCommand(
    'skep swarms',
    'List, inspect and watch swarms. Requires a token or the network key.',
  )
  program.usage('[options] <command>').enablePositionalOptions(false)
  const list = addSwarmsSubcommand(
    program,
    'list',
    'List swarms with their names, sizes and peer counts, largest first.',
  )
    .option(
      '--filter <text>',
      'List only swarms whose name contains this text or whose info-hash starts with it.',
    )
    .option(
      '--sort <order>',
      `Sort by ${SORT_KEYS.join(', ')}. Default: the total number of peers.`,
      parseSortKey,
    )
    .option('--reverse', 'Reverse the sort order.')
    .option('--limit <count>', 'Maximum number of swarms to list.', integerArgumentParser(1))
  list.action(async () => {
    code = await runWithClient(list, (service, signal) => {
      const options = list.opts<ListOptions & { watch?: true }>()
      return options.watch === true ? watchSwarmList(service, options, signal) : listSwarms(service, options)
    })
  })
  const show = addSwarmsSubcommand(
    program,
    'show',
    'Show one swarm with its published metadata and its peers.',
  ).argument('<info-hash>', 'hex, base32, a magnet link or a unique hex prefix')
  show.action(async (infoHash: string) => {
    code = await runWithClient(show, (service, signal) => showSwarm(service, infoHash, show.opts(), signal))
  })
  await program.parseAsync(args.length === 0 ? ['--help'] : args, { from: 'user' })
  return code
}

const addSwarmsSubcommand = (program: Command, name: string, summary: string): Command =>
  addConnectionFlags(program.command(name).description(summary))
    .option('--watch', 'Keep showing changes until Ctrl-C.')
    .option('--json', 'Print JSON instead of a table. With --watch, print one line per change.')
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)

type SwarmsSubcommandHandler = (
  service: Awaited<ReturnType<typeof authenticatedClient>>,
  signal: AbortSignal,
) => Promise<number>

async function runWithClient(command: Command, call: SwarmsSubcommandHandler): Promise<number> {
  const connection = connectionOptionsOf(command, process.env)
  try {
    // This abort signal never fires. Only `--watch` catches process signals, so that it can exit cleanly.
    const { signal } = new AbortController()
    return await call(
      await authenticatedClient(connection, 'read'),
      command.opts().watch ? catchSignals().startupSignal : signal,
    )
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    const tokenRejected = error.connectCode === Code.Unauthenticated && !error.message.startsWith('no token')
    printErrorLines(
      tokenRejected
        ? `${error.message}. The token is from ${connection.tokenSourceDescription}`
        : error.message,
    )
    return error.exitCode
  }
}

function parseSortKey(text: string): string {
  if (SORT_KEYS.includes(text as (typeof SORT_KEYS)[number])) return text
  throw new UsageError(`--sort must be one of ${SORT_KEYS.join(', ')}, not "${text}"`)
}
