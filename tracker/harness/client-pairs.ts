// Runs pairs of real clients, one seeding and one downloading, that can find each other only through one
// tracker over a given transport. Downloads are verified by SHA-256.

import { existsSync, mkdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { type Client, startClient, type Transport } from '@skep/testing/harness/clients/programs.ts'
import { type Host, HUB_IPV4_ADDRESS, HUB_IPV6_ADDRESS, loopback } from '@skep/testing/harness/network.ts'
import { logTail, type Program } from '@skep/testing/harness/processes.ts'
import { type Content, makeContent, sha256Of, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { startTracker, waitForTrackerReady } from './tracker.ts'

export const UDP_PORT = 6969
export const HTTP_PORT = 8168
/** A tracker host name that resolves only to an IPv6 address. */
export const IPV6_TRACKER_HOSTNAME = 'tracker6.test'
/** With short intervals, the first client to announce soon learns of the others. */
export const SHORT_INTERVAL_FLAGS = ['--interval=30s', '--interval-max=60s', '--interval-min=5s']
const CONTENT_BYTES = 4 << 20
/** Time allowed for a seeder to announce. Clients verify the file first. */
const SEEDER_TIMEOUT_MS = 120_000
/** Each poll hashes the whole file. */
const HASH_POLL_INTERVAL_MS = 1000
const DOWNLOAD_TIMEOUT_MS = 90_000
/** First peer port. Each pair has its own ports, because pairs on loopback share one port space. */
const FIRST_PORT = 7001

export type PairRun = {
  readonly seeder: Client
  readonly leecher: Client
  readonly transport: Transport
  /** True if both clients run on the tracker's host and reach it at 127.0.0.1 or ::1. */
  readonly local: boolean
}

export function pairName(run: PairRun): string {
  return `${run.transport}${run.local ? ' loopback' : ''} ${run.seeder.name} -> ${run.leecher.name}`
}

/** Returns the runs. Each client seeds and downloads once over each transport that it supports. */
export function planPairs(clients: readonly Client[], hosts: boolean): PairRun[] {
  const runs: PairRun[] = []
  const anywhere = clients.filter((client) => hosts || !client.needsHost)
  for (const transport of ['udp4', 'http4', 'http6', 'udp6'] as const) {
    const able = anywhere.filter((client) => client.unsupportedTransports[transport] === undefined)
    const downloaders = able.filter((client) => client.ignoresPeersOver?.[transport] === undefined)
    for (const seeder of able) {
      const next = (downloaders.indexOf(seeder) + 1) % downloaders.length
      runs.push({ seeder, leecher: downloaders[next]!, transport, local: !hosts })
    }
  }
  // Also test loopback when namespaces are available, because users try a tracker there first.
  const loopbackClients = clients.filter((client) => !client.needsHost)
  if (hosts)
    for (const transport of ['udp4', 'http6', 'udp6'] as const) {
      const able = loopbackClients.filter((client) => client.unsupportedTransports[transport] === undefined)
      if (able.length > 0)
        runs.push({
          seeder: able[0]!,
          leecher: able[1] ?? able[0]!,
          transport,
          local: true,
        })
    }
  return runs
}

function announceUrl(run: PairRun): string {
  const ipv6 = run.transport.endsWith('6')
  // Transmission announces over UDP/IPv6 only to a host name that has no IPv4 address.
  const remote =
    run.transport === 'udp6' ? IPV6_TRACKER_HOSTNAME : ipv6 ? `[${HUB_IPV6_ADDRESS}]` : HUB_IPV4_ADDRESS
  const address = run.local ? (ipv6 ? '[::1]' : '127.0.0.1') : remote
  return run.transport.startsWith('udp')
    ? `udp://${address}:${UDP_PORT}/announce`
    : `http://${address}:${HTTP_PORT}/announce`
}

/** Returns true if the file at `path` has the expected size and SHA-256, and undefined otherwise. */
export async function hasContent(path: string, content: Content): Promise<true | undefined> {
  if (!existsSync(path) || statSync(path).size !== content.bytes) return undefined
  return (await sha256Of(path)) === content.sha256 ? true : undefined
}

/** Runs one pair against the tracker on this host. `hosts` holds the seeder's host, then the downloader's. */
export function runPair(run: PairRun, number: number, folder: string, hosts: readonly Host[]): Promise<void> {
  const sides = [run.seeder, run.leecher].map((client, i) => ({
    client,
    host: run.local ? loopback : hosts[i]!,
    url: announceUrl(run),
  }))
  return transfer(sides, number, folder, '127.0.0.1')
}

/** Transfers a file from the first side to the second, each of which announces to its `url`. */
export async function transfer(
  sides: readonly { client: Client; host: Host; url: string }[],
  number: number,
  folder: string,
  trackerAddress: string,
  bytes = CONTENT_BYTES,
): Promise<void> {
  const here = join(folder, `run-${number}`)
  const [from, to] = [join(here, 'from'), join(here, 'to')]
  mkdirSync(from, { recursive: true })
  const name = `content-${number}.bin`
  const content = await makeContent(join(from, name), name, bytes, 1000 + number)
  const programs: Program[] = []
  const start = (side: 0 | 1): Program => {
    const { client, host, url } = sides[side]!
    const seeding = side === 0
    const home = join(here, seeding ? 'seeder' : 'leecher')
    const [torrent, port] = [`${home}.torrent`, FIRST_PORT + 2 * number + side]
    writeTorrent(torrent, content, [url])
    programs[side] = startClient(client, { host, torrent, content: seeding ? from : to, home, port, seeding })
    return programs[side]
  }
  try {
    await start(0).until('the seeder announces itself', SEEDER_TIMEOUT_MS, async () => {
      const counts = await scrape(trackerAddress, UDP_PORT, content.infoHash)
      return counts !== undefined && counts.seeders > 0
    })
    const leecher = start(1)
    const isComplete = async () => {
      const there = await hasContent(join(to, name), content)
      if (there !== undefined || leecher.ended() === undefined) return there
      // Some clients exit on completion, so the file may have been finished since the last check.
      if ((await hasContent(join(to, name), content)) === true) return true
      throw new Error(`the downloader exited: ${leecher.ended()}`)
    }
    await until('the download completes', DOWNLOAD_TIMEOUT_MS, isComplete, HASH_POLL_INTERVAL_MS)
  } catch (error) {
    const tails = programs.map(({ log }) => `--- ${log}\n${logTail(log)}`).join('\n')
    throw new Error(`${(error as Error).message}\n${tails}`)
  } finally {
    await Promise.all(programs.map((program) => program.stop()))
  }
}

/** Starts a tracker on all addresses with short announce intervals, and waits until it is ready. */
export async function startClientTracker(folder: string): Promise<Program> {
  const tracker = startTracker({
    dataDir: join(folder, 'tracker'),
    log: join(folder, 'tracker.log'),
    udpPort: UDP_PORT,
    httpPort: HTTP_PORT,
    hosts: ['0.0.0.0', '::'],
    extraFlags: ['--allow-private-ips', 'on', ...SHORT_INTERVAL_FLAGS],
  })
  await waitForTrackerReady(tracker)
  return tracker.program
}
