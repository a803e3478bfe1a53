// Entry point of `skep ctl`, which queries and administers a running replica through its control API. Output
// is a table, or JSON with `--json`. By default the token is derived from the network key in the data
// directory.

import { ALIASES, addFlagAliases, flagWarnings, withCurrentCommand } from '@skep/cli/options/aliases.ts'
import { type Command, newCommand } from '@skep/cli/command.ts'
import { complain } from '@skep/cli/errors.ts'
import { OK } from '@skep/cli/exit-codes.ts'
import { OPTIONS } from '../../config/options.ts'
import { addConfigFlags } from '../../config/table.ts'
import { ACCESS_CALLS } from './access.ts'
import { ANNOUNCE_LIST_CALLS } from './announce-list.ts'
import { type CtlIo, type CtlSubcommand, KEYS, runSubcommand } from './common/subcommand.ts'
import { CERTS_CALLS } from './certs.ts'
import { DOCTOR_CALLS } from './doctor/doctor.ts'
import { KEYS_CALLS } from './keys.ts'
import { MEMBERS_CALLS } from './members.ts'
import { PASSKEY_CALLS } from './passkeys.ts'
import { RECOVER_CALLS } from './recover.ts'
import { CA_OPTION } from './common/tls-options.ts'
import { SETTINGS_CALLS } from './settings.ts'
import { SNAPSHOT_CALLS } from './snapshot.ts'
import { STATUS_CALLS } from './status.ts'
import { STOP_CALLS } from './stop.ts'
import { TOKEN_CALLS } from './token.ts'
import { TOP_CALLS } from './top.ts'
import { TOKEN_FILE } from '../../admin/keys/token-file.ts'
import { exitIfReadsHang } from '../../server/startup/exit.ts'

const CALLS: readonly CtlSubcommand[] = [
  ...STATUS_CALLS,
  ...TOP_CALLS,
  ...SETTINGS_CALLS,
  ...ACCESS_CALLS,
  ...PASSKEY_CALLS,
  ...KEYS_CALLS,
  ...TOKEN_CALLS,
  ...MEMBERS_CALLS,
  ...ANNOUNCE_LIST_CALLS,
  ...RECOVER_CALLS,
  ...SNAPSHOT_CALLS,
  ...STOP_CALLS,
  ...DOCTOR_CALLS,
  ...CERTS_CALLS,
]

/** Subcommands and flags of `skep ctl`, for shell completion. */
export const CALL_WORDS: readonly string[] = [
  ...CALLS.map(({ name }) => name),
  ...['--json', '--token-file', '--ca', ...KEYS.map((key) => `--${OPTIONS[key].flag}`)],
]

const PROCESS: CtlIo = {
  environment: process.env,
  out: (text) => void process.stdout.write(text),
  err: (text) => void process.stderr.write(text),
}

export async function ctlCommand(args: string[], io: CtlIo = PROCESS): Promise<number> {
  let code = OK
  const warn = (message: string): void => complain(message, io.err)
  const program = newCommand('skep ctl', 'Inspect and administer a running replica through its control API.')
  program.usage('[options] <command>').enablePositionalOptions(false)
  for (const call of CALLS) {
    const command = commandOf(program, call)
    command.action(async (...given: unknown[]) => {
      const words = given.slice(0, -2).flat() as string[]
      for (const warning of flagWarnings(command)) warn(warning)
      code = (await runSubcommand(call, command, words, io)) ?? OK
    })
  }
  const current = withCurrentCommand(args, ALIASES.ctl, warn)
  await program.parseAsync(args.length === 0 ? ['--help'] : current, { from: 'user' })
  return await exitIfReadsHang(code)
}

function commandOf(program: Command, call: CtlSubcommand): Command {
  const command = addConfigFlags(program.command(call.name).description(call.summary), call.keys ?? KEYS)
  for (const [syntax, text, defaultValue] of call.words ?? []) command.argument(syntax, text, defaultValue)
  for (const [flags, text] of call.options ?? []) command.option(flags, text)
  if (call.keys === undefined) command.option(...CA_OPTION)
  return addFlagAliases(command, ALIASES.ctl)
    .option(...TOKEN_FILE)
    .option('--json', 'Print JSON instead of a table.')
    .addHelpText('after', examplesOf(call))
    .exitOverride()
    .configureOutput({ outputError: () => {} })
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)
}

function examplesOf({ examples = [] }: CtlSubcommand): string {
  const width = Math.max(...examples.map(([line]) => line.length))
  return examples
    .map(([line, text], i) => `${i === 0 ? '\nExamples:\n' : ''}  ${line.padEnd(width)}  # ${text}`)
    .join('\n')
}
