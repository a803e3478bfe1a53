// Entry point of `npm run sim -- agent`.

import { integerArgumentParser } from '@skep/runtime/command.ts'
import { runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import { DEFAULT_SWARM_OPTIONS, SwarmSimulation } from './swarm.ts'

type Options = { agents: number; pieces: number; liars: number; inOrder?: true; stays?: true }

const { agentCount, pieceCount } = DEFAULT_SWARM_OPTIONS

await runSimulator<Options>({
  command: simulatorCommand('agent', 'Run a swarm in which some agents crash, and some leave when complete.')
    .option('--agents <n>', 'Number of agents.', integerArgumentParser(1), agentCount)
    .option('--pieces <n>', 'Number of 64 KiB pieces.', integerArgumentParser(1), pieceCount)
    .option('--liars <n>', 'Number of agents that send corrupt blocks.', integerArgumentParser(0), 0)
    .option('--in-order', 'Download sequentially, which is expected to fail.')
    .option('--stays', 'Keep the seeder in the swarm.'),
  async run({ seed, agents, pieces, liars, inOrder = false, stays = false }, trace) {
    const swarm = new SwarmSimulation({
      ...DEFAULT_SWARM_OPTIONS,
      randomSeed: seed,
      agentCount: agents,
      pieceCount: pieces,
      corruptingAgentCount: liars,
      downloadsSequentially: inOrder,
      seederNeverLeaves: stays,
    })
    const outcome = swarm.run()
    for (const line of swarm.world.traceLines) trace?.(line)
    trace?.(`copies of the rarest piece when the seeder left: ${outcome.rarestCopiesWhenSeederLeft}`)
    return {
      violation: outcome.failedChecks.join('\n') || null,
      counts: { crashes: outcome.crashCount },
      maxima: {
        'seconds until all were complete': outcome.secondsUntilAllComplete ?? 0,
        'copies that the median agent sent': Number(outcome.medianCopiesUploaded.toFixed(2)),
        'copies that one agent sent': Number(outcome.maxCopiesUploaded.toFixed(2)),
        'percent wasted': Number((100 * outcome.wastedByteFraction).toFixed(2)),
      },
    }
  },
})
