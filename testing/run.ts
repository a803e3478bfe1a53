// The runner behind `npm test` (`*.test.ts`) and `npm run test:slow` (`*.slow.test.ts`). Arguments select
// files or folders. Test files that import no sockets, threads, processes or native code share one process,
// because startup and module loading cost more than their tests. Every other file gets its own process.
//
// The exit code is 1 if a test fails or nothing is selected. With CI=true, a skipped test fails too, unless
// prerequisites.ts allows it.

import { statSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { Readable } from 'node:stream'
import { type RunOptions, run } from 'node:test'
import { spec, type TestEvent } from 'node:test/reporters'
import { parseArgs } from 'node:util'
import { reportMissingPrerequisite } from './prerequisites.ts'
import { projectFiles, ROOT, transitiveImportsOf } from './project-files.ts'
import { NO_REGISTRY } from './registry.ts'

const HELP = `Usage: npm test -- [OPTIONS] [FILE or FOLDER...]

Runs the *.test.ts files, and prints the failures and the totals.

  --slow         Run the *.slow.test.ts files instead.
  -v, --verbose  Print every test, with its duration and output.
  -h, --help     Show this help.

REWRITE=1 updates the expected output of data-driven cases. With CI=true, a skipped test fails.
Exit codes: 0 passed, 1 failed or nothing selected, 64 wrong usage.`
const ISOLATING_MODULES =
  /^(node:(net|tls|http|http2|dgram|dns|child_process|worker_threads|cluster)|lib\/native\/koffi\.ts|classic-level|pino)$/
/** Timeout per test. A test that takes longer is assumed to hang. */
const TEST_TIMEOUT_MS = 400_000
/** A run is aborted after this long without an event. A timed-out test can keep its process alive. */
const IDLE_TIMEOUT_MS = TEST_TIMEOUT_MS + 60_000

const totals = { passed: 0, failed: 0, skipped: 0 }
/** The skip messages, in the form `PREREQUISITE: reason`, with the number of tests for each. */
const skipCountsByReason = new Map<string, number>()

/** Returns true if a file's transitive imports include none of `ISOLATING_MODULES`. */
function canShareProcess(path: string): boolean {
  return ![...transitiveImportsOf(path, ['static', 'dynamic'])].some((name) => ISOLATING_MODULES.test(name))
}

function testFilesIn(folder: string, slow: boolean): string[] {
  return projectFiles(join(folder, '**/*.test.ts')).filter((path) => path.endsWith('.slow.test.ts') === slow)
}

/** Passes on only the failures, each after what its process has printed. Shows progress on a terminal. */
async function* onlyFailures(source: AsyncIterable<TestEvent>): AsyncIterable<TestEvent> {
  const outputByFile = new Map<string, TestEvent[]>()
  // `entryFile` identifies the process. `file` can be any module in it that defines a test.
  const outputOf = (data: { entryFile?: string; file?: string }): TestEvent[] =>
    outputByFile.getOrInsert(resolve(ROOT, data.entryFile ?? data.file ?? ''), [])
  for await (const event of source) {
    const { type, data } = event
    if (type === 'test:stdout' || type === 'test:stderr' || type === 'test:diagnostic')
      outputOf(data).push(event)
    else if (type === 'test:fail') yield* [...outputOf(data).splice(0), event]
    if (process.stdout.isTTY) print(`${totals.passed} passed, ${totals.failed} failed\r`)
  }
}

/** Writes to stdout, in place of the progress line. */
function print(text: string): void {
  if (process.stdout.isTTY) process.stdout.clearLine(1)
  process.stdout.write(text)
}

function reportFailure(message: string): void {
  console.log(`✖ ${message}`)
  totals.failed++
}

/** Runs node:test, prints its report and adds the results to `totals` and `skipCountsByReason`. */
async function runFiles(files: string[], options: RunOptions): Promise<void> {
  if (files.length === 0) return
  const abort = new AbortController()
  const idle = setTimeout(() => abort.abort(new Error('the tests stopped making progress')), IDLE_TIMEOUT_MS)
  const events = run({ ...options, files, cwd: ROOT, timeout: TEST_TIMEOUT_MS, signal: abort.signal })
  let summaries = 0
  async function* record(source: AsyncIterable<TestEvent>): AsyncIterable<TestEvent> {
    for await (const event of source) {
      idle.refresh()
      const { type, data } = event
      if (type === 'test:summary') summaries++
      else if (type === 'test:fail') {
        const { failureType } = data.details.error as { failureType?: string }
        if (failureType !== 'subtestsFailed') totals.failed++
      } else if (type === 'test:pass') {
        const skip = data.skip ?? data.todo
        if (skip !== undefined && skip !== false) {
          const message = typeof skip === 'string' ? skip : `no reason given by "${data.name}"`
          skipCountsByReason.set(message, (skipCountsByReason.get(message) ?? 0) + 1)
          // node:test reports a file without tests as one passed test with the name of the file.
        } else if (testFiles.includes(data.name)) reportFailure(`${data.name} has no tests`)
        else if (data.details.type !== 'suite') totals.passed++
      }
      // Diagnostics without a file are the totals of this run.
      if (type !== 'test:diagnostic' || data.file !== undefined) yield event
    }
  }
  const recorded = Readable.from(record(events))
  const shown = values.verbose ? recorded : Readable.from(onlyFailures(recorded))
  for await (const text of shown.compose(new spec())) print(text)
  clearTimeout(idle)
  // Each process sends a summary after its last test, and the run adds its own. node:test does not report a
  // process that calls `process.exit(0)` before that.
  if (summaries <= files.length && totals.failed === 0)
    reportFailure('a test process exited before all its tests had run; look for a call of process.exit')
}

function parseCommandLine() {
  try {
    return parseArgs({
      options: {
        slow: { type: 'boolean', default: false },
        verbose: { type: 'boolean', short: 'v' },
        help: { type: 'boolean', short: 'h' },
      },
      allowPositionals: true,
    })
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${HELP}`)
    process.exit(64)
  }
}

const { values, positionals } = parseCommandLine()
if (values.help) {
  console.log(HELP)
  process.exit(0)
}
// Share a compile cache, because the processes load mostly the same modules.
process.env.NODE_COMPILE_CACHE ??= join(ROOT, 'node_modules/.cache/compiled')
Object.assign(process.env, NO_REGISTRY)

const testFiles = (positionals.length > 0 ? positionals : [ROOT]).flatMap((argument) => {
  const path = relative(ROOT, resolve(ROOT, argument))
  const stats = statSync(resolve(ROOT, path), { throwIfNoEntry: false })
  const found = stats?.isFile() ? [path] : testFilesIn(path, values.slow)
  if (found.length === 0) reportFailure(`no test files match ${argument}`)
  return found
})
const sharedProcessFiles = testFiles.filter((path) => !positionals.includes(path) && canShareProcess(path))
await Promise.all([
  // Runs all `sharedProcessFiles` in one child process. The child is started for the first file, and receives
  // the other files as arguments.
  runFiles(sharedProcessFiles.slice(0, 1), {
    execArgv: ['--test', '--test-isolation=none'],
    argv: sharedProcessFiles.slice(1),
    // The tests allocate thousands of large swarm tables and write little of each. Without a fixed threshold,
    // glibc serves them from its heap and zero-fills them, which makes over 10 GB resident.
    env: { ...process.env, MALLOC_MMAP_THRESHOLD_: '131072' },
  }),
  runFiles(
    testFiles.filter((path) => !sharedProcessFiles.includes(path)),
    // Fast tests mostly wait for timers and sockets. With more slow tests at once, replicas miss heartbeats.
    { concurrency: availableParallelism() + (values.slow ? 0 : 1) },
  ),
])

for (const [message, count] of skipCountsByReason) {
  const [, name = 'prerequisite', reason = message] = /^([\w-]+): (.*)$/s.exec(message) ?? []
  try {
    reportMissingPrerequisite(name, `${reason} (${count} ${count === 1 ? 'test' : 'tests'})`)
    totals.skipped += count
  } catch (error) {
    console.log(`✖ ${(error as Error).message}`)
    totals.failed += count
  }
}
const elapsedSeconds = (performance.now() / 1000).toFixed(0)
console.log(
  `tests: ${totals.passed} passed, ${totals.failed} failed, ${totals.skipped} skipped in ${elapsedSeconds} s`,
)
// Exit only after the output is flushed. A child process that ignored the abort must not keep the runner
// alive.
process.stdout.write('', () =>
  process.exit(totals.failed === 0 && totals.passed + totals.skipped > 0 ? 0 : 1),
)
