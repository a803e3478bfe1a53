// Who stands beside us in a benchmark, and how each is run so that it shows its best: the echo (the physical
// limit), ours, opentracker as Debian packages it, aquatic_udp as crates.io has it, with each of its two ways
// to a socket, bittorrent-tracker as npm has it. Refuses: to take part without a program; says what is
// missing.

import { spawnSync } from 'node:child_process'
import { chmodSync, existsSync, mkdirSync, mkdtempSync, statSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { basename, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import type { Model } from '../udp/model.ts'
import { readConfigurationReference } from './checkout.ts'
import { freePort, has, type Server, startServer } from './servers.ts'

export const ECHO = 'echo'
export const OURS = 'skep'

const AQUATIC_URING = 'aquatic-uring'
const NPM_TRACKER = 'bittorrent-tracker'
const AQUATIC_VERSION = '0.9.0'
/** A cargo build may take so long. */
const BUILD_MS = 15 * 60_000

export type Running = {
  readonly name: string
  readonly port: number
  readonly httpPort: number
  readonly server: Server
  readonly dataDir: string
}

export type StartOptions = {
  readonly model: Model
  /** Peers in the echo's answers: the average of what trackers would send. */
  readonly echoPeers: number
  readonly cores: string | undefined
  readonly workers: number
  readonly peerDetails: boolean
  readonly memory: string
  /** Ours defends itself against floods, as it does by default. A few addresses with a load are one. */
  readonly defended?: boolean
}

export type Contender = {
  readonly name: string
  /** It would take minutes to know a million peers. */
  readonly slow?: boolean
  start(folder: string, options: StartOptions): Promise<Running>
}

/** Built programs are kept here, outside the clone. */
const cacheFolder = (): string => join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'skep-bench')

const begin = async (
  name: string,
  folder: string,
  options: StartOptions,
  command: (port: number, httpPort: number, dataDir: string) => readonly string[],
): Promise<Running> => {
  const [port, httpPort] = [await freePort(), await freePort()]
  const dataDir = mkdtempSync(join(folder, `${name}-`))
  chmodSync(dataDir, 0o755)
  const server = startServer(command(port, httpPort, dataDir), {
    cores: options.cores,
    log: join(folder, `${name}-${port}.log`),
    cwd: dataDir,
    env: cleanEnvironment(),
  })
  return { name, port, httpPort, server, dataDir }
}

/** Ours refuses SKEP_* variables it does not know, and none may change what is measured. */
const cleanEnvironment = (): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SKEP_')))

/** A tree of this project with its packages installed: it runs on the Node that its own lockfile brings. */
const skepOf = (name: string, root: string, node: string): Contender => ({
  name,
  start: (folder, options) =>
    begin(name, folder, options, (port, httpPort, dataDir) => [
      node,
      ...[join(root, 'skep.ts'), 'tracker', '--host', '127.0.0.1', '--udp-port', String(port)],
      ...['--http-port', String(httpPort), '--control-port', '0', '--replica-port', '0'],
      ...['--data-dir', join(dataDir, 'data'), '--udp-workers', String(options.workers)],
      ...['--peer-details', options.peerDetails ? 'on' : 'off', '--memory', options.memory],
      ...['--log-level', 'warn', '--allow-private-ips', 'auto'],
      ...(options.defended === true || !defends(root) ? [] : ['--flood-threshold', '0']),
    ]),
})

/** Versions up to 0.3.0 do not know the option. */
const defends = (root: string): boolean => readConfigurationReference(root).includes('flood-threshold')

const ours = skepOf(OURS, fileURLToPath(new URL('../..', import.meta.url)), process.execPath)

/** Another tree of ours, named after its folder: many have the same version. */
function findBeside(root: string): Contender | string {
  const node = join(root, 'node_modules/.bin/node')
  if (!existsSync(node)) return `${root} is no tree of ours with its packages (npm ci there)`
  return skepOf(`${OURS}-${basename(root).replace(`${OURS}-`, '')}`, root, node)
}

function findEcho(): Contender | string {
  if (!has('cc')) return 'no C compiler (cc): without the echo there are no ratios to the physical limit'
  const source = fileURLToPath(new URL('./echo.c', import.meta.url))
  const program = join(cacheFolder(), 'echo')
  mkdirSync(cacheFolder(), { recursive: true })
  if (!existsSync(program) || statSync(program).mtimeMs < statSync(source).mtimeMs) {
    const built = spawnSync('cc', ['-O3', '-march=native', '-o', program, source], { encoding: 'utf8' })
    if (built.status !== 0) return `the echo does not compile: ${built.stderr.split('\n')[0]}`
  }
  return {
    name: ECHO,
    start: (folder, options) =>
      begin(ECHO, folder, options, (port) => [program, String(port), String(options.echoPeers)]),
  }
}

function findOpentracker(): Contender | string {
  if (!has('opentracker')) return 'opentracker is not installed (Debian: apt-get install opentracker)'
  return {
    name: 'opentracker',
    start: (folder, options) =>
      begin('opentracker', folder, options, (port, _http, dataDir) => {
        const hashes: string[] = []
        for (let at = 0; at < options.model.hashes.length; at += 20)
          hashes.push(Buffer.from(options.model.hashes.subarray(at, at + 20)).toString('hex'))
        // Debian's build answers announces without peers unless the torrent is on its white list.
        writeFileSync(join(dataDir, 'white.txt'), `${hashes.join('\n')}\n`)
        const lines = [
          `listen.udp 127.0.0.1:${port}`,
          `listen.tcp 127.0.0.1:${port}`,
          'access.whitelist white.txt',
          ...(process.getuid?.() === 0 ? [`tracker.rootdir ${dataDir}`, 'tracker.user nobody'] : []),
        ]
        writeFileSync(join(dataDir, 'opentracker.conf'), `${lines.join('\n')}\n`)
        return ['opentracker', '-f', join(dataDir, 'opentracker.conf')]
      }),
  }
}

/** `uring`: by io_uring instead of a call for each datagram; one build has both. */
function findAquatic(mayBuild: boolean, uring = false): Contender | string {
  const name = uring ? AQUATIC_URING : 'aquatic'
  const root = join(cacheFolder(), AQUATIC_URING)
  const program = join(root, 'bin', 'aquatic_udp')
  if (!existsSync(program)) {
    if (!has('cargo')) return `${name} is not built and there is no cargo`
    if (!mayBuild) return `${name} is not built yet (a run without --quick builds it, about two minutes)`
    process.stderr.write(`building aquatic_udp ${AQUATIC_VERSION} with cargo, once, into ${root}\n`)
    const args = ['install', 'aquatic_udp', '--version', AQUATIC_VERSION, '--locked', '--root', root]
    const features = 'mimalloc,io-uring'
    const built = spawnSync('cargo', [...args, '--no-default-features', '--features', features], {
      encoding: 'utf8',
      timeout: BUILD_MS,
    })
    if (built.status !== 0)
      return `${name} does not build: ${built.stderr?.trim().split('\n').at(-1) ?? 'time ran out'}`
  }
  return {
    name,
    start: (folder, options) =>
      begin(name, folder, options, (port, _http, dataDir) => {
        const lines = [
          `socket_workers = ${options.workers}`,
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

async function findBittorrentTracker(): Promise<Contender | string> {
  const folder = await webTorrentPackages().catch((error: Error) => error)
  if (folder instanceof Error) return `bittorrent-tracker cannot be had from npm: ${folder.message}`
  const program = join(folder, 'node_modules/bittorrent-tracker/bin/cmd.js')
  return {
    name: NPM_TRACKER,
    slow: true,
    start: (place, options) =>
      begin(NPM_TRACKER, place, options, (port) => [
        ...[process.execPath, program, '--udp', '--http', '--port', String(port), '--silent'],
        ...['--udp-hostname', '127.0.0.1', '--http-hostname', '127.0.0.1'],
      ]),
  }
}

/** Who can take part here, and why the others cannot. `beside`: other trees of ours. */
export async function findContenders(options: {
  build: boolean
  only?: readonly string[]
  beside?: readonly string[]
}): Promise<{ contenders: Contender[]; missing: string[] }> {
  const contenders: Contender[] = []
  const missing: string[] = []
  const finders: [string, () => Contender | string | Promise<Contender | string>][] = [
    [ECHO, findEcho],
    [OURS, () => ours],
    ['opentracker', findOpentracker],
    ['aquatic', () => findAquatic(options.build)],
    [AQUATIC_URING, () => findAquatic(options.build, true)],
    [NPM_TRACKER, findBittorrentTracker],
  ]
  const asked = finders.filter(([name]) => options.only?.includes(name) ?? true).map(([, find]) => find)
  for (const tree of options.beside ?? []) asked.push(() => findBeside(resolve(tree)))
  for (const find of asked) {
    const found = await find()
    if (typeof found === 'string') missing.push(found)
    else if (contenders.some(({ name }) => name === found.name))
      missing.push(`a second ${found.name}: trees beside ours need folders of different names`)
    else contenders.push(found)
  }
  return { contenders, missing }
}
