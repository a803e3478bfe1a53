// Implements `npm run sim -- operator --seeds N`. Runs all seeds, even after a failure, and prints the
// command that reproduces each failing one.

import { parseArgs } from 'node:util'
import { LIFECYCLE_SCRIPT, LIFECYCLE_SECONDS, type SimulationOutcome, simulate } from './simulation.ts'

const USAGE = `npm run sim -- operator [--seeds 1000] [--from 1] [--fault-seconds 180] [--trace]

--seeds N            number of seeds to simulate
--from N             first seed
--fault-seconds S    length of the fault phase, in simulated seconds
--trace              print every action (use with --seeds 1)
--crashes            run a scripted lifecycle repeatedly, crashing the operator at each write in turn
`

const main = async (): Promise<number> => {
  const { values } = parseArgs({
    options: {
      seeds: { type: 'string', default: '1000' },
      from: { type: 'string', default: '1' },
      'fault-seconds': { type: 'string', default: '180' },
      trace: { type: 'boolean', default: false },
      crashes: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  if (values.help) {
    process.stdout.write(USAGE)
    return 0
  }
  const [seeds, from, faultSeconds] = [values.seeds, values.from, values['fault-seconds']].map(Number) as [
    number,
    number,
    number,
  ]
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  const startMs = performance.now()
  if (values.crashes) return runCrashPoints(print)
  const all: SimulationOutcome[] = []
  for (let seed = from; seed < from + seeds; seed++) {
    const outcome = await simulate({
      seed,
      faultSeconds,
      ...(values.trace ? { trace: print } : {}),
    })
    all.push(outcome)
    if (outcome.violation !== null)
      print(
        `FAILED  seed ${seed}: ${outcome.violation}\n        npm run sim -- operator --seeds 1 --from ${seed} --fault-seconds ${faultSeconds} --trace`,
      )
  }
  for (const line of summarizeOutcomes(all)) print(line)
  const failed = all.filter((o) => o.violation !== null).length
  print(
    `operator sim: ${all.length - failed} passed, ${failed} failed (${((performance.now() - startMs) / 1000).toFixed(1)} s)`,
  )
  return failed === 0 ? 0 : 1
}

/**
 * Runs the scripted lifecycle once per crash point, until a run finishes without reaching its crash point.
 */
const runCrashPoints = async (print: (text: string) => void): Promise<number> => {
  let failed = 0
  for (let at = 1; ; at++) {
    const o = await simulate({
      seed: 1,
      noFaults: true,
      crashAtPoint: at,
      specChanges: LIFECYCLE_SCRIPT,
      faultSeconds: LIFECYCLE_SECONDS,
    })
    if (o.violation !== null) {
      failed++
      print(`FAILED  crash at write ${at}: ${o.violation}`)
    }
    if (o.operatorCrashCount > 0) continue
    print(`operator sim: crashed at each of ${at - 1} writes, ${failed} failed`)
    return failed === 0 ? 0 : 1
  }
}

const summarizeOutcomes = (all: readonly SimulationOutcome[]): string[] => {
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
    `faults    ${merged((o) => o.faults)}, crashes of the operator ${total((o) => o.operatorCrashCount)}`,
    `actions   ${merged((o) => o.actionCounts)}`,
    `reconciles ${total((o) => o.reconcileCount)}, writes ${total((o) => o.operatorWriteCount)}; converged after ${converged[Math.floor(converged.length / 2)]} s (median), ${converged.at(-1)} s (longest)`,
  ]
}

if (import.meta.main) process.exitCode = await main()
