// Entry point of `npm run sim -- session`.

import { Flag } from '@skep/runtime/command.ts'
import { runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import { CANARIES, type CanaryName } from './canaries.ts'
import { simulateSession } from './simulation.ts'

await runSimulator<{ canary?: CanaryName; smallDisks?: true }>({
  command: simulatorCommand('session', "Run an agent's torrents through commands, crashes and disk faults.")
    .option('--small-disks', 'Let downloads, uploads and moves compete for space.')
    .addOption(
      new Flag('--canary <name>', 'Planted bug, which the checks must detect.').choices(
        Object.keys(CANARIES),
      ),
    ),
  async run({ seed, canary, smallDisks }, trace) {
    const world = await simulateSession(seed, canary, smallDisks)
    for (const line of world.trace) trace?.(line)
    return { violation: world.violation, counts: Object.fromEntries(world.counts) }
  },
})
