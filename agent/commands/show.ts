// The read-only commands `skep agent list`, `show`, `network` and `media`.

import { outputWidth } from '@skep/runtime/terminal/table.ts'
import type { ListResult } from '@skep/wire/agent/control.ts'
import { formatAgentSummary, formatProgressLine, formatTorrentDetails, formatTorrentTable } from './format.ts'
import { formatReachability } from './reachability.ts'
import { selectFiles } from './selectors.ts'
import { type AgentSubcommand, type CommandContext, findTorrent } from './subcommand.ts'
import { redrawOnStateUpdates, watchAgentState } from './watch.ts'

export const READ_ONLY_SUBCOMMANDS: readonly AgentSubcommand[] = [
  {
    name: 'list',
    summary: 'List torrents with their state, progress, rates and peers.',
    options: [
      ['--label <label>', 'List only torrents with this label.'],
      ['--category <name>', 'List only torrents in this category.'],
      ['--watch', 'Keep updating until Ctrl-C. With --json, print one line per update.'],
    ],
    run: runListCommand,
  },
  {
    name: 'show',
    summary: 'Show the files, peers, trackers and DHT status of a torrent.',
    args: [['<torrent>', 'info-hash, info-hash prefix or name']],
    run: runShowCommand,
  },
  {
    name: 'network',
    summary: 'Show whether peers can connect to the agent, and what to do if not.',
    run: runNetworkCommand,
  },
  {
    name: 'media',
    summary: 'Print a URL that streams a file, even while it downloads.',
    args: [
      ['<torrent>', 'info-hash, info-hash prefix or name'],
      ['[file]', 'file number or path (default: the largest file)'],
    ],
    run: runMediaUrlCommand,
  },
]

async function runListCommand(context: CommandContext): Promise<void> {
  const { client, json, print, options, interruptSignal, printResult } = context
  const { label, category } = options
  const filterTorrents = ({ agent, torrents }: ListResult): ListResult => ({
    agent,
    torrents: torrents.filter(
      (row) =>
        (label === undefined || row.labels.includes(label)) &&
        (category === undefined || row.category === category),
    ),
  })

  if (options.watch !== true) {
    const listed = filterTorrents(await client.request({ command: 'list' }))
    printResult(listed.torrents, [
      ...formatTorrentTable(listed.torrents, outputWidth()),
      formatAgentSummary(listed),
    ])
  } else if (json || !process.stdout.isTTY) {
    // Print only torrent lines that changed, so that a change in, say, free disk space produces no output.
    let last = new Set<string>()
    await watchAgentState(client, interruptSignal, (listed) => {
      const { torrents } = filterTorrents(listed)
      const lines = new Set(json ? [JSON.stringify(torrents)] : torrents.map(formatProgressLine))
      for (const line of lines) if (!last.has(line)) print(line)
      last = lines
      return false
    })
  } else
    await redrawOnStateUpdates(context, (listed, width) => {
      const { torrents } = filterTorrents(listed)
      return [formatAgentSummary(listed), ...formatTorrentTable(torrents, width)]
    })
}

async function runShowCommand(context: CommandContext, arg = ''): Promise<void> {
  const torrent = await findTorrent(context, arg)
  const details = await context.client.request({
    command: 'show',
    torrent: torrent.infoHash,
    parts: ['files', 'peers', 'pieces', 'trackers', 'log', 'info'],
  })
  // The peer list in `details` replaces the peer count in `torrent`.
  context.printResult({ ...torrent, ...details }, formatTorrentDetails(torrent, details))
}

async function runNetworkCommand(context: CommandContext): Promise<void> {
  const { reachability, listenPort, cluster } = (await context.client.request({ command: 'list' })).agent
  context.printResult({ ...reachability, listenPort }, formatReachability(reachability, listenPort, cluster))
}

async function runMediaUrlCommand(context: CommandContext, arg = '', fileArg?: string): Promise<void> {
  const { client, printResult } = context
  const torrent = (await findTorrent(context, arg)).infoHash
  const { files = [] } = await client.request({ command: 'show', torrent, parts: ['files'] })
  const [file] =
    fileArg === undefined
      ? [...selectFiles('all', files)].sort((a, b) => b.sizeBytes - a.sizeBytes)
      : selectFiles(fileArg, files)
  const found = await client.request({ command: 'media', torrent, file: file?.file ?? 0 })
  const url = client.httpOrigin + found.path
  printResult({ ...found, url }, url)
}
