// Entry point of `npm run e2e:clients`. Real clients seed and download files through the tracker, over UDP
// and HTTP and over IPv4 and IPv6, and the files are compared. The tracker is their only peer source.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { canNamespace, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { buildNetwork, type Host, HUB_6, loopback } from '@skep/testing/harness/network.ts'
import { logTail, type Program, startProgram, until } from '@skep/testing/harness/processes.ts'
import { scrape } from '@skep/testing/harness/scrape.ts'
import { startTracker, trackerReady } from '@skep/testing/harness/tracker.ts'
import { clusterRounds, hostsNeeded, runClusterRounds } from './cluster.ts'
import { AVAHI, hasAvahi } from './discovery/avahi.ts'
import { LAN_HOSTS, runLanTests, wantsLanTests } from './discovery/run.ts'
import { installClients, installPackages } from './drivers/install.ts'
import { HTTP_PORT, NAME_6, pairName, planPairs, type Run, runPair, UDP_PORT } from './drivers/pairs.ts'
import { type Client, detectClients } from './drivers/programs.ts'
import { matrixHosts, runMatrix } from './matrix.ts'
import { passkeyHosts, playPasskeys, wantsPasskeys } from './passkeys.ts'

const EXTERNAL_TRACKER_TIMEOUT_MS = 120_000
/** Number of client pairs that run concurrently. The clients are mostly idle. */
const CONCURRENCY = 4
const HELP = `npm run e2e:clients -- [--only TEXT] [--keep] [--no-install] [--tracker COMMAND]

Real clients (aria2, transmission, qBittorrent, rtorrent, libtorrent's binding) seed and download through the tracker;
files are compared. As root each client has a host of its own (network namespaces), missing Debian packages are
installed; all are at a cluster whose leader is killed, which loses a replica, whose disks are full; and each meets each
failure that a tracker can have, and must come back as docs/reference/http.md says; each is refused by a private tracker without
a passkey, and served with one (docs/operations/private-tracker.md); and they find each other on a local network where nobody is
told an address (docs/operations/lan-discovery.md). Otherwise all run on loopback, without transmission, which ignores trackers there. libtorrent comes from PyPI.

  --only TEXT    only the runs whose name contains it
  --keep         keep the folder with logs and files
  --no-install   leave missing clients out
  --tracker CMD  another tracker on UDP port 6969, to tell a client's fault from ours (UDP over IPv4 runs only)

Exit codes: 0 all passed, 1 some failed, 64 usage.`

/** Starts Skep's tracker, or the `--tracker` command if one was given for comparison. */
async function openTracker(other: string | undefined, folder: string): Promise<Program> {
  const log = join(folder, 'tracker.log')
  if (other !== undefined) {
    const program = startProgram(other.split(' '), { log })
    await until('the tracker answers', EXTERNAL_TRACKER_TIMEOUT_MS, () =>
      scrape('127.0.0.1', UDP_PORT, new Uint8Array(20)),
    )
    return program
  }
  const tracker = startTracker({
    dataDir: join(folder, 'data'),
    log,
    udpPort: UDP_PORT,
    httpPort: HTTP_PORT,
    hosts: ['0.0.0.0', '::'],
    more: ['--allow-private-ips', 'on', '--interval', '30s', '--interval-max', '60s', '--interval-min', '5s'],
  })
  await trackerReady(tracker)
  return tracker.program
}

/** Returns the tracker's exit status or statistics, for a failure report. */
async function describeTracker(tracker: Program, log: string): Promise<string> {
  const end = tracker.ended()
  if (end !== undefined) return `the tracker ended: ${end}\n${logTail(log)}`
  const response = await fetch(`http://127.0.0.1:${HTTP_PORT}/stats`).catch(() => undefined)
  if (response?.ok !== true) return `the tracker's /stats does not answer\n${logTail(log)}`
  const { peers, udp } = (await response.json()) as { peers: number; udp: Record<string, number> }
  const nonZero = Object.entries(udp).filter(([, count]) => count > 0)
  return `the tracker has ${peers} peers; ${nonZero.map(([name, count]) => `${name} ${count}`).join(', ')}`
}

/**
 * Bind-mounts an /etc/hosts with the tracker's IPv6 host name. This affects only the test's mount namespace.
 */
function nameTracker(path: string): void {
  writeFileSync(path, `127.0.0.1 localhost\n::1 localhost\n${HUB_6} ${NAME_6}\n`)
  const done = spawnSync('mount', ['--bind', path, '/etc/hosts'], { encoding: 'utf8' })
  if (done.status !== 0) throw new Error(`mount: ${done.stderr.trim()}`)
}

type Options = {
  readonly only: string | undefined
  readonly tracker: string | undefined
  readonly keep: boolean
  readonly hosts: boolean
}
type Outcome = { readonly name: string; readonly failure: string | undefined }

const print = (line: string): void => void process.stdout.write(`${line}\n`)

/**
 * Runs each suite on its own hosts and returns the exit code. The failure matrix mostly waits, so it runs
 * concurrently with everything else.
 */
async function runAll(options: Options): Promise<number> {
  const startMs = performance.now()
  const { here: clients, missing } = detectClients()
  for (const { client, why } of missing) print(`left out: ${client.name} (${why})`)
  const { only } = options
  const runs = planPairs(clients, options.hosts).filter((run) => pairName(run).includes(only ?? ''))
  const ours = options.hosts && options.tracker === undefined
  const cluster = ours && clusterRounds(only).length > 0 ? hostsNeeded(clients.length) : 0
  const matrix = ours ? matrixHosts(only) : 0
  const folder = mkdtempSync(join(tmpdir(), 'skep-clients-'))
  const lanHostCount = ours && wantsLanTests(only) ? LAN_HOSTS : 0
  const passkeys = ours && wantsPasskeys(only) ? passkeyHosts(clients.length) : 0
  const names = Array.from(
    { length: 2 * CONCURRENCY + cluster + matrix + passkeys + lanHostCount },
    (_, i) => `host ${i}`,
  )
  const hosts = options.hosts ? await buildNetwork(names) : names.map(() => loopback)
  if (options.hosts) nameTracker(join(folder, 'hosts'))
  const parts: Promise<Outcome[]>[] = []
  if (matrix > 0) {
    const given = {
      only,
      say: print,
      hosts: hosts.slice(2 * CONCURRENCY + cluster),
      folder: join(folder, 'failures'),
    }
    parts.push(runMatrix({ ...given, clients: clients.map(({ name }) => name) }))
  }
  // Finish the pairs before starting more suites: two slow cores cannot start two dozen trackers in time.
  const pairs = runs.length > 0 ? await runPairs(runs, options, folder, hosts) : []
  if (cluster > 0) {
    const given = { clients, only, say: print, folder: join(folder, 'cluster') }
    parts.push(runClusterRounds({ ...given, hosts: hosts.slice(2 * CONCURRENCY, 2 * CONCURRENCY + cluster) }))
  }
  if (passkeys > 0) {
    const theirs = hosts.slice(2 * CONCURRENCY + cluster + matrix)
    parts.push(playPasskeys({ clients, say: print, hosts: theirs, folder: join(folder, 'passkeys') }))
  }
  if (lanHostCount > 0)
    parts.push(
      runLanTests({
        clients,
        only,
        say: print,
        hosts: hosts.slice(-lanHostCount),
        folder: join(folder, 'near'),
      }),
    )
  const outcomes = [...pairs, ...(await Promise.all(parts)).flat()]
  const failed = outcomes.filter(({ failure }) => failure !== undefined)
  for (const { name, failure } of failed)
    print(`FAILED  ${name}\n${failure}\nagain:  npm run e2e:clients -- --only '${name}'`)
  if (!options.keep) rmSync(folder, { recursive: true, force: true })
  else print(`kept: ${folder}`)
  printSkipped(clients, options.hosts)
  const minutes = ((performance.now() - startMs) / 60_000).toFixed(1)
  print(`e2e: ${outcomes.length - failed.length} passed, ${failed.length} failed, ${minutes} min`)
  return failed.length === 0 && outcomes.length > 0 ? 0 : 1
}

/** Runs client pairs against one tracker. Each concurrent worker has a seeder host and a downloader host. */
async function runPairs(
  runs: readonly Run[],
  options: Options,
  folder: string,
  hosts: readonly Host[],
): Promise<Outcome[]> {
  const log = join(folder, 'tracker.log')
  const outcomes: Outcome[] = []
  let tracker: Program | undefined
  let next = 0
  const worker = async (number: number): Promise<void> => {
    for (let i = next++; i < runs.length; i = next++) {
      const run = runs[i]!
      const name = pairName(run)
      try {
        const seconds = await runPair(run, i, folder, hosts.slice(2 * number, 2 * number + 2))
        print(`ok      ${name} (${seconds.toFixed(1)} s)`)
        outcomes.push({ name, failure: undefined })
      } catch (error) {
        const description = await describeTracker(tracker!, log)
        outcomes.push({ name, failure: `${(error as Error).message}\n${description}` })
      }
      if (!options.keep) rmSync(join(folder, `run-${i}`), { recursive: true, force: true })
    }
  }
  try {
    tracker = await openTracker(options.tracker, folder)
    await Promise.all(Array.from({ length: CONCURRENCY }, (_, number) => worker(number)))
  } catch (error) {
    outcomes.push({ name: 'the tracker', failure: `${(error as Error).message}\n${logTail(log, 10)}` })
  } finally {
    await tracker?.stop()
  }
  return outcomes
}

function printSkipped(clients: readonly Client[], hosts: boolean): void {
  for (const { name, lacks, deaf } of clients)
    for (const [transport, why] of [...Object.entries(lacks), ...Object.entries(deaf ?? {})])
      print(`not run: ${name} ${transport}: ${why}`)
  if (!hosts)
    print('not run: hosts of their own, a cluster, failures (need root), transmission (ignores loopback)')
}

async function main(): Promise<number> {
  const inside = process.argv.includes('--inside')
  let values: Record<string, string | boolean | undefined>
  try {
    ;({ values } = parseArgs({
      options: {
        only: { type: 'string' },
        keep: { type: 'boolean' },
        'no-install': { type: 'boolean' },
        tracker: { type: 'string' },
        inside: { type: 'boolean' },
        help: { type: 'boolean' },
      },
    }))
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
  if (values.help === true) {
    process.stdout.write(`${HELP}\n`)
    return 0
  }
  if (!inside && values['no-install'] !== true) {
    await installClients(print)
    if (!hasAvahi()) installPackages(AVAHI, print)
  }
  if (!inside && canNamespace())
    return runInNamespaces(fileURLToPath(import.meta.url), [...process.argv.slice(2), '--inside'])
  return runAll({
    only: values.only as string | undefined,
    tracker: values.tracker as string | undefined,
    keep: values.keep === true,
    hosts: inside,
  })
}

process.exit(await main())
