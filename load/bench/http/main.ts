// Entry point of `npm run bench -- http`. Compares HTTP announces against Skep with a constant-response
// node:http server in one run. Reports server CPU time per request (all threads), requests per second and the
// ratio. Every response is verified before the measurement, and only local targets are accepted.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { createCertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'
import { hasProgram, type Program } from '@skep/testing/harness/processes.ts'
import { numberRangeParser } from '@skep/testing/harness/suite.ts'
import { announceQuery, strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { cpuMicroseconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { pinInPlace } from '../common/pin.ts'
import {
  CONNECTION_COUNT,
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

/**
 * Goal for CPU time per request, in microseconds. It is 1.5 times faster than the 31 us that a Go tracker
 * took on the reference machine.
 */
const GOAL_MICROSECONDS = 20
const NUMWANT = 30

type Options = {
  seconds: number
  rounds: number
  torrents: number
  peers: number
  json: boolean
  url?: string
  pid?: string
}

const command = newCommand('npm run bench -- http', 'Compare HTTP announces with a constant-response server.')
  .option('--seconds <n>', 'Length of a round.', numberRangeParser(0.1, 600), 3)
  .option('--rounds <n>', 'Number of interleaved rounds per server.', integerArgumentParser(1), 5)
  .option('--torrents <n>', 'Number of torrents.', integerArgumentParser(1), 10_000)
  .option('--peers <n>', 'Number of peers.', integerArgumentParser(1), 100_000)
  .option('--json', 'Print JSON instead of a table.', false)
  .option('--url <url>', 'Measure this local tracker instead of starting one.')
  .option('--pid <n>', 'Process ID of the tracker at --url, for its CPU time.')

type RoundResult = { readonly requestsPerSecond: number; readonly cpuUsPerRequest: number }

/**
 * Returns one request per peer, with a skewed distribution over the torrents. One peer in four is a leecher,
 * and the peers differ by port.
 */
function buildAnnounceRequests(torrents: number, peers: number): string[] {
  const random = createSeededRandom(42)
  const hashes = Array.from({ length: torrents }, () => Uint8Array.from({ length: 20 }, () => random() * 256))
  return Array.from({ length: peers }, (_, n) => {
    const query = announceQuery({
      infoHash: hashes[Math.floor(random() ** 3 * torrents)]!,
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

const wrkScript = (file: string): string => `local lines = {}
for line in io.lines('${file}') do lines[#lines + 1] = 'GET ' .. line .. ' HTTP/1.1\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' end
local n = 0
function request() n = n + 1; return lines[1 + (n * 7919) % #lines] end
function done(s) io.write(string.format('RESULT %d %d %d\\n', s.requests, s.duration,
  s.errors.status + s.errors.read + s.errors.connect + s.errors.timeout)) end
`

async function measureRound(
  target: Target,
  requests: readonly string[],
  seconds: number,
  script: string | null,
): Promise<RoundResult> {
  const before = cpuMicroseconds([target.pid])
  let count: number
  let elapsed: number
  // wrk cannot open a connection per request. All TLS rows use the built-in generator, so that they are
  // comparable.
  if (script === null || target.connectionMode !== undefined) {
    const start = performance.now()
    const tally = await sendRequests(
      target.port,
      iterateScattered(requests, seconds),
      null,
      target.connectionMode,
    )
    if (tally.errorMessages.length > 0) throw new Error(`${target.name}: ${tally.errorMessages[0]}`)
    count = tally.completedRequestCount
    elapsed = (performance.now() - start) / 1000
  } else {
    const args = [
      '-t1',
      `-c${CONNECTION_COUNT}`,
      `-d${seconds}`,
      '-s',
      script,
      `http://127.0.0.1:${target.port}`,
    ]
    const ran = spawnSync('wrk', args, { encoding: 'utf8', timeout: (seconds + 30) * 1000 })
    const result = /RESULT (\d+) (\d+) (\d+)/.exec(ran.stdout)
    if (result === null || Number(result[3]) > 0)
      throw new Error(`${target.name}: ${ran.stdout}${ran.stderr}`)
    count = Number(result[1])
    elapsed = Number(result[2]) / 1e6
  }
  return {
    requestsPerSecond: count / elapsed,
    cpuUsPerRequest: (cpuMicroseconds([target.pid]) - before) / count,
  }
}

async function main(args: string[]): Promise<number> {
  const usage = parseArgsOrExitCode(command, args)
  if (usage !== null) return usage
  const values = command.opts<Options>()
  const core = pinInPlace()
  const folder = mkdtempSync(join(tmpdir(), 'skep-bench-http-'))
  const targets: Target[] = []
  try {
    const pem = createCertificateAuthority('bench', 2).issue({ names: ['127.0.0.1'], days: 1 })
    for (const part of ['cert', 'key'] as const) writeFileSync(join(folder, part), pem[part])
    const secure = ['--tls-cert', join(folder, 'cert'), '--tls-key', join(folder, 'key')]
    const tracker = await startSkep(folder, core, values.url, values.pid, secure)
    targets.push(tracker)
    const requests = buildAnnounceRequests(values.torrents, values.peers)
    const bytes = await preloadAndVerify(tracker, requests)
    const constant = (port: number) => [process.execPath, '-e', constantServerScript(bytes), String(port)]
    targets.push(await startTargetServer('node:http, constant body', folder, core, constant))
    if (values.url === undefined) {
      const secured = (port: number) => [
        process.execPath,
        '-e',
        constantServerScript(bytes, pem),
        String(port),
      ]
      const ready = (port: number, server: Program) => waitUntilReachable(port, server, 'tls')
      const https = await startTargetServer('node:https, constant body', folder, core, secured, ready)
      for (const connectionMode of ['tls', 'tls, fresh'] as const)
        for (const target of [tracker, https]) targets.push({ ...target, connectionMode })
    }
    const script = hasProgram('wrk') ? join(folder, 'announce.lua') : null
    if (script !== null) {
      writeFileSync(join(folder, 'paths'), requests.map((request) => `${request.split(' ')[1]}\n`).join(''))
      writeFileSync(script, wrkScript(join(folder, 'paths')))
    }
    const seconds = values.seconds
    for (const target of targets) await measureRound(target, requests, 1, script)
    const rounds = new Map<Target, RoundResult[]>(targets.map((target) => [target, []]))
    for (let n = 0; n < values.rounds; n++)
      for (const target of n % 2 === 0 ? targets : targets.toReversed())
        rounds.get(target)!.push(await measureRound(target, requests, seconds, script))
    printReport(rounds, script === null ? 'the built-in generator' : 'wrk', values.json)
    return 0
  } catch (error) {
    process.stderr.write(`bench http: ${(error as Error).message}\n`)
    return 1
  } finally {
    for (const server of new Set(targets.map((target) => target.server))) await server?.stop()
    rmSync(folder, { recursive: true, force: true })
  }
}

/**
 * Registers every peer, then verifies every response of a second pass. Returns the average response size in
 * bytes.
 */
async function preloadAndVerify(tracker: Target, requests: readonly string[]): Promise<number> {
  let n = 0
  const joins = await sendRequests(tracker.port, () => requests[n++] ?? null, null)
  n = 0
  const checked = await sendRequests(tracker.port, () => requests[n++] ?? null, checkResponse)
  const wrong = [...joins.errorMessages, ...checked.errorMessages]
  if (wrong.length > 0) throw new Error(`${wrong.length} wrong responses, the first: ${wrong[0]}`)
  const peers = checked.returnedPeerCount / checked.completedRequestCount
  process.stderr.write(`${checked.completedRequestCount} responses checked, ${peers.toFixed(1)} peers each\n`)
  return Math.round(110 + 6 * peers)
}

const MODE_LABELS = { tls: 'TLS', 'tls, fresh': 'TLS, one connection per request' } as const

function printReport(
  rounds: ReadonlyMap<Target, readonly RoundResult[]>,
  generator: string,
  json: boolean,
): void {
  const rows = [...rounds].map(([{ name, connectionMode }, all]) => ({
    name: connectionMode === undefined ? name : `${name} (${MODE_LABELS[connectionMode]})`,
    requestsPerSecond: Math.round(median(all.map((r) => r.requestsPerSecond))),
    cpuUsPerRequest: median(all.map((r) => r.cpuUsPerRequest)),
  }))
  const tracker = rows[0]!
  const met = tracker.cpuUsPerRequest <= GOAL_MICROSECONDS
  if (json) {
    process.stdout.write(`${JSON.stringify({ generator, rows, goalMicroseconds: GOAL_MICROSECONDS, met })}\n`)
    return
  }
  const cells = rows.map((row, i) => [
    row.name,
    String(row.requestsPerSecond),
    row.cpuUsPerRequest.toFixed(2),
    // Rows alternate between Skep and its baseline.
    (rows[i | 1]!.cpuUsPerRequest / row.cpuUsPerRequest).toFixed(2),
  ])
  process.stdout.write(
    `${formatTable(['HTTP announce, keep-alive', 'responses/s', 'CPU us/request', 'speed vs constant-response server'], cells)}\n`,
  )
  process.stdout.write(
    `goal: at most ${GOAL_MICROSECONDS} us of CPU per announce: ${met ? 'met' : 'missed'} (medians; load from ${generator})\n`,
  )
}

process.exit(await main(process.argv.slice(2)))
