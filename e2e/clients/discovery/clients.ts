// Tests real clients that are given no tracker address on the LAN. Transmission and rtorrent use the
// multicast group as their tracker. aria2 and libtorrent use `skep multicast --listen` on their own host.
// In each pair, the downloader can learn of the seeder only through the cluster.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Host } from '@skep/testing/harness/network.ts'
import { logTail, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { makeContent, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { hasContent } from '../drivers/pairs.ts'
import type { Client } from '../drivers/programs.ts'
import { type LanCluster, startListening } from './cluster.ts'

const MULTICAST_ANNOUNCE_URL = 'udp://239.192.69.69:5556/announce'
const LOOPBACK_ANNOUNCE_URL = 'udp://127.0.0.1:6969/announce'
const PEER_PORT = 7001
const CONTENT_BYTES = 4 << 20
const SEEDER_TIMEOUT_MS = 120_000
const DOWNLOAD_TIMEOUT_MS = 90_000

type DiscoveryRoute = 'group' | 'listen'
const ANNOUNCE_URL_BY_ROUTE: Readonly<Record<DiscoveryRoute, string>> = {
  group: MULTICAST_ANNOUNCE_URL,
  listen: LOOPBACK_ANNOUNCE_URL,
}

/**
 * Each entry is the seeder, its route to the cluster, the downloader, and its route. rtorrent 0.9.8 is not
 * paired with aria2 1.36, because it disconnects mid-transfer with any tracker.
 */
const CLIENT_PAIRS: readonly (readonly [string, DiscoveryRoute, string, DiscoveryRoute])[] = [
  ['transmission', 'group', 'rtorrent', 'group'],
  ['libtorrent', 'listen', 'aria2', 'listen'],
  ['aria2', 'listen', 'transmission', 'group'],
]
/** Number of hosts needed by all pairs. */
export const PAIR_HOST_COUNT = 2 * CLIENT_PAIRS.length

export type LanPair = { readonly name: string; run(): Promise<void> }

/** Returns the pairs whose clients are installed. `hosts` must have `PAIR_HOST_COUNT` entries. */
export function planLanPairs(
  lan: LanCluster,
  clients: readonly Client[],
  hosts: readonly Host[],
  folder: string,
): LanPair[] {
  const known = (name: string): Client | undefined => clients.find((client) => client.name === name)
  return CLIENT_PAIRS.flatMap(([from, fromRoute, to, toRoute], i) => {
    const [seeder, leecher] = [known(from), known(to)]
    if (seeder === undefined || leecher === undefined) return []
    const run = (): Promise<void> =>
      runPair(lan, join(folder, `pair-${i}`), i, [
        { client: seeder, route: fromRoute, host: hosts[2 * i]! },
        { client: leecher, route: toRoute, host: hosts[2 * i + 1]! },
      ])
    return [{ name: `${from} (${fromRoute}) -> ${to} (${toRoute})`, run }]
  })
}

type PairMember = { readonly client: Client; readonly route: DiscoveryRoute; readonly host: Host }

async function runPair(
  lan: LanCluster,
  folder: string,
  number: number,
  [seeder, leecher]: readonly [PairMember, PairMember],
): Promise<void> {
  const [from, to] = [join(folder, 'from'), join(folder, 'to')]
  for (const path of [from, to]) mkdirSync(path, { recursive: true })
  const name = `near-${number}.bin`
  const content = await makeContent(join(from, name), name, CONTENT_BYTES, 2000 + number)
  const programs: Program[] = []
  const start = async (side: PairMember, seeding: boolean): Promise<Program> => {
    const { client, route, host } = side
    const home = join(folder, seeding ? 'seeder' : 'leecher')
    const torrent = `${home}.torrent`
    writeTorrent(torrent, content, [ANNOUNCE_URL_BY_ROUTE[route]])
    if (route === 'listen') programs.push(await startListening(host, `${home}-listen.log`))
    // libtorrent contacts a loopback tracker only if it listens on all addresses.
    const task = {
      host: { ...host, address4: '0.0.0.0' },
      torrent,
      content: seeding ? from : to,
      home,
      port: PEER_PORT,
      seeding,
    }
    const command = [...host.enter, ...client.command(task)]
    const program = startProgram(command, {
      log: `${home}.log`,
      env: { ...process.env, HOME: home, TERM: 'xterm' },
    })
    programs.push(program)
    return program
  }
  try {
    const first = await start(seeder, true)
    const { address4 } = lan.replicas[0]!.host
    await until(`${seeder.client.name} has announced to the cluster`, SEEDER_TIMEOUT_MS, async () => {
      if (first.ended() !== undefined) throw new Error(`${seeder.client.name} exited: ${first.ended()}`)
      const counts = await scrape(address4, 6969, content.infoHash)
      return counts !== undefined && counts.seeders > 0
    })
    await start(leecher, false)
    await until(`${leecher.client.name} downloads`, DOWNLOAD_TIMEOUT_MS, () =>
      hasContent(join(to, name), content),
    )
  } catch (error) {
    const tails = programs.map(({ log }) => `--- ${log}\n${logTail(log)}`).join('\n')
    throw new Error(`${(error as Error).message}\n${tails}`)
  } finally {
    await Promise.all(programs.map((program) => program.stop()))
  }
}
