// Implements `npm run sim -- operator --seeds N`. Runs all seeds, even after a failure, and prints the
// command that reproduces each failing one.

import { parseArgs } from 'node:util'
import {
  LIFECYCLE_DURATION_SECONDS,
  LIFECYCLE_SPEC_CHANGES,
  runSimulation,
  type SimulationOutcome,
} from './simulation.ts'
import { simulateTorrent } from './torrents.ts'

const USAGE_TEXT = `npm run sim -- operator [--seeds 1000] [--from 1] [--fault-seconds 180] [--trace]

--seeds N            number of seeds to simulate
--from N             first seed
--fault-seconds S    length of the fault phase, in simulated seconds
--trace              print every action (use with --seeds 1)
--crashes            run a scripted lifecycle repeatedly, crashing the operator at each write in turn
--torrents           simulate a Torrent on nodes that die, join and fill up, instead of a TrackerCluster
`

const SEEDS_PER_PROGRESS_LINE = 50

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seeds: { type: 'string', default: '1000' },
      from: { type: 'string', default: '1' },
      'fault-seconds': { type: 'string', default: '180' },
      trace: { type: 'boolean', default: false },
      crashes: { type: 'boolean', default: false },
      torrents: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  if (values.help) {
    process.stdout.write(USAGE_TEXT)
    return 0
  }
  const [seeds, from, faultPhaseSeconds] = [values.seeds, values.from, values['fault-seconds']].map(
    Number,
  ) as [number, number, number]
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  const startMs = performance.now()
  if (values.crashes) return simulateEveryCrashPoint(print)
  if (values.torrents) return simulateTorrents(from, seeds, values.trace, print)
  const all: SimulationOutcome[] = []
  for (let seed = from; seed < from + seeds; seed++) {
    const outcome = await runSimulation({
      seed,
      faultPhaseSeconds,
      ...(values.trace ? { onTraceLine: print } : {}),
    })
    all.push(outcome)
    if (all.length % SEEDS_PER_PROGRESS_LINE === 0) print(`${all.length} of ${seeds} seeds`)
    if (outcome.invariantViolation !== null)
      print(
        `FAILED  seed ${seed}: ${outcome.invariantViolation}\n        npm run sim -- operator --seeds 1 --from ${seed} --fault-seconds ${faultPhaseSeconds} --trace`,
      )
  }
  for (const line of summarizeOutcomes(all)) print(line)
  const failed = all.filter((o) => o.invariantViolation !== null).length
  print(
    `operator sim: ${all.length - failed} passed, ${failed} failed (${((performance.now() - startMs) / 1000).toFixed(1)} s)`,
  )
  return failed === 0 ? 0 : 1
}

async function simulateTorrents(
  from: number,
  seeds: number,
  isTraced: boolean,
  print: (text: string) => void,
): Promise<number> {
  let failed = 0
  for (let seed = from; seed < from + seeds; seed++) {
    const violation = await simulateTorrent(seed, isTraced ? print : undefined)
    if (violation === null) continue
    failed++
    print(
      `FAILED  seed ${seed}: ${violation}\n        npm run sim -- operator --torrents --seeds 1 --from ${seed} --trace`,
    )
  }
  print(`operator sim of Torrents: ${seeds - failed} passed, ${failed} failed`)
  return failed === 0 ? 0 : 1
}

/**
 * Runs the scripted lifecycle once per crash point, until a run finishes without reaching its crash point.
 */
async function simulateEveryCrashPoint(print: (text: string) => void): Promise<number> {
  let failed = 0
  for (let at = 1; ; at++) {
    const o = await runSimulation({
      seed: 1,
      disableRandomFaults: true,
      operatorCrashPointNumber: at,
      scriptedSpecChanges: LIFECYCLE_SPEC_CHANGES,
      faultPhaseSeconds: LIFECYCLE_DURATION_SECONDS,
    })
    if (o.invariantViolation !== null) {
      failed++
      print(`FAILED  operator crash at crash point ${at} violated an invariant: ${o.invariantViolation}`)
    }
    if (o.operatorCrashCount > 0) continue
    print(`operator sim: crashed the operator at each of ${at - 1} crash points, ${failed} runs failed`)
    return failed === 0 ? 0 : 1
  }
}

function summarizeOutcomes(all: readonly SimulationOutcome[]): string[] {
  const total = (of: (o: SimulationOutcome) => number): number => all.reduce((n, o) => n + of(o), 0)
  const merged = (of: (o: SimulationOutcome) => ReadonlyMap<string, number>): string => {
    const counts = new Map<string, number>()
    for (const o of all) for (const [what, n] of of(o)) counts.set(what, (counts.get(what) ?? 0) + n)
    return [...counts]
      .sort()
      .map(([what, n]) => `${what} ${n}`)
      .join(', ')
  }
  const converged = all.map((o) => o.secondsToConverge ?? Number.POSITIVE_INFINITY).sort((a, b) => a - b)
  return [
    `faults    ${merged((o) => o.faultCountsByKind)}, crashes of the operator ${total((o) => o.operatorCrashCount)}`,
    `actions   ${merged((o) => o.operatorActionCountsByKind)}`,
    `reconciles ${total((o) => o.reconcileCount)}, writes ${total((o) => o.operatorWriteCount)}; converged after ${converged[Math.floor(converged.length / 2)]} s (median), ${converged.at(-1)} s (longest)`,
  ]
}

if (import.meta.main) process.exitCode = await main()
