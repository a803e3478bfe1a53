// `skep share`: prints the magnet link of a file or directory, and seeds it in the foreground.

import { newCommand } from '@skep/runtime/command.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatSize } from '@skep/wire/format.ts'
import { Agent } from '../library/agent.ts'
import { addNetworkFlags, agentOptionsOf, runInForeground, seedUntilStopped } from './foreground.ts'
import { formatPercent } from './format.ts'
import { renderQrCodeLines } from './pair.ts'
import { formatPublishReport } from './reachability.ts'

export const newShareCommand = () =>
  addNetworkFlags(
    newCommand(
      'skep share',
      'Print a magnet link for a file or directory, and seed it until Ctrl-C.',
    ).argument('<path>', 'file or directory; it is only read'),
  ).addHelpText(
    'after',
    '\nWithout --tracker, the link names the tracker of skep start if it runs, and otherwise this machine.\n' +
      'Only the link goes to standard output. Exit codes: 0 stopped, 66 no such path, 77 no permission.',
  )

export async function shareCommand(args: string[]): Promise<number> {
  const command = newShareCommand().parse(args, { from: 'user' })
  const options = agentOptionsOf(command)
  return await runInForeground(command, async (line, signal) => {
    await using agent = await Agent.start(options)
    const onProgress = (fraction: number): void => line.show(`Hashing: ${formatPercent(fraction)}`)
    const { torrent, ...share } = await agent.share(command.args[0]!, { onProgress, signal })
    const { infoHash, name, sizeBytes } = torrent.status
    const { stdout } = process
    line.print(
      `Sharing ${sanitizeForTerminal(name)} (${formatSize(sizeBytes)})`,
      ...formatPublishReport(share),
    )
    if (command.opts().json) stdout.write(`${JSON.stringify({ infoHash, name, sizeBytes, ...share })}\n`)
    else if (!stdout.isTTY) stdout.write(`${share.magnet}\n`)
    else {
      const qrCode = renderQrCodeLines(share.magnet, stdout.hasColors())
      stdout.write(
        `\n${qrCode.join('\n')}\n\nOn the other machine:\n  skep download '${share.magnet.replaceAll("'", '%27')}'\n\n`,
      )
    }
    await seedUntilStopped(torrent, line, signal)
  })
}
