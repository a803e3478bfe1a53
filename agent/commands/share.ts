// `skep share`: prints the links of a file or directory, and seeds it in the foreground.

import { newCommand, UsageError } from '@skep/runtime/command.ts'
import { runningTrackerAnnounceUrls } from '@skep/runtime/instances.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatSize } from '@skep/wire/format.ts'
import { Agent, type AgentOptions } from '../library/agent.ts'
import {
  addNetworkFlags,
  agentOptionsOf,
  NO_DISCOVERY,
  runInForeground,
  seedUntilStopped,
} from './foreground.ts'
import { formatPercent } from './format.ts'
import { renderQrCodeLines } from './pair.ts'
import { formatPublishReport } from './reachability.ts'

/** Limits the size of the QR code. */
const MAX_LOCAL_TRACKERS = 4

export function newShareCommand() {
  return addNetworkFlags(
    newCommand(
      'skep share',
      'Print a link to a file or directory, for a browser or skep download, and serve it until Ctrl-C.',
    )
      .argument('<path>', 'file or directory; it is only read')
      .option('--once', 'Exit when a recipient has all files and no other is receiving.')
      .option(
        '--public',
        'Announce the share on the DHT and the local network, and ask the router to forward the port.',
      ),
  ).addHelpText(
    'after',
    '\nWithout --public, the share is announced only to --tracker. Transfers are not encrypted.\n' +
      'In a pipe, only the magnet link goes to standard output.\nExit codes: 0 stopped, 66 no such path, 77 no permission.',
  )
}

export async function shareCommand(args: string[]): Promise<number> {
  const command = newShareCommand().parse(args, { from: 'user' })
  const options = agentOptionsOf(command)
  const { public: isPublic = false, once, json } = command.opts()
  return await runInForeground(command, async (line, signal) => {
    await using agent = await Agent.start({
      ...options,
      ...(!isPublic && NO_DISCOVERY),
      trackers: trackersOf(options, isPublic),
    })
    const onProgress = (fraction: number): void => line.show(`Hashing: ${formatPercent(fraction)}`)
    const { torrent, ...share } = await agent.share(command.args[0]!, {
      onProgress,
      signal,
      public: isPublic,
    })
    const { infoHash, name, sizeBytes } = torrent.status
    const { stdout } = process
    const { url, magnet } = share
    line.print(
      `Sharing ${sanitizeForTerminal(name)} (${formatSize(sizeBytes)})`,
      ...formatPublishReport(share),
    )
    if (json) stdout.write(`${JSON.stringify({ infoHash, name, sizeBytes, ...share })}\n`)
    else if (stdout.isTTY)
      stdout.write(`${[...renderQrCodeLines(url ?? magnet, stdout.hasColors()), url ?? magnet].join('\n')}\n`)
    else {
      if (url) line.print(url)
      stdout.write(`${magnet}\n`)
    }
    await seedUntilStopped(torrent, line, signal, once)
  })
}

/**
 * Returns the given trackers, or else those of the running Skep, whose addresses a VPN or proxy must hide.
 * Unless `isPublic`, the running Skep is not used, because its tracker can list the info-hash.
 */
function trackersOf(
  { trackers = [], bindInterface, proxy }: AgentOptions,
  isPublic: boolean,
): readonly string[] {
  if (trackers.length > 0) return trackers
  const hidesAddresses = bindInterface || proxy
  if (!isPublic && hidesAddresses)
    throw new UsageError(
      'with --bind-interface or --proxy, the link names no address; add --tracker or --public',
    )
  return !isPublic || hidesAddresses ? [] : runningTrackerAnnounceUrls().slice(0, MAX_LOCAL_TRACKERS)
}
