// Implements `skep ctl hybrids`, which registers the two info-hashes of hybrid torrents (BEP 52) as pairs, so
// that passkey accounting counts their bytes once.

import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { UsageError } from '@skep/cli/command.ts'
import { describeFileError } from '@skep/cli/errors.ts'
import { FAILURE } from '@skep/cli/exit-codes.ts'
import { formatSuggestion } from '@skep/cli/suggest.ts'
import { sanitizeForTerminal } from '@skep/cli/terminal/screen.ts'
import { METAINFO_LIMITS } from '@skep/wire/bittorrent/contents.ts'
import { readMagnet } from '@skep/wire/bittorrent/magnet.ts'
import { readMetainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { MAX_HYBRID_PAIRS_PER_CHANGE } from '../../../admin/control/accounting.ts'
import type { CtlContext, CtlSubcommand } from '../common/subcommand.ts'

const ACTIONS = ['add', 'remove']

export const HYBRIDS_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'hybrids',
    helpSummary: 'Register hybrid torrents, so that passkeys are credited once for their two info-hashes.',
    positionalArgs: [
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

async function runHybrids(
  context: CtlContext,
  action = '',
  ...torrents: string[]
): Promise<number | undefined> {
  const { client, wantsJson, print, printToStderr } = context
  if (!ACTIONS.includes(action))
    throw new UsageError(`hybrids ${action}: expected add or remove${formatSuggestion(action, ACTIONS)}`)
  const pairs: { infoHashV1: Uint8Array; infoHashV2: Uint8Array }[] = []
  for (const torrent of torrents) {
    const hashes = await readSwarmHashes(torrent)
    if (typeof hashes === 'string') {
      printToStderr(`${sanitizeForTerminal(torrent)}: ${hashes}; nothing was changed`)
      return FAILURE
    }
    if (hashes.length === 2) pairs.push({ infoHashV1: hashes[0]!, infoHashV2: hashes[1]! })
  }
  const remove = action === 'remove'
  let total = 0
  for (let from = 0; from === 0 || from < pairs.length; from += MAX_HYBRID_PAIRS_PER_CHANGE) {
    const batch = pairs.slice(from, from + MAX_HYBRID_PAIRS_PER_CHANGE)
    total = (await client.changeHybridPairs({ pairs: batch, remove })).total
  }
  const skipped = torrents.length - pairs.length
  print(
    wantsJson
      ? JSON.stringify({ hybrids: pairs.length, skipped, total })
      : `hybrid torrents ${remove ? 'removed' : 'registered'}: ${pairs.length}, other torrents skipped: ${skipped}, registered in total: ${total}`,
  )
  return undefined
}

/** Returns the 20-byte info-hashes under which a torrent is announced, v1 first, or an error message. */
async function readSwarmHashes(torrent: string): Promise<Uint8Array[] | string> {
  const hex = /^([\da-f]{40}):([\da-f]{40})(?:[\da-f]{24})?$/i.exec(torrent)
  if (hex !== null) return [Uint8Array.fromHex(hex[1]!), Uint8Array.fromHex(hex[2]!)]
  if (/^magnet:/i.test(torrent)) {
    const read = readMagnet(torrent)
    return read.ok ? swarmHashes(read.magnet) : `invalid magnet link: ${read.reason}`
  }
  const bytes = await Array.fromAsync(createReadStream(torrent, { end: METAINFO_LIMITS.bytes })).then(
    (chunks) => Buffer.concat(chunks),
    (error: unknown) => describeFileError(error),
  )
  if (typeof bytes === 'string') return bytes
  const read = readMetainfo(bytes, (name, content) => createHash(name).update(content).digest())
  return read.ok ? swarmHashes(read.metainfo) : `invalid .torrent file: ${read.reason}`
}
