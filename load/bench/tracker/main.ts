// Entry point of `npm run bench -- tracker`.

import { runBenchmarks } from '../runner.ts'
import { FLOOD_SCENARIOS } from './flood.ts'
import { FORGED_PASSKEYS } from './forged-passkeys.ts'
import { HTTP_SCENARIOS } from './http.ts'
import { ORDINARY_SCENARIOS } from './ordinary.ts'
import { PASSKEY_SCENARIOS } from './passkeys.ts'
import { RIVAL_NAMES } from './servers.ts'
import { UDP_SCENARIOS } from './udp.ts'

await runBenchmarks('tracker', {
  description: 'Measure Skep beside other trackers, each on one core.',
  scenarios: [
    ...ORDINARY_SCENARIOS,
    ...UDP_SCENARIOS,
    ...PASSKEY_SCENARIOS,
    FORGED_PASSKEYS,
    ...HTTP_SCENARIOS,
    ...FLOOD_SCENARIOS,
  ],
  parameters: ['peers', 'torrents', 'rate', 'seconds'],
  rivals: RIVAL_NAMES,
})
