// The simulator's command line: option parsing, help, failure reports and the summary.

import { availableParallelism } from 'node:os'
import { parseArgs } from 'node:util'
import type { EventKind } from '../env/trace.ts'
import { INJECTED_BUG_DESCRIPTIONS, type InjectedBug } from '../host.ts'
import { FAULT_KINDS, type Fault } from './faults.ts'
import type { RunMode, RunOptions, SimulationResult } from './run.ts'

function wrapNamesForHelp(names: readonly string[]): string {
  return [names.slice(0, 11), names.slice(11)]
    .map((some) => `\n                   ${some.join(' ')}`)
    .join('')
}

export const USAGE = `Usage: npm run sim -- tracker [options]

Runs tracker clusters in a deterministic simulation with injected faults. The seed determines each run.

  --seeds N      Number of seeds to run (default: 200).
  --from N       First seed (default: 1).
  --seed N       Run only this seed.
  --members M    Cluster size: 3, 5 or mixed, which uses 5 for every third seed (default: mixed).
  --mode M       safety: random faults. liveness: faults of a minority last, and joins at the majority
                 must succeed. intermittent: those faults come and go, and elections must stay rare.
                 sequences: faults overlap, move between members and follow faults of all members.
                 mixed: liveness for every fifth seed, and intermittent for every tenth (default: mixed).
  --ticks N      Duration of the fault period, in ticks of 100 ms (default: 100; intermittent: at least 800).
  --jobs N       Number of worker processes (default: one per core).
  --hours H      Run for this many hours, starting from a seed based on the current time. Overrides --seeds.
  --canary NAME  Inject a known bug, which the checks must detect:
${Object.entries(INJECTED_BUG_DESCRIPTIONS)
  .map(([name, what]) => `                   ${name.padEnd(24)} ${what}`)
  .join('\n')}
  --faults A,B   Inject only the listed faults. Available faults:${wrapNamesForHelp(FAULT_KINDS)}
  --trace        Print every event. Implies --jobs 1.

Exit codes: 0 if all seeds passed, 1 if any seed failed, 2 for invalid options.
`

const MODES = ['safety', 'liveness', 'intermittent', 'sequences', 'mixed'] as const

export type SimOptions = {
  readonly firstSeed: number
  readonly seedCount: number
  readonly members: 3 | 5 | 'mixed'
  readonly mode: (typeof MODES)[number]
  readonly ticks: number
  readonly workerCount: number
  readonly soakHours: number
  readonly injectedBug: InjectedBug | null
  readonly faults: readonly Fault[] | null
  readonly printsEveryEvent: boolean
}

/**
 * Parses the arguments. Returns null for `--help`. `nowSeconds` is the wall-clock time, from which a soak run
 * derives its first seed. Throws RangeError or TypeError for invalid options.
 */
export function parseSimulatorArguments(args: readonly string[], nowSeconds: number): SimOptions | null {
  const { values } = parseArgs({
    args: [...args],
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      from: { type: 'string' },
      members: { type: 'string', default: 'mixed' },
      mode: { type: 'string' },
      ticks: { type: 'string', default: '100' },
      jobs: { type: 'string' },
      hours: { type: 'string', default: '0' },
      canary: { type: 'string' },
      faults: { type: 'string' },
      trace: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) return null
  const hours = parseNumberOption('hours', values.hours)
  const first = hours > 0 ? String(Math.floor(nowSeconds) * 1000) : '1'
  return {
    firstSeed: parseIntegerOption('from', values.seed ?? values.from ?? first, 0),
    seedCount: values.seed !== undefined ? 1 : parseIntegerOption('seeds', values.seeds ?? '200', 1),
    members: parseMembersOption(values.members),
    mode: parseModeOption(values.mode ?? (values.faults === undefined ? 'mixed' : 'safety')),
    ticks: parseIntegerOption('ticks', values.ticks, 1),
    workerCount:
      values.trace || values.seed !== undefined
        ? 1
        : parseIntegerOption('jobs', values.jobs ?? defaultJobCount(), 1),
    soakHours: hours,
    injectedBug: parseCanaryOption(values.canary),
    faults: parseFaultsOption(values.faults),
    printsEveryEvent: values.trace,
  }
}

function defaultJobCount(): string {
  return String(availableParallelism())
}

function parseNumberOption(name: string, text: string): number {
  const n = Number(text)
  if (text.trim() === '' || !(n >= 0)) throw new RangeError(`--${name} must be a number, got "${text}"`)
  return n
}

function parseIntegerOption(name: string, text: string, min: number): number {
  const n = parseNumberOption(name, text)
  if (!Number.isSafeInteger(n) || n < min)
    throw new RangeError(`--${name} must be an integer of at least ${min}, got "${text}"`)
  return n
}

function parseMembersOption(text: string): 3 | 5 | 'mixed' {
  if (text === '3') return 3
  if (text === '5') return 5
  if (text === 'mixed') return text
  throw new RangeError(`--members must be 3, 5 or mixed, got "${text}"`)
}

function parseModeOption(text: string): SimOptions['mode'] {
  const mode = MODES.find((m) => m === text)
  if (mode === undefined)
    throw new RangeError(`--mode must be safety, liveness, intermittent, sequences or mixed, got "${text}"`)
  return mode
}

function parseCanaryOption(name: string | undefined): InjectedBug | null {
  if (name === undefined) return null
  if (!(name in INJECTED_BUG_DESCRIPTIONS)) throw new RangeError(`unknown canary ${name}: see --help`)
  return name as InjectedBug
}

/**
 * Parses a comma-separated list of fault names. Returns null, meaning all faults, for undefined. Throws
 * RangeError for an unknown name.
 */
export function parseFaultsOption(names: string | undefined): readonly Fault[] | null {
  if (names === undefined) return null
  return names.split(',').map((name) => {
    const fault = FAULT_KINDS.find((f) => f === name.trim())
    if (fault === undefined) throw new RangeError(`unknown fault ${name}: see --help`)
    return fault
  })
}

/** Returns the run options for a seed. With `mixed`, every third seed has five members. */
export function runOptionsForSeed(
  o: Pick<SimOptions, 'members' | 'mode' | 'ticks' | 'injectedBug' | 'faults'>,
  seed: number,
): RunOptions {
  return {
    seed,
    memberCount: o.members === 'mixed' ? (seed % 3 === 0 ? 5 : 3) : o.members,
    mode: o.mode === 'mixed' ? mixedModeOf(seed) : o.mode,
    faultPeriodTicks: o.ticks,
    injectedBug: o.injectedBug,
    faults: o.faults,
    printTraceLine: null,
  }
}

function mixedModeOf(seed: number): RunMode {
  if (seed % 5 === 0) return 'liveness'
  return seed % 10 === 9 ? 'intermittent' : 'safety'
}

type ReplayableRunOptions = Omit<RunOptions, 'printTraceLine'>

/** Returns the command that replays a run. */
export function formatReplayCommand(run: ReplayableRunOptions): string {
  return (
    `npm run sim -- tracker --seed ${run.seed} --members ${run.memberCount} ` +
    (run.mode === 'liveness' || run.mode === 'sequences'
      ? `--mode ${run.mode}`
      : `--mode ${run.mode ?? 'safety'} --ticks ${run.faultPeriodTicks}`) +
    `${run.injectedBug === null ? '' : ` --canary ${run.injectedBug}`}` +
    `${run.faults === null ? '' : ` --faults ${run.faults.join(',')}`} --trace`
  )
}

/** Number of trace lines shown for a failure. */
const TRACE_LINES_PER_FAILURE = 120

export function describeFailure(run: ReplayableRunOptions, outcome: SimulationResult): string {
  return [
    '',
    `FAILED  seed ${run.seed}: ${outcome.firstViolation}`,
    `  ${outcome.faultPlanDescription}`,
    `  after ${(outcome.simulatedMs / 1000).toFixed(3)} s: ${outcome.faultCount} faults, ${outcome.responseCount} responses`,
    '  the last events of each member:',
    ...outcome.trace.slice(-TRACE_LINES_PER_FAILURE).map((line) => `  ${line}`),
    `  to reproduce: ${formatReplayCommand(run)}`,
    '',
  ].join('\n')
}

/** Events counted in the summary, which shows whether the runs exercised them. */
const SUMMARY_LABEL_BY_EVENT: readonly (readonly [EventKind, string])[] = [
  ['elected', 'elections'],
  ['restored', 'starts'],
  ['crash', 'crashes'],
  ['stopped', 'clean stops'],
  ['lostDisk', 'lost disks'],
  ['diskRolledBack', 'disk rollbacks'],
  ['copyStarted', 'duplicated members'],
  ['refused', 'rejected copies'],
  ['exit', 'exits after disk failures'],
  ['snapshot', 'snapshots'],
  ['installed', 'installed snapshots'],
  ['members', 'observed membership changes'],
  ['raise', 'cluster version upgrades'],
  ['grow', 'proposed growths'],
  ['imported', 'passkey imports'],
  ['broken', 'broken connections'],
  ['lost', 'lost messages'],
]

/** Totals over many runs. */
export class RunTotals {
  passedRunCount = 0
  readonly failedRuns: { readonly run: ReplayableRunOptions; readonly message: string }[] = []
  private responseCount = 0
  private changeCount = 0
  private faultCount = 0
  private simulatedMs = 0
  private slowestRecovery = { recoveryMs: 0, seed: 0 }
  private longestJoinGap = { ms: 0, seed: 0 }
  private readonly eventCountsByKind = new Map<EventKind, number>()

  get runCount(): number {
    return this.passedRunCount + this.failedRuns.length
  }

  add(run: ReplayableRunOptions, outcome: SimulationResult): void {
    this.responseCount += outcome.responseCount
    this.changeCount += outcome.committedChangeCount
    this.faultCount += outcome.faultCount
    this.simulatedMs += outcome.simulatedMs
    for (const [kind, n] of outcome.eventCountsByKind)
      this.eventCountsByKind.set(kind, (this.eventCountsByKind.get(kind) ?? 0) + n)
    if (outcome.recoveryMs > this.slowestRecovery.recoveryMs)
      this.slowestRecovery = { recoveryMs: outcome.recoveryMs, seed: run.seed }
    if (outcome.longestJoinGapMs > this.longestJoinGap.ms)
      this.longestJoinGap = { ms: outcome.longestJoinGapMs, seed: run.seed }
    if (outcome.firstViolation === null) this.passedRunCount++
    else
      this.failedRuns.push({
        run,
        message: `${outcome.firstViolation.split('\n')[0]} (${outcome.faultPlanDescription})`,
      })
  }

  /** Returns a one-line progress report. */
  formatProgress(seconds: number): string {
    return `${this.runCount} seeds, ${this.failedRuns.length} failed, ${(this.runCount / seconds).toFixed(1)} per second`
  }

  formatSummary(o: SimOptions, seconds: number): string[] {
    const { runCount, eventCountsByKind, slowestRecovery, longestJoinGap, failedRuns } = this
    const members = o.members === 'mixed' ? '3 and 5' : o.members
    return [
      ...(failedRuns.length > 0 ? ['failed seeds:'] : []),
      ...failedRuns
        .toSorted((a, b) => a.run.seed - b.run.seed)
        .map(({ run, message }) => `  ${run.seed}  ${message}\n    ${formatReplayCommand(run)}`),
      `${runCount} schedules of ${members} members in ${seconds.toFixed(1)} s, ${o.workerCount} in parallel: ` +
        `${(runCount / seconds).toFixed(1)} schedules/s; ${(this.simulatedMs / 3_600_000).toFixed(2)} hours simulated, ` +
        `${this.faultCount} faults, ${this.changeCount} changes, ${this.responseCount} responses; ` +
        `slowest recovery: ${(slowestRecovery.recoveryMs / 1000).toFixed(1)} s (seed ${slowestRecovery.seed}); ` +
        `longest gap between joins: ${(longestJoinGap.ms / 1000).toFixed(1)} s (seed ${longestJoinGap.seed})`,
      SUMMARY_LABEL_BY_EVENT.map(([kind, name]) => `${eventCountsByKind.get(kind) ?? 0} ${name}`).join(', '),
      `sim: ${this.passedRunCount} passed, ${failedRuns.length} failed`,
    ]
  }
}
