// Parses and runs the `skep agent` subcommands (`add`, `list` and so on). They act on a running agent through
// its control socket and print tables, or JSON with `--json`.

import { type Command, newCommand } from '@skep/cli/command.ts'
import { printErrorLines } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { catchSignals } from '@skep/cli/signals.ts'
import { ADD_PUBLISH_EXPORT_COMMANDS } from './add.ts'
import { type AgentClient, AgentError } from './connection.ts'
import { addConnectionOptions, connectToAgent } from './connection-options.ts'
import { LIMIT_COMMANDS } from './limit.ts'
import { MANAGE_COMMANDS } from './manage.ts'
import { MODIFY_COMMANDS } from './modify.ts'
import { PAIRING_COMMANDS } from './pair.ts'
import { READ_ONLY_SUBCOMMANDS } from './show.ts'
import type { Subcommand } from './subcommand.ts'

export const SUBCOMMANDS: readonly Subcommand[] = [
  ...ADD_PUBLISH_EXPORT_COMMANDS,
  ...READ_ONLY_SUBCOMMANDS,
  ...MODIFY_COMMANDS,
  ...LIMIT_COMMANDS,
  ...MANAGE_COMMANDS,
  ...PAIRING_COMMANDS,
  {
    name: 'import',
    summary: 'Take over the torrents and files of qBittorrent or Transmission.',
    positionalArguments: [
      ['<profile>', "the other client's data directory, or the home directory of its user"],
    ],
    options: [
      ['--dry-run', 'Print what would be imported, and change nothing.'],
      ['--paused', 'Import all torrents paused.'],
      [
        '--map-path <from=to...>',
        'Replace the start of the saved paths, for a client that ran in a container.',
      ],
    ],
    extraHelpText:
      'Stop the other client first. Its profile is only read, and its files stay where they are.\n' +
      'The agent becomes their owner, so remove --data deletes them.',
    run: async (context, path) => (await import('./import.ts')).runImportCommand(context, path),
  },
]

/** Names of the `skep agent` subcommands. Used for shell completion and to distinguish them from options. */
export const AGENT_COMMAND_NAMES: readonly string[] = SUBCOMMANDS.map(({ name }) => name)

export async function runAgentCommands(args: string[]): Promise<number> {
  let code = OK
  const program = newCommand('skep agent', 'Control a running agent.')
  program.usage('[options] <command>').enablePositionalOptions(false)
  for (const subcommand of SUBCOMMANDS) {
    const command = registerSubcommand(program, subcommand)
    command.action(async (...actionArgs: unknown[]) => {
      // Commander passes the positional arguments first (arrays if variadic), then the options and the
      // command. Drop those last two.
      const positionals = actionArgs.slice(0, -2).flat() as (string | undefined)[]
      code = await runSubcommand(
        subcommand,
        command,
        positionals.filter((arg) => arg !== undefined),
      )
    })
  }
  await program.parseAsync(args, { from: 'user' })
  return code
}

function registerSubcommand(program: Command, subcommand: Subcommand): Command {
  const command = program.command(subcommand.name).description(subcommand.summary)
  for (const [syntax, text] of subcommand.positionalArguments ?? []) command.argument(syntax, text)
  // Make list options repeatable instead of variadic. A variadic option would consume the torrent arguments
  // after it.
  for (const [flags, text] of subcommand.options ?? [])
    if (flags.endsWith('...>'))
      command.option(flags.replace('...', ''), `${text} Can be repeated.`, collectRepeatedOption)
    else command.option(flags, text)
  if (subcommand.extraHelpText !== undefined) command.addHelpText('after', `\n${subcommand.extraHelpText}`)
  return addConnectionOptions(command)
    .option('--json', 'Print JSON.')
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)
}

const collectRepeatedOption = (value: string, before: readonly string[] = []): readonly string[] => [
  ...before,
  value,
]

async function runSubcommand(
  subcommand: Subcommand,
  command: Command,
  positionals: readonly string[],
): Promise<number> {
  const options = command.opts()
  const json = options.json === true
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  const watches = options.watch === true || options.wait === true
  let client: AgentClient | null = null
  try {
    client = await connectToAgent(command, process.env)
    const interruptSignal = watches ? catchSignals().startupSignal : new AbortController().signal
    return await subcommand.run(
      { client, json, options, print, printToStderr: printErrorLines, interruptSignal },
      ...positionals,
    )
  } catch (error) {
    if (!(error instanceof AgentError)) throw error
    printErrorLines(error.message)
    return error.exitCode
  } finally {
    client?.close()
  }
}
