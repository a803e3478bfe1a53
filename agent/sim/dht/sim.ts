// Entry point of `npm run sim -- dht`.

import { runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
import { assertSurvivesOutage, randomScenario } from '../../discovery/dht/fixtures/outages.ts'

await runSimulator({
  command: simulatorCommand('dht', 'Put one agent of a simulated DHT through a random outage.'),
  async run({ seed }, trace) {
    const scenario = randomScenario(seed)
    trace?.(JSON.stringify(scenario))
    await assertSurvivesOutage(scenario)
    return { violation: null, counts: { [`outages of ${scenario.outage}`]: 1 } }
  },
})
