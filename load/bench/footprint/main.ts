// Entry point of `npm run bench -- footprint`. Measures the fixed cost of the tracker, the agent and their
// commands: CPU time to start, idle CPU and anonymous memory. The servers of all rounds and checkouts run at
// the same time, so a run takes about three minutes.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { cpuMicroseconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { formatFixed, formatTable } from '../../stats/table.ts'
import { describeMachine, formatCommandLine, saveResult } from '../common/results.ts'
import {
  anonymousMegabytes,
  type Checkout,
  openCheckout,
  runCommand,
  type Server,
  startServer,
} from './processes.ts'

const ROOT = join(import.meta.dirname, '../../..')
/** Time from readiness until memory is read, and then the duration of the idle CPU measurement. */
const IDLE_MS = 30_000
const LOAD_FLAGS = ['--peers=100000', '--torrents=10000', '--rate=3000', '--seconds=60', '--timeout=10']

/** Each row's title, its decimal places, and the goal as a ratio to commit 97ffdb3. */
const ROWS = {
  trackerMemory: ['empty tracker, anonymous RSS after 30 s (MB)', 0, 0.35],
  trackerStartup: ['tracker, CPU until ready (s)', 2, 0.35],
  trackerIdle: ['idle tracker, CPU (%)', 2, 0.25],
  trackerCommand: ['skep ctl status, CPU (s)', 2, 0.3],
  agentCommand: ['skep agent list, CPU (s)', 2, 0.4],
  agentMemory: ['empty agent, anonymous RSS after 30 s (MB)', 0, 0.6],
  agentStartup: ['agent, CPU until ready (s)', 2, 0.5],
  loadedMemory: ['tracker with 100,000 peers after 60 s of load, anonymous RSS (MB)', 0, 0.45],
} as const

type Row = keyof typeof ROWS
type Subject = { readonly checkout: Checkout; readonly samples: Partial<Record<Row, number[]>> }
type Instance = { readonly subject: Subject; readonly kind: 'tracker' | 'agent'; readonly server: Server }
type Options = { rounds: number; beside?: string; plain?: boolean; save?: boolean }

const command = newCommand(
  'npm run bench -- footprint',
  'Measure the startup time, idle CPU and memory of the tracker and the agent. Linux only.',
)
  .option('--beside <folder>', 'Another checkout to compare with. The goals are ratios to commit 97ffdb3.')
  .option('--rounds <n>', 'Number of samples per row.', integerArgumentParser(1), 3)
  .option('--plain', 'Leave NODE_COMPILE_CACHE unset, as `node skep.ts` does. `bin/skep` sets it.')
  .option('--save', 'Save the table and raw data in load/results.')

const KINDS = ['tracker', 'agent'] as const
const print = (line: string): void => void process.stderr.write(`${line}\n`)
const record = ({ samples }: Subject, row: Row, value: number): void => void (samples[row] ??= []).push(value)

async function warmCaches({ checkout }: Subject, folder: string): Promise<void> {
  for (const kind of KINDS) {
    const server = await startServer(kind, checkout, folder)
    await runCommand(checkout, server.statusArgs)
    await server.program.stop()
  }
}

async function measureIdle({ subject, kind, server }: Instance): Promise<void> {
  await setTimeout(IDLE_MS)
  record(subject, `${kind}Memory`, anonymousMegabytes(server))
  if (kind === 'agent') return
  const before = cpuMicroseconds([server.program.pid])
  await setTimeout(IDLE_MS)
  record(subject, 'trackerIdle', (100 * (cpuMicroseconds([server.program.pid]) - before)) / (IDLE_MS * 1000))
}

async function measure(subjects: readonly Subject[], rounds: number, folder: string): Promise<void> {
  print('warming the caches')
  for (const subject of subjects) await warmCaches(subject, folder)
  print('measuring startup and idle cost')
  const instances: Instance[] = []
  const idleMeasurements: Promise<void>[] = []
  for (const kind of KINDS)
    for (let round = 0; round < rounds; round++)
      for (const subject of subjects) {
        const server = await startServer(kind, subject.checkout, folder)
        record(subject, `${kind}Startup`, server.startupCpuSeconds)
        instances.push({ subject, kind, server })
        idleMeasurements.push(measureIdle({ subject, kind, server }))
      }
  await Promise.all(idleMeasurements)
  print('measuring commands')
  for (const { subject, kind, server } of instances)
    record(subject, `${kind}Command`, await runCommand(subject.checkout, server.statusArgs))
  print('measuring memory under load')
  const generator = subjects[0]!.checkout
  await Promise.all(
    instances.map(async ({ subject, kind, server }) => {
      if (kind === 'tracker') {
        await runCommand(generator, ['bench', 'udp', String(server.udpPort), ...LOAD_FLAGS])
        record(subject, 'loadedMemory', anonymousMegabytes(server))
      }
      await server.program.stop()
    }),
  )
}

function formatReport(subjects: readonly Subject[]): string {
  const compares = subjects.length > 1
  const rows = Object.entries(ROWS).map(([row, [title, digits, goal]]) => {
    const samples = subjects.map((subject) => subject.samples[row as Row]!)
    const cells = samples.map((values) => {
      const [low, high] = [Math.min(...values), Math.max(...values)].map((n) => formatFixed(n, digits))
      return `${formatFixed(median(values), digits)} (${low}-${high})`
    })
    if (!compares) return [title, ...cells]
    const ratio = median(samples[0]!) / median(samples[1]!)
    return [title, ...cells, formatFixed(ratio), formatFixed(goal), ratio <= goal ? 'met' : 'MISSED']
  })
  return formatTable(
    ['median (range)', 'this checkout', ...(compares ? ['other', 'ratio', 'goal', ''] : [])],
    rows,
  )
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const { rounds, beside, plain, save } = command.opts<Options>()
  const folder = mkdtempSync(join(tmpdir(), 'skep-bench-'))
  // This runs after the harness has killed any servers that are left.
  process.on('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }))
  const subjects = [ROOT, ...(beside === undefined ? [] : [resolve(beside)])].map((root) => ({
    checkout: openCheckout(root, plain === true ? null : join(folder, 'compile-cache')),
    samples: {},
  }))
  await measure(subjects, rounds, folder)
  const reportText = formatReport(subjects)
  console.log(`${describeMachine()}\n\n${reportText}`)
  if (save === true) {
    const rawData = subjects.map(({ samples }) => samples)
    const result = { title: 'Footprint', commandLine: formatCommandLine('footprint'), reportText, rawData }
    print(`saved in ${saveResult(plain === true ? 'footprint-plain' : 'footprint', result)}`)
  }
  return 0
}

process.exit(await main(process.argv.slice(2)))
