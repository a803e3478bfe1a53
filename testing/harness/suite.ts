// The runner for end-to-end suites. It parses the command line, provides a temporary directory and network
// namespaces, runs and reports scenarios, and exits. A run in which nothing passed is a failure.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  type Command,
  Flag,
  InvalidArgumentError,
  integerArgumentParser,
  newCommand,
} from '@skep/runtime/command.ts'
import { parseArgsOrExitCode } from '@skep/runtime/errors.ts'
import { reportMissingPrerequisite } from '../prerequisites.ts'
import { canCreateNamespaces, runInNamespaces } from './namespaces.ts'
import { exitOnSignals } from './processes.ts'

/** Exit code of a run that was interrupted by a signal. */
const EXIT_CODE_INTERRUPTED = 130

export function print(line: string): void {
  process.stdout.write(`${line}\n`)
}

/** Returns the command `npm run e2e -- NAME` with the options that every suite has. */
export function suiteCommand(name: string, description: string, folder = tmpdir()): Command {
  return newCommand(`npm run e2e -- ${name}`, description)
    .option('--folder <path>', 'Parent of the temporary directory for data and logs.', folder)
    .option('--keep', 'Keep data and logs even if everything passes.')
    .addOption(new Flag('--inside <directory>').hideHelp())
    .addHelpText('after', '\nExit codes: 0 passed or skipped, 1 failed, 64 usage error.')
}

export function seedOption(): Flag {
  return new Flag('--seed <n>', 'Seed for all random choices. Timing still varies between runs.')
    .argParser(integerArgumentParser(0, 2 ** 32 - 1))
    .default(Date.now() % 1_000_000, 'random')
}

/** Returns an option parser for a decimal number in a range. */
export function numberRangeParser(min: number, max: number) {
  return (text: string): number => {
    if (Number(text) >= min && Number(text) <= max) return Number(text)
    throw new InvalidArgumentError(`It must be a number from ${min} to ${max}`)
  }
}

/** Returns an option parser for a comma-separated list of some of `names`. */
export function nameListParser(names: readonly string[]) {
  return (text: string): string[] => {
    const unknown = text.split(',').find((name) => !names.includes(name))
    if (unknown === undefined) return text.split(',')
    throw new InvalidArgumentError(`Unknown name "${unknown}" (available: ${names.join(', ')})`)
  }
}

/** Returns an option parser for a text that occurs in at least one of `names`. */
export function nameSubstringParser(names: readonly string[]) {
  return (text: string): string => {
    if (names.some((name) => name.includes(text))) return text
    throw new InvalidArgumentError(`No name contains "${text}"`)
  }
}

/** The state of one run. */
export class Suite {
  /** Temporary directory. It is kept after a failure or with `--keep`. */
  readonly folder: string
  /** True if this process has its own network, PID and mount namespaces. */
  readonly isolated: boolean
  readonly passed: string[] = []
  readonly failed: string[] = []

  constructor(folder: string, isolated: boolean) {
    this.folder = folder
    this.isolated = isolated
  }

  pass(name: string, detail = ''): void {
    this.passed.push(name)
    print(`ok      ${name}${detail}`)
  }

  fail(name: string, reason: string): void {
    this.failed.push(name)
    print(`FAILED  ${name}: ${reason}`)
  }

  /**
   * Runs and reports one scenario, and returns true if it passed. If `run` resolves to a string, that is
   * printed. After a failure, `diagnose` returns more text for the report.
   */
  async scenario(
    name: string,
    run: () => Promise<unknown>,
    diagnose?: (error: Error) => string | Promise<string>,
  ): Promise<boolean> {
    const startMs = performance.now()
    try {
      const summary = await run()
      const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
      this.pass(name, `${typeof summary === 'string' ? `: ${summary}` : ''} (${seconds} s)`)
      return true
    } catch (error) {
      const details = diagnose === undefined ? '' : `\n${await diagnose(error as Error)}`
      this.fail(name, (error as Error).message + details)
      return false
    }
  }
}

export type SuiteDefinition<Options> = {
  /**
   * Runs the suite in its own namespaces, which needs Linux and root. Without them, a `required` suite is
   * skipped, and a `preferred` suite runs on loopback. A `preferred` suite also has the option `--loopback`.
   */
  readonly namespaces?: 'required' | 'preferred'
  /** Installs tools. It runs first, outside the namespaces, where registries are reachable. */
  prepare?(options: Options): Promise<unknown>
  /**
   * Runs the scenarios. Returns `'skipped'` after calling `reportMissingPrerequisite`, if nothing can run on
   * this machine.
   */
  run(suite: Suite, options: Options): Promise<unknown>
}

type CommonOptions = { folder: string; keep?: true; inside?: string; loopback?: true; seed?: number }

/** Runs a suite with the arguments of this process, and exits. */
export async function runSuite<Options>(
  command: Command,
  definition: SuiteDefinition<Options>,
): Promise<never> {
  if (definition.namespaces === 'preferred') command.option('--loopback', 'Run on loopback even as root.')
  const usage = parseArgsOrExitCode(command, process.argv.slice(2))
  if (usage !== null) process.exit(usage)
  exitOnSignals()
  const options = command.opts<Options & CommonOptions>()
  const name = command.name().split(' ').at(-1)!
  if (options.inside !== undefined)
    process.exit(await runAndReport(name, definition, options, options.inside))

  const isolate = definition.namespaces !== undefined && options.loopback !== true && canCreateNamespaces()
  if (definition.namespaces !== undefined && options.loopback !== true && !isolate) {
    const what = definition.namespaces === 'required' ? 'needs' : 'runs only its loopback part without'
    reportMissingPrerequisite('root', `the ${name} suite ${what} Linux network namespaces`)
    if (definition.namespaces === 'required') process.exit(0)
  }
  await definition.prepare?.(options)
  const folder = mkdtempSync(join(options.folder, `skep-${name}-`))
  process.on('exit', (code) => {
    if (options.keep === true || (code !== 0 && code !== EXIT_CODE_INTERRUPTED))
      print(`data and logs: ${folder}`)
    else rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  })
  if (!isolate) process.exit(await runAndReport(name, definition, options, folder))
  process.exit(await runInNamespaces(process.argv[1]!, [...process.argv.slice(2), '--inside', folder]))
}

async function runAndReport<Options>(
  name: string,
  { run }: SuiteDefinition<Options>,
  options: Options & CommonOptions,
  folder: string,
): Promise<number> {
  const suite = new Suite(folder, options.inside !== undefined)
  const { passed, failed } = suite
  if (options.seed !== undefined) print(`seed ${options.seed}`)
  const result = await run(suite, options).catch((error: Error) =>
    suite.fail(name, error.stack ?? String(error)),
  )
  if (result === 'skipped' && failed.length === 0) return 0
  if (passed.length + failed.length === 0) suite.fail(name, 'no scenario ran')
  for (const scenario of failed) print(`failed: ${scenario}`)
  if (failed.length > 0 && options.seed !== undefined) print(`to repeat this run, add --seed ${options.seed}`)
  print(
    `${name}: ${passed.length} passed, ${failed.length} failed, ${(performance.now() / 60_000).toFixed(1)} min`,
  )
  return failed.length === 0 ? 0 : 1
}
