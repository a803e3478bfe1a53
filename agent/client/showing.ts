// skep agent list, show, media: what there is, once or live.
// Refuses: to change anything.

import { OK, USAGE } from '@skep/cli/exit-codes.ts'
import type { Listed } from '@skep/wire/control.ts'
import { type Asked, type Call, printJson } from './call.ts'
import { AgentError } from './link.ts'
import { namedFiles, namedTorrent } from './naming.ts'
import { agentLine, progressLine, torrentTable, torrentText } from './rows.ts'
import { drawUntil, watch } from './watching.ts'

export const SHOWING_CALLS: readonly Call[] = [
  {
    name: 'list',
    summary: 'List torrents with their state, progress, rates and peers.',
    options: [
      ['--label <label>', 'List only torrents with this label.'],
      ['--watch', 'Keep updating until Ctrl-C. With --json, print one line per update.'],
    ],
    run: list,
  },
  {
    name: 'show',
    summary: 'Show the files, peers and trackers of a torrent.',
    words: [['<torrent>', 'info-hash, info-hash prefix or name']],
    run: show,
  },
  {
    name: 'media',
    summary: 'Print a URL that streams a file, even while it downloads.',
    words: [
      ['<torrent>', 'info-hash, info-hash prefix or name'],
      ['[file]', 'file number or path (default: the largest file)'],
    ],
    run: media,
  },
]

async function list(asked: Asked): Promise<number> {
  const { link, json, print, options, signal } = asked
  const label = options.label as string | undefined
  const chosen = ({ agent, torrents }: Listed): Listed => ({
    agent,
    torrents: label === undefined ? torrents : torrents.filter(({ labels }) => labels.includes(label)),
  })
  const columns = process.stdout.isTTY ? process.stdout.columns : Number.POSITIVE_INFINITY
  if (options.watch !== true) {
    const listed = chosen(await link.ask({ command: 'list' }))
    if (json) printJson(asked, listed.torrents)
    else for (const line of [...torrentTable(listed.torrents, columns), agentLine(listed)]) print(line)
  } else if (json || !process.stdout.isTTY) {
    // What changed of the agent alone, such as the room on its disk, is no news here.
    let last = new Set<string>()
    await watch(link, signal, (listed) => {
      const { torrents } = chosen(listed)
      const lines = new Set(json ? [JSON.stringify(torrents)] : torrents.map(progressLine))
      for (const line of lines) if (!last.has(line)) print(line)
      last = lines
      return false
    })
  } else
    await drawUntil(asked, (listed, width) => {
      const { torrents } = chosen(listed)
      return [agentLine(listed), ...torrentTable(torrents, width)]
    })
  return OK
}

async function show(asked: Asked, word = ''): Promise<number> {
  const { torrents } = await asked.link.ask({ command: 'list' })
  const torrent = namedTorrent(word, torrents)
  const show = { command: 'show', torrent: torrent.infoHash } as const
  const parts = ['files', 'peers', 'pieces', 'trackers'] as const
  const details = await asked.link.ask({ ...show, parts: [...parts, 'log'] }).catch((error) => {
    // Agents up to 0.4.0 keep none.
    if (error instanceof AgentError && error.exitCode === USAGE)
      return asked.link.ask({ ...show, parts: [...parts] })
    throw error
  })
  // A torrent's own number of peers gives way to the list of them.
  if (asked.json) printJson(asked, { ...torrent, ...details })
  else asked.print(torrentText(torrent, details))
  return OK
}

async function media(asked: Asked, word = '', fileWord?: string): Promise<number> {
  const { link } = asked
  const torrent = namedTorrent(word, (await link.ask({ command: 'list' })).torrents).infoHash
  const { files = [] } = await link.ask({ command: 'show', torrent, parts: ['files'] })
  const [file] =
    fileWord === undefined
      ? [...namedFiles('all', files)].sort((a, b) => b.sizeBytes - a.sizeBytes)
      : namedFiles(fileWord, files)
  const found = await link.ask({ command: 'media', torrent, file: file?.file ?? 0 })
  const url = link.origin + found.path
  if (asked.json) printJson(asked, { ...found, url })
  else asked.print(url)
  return OK
}
