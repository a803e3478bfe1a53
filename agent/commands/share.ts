// `skep share`: prints the magnet link of a file or directory, and seeds it in the foreground.

import { newCommand, UsageError } from '@skep/runtime/command.ts'
import { runningTrackerAnnounceUrls } from '@skep/runtime/instances.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatSize } from '@skep/wire/format.ts'
import { Agent, type AgentOptions } from '../library/agent.ts'
import { addNetworkFlags, agentOptionsOf, runInForeground, seedUntilStopped } from './foreground.ts'
import { formatPercent } from './format.ts'
import { renderQrCodeLines } from './pair.ts'
import { formatPublishReport } from './reachability.ts'

/** Limits the size of the QR code. */
const MAX_LOCAL_TRACKERS = 4

export function newShareCommand() {
  return addNetworkFlags(
    newCommand(
      'skep share',
      'Print a magnet link for a file or directory, and seed it until Ctrl-C.',
    ).argument('<path>', 'file or directory; it is only read'),
  ).addHelpText(
    'after',
    '\nWithout --tracker or --lan, the link names the tracker of skep start if it runs, and otherwise this machine.\n' +
      'Only the link goes to standard output. Exit codes: 0 stopped, 66 no such path, 77 no permission.',
  )
}

export async function shareCommand(args: string[]): Promise<number> {
  const command = newShareCommand().parse(args, { from: 'user' })
  const options = agentOptionsOf(command)
  const { lan = false, json } = command.opts()
  return await runInForeground(command, async (line, signal) => {
    await using agent = await Agent.start({ ...options, trackers: trackersOf(options, lan) })
    const onProgress = (fraction: number): void => line.show(`Hashing: ${formatPercent(fraction)}`)
    const { torrent, ...share } = await agent.share(command.args[0]!, { onProgress, signal })
    const { infoHash, name, sizeBytes } = torrent.status
    const { stdout } = process
    line.print()
    if (json) stdout.write(`${JSON.stringify({ infoHash, name, sizeBytes, ...share })}\n`)
    else if (!stdout.isTTY) stdout.write(`${share.magnet}\n`)
    else {
      const qrCode = renderQrCodeLines(share.magnet, stdout.hasColors())
      stdout.write(
        `\n${qrCode.join('\n')}\n\nOn the other machine:\n  skep download ${lan ? '--lan ' : ''}'${share.magnet.replaceAll("'", '%27')}'\n\n`,
      )
    }
    // These lines come last, so that the QR code does not push them off a small terminal.
    line.print(
      `Sharing ${sanitizeForTerminal(name)} (${formatSize(sizeBytes)})`,
      ...formatPublishReport(share),
    )
    if (lan)
      line.print(
        'Recipients must use skep download --lan. Otherwise their client may announce the share, and others can then download it without the link.',
      )
    await seedUntilStopped(torrent, line, signal)
  })
}

/**
 * Returns the given trackers, or else those of the running Skep, whose addresses a VPN or proxy must hide.
 * With `lan`, the running Skep is not used, because its tracker can list the info-hash.
 */
function trackersOf({ trackers = [], bindInterface, proxy }: AgentOptions, lan: boolean): readonly string[] {
  if (trackers.length > 0) return trackers
  const hidesAddresses = bindInterface || proxy
  if (lan && hidesAddresses)
    throw new UsageError(
      '--lan needs --tracker with --bind-interface or --proxy, because the link then names no address',
    )
  return lan || hidesAddresses ? [] : runningTrackerAnnounceUrls().slice(0, MAX_LOCAL_TRACKERS)
}
