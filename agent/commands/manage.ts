// The `skep agent` commands for managing a library: `queue`, `goal`, `category`, `trackers`, `reannounce`,
// `passkey` and `settings`. Without arguments that change something, each prints the current values.

import { UsageError } from '@skep/cli/command.ts'
import { FAILURE, OK } from '@skep/cli/exit-codes.ts'
import { parseBytes, parseMilliseconds } from '@skep/cli/options/values.ts'
import { sanitizeForTerminal } from '@skep/cli/terminal/screen.ts'
import type { CommandInput, Settings, TorrentRow } from '@skep/wire/agent/control.ts'
import type { GoalOverrides, SeedingGoal } from '@skep/wire/agent/control-fields.ts'
import { effectiveGoal, hasAllWantedData } from '@skep/wire/agent/seeding.ts'
import { formatCount } from '@skep/wire/format.ts'
import { shareableUrl } from '@skep/wire/tracker/announce-url.ts'
import { AgentError } from './connection.ts'
import { formatDuration, formatGoal } from './format.ts'
import {
  formatNameOrTorrentCount,
  printUndeletedFiles,
  TORRENT_ARGUMENT,
  TORRENTS_ARGUMENT,
} from './modify.ts'
import { selectTorrent, selectTorrents } from './selectors.ts'
import { type CommandContext, printJson, resolvePathForAgent, type Subcommand } from './subcommand.ts'

const OPTIONAL_TORRENTS_ARGUMENT = ['[torrent...]', TORRENTS_ARGUMENT[1]] as const

export const MANAGE_COMMANDS: readonly Subcommand[] = [
  {
    name: 'queue',
    summary: 'Show the queue, set its limits, or move torrents in it.',
    positionalArguments: [['[to]', 'top, up, down or bottom'], OPTIONAL_TORRENTS_ARGUMENT],
    options: [
      ['--max-downloads <number>', 'Maximum number of active downloads, or none (default).'],
      ['--max-seeds <number>', 'Maximum number of active seeds, or none (default).'],
      [
        '--stalled-after <time>',
        'A torrent that transfers nothing for this long holds no slot. Default: 2m.',
      ],
    ],
    run: runQueueCommand,
  },
  {
    name: 'goal',
    summary: 'Set or show when seeding ends, for the agent or for torrents.',
    positionalArguments: [['[torrent...]', `${TORRENTS_ARGUMENT[1]}; omit for the global goal`]],
    options: [
      ['--ratio <ratio>', 'Share ratio, such as 2, or none.'],
      ['--seeding-time <time>', 'Total seeding time, such as 14d, or none.'],
      ['--idle-time <time>', 'Seeding time without an upload, such as 12h, or none.'],
      [
        '--action <action>',
        'stop (default), slow, remove, or remove-data, which also deletes downloaded files.',
      ],
      ['--up <rate>', 'Upload limit of the action slow. Default: 50KiB.'],
    ],
    extraHelpText:
      'The first limit that is reached ends seeding. For torrents, the value global follows the global goal again.',
    run: runGoalCommand,
  },
  {
    name: 'category',
    summary: 'List, create or remove categories, or put torrents in one.',
    positionalArguments: [
      ['[name]', 'the category; none takes torrents out of theirs'],
      OPTIONAL_TORRENTS_ARGUMENT,
    ],
    options: [
      ['--folder <folder>', "Directory for the category's new torrents, or none."],
      ['--move', "Also move the torrents' files to the category's directory."],
      ['--remove', 'Remove the category. Its torrents and their files stay.'],
    ],
    run: runCategoryCommand,
  },
  {
    name: 'trackers',
    summary: 'List, add, replace or remove the trackers of a torrent.',
    positionalArguments: [TORRENT_ARGUMENT],
    options: [
      ['--add <url...>', 'Announce URL to add.'],
      ['--remove <tracker...>', 'Tracker to remove: its number in the list, or its URL.'],
      ['--replace <tracker>', 'Tracker to replace with the URL of --with.'],
      ['--with <url>', 'The new announce URL for --replace.'],
      ['--with-passkeys', 'Print whole URLs. Anyone who sees them can use your passkey.'],
    ],
    run: runTrackersCommand,
  },
  {
    name: 'reannounce',
    summary: 'Announce torrents to their trackers now.',
    positionalArguments: [TORRENTS_ARGUMENT],
    run: runReannounceCommand,
  },
  {
    name: 'passkey',
    summary: 'Replace a passkey in the tracker URLs of all torrents.',
    positionalArguments: [
      ['<old>', 'the passkey to replace'],
      ['<new>', 'the new passkey'],
    ],
    run: runPasskeyCommand,
  },
  {
    name: 'settings',
    summary: 'Set or show the listen port, directories, DHT and encryption.',
    options: [
      ['--listen-port <port>', 'Port for peers.'],
      ['--download-dir <folder>', 'Default directory of new torrents, inside the allowed directories.'],
      ['--incomplete-dir <folder>', 'Directory that holds new downloads until they are complete, or none.'],
      ['--dht <mode>', 'off, on or fallback.'],
      ['--encryption <policy>', 'allow, prefer or require. It applies to new connections.'],
    ],
    extraHelpText:
      "A setting persists, and overrides the agent's option of the same name until that option is changed.",
    run: runSettingsCommand,
  },
]

/** How an option's text is parsed. `parse` returns null if the text is invalid. */
type ValueType<T> = { readonly expected: string; parse(text: string): T | null }

const COUNT: ValueType<number> = {
  expected: 'a whole number',
  parse: (text) => (/^\d{1,9}$/.test(text) ? Number(text) : null),
}
const RATIO: ValueType<number> = {
  expected: 'a ratio such as 1.5',
  parse: (text) => (/^\d+(\.\d+)?$/.test(text) ? Number(text) : null),
}
const SECONDS: ValueType<number> = {
  expected: 'a time such as 90m or 14d',
  parse(text) {
    const ms = parseMilliseconds(text)
    return ms === null ? null : Math.ceil(ms / 1000)
  },
}
const RATE: ValueType<number> = { expected: 'a rate such as 50KiB', parse: parseBytes }
const choiceOf = <const C extends string>(...choices: C[]): ValueType<C> => ({
  expected: `one of ${choices.join(', ')}`,
  parse: (text) => choices.find((choice) => choice === text) ?? null,
})

function parseValue<T>(name: string, text: unknown, { expected, parse }: ValueType<T>): T {
  const value = parse(String(text))
  if (value === null)
    throw new UsageError(`${name} ${sanitizeForTerminal(String(text))}: expected ${expected}`)
  return value
}

const parseValueOrNone = <T>(name: string, text: unknown, type: ValueType<T>): T | null =>
  text === 'none' ? null : parseValue(name, text, { ...type, expected: `${type.expected}, or none` })

const listTorrents = async ({ client }: CommandContext): Promise<readonly TorrentRow[]> =>
  (await client.request({ command: 'list' })).torrents

const infoHashesOf = (torrents: readonly TorrentRow[]): string[] => torrents.map(({ infoHash }) => infoHash)

/** Prints `value` as JSON with `--json`, and otherwise the lines. */
function printResult(context: CommandContext, value: unknown, lines: readonly string[]): number {
  if (context.json) printJson(context, value)
  else for (const line of lines) context.print(sanitizeForTerminal(line))
  return OK
}

/** Returns the settings. Throws if the agent is too old for the commands of this module. */
async function readSettings({ client }: CommandContext): Promise<Settings> {
  const settings = await client.request({ command: 'settings' })
  if (settings.queue === undefined) throw new UsageError('the agent is too old for this command; upgrade it')
  return settings
}

async function runQueueCommand(context: CommandContext, to?: string, ...args: string[]): Promise<number> {
  const { client, options } = context
  const direction = to === undefined ? null : parseValue('queue', to, choiceOf('top', 'up', 'down', 'bottom'))
  if (direction !== null && args.length === 0) throw new UsageError(`queue ${direction} needs a torrent`)
  const torrents = infoHashesOf(selectTorrents(args, await listTorrents(context)))
  const { maxDownloads, maxSeeds, stalledAfter } = options
  const changed = {
    ...(maxDownloads !== undefined && {
      maxDownloads: parseValueOrNone('--max-downloads', maxDownloads, COUNT),
    }),
    ...(maxSeeds !== undefined && { maxSeeds: parseValueOrNone('--max-seeds', maxSeeds, COUNT) }),
    ...(stalledAfter !== undefined && {
      stalledAfterSeconds: parseValue('--stalled-after', stalledAfter, SECONDS),
    }),
  }
  const queue = { ...(await readSettings(context)).queue, ...changed }
  if (direction !== null && torrents.length > 0)
    await client.request({ command: 'queue', torrents, to: direction })
  if (Object.keys(changed).length > 0) await client.request({ command: 'settings', queue })
  const rows = (await listTorrents(context))
    .filter(({ queuePosition }) => queuePosition !== null)
    .sort(
      (a, b) =>
        Number(hasAllWantedData(a)) - Number(hasAllWantedData(b)) || a.queuePosition! - b.queuePosition!,
    )
  return printResult(context, { ...queue, torrents: infoHashesOf(rows) }, [
    `max downloads ${queue.maxDownloads ?? 'none'}, max seeds ${queue.maxSeeds ?? 'none'}, stalled after ${formatDuration(queue.stalledAfterSeconds)}`,
    ...rows.map((row) => {
      const position = `${hasAllWantedData(row) ? 'seed' : 'download'} ${row.queuePosition}`
      return `${position.padEnd(14)}${row.state.padEnd(13)}${row.name}${row.forced ? ' (forced)' : ''}`
    }),
  ])
}

/** Returns the goal fields that the options set. The value `global` yields a field that is undefined. */
function parseGoalOptions({
  ratio,
  seedingTime,
  idleTime,
  action,
  up,
}: CommandContext['options']): GoalOverrides {
  const field = (key: keyof SeedingGoal, text: unknown, parse: () => unknown): object =>
    text === undefined ? {} : { [key]: text === 'global' ? undefined : parse() }
  return {
    ...field('ratio', ratio, () => parseValueOrNone('--ratio', ratio, RATIO)),
    ...field('seedingSeconds', seedingTime, () => parseValueOrNone('--seeding-time', seedingTime, SECONDS)),
    ...field('idleSeconds', idleTime, () => parseValueOrNone('--idle-time', idleTime, SECONDS)),
    ...field('action', action, () =>
      parseValue('--action', action, choiceOf('stop', 'slow', 'remove', 'remove-data')),
    ),
    ...field('up', up, () => parseValue('--up', up, RATE)),
  }
}

async function runGoalCommand(context: CommandContext, ...args: string[]): Promise<number> {
  const changed = parseGoalOptions(context.options)
  const hasChanges = Object.keys(changed).length > 0
  const { seedingGoal: global } = await readSettings(context)
  if (args.length === 0) {
    if (Object.values(changed).includes(undefined)) throw new UsageError('the value global needs a torrent')
    const seedingGoal = effectiveGoal(global, changed)
    if (hasChanges) await context.client.request({ command: 'settings', seedingGoal })
    return printResult(context, seedingGoal, [formatGoal(seedingGoal)])
  }
  const goals = selectTorrents(args, await listTorrents(context)).map(({ infoHash, name, goal }) => ({
    infoHash,
    name,
    goal: { ...goal, ...changed },
  }))
  for (const { infoHash, goal } of hasChanges ? goals : [])
    await context.client.request({ command: 'set-goal', torrents: [infoHash], goal })
  return printResult(
    context,
    goals,
    goals.map(({ name, goal }) => `${name}: ${formatGoal(effectiveGoal(global, goal))}`),
  )
}

async function runCategoryCommand(
  context: CommandContext,
  name?: string,
  ...args: string[]
): Promise<number> {
  const { client, options } = context
  const [folder, move, remove] = [
    options.folder as string | undefined,
    options.move === true,
    options.remove === true,
  ]
  const category = name === undefined || name === 'none' ? null : name
  if (category === null && (folder !== undefined || remove))
    throw new UsageError('--folder and --remove need the name of a category')
  if (remove && (folder !== undefined || args.length > 0))
    throw new UsageError('--remove takes only the name of the category')
  if (move && args.length === 0) throw new UsageError('--move needs a category and at least one torrent')
  const before = await client.request({ command: 'list' })
  const selected = selectTorrents(args, before.torrents)
  const isNew = !before.agent.categories?.some((known) => known.name === name)
  if (category !== null && remove) await client.request({ command: 'remove-category', name: category })
  else if (category !== null && (folder !== undefined || isNew))
    await client.request({
      command: 'save-category',
      name: category,
      folder: folder === undefined || folder === 'none' ? null : resolvePathForAgent(context, folder),
    })
  if (selected.length > 0) {
    const torrents = infoHashesOf(selected)
    const kept = await client.request({ command: 'set-category', torrents, category, move })
    printResult(context, { torrents, category, ...kept }, [
      `category ${name}: ${formatNameOrTorrentCount(selected)}`,
    ])
    printUndeletedFiles(context, kept)
    return OK
  }
  const { agent, torrents } = await client.request({ command: 'list' })
  const { categories = [] } = agent
  const lines = categories.map(({ name, folder }) => {
    const count = torrents.filter((row) => row.category === name).length
    return `${name}: ${formatCount(count, 'torrent')}, ${folder ?? 'default directory'}`
  })
  return printResult(context, categories, lines.length > 0 ? lines : ['no categories'])
}

async function runTrackersCommand(context: CommandContext, arg = ''): Promise<number> {
  const { client, options } = context
  const {
    add = [],
    remove = [],
    replace,
    with: to,
  } = options as {
    add?: string[]
    remove?: string[]
    replace?: string
    with?: string
  }
  if ((replace === undefined) !== (to === undefined))
    throw new UsageError('--replace and --with must be given together')
  const torrent = selectTorrent(arg, await listTorrents(context)).infoHash
  const before = await client.request({ command: 'trackers', torrent })
  const urlOf = (tracker: string): string => {
    const url = /^\d+$/.test(tracker) ? before.trackers[Number(tracker) - 1]?.url : tracker
    if (url === undefined)
      throw new UsageError(`the torrent has no tracker ${tracker}; see skep agent trackers`)
    return url
  }
  const { trackers } = await client.request({
    command: 'trackers',
    torrent,
    add,
    remove: remove.map(urlOf),
    ...(replace !== undefined && { replace: { from: urlOf(replace), to: to! } }),
  })
  const hidePasskey = (url: string): string =>
    shareableUrl(url) === url ? url : `${URL.parse(url)?.protocol ?? ''}//${URL.parse(url)?.host ?? ''}/…`
  const rows = trackers.map((row) =>
    options.withPasskeys === true ? row : { ...row, url: hidePasskey(row.url) },
  )
  const lines = rows.map(
    ({ url, state, problem }, i) => `${i + 1}  ${url}  ${state}${problem === null ? '' : `: ${problem}`}`,
  )
  return printResult(context, rows, lines.length > 0 ? lines : ['no trackers'])
}

async function runReannounceCommand(context: CommandContext, ...args: string[]): Promise<number> {
  const selected = infoHashesOf(selectTorrents(args, await listTorrents(context)))
  const { torrents } =
    selected.length === 0
      ? { torrents: [] }
      : await context.client.request({ command: 'reannounce', torrents: selected })
  const leftOut = selected.length - torrents.length
  if (leftOut > 0)
    context.printToStderr(`left out ${formatCount(leftOut, 'torrent')}: not running, or without trackers`)
  printResult(context, torrents, [`announcing: ${formatCount(torrents.length, 'torrent')}`])
  return leftOut > 0 && torrents.length === 0 ? FAILURE : OK
}

async function runPasskeyCommand(context: CommandContext, from = '', to = ''): Promise<number> {
  const result = await context.client.request({ command: 'replace-passkey', from, to })
  if (result.inOptions)
    context.printToStderr(
      "the agent's own tracker option (--tracker or SKEP_AGENT_TRACKER) has the old passkey; change it there and restart the agent",
    )
  if (result.torrents.length === 0)
    throw new AgentError('no torrent has the old passkey in a tracker URL', FAILURE)
  return printResult(context, result, [
    `replaced the passkey in ${formatCount(result.torrents.length, 'torrent')}`,
  ])
}

async function runSettingsCommand(context: CommandContext): Promise<number> {
  const { listenPort, downloadDir, incompleteDir, dht, encryption } = context.options as Record<
    string,
    string | undefined
  >
  const command = {
    command: 'settings',
    ...(listenPort !== undefined && { listenPort: parseValue('--listen-port', listenPort, COUNT) }),
    ...(downloadDir !== undefined && { downloadDir: resolvePathForAgent(context, downloadDir) }),
    ...(incompleteDir !== undefined && {
      incompleteDir: incompleteDir === 'none' ? null : resolvePathForAgent(context, incompleteDir),
    }),
    ...(dht !== undefined && { dht: parseValue('--dht', dht, choiceOf('off', 'on', 'fallback')) }),
    ...(encryption !== undefined && {
      encryption: parseValue('--encryption', encryption, choiceOf('allow', 'prefer', 'require')),
    }),
  } satisfies Omit<Extract<CommandInput, { command: 'settings' }>, 'id'>
  await readSettings(context)
  const settings = await context.client.request(command)
  return printResult(context, settings, [
    `listen port     ${settings.listenPort}`,
    `download dir    ${settings.downloadDir}`,
    `incomplete dir  ${settings.incompleteDir ?? 'none'}`,
    `dht             ${settings.dht}`,
    `encryption      ${settings.encryption}`,
  ])
}
