// WebTorrent in Node.js as one more peer of the agent, over TCP. Refuses: to be among the project's
// dependencies; its packages lie in the cache.

import { join } from 'node:path'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import type { Client } from '../clients/programs.ts'

const PEER = join(import.meta.dirname, '../../load/agent/webtorrent-peer.ts')

/** Where they lie is said by a variable, which the scenarios' own world inherits. */
export async function installWebTorrent(say: (line: string) => void): Promise<void> {
  try {
    process.env.WEBTORRENT = await webTorrentPackages()
  } catch (error) {
    say(`left out: webtorrent (${(error as Error).message})`)
  }
}

const WEBTORRENT: Client = {
  ...{ name: 'webtorrent', program: process.execPath, lacks: {}, needsHost: false },
  command: ({ content, port, seeding, torrent }) => [
    ...[process.execPath, PEER, content, String(port), seeding ? 'seed' : 'leech', torrent],
  ],
}

export const webTorrentHere = (): Client[] => (process.env.WEBTORRENT ? [WEBTORRENT] : [])
