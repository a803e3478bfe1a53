// The `skep` command. Loads the requested subcommand, and converts errors to messages and exit codes.

import { newCommand, rewriteHelpCommand, UsageError } from '@skep/runtime/command.ts'
import { reportError } from '@skep/runtime/errors.ts'
import { exitCodesText, OK, USAGE } from '@skep/runtime/exit-codes.ts'
import { flushOutput, ignoreOutputErrors } from '@skep/runtime/process-setup.ts'
import { catchSignals } from '@skep/runtime/signals.ts'
import { skepVersion } from '@skep/runtime/version.ts'
import { useLightHeaders } from './light-headers.ts'

type Run = (args: string[]) => Promise<number>

/** The subcommands by help group. They are loaded lazily to keep help and completion fast. */
const COMMANDS_BY_HEADING: Record<string, readonly (readonly [string, string, () => Promise<Run>])[]> = {
  'Get started:': [
    [
      'start',
      'Run a tracker and a BitTorrent client (the agent) in this terminal.',
      async () => (await import('./start/main.ts')).startCommand,
    ],
    [
      'demo',
      'Watch three replicas and three agents at work, and kill the leader.',
      async () => (await import('./demo/main.ts')).demoCommand,
    ],
    [
      'share',
      'Print a magnet link for a file or directory, and seed it.',
      async () => (await import('@skep/agent/commands/share.ts')).shareCommand,
    ],
    [
      'download',
      'Download a magnet link or .torrent file.',
      async () => (await import('@skep/agent/commands/download.ts')).downloadCommand,
    ],
  ],
  'Use a running Skep:': [
    ['open', 'Open the web UI in a browser.', async () => (await import('./open.ts')).openCommand],
    [
      'agent',
      'Add and manage the torrents of a running agent, or run an agent without a tracker.',
      async () => (await import('@skep/agent/commands/main.ts')).agentCommand,
    ],
    [
      'swarms',
      "List, watch and register a tracker's swarms.",
      async () => (await import('@skep/tracker/commands/swarms/main.ts')).swarmsCommand,
    ],
    [
      'ctl',
      'Inspect and administer a running tracker.',
      async () => (await import('@skep/tracker/commands/ctl/main.ts')).ctlCommand,
    ],
  ],
  'Run as a service:': [
    [
      'tracker',
      'Run one tracker replica as a service.',
      async () => (await import('@skep/tracker/commands/serve.ts')).trackerCommand,
    ],
    [
      'multicast',
      'Run the sidecar that serves the local network by multicast.',
      async () => (await import('@skep/tracker/multicast/main.ts')).multicastCommand,
    ],
    [
      'operator',
      'Run tracker clusters on Kubernetes.',
      async () => (await import('@skep/operator/main.ts')).operatorCommand,
    ],
  ],
  'Tools:': [
    [
      'announce',
      'Test a tracker: announce two peers and check that each is returned to the other.',
      async () => (await import('@skep/tracker/commands/announce/command.ts')).announceCommand,
    ],
    [
      'discover',
      'Find trackers on the local network, by multicast.',
      async () => (await import('@skep/tracker/commands/discover.ts')).discoverCommand,
    ],
    ['bench', 'Benchmark a tracker: skep bench udp, skep bench bridge.', async () => bench],
    ['completion', 'Print completions for bash, zsh or fish.', async () => completions],
  ],
}
const COMMANDS = Object.values(COMMANDS_BY_HEADING).flat()

/**
 * Long-running commands. They survive a closed output pipe, and some catch stop signals while still loading.
 */
const SERVERS = ['start', 'demo', 'tracker', 'agent', 'multicast', 'operator']
/** The commands that have subcommands, each with a function that loads their table. */
const SUBCOMMANDS_BY_GROUP: Record<string, () => Promise<readonly { readonly name: string }[]>> = {
  agent: async () => (await import('@skep/agent/commands/commands.ts')).SUBCOMMANDS,
  swarms: async () => (await import('@skep/tracker/commands/swarms/main.ts')).SUBCOMMANDS,
  ctl: async () => (await import('@skep/tracker/commands/ctl/commands.ts')).loadSubcommands(),
}
const GROUPS = Object.keys(SUBCOMMANDS_BY_GROUP)

async function bench(args: string[]): Promise<number> {
  const [what, ...rest] = args
  if (what === 'udp') return (await import('@skep/load/generator/command.ts')).benchUdp(rest)
  if (what === 'bridge') return (await import('@skep/load/k6/bridge/command.ts')).benchBridge(rest)
  const command = newCommand('skep bench', 'Benchmark a tracker.').usage('udp|bridge [options]')
  const descriptions = {
    udp: 'Generate UDP load and verify the responses.',
    bridge: 'Run a UDP bridge for k6 scripts.',
  }
  for (const [name, does] of Object.entries(descriptions))
    command.command(name).description(does).helpOption(false)
  await command.parseAsync(args.length === 0 ? ['--help'] : args, { from: 'user' })
  return USAGE
}

async function completions(args: string[]): Promise<number> {
  const { printCompletions } = await import('./completion.ts')
  return await printCompletions(
    args,
    COMMANDS.map(([name, summary]) => [name, summary]),
  )
}

async function run(args: string[]): Promise<number> {
  if (args[1] === '--version' || args[1] === '-V') args = ['--version']
  await rejectSubcommandWithoutGroup(args[0] ?? '')
  const program = newCommand(
    'skep',
    'A highly available BitTorrent tracker, and a client to share and download files.',
  )
  program.version(skepVersion(), '-V, --version', 'Show the version.').enablePositionalOptions()
  program.usage('<command> [options]\n       skep [<command>] --help\n       skep --version')
  program.configureHelp({ visibleOptions: () => [], subcommandTerm: (command) => command.name() })
  program.addHelpText('after', exitCodesText())
  let code = OK
  for (const [heading, commands] of Object.entries(COMMANDS_BY_HEADING))
    for (const [name, summary, load] of commands)
      program
        .command(name)
        .helpGroup(heading)
        .description(summary)
        .argument('[args...]')
        .usage('[options]')
        .helpOption(false)
        .allowUnknownOption()
        .passThroughOptions()
        .exitOverride()
        .action(async (rest: string[]) => {
          code = await (await load())(rest)
        })
  await program.parseAsync(args.length === 0 ? ['--help'] : args, { from: 'user' })
  return code
}

/** Rejects with a `UsageError` that names the right commands if `word` is only a subcommand. */
async function rejectSubcommandWithoutGroup(word: string): Promise<void> {
  if (!/^[a-z]/.test(word) || COMMANDS.some(([name]) => name === word)) return
  // Unlike `skep agent publish`, it needs no running agent.
  const meant = word === 'publish' ? ['skep share'] : []
  for (const [group, load] of Object.entries(SUBCOMMANDS_BY_GROUP))
    if ((await load()).some(({ name }) => name === word)) meant.push(`skep ${group} ${word}`)
  if (meant.length > 0)
    throw new UsageError(`unknown command '${word}' (did you mean ${meant.join(' or ')}?)`)
}

/** Returns the command whose help is most relevant to an error in these arguments. */
function commandNameFor([first = '', second = '']: readonly string[], error: unknown): string {
  if (!COMMANDS.some(([name]) => name === first)) return 'skep'
  const known = (error as { code?: string }).code !== 'commander.unknownCommand'
  return known && GROUPS.includes(first) && /^[a-z]/.test(second)
    ? `skep ${first} ${second}`
    : `skep ${first}`
}

/** Runs the command line of this process, and exits. */
export async function main(): Promise<never> {
  const args = rewriteHelpCommand(process.argv.slice(2), GROUPS)
  const [first = '', second = '-'] = args
  // `skep agent <subcommand>` is a client of a running agent, not a server.
  const serves = SERVERS.includes(first) && (first !== 'agent' || second.startsWith('-'))
  if (serves) ignoreOutputErrors()
  if (first === 'ctl' || first === 'swarms') await useLightHeaders()
  // SIGHUP makes `skep tracker` reload its files. The other commands end when their terminal closes.
  if (serves && ['start', 'tracker', 'agent'].includes(first)) catchSignals(first === 'tracker')
  const code = await run(args).catch((error) => reportError(error, commandNameFor(args, error)))
  await flushOutput()
  // Exit explicitly, because the worker threads of a failed replica may still be running.
  process.exit(code)
}
