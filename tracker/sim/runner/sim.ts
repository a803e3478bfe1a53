// Entry point of `npm run sim -- tracker`.

import { Flag, InvalidArgumentError, integerArgumentParser } from '@skep/runtime/command.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { type Outcome, runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import type { EventKind } from '../env/trace.ts'
import { INJECTED_BUG_DESCRIPTIONS, type InjectedBug } from '../host.ts'
import { FAULT_KINDS, type Fault } from './faults.ts'
import { simulateFlood } from './floods.ts'
import { type RunMode, runSimulation, type SimulationResult } from './run.ts'

const MODE_DESCRIPTIONS: Record<RunMode | 'floods', string> = {
  safety: 'random faults',
  liveness: 'faults of a minority last, and joins at the majority must succeed',
  intermittent: 'those faults come and go, and elections must stay rare',
  sequences: 'faults overlap, move between members and follow faults of all members',
  planned: 'no faults: planned work on ordinary networks must cause no election, failed join or alarm',
  floods: 'three members limit a flood of announces, and must store all other clients',
}

/** Number of trace lines shown for a failure. */
const TRACE_LINES_PER_FAILURE = 120

/** The events that a run reports the number of. */
const LABELS_BY_EVENT: Partial<Record<EventKind, string>> = {
  elected: 'elections',
  restored: 'starts',
  crash: 'crashes',
  stopped: 'clean stops',
  lostDisk: 'lost disks',
  diskRolledBack: 'disk rollbacks',
  copyStarted: 'duplicated members',
  refused: 'rejected copies',
  exit: 'exits after disk failures',
  snapshot: 'snapshots',
  installed: 'installed snapshots',
  members: 'observed membership changes',
  raise: 'cluster version upgrades',
  grow: 'proposed growths',
  imported: 'passkey imports',
  broken: 'broken connections',
  lost: 'lost messages',
}

type Options = {
  mode: keyof typeof MODE_DESCRIPTIONS
  members?: '3' | '5'
  ticks: number
  canary?: InjectedBug
  faults?: Fault[]
}

function formatHelpSection(title: string, descriptions: Record<string, string>): string {
  const lines = Object.entries(descriptions).map(([name, text]) => `  ${name.padEnd(25)}${text}`)
  return `\n${title}:\n${lines.join('\n')}`
}

function parseCanary(name: string): string {
  if (Object.hasOwn(INJECTED_BUG_DESCRIPTIONS, name)) return name
  throw new InvalidArgumentError('See --help for the canaries')
}

function outcomeOf(result: SimulationResult): Outcome {
  const { firstViolation: violation, eventCountsByKind } = result
  const eventCounts = Object.entries(LABELS_BY_EVENT).map(([kind, label]) => [
    label,
    eventCountsByKind.get(kind as EventKind) ?? 0,
  ])
  return {
    violation,
    details: [
      'the last events of each member:',
      ...result.trace.slice(-TRACE_LINES_PER_FAILURE),
      result.faultPlanDescription,
    ],
    counts: {
      'simulated seconds': Math.round(result.simulatedMs / 1000),
      faults: result.faultCount,
      changes: result.committedChangeCount,
      responses: result.responseCount,
      ...Object.fromEntries(eventCounts),
    },
    maxima: {
      'slowest recovery in ms': Math.round(result.recoveryMs),
      'longest gap between joins in ms': Math.round(result.longestJoinGapMs),
    },
  }
}

await runSimulator<Options>({
  command: simulatorCommand('tracker', 'Run a tracker cluster in a deterministic simulation with faults.')
    .addOption(
      new Flag('--mode <mode>', 'Kind of run.').choices(Object.keys(MODE_DESCRIPTIONS)).default('safety'),
    )
    .addOption(
      new Flag('--members <n>', 'Cluster size. The default is 5 for every third seed.').choices(['3', '5']),
    )
    .option(
      '--ticks <n>',
      'Duration of the faults in ticks of 100 ms, in the safety and intermittent modes. The latter uses at least 800.',
      integerArgumentParser(1),
      100,
    )
    .option(
      '--faults <a,b>',
      `The only faults of the safety mode: ${FAULT_KINDS.join(', ')}.`,
      nameListParser(FAULT_KINDS),
    )
    .option('--canary <name>', 'Planted bug, which the checks must detect.', parseCanary)
    .addHelpText('after', formatHelpSection('Modes', MODE_DESCRIPTIONS))
    .addHelpText('after', formatHelpSection('Canaries', INJECTED_BUG_DESCRIPTIONS)),
  async run({ seed, mode, members, ticks, canary, faults }, trace) {
    const options = { seed, injectedBug: canary ?? null, printTraceLine: trace ?? null }
    if (mode === 'floods') return simulateFlood(options)
    const memberCount = Number(members ?? (seed % 3 === 0 ? 5 : 3))
    return outcomeOf(
      await runSimulation({ ...options, mode, memberCount, faultPeriodTicks: ticks, faults: faults ?? null }),
    )
  },
})
