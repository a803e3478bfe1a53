// The BitTorrent clients in the agent benchmark, each configured for its best performance over plain TCP with
// a tracker. A client that is unavailable is reported with the reason.

import { join } from 'node:path'
import { AgentClient } from '@skep/testing/harness/agent-client.ts'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import {
  buildAnacrolix,
  buildRqbit,
  installLibtorrent,
  webTorrentPackages,
} from '@skep/testing/tools/packages.ts'
import { isSkepCheckout, nodeExecutableForCheckout } from '../common/checkout.ts'

export const SKEP = 'skep'
export const LIBTORRENT = 'libtorrent'

export type ClientSetup = {
  readonly address: string
  readonly port: number
  /** Directory for the client's configuration and state. */
  readonly stateDir: string
  /** Directory that holds or receives the content. */
  readonly contentDir: string
  readonly isSeeder: boolean
  /** Paths of .torrent files. Skep's agent also accepts magnet links. */
  readonly torrentSources: readonly string[]
}

export type BenchClient = {
  readonly name: string
  readonly environment?: NodeJS.ProcessEnv
  buildCommandLine(setup: ClientSetup): readonly string[]
  /** Log text that signals completion, for clients that do not announce it to the tracker. */
  readonly completionLogText?: string
  /** Finishes the setup that the command line cannot express. Called after the process has started. */
  finishSetup?(setup: ClientSetup): Promise<void>
}

const siblingPath = (name: string): string => join(import.meta.dirname, name)
/** Offset of an agent's control port from its peer port. */
export const CONTROL_PORT_OFFSET = 10_000

/**
 * Returns the agent of the Skep checkout at `root`. It runs on the Node.js version from that checkout's lock
 * file.
 */
const skepClientAt = (name: string, root: string): BenchClient => ({
  name,
  buildCommandLine: ({ address, port, stateDir, contentDir }) => [
    ...[nodeExecutableForCheckout(root), join(root, 'skep.ts'), 'agent', '--name', `bench-${port}`],
    ...['--data-dir', join(stateDir, 'data'), '--download-dir', contentDir, '--listen-port', String(port)],
    ...['--control-host', address, '--control-port', String(port + CONTROL_PORT_OFFSET)],
    ...['--dht', 'off', '--lsd', 'off'],
  ],
  async finishSetup({ address, port, stateDir, torrentSources }) {
    const remote = await AgentClient.open(address, port + CONTROL_PORT_OFFSET, join(stateDir, 'data'))
    for (const torrent of torrentSources) await remote.addSource(torrent)
    remote.close()
  },
})

async function findOtherCheckout(root: string): Promise<BenchClient> {
  if (!isSkepCheckout(root))
    throw new Error(`${root} is not a Skep checkout with installed packages; run npm ci there`)
  return skepClientAt(`${SKEP}-beside`, root)
}

async function findLibtorrent(): Promise<BenchClient> {
  const packages = await installLibtorrent()
  return {
    name: LIBTORRENT,
    environment: { ...process.env, PYTHONPATH: packages },
    buildCommandLine: ({ contentDir, address, port, isSeeder, torrentSources }) => [
      ...[
        'python3',
        siblingPath('libtorrent-peer.py'),
        contentDir,
        `${address}:${port}`,
        isSeeder ? 'seed' : 'leech',
      ],
      ...torrentSources,
    ],
  }
}

async function findWebTorrent(): Promise<BenchClient> {
  const packages = await webTorrentPackages()
  return {
    name: 'webtorrent',
    environment: { ...process.env, WEBTORRENT: packages },
    buildCommandLine: ({ contentDir, port, isSeeder, torrentSources }) => [
      ...[
        process.execPath,
        siblingPath('webtorrent-peer.ts'),
        contentDir,
        String(port),
        isSeeder ? 'seed' : 'leech',
      ],
      ...torrentSources,
    ],
  }
}

async function findAria2(): Promise<BenchClient> {
  if (!hasProgram('aria2c')) throw new Error('aria2c is not installed (Debian: apt-get install aria2)')
  return {
    name: 'aria2',
    buildCommandLine: ({ contentDir, address, port, isSeeder, torrentSources }) => [
      ...['aria2c', '--no-conf', '--enable-dht=false', '--enable-dht6=false', '--bt-enable-lpd=false'],
      ...['--enable-peer-exchange=false', '--disable-ipv6', '--file-allocation=none', '--seed-ratio=0.0'],
      ...['--show-console-readout=false', '--summary-interval=0', '--console-log-level=warn'],
      ...[`--listen-port=${port}`, `--interface=${address}`, `--dir=${contentDir}`],
      ...['--max-concurrent-downloads=2000', '--max-overall-upload-limit=0'],
      ...(isSeeder ? ['--bt-seed-unverified=true', '--check-integrity=false'] : []),
      ...torrentSources,
    ],
  }
}

async function findAnacrolix(): Promise<BenchClient> {
  if (!hasProgram('go')) throw new Error('Go is needed to build it, but is not installed')
  const program = await buildAnacrolix()
  return {
    name: 'anacrolix',
    completionLogText: 'downloaded ALL the torrents',
    // This client stores files in its working directory.
    buildCommandLine: ({ contentDir, address, port, torrentSources }) => [
      ...['env', `--chdir=${contentDir}`, program, 'download', `--addr=${address}:${port}`, '--seed'],
      ...['--no-dht', '--no-pex', '--no-utp-peers', '--no-ipv6', '--no-webtorrent', '--no-port-forward'],
      // With the default limit, an anacrolix seeder rejects most requests from anacrolix leechers, and the
      // rate drops to about 0.2 MB/s.
      ...['--no-progress', '--max-alloc-peer-request-data-per-conn=64MB', ...torrentSources],
    ],
  }
}

async function findRqbit(): Promise<BenchClient> {
  if (!hasProgram('cargo')) throw new Error('Cargo is needed to build it, but is not installed')
  const program = await buildRqbit()
  return {
    name: 'rqbit',
    completionLogText: 'torrent finished downloading',
    buildCommandLine: ({ contentDir, address, port, torrentSources }) => [
      ...[program, '--disable-dht', '--disable-lsd', '--disable-upnp-port-forward', '--ipv4-only'],
      ...['--listen-ip', address, '--listen-port', String(port), '--peer-limit', '500'],
      ...['download', '--disable-http-api', '--overwrite', '--output-folder', contentDir, ...torrentSources],
    ],
  }
}

const CLIENT_FINDERS: readonly [string, () => Promise<BenchClient>][] = [
  [SKEP, async () => skepClientAt(SKEP, join(import.meta.dirname, '../../..'))],
  [LIBTORRENT, findLibtorrent],
  ['aria2', findAria2],
  ['webtorrent', findWebTorrent],
  ['anacrolix', findAnacrolix],
  ['rqbit', findRqbit],
]

export const CLIENT_NAMES = CLIENT_FINDERS.map(([name]) => name)

/**
 * Returns the available clients, and the reasons why the others are missing. `beside` is another Skep
 * checkout to compare with.
 */
export async function findClients(
  only?: readonly string[],
  beside?: string,
): Promise<{ clients: BenchClient[]; skipReasons: string[] }> {
  const clients: BenchClient[] = []
  const skipReasons: string[] = []
  const finders: typeof CLIENT_FINDERS =
    beside === undefined ? CLIENT_FINDERS : [...CLIENT_FINDERS, [SKEP, () => findOtherCheckout(beside)]]
  for (const [name, find] of finders)
    if (only?.includes(name) ?? true)
      await find().then(
        (client) => void clients.push(client),
        (error: Error) => void skipReasons.push(`${name}: ${error.message}`),
      )
  return { clients, skipReasons }
}
