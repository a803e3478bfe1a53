// Entry point of `npm run e2e:webtorrent`. Real WebTorrent clients, in Node.js and in Chromium, find each
// other through different replicas and transfer a file over WebRTC, also after a replica is killed. The
// cluster is their only peer source, and the test network is isolated.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { type Replica, Replicas, serving } from '@skep/testing/harness/cluster/replicas.ts'
import { canNamespace, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { buildNetwork } from '@skep/testing/harness/network.ts'
import { logTail, until } from '@skep/testing/harness/processes.ts'
import { scrape } from '@skep/testing/harness/scrape.ts'
import { webTorrentPackages } from '@skep/testing/tools/packages.ts'
import { chromium } from './install.ts'
import { chromiumPages, type Pages, sha256Of, startNodePeer, type WebTorrentPeer } from './peers.ts'
import { testTrackerClients } from './tracker-clients.ts'

const HELP = `npm run e2e:webtorrent -- [--keep]

WebTorrent's clients (bittorrent-tracker and webtorrent in Node, webtorrent in Chromium) at a cluster of three
replicas, each on a host of its own: needs Linux and root. Packages are kept in the cache; Chromium is installed
from Debian where it is missing, and pages are left out where it cannot be had.

  --keep   keep the folder with the replicas' logs

Exit codes: 0 all passed, 1 some failed, 64 usage.`

const BOOTSTRAP_MS = 60_000
/** Timeout per step. Connecting takes 1 to 10 seconds, because WebRTC waits for ICE candidate gathering. */
const STEP_TIMEOUT_MS = 45_000

type Step = { readonly name: string; readonly play: () => Promise<unknown> }
const print = (line: string): void => void process.stdout.write(`${line}\n`)

async function transfer(
  from: WebTorrentPeer,
  at: readonly string[],
  to: WebTorrentPeer,
  by: readonly string[],
  salt: number,
) {
  const infoHash = await from.seed(salt, at)
  const got = await to.load(infoHash, by)
  if (got !== sha256Of(salt)) throw new Error('what was loaded is not what was seeded')
  return infoHash
}

/** Returns a replica's WebSocket counters, or its log tail if it does not respond. */
async function describe({ name, seat, program }: Replica): Promise<string> {
  const response = await fetch(`http://${seat.address}:8168/stats`).catch(() => undefined)
  if (response?.ok !== true) return `${name}: ${logTail(program.log)}`
  const { seeders, leechers, webSocket } = (await response.json()) as {
    seeders: number
    leechers: number
    webSocket: Record<string, number>
  }
  const counted = Object.entries(webSocket).filter(([, count]) => count > 0)
  return `${name}: seeders ${seeders}, leechers ${leechers}, ${counted.map((one) => one.join(' ')).join(', ')}`
}

function steps(replicas: Replicas, packages: string, node: WebTorrentPeer, pages: Pages | undefined): Step[] {
  const [first, second, third] = replicas.all.map(({ seat }) => `ws://${seat.address}:8168/announce`) as [
    string,
    string,
    string,
  ]
  const all: Step[] = [
    {
      name: 'bittorrent-tracker in Node, two replicas',
      play: () => testTrackerClients(packages, [first, second]),
    },
  ]
  if (pages === undefined) return all
  const open = Promise.all(['page A', 'page B', 'page C'].map((name) => pages.open(name)))
  return [
    ...all,
    {
      name: 'Node seeds, a page loads, two replicas',
      play: async () => transfer(node, [first], (await open)[1]!, [second], 3),
    },
    {
      name: 'a page seeds, another loads, two replicas; UDP clients see them counted',
      play: async () => {
        const [a, b] = await open
        const infoHash = await transfer(a!, [first, third], b!, [second], 5)
        const { address } = replicas.all[2]!.seat
        await until('two seeders by UDP', 10_000, async () =>
          (await scrape(address, 6969, Buffer.from(infoHash, 'hex')))?.seeders === 2 ? true : undefined,
        )
      },
    },
    {
      name: 'the first replica is killed; they meet through the others',
      play: async () => {
        const [a, , c] = await open
        await replicas.kill(replicas.all[0]!)
        await transfer(a!, [first, third], c!, [second], 7)
      },
    },
  ]
}

async function all(keep: boolean): Promise<number> {
  const startMs = performance.now()
  const packages = process.env.SKEP_WEBTORRENT_PACKAGES!
  const folder = mkdtempSync(join(tmpdir(), 'skep-webtorrent-'))
  const replicas = new Replicas(folder, await buildNetwork(['r0', 'r1', 'r2']), false, [])
  // Chromium exposes only the address of the default route to pages, so add one.
  spawnSync('ip', ['route', 'add', 'default', 'dev', 'hub'])
  replicas.begin(3)
  const program = process.env.SKEP_CHROMIUM
  const pages = program === undefined ? undefined : await chromiumPages(packages, program)
  const node = await startNodePeer(packages, folder)
  await until('all replicas serve', BOOTSTRAP_MS, async () => (await serving(replicas)) || undefined)
  let [passed, failed] = [0, 0]
  for (const { name, play } of steps(replicas, packages, node, pages)) {
    const from = performance.now()
    const timeout = new Promise<never>((_, reject) => {
      setTimeout(() => reject(new Error(`not within ${STEP_TIMEOUT_MS / 1000} s`)), STEP_TIMEOUT_MS).unref()
    })
    try {
      await Promise.race([play(), timeout])
      passed++
      print(`ok      ${name} (${((performance.now() - from) / 1000).toFixed(1)} s)`)
    } catch (error) {
      failed++
      const descriptions = await Promise.all(replicas.all.map(describe))
      print(`FAILED  ${name}: ${(error as Error).message}\n${descriptions.join('\n')}`)
    }
  }
  await pages?.close()
  await replicas.end()
  if (keep) print(`kept: ${folder}`)
  else rmSync(folder, { recursive: true, force: true })
  const seconds = ((performance.now() - startMs) / 1000).toFixed(0)
  print(`e2e: ${passed} passed, ${failed} failed, ${seconds} s`)
  return failed === 0 ? 0 : 1
}

async function main(): Promise<number> {
  let keep = false
  try {
    const { values } = parseArgs({ options: { keep: { type: 'boolean' }, help: { type: 'boolean' } } })
    if (values.help === true) {
      print(HELP)
      return 0
    }
    keep = values.keep === true
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
  if (process.env.SKEP_WEBTORRENT_PACKAGES !== undefined) return all(keep)
  if (!canNamespace()) {
    print('left out: this needs Linux and root, for hosts of its own')
    return 0
  }
  // Install the tools before entering the isolated network namespace.
  process.env.SKEP_WEBTORRENT_PACKAGES = await webTorrentPackages()
  const program = chromium(print)
  if (program === undefined) print('left out: pages, since there is no Chromium')
  else process.env.SKEP_CHROMIUM = program
  return runInNamespaces(fileURLToPath(import.meta.url), process.argv.slice(2))
}

process.exit(await main())
