// Lists the torrents of a running agent, with the number of seeders that a tracker knows.
// Usage: SKEP_AGENT_TOKEN=TOKEN node remote.ts

import { connectAgent, connectTracker } from 'skep'

await using agent = await connectAgent('http://127.0.0.1:5550', { token: process.env.SKEP_AGENT_TOKEN! })
const { tracker } = connectTracker('http://127.0.0.1:8168')

const { torrents } = await agent.request({ command: 'list' })
for (const { infoHash, name, state } of torrents) {
  const { swarms } = await tracker.scrape({ infoHashes: [Buffer.from(infoHash, 'hex')] })
  console.log(`${name}: ${state}, seeders: ${swarms[0]!.seeders}`)
}
