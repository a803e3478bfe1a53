// Implements `skep ctl hybrids`, which registers the two info-hashes of hybrid torrents (BEP 52) as pairs, so
// that passkey accounting counts their bytes once.

import { ExitError } from '@skep/runtime/command.ts'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { readMagnet } from '@skep/wire/bittorrent/magnet.ts'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'
import { changeHybridPairs, type HybridPair, readTorrentFile } from './torrent-files.ts'

export const HYBRIDS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'hybrids',
    summary: 'Register hybrid torrents, so that passkeys are credited once for their two info-hashes.',
    args: [
      ['<action>', 'add or remove'],
      [
        '<torrents...>',
        '.torrent files, magnet links, or V1HASH:V2HASH in hex; other torrents than hybrids are skipped',
      ],
    ],
    examples: [['skep ctl hybrids add torrents/*.torrent', 'register the hybrid torrents of a site']],
    run: runHybrids,
  },
]

async function runHybrids(context: CtlContext, action = '', ...torrents: string[]): Promise<void> {
  const { client, printResult } = context
  const remove = parseChoice('hybrids', action, ['add', 'remove']) === 'remove'
  const pairs: HybridPair[] = []
  for (const torrent of torrents) {
    const hashes = await readSwarmHashes(torrent).catch((error: Error) => {
      throw new ExitError(`${sanitizeForTerminal(torrent)}: ${error.message}; nothing was changed`)
    })
    if (hashes.length === 2) pairs.push({ infoHashV1: hashes[0]!, infoHashV2: hashes[1]! })
  }
  const total = await changeHybridPairs(client, pairs, remove)
  const skipped = torrents.length - pairs.length
  printResult(
    { hybrids: pairs.length, skipped, total },
    `hybrid torrents ${remove ? 'removed' : 'registered'}: ${pairs.length}, other torrents skipped: ${skipped}, registered in total: ${total}`,
  )
}

/** Returns the 20-byte info-hashes under which a torrent is announced, v1 first. */
async function readSwarmHashes(torrent: string): Promise<Uint8Array[]> {
  const hex = /^([\da-f]{40}):([\da-f]{40})(?:[\da-f]{24})?$/i.exec(torrent)
  if (hex !== null) return [Uint8Array.fromHex(hex[1]!), Uint8Array.fromHex(hex[2]!)]
  if (/^magnet:/i.test(torrent)) {
    const read = readMagnet(torrent)
    if (!read.ok) throw new ExitError(`invalid magnet link: ${read.reason}`)
    return swarmHashes(read.magnet)
  }
  return swarmHashes(await readTorrentFile(torrent))
}
