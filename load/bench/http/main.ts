// Entry point of `npm run bench -- http`. Measures HTTP and WebSocket announces against Skep, a node:http
// server with a constant response and, with --rivals, other trackers. Reports announces per CPU-second of the
// server (all threads). Responses are verified before the measurement, and only local targets are accepted.

import { spawnSync } from 'node:child_process'
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { createCertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'
import { hasProgram, type Program } from '@skep/testing/harness/processes.ts'
import { nameListParser, numberRangeParser } from '@skep/testing/harness/suite.ts'
import { announceQuery, decodeAnnounceReply, strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { cpuMicroseconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { pinInPlace } from '../common/pin.ts'
import { formatCommandLine, saveResult } from '../common/results.ts'
import { type Rival, startRivals } from './rivals.ts'
import {
  CONNECTION_COUNT,
  type ConnectionMode,
  constantServerScript,
  createSeededRandom,
  iterateScattered,
  type ResponseTotals,
  sendRequests,
  startSkep,
  startTargetServer,
  type Target,
  waitUntilReachable,
} from './servers.ts'
import { Browsers } from './websocket.ts'

/**
 * Goal for CPU time per request, in microseconds. It is 1.5 times faster than the 31 us that a Go tracker
 * took on the reference machine.
 */
const GOAL_MICROSECONDS = 20
const NUMWANT = 30
const OFFERS_PER_ANNOUNCE = 5
/** Number of responses that are verified for each tracker. */
const VERIFIED_RESPONSES = 10_000
/** Another tracker must return at least this share of the peers that Skep returns. */
const MIN_PEER_SHARE = 0.8

const WORKLOAD_TITLES = {
  'keep-alive': 'HTTP, keep-alive',
  fresh: 'HTTP, one connection per announce',
  tls: 'HTTPS, keep-alive',
  'tls-fresh': 'HTTPS, one connection per announce',
  websocket: 'WebSocket, no offers',
  offers: `WebSocket, ${OFFERS_PER_ANNOUNCE} offers`,
} as const
type Workload = keyof typeof WORKLOAD_TITLES
const WORKLOADS = Object.keys(WORKLOAD_TITLES) as Workload[]

type Options = {
  seconds: number
  rounds: number
  torrents: number
  peers: number
  only: Workload[]
  rivals: boolean
  save: boolean
  json: boolean
  url?: string
  pid?: string
}

const command = newCommand('npm run bench -- http', 'Measure the cost of HTTP and WebSocket announces.')
  .option('--seconds <n>', 'Length of a round.', numberRangeParser(0.1, 600), 3)
  .option('--rounds <n>', 'Number of interleaved rounds per server.', integerArgumentParser(1), 5)
  .option('--torrents <n>', 'Number of HTTP torrents.', integerArgumentParser(1), 10_000)
  .option('--peers <n>', 'Number of HTTP peers.', integerArgumentParser(1), 100_000)
  .option(
    '--only <names>',
    'Workloads to measure, separated by commas.',
    nameListParser(WORKLOADS),
    WORKLOADS,
  )
  .option('--rivals', 'Also measure other trackers. The first run builds aquatic with Cargo.', false)
  .option('--save', 'Write the results to load/results/.', false)
  .option('--json', 'Print JSON instead of a table.', false)
  .option('--url <url>', 'Measure HTTP announces at this local tracker instead of starting one.')
  .option('--pid <n>', 'Process ID of the tracker at --url, for its CPU time.')

/**
 * The announces of one round, and the peers that were returned or the offers that were forwarded for each.
 */
type Load = { readonly announceCount: number; readonly peersPerAnnounce: number }
type Round = { readonly perSecond: number; readonly cpuUs: number; readonly peersPerAnnounce: number }
/** One server under one workload. */
type Row = {
  readonly workload: Workload
  readonly target: Target
  readonly load: (seconds: number) => Promise<Load>
  readonly rounds: Round[]
}

const printProgress = (line: string): void => void process.stderr.write(`${line}\n`)

function buildInfoHashes(torrents: number): Uint8Array[] {
  const random = createSeededRandom(41)
  return Array.from({ length: torrents }, () => Uint8Array.from({ length: 20 }, () => random() * 256))
}

/**
 * Returns one request per peer, with a skewed distribution over the torrents. One peer in four is a leecher,
 * and the peers differ by port.
 */
function buildAnnounceRequests(hashes: readonly Uint8Array[], peers: number): string[] {
  const random = createSeededRandom(42)
  return Array.from({ length: peers }, (_, n) => {
    const query = announceQuery({
      infoHash: hashes[Math.floor(random() ** 3 * hashes.length)]!,
      peerId: new TextEncoder().encode(`-SK0100-${String(n).padStart(12, '0')}`),
      port: 1024 + (n % 60_000),
      uploaded: 0,
      downloaded: 0,
      left: n % 4 === 0 ? 50 : 0,
      numwant: NUMWANT,
    })
    return `GET /announce?${query} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`
  })
}

function checkResponse(head: string, body: Uint8Array, tally: ResponseTotals): void {
  const reply = strictAnnounceReply(body)
  if (!head.startsWith('HTTP/1.1 200 ') || reply.kind !== 'announce') {
    tally.errorMessages.push(`${head.split('\r\n', 1)[0]}: ${JSON.stringify(reply)}`)
    return
  }
  tally.returnedPeerCount += reply.peers.length
  const total = (reply.complete ?? 0) + (reply.incomplete ?? 0)
  if (reply.peers.length > NUMWANT || reply.peers.length !== Math.min(NUMWANT, total - 1))
    tally.errorMessages.push(`${reply.peers.length} peers were returned for a swarm of ${total}`)
}

/**
 * Trackers differ in whether they return the peer itself, and seeders to a seeder, so this only counts peers.
 */
function checkRivalResponse(head: string, body: Uint8Array, tally: ResponseTotals): void {
  const reply = decodeAnnounceReply(body)
  if (reply.kind === 'announce') tally.returnedPeerCount += reply.peers.length
  else tally.errorMessages.push(`${head.split('\r\n', 1)[0]}: ${JSON.stringify(reply)}`)
}

const wrkScript = (file: string): string => `local lines = {}
for line in io.lines('${file}') do lines[#lines + 1] = 'GET ' .. line .. ' HTTP/1.1\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' end
local n = 0
function request() n = n + 1; return lines[1 + (n * 7919) % #lines] end
function done(s) io.write(string.format('RESULT %d %d\\n', s.requests,
  s.errors.status + s.errors.read + s.errors.connect + s.errors.timeout)) end
`

/** Loads a port with keep-alive announces from wrk. Returns the number of responses. */
function runWrk(port: number, script: string, seconds: number): number {
  const args = [
    '-t1',
    `-c${CONNECTION_COUNT}`,
    `-d${Math.ceil(seconds)}`,
    '-s',
    script,
    `http://127.0.0.1:${port}`,
  ]
  const ran = spawnSync('wrk', args, { encoding: 'utf8', timeout: (seconds + 30) * 1000 })
  const result = /RESULT (\d+) (\d+)/.exec(ran.stdout)
  if (result === null || Number(result[2]) > 0) throw new Error(`wrk failed: ${ran.stdout}${ran.stderr}`)
  return Number(result[1])
}

/** The servers of a run, and the rows that measure them. */
class Comparison {
  readonly rows: Row[] = []
  readonly cleanups: (() => unknown)[] = []
  readonly infoHashes: readonly Uint8Array[]
  private readonly workloads: readonly Workload[]
  private readonly requests: readonly string[]
  /** The script for wrk, or null if wrk is not installed. */
  readonly script: string | null

  constructor(folder: string, options: Options) {
    this.workloads = options.only
    this.infoHashes = buildInfoHashes(options.torrents)
    this.requests = buildAnnounceRequests(this.infoHashes, options.peers)
    this.script = hasProgram('wrk') ? join(folder, 'announce.lua') : null
    if (this.script === null) return
    writeFileSync(
      join(folder, 'paths'),
      this.requests.map((request) => `${request.split(' ')[1]}\n`).join(''),
    )
    writeFileSync(this.script, wrkScript(join(folder, 'paths')))
  }

  /** Stops the server at the end of the run. */
  own<T extends Target>(target: T): T {
    this.cleanups.push(() => target.server?.stop())
    return target
  }

  /**
   * Registers every peer, then verifies a sample of responses. Returns the average number of peers in them.
   */
  async preload({ name, port }: Target, check: typeof checkResponse, mode?: ConnectionMode): Promise<number> {
    const { requests } = this
    let n = 0
    const joins = await sendRequests(port, () => requests[n++] ?? null, null, mode)
    n = 0
    const checked = await sendRequests(
      port,
      () => (n < VERIFIED_RESPONSES ? (requests[n++] ?? null) : null),
      check,
      mode,
    )
    const wrong = [...joins.errorMessages, ...checked.errorMessages]
    if (wrong.length > 0) throw new Error(`${name}: ${wrong.length} wrong responses, the first: ${wrong[0]}`)
    const peers = checked.returnedPeerCount / checked.completedRequestCount
    printProgress(
      `${name}: ${checked.completedRequestCount} responses checked, ${peers.toFixed(1)} peers each`,
    )
    return peers
  }

  addHttpRows(target: Target, modes: readonly ConnectionMode[], peersPerAnnounce: number): void {
    for (const mode of modes) {
      const load = async (seconds: number): Promise<Load> => {
        // wrk cannot open a connection per request, and both TLS workloads use the same generator.
        if (this.script !== null && mode === 'keep-alive')
          return { announceCount: runWrk(target.port, this.script, seconds), peersPerAnnounce }
        const tally = await sendRequests(target.port, iterateScattered(this.requests, seconds), null, mode)
        if (tally.errorMessages.length > 0) throw new Error(`${target.name}: ${tally.errorMessages[0]}`)
        return { announceCount: tally.completedRequestCount, peersPerAnnounce }
      }
      this.addRow(mode === 'tls, fresh' ? 'tls-fresh' : mode, target, load)
    }
  }

  async addWebSocketRows(target: Target): Promise<void> {
    if (!this.workloads.includes('websocket') && !this.workloads.includes('offers')) return
    const browsers = new Browsers()
    this.cleanups.unshift(() => browsers.close())
    await browsers.connect(target.port)
    for (const offers of [0, OFFERS_PER_ANNOUNCE])
      this.addRow(offers === 0 ? 'websocket' : 'offers', target, async (seconds) => {
        const { announceCount, forwardedOfferCount } = await browsers.announceFor(seconds, offers)
        return { announceCount, peersPerAnnounce: forwardedOfferCount / announceCount }
      })
  }

  /** Rejects if the tracker returns far fewer peers than `expectedPeers`, which would make it look fast. */
  async addRival(rival: Rival, expectedPeers: number): Promise<void> {
    if (rival.protocols.includes('websocket')) await this.addWebSocketRows(rival)
    if (!rival.protocols.includes('http')) return
    const modes = rival.lacksKeepAlive ? (['fresh'] as const) : (['keep-alive', 'fresh'] as const)
    const peers = await this.preload(rival, checkRivalResponse, modes[0])
    if (!(peers >= MIN_PEER_SHARE * expectedPeers))
      throw new Error(
        `${rival.name} returns ${peers.toFixed(1)} peers, but Skep returns ${expectedPeers.toFixed(1)}`,
      )
    this.addHttpRows(rival, modes, peers)
  }

  private addRow(workload: Workload, target: Target, load: Row['load']): void {
    if (this.workloads.includes(workload)) this.rows.push({ workload, target, load, rounds: [] })
  }
}

async function startServers(all: Comparison, folder: string, options: Options): Promise<void> {
  const core = pinInPlace()
  const pem = createCertificateAuthority('bench', 2).issue({ names: ['127.0.0.1'], days: 1 })
  for (const part of ['cert', 'key'] as const) writeFileSync(join(folder, part), pem[part])
  const usesTls = options.url === undefined && options.only.some((name) => name.startsWith('tls'))
  const secure = usesTls ? ['--tls-cert', join(folder, 'cert'), '--tls-key', join(folder, 'key')] : []
  const tracker = all.own(await startSkep(folder, core, options.url, options.pid, secure))
  const peers = await all.preload(tracker, checkResponse)
  const constant = (keys?: typeof pem) => (port: number) => [
    ...[process.execPath, '-e', constantServerScript(Math.round(110 + 6 * peers), keys), String(port)],
  ]
  const http = all.own(await startTargetServer('node:http, constant body', folder, core, constant()))
  for (const target of [tracker, http]) all.addHttpRows(target, ['keep-alive', 'fresh'], peers)
  if (usesTls) {
    const ready = (port: number, server: Program) => waitUntilReachable(port, server, 'tls')
    const https = all.own(
      await startTargetServer('node:https, constant body', folder, core, constant(pem), ready),
    )
    for (const target of [tracker, https]) all.addHttpRows(target, ['tls', 'tls, fresh'], peers)
  }
  if (options.url === undefined) await all.addWebSocketRows(tracker)
  if (options.rivals)
    for await (const rival of startRivals(folder, core, all.infoHashes, printProgress))
      await all.addRival(all.own(rival), peers)
}

async function measureRound({ target, load }: Row, seconds: number): Promise<Round> {
  const [cpuBefore, startMs] = [cpuMicroseconds([target.pid]), performance.now()]
  const { announceCount, peersPerAnnounce } = await load(seconds)
  return {
    perSecond: (announceCount * 1000) / (performance.now() - startMs),
    cpuUs: (cpuMicroseconds([target.pid]) - cpuBefore) / announceCount,
    peersPerAnnounce,
  }
}

function formatReport(rows: readonly Row[], generator: string): string {
  const medianOf = ({ rounds }: Row, key: keyof Round): number => median(rounds.map((round) => round[key]))
  const perCpuSecond = (cpuUs: number): string => (Math.round(1e4 / cpuUs) * 100).toLocaleString('en')
  const tables = [...Map.groupBy(rows, (row) => row.workload)].map(([workload, group]) =>
    formatTable(
      [
        WORKLOAD_TITLES[workload],
        'announces/CPU-second',
        'range',
        'CPU us',
        'announces/s',
        'peers or offers',
      ],
      group.map((row) => {
        const costs = row.rounds.map(({ cpuUs }) => cpuUs)
        return [
          row.target.name,
          perCpuSecond(median(costs)),
          `${perCpuSecond(Math.max(...costs))} to ${perCpuSecond(Math.min(...costs))}`,
          median(costs).toFixed(1),
          Math.round(medianOf(row, 'perSecond')).toLocaleString('en'),
          medianOf(row, 'peersPerAnnounce').toFixed(1),
        ]
      }),
    ),
  )
  const own = rows.find(({ workload }) => workload === 'keep-alive')
  if (own !== undefined) {
    const verdict = medianOf(own, 'cpuUs') <= GOAL_MICROSECONDS ? 'met' : 'missed'
    tables.push(
      `goal: at most ${GOAL_MICROSECONDS} us of CPU per keep-alive announce: ${verdict} (load from ${generator})`,
    )
  }
  return tables.join('\n\n')
}

async function main(args: string[]): Promise<number> {
  const usage = parseArgsOrExitCode(command, args)
  if (usage !== null) return usage
  const options = command.opts<Options>()
  const folder = mkdtempSync(join(tmpdir(), 'skep-bench-http-'))
  // opentracker switches to another user.
  chmodSync(folder, 0o755)
  const all = new Comparison(folder, options)
  try {
    await startServers(all, folder, options)
    const rows = WORKLOADS.flatMap((workload) => all.rows.filter((row) => row.workload === workload))
    for (const row of rows) await measureRound(row, options.seconds)
    for (let n = 0; n < options.rounds; n++)
      for (const row of n % 2 === 0 ? rows : rows.toReversed())
        row.rounds.push(await measureRound(row, options.seconds))
    const generator = all.script === null ? 'the built-in generator' : 'wrk'
    const reportText = formatReport(rows, generator)
    const rawData = {
      generator,
      rows: rows.map(({ workload, target, rounds }) => ({ workload, name: target.name, rounds })),
    }
    console.log(options.json ? JSON.stringify(rawData) : reportText)
    const title = 'HTTP and WebSocket announces'
    if (options.save)
      printProgress(
        saveResult('http', { title, commandLine: formatCommandLine('http'), reportText, rawData }),
      )
    return 0
  } catch (error) {
    printProgress(`bench http: ${(error as Error).message}`)
    return 1
  } finally {
    for (const cleanup of all.cleanups) await cleanup()
    rmSync(folder, { recursive: true, force: true })
  }
}

process.exit(await main(process.argv.slice(2)))
