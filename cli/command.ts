// Commands of the command line, alike in every program; the one door to commander.
// Refuses: ending the process, and knowing any option.

import { Command, CommanderError, Option as Flag, InvalidArgumentError } from 'commander'
import { USAGE } from './exit-codes.ts'

export { Command, CommanderError, Flag, InvalidArgumentError }

/** A wrong command line: a sentence for a person, and exit code 64. */
export class UsageError extends Error {
  readonly exitCode = USAGE
}

/** Columns of a help that goes to no terminal; and those that a description is wrapped into at least. */
const WIDE = 100
const NARROW = 20

/** A command that throws instead of ending the process, and suggests the nearest flag. */
export function newCommand(name: string, description: string): Command {
  return new Command(name)
    .description(description)
    .addHelpOption(new Flag('-h, --help', 'Show this help.').helpGroup('Help:'))
    .helpCommand(false)
    .showSuggestionAfterError(true)
    .allowExcessArguments(false)
    .configureHelp({ showGlobalOptions: false, minWidthToWrap: NARROW })
    .configureOutput({ outputError: () => {}, getOutHelpWidth: () => process.stdout.columns || WIDE })
    .exitOverride()
}

/** Leaves the `advanced` flags out of `--help`, and adds `--help-all`, which shows them too. */
export function addHelpAll(command: Command, advanced: readonly Flag[]): void {
  let showAll = false
  command
    .addOption(new Flag('--help-all', `Show all options (${advanced.length} more).`).helpGroup('Help:'))
    .on('option:help-all', () => {
      showAll = true
      command.help()
    })
    // Hide them only now, because commander does not suggest hidden flags for a typo.
    .on('beforeHelp', () => {
      for (const flag of advanced) flag.hideHelp(!showAll)
    })
}

/** `help agent add` and `agent help add` mean `agent add --help`; `groups`: commands that have commands. */
export function withHelp(args: readonly string[], groups: readonly string[]): string[] {
  const at = args[0] === 'help' ? 0 : groups.includes(args[0]!) && args[1] === 'help' ? 1 : -1
  return at < 0 ? [...args] : [...args.toSpliced(at, 1), '--help']
}

/** Reads a whole number within limits, for commander: `1000` or `1_000`. */
export const wholeNumber =
  (least: number, most = Number.MAX_SAFE_INTEGER) =>
  (text: string): number => {
    const digits = text.replaceAll('_', '')
    const value = Number(digits)
    if (/^\d{1,16}$/.test(digits) && value >= least && value <= most) return value
    const limits = most === Number.MAX_SAFE_INTEGER ? `from ${least}` : `from ${least} to ${most}`
    throw new InvalidArgumentError(`a whole number ${limits}`)
  }
