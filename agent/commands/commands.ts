// Parses and runs the `skep agent` subcommands (`add`, `list` and so on). They act on a running agent through
// its control socket and print tables, or JSON with `--json`.

import { ALIASES, addFlagAliases, flagWarnings } from '@skep/cli/options/aliases.ts'
import { type Command, newCommand } from '@skep/cli/command.ts'
import { complain } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { catchSignals } from '@skep/cli/signals.ts'
import { ADDING_CALLS } from './add.ts'
import type { Call } from './subcommand.ts'
import { CHANGING_CALLS } from './modify.ts'
import { addConnectionOptions, linkTo } from './connection-options.ts'
import { LIMITING_CALLS } from './limit.ts'
import { AgentError, type Link } from './connection.ts'
import { PAIRING_CALLS } from './pair.ts'
import { SHOWING_CALLS } from './show.ts'

export const CALLS: readonly Call[] = [
  ...ADDING_CALLS,
  ...SHOWING_CALLS,
  ...CHANGING_CALLS,
  ...LIMITING_CALLS,
  ...PAIRING_CALLS,
]

/** Names of the `skep agent` subcommands. Used for shell completion and to distinguish them from options. */
export const AGENT_COMMAND_NAMES: readonly string[] = CALLS.map(({ name }) => name)

export async function agentCommands(args: string[]): Promise<number> {
  let code = OK
  const program = newCommand('skep agent', 'Control a running agent.')
  program.usage('[options] <command>').enablePositionalOptions(false)
  for (const call of CALLS) {
    const command = commandOf(program, call)
    command.action(async (...given: unknown[]) => {
      // Commander appends the options and the command. The rest are positional arguments, some of them
      // arrays.
      const positionals = given.slice(0, -2).flat() as (string | undefined)[]
      code = await run(
        call,
        command,
        positionals.filter((word) => word !== undefined),
      )
    })
  }
  await program.parseAsync(args, { from: 'user' })
  return code
}

function commandOf(program: Command, call: Call): Command {
  const command = program.command(call.name).description(call.summary)
  for (const [syntax, text] of call.words ?? []) command.argument(syntax, text)
  // Make list options repeatable instead of variadic. A variadic option would consume the torrent arguments
  // after it.
  for (const [flags, text] of call.options ?? [])
    if (flags.endsWith('...>')) command.option(flags.replace('...', ''), `${text} Can be repeated.`, collect)
    else command.option(flags, text)
  if (call.help !== undefined) command.addHelpText('after', `\n${call.help}`)
  addFlagAliases(command, ALIASES.agent)
  return addConnectionOptions(command)
    .option('--json', 'Print JSON.')
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)
}

const collect = (value: string, before: readonly string[] = []): readonly string[] => [...before, value]

async function run(call: Call, command: Command, positionals: readonly string[]): Promise<number> {
  for (const warning of flagWarnings(command)) complain(warning)
  const options = command.opts()
  const json = options.json === true
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  const watches = options.watch === true || options.wait === true
  let link: Link | null = null
  try {
    link = await linkTo(command, process.env)
    const signal = watches ? catchSignals().opening : new AbortController().signal
    return await call.run({ link, json, options, print, note: complain, signal }, ...positionals)
  } catch (error) {
    if (!(error instanceof AgentError)) throw error
    complain(error.message)
    return error.exitCode
  } finally {
    link?.close()
  }
}
