// Implements `skep ctl swarms`, which deletes swarms. `skep swarms` lists them.

import { UsageError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { readInfoHashes } from '@skep/wire/bittorrent/info-hash.ts'
import { formatCount } from '@skep/wire/format.ts'
import { YES_OPTION } from './confirmation.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const SWARMS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'swarms',
    summary: 'Delete swarms with their peers, names and completed counts.',
    args: [
      ['<action>', 'delete'],
      ['<info_hash...>', 'info_hashes (hex, base32 or magnet links)'],
    ],
    options: [YES_OPTION],
    extraHelpText:
      'Clients can announce again, unless you first deny the torrent with skep ctl access deny add.',
    run: deleteSwarms,
  },
]

async function deleteSwarms(
  { client, printResult }: CtlContext,
  action: string,
  ...args: string[]
): Promise<void> {
  parseChoice('swarms', action, ['delete'])
  const infoHashes = args.flatMap((arg) => {
    const found = readInfoHashes(arg)
    if (found.length > 0) return found
    throw new UsageError(
      `${arg} is not an info_hash: expected 40 hex digits, 32 base32 digits or a magnet link`,
    )
  })
  const deleted = { swarms: 0, peers: 0 }
  for (const infoHash of infoHashes) {
    const { preview } = await client.deleteSwarm({ infoHash: Uint8Array.fromHex(infoHash) })
    deleted.swarms += preview!.swarms
    deleted.peers += preview!.peers
  }
  printResult(
    deleted,
    `deleted ${formatCount(deleted.swarms, 'swarm')} with ${formatCount(deleted.peers, 'peer')}`,
  )
}
