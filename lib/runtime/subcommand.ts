// Declares and runs the subcommands of `skep ctl`, `skep swarms` and `skep agent`, and prints their results.

import { fstatSync } from 'node:fs'
import { formatNumber } from '@skep/wire/format.ts'
import { appendValue, type Command, type OptionValues } from './command.ts'
import { printErrorLines } from './errors.ts'
import { OK } from './exit-codes.ts'
import { showProgress, stdoutDrained, writeStderr, writeStdout } from './terminal/streams.ts'
import { formatColumns } from './terminal/table.ts'

export type Subcommand<Context> = {
  readonly name: string
  readonly summary: string
  /** The positional arguments in commander's syntax, such as `<torrent>`. */
  readonly args?: readonly (readonly [syntax: string, text: string, defaultValue?: string])[]
  /** An option whose value ends in `...>` can be repeated. */
  readonly options?: readonly (readonly [flags: string, text: string, parse?: (text: string) => unknown])[]
  /** Examples for the help: a command line and what it does. */
  readonly examples?: readonly (readonly [line: string, text: string])[]
  readonly extraHelpText?: string
  /** Runs the subcommand. It succeeds unless it returns an exit code or rejects with an `ExitError`. */
  run(context: Context, ...args: string[]): Outcome
}

type Outcome = Promise<number | undefined> | Promise<void>

/** A command's environment and output streams. Tests replace them. */
export const PROCESS_IO = {
  environment: process.env,
  writeStdout: (text: string): void => void writeStdout(text),
  writeStderr,
}

type ListingFormat<Row> = {
  readonly toJson: (row: Row) => unknown
  /** Returns the lines of a page, which may have no rows. */
  readonly toLines: (rows: readonly Row[], isFirstPage: boolean) => readonly string[]
}

/** One run of a command: its parsed options and its output functions. */
export type Invocation = ReturnType<typeof createInvocation>

export function createInvocation(options: OptionValues, io = PROCESS_IO) {
  const json = options.json === true
  const asLine = (text: string): string => (text.endsWith('\n') ? text : `${text}\n`)
  const print = (text: string): void => io.writeStdout(asLine(text))
  return {
    options,
    json,
    print,
    /** Prints to standard error, so that standard output stays suitable for pasting. */
    printToStderr: (text: string): void => printErrorLines(text, io.writeStderr),
    /** Prints `value` with `--json`, and otherwise the text or its lines. */
    printResult(value: unknown, text: string | readonly string[] = []): void {
      if (json) print(JSON.stringify(value, null, 2))
      else io.writeStdout([text].flat().map(asLine).join(''))
    },
    /**
     * Prints each page as it arrives, at the reader's pace, and returns the number of rows. With `--json`,
     * they form one array with a row on each line. It stays open if a page fails, so that no reader takes
     * it for complete.
     */
    async printListing<Row>(pages: AsyncIterable<readonly Row[]>, { toJson, toLines }: ListingFormat<Row>) {
      // A pager, or the end of a pipeline, would share the terminal with the progress.
      const showsProgress = process.stderr.isTTY && fstatSync(1).isFile()
      let [count, isFirstPage] = [0, true]
      for await (const rows of pages) {
        const lines = json ? rows.map((row) => JSON.stringify(toJson(row))) : toLines(rows, isFirstPage)
        if (lines.length > 0)
          io.writeStdout(json ? `${count === 0 ? '[' : ','}\n${lines.join(',\n')}` : `${lines.join('\n')}\n`)
        count += rows.length
        isFirstPage = false
        if (showsProgress) showProgress(`listed ${formatNumber(count)}`)
        await stdoutDrained()
      }
      if (json) io.writeStdout(count === 0 ? '[]\n' : '\n]\n')
      return count
    },
  }
}

/**
 * Parses `args`, passes the selected subcommand to `run`, and returns the exit code. `addFlags` adds the
 * flags that the subcommands share.
 */
export async function runSubcommands<S extends Subcommand<never>>(
  program: Command,
  subcommands: readonly S[],
  args: string[],
  addFlags: (command: Command, subcommand: S) => Command,
  run: (subcommand: S, command: Command, args: string[]) => Promise<Awaited<Outcome>>,
): Promise<number> {
  let code = OK
  program.usage('[options] <command>')
  for (const subcommand of subcommands) {
    const command = addFlags(addSubcommand(program, subcommand), subcommand)
    command.option('--json', 'Print JSON instead of text.').action(async () => {
      const positionals = command.processedArgs.flat().filter((arg) => arg !== undefined)
      code = (await run(subcommand, command, positionals)) ?? OK
    })
  }
  await program.parseAsync(args.length === 0 ? ['--help'] : args, { from: 'user' })
  return code
}

function addSubcommand(
  program: Command,
  { name, summary, args = [], options = [], examples, extraHelpText }: Subcommand<never>,
): Command {
  const command = program.command(name).description(summary)
  for (const arg of args) command.argument(...arg)
  // A list option is repeatable instead of variadic, which would consume the positional arguments after it.
  for (const [flags, text, parse] of options)
    if (flags.endsWith('...>'))
      command.option(flags.replace('...', ''), `${text} Can be repeated.`, appendValue)
    else if (parse) command.option(flags, text, parse)
    else command.option(flags, text)
  if (extraHelpText) command.addHelpText('after', `\n${extraHelpText}`)
  if (examples)
    command.addHelpText(
      'after',
      `\nExamples:\n${formatColumns(examples.map(([line, text]) => ['', line, `# ${text}`]))}`,
    )
  return command
}
