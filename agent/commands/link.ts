// `skep agent link`, and the lines that tell a sender about the recipients.

import type { ShortLink } from '@skep/wire/agent/control.ts'
import { formatPercent } from './format.ts'
import { type AgentSubcommand, findTorrent } from './subcommand.ts'

export const LINK_COMMAND: AgentSubcommand = {
  name: 'link',
  summary: "Print a torrent's short link for browsers, and its recipients. Creates the link if needed.",
  args: [['<torrent>', 'info-hash, info-hash prefix or name']],
  options: [['--revoke', 'End the short link. The magnet link works until you pause or remove the torrent.']],
  async run(context, arg = '') {
    const { infoHash } = await findTorrent(context, arg)
    const enabled = !context.options.revoke
    const link = await context.client.request({ command: 'link', torrent: infoHash, enabled })
    const lines = [
      link.url ?? 'revoked',
      ...link.finished.map(formatFinished),
      formatReceiving(link.receiving),
    ]
    context.printResult(link, lines.join('\n').trim())
  },
}

export function formatFinished(address: string): string {
  return `${address} has finished`
}

/** Returns an empty string if no recipient is receiving. */
export function formatReceiving(receiving: ShortLink['receiving']): string {
  return receiving
    .map(({ address, progress }) => `${address} is receiving: ${formatPercent(progress)}`)
    .join(', ')
}
