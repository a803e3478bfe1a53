// Process entry point for simulated peers. Its one argument is a `Peers` object as JSON. It runs until it is
// killed.

import { type Peers, runSimulatedPeers } from './group.ts'

await runSimulatedPeers(JSON.parse(process.argv[2] ?? '{}') as Peers)
process.stdout.write('ready\n')
