// Downloads a torrent. Usage: node download.ts MAGNET_OR_FILE

import { Agent } from 'skep'

await using agent = await Agent.start()
const torrent = await agent.add(process.argv[2]!, { dir: 'downloads' })
torrent.on('progress', ({ progress, peers }) =>
  console.log(`${Math.floor(progress * 100)} %, ${peers} peers`),
)
const { path } = await torrent.done({ signal: AbortSignal.timeout(3_600_000) })
console.log(`saved in ${path}`)
