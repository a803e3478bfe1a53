// Command line of the session simulator. It continues after failures, and prints how to reproduce each.

import { integerArgumentParser } from '@skep/runtime/command.ts'
import { print } from '@skep/testing/harness/suite.ts'
import { Command, Option } from 'commander'
import { CANARIES, type CanaryName } from './canaries.ts'
import { simulateSession } from './simulation.ts'

const count = integerArgumentParser(1, 2 ** 31)
const { seeds, from, canary, trace } = new Command('npm run sim -- session')
  .description(
    "Runs an agent's torrents through commands, crashes and disk faults. The seed determines each run.",
  )
  .option('--seeds <n>', 'Number of seeds to run.', count, 1000)
  .option('--from <n>', 'First seed.', count, 1)
  .addOption(new Option('--canary <name>', 'Inject a known bug.').choices(Object.keys(CANARIES)))
  .option('--trace', 'Print every event.')
  .parse()
  .opts<{ seeds: number; from: number; canary?: CanaryName; trace?: true }>()

const totals = new Map<string, number>()
let failed = 0
for (let seed = from; seed < from + seeds; seed++) {
  const world = await simulateSession(seed, canary)
  if (trace) print(world.trace.join('\n'))
  for (const [what, n] of world.counts) totals.set(what, (totals.get(what) ?? 0) + n)
  if (world.violation === null) continue
  failed++
  print(
    `FAILED  seed ${seed}: ${world.violation}\n        npm run sim -- session --seeds 1 --from ${seed} --trace`,
  )
}
for (const what of [...totals.keys()].sort()) print(`${String(totals.get(what)).padStart(9)}  ${what}`)
print(`session sim: ${seeds - failed} passed, ${failed} failed`)
process.exitCode = failed === 0 ? 0 : 1
