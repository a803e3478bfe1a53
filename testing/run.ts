// The runner for `npm test` and `npm run test:all`. Test files that import no sockets, threads, processes or
// native code share one process, because startup and module loading cost more than their tests. Every other
// file gets its own process. The exit code is 0 only if every process ran its tests and passed.
//
// `npm test` runs the `*.test.ts` files. `npm run test:all` runs only the `*.slow.test.ts` files, which use
// real processes or more seeds.

import { spawn } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { dirname, join, relative, resolve } from 'node:path'
import { parseArgs } from 'node:util'

const ROOT = join(import.meta.dirname, '..')
const FOLDERS = '{cli,wire,raft,tracker,agent,pwa,operator,charts,testing,load,e2e}'
/**
 * Modules that give access to sockets, threads, processes or native code. A test that imports one is
 * isolated.
 */
const ISOLATING_MODULES =
  /^(node:(net|tls|http|http2|dgram|dns|child_process|worker_threads|cluster)|koffi|lmdb|classic-level|pino)$/
/** Timeout per test. A test that takes longer is assumed to hang. */
const TEST_MS = 400_000
/**
 * A process is killed after this long without output. A timed-out test can leave sockets open that keep it
 * alive.
 */
const SILENCE_MS = TEST_MS + 60_000
/** Concurrent files in `npm test`. They mostly wait for timers, sockets and disks. */
const CONCURRENCY = availableParallelism() + 1
/**
 * Concurrent slow files, in addition to the shared process. With more, replicas miss the heartbeats of live
 * leaders.
 */
const SLOW_CONCURRENCY = availableParallelism()
/** The longest-running files. They start first, so that the others can run alongside them. */
const LONGEST_FILES = [
  'tracker/replica-thread/moved.slow.test.ts',
  'tracker/replica-thread/copies.slow.test.ts',
  'tracker/start.slow.test.ts',
  'tracker/start/outlives.slow.test.ts',
  'tracker/start/folder.slow.test.ts',
  'tracker/start/early-stop.slow.test.ts',
  'tracker/replica-thread/handle.slow.test.ts',
]
/** Matches the summary lines of node:test's report. */
const COUNT = /^ℹ (tests|pass|fail|cancelled|skipped|todo) (\d+)$/gm
const REST = /^ℹ (suites|duration_ms) .*\n/gm
const WHAT = ['tests', 'pass', 'fail', 'cancelled', 'skipped', 'todo'] as const

type Counts = Record<string, number>

function testFiles(slow: boolean): string[] {
  const found = globSync(`${FOLDERS}/**/*.test.ts`, {
    cwd: ROOT,
    exclude: (path) => path.includes('node_modules'),
  })
  return found.filter((path) => path.endsWith('.slow.test.ts') === slow).sort()
}

/** Cache of each file's imports: paths relative to the repository root, and package names. */
const loaded = new Map<string, readonly string[]>()

function importsOf(path: string): readonly string[] {
  const known = loaded.get(path)
  if (known !== undefined) return known
  const text = readFileSync(join(ROOT, path), 'utf8')
  const found: string[] = []
  const pattern = /^\s*(?:import|export)\s+(type\s)?(?:[^'"]*?\sfrom\s+)?'([^']+)'|\bimport\('([^']+)'\)/gm
  for (const [, typeOnly, named, dynamic] of text.matchAll(pattern)) {
    const name = named ?? dynamic!
    if (typeOnly !== undefined) continue
    if (name.startsWith('.')) found.push(relative(ROOT, resolve(ROOT, dirname(path), name)))
    else found.push(name.replace(/^@skep\/([a-z]+)$/, '$1/core.ts').replace(/^@skep\//, ''))
  }
  loaded.set(path, found)
  return found
}

/** Returns true if a file's transitive imports include none of `ISOLATING_MODULES`. */
function canShareProcess(path: string, seen = new Set<string>()): boolean {
  if (seen.has(path)) return true
  seen.add(path)
  return importsOf(path).every((one) =>
    one.endsWith('.ts') ? canShareProcess(one, seen) : !ISOLATING_MODULES.test(one),
  )
}

type RunResult = { ok: boolean; counts: Counts }

/**
 * Runs node:test and forwards its output without the summary. If `buffered` is true, the output is printed
 * only at the end.
 */
function run(paths: readonly string[], flags: readonly string[], buffered = false): Promise<RunResult> {
  const args = ['--test', '--test-reporter=spec', `--test-timeout=${TEST_MS}`, ...flags, ...paths]
  // Share a compile cache, because the processes load mostly the same modules.
  const env = { NODE_COMPILE_CACHE: join(ROOT, 'node_modules/.cache/compiled'), ...process.env }
  const child = spawn(process.execPath, args, { cwd: ROOT, env, stdio: ['ignore', 'pipe', 'inherit'] })
  const counts: Counts = {}
  let rest = ''
  const silence = setTimeout(() => {
    child.kill(child.killed ? 'SIGKILL' : 'SIGTERM')
    silence.refresh()
  }, SILENCE_MS)
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    silence.refresh()
    rest += text
    if (!buffered) flush()
  })
  const flush = (): void => {
    const end = rest.lastIndexOf('\n') + 1
    const lines = rest.slice(0, end)
    rest = rest.slice(end)
    for (const [, what, count] of lines.matchAll(COUNT)) counts[what!] = Number(count)
    process.stdout.write(lines.replace(COUNT, '').replace(REST, ''))
  }
  return new Promise((done) =>
    child.once('close', (code, signal) => {
      clearTimeout(silence)
      flush()
      process.stdout.write(rest)
      const ok = code === 0 && (counts.tests ?? 0) > 0
      if (!ok) process.stdout.write(`node --test ${flags.join(' ')}: ended with ${signal ?? code}\n`)
      done({ ok, counts })
    }),
  )
}

/** Runs each file in its own process, longest first. node:test alone would run them in alphabetical order. */
async function runSlow(paths: readonly string[]): Promise<RunResult[]> {
  const waiting = [
    ...LONGEST_FILES.filter((path) => paths.includes(path)),
    ...paths.filter((p) => !LONGEST_FILES.includes(p)),
  ]
  const ends: RunResult[] = []
  const worker = async (): Promise<void> => {
    for (let path = waiting.shift(); path !== undefined; path = waiting.shift())
      ends.push(await run([path], [], true))
  }
  await Promise.all(Array.from({ length: SLOW_CONCURRENCY }, worker))
  return ends
}

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    options: { slow: { type: 'boolean', default: false } },
    allowPositionals: true,
  })
  const startMs = performance.now()
  const files = positionals.length > 0 ? positionals : testFiles(values.slow)
  const shared = positionals.length > 0 ? [] : files.filter((path) => canShareProcess(path))
  const others = files.filter((path) => !shared.includes(path))
  const runs = [
    ...(shared.length > 0 ? [run(shared, ['--test-isolation=none']).then((end) => [end])] : []),
    ...(others.length === 0
      ? []
      : [
          values.slow
            ? runSlow(others)
            : run(others, [`--test-concurrency=${CONCURRENCY}`]).then((end) => [end]),
        ]),
  ]
  const ends = (await Promise.all(runs)).flat()
  for (const what of WHAT)
    process.stdout.write(`ℹ ${what} ${ends.reduce((sum, { counts }) => sum + (counts[what] ?? 0), 0)}\n`)
  process.stdout.write(`ℹ duration_ms ${(performance.now() - startMs).toFixed(0)}\n`)
  return ends.every(({ ok }) => ok) ? 0 : 1
}

if (import.meta.main) process.exit(await main())
