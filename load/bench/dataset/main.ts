// The dataset benchmark: the operator's Torrent reconciler distributes one file to 16 agents on rate-limited
// links, with three tracker replicas. Meanwhile 16 other hosts download the file over HTTP from an origin on
// an equal link. The hosts and links are those of the WAN benchmark.

import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { globSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { finished } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { integerArgumentParser } from '@skep/cli/command.ts'
import { Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { type Program, startProgram, toFlags } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { nameListParser, print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { httpGet } from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { Origin } from '@skep/testing/origin.ts'
import { formatCount } from '@skep/wire/format.ts'
import type { TorrentStatus } from '../../../operator/api/types.ts'
import { AGENTS_TOKEN, InMemoryCluster } from '../../../operator/torrents/in-memory-api.case.ts'
import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { describeMachine } from '../common/results.ts'
import { type Host, Internet } from '../wan/internet.ts'

const AGENT_COUNT = 16
const CONTROL_PORT = 5550
const SCENES = ['no-fault', 'leader-killed', 'peer-killed', 'two-seeders', 'seeder-killed'] as const
type Scene = (typeof SCENES)[number]
/**
 * In the other scenes all nodes finish together, so there is no second complete seeder to kill. In these, two
 * agents get the file before the others are selected.
 */
const TWO_SEEDER_SCENES: readonly Scene[] = ['two-seeders', 'seeder-killed']
const FIRST_SEEDER_LABELS = { seeder: 'first' }
/** The index of the agent that a scene kills, and the Torrent's progress at that moment. */
const KILL_BY_SCENE: Partial<Record<Scene, { agent: number; percent: number }>> = {
  'peer-killed': { agent: AGENT_COUNT - 1, percent: 50 },
  // The publisher dies when the 14 downloaders have a fifth of the file.
  'seeder-killed': { agent: 0, percent: 30 },
}
type Options = { megabytes: number; megabits: number; runs: number; only?: Scene[]; http: boolean }

type Agent = { readonly host: Host; readonly command: readonly string[]; program: Program }
type Setup = {
  readonly cluster: InMemoryCluster
  readonly replicas: Replicas
  readonly agents: readonly Agent[]
  readonly origin: Origin
  readonly content: Buffer
}
/**
 * Times are in seconds since the Torrent was created. With two seeders, `firstCopy` is when both are ready.
 */
type Result = { readonly firstCopy: number; readonly lastCopy: number; readonly originCopies: number }

const startAgent = ({ host, command }: Omit<Agent, 'program'>): Program =>
  startProgram(command, { log: join(host.folder, 'log'), detached: false })

const waitForAgent = ({ host, program }: Agent): Promise<unknown> =>
  program.until('the agent is ready', 300_000, () => httpGet(`http://${host.address}:${CONTROL_PORT}/readyz`))

/** Starts an agent with the options that the chart gives it. It announces to each replica. */
function addAgent(host: Host, trackers: readonly Host[], origin: Origin): Agent {
  writeFileSync(join(host.folder, 'token'), AGENTS_TOKEN)
  const flags = toFlags({
    'data-dir': join(host.folder, 'agent'),
    'download-dir': join(host.folder, 'files'),
    'dataset-dir': join(host.folder, 'datasets'),
    'control-host': host.address,
    'control-token-file': join(host.folder, 'token'),
    'internal-origins': origin.hostPort,
    tracker: trackers.map(({ address }) => `udp://${address}:6969/announce`).join(','),
    dht: 'off',
    lsd: 'off',
    utp: 'off',
    'port-mapping': 'off',
  })
  const command = skepCommand(['agent', ...flags], { commandPrefix: host.enter })
  return { host, command, program: startAgent({ host, command }) }
}

/** Distributes the file once. It checks every node's copy, and then deletes the Torrent. */
async function distribute(setup: Setup, scene: Scene, name: string): Promise<Result> {
  const { cluster, replicas, agents, origin, content } = setup
  await replicas.waitUntilServing()
  const leader = (await replicas.leader())!
  const kill = KILL_BY_SCENE[scene]
  const victim = kill === undefined ? null : agents[kill.agent]!
  const survivors = agents.filter((agent) => agent !== victim)
  const [startMs, sentBefore] = [performance.now(), origin.sentBytes]
  const elapsed = (): number => (performance.now() - startMs) / 1000
  const source = { urls: [origin.serve('/model.bin', content)] }
  const reconcileUntilReady = async (nodes: number, onStatus?: (status: TorrentStatus) => Promise<void>) => {
    for (;;) {
      const delayMs = await cluster.reconcile()
      const status = cluster.getTorrent(name)!.status!
      if (status.readyNodes! >= nodes) return
      await onStatus?.(status)
      if (elapsed() > 600) throw new Error(`not distributed within 600 s: ${JSON.stringify(status)}`)
      await sleep(delayMs!)
    }
  }
  const hasTwoSeeders = TWO_SEEDER_SCENES.includes(scene)
  if (hasTwoSeeders) {
    cluster.putTorrent(name, { source, nodeSelector: FIRST_SEEDER_LABELS })
    await reconcileUntilReady(2)
  }
  cluster.putTorrent(name, { source })
  // The first copy is in when the origin's last byte has arrived, so hashing and polling count as
  // distribution.
  const isCopyIn = (): boolean => hasTwoSeeders || hasFetched(agents, name, content.length)
  const firstCopy = until('the first copy', 600_000, isCopyIn, 20).then(elapsed)
  let isKillPending = scene.endsWith('-killed')
  await reconcileUntilReady(survivors.length, async ({ infoHash, progress }) => {
    // The leader dies as the agents begin to announce.
    const isDue = kill === undefined ? infoHash !== undefined : Number.parseInt(progress!, 10) >= kill.percent
    if (!isKillPending || !isDue) return
    isKillPending = false
    if (victim === null) await replicas.kill(leader)
    else victim.program.kill('SIGKILL')
  })
  if (isKillPending) throw new Error('the distribution ended before the fault')
  const result = {
    lastCopy: elapsed(),
    firstCopy: await firstCopy,
    originCopies: (origin.sentBytes - sentBefore) / content.length,
  }
  for (const { host } of survivors) {
    const copy = readFileSync(join(host.folder, 'datasets/ml', name, 'current/model.bin'))
    if (hash('sha256', copy) !== hash('sha256', content))
      throw new Error(`the copy on ${host.address} differs`)
  }
  if (scene === 'leader-killed') leader.restart()
  if (victim !== null) victim.program = startAgent(victim)
  await Promise.all(agents.map(waitForAgent))
  cluster.deleteTorrent(name)
  await until('the deletion', 60_000, async () => (await cluster.reconcile()) && !cluster.getTorrent(name))
  return result
}

/** True once the first agent, which publishes, has stored the whole file. */
const hasFetched = ([publisher]: readonly Agent[], name: string, sizeBytes: number): boolean =>
  globSync(join(publisher!.host.folder, `datasets/.store/ml.${name}/**/model.bin`)).some(
    (path) => statSync(path, { throwIfNoEntry: false })?.size === sizeBytes,
  )

/** Starts one HTTP download per host. `seconds` resolves when the last has ended. */
async function startHttpDownloads(
  url: string,
  hosts: readonly Host[],
): Promise<{ seconds: Promise<number> }> {
  const startMs = performance.now()
  const downloads: Promise<void>[] = []
  for (const host of hosts) {
    const request = await host.inside(async () => {
      const sent = get(url, { agent: false })
      const responded = once(sent, 'response') as Promise<[IncomingMessage]>
      await once((await once(sent, 'socket'))[0], 'connect')
      return { responded }
    })
    downloads.push(request.responded.then(([response]) => finished(response.resume())))
  }
  return { seconds: Promise.all(downloads).then(() => (performance.now() - startMs) / 1000) }
}

function report(options: Options, results: Map<Scene, Result[]>, httpSeconds: number): void {
  const idealSeconds = (options.megabytes * 8) / options.megabits
  const spreadOf = (runs: readonly Result[] = []): number[] => runs.map((run) => run.lastCopy - run.firstCopy)
  const rows = [...results].map(([scene, runs]) => {
    const [spread, total] = [median(spreadOf(runs)), median(runs.map(({ lastCopy }) => lastCopy))]
    const copies = Math.max(...runs.map(({ originCopies }) => originCopies))
    const hasTwoSeeders = TWO_SEEDER_SCENES.includes(scene)
    const baseline = hasTwoSeeders ? 'two-seeders' : 'no-fault'
    const change = spread / median(spreadOf(results.get(baseline))) - 1
    const isMet =
      copies <= 1.05 &&
      (scene === 'no-fault'
        ? spread <= 1.5 * idealSeconds && httpSeconds >= 5 * total
        : Math.abs(change) <= 0.2)
    const figures = [copies, total - spread, spread, spread / idealSeconds, 100 * change]
    const sooner = hasTwoSeeders ? '' : (httpSeconds / total).toFixed(2)
    return [scene, ...figures.map((value) => value.toFixed(2)), sooner, isMet ? 'yes' : 'NO']
  })
  const head = [
    'scene',
    'origin copies',
    'first copy (s)',
    'then all (s)',
    'x size/rate',
    'change (%)',
    'x sooner than HTTP',
    'met',
  ]
  print(
    `\n${formatTable(head, rows, ['left', 'right', 'right', 'right', 'right', 'right', 'right', 'left'])}\n`,
  )
  print(
    'Goals: at most 1.05 copies, at most 1.5 x size/rate, at least 5 x sooner, and a change of at most 20 %.',
  )
  print(
    `${options.megabytes} MB on ${options.megabits} Mbit/s links: size/rate is ${idealSeconds} s, and ${AGENT_COUNT} HTTP downloads ` +
      `took ${httpSeconds.toFixed(0)} s. Medians of ${formatCount(options.runs, 'run')}. ${describeMachine()}`,
  )
}

async function run(suite: Suite, options: Options): Promise<void> {
  const internet = new Internet(suite.folder)
  const addHosts = async (count: number, megabits = options.megabits): Promise<Host[]> => {
    const hosts: Host[] = []
    while (hosts.length < count)
      hosts.push(
        await internet.addHost({ upMegabits: megabits, downMegabits: megabits, delayMs: 0.5 }, () => {}),
      )
    return hosts
  }
  const [operatorHost, ...trackers] = await addHosts(4, 1000)
  const [originHost, ...nodes] = await addHosts(1 + AGENT_COUNT)
  const [httpOriginHost, ...httpClients] = await addHosts(options.http ? 1 + AGENT_COUNT : 0)
  const content = randomBytes(options.megabytes * 1e6)
  const startOrigin = (host: Host): Promise<Origin> => host.inside(() => Origin.start(host.address))
  const origin = await startOrigin(originHost!)
  const replicaHosts = trackers.map(({ address, enter }) => ({
    name: address,
    address4: address,
    address6: '',
    enter,
  }))
  const replicas = new Replicas(suite.folder, replicaHosts, true, [])
  replicas.detached = false
  replicas.bootstrap(trackers.length)
  const agents = nodes.map((host) => addAgent(host, trackers, origin))
  const cluster = new InMemoryCluster()
  for (const [i, { address }] of nodes.entries())
    cluster.putAgent(`node-${10 + i}`, address, CONTROL_PORT, i < 2 ? FIRST_SEEDER_LABELS : {})
  await operatorHost!.inside(() => Promise.all(agents.map(waitForAgent)))
  // An unmeasured small file lets the agents load their code and start their hashing threads.
  const warmUp = { cluster, replicas, agents, origin, content: randomBytes(200_000) }
  await operatorHost!.inside(() => distribute(warmUp, 'no-fault', 'warm-up'))
  const httpUrl = httpOriginHost && (await startOrigin(httpOriginHost)).serve('/model.bin', content)
  const http = httpUrl === undefined ? null : await startHttpDownloads(httpUrl, httpClients)
  const results = new Map((options.only ?? SCENES).map((scene) => [scene, [] as Result[]]))
  for (let round = 1; round <= options.runs; round++)
    for (const [scene, runs] of results)
      await suite.scenario(`${scene}, run ${round}`, async () => {
        const setup = { cluster, replicas, agents, origin, content }
        const result = await operatorHost!.inside(() => distribute(setup, scene, `${scene}-${round}`))
        print(
          `        first copy after ${result.firstCopy.toFixed(1)} s, last after ${result.lastCopy.toFixed(1)} s`,
        )
        runs.push(result)
      })
  report(options, results, (await http?.seconds) ?? Number.NaN)
}

const command = suiteCommand(
  'dataset',
  'Measures the distribution of a Torrent resource to 16 agents. Needs root.',
)
  .name('npm run bench -- dataset')
  .option('--megabytes <n>', 'Size of the file.', integerArgumentParser(1, 1000), 20)
  .option(
    '--megabits <n>',
    'Rate of each link per second, in each direction.',
    integerArgumentParser(1, 1000),
    4,
  )
  .option('--runs <n>', 'Runs per scene.', integerArgumentParser(1, 15), 1)
  .option('--only <names>', `Scenes to run: ${SCENES.join(', ')}.`, nameListParser(SCENES))
  .option('--no-http', 'Leave out the HTTP downloads.')

await runSuite<Options>(command, { namespaces: 'required', run })
