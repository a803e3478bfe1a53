// The servers in the UDP benchmark, each configured for its best performance: a UDP echo server (the upper
// bound), Skep, opentracker from Debian, aquatic_udp from crates.io with and without io_uring, and
// bittorrent-tracker from npm. A server that is unavailable is reported with the reason.

import { spawnSync } from 'node:child_process'
import { chmodSync, existsSync, mkdirSync, mkdtempSync, statSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { basename, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { hasProgram, type Program } from '@skep/testing/harness/processes.ts'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import type { PeerPopulation } from '../../generator/model.ts'
import type { LoadSockets } from '../../generator/sockets.ts'
import { isSkepCheckout, nodeExecutableForCheckout, trackerFlagsForCheckout } from '../common/checkout.ts'
import { startServer } from '../common/pin.ts'

export const ECHO = 'echo'
export const SKEP = 'skep'

const AQUATIC_URING = 'aquatic-uring'
const NPM_TRACKER = 'bittorrent-tracker'
const AQUATIC_VERSION = '0.9.0'
/** Timeout for a cargo build. */
const BUILD_TIMEOUT_MS = 15 * 60_000

export type RunningServer = {
  readonly name: string
  readonly port: number
  readonly httpPort: number
  readonly server: Program
  readonly dataDir: string
  /** Adapts the generator's sockets to this server, for example to add passkeys to the announces. */
  readonly wrapSockets?: (sockets: LoadSockets) => LoadSockets
}

export type StartOptions = {
  readonly model: PeerPopulation
  /** Number of peers in the echo server's responses. It is the average that a tracker would return. */
  readonly peersPerEchoResponse: number
  readonly cores: string | undefined
  readonly workerCount: number
  readonly storePeerDetails: boolean
  /** Value of Skep's `--memory` option, such as `1GiB`. The other servers ignore it. */
  readonly skepMaxTableSize: string
  /**
   * True to keep Skep's flood protection on. It is off otherwise, because load from a few addresses looks
   * like a flood.
   */
  readonly floodProtection?: boolean
}

export type BenchServer = {
  readonly name: string
  /** True if loading a million peers would take minutes. */
  readonly isSlowToPreload?: boolean
  start(folder: string, options: StartOptions): Promise<RunningServer>
}

/** Returns the directory for compiled programs, outside the repository. */
const cacheFolder = (): string => join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'skep-bench')

const startServerProcess = async (
  name: string,
  folder: string,
  options: StartOptions,
  command: (port: number, httpPort: number, dataDir: string) => readonly string[],
): Promise<RunningServer> => {
  const [port, httpPort] = (await freePorts(2)) as [number, number]
  const dataDir = mkdtempSync(join(folder, `${name}-`))
  chmodSync(dataDir, 0o755)
  const server = startServer(command(port, httpPort, dataDir), {
    cores: options.cores,
    log: join(folder, `${name}-${port}.log`),
    cwd: dataDir,
  })
  return { name, port, httpPort, server, dataDir }
}

/** Returns the tracker of the Skep checkout at `root`, run with the given Node.js binary. */
export const skepServerAt = (name: string, root: string, node: string, controlPort = 0): BenchServer => ({
  name,
  start: (folder, options) =>
    startServerProcess(name, folder, options, (port, httpPort, dataDir) => [
      node,
      ...[join(root, 'skep.ts'), 'tracker', '--host', '127.0.0.1', '--udp-port', String(port)],
      ...['--http-port', String(httpPort), '--control-port', String(controlPort), '--replica-port', '0'],
      ...['--data-dir', join(dataDir, 'data'), '--udp-workers', String(options.workerCount)],
      ...['--peer-details', options.storePeerDetails ? 'on' : 'off', '--memory', options.skepMaxTableSize],
      ...trackerFlagsForCheckout(root, {
        'log-level': 'warn',
        'allow-private-ips': 'auto',
        ...(options.floodProtection === true ? {} : { 'flood-threshold': '0' }),
      }),
    ]),
})

const thisCheckoutServer = skepServerAt(
  SKEP,
  fileURLToPath(new URL('../../..', import.meta.url)),
  process.execPath,
)

/**
 * Returns another Skep checkout, or the reason why it is unusable. It is named after its folder, because
 * versions are not unique.
 */
function findOtherCheckout(root: string): BenchServer | string {
  if (!isSkepCheckout(root)) return `${root} is not a Skep checkout with installed packages; run npm ci there`
  return skepServerAt(
    `${SKEP}-${basename(root).replace(`${SKEP}-`, '')}`,
    root,
    nodeExecutableForCheckout(root),
  )
}

function findEcho(): BenchServer | string {
  if (!hasProgram('cc')) return 'the echo server, which is the baseline, needs a C compiler (cc)'
  const source = fileURLToPath(new URL('./echo.c', import.meta.url))
  const program = join(cacheFolder(), 'echo')
  mkdirSync(cacheFolder(), { recursive: true })
  if (!existsSync(program) || statSync(program).mtimeMs < statSync(source).mtimeMs) {
    const built = spawnSync('cc', ['-O3', '-march=native', '-o', program, source], { encoding: 'utf8' })
    if (built.status !== 0) return `the echo server does not compile: ${built.stderr.split('\n')[0]}`
  }
  return {
    name: ECHO,
    start: (folder, options) =>
      startServerProcess(ECHO, folder, options, (port) => [
        program,
        String(port),
        String(options.peersPerEchoResponse),
      ]),
  }
}

/** Writes the configuration of opentracker into `dataDir`. Returns the command to run in that directory. */
export function opentrackerCommand(
  dataDir: string,
  port: number,
  infoHashes: readonly Uint8Array[],
): string[] {
  // Debian's build returns no peers unless the torrent is on its whitelist.
  writeFileSync(join(dataDir, 'white.txt'), infoHashes.map((hash) => `${hash.toHex()}\n`).join(''))
  const lines = [
    `listen.udp 127.0.0.1:${port}`,
    `listen.tcp 127.0.0.1:${port}`,
    'access.whitelist white.txt',
    ...(process.getuid?.() === 0 ? [`tracker.rootdir ${dataDir}`, 'tracker.user nobody'] : []),
  ]
  writeFileSync(join(dataDir, 'opentracker.conf'), `${lines.join('\n')}\n`)
  return ['opentracker', '-f', join(dataDir, 'opentracker.conf')]
}

function findOpentracker(): BenchServer | string {
  if (!hasProgram('opentracker')) return 'opentracker is not installed (Debian: apt-get install opentracker)'
  return {
    name: 'opentracker',
    start: (folder, options) =>
      startServerProcess('opentracker', folder, options, (port, _http, dataDir) => {
        const all = options.model.infoHashes
        const hashes = Array.from({ length: all.length / 20 }, (_, i) => all.subarray(i * 20, i * 20 + 20))
        return opentrackerCommand(dataDir, port, hashes)
      }),
  }
}

/**
 * Returns the path of an aquatic program, and builds it first if it is not in the cache under `cacheName`.
 * The message of a returned error continues a sentence that starts with the server's name.
 */
export function buildAquatic(
  crate: string,
  cacheName: string,
  cargoFlags: readonly string[],
  mayBuild = true,
): string | Error {
  const root = join(cacheFolder(), cacheName)
  const program = join(root, 'bin', crate)
  if (existsSync(program)) return program
  if (!hasProgram('cargo')) return new Error('is not built, and Cargo is not installed')
  if (!mayBuild) return new Error('is not built yet (a run without --quick builds it, about two minutes)')
  process.stderr.write(`building ${crate} ${AQUATIC_VERSION} with cargo, once, into ${root}\n`)
  const args = ['install', crate, '--version', AQUATIC_VERSION, '--locked', '--root', root, ...cargoFlags]
  const built = spawnSync('cargo', args, { encoding: 'utf8', timeout: BUILD_TIMEOUT_MS })
  if (built.status === 0) return program
  return new Error(`does not build: ${built.stderr?.trim().split('\n').at(-1) ?? 'time ran out'}`)
}

/** `uring` selects io_uring instead of one system call per datagram. One build supports both. */
function findAquatic(mayBuild: boolean, uring = false): BenchServer | string {
  const name = uring ? AQUATIC_URING : 'aquatic'
  const features = ['--no-default-features', '--features', 'mimalloc,io-uring']
  const program = buildAquatic('aquatic_udp', AQUATIC_URING, features, mayBuild)
  if (program instanceof Error) return `${name} ${program.message}`
  return {
    name,
    start: (folder, options) =>
      startServerProcess(name, folder, options, (port, _http, dataDir) => {
        const lines = [
          `socket_workers = ${options.workerCount}`,
          '[network]',
          `address = "127.0.0.1:${port}"`,
          'only_ipv6 = false',
          `use_io_uring = ${uring}`,
          '[protocol]',
          'max_response_peers = 74',
          '[statistics]',
          'interval = 0',
        ]
        writeFileSync(join(dataDir, 'aquatic.toml'), `${lines.join('\n')}\n`)
        return [program, '-c', join(dataDir, 'aquatic.toml')]
      }),
  }
}

/** Returns the path of the bittorrent-tracker script, and installs the package first if necessary. */
export const bittorrentTrackerProgram = (): Promise<string | Error> =>
  webTorrentPackages().then(
    (folder) => join(folder, 'node_modules/bittorrent-tracker/bin/cmd.js'),
    (error: Error) => new Error(`cannot install bittorrent-tracker from npm: ${error.message}`),
  )

async function findBittorrentTracker(): Promise<BenchServer | string> {
  const program = await bittorrentTrackerProgram()
  if (program instanceof Error) return program.message
  return {
    name: NPM_TRACKER,
    isSlowToPreload: true,
    start: (runDir, options) =>
      startServerProcess(NPM_TRACKER, runDir, options, (port) => [
        ...[process.execPath, program, '--udp', '--http', '--port', String(port), '--silent'],
        ...['--udp-hostname', '127.0.0.1', '--http-hostname', '127.0.0.1'],
      ]),
  }
}

const SERVER_FINDERS: [string, (build: boolean) => BenchServer | string | Promise<BenchServer | string>][] = [
  [ECHO, findEcho],
  [SKEP, () => thisCheckoutServer],
  ['opentracker', findOpentracker],
  ['aquatic', (build) => findAquatic(build)],
  [AQUATIC_URING, (build) => findAquatic(build, true)],
  [NPM_TRACKER, findBittorrentTracker],
]

export const SERVER_NAMES = SERVER_FINDERS.map(([name]) => name)

/**
 * Returns the available servers, and the reasons why the others are missing. `beside` lists other Skep
 * checkouts.
 */
export async function findServers(options: {
  mayBuild: boolean
  only?: readonly string[]
  beside?: readonly string[]
}): Promise<{ availableServers: BenchServer[]; skipReasons: string[] }> {
  const availableServers: BenchServer[] = []
  const skipReasons: string[] = []
  const selected = SERVER_FINDERS.filter(([name]) => options.only?.includes(name) ?? true).map(
    ([, find]) => find,
  )
  for (const tree of options.beside ?? []) selected.push(() => findOtherCheckout(resolve(tree)))
  for (const find of selected) {
    const found = await find(options.mayBuild)
    if (typeof found === 'string') skipReasons.push(found)
    else if (availableServers.some(({ name }) => name === found.name))
      skipReasons.push(`two checkouts are named ${found.name}; give their folders different names`)
    else availableServers.push(found)
  }
  return { availableServers, skipReasons }
}
