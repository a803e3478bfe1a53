// Entry point of `npm run sim -- operator`.

import { Flag, integerArgumentParser } from '@skep/runtime/command.ts'
import { type Outcome, runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import { simulatePlannedWork } from './planned.ts'
import {
  LIFECYCLE_DURATION_SECONDS,
  LIFECYCLE_SPEC_CHANGES,
  runSimulation,
  type SimOptions,
  type SimulationOutcome,
} from './simulation.ts'
import { simulateTorrent } from './torrents.ts'

const LIFECYCLE: SimOptions = {
  seed: 1,
  disableRandomFaults: true,
  scriptedSpecChanges: LIFECYCLE_SPEC_CHANGES,
  faultPhaseSeconds: LIFECYCLE_DURATION_SECONDS,
}
/** The fractional parts of its multiples spread evenly, however few there are. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2

let crashPointCount: number | undefined

/** Returns the lifecycle with a crash before or after one of its writes, which the seed chooses. */
async function lifecycleWithCrash(seed: number): Promise<SimOptions> {
  crashPointCount ??= await countCrashPoints()
  const fraction = (seed * GOLDEN_RATIO) % 1
  return { ...LIFECYCLE, operatorCrashPointNumber: 1 + Math.floor(fraction * crashPointCount) }
}

async function countCrashPoints(): Promise<number> {
  const never = Number.MAX_SAFE_INTEGER
  let count = 0
  await runSimulation({
    ...LIFECYCLE,
    operatorCrashPointNumber: never,
    onFaultPhaseTick: ({ faultInjection }) => (count = never - faultInjection.crashPointsUntilCrash),
  })
  return count
}

function outcomeOf(outcome: SimulationOutcome): Outcome {
  return {
    violation: outcome.invariantViolation,
    counts: {
      reconciles: outcome.reconcileCount,
      writes: outcome.operatorWriteCount,
      'crashes of the operator': outcome.operatorCrashCount,
      ...Object.fromEntries(outcome.faultCountsByKind),
      ...Object.fromEntries(outcome.operatorActionCountsByKind),
    },
    maxima: { 'seconds to converge': outcome.secondsToConverge ?? 0 },
  }
}

await runSimulator<{ faultSeconds: number; crashes?: true; planned?: true; torrents?: true }>({
  command: simulatorCommand('operator', 'Run the operator against a simulated Kubernetes with faults.')
    .option('--fault-seconds <n>', 'Simulated duration of the faults.', integerArgumentParser(1), 180)
    .option('--crashes', 'Run a scripted lifecycle, and crash the operator at one of its writes.')
    .option('--planned', 'Change the spec without faults, and fail on any alarm.')
    .addOption(
      new Flag(
        '--torrents',
        'Simulate a Torrent on nodes that die, join and fill up, instead of a TrackerCluster.',
      ).conflicts(['crashes', 'planned']),
    ),
  async run({ seed, faultSeconds, crashes, planned, torrents }, trace) {
    if (torrents) return { violation: await simulateTorrent(seed, trace) }
    if (planned) return outcomeOf(await simulatePlannedWork(seed, trace))
    const options = crashes ? await lifecycleWithCrash(seed) : { seed, faultPhaseSeconds: faultSeconds }
    return outcomeOf(await runSimulation({ ...options, ...(trace && { onTraceLine: trace }) }))
  },
})
