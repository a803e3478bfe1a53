// Entry point of `skep ctl`, which queries and administers a running replica through its control API. Output
// is a table, or JSON with `--json`. By default the token is derived from the network key in the data
// directory.

import { type Command, newCommand } from '@skep/cli/command.ts'
import { printErrorLines } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { ALIASES, addFlagAliases, flagWarnings, replaceDeprecatedCommand } from '@skep/cli/options/aliases.ts'
import { TOKEN_FILE_OPTION } from '../../admin/keys/token-file.ts'
import { OPTIONS } from '../../config/options.ts'
import { addConfigFlags } from '../../config/table.ts'
import { forceExitIfFileReadHangs } from '../../server/startup/exit.ts'
import { ACCESS_COMMANDS } from './access.ts'
import { HYBRIDS_COMMANDS } from './accounting/hybrids.ts'
import { ANNOUNCE_LIST_COMMANDS } from './announce-list.ts'
import { CERTS_COMMANDS } from './certs.ts'
import { CONNECTION_CONFIG_KEYS, type CtlIo, type CtlSubcommand, runSubcommand } from './common/subcommand.ts'
import { CA_OPTION } from './common/tls-options.ts'
import { DOCTOR_COMMANDS } from './doctor/doctor.ts'
import { KEYS_COMMANDS } from './keys.ts'
import { MEMBERS_COMMANDS } from './members.ts'
import { PASSKEY_COMMANDS } from './passkeys.ts'
import { RECOVER_COMMANDS } from './recover.ts'
import { SETTINGS_COMMANDS } from './settings.ts'
import { SNAPSHOT_COMMANDS } from './snapshot.ts'
import { STATUS_COMMANDS } from './status.ts'
import { STOP_COMMANDS } from './stop.ts'
import { TOKEN_COMMANDS } from './token.ts'
import { TOP_COMMANDS } from './top.ts'

const SUBCOMMANDS: readonly CtlSubcommand[] = [
  ...STATUS_COMMANDS,
  ...TOP_COMMANDS,
  ...SETTINGS_COMMANDS,
  ...ACCESS_COMMANDS,
  ...PASSKEY_COMMANDS,
  ...HYBRIDS_COMMANDS,
  ...KEYS_COMMANDS,
  ...TOKEN_COMMANDS,
  ...MEMBERS_COMMANDS,
  ...ANNOUNCE_LIST_COMMANDS,
  ...RECOVER_COMMANDS,
  ...SNAPSHOT_COMMANDS,
  ...STOP_COMMANDS,
  ...DOCTOR_COMMANDS,
  ...CERTS_COMMANDS,
]

/** Subcommands and flags of `skep ctl`, for shell completion. */
export const CTL_SHELL_COMPLETIONS: readonly string[] = [
  ...SUBCOMMANDS.map(({ name }) => name),
  ...['--json', '--token-file', '--ca', ...CONNECTION_CONFIG_KEYS.map((key) => `--${OPTIONS[key].flag}`)],
]

const PROCESS_IO: CtlIo = {
  environment: process.env,
  writeStdout: (text) => void process.stdout.write(text),
  writeStderr: (text) => void process.stderr.write(text),
}

export async function ctlCommand(args: string[], io: CtlIo = PROCESS_IO): Promise<number> {
  let code = OK
  const warn = (message: string): void => printErrorLines(message, io.writeStderr)
  const program = newCommand('skep ctl', 'Inspect and administer a running replica through its control API.')
  program.usage('[options] <command>').enablePositionalOptions(false)
  for (const subcommand of SUBCOMMANDS) {
    const command = registerSubcommand(program, subcommand)
    command.action(async (...provided: unknown[]) => {
      const args = provided.slice(0, -2).flat() as string[]
      for (const warning of flagWarnings(command)) warn(warning)
      code = (await runSubcommand(subcommand, command, args, io)) ?? OK
    })
  }
  const current = replaceDeprecatedCommand(args, ALIASES.ctl, warn)
  await program.parseAsync(args.length === 0 ? ['--help'] : current, { from: 'user' })
  return await forceExitIfFileReadHangs(code)
}

function registerSubcommand(program: Command, subcommand: CtlSubcommand): Command {
  const command = addConfigFlags(
    program.command(subcommand.name).description(subcommand.helpSummary),
    subcommand.configKeys ?? CONNECTION_CONFIG_KEYS,
  )
  for (const [syntax, text, defaultValue] of subcommand.positionalArgs ?? [])
    command.argument(syntax, text, defaultValue)
  for (const [flags, text] of subcommand.options ?? []) command.option(flags, text)
  if (subcommand.configKeys?.includes('controlHost') !== false) command.option(...CA_OPTION)
  return addFlagAliases(command, ALIASES.ctl)
    .option(...TOKEN_FILE_OPTION)
    .option('--json', 'Print JSON instead of a table.')
    .addHelpText('after', formatExamples(subcommand))
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)
}

function formatExamples({ examples = [] }: CtlSubcommand): string {
  const width = Math.max(...examples.map(([line]) => line.length))
  return examples
    .map(([line, text], i) => `${i === 0 ? '\nExamples:\n' : ''}  ${line.padEnd(width)}  # ${text}`)
    .join('\n')
}
