// Entry point of `npm run sim -- shards`.

import { UsageError } from '@skep/runtime/command.ts'
import { runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import { CANARIES, COMPARISON_CANARIES } from './canaries.ts'
import { runComparison } from './comparison.ts'
import { runPlannedMigration } from './planned.ts'
import { runShardSimulation } from './run.ts'

const command = simulatorCommand('shards', 'Add and remove shards in a deterministic simulation with faults.')
  .option('--compare', 'Play the history against a single cluster too, and compare what users see.')
  .option('--planned', 'Add or remove one shard on an ordinary network, without faults.')
  .option(
    '--canary <name>',
    `Planted bug, which the checks must detect: ${Object.keys(CANARIES).join(', ')}. ` +
      `With --compare: ${Object.keys(COMPARISON_CANARIES).join(', ')}.`,
  )
  .action(({ compare, canary }) => {
    if (canary !== undefined && !Object.hasOwn(compare ? COMPARISON_CANARIES : CANARIES, canary))
      throw new UsageError(`unknown canary "${canary}"`)
  })

await runSimulator<{ compare?: true; planned?: true; canary?: string }>({
  command,
  async run({ seed, compare, planned, canary }, trace) {
    if (planned) return await runPlannedMigration(seed, trace)
    const [run, canaries] = compare ? [runComparison, COMPARISON_CANARIES] : [runShardSimulation, CANARIES]
    using cleanup = new DisposableStack()
    if (canary !== undefined) cleanup.defer(canaries[canary]!())
    // Calls fail all the time in a run, and capturing their stack traces would dominate it.
    if (trace === undefined) Error.stackTraceLimit = 0
    const { violation, faults, lostShards, configChanges, ...counts } = await run(seed, trace)
    return {
      violation,
      details: faults,
      counts: {
        ...counts,
        faults: faults.length,
        'forced removals': lostShards,
        'checked changes of the configuration': configChanges,
      },
    }
  },
})
