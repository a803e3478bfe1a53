// Who stands beside us when files move between peers, and how each is run so that it shows its best over
// plain TCP with a tracker. Refuses: to take part without a program; says what is missing instead.

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import {
  anacrolixProgram,
  libtorrentPackage,
  rqbitProgram,
  webTorrentPackages,
} from '@skep/testing/tools/packages.ts'
import { has } from '../bench/servers.ts'
import { Remote } from './remote.ts'

export const OURS = 'skep'
export const LIBTORRENT = 'libtorrent'

export type Place = {
  readonly address: string
  readonly port: number
  /** The client's own files. */
  readonly home: string
  /** Where the content lies, or shall lie. */
  readonly folder: string
  readonly seeding: boolean
  /** Files, and for ours magnet links, too. */
  readonly torrents: readonly string[]
}

export type Contender = {
  readonly name: string
  readonly environment?: NodeJS.ProcessEnv
  command(place: Place): readonly string[]
  /** What it writes once it has all, where it does not tell trackers so. */
  readonly lastWord?: string
  /** Once it runs: gives it what its command line could not. */
  begin?(place: Place): Promise<void>
}

const here = (name: string): string => join(import.meta.dirname, name)
/** Ours refuses SKEP_* variables it does not know, and none may change what is measured. */
const cleanEnvironment = (): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SKEP_')))
/** Of a client that is asked by its control port, beside its port for peers. */
export const CONTROL_ABOVE = 10_000

/** A tree of this project with its packages installed: it runs on the Node that its own lockfile brings. */
const skepOf = (name: string, root: string): Contender => ({
  name,
  environment: cleanEnvironment(),
  command: ({ address, port, home, folder }) => [
    ...[join(root, 'node_modules/.bin/node'), join(root, 'skep.ts'), 'agent', '--name', `bench-${port}`],
    ...['--data-dir', join(home, 'data'), '--download-dir', folder, '--listen-port', String(port)],
    ...['--control-host', address, '--control-port', String(port + CONTROL_ABOVE)],
    ...['--dht', 'off', '--lsd', 'off'],
  ],
  async begin({ address, port, home, torrents }) {
    const remote = await Remote.open(address, port + CONTROL_ABOVE, join(home, 'data'))
    for (const torrent of torrents) await remote.addSource(torrent)
    remote.close()
  },
})

async function findBeside(root: string): Promise<Contender> {
  if (!existsSync(join(root, 'node_modules/.bin/node')))
    throw new Error(`${root} is no tree of ours with its packages (npm ci there)`)
  return skepOf(`${OURS}-beside`, root)
}

async function findLibtorrent(): Promise<Contender> {
  const packages = await libtorrentPackage()
  return {
    name: LIBTORRENT,
    environment: { ...process.env, PYTHONPATH: packages },
    command: ({ folder, address, port, seeding, torrents }) => [
      ...['python3', here('libtorrent-peer.py'), folder, `${address}:${port}`, seeding ? 'seed' : 'leech'],
      ...torrents,
    ],
  }
}

async function findWebTorrent(): Promise<Contender> {
  const packages = await webTorrentPackages()
  return {
    name: 'webtorrent',
    environment: { ...process.env, WEBTORRENT: packages },
    command: ({ folder, port, seeding, torrents }) => [
      ...[process.execPath, here('webtorrent-peer.ts'), folder, String(port), seeding ? 'seed' : 'leech'],
      ...torrents,
    ],
  }
}

async function findAria2(): Promise<Contender> {
  if (!has('aria2c')) throw new Error('aria2c is not installed (Debian: apt-get install aria2)')
  return {
    name: 'aria2',
    command: ({ folder, address, port, seeding, torrents }) => [
      ...['aria2c', '--no-conf', '--enable-dht=false', '--enable-dht6=false', '--bt-enable-lpd=false'],
      ...['--enable-peer-exchange=false', '--disable-ipv6', '--file-allocation=none', '--seed-ratio=0.0'],
      ...['--show-console-readout=false', '--summary-interval=0', '--console-log-level=warn'],
      ...[`--listen-port=${port}`, `--interface=${address}`, `--dir=${folder}`],
      ...['--max-concurrent-downloads=2000', '--max-overall-upload-limit=0'],
      ...(seeding ? ['--bt-seed-unverified=true', '--check-integrity=false'] : []),
      ...torrents,
    ],
  }
}

async function findAnacrolix(): Promise<Contender> {
  if (!has('go')) throw new Error('there is no go to build it with')
  const program = await anacrolixProgram()
  return {
    name: 'anacrolix',
    lastWord: 'downloaded ALL the torrents',
    // Its files lie where it runs.
    command: ({ folder, address, port, torrents }) => [
      ...['env', `--chdir=${folder}`, program, 'download', `--addr=${address}:${port}`, '--seed'],
      ...['--no-dht', '--no-pex', '--no-utp-peers', '--no-ipv6', '--no-webtorrent', '--no-port-forward'],
      // By default a seeder refuses most of what its own kind asks for, which then waits: some 0.2 MB/s.
      ...['--no-progress', '--max-alloc-peer-request-data-per-conn=64MB', ...torrents],
    ],
  }
}

async function findRqbit(): Promise<Contender> {
  if (!has('cargo')) throw new Error('there is no cargo to build it with')
  const program = await rqbitProgram()
  return {
    name: 'rqbit',
    lastWord: 'torrent finished downloading',
    command: ({ folder, address, port, torrents }) => [
      ...[program, '--disable-dht', '--disable-lsd', '--disable-upnp-port-forward', '--ipv4-only'],
      ...['--listen-ip', address, '--listen-port', String(port), '--peer-limit', '500'],
      ...['download', '--disable-http-api', '--overwrite', '--output-folder', folder, ...torrents],
    ],
  }
}

const FINDERS: readonly [string, () => Promise<Contender>][] = [
  [OURS, async () => skepOf(OURS, join(import.meta.dirname, '../..'))],
  [LIBTORRENT, findLibtorrent],
  ['aria2', findAria2],
  ['webtorrent', findWebTorrent],
  ['anacrolix', findAnacrolix],
  ['rqbit', findRqbit],
]

/** Who can take part here, and why the others cannot. `beside`: another tree of ours. */
export async function findContenders(
  only?: readonly string[],
  beside?: string,
): Promise<{ contenders: Contender[]; missing: string[] }> {
  const contenders: Contender[] = []
  const missing: string[] = []
  const finders: typeof FINDERS =
    beside === undefined ? FINDERS : [...FINDERS, [OURS, () => findBeside(beside)]]
  for (const [name, find] of finders)
    if (only?.includes(name) ?? true)
      await find().then(
        (contender) => void contenders.push(contender),
        (error: Error) => void missing.push(`${name}: ${error.message}`),
      )
  return { contenders, missing }
}
