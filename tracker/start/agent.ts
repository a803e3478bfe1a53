// The peer agent that skep start runs beside the tracker: a process of its own, so that whatever it does the
// tracker goes on. A crashed agent is restarted with exponential backoff.

import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { addressesOf } from '@skep/cli/addresses.ts'
import { type Command, Flag, UsageError } from '@skep/cli/command.ts'
import { NO_PERMISSION, OK, USAGE } from '@skep/cli/exit-codes.ts'
import { usersUmask } from '@skep/cli/guard.ts'
import { STANDARD_OUTPUT } from '@skep/cli/output.ts'
import { shellWords, skepCommand } from '@skep/cli/paste.ts'
import { OPTIONS } from '../config/options.ts'
import type { Configured } from '../config/table.ts'
import type { Settings } from '../swarm/settings.ts'
import { agentKeyFile, agentTokenFile, type KeyPlace } from './agent-key.ts'
import { refusedText } from './welcome.ts'

const SKEP = fileURLToPath(new URL('../../skep.ts', import.meta.url))
/** It tells its trackers that it goes, and has some seconds for it; then it is ended. Milliseconds. */
const STOP_MS = 15_000
/** The delay before a restart doubles with each crash. An agent that ran for the max delay resets it. */
const MIN_RESTART_MS = 1000
const MAX_RESTART_MS = 60_000
/** Exit codes without a restart: the user stopped the agent (130: forced), or has to fix its setup. */
const FINAL_EXIT_CODES = new Set<number | null>([OK, 130, USAGE, NO_PERMISSION])

/** Flags of skep start that are handed on, and the agent's own names for them. */
const HANDED_ON = [
  ['agent-control-host', 'control-host', 'address', "Address of the agent's page; 0.0.0.0 lets phones in."],
  ['agent-control-port', 'control-port', 'port', "Port of the agent's commands, media and /metrics."],
  ['agent-listen-port', 'listen-port', 'port', "The agent's port for peers."],
  ['agent-download-dir', 'download-dir', 'folder', 'Where the agent puts files.'],
] as const
const DEFAULTS = ['127.0.0.1', '5550, or a free one', '6881, or a free one', './downloads']

export function addAgentFlags(command: Command): Command {
  const add = (flag: string, text: string): void => {
    command.addOption(new Flag(flag, text).helpGroup('The peer agent beside the tracker:'))
  }
  add(
    '--agent <on|off>',
    'Run a BitTorrent client, too: skep agent add gives it torrents. Its other options are those of skep agent, as SKEP_AGENT_* or below "agent:" in the file. Default: on. [SKEP_AGENT]',
  )
  for (const [i, [flag, , value, text]] of HANDED_ON.entries())
    add(`--${flag} <${value}>`, `${text} Default: ${DEFAULTS[i]}.`)
  return command
}

/** The words after `skep` that run it; null: none is wanted. Throws `UsageError`. */
export function agentArgs(
  command: Command,
  { config, file }: Configured,
  environment: NodeJS.ProcessEnv,
): readonly string[] | null {
  const said = (command.getOptionValue('agent') as string | undefined) ?? (environment.SKEP_AGENT || 'on')
  if (said !== 'on' && said !== 'off') throw new UsageError(`--agent is "${said}": it must be on or off`)
  if (said === 'off') return null
  const handedOn = HANDED_ON.flatMap(([flag, own]) => {
    const attribute = flag.replaceAll(/-(\w)/g, (_, letter: string) => letter.toUpperCase())
    const value = command.getOptionValue(attribute) as string | undefined
    return value === undefined ? [] : [`--${own}=${value}`]
  })
  return [
    'agent',
    `--data-dir=${agentFolder(config.dataDir)}`,
    `--log-format=${config.logFormat === 'auto' ? 'pretty' : config.logFormat}`,
    ...(file === null ? [] : [`--config=${file}`]),
    ...handedOn,
  ]
}

const agentFolder = (dataDir: string): string => join(dataDir, 'agent')

/** What it says once it runs. */
type Places = {
  readonly control: string
  readonly listenPort: number
  readonly downloadDir: string
  /** How a browser gets to its page, with a code that is a secret for two minutes: for terminals only. */
  readonly invitation: string
}

const say = (text: string): void => STANDARD_OUTPUT.write(`skep: ${text}\n`)

/**
 * `trackers`: announce URLs at which it finds the tracker that it runs beside; `place`: that one's;
 * `httpPorts`: of all its replicas.
 */
export async function startAgent(
  args: readonly string[],
  trackers: readonly string[],
  place: KeyPlace & { readonly http: number },
  httpPorts: readonly number[] = [place.http],
): Promise<AgentBeside> {
  const keyFile = await agentKeyFile(place, say)
  const tokenFile = await agentTokenFile(place, say)
  const variables = {
    ...besideVariables(trackers, place, keyFile),
    SKEP_AGENT_CLUSTER: httpPorts.map((port) => `http://127.0.0.1:${port}`).join(','),
    SKEP_AGENT_CLUSTER_TOKEN_FILE: tokenFile ?? '',
  }
  return new AgentBeside(args, variables, place.dataDir)
}

export class AgentBeside {
  private process!: ChildProcess
  private ended!: Promise<void>
  private stopping = false
  private restartMs = MIN_RESTART_MS
  private restartTimer: NodeJS.Timeout | undefined

  constructor(args: readonly string[], variables: NodeJS.ProcessEnv, dataDir: string) {
    this.start(args, variables, dataDir)
  }

  private start(args: readonly string[], variables: NodeJS.ProcessEnv, dataDir: string): void {
    const startedMs = performance.now()
    // Its downloads are as open as the user wants new files.
    const ours = process.umask(usersUmask)
    this.process = spawn(process.execPath, [...process.execArgv, SKEP, ...args], {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      env: { ...process.env, ...variables },
      // Ctrl-C reaches the whole group of processes; it is told once, and before the tracker.
      detached: process.platform !== 'win32',
      windowsHide: true,
    })
    process.umask(ours)
    // The streams are missing if the process could not be spawned for lack of file descriptors.
    for (const stream of [this.process.stdout, this.process.stderr])
      if (stream) createInterface({ input: stream }).on('line', (line) => STANDARD_OUTPUT.write(`${line}\n`))
    this.process.once('message', (places) => STANDARD_OUTPUT.write(agentWelcome(places as Places, dataDir)))
    const exit = new Promise<{ code: number | null; cause: string }>((resolve) => {
      this.process.on('error', ({ message }) => resolve({ code: null, cause: message }))
      this.process.once('close', (code, signal) =>
        resolve({ code, cause: signal ?? (code === OK ? 'stopped' : `exit code ${code}`) }),
      )
    })
    this.ended = exit.then(({ code, cause }) => {
      if (this.stopping) return
      if (FINAL_EXIT_CODES.has(code))
        return say(`the agent ended (${cause}), the tracker goes on; --agent off leaves it out`)
      if (performance.now() - startedMs >= MAX_RESTART_MS) this.restartMs = MIN_RESTART_MS
      say(`the agent crashed (${cause}); restarting it in ${this.restartMs / 1000} s`)
      this.restartTimer = setTimeout(() => this.start(args, variables, dataDir), this.restartMs).unref()
      this.restartMs = Math.min(2 * this.restartMs, MAX_RESTART_MS)
    })
  }

  /** Resolves once it has ended, which takes some seconds at most. */
  async stop(): Promise<void> {
    this.stopping = true
    clearTimeout(this.restartTimer)
    this.process.kill('SIGTERM')
    const late = setTimeout(() => this.process.kill('SIGKILL'), STOP_MS)
    await this.ended
    clearTimeout(late)
  }
}

/** As the agent reads them (agent/options.ts). */
const besideVariables = (
  trackers: readonly string[],
  { http, tickets }: KeyPlace & { readonly http: number },
  keyFile: string | null,
): NodeJS.ProcessEnv => ({
  SKEP_AGENT_BESIDE: trackers.join(','),
  SKEP_AGENT_SERVICE: `http://${new URL(trackers[0]!).hostname}:${http}`,
  ...(keyFile === null
    ? {}
    : tickets === 'off'
      ? { SKEP_AGENT_BESIDE_KEY_FILE: keyFile }
      : // Who has given it another one knows why.
        { SKEP_AGENT_CLIENT_KEY_FILE: keyFile, ...ownKey(process.env) }),
})

const ownKey = ({ SKEP_AGENT_CLIENT_KEY_FILE: path }: NodeJS.ProcessEnv): NodeJS.ProcessEnv =>
  path === undefined ? {} : { SKEP_AGENT_CLIENT_KEY_FILE: path }

function agentWelcome({ control, listenPort, downloadDir, invitation }: Places, dataDir: string): string {
  const where = dataDir === OPTIONS.dataDir.default ? [] : ['--data-dir', agentFolder(dataDir)]
  const words = (what: string): string => `${skepCommand()} ${shellWords(['agent', what, ...where])}`
  const page = process.stdout.isTTY ? invitation : `  The page     ${words('pair')} prints its address`
  return `
  The peer agent runs, too: its control port is ${control}, its port for peers ${listenPort}.

  Download     ${words('add')} MAGNET|FILE|URL   (files go to ${downloadDir})
  Seed         ${words('publish')} PATH   (a file or folder in there)
  See          ${words('list')} --watch
${page}

`
}

/**
 * Where it finds the tracker at `host`, or at all of this machine's addresses: first by one under which
 * others see the agent, too, as a tracker tells them the address from which it was asked.
 */
export function announceUrls(
  host: string,
  udpPort: number,
  allowPrivate: Settings['allowPrivate'],
): string[] {
  const all = addressesOf(host)
  const [nearest, other] = all.filter((address) => refusedText(address, allowPrivate) === '')
  return [other, nearest ?? all[0]]
    .filter((address) => address !== undefined)
    .map((address) => `udp://${address}:${udpPort}/announce`)
}
