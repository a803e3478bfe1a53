// The `skep agent` commands that modify existing torrents: `pause`, `resume`, `remove`, `label`, `verify`,
// `move`, `rename`, `prioritize` and `connect`, and also `port`. Arguments are resolved before any change is
// made.

import { UsageError } from '@skep/runtime/command.ts'
import { OK } from '@skep/runtime/exit-codes.ts'
import { parseArgument, parseChoice, wholeNumberBetween } from '@skep/runtime/options/arguments.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import type { KeptFile, KeptFiles, PeerPriority, TorrentRow } from '@skep/wire/agent/control.ts'
import { filePrioritySchema } from '@skep/wire/agent/control-fields.ts'
import { formatCount } from '@skep/wire/format.ts'
import { selectFiles } from './selectors.ts'
import {
  type AgentSubcommand,
  type CommandContext,
  findTorrent,
  findTorrents,
  infoHashesOf,
  resolvePathForAgent,
} from './subcommand.ts'
import { waitForTorrentsToFinish } from './watch.ts'

export const TORRENTS_ARGUMENT = ['<torrent...>', 'info-hashes, prefixes, names, or all'] as const
export const TORRENT_ARGUMENT = ['<torrent>', 'info-hash, info-hash prefix or name'] as const

export const MODIFY_COMMANDS: readonly AgentSubcommand[] = [
  {
    name: 'pause',
    summary: 'Pause torrents.',
    args: [TORRENTS_ARGUMENT],
    run: createStateCommandAction('pause'),
  },
  {
    name: 'resume',
    summary: 'Resume paused torrents.',
    args: [TORRENTS_ARGUMENT],
    options: [['--force', 'Ignore the queue and the seeding goal until the next pause or resume.']],
    run: createStateCommandAction('resume'),
  },
  {
    name: 'remove',
    summary: 'Remove torrents. Their files stay unless --data is given.',
    args: [TORRENTS_ARGUMENT],
    options: [
      ['--data', 'Also delete the files that the agent downloaded, unless they were modified or are shared.'],
      ['--adopted', 'With --data: also delete verified files that the agent did not download.'],
    ],
    run: runRemoveCommand,
  },
  {
    name: 'label',
    summary: 'Add, remove or show the labels of torrents.',
    args: [TORRENTS_ARGUMENT],
    options: [
      ['--add <label...>', 'Label to add: up to 50 characters, no comma.'],
      ['--remove <label...>', 'Label to remove.'],
    ],
    run: runLabelCommand,
  },
  {
    name: 'verify',
    summary: 'Recheck all files, and download missing or corrupt pieces.',
    args: [TORRENTS_ARGUMENT],
    options: [
      ['--overwrite', 'Repair files that differ in place, including their other hard links.'],
      ['--keep-both', 'Leave files that differ as they are, and continue on numbered copies.'],
      ['--wait', 'Show progress and exit when all data is verified.'],
    ],
    run: createStateCommandAction('verify'),
  },
  {
    name: 'move',
    summary: "Move a torrent's files to another directory.",
    args: [TORRENT_ARGUMENT, ['<folder>', 'destination, inside --download-dir or a --share-dir']],
    run: runMoveCommand,
  },
  {
    name: 'rename',
    summary: 'Rename a file of a torrent.',
    args: [
      TORRENT_ARGUMENT,
      ['<file>', 'file number or path, as listed by skep agent show'],
      ['<name>', 'the new name; the file stays in its directory'],
    ],
    run: runRenameCommand,
  },
  {
    name: 'prioritize',
    summary: 'Set file priorities, peer priorities and sequential mode.',
    args: [TORRENT_ARGUMENT, ['[what=priority...]', 'FILE=skip|low|normal|high, PEER=pin|boost|normal|ban']],
    options: [['--sequential <on|off>', 'Download pieces in order, for streaming.']],
    extraHelpText:
      'FILE is a number or path from skep agent show, a directory, or all. PEER is ADDRESS:PORT.',
    run: runPrioritizeCommand,
  },
  {
    name: 'connect',
    summary: 'Add peers to a torrent.',
    args: [TORRENT_ARGUMENT, ['<peer...>', 'ADDRESS:PORT, IPv6 addresses in brackets']],
    run: runConnectPeersCommand,
  },
  {
    name: 'port',
    summary: 'Show the listen port, or change it until the agent restarts.',
    args: [['[port]', 'the new TCP and UDP port, such as the one that a VPN forwards']],
    run: runPortCommand,
  },
]

type TorrentStateCommand = 'pause' | 'resume' | 'verify'
const CONFIRMATION_BY_COMMAND: { readonly [change in TorrentStateCommand]: string } = {
  pause: 'paused',
  resume: 'resumed',
  verify: 'verifying',
}

function createStateCommandAction(command: TorrentStateCommand) {
  return async (context: CommandContext, ...args: string[]): Promise<number> => {
    const { client, options, printResult } = context
    const selected = await findTorrents(context, args)
    const torrents = infoHashesOf(selected)
    // The argument `all` selects nothing if the agent has no torrents, which is not an error.
    if (torrents.length > 0)
      await client.request({
        command,
        torrents,
        overwrite: options.overwrite,
        keepBoth: options.keepBoth,
        force: options.force,
      })
    const finished = selected.filter(({ state, goalReached }) => state === 'paused' && goalReached)
    if (command === 'resume' && options.force !== true && finished.length > 0)
      context.printToStderr(
        `${formatNameOrTorrentCount(finished)}: the seeding goal still applies; to seed past it, use --force or skep agent goal`,
      )
    if (options.wait === true && torrents.length > 0) return await waitForTorrentsToFinish(context, torrents)
    printResult(torrents, `${CONFIRMATION_BY_COMMAND[command]}: ${formatNameOrTorrentCount(selected)}`)
    return OK
  }
}

async function runRemoveCommand(context: CommandContext, ...args: string[]): Promise<void> {
  const { client, options, printResult } = context
  const [data, adopted] = [options.data === true, options.adopted === true]
  if (adopted && !data) throw new UsageError('--adopted deletes files, so it also needs --data')
  const selected = await findTorrents(context, args)
  const torrents = infoHashesOf(selected)
  const result =
    torrents.length === 0 ? null : await client.request({ command: 'remove', torrents, data, adopted })
  const deleted = data && result !== null ? `; deleted ${formatCount(result.deleted, 'file')}` : ''
  printResult(
    data ? { torrents, ...result } : torrents,
    `removed: ${formatNameOrTorrentCount(selected)}${deleted}`,
  )
  printUndeletedFiles(context, result)
}

const KEPT_FILE_REASON_TEXTS: Readonly<Record<KeptFile['reason'], string>> = {
  adopted: 'the agent did not create it',
  published: 'it is published',
  modified: 'it has other content than the torrent',
  shared: 'another torrent uses it',
  outside: 'a symbolic link leads out of the allowed directories',
  unreachable: 'the directory is missing, so nothing in it was deleted',
  symlink: 'it is reached through a symbolic link',
  readonly: 'its directory is read-only',
  duplicate: 'the target already had the same file',
}

export function printUndeletedFiles({ json, print }: CommandContext, result: KeptFiles | null): void {
  if (json || result === null) return
  const { kept, keptCount } = result
  for (const { path, reason } of kept)
    print(`kept: ${sanitizeForTerminal(path)} (${KEPT_FILE_REASON_TEXTS[reason]})`)
  if (keptCount > kept.length) print(`kept: ${formatCount(keptCount - kept.length, 'more file')}`)
}

export function formatNameOrTorrentCount(torrents: readonly TorrentRow[]): string {
  return torrents.length === 1
    ? sanitizeForTerminal(torrents[0]!.name)
    : formatCount(torrents.length, 'torrent')
}

async function runLabelCommand(context: CommandContext, ...args: string[]): Promise<void> {
  const { client, options, printResult } = context
  const { add = [], remove = [] } = options
  const torrents = infoHashesOf(await findTorrents(context, args))
  if (torrents.length > 0 && add.length + remove.length > 0)
    await client.request({ command: 'label', torrents, add, remove })
  const now = await findTorrents(context, args)
  printResult(
    now.map(({ infoHash, labels }) => ({ infoHash, labels })),
    now.map(
      ({ name, labels }) =>
        `${sanitizeForTerminal(name)}: ${sanitizeForTerminal(labels.join(', ')) || 'no label'}`,
    ),
  )
}

async function runMoveCommand(context: CommandContext, arg = '', folder = ''): Promise<void> {
  const torrent = await findTorrent(context, arg)
  const result = await context.client.request({
    command: 'move',
    torrent: torrent.infoHash,
    folder: resolvePathForAgent(context, folder),
  })
  // Print the path as the agent resolved it. A remote agent resolves relative paths against its
  // `--download-dir`.
  const { torrents } = await context.client.request({ command: 'list' })
  const newFolder = torrents.find(({ infoHash }) => infoHash === torrent.infoHash)?.folder ?? folder
  context.printResult(
    { infoHash: torrent.infoHash, folder: newFolder, ...result },
    `moved: ${sanitizeForTerminal(torrent.name)} to ${sanitizeForTerminal(newFolder)}`,
  )
  printUndeletedFiles(context, result)
}

async function runRenameCommand(context: CommandContext, arg = '', fileArg = '', name = ''): Promise<void> {
  const { client, printResult } = context
  const torrent = (await findTorrent(context, arg)).infoHash
  const { files = [] } = await client.request({ command: 'show', torrent, parts: ['files'] })
  const [found, another] = selectFiles(fileArg, files)
  if (another !== undefined)
    throw new UsageError(`${sanitizeForTerminal(fileArg)} matches more than one file`)
  const result = await client.request({ command: 'rename', torrent, file: found!.file, name })
  printResult(
    { infoHash: torrent, file: found!.file, name, ...result },
    `renamed: ${sanitizeForTerminal(found!.path)} to ${sanitizeForTerminal(name)}`,
  )
  printUndeletedFiles(context, result)
}

const PEER_PRIORITIES: readonly PeerPriority[] = ['pin', 'boost', 'normal', 'ban']
const PEER_ENDPOINT_PATTERN = /^(\[[0-9a-f:.]+\]|\d+\.\d+\.\d+\.\d+):\d{1,5}$/i

async function runPrioritizeCommand(
  context: CommandContext,
  arg = '',
  ...assignments: string[]
): Promise<void> {
  const { client, options, printResult } = context
  const sequential = parseChoice('--sequential', options.sequential, ['on', 'off'])
  if (sequential === undefined && assignments.length === 0)
    throw new UsageError('prioritize needs FILE=high, PEER=pin or --sequential on')
  const torrent = (await findTorrent(context, arg)).infoHash
  const read = assignments.map(parsePriorityAssignment)
  const fileAssignments = read.filter(({ target }) => !PEER_ENDPOINT_PATTERN.test(target))
  const { files: rows = [] } =
    fileAssignments.length === 0 ? {} : await client.request({ command: 'show', torrent, parts: ['files'] })
  const files = fileAssignments.flatMap(({ target, priority }) =>
    selectFiles(target, rows).map(({ file }) => ({
      file,
      priority: parseChoice('priority', priority, filePrioritySchema.options)!,
    })),
  )
  const peers = read
    .filter(({ target }) => PEER_ENDPOINT_PATTERN.test(target))
    .map(({ target, priority }) => ({
      peer: target,
      priority: parseChoice('priority', priority, PEER_PRIORITIES)!,
    }))
  await client.request({
    command: 'prioritize',
    torrent,
    files,
    peers,
    sequential: sequential && sequential === 'on',
  })
  printResult(
    { infoHash: torrent, files, peers },
    `priority set for ${formatCount(files.length, 'file')} and ${formatCount(peers.length, 'peer')}`,
  )
}

/** Parses `target=priority`. Splits at the last `=` because paths can contain that character. */
function parsePriorityAssignment(arg: string): { readonly target: string; readonly priority: string } {
  const at = arg.lastIndexOf('=')
  if (at < 1) throw new UsageError(`${sanitizeForTerminal(arg)}: expected FILE=high or PEER=pin`)
  return { target: arg.slice(0, at), priority: arg.slice(at + 1) }
}

async function runConnectPeersCommand(context: CommandContext, arg = '', ...peers: string[]): Promise<void> {
  const torrent = await findTorrent(context, arg)
  await context.client.request({ command: 'add-peers', torrent: torrent.infoHash, peers })
  context.printResult(
    { infoHash: torrent.infoHash, peers },
    `added ${formatCount(peers.length, 'peer')} to ${sanitizeForTerminal(torrent.name)}`,
  )
}

async function runPortCommand(context: CommandContext, text?: string): Promise<void> {
  const port = parseArgument('port', text, wholeNumberBetween(1, 65_535))
  if (port !== undefined) await context.client.request({ command: 'set-listen-port', port })
  const { listenPort } = (await context.client.request({ command: 'list' })).agent
  context.printResult({ listenPort }, String(listenPort))
}
