// Runs WebTorrent under Node.js as another TCP peer for the agent. Its packages are installed in the tool
// cache and are not a project dependency.

import { join } from 'node:path'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import type { Client } from '../clients/drivers/programs.ts'

const PEER_SCRIPT = join(import.meta.dirname, '../../../load/bench/agent/webtorrent-peer.ts')

/** Installs WebTorrent and stores its path in `WEBTORRENT`, which the namespaced child process inherits. */
export async function installWebTorrent(): Promise<void> {
  try {
    process.env.WEBTORRENT = await webTorrentPackages()
  } catch (error) {
    reportMissingPrerequisite('webtorrent', (error as Error).message)
  }
}

export const WEBTORRENT_CLIENT: Client = {
  name: 'webtorrent',
  program: process.execPath,
  unsupportedTransports: {},
  needsHost: false,
  command: ({ content, port, seeding, torrent }) => [
    ...[process.execPath, PEER_SCRIPT, content, String(port), seeding ? 'seed' : 'leech', torrent],
  ],
}

export const availableWebTorrent = (): Client[] => (process.env.WEBTORRENT ? [WEBTORRENT_CLIENT] : [])
