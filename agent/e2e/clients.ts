// The compatibility matrix (docs/agent/compatibility.md). Every installed client seeds to the agent and
// downloads from it, in each torrent format that it supports. The downloader gets a magnet link, which needs
// every message that a .torrent file needs. Peers find each other only through the tracker.
//
// If a transfer fails, it is repeated with libtorrent in the agent's place, which shows whose fault it is.

import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type Client, libtorrent } from '@skep/testing/harness/clients/programs.ts'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { HUB_IPV4_ADDRESS } from '@skep/testing/harness/network.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { agentMetrics } from '../harness/agent.ts'
import {
  type Agent,
  Fixture,
  PEER_PORT,
  type Scenario,
  TRACKER_URL,
  torrentStatus,
  UDP_PORT,
} from './fixture.ts'
import { filterInput, runOn } from './utp.ts'

/** Sizes in bytes by path. No file ends at a block boundary. */
const FILE_SIZES = { 'content/a': (8 << 20) + 1, 'content/b/c': 5, 'content/d': 100_000 }
const PIECE_BYTES = 256 * 1024
const LARGE_METADATA_BYTES = 1_000_000
const TIMEOUT_MS = 90_000
const AGENT_HOST_INDEX = 0
const CLIENT_HOST_INDEX = 1
const DIRECTIONS = ['from', 'to'] as const

type Format = 'v1' | 'v2' | 'hybrid'

/** The formats of the clients that are not tested with v1 alone. The last two use the v1 half of a hybrid. */
const FORMATS: Readonly<Record<string, readonly Format[]>> = {
  libtorrent: ['v1', 'v2', 'hybrid'],
  'libtorrent-2.0': ['v1', 'v2', 'hybrid'],
  // Its peer protocol is that of libtorrent 2.0.
  qbittorrent: ['hybrid'],
  anacrolix: ['v1', 'v2', 'hybrid'],
  'transmission-4': ['v1', 'hybrid'],
  rqbit: ['v1', 'hybrid'],
}

/** The clients that close the connection once they have the metadata. */
const CLOSE_AFTER_METADATA = ['transmission', 'transmission-4', 'aria2', 'rtorrent']

type Transfer = {
  readonly client: Client
  /** `from` if the client seeds, and `to` if it downloads. */
  readonly direction: 'from' | 'to'
  readonly format: Format
  /** True if the client cannot dial, so that the agent must open every connection. Its metadata is small. */
  readonly isFirewalled?: true
}

export function interopScenarios(clients: readonly Client[]): Scenario[] {
  return clients.flatMap(transfersOf).map(scenarioOf)
}

function transfersOf(client: Client): Transfer[] {
  const formats = FORMATS[client.name] ?? ['v1' as const]
  const transfers: Transfer[] = formats.flatMap((format) =>
    DIRECTIONS.map((direction) => ({ client, direction, format })),
  )
  if (CLOSE_AFTER_METADATA.includes(client.name))
    transfers.push({ client, direction: 'to', format: 'v1', isFirewalled: true })
  if (client.name !== 'anacrolix') return transfers
  // Its command does not reliably download a v2-only torrent, also with libtorrent in the agent's place.
  return transfers.filter(({ format, direction }) => format !== 'v2' || direction === 'from')
}

function scenarioOf(transfer: Transfer): Scenario {
  const { client, direction, format, isFirewalled } = transfer
  return {
    name: `matrix ${client.name}: ${format} ${direction} it${isFirewalled ? ', firewalled' : ''}`,
    libtorrent: true,
    async run(fixture) {
      try {
        return await runTransfer(fixture, transfer, 'agent')
      } catch (error) {
        await fixture.stopAll()
        const control = new Fixture(join(fixture.folder, 'control'), fixture.hosts, fixture.seed)
        const elapsed = await runTransfer(control, transfer, 'libtorrent').catch(() => null)
        await control.stopAll()
        const comparison = elapsed === null ? 'also fails' : `needs ${elapsed}`
        throw new Error(`${(error as Error).message}; libtorrent in the agent's place ${comparison}`)
      }
    },
  }
}

/** Transfers a new torrent between the client and `ours`. Returns the elapsed time as text. */
async function runTransfer(
  fixture: Fixture,
  transfer: Transfer,
  ours: 'agent' | 'libtorrent',
): Promise<string> {
  const { client, direction, format, isFirewalled } = transfer
  // anacrolix accepts no connection for a v2-only torrent that it has loaded from a .torrent file.
  const seederDials = isFirewalled ?? (client.name === 'anacrolix' && format === 'v2' && direction === 'from')
  const [whole, target] = [join(fixture.folder, 'whole'), join(fixture.folder, 'arrives')]
  const { torrentPath, magnet, infoHash } = createTorrent(whole, transfer)
  let agent: Agent | undefined
  const start = async (seeding: boolean): Promise<void> => {
    const [folder, source] = seeding ? [whole, torrentPath] : [target, magnet]
    if (seeding === (direction === 'from'))
      fixture.startClient(client, CLIENT_HOST_INDEX, source, folder, seeding)
    else if (ours === 'libtorrent') fixture.startClient(libtorrent, AGENT_HOST_INDEX, source, folder, seeding)
    else {
      agent = await fixture.startAgent('agent', AGENT_HOST_INDEX, { downloads: folder })
      await agent.client.addSource(source)
    }
  }
  const agentHost = fixture.hosts[AGENT_HOST_INDEX]!
  if (isFirewalled) filterInput(agentHost, `tcp dport ${PEER_PORT} drop`)
  try {
    // The side that starts second learns of the other from the tracker, and dials.
    await start(!seederDials)
    await until('the first peer announces', TIMEOUT_MS, async () => {
      const counts = await scrape(HUB_IPV4_ADDRESS, UDP_PORT, infoHash)
      // anacrolix announces before it has checked its files, and never announces `completed`.
      const acceptsLeecher = isFirewalled || client.name === 'anacrolix'
      return counts !== undefined && counts.seeders + (acceptsLeecher ? counts.leechers : 0) > 0
    })
    await start(seederDials)
    const startMs = performance.now()
    await until('the download completes', TIMEOUT_MS, async () => {
      if (agent !== undefined && (await torrentStatus(agent)).state !== 'seeding') return false
      return hasSameFiles(whole, target)
    })
    const elapsed = `${((performance.now() - startMs) / 1000).toFixed(1)} s`
    const metrics = agent && (await agentMetrics(agent))
    if (agent && !metrics?.includes('skep_agent_banned_peers_total 0'))
      throw new Error('the client was banned')
    return elapsed
  } finally {
    if (isFirewalled) runOn(agentHost, 'nft flush ruleset')
  }
}

/** Creates the torrent with libtorrent, so that the agent is tested on metainfo that it did not write. */
function createTorrent(folder: string, { client, format, isFirewalled }: Transfer) {
  const write = (path: string, bytes: Uint8Array): void => {
    mkdirSync(dirname(join(folder, path)), { recursive: true })
    writeFileSync(join(folder, path), bytes)
  }
  for (const [path, size] of Object.entries(FILE_SIZES)) write(path, randomBytes(size))
  const torrentPath = `${folder}.torrent`
  const { v1, v2, magnet } = Libtorrent.createTorrent({
    path: join(folder, 'content'),
    torrentPath,
    version: format,
    pieceBytes: PIECE_BYTES,
    tracker: TRACKER_URL,
    fillerBytes: isFirewalled ? 0 : LARGE_METADATA_BYTES,
  })
  // Transmission 4 seeds a hybrid torrent only if the padding files exist.
  if (client.name === 'transmission-4')
    for (const [, length] of readFileSync(torrentPath, 'latin1').matchAll(/6:lengthi(\d+)e4:pathl4:\.pad/g))
      write(`content/.pad/${length}`, new Uint8Array(Number(length)))
  return { torrentPath, magnet, infoHash: Uint8Array.fromHex(v1 ?? v2.slice(0, 40)) }
}

async function hasSameFiles(folder: string, copy: string): Promise<boolean> {
  // The large file is compared last.
  for (const path of Object.keys(FILE_SIZES).reverse()) {
    const bytes = await readFile(join(copy, path)).catch(() => null)
    if (!bytes?.equals(await readFile(join(folder, path)))) return false
  }
  return true
}
