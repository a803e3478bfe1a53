// Entry point of `npm run bench -- agent`.

// Agents inherit the compile cache, as from `bin/skep`. Without it, each would load the TypeScript parser.
import '@skep/runtime/startup/compile-cache.ts'
import { runBenchmarks } from '../runner.ts'
import { RIVALS } from './clients.ts'
import { DATASET_SCENARIOS } from './dataset.ts'
import { DOWNLOAD_SCENARIO } from './download.ts'
import { LINK_SCENARIOS } from './link.ts'
import { ORIGIN_SCENARIOS } from './origin.ts'
import { LOCAL_SCENARIOS } from './scenarios.ts'
import { WAN_SCENARIOS } from './wan/scenarios.ts'

await runBenchmarks('agent', {
  description: 'Measure the agent beside other clients, in private network namespaces. Needs root.',
  scenarios: [
    DOWNLOAD_SCENARIO,
    ...LINK_SCENARIOS,
    ...LOCAL_SCENARIOS,
    ...WAN_SCENARIOS,
    ...DATASET_SCENARIOS,
    ...ORIGIN_SCENARIOS,
  ],
  parameters: ['megabytes', 'torrents', 'files', 'agents', 'megabits'],
  rivals: RIVALS.map(({ name }) => name),
  namespaces: 'required',
})
