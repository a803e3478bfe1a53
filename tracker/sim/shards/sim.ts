// The entry point of the shard simulator. Runs seeds and prints the totals, with a replay command for
// failures.

import { parseArgs } from 'node:util'
import { FAULT_POINTS } from './administered-run.ts'
import { CANARIES, COMPARISON_CANARIES } from './canaries.ts'
import { runComparison } from './comparison.ts'
import { runShardSimulation } from './run.ts'

const USAGE = `Usage: npm run sim -- shards [--compare] [--seeds COUNT] [--seed FIRST] [--trace] [--canary NAME]

Runs 200 seeds from 1 by default, or only one if --seed is given alone.
--compare plays each history against a single cluster too, and compares what users see.
--canary plants a bug, so the run must fail: ${Object.keys(CANARIES).join(', ')}
With --compare: ${Object.keys(COMPARISON_CANARIES).join(', ')}`

const PROGRESS_SEEDS = 250

function cpuSeconds(): number {
  return Math.round((process.cpuUsage().user + process.cpuUsage().system) / 1e6)
}

const { values } = parseArgs({
  options: {
    seeds: { type: 'string' },
    seed: { type: 'string' },
    canary: { type: 'string' },
    compare: { type: 'boolean' },
    trace: { type: 'boolean' },
    help: { type: 'boolean' },
  },
})
const [first, count] = [
  Number(values.seed ?? 1),
  Number(values.seeds ?? (values.seed === undefined ? 200 : 1)),
]
const [run, canaries] = values.compare ? [runComparison, COMPARISON_CANARIES] : [runShardSimulation, CANARIES]
const isValid = first >= 0 && count > 0 && (values.canary === undefined || values.canary in canaries)
if (values.help || !isValid) {
  console.log(USAGE)
  process.exit(isValid ? 0 : 2)
}
if (values.canary !== undefined) canaries[values.canary]!()

// Calls fail all the time in a run, and capturing their stack traces would dominate it.
if (!values.trace) Error.stackTraceLimit = 0

const totals = {
  failures: 0,
  migrations: 0,
  announces: 0,
  faults: 0,
  lostShards: 0,
  recoveries: 0,
  growths: 0,
  configChanges: 0,
}
const countsByFaultPoint = new Map(FAULT_POINTS.map((point) => [point, 0]))
for (let seed = first; seed < first + count; seed++) {
  const { violation, faults, migrations, announces, lostShards, recoveries, growths, configChanges } =
    await run(seed, values.trace ? console.log : undefined)
  totals.migrations += migrations
  totals.announces += announces
  totals.lostShards += lostShards
  totals.recoveries += recoveries
  totals.growths += growths
  totals.configChanges += configChanges
  totals.faults += faults.length
  for (const point of faults)
    if (countsByFaultPoint.has(point)) countsByFaultPoint.set(point, countsByFaultPoint.get(point)! + 1)
  const done = seed - first + 1
  if (done % PROGRESS_SEEDS === 0)
    console.log(`${done} seeds, ${totals.failures} failed, ${cpuSeconds()} CPU-seconds`)
  if (violation === null) continue
  totals.failures++
  console.log(
    `FAILED: ${violation}\n  replay: npm run sim -- shards${values.compare ? ' --compare' : ''} --seed ${seed} --trace`,
  )
}
const counts = [...countsByFaultPoint.values()]
console.log(
  `${count} seeds, ${totals.failures} failed, ${cpuSeconds()} CPU-seconds: ${totals.migrations} migrations, ` +
    `${totals.lostShards} forced removals, ${totals.recoveries} recoveries, ${totals.growths} growths, ` +
    `${totals.configChanges} checked changes of the configuration, ` +
    `${totals.announces} acknowledged announces, ${totals.faults} faults. ${counts.filter((n) => n > 0).length} of ${counts.length} ` +
    `combinations of step, victim and fault struck, the rarest ${Math.min(...counts)} times.`,
)
process.exitCode = totals.failures === 0 ? 0 : 1
