// Starts a tracker, shares a file through it, and streams the file to standard output from a second agent.
// Usage: node share.ts FILE

import { basename } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { Agent, startTracker } from 'skep'

await using tracker = await startTracker({ udpPort: 0, httpPort: 0 })
const options = { trackers: tracker.announceUrls, dht: 'off', portMapping: false } as const
await using sender = await Agent.start(options)
await using receiver = await Agent.start(options)

const { magnet } = await sender.share(process.argv[2]!)
const torrent = await receiver.add(magnet, { dir: 'received' })
await pipeline(torrent.stream(basename(process.argv[2]!)), process.stdout)
