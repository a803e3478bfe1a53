// The BitTorrent clients in the agent benchmark, each configured for its best performance over plain TCP with
// a tracker.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { AgentClient } from '@skep/agent/harness/agent-client.ts'
import { Libtorrent, TCP_ONLY } from '@skep/testing/harness/libtorrent.ts'
import { hasProgram, toFlags } from '@skep/testing/harness/processes.ts'
import { type SkepOptions, skepCommand } from '@skep/testing/harness/skep.ts'
import { buildAnacrolix, buildRqbit, webTorrentPackages } from '@skep/testing/tools/packages.ts'

export type ClientSetup = {
  readonly address: string
  readonly port: number
  /** Directory for the client's configuration and state. */
  readonly stateDir: string
  /** Directory that holds or receives the content. */
  readonly contentDir: string
  readonly isSeeder: boolean
  /** True if the client must save its torrents in `stateDir` when it exits, and load them when it starts. */
  readonly keepsState?: boolean
  /** True if Skep's agent gets its torrents through the qBittorrent API, many per request. */
  readonly usesQbittorrentApi?: boolean
  /** True if the torrents that are added through the qBittorrent API start paused. */
  readonly addsPaused?: boolean
  /** Paths of .torrent files. Skep's agent also accepts magnet links. */
  readonly torrentSources: readonly string[]
}

export type BenchClient = {
  readonly name: string
  buildCommandLine(setup: ClientSetup): readonly string[]
  /** Log text that signals completion, for clients that do not announce it to the tracker. */
  readonly completionLogText?: string
  /** Finishes the setup that the command line cannot express. Called after the process has started. */
  finishSetup?(setup: ClientSetup): Promise<void>
  /** Removes a torrent and its files. It needs `keepsState`. */
  deleteTorrent?(setup: ClientSetup, infoHash: string): Promise<void>
}

type Driver = Omit<BenchClient, 'name'>

/** libtorrent's `enc_policy::pe_disabled`. */
const ENCRYPTION_DISABLED = 2
/** Offset of an agent's control port from its peer port. */
export const CONTROL_PORT_OFFSET = 10_000
const TORRENTS_PER_REQUEST = 100

export function skepClient({
  name,
  tree,
  dht = 'off',
}: { readonly name: string; readonly dht?: string } & SkepOptions): BenchClient {
  return {
    name,
    buildCommandLine({ address, port, stateDir, contentDir, usesQbittorrentApi }) {
      const flags = toFlags({
        'data-dir': join(stateDir, 'data'),
        'download-dir': contentDir,
        'listen-port': port,
        'control-host': address,
        'control-port': port + CONTROL_PORT_OFFSET,
        dht,
        lsd: 'off',
        ...(usesQbittorrentApi && { 'qbittorrent-api': 'on' }),
      })
      return skepCommand(['agent', ...flags], { tree })
    },
    async finishSetup(setup) {
      const { address, port, stateDir, torrentSources } = setup
      const remote = await AgentClient.open(address, port + CONTROL_PORT_OFFSET, join(stateDir, 'data'))
      if (setup.usesQbittorrentApi) await addThroughQbittorrentApi(setup)
      else for (const torrent of torrentSources) await remote.addSource(torrent)
      remote.close()
    },
    async deleteTorrent({ address, port, stateDir }, infoHash) {
      const remote = await AgentClient.open(address, port + CONTROL_PORT_OFFSET, join(stateDir, 'data'))
      await remote.request({ command: 'remove', torrents: [infoHash], data: true })
      remote.close()
    },
  }
}

async function addThroughQbittorrentApi({
  address,
  port,
  stateDir,
  torrentSources,
  addsPaused,
}: ClientSetup) {
  const token = readFileSync(join(stateDir, 'data/control-token'), 'utf8').trim()
  for (let at = 0; at < torrentSources.length; at += TORRENTS_PER_REQUEST) {
    const body = new FormData()
    if (addsPaused) body.append('paused', 'true')
    for (const path of torrentSources.slice(at, at + TORRENTS_PER_REQUEST))
      body.append('torrents', new Blob([readFileSync(path)]), 'file.torrent')
    const url = `http://${address}:${port + CONTROL_PORT_OFFSET}/api/v2/torrents/add`
    const response = await fetch(url, { method: 'POST', headers: { authorization: `Bearer ${token}` }, body })
    assert.equal(await response.text(), 'Ok.')
  }
}

async function findLibtorrent(): Promise<Driver> {
  await Libtorrent.install()
  return {
    deleteTorrent: ({ stateDir }, infoHash) => Libtorrent.call(join(stateDir, 'socket'), 'delete', infoHash),
    buildCommandLine: ({ contentDir, address, port, isSeeder, torrentSources, stateDir, keepsState }) =>
      Libtorrent.command({
        ...(keepsState && { resumeFolder: stateDir, controlSocket: join(stateDir, 'socket') }),
        folder: contentDir,
        listen: `${address}:${port}`,
        sources: torrentSources,
        flags: isSeeder ? ['seed_mode'] : [],
        settings: {
          ...TCP_ONLY,
          outgoing_interfaces: address,
          out_enc_policy: ENCRYPTION_DISABLED,
          in_enc_policy: ENCRYPTION_DISABLED,
          allow_multiple_connections_per_ip: true,
          alert_mask: 1,
        },
      }),
  }
}

async function findWebTorrent(): Promise<Driver> {
  const packages = await webTorrentPackages()
  return {
    buildCommandLine: ({ contentDir, port, isSeeder, torrentSources }) => [
      'env',
      `WEBTORRENT=${packages}`,
      process.execPath,
      join(import.meta.dirname, 'webtorrent-peer.ts'),
      contentDir,
      String(port),
      isSeeder ? 'seed' : 'leech',
      ...torrentSources,
    ],
  }
}

async function findAria2(): Promise<Driver> {
  if (!hasProgram('aria2c')) throw new Error('aria2c is not installed (Debian: apt-get install aria2)')
  return {
    buildCommandLine: ({ contentDir, address, port, isSeeder, torrentSources }) => [
      'aria2c',
      '--no-conf',
      '--enable-dht=false',
      '--enable-dht6=false',
      '--bt-enable-lpd=false',
      '--enable-peer-exchange=false',
      '--disable-ipv6',
      '--file-allocation=none',
      '--seed-ratio=0.0',
      '--show-console-readout=false',
      '--summary-interval=0',
      '--console-log-level=warn',
      `--listen-port=${port}`,
      `--interface=${address}`,
      `--dir=${contentDir}`,
      '--max-concurrent-downloads=2000',
      '--max-overall-upload-limit=0',
      ...(isSeeder ? ['--bt-seed-unverified=true', '--check-integrity=false'] : []),
      ...torrentSources,
    ],
  }
}

async function findAnacrolix(): Promise<Driver> {
  if (!hasProgram('go')) throw new Error('Go is needed to build it, but is not installed')
  const program = await buildAnacrolix()
  return {
    completionLogText: 'downloaded ALL the torrents',
    // This client stores files in its working directory.
    buildCommandLine: ({ contentDir, address, port, torrentSources }) => [
      'env',
      `--chdir=${contentDir}`,
      program,
      'download',
      `--addr=${address}:${port}`,
      '--seed',
      '--no-dht',
      '--no-pex',
      '--no-utp-peers',
      '--no-ipv6',
      '--no-webtorrent',
      '--no-port-forward',
      // With the default limit, an anacrolix seeder rejects most requests from anacrolix leechers, and the
      // rate drops to about 0.2 MB/s.
      '--no-progress',
      '--max-alloc-peer-request-data-per-conn=64MB',
      ...torrentSources,
    ],
  }
}

async function findRqbit(): Promise<Driver> {
  if (!hasProgram('cargo')) throw new Error('Cargo is needed to build it, but is not installed')
  const program = await buildRqbit()
  return {
    completionLogText: 'torrent finished downloading',
    buildCommandLine: ({ contentDir, address, port, torrentSources }) => [
      program,
      '--disable-dht',
      '--disable-lsd',
      '--disable-upnp-port-forward',
      '--ipv4-only',
      '--listen-ip',
      address,
      '--listen-port',
      String(port),
      '--peer-limit',
      '500',
      'download',
      '--disable-http-api',
      '--overwrite',
      '--output-folder',
      contentDir,
      ...torrentSources,
    ],
  }
}

export const LIBTORRENT = { name: 'libtorrent', install: findLibtorrent }

/** `install` caches what it builds, and rejects with the reason if the client is unavailable. */
export const RIVALS = [
  LIBTORRENT,
  { name: 'aria2', install: findAria2 },
  { name: 'webtorrent', install: findWebTorrent },
  { name: 'anacrolix', install: findAnacrolix },
  { name: 'rqbit', install: findRqbit },
]
