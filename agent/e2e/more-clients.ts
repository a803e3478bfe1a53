// The clients that only the agent's full suite runs. They are installed in the tool cache.

import { join } from 'node:path'
import {
  type Client,
  type ClientTask,
  configureTransmission,
  libtorrentCommand,
} from '@skep/testing/harness/clients/programs.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import {
  buildAnacrolix,
  buildRqbit,
  installLibtorrent,
  LIBTORRENT_2_0_VERSION,
  unpackTransmission4,
  webTorrentPackages,
} from '@skep/testing/tools/packages.ts'

const WEBTORRENT_SCRIPT = join(import.meta.dirname, '../../load/bench/agent/webtorrent-peer.ts')
/** Holds the installed clients as JSON, so that the suite still knows them inside its namespace. */
const INSTALLED_VARIABLE = 'SKEP_E2E_MORE_CLIENTS'

function installed(): Record<string, unknown> {
  return JSON.parse(process.env[INSTALLED_VARIABLE] ?? '{}')
}

/** `command` gets the result of `install`. */
function cachedClient<T>(
  name: string,
  install: () => Promise<T>,
  command: (task: ClientTask, installed: T) => readonly string[],
): Client & { install(): Promise<T> } {
  return {
    name,
    program: name,
    unsupportedTransports: {},
    needsHost: true,
    install,
    command: (task) => command(task, installed()[name] as T),
  }
}

const MORE_CLIENTS = [
  cachedClient('libtorrent-2.0', () => installLibtorrent(LIBTORRENT_2_0_VERSION), libtorrentCommand),
  cachedClient('transmission-4', unpackTransmission4, (task, program) => [
    ...program,
    ...configureTransmission(task),
  ]),
  cachedClient('anacrolix', buildAnacrolix, ({ content, port, torrent }, program) => [
    'env',
    `--chdir=${content}`,
    program,
    'download',
    `--addr=:${port}`,
    '--seed',
    '--no-progress',
    '--no-dht',
    '--no-pex',
    '--no-webtorrent',
    '--no-port-forward',
    '--max-alloc-peer-request-data-per-conn=64MB',
    torrent,
  ]),
  cachedClient(
    'rqbit',
    () => buildRqbit('unoptimized'),
    ({ content, port, torrent }, program) => [
      program,
      '--disable-dht',
      '--disable-lsd',
      '--disable-upnp-port-forward',
      `--listen-port=${port}`,
      'download',
      '--disable-http-api',
      '--overwrite',
      `--output-folder=${content}`,
      torrent,
    ],
  ),
  cachedClient('webtorrent', webTorrentPackages, ({ content, port, seeding, torrent }, packages) => [
    'env',
    `WEBTORRENT=${packages}`,
    process.execPath,
    WEBTORRENT_SCRIPT,
    content,
    String(port),
    seeding ? 'seed' : 'leech',
    torrent,
  ]),
]

export async function installMoreClients(): Promise<void> {
  for (const { name, install } of MORE_CLIENTS)
    try {
      process.env[INSTALLED_VARIABLE] = JSON.stringify({ ...installed(), [name]: await install() })
    } catch (error) {
      reportMissingPrerequisite(name, (error as Error).message)
    }
}

export function availableMoreClients(): Client[] {
  return MORE_CLIENTS.filter(({ name }) => name in installed())
}
