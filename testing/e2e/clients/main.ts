// Entry point of `npm run e2e -- clients`. Real clients seed and download files through the tracker, over UDP
// and HTTP and over IPv4 and IPv6, and the files are compared. The tracker is their only peer source.

import { spawnSync } from 'node:child_process'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Host, HUB_IPV6_ADDRESS, loopback, setUpTestNetwork } from '@skep/testing/harness/network.ts'
import { logTail, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { trackerStats } from '@skep/testing/harness/tracker.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { forEachConcurrent } from '@skep/testing/harness/wait.ts'
import { clusterRounds, hostsNeeded, runClusterRounds } from './cluster.ts'
import { installClients } from './drivers/install.ts'
import {
  HTTP_PORT,
  IPV6_TRACKER_HOSTNAME,
  type PairRun,
  pairName,
  planPairs,
  runPair,
  startClientTracker,
  UDP_PORT,
} from './drivers/pairs.ts'
import { availableClients } from './drivers/programs.ts'
import { LAN_HOST_COUNT, runLanTests, wantsLanTests } from './lan.ts'
import { matrixHostCount, runMatrix } from './matrix.ts'
import type { Part } from './part.ts'
import { passkeyHostCount, runPasskeyTests, wantsPasskeyTests } from './passkeys.ts'
import { installProxies, PROXY_HOST_COUNT, runProxyTests, wantsProxyTests } from './proxies.ts'

const EXTERNAL_TRACKER_TIMEOUT_MS = 120_000
/** Number of client pairs that run concurrently. The clients are mostly idle. */
const CONCURRENT_PAIRS = 4

type Options = { only?: string; tracker?: string; keep?: true; install: boolean }

const command = suiteCommand(
  'clients',
  'Test the tracker with aria2, Transmission, qBittorrent, rtorrent and libtorrent. The cluster, failure, passkey, proxy and LAN tests need root.',
)
  .option('--only <text>', 'Run only the scenarios whose name contains this text.')
  .option('--no-install', 'Do not install missing clients.')
  .option('--tracker <command>', 'Test another tracker on UDP port 6969, for comparison.')

/** Starts Skep's tracker, or the `--tracker` command if one was given for comparison. */
async function openTracker(other: string | undefined, folder: string): Promise<Program> {
  if (other === undefined) return startClientTracker(folder)
  const program = startProgram(other.split(' '), { log: join(folder, 'tracker.log') })
  await program.until('the tracker responds', EXTERNAL_TRACKER_TIMEOUT_MS, () =>
    scrape('127.0.0.1', UDP_PORT, new Uint8Array(20)),
  )
  return program
}

/** Returns the tracker's exit status or statistics, for a failure report. */
async function describeTracker(tracker: Program): Promise<string> {
  if (!tracker.alive()) return `the tracker ${await tracker.exited}`
  const stats = await trackerStats({ httpPort: HTTP_PORT })
  if (stats === undefined) return `the tracker's /stats does not respond\n${logTail(tracker.log)}`
  const { peers, udp } = stats
  const nonZero = Object.entries(udp).filter(([, count]) => count > 0)
  return `the tracker has ${peers} peers; ${nonZero.map(([name, count]) => `${name} ${count}`).join(', ')}`
}

/**
 * Bind-mounts an /etc/hosts with the tracker's IPv6 host name. This affects only the test's mount namespace.
 */
function addTrackerHostName(path: string): void {
  writeFileSync(path, `127.0.0.1 localhost\n::1 localhost\n${HUB_IPV6_ADDRESS} ${IPV6_TRACKER_HOSTNAME}\n`)
  const done = spawnSync('mount', ['--bind', path, '/etc/hosts'], { encoding: 'utf8' })
  if (done.status !== 0) throw new Error(`mount: ${done.stderr.trim()}`)
}

/** Runs client pairs against one tracker. Each concurrent worker has a seeder host and a downloader host. */
async function runPairs(
  suite: Suite,
  runs: readonly PairRun[],
  options: Options,
  hosts: readonly Host[],
): Promise<void> {
  const tracker = await openTracker(options.tracker, suite.folder)
  await forEachConcurrent([...runs.entries()], CONCURRENT_PAIRS, async ([i, run], worker) => {
    const transfer = () => runPair(run, i, suite.folder, hosts.slice(2 * worker, 2 * worker + 2))
    if ((await suite.scenario(pairName(run), transfer, () => describeTracker(tracker))) && !options.keep)
      rmSync(join(suite.folder, `run-${i}`), { recursive: true, force: true })
  })
  await tracker.stop()
}

/** Runs each part on its own hosts. The failure matrix mostly waits, so it runs alongside everything else. */
async function run(suite: Suite, options: Options): Promise<void> {
  const { folder, isolated } = suite
  const { only } = options
  const clients = availableClients()
  const runs = planPairs(clients, isolated).filter((run) => pairName(run).includes(only ?? ''))
  const ours = isolated && options.tracker === undefined
  const counts = [
    2 * CONCURRENT_PAIRS,
    ours ? matrixHostCount(only) : 0,
    ours && clusterRounds(only).length > 0 ? hostsNeeded(clients.length) : 0,
    ours && wantsPasskeyTests(only) ? passkeyHostCount(clients.length) : 0,
    ours && wantsLanTests(only) ? LAN_HOST_COUNT : 0,
    ours && wantsProxyTests(only) ? PROXY_HOST_COUNT : 0,
  ]
  const total = counts.reduce((sum, count) => sum + count)
  const hosts = isolated ? (await setUpTestNetwork(true, total)).hosts : Array<Host>(total).fill(loopback)
  const [pairs, matrix, cluster, passkeys, lan, proxies] = counts.map((count) => hosts.splice(0, count))
  if (isolated) addTrackerHostName(join(folder, 'hosts'))
  const runPart = async (name: string, test: (part: Part) => Promise<void>, hosts: Host[] = []) => {
    if (hosts.length === 0) return
    await test({ suite, clients, only, hosts, folder: join(folder, name) }).catch((error: Error) =>
      suite.fail(`${name}, setup`, error.stack!),
    )
  }
  const failures = runPart('failures', runMatrix, matrix)
  // Finish the pairs before starting more parts: two slow cores cannot start two dozen trackers in time.
  if (runs.length > 0) await runPairs(suite, runs, options, pairs!)
  await runPart('proxies', runProxyTests, proxies)
  await Promise.all([
    failures,
    runPart('cluster', runClusterRounds, cluster),
    runPart('passkeys', runPasskeyTests, passkeys),
    runPart('lan', runLanTests, lan),
  ])
  for (const { name, unsupportedTransports, ignoresPeersOver } of clients)
    for (const [transport, reason] of Object.entries({ ...unsupportedTransports, ...ignoresPeersOver }))
      print(`unsupported: ${name} ${transport}: ${reason}`)
}

await runSuite<Options>(command, {
  namespaces: 'preferred',
  async prepare({ install }) {
    if (!install) return
    await installClients(print)
    await installProxies(print)
  },
  run,
})
