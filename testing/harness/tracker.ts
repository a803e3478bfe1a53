// Starts a tracker as a child process through its normal command line, and queries it through its HTTP port.

import { join } from 'node:path'
import { type Program, startProgram, until } from './processes.ts'
import { flagsFor, THIS_TREE, type Tree } from './release.ts'

const READY_MS = 60_000

export type TrackerOptions = {
  readonly dataDir: string
  readonly log: string
  readonly udpPort: number
  readonly httpPort: number
  readonly hosts: readonly string[]
  readonly more?: readonly string[]
  /** Command prefix, such as taskset or prlimit. */
  readonly before?: readonly string[]
  /** Source tree and Node.js binary of another version. Defaults to this tree. */
  readonly tree?: Tree
}

export type Tracker = { readonly program: Program; readonly udpPort: number; readonly httpPort: number }

/**
 * Returns the environment without SKEP_* variables, which could change the configuration or be rejected as
 * unknown.
 */
export const environment = (): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SKEP_')))

export const trackerCommand = ({ tree = THIS_TREE, ...options }: TrackerOptions): string[] => [
  ...(options.before ?? []),
  tree.node,
  ...[
    join(tree.root, 'skep.ts'),
    'tracker',
    '--data-dir',
    options.dataDir,
    '--host',
    options.hosts.join(','),
  ],
  ...['--udp-port', String(options.udpPort), '--http-port', String(options.httpPort)],
  ...['--control-port', '0', '--log-format', 'json', ...flagsFor(tree, options.more ?? [])],
]

export const startTracker = (options: TrackerOptions): Tracker => ({
  program: startProgram(trackerCommand(options), { log: options.log, env: environment() }),
  udpPort: options.udpPort,
  httpPort: options.httpPort,
})

/** Waits until /readyz succeeds. Rejects with `TrackerEnded` if the process exits first. */
export async function trackerReady(tracker: Tracker, host = '127.0.0.1'): Promise<void> {
  await until('the tracker is ready', READY_MS, async () => {
    const end = tracker.program.ended()
    if (end !== undefined) throw new TrackerEnded(end)
    const response = await fetch(`http://${host}:${tracker.httpPort}/readyz`).catch(() => undefined)
    await response?.arrayBuffer().catch(() => undefined)
    return response?.ok === true ? true : undefined
  })
}

/** Thrown when the tracker exits before it becomes ready. */
export class TrackerEnded extends Error {
  constructor(how: string) {
    super(`the tracker ended: ${how}`)
  }
}

export type Stats = {
  readonly role?: string
  readonly torrents: number
  readonly peers: number
  readonly answers: number
}

export async function trackerStats(tracker: Tracker, host = '127.0.0.1'): Promise<Stats | undefined> {
  const response = await fetch(`http://${host}:${tracker.httpPort}/stats`).catch(() => undefined)
  return response?.ok === true ? ((await response.json()) as Stats) : undefined
}
