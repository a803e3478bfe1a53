// Entry point of `npm run bench -- calls`. Measures the server CPU time per announce through the gRPC/Connect
// API, as medians of interleaved rounds. JSON is compared with a constant node:http response of the same
// length, gRPC with a constant node:http2 response, and both with ordinary HTTP announces. It also measures
// the cost of watching many swarms. Wrong responses fail the run.

import { mkdtempSync, rmSync } from 'node:fs'
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import type { Program } from '@skep/testing/harness/processes.ts'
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
} from '../http/servers.ts'
import { measureWatchCost, SWARM_CHANGES_PER_SECOND, type WatchCost } from './watch.ts'

/** Maximum CPU cost of one watcher, as a fraction of a core. */
const MAX_WATCH_CPU_SHARE = 0.1
const NUMWANT = 30
type Options = {
  seconds: number
  rounds: number
  torrents: number
  peers: number
  json: boolean
  watched: number
}

const command = newCommand(
  'npm run bench -- calls',
  'Measure the CPU time per announce through the gRPC/Connect API.',
)
  .option('--seconds <n>', 'Length of a round.', numberRangeParser(0.1, 600), 2)
  .option('--rounds <n>', 'Number of interleaved rounds per server.', integerArgumentParser(1), 5)
  .option('--torrents <n>', 'Number of torrents.', integerArgumentParser(1), 2000)
  .option('--peers <n>', 'Number of peers.', integerArgumentParser(1), 20_000)
  .option('--json', 'Print JSON instead of a table.', false)
  .option('--watched <n>', 'Number of swarms to watch; 0 skips this part.', integerArgumentParser(0), 100_000)

type PeerAnnounce = {
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly port: number
  left: number
}

/**
 * Returns one announce per peer, with a skewed distribution over the torrents. One peer in four is a leecher.
 */
function generateAnnounces(torrents: number, peers: number): PeerAnnounce[] {
  const random = createSeededRandom(42)
  const hashes = Array.from({ length: torrents }, () => Uint8Array.from({ length: 20 }, () => random() * 256))
  return Array.from({ length: peers }, (_, n) => ({
    infoHash: hashes[Math.floor(random() ** 3 * torrents)]!,
    peerId: new TextEncoder().encode(`-SK0100-${String(n).padStart(12, '0')}`),
    port: 1024 + (n % 60_000),
    left: n % 4 === 0 ? 50 : 0,
  }))
}

const ANNOUNCE_RPC_PATH = '/skep.tracker.v1.Tracker/Announce'
const encodeQueryRequest = (announce: PeerAnnounce): string => {
  const query = announceQuery({ ...announce, uploaded: 0, downloaded: 0, numwant: NUMWANT })
  return `GET /announce?${query} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`
}

function encodeJsonRequest({ infoHash, peerId, port, left }: PeerAnnounce): string {
  const [hash, id] = [infoHash, peerId].map((bytes) => Buffer.from(bytes).toString('hex'))
  const body = JSON.stringify({ infoHash: hash, peerId: id, port, leftBytes: String(left), numwant: NUMWANT })
  const head = `POST ${ANNOUNCE_RPC_PATH} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n`
  return `${head}Content-Length: ${body.length}\r\n\r\n${body}`
}

/** Encodes fields 1, 2, 3, 4 and 6 of an AnnounceRequest, after the five-byte gRPC prefix. */
function encodeGrpcMessage({ infoHash, peerId, port, left }: PeerAnnounce): Buffer {
  const ids = [10, 20, ...infoHash, 18, 20, ...peerId]
  const numbers = [24, (port & 127) | 128, ((port >> 7) & 127) | 128, port >> 14, 32, left, 48, NUMWANT]
  return Buffer.from([0, 0, 0, 0, ids.length + numbers.length, ...ids, ...numbers])
}

const isWrongPeerCount = (peers: number, counted: number): boolean => peers !== Math.min(NUMWANT, counted - 1)

function checkQueryResponse(_head: string, body: Uint8Array, tally: ResponseTotals): void {
  const reply = strictAnnounceReply(body)
  if (reply.kind !== 'announce') tally.errorMessages.push(JSON.stringify(reply))
  else if (isWrongPeerCount(reply.peers.length, (reply.complete ?? 0) + (reply.incomplete ?? 0)))
    tally.errorMessages.push(
      `${reply.peers.length} peers in an HTTP announce response, which does not match the swarm size`,
    )
}

function checkJsonResponse(head: string, body: Uint8Array, tally: ResponseTotals): void {
  const text = Buffer.from(body).toString()
  const { peers, seeders, leechers } = JSON.parse(text)
  if (!head.startsWith('HTTP/1.1 200 ') || isWrongPeerCount(peers.length, seeders + leechers))
    tally.errorMessages.push(text)
}

/**
 * Checks the peer count of a protobuf response. Field 1 repeats per peer, and fields 2 and 3 are the swarm
 * counts. Assumes varints of at most two bytes.
 */
function checkGrpcResponse(body: Uint8Array, tally: ResponseTotals): void {
  const counts = [0, 0, 0, 0]
  const number = (at: number): [number, number] =>
    body[at]! < 128 ? [body[at]!, at + 1] : [(body[at]! & 127) | (body[at + 1]! << 7), at + 2]
  for (let at = 5; at < body.length; ) {
    const field = body[at]! >> 3
    if (field === 1 || field === 7) {
      counts[1]! += field === 1 ? 1 : 0
      at += 2 + body[at + 1]!
    } else {
      const [value, next] = number(at + 1)
      if (field < 4) counts[field] = value
      at = next
    }
  }
  if (isWrongPeerCount(counts[1]!, counts[2]! + counts[3]!))
    tally.errorMessages.push(`the peer count of a gRPC response does not match the swarm size: ${counts}`)
}

/** Runs `CONNECTION_COUNT` concurrent loops of gRPC calls over one HTTP/2 connection. */
async function driveGrpc(
  port: number,
  next: () => Buffer | null,
  check: ((body: Uint8Array, tally: ResponseTotals) => void) | null,
): Promise<ResponseTotals> {
  const tally: ResponseTotals = {
    completedRequestCount: 0,
    returnedPeerCount: 0,
    responseBytes: 0,
    errorMessages: [],
  }
  const session = connectHttp2(`http://127.0.0.1:${port}`)
  session.on('error', (error) => tally.errorMessages.push(error.message))
  const worker = async (): Promise<void> => {
    for (let body = next(); body !== null; body = next()) await sendGrpcCall(session, body, tally, check)
  }
  await Promise.all(Array.from({ length: CONNECTION_COUNT }, worker))
  session.close()
  return tally
}

function sendGrpcCall(
  session: ClientHttp2Session,
  body: Buffer,
  tally: ResponseTotals,
  check: ((body: Uint8Array, tally: ResponseTotals) => void) | null,
): Promise<void> {
  return new Promise((done) => {
    const type = { 'content-type': 'application/grpc', te: 'trailers' }
    const stream = session.request({ ':method': 'POST', ':path': ANNOUNCE_RPC_PATH, ...type })
    const chunks: Buffer[] = []
    let status: unknown = 'none'
    stream.on('trailers', (trailers) => {
      status = trailers['grpc-status']
    })
    stream.on('data', (chunk: Buffer) => chunks.push(chunk))
    stream.on('error', (error) => tally.errorMessages.push(error.message))
    stream.on('close', () => {
      tally.completedRequestCount++
      for (const { length } of chunks) tally.responseBytes += length
      if (status !== '0') tally.errorMessages.push(`grpc-status ${status}`)
      else check?.(Buffer.concat(chunks), tally)
      done()
    })
    stream.end(body)
  })
}

/**
 * Returns the source of the gRPC baseline: a node:http2 server that sends a fixed message and a status
 * trailer.
 */
const constantGrpcServerScript = (bytes: number): string => `
const body = Buffer.alloc(${bytes}, 97)
require('node:http2').createServer().on('stream', (stream) => {
  stream.resume()
  stream.on('end', () => {
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }))
    stream.respond({ ':status': 200, 'content-type': 'application/grpc+proto' }, { waitForTrailers: true })
    stream.end(body)
  })
}).listen(Number(process.argv[1]), '127.0.0.1')`

/** Waits until the port accepts a connection. An HTTP/2-only server cannot be probed with /readyz. */
async function waitUntilListening(port: number, server: Program): Promise<void> {
  const accepts = () =>
    new Promise<boolean>((done) =>
      connect(port, '127.0.0.1', () => done(true))
        .on('error', () => done(false))
        .unref(),
    )
  await server.until(`port ${port} accepts connections`, 30_000, accepts)
}

type ProtocolBenchmark = {
  readonly name: string
  readonly target: Target
  readonly bytes: number
  readonly sendLoad: (seconds: number) => Promise<ResponseTotals>
  readonly cpuUsPerRequestByRound: number[]
}

function iterateOnce<T>(all: readonly T[]): () => T | null {
  let n = 0
  return () => all[n++] ?? null
}

const checkedAverageBytes = (
  { completedRequestCount, responseBytes, errorMessages }: ResponseTotals,
  name: string,
): number => {
  if (errorMessages.length > 0)
    throw new Error(`${name}: ${errorMessages.length} wrong responses, the first: ${errorMessages[0]}`)
  return Math.round(responseBytes / completedRequestCount)
}

/**
 * Registers all peers and verifies each request style. Then starts the constant servers with matching
 * response sizes.
 */
async function prepareBenchmarkRows(
  tracker: Target,
  all: readonly PeerAnnounce[],
  begin: (name: string, code: string, http2: boolean) => Promise<Target>,
): Promise<ProtocolBenchmark[]> {
  const [queries, json, messages] = [
    all.map(encodeQueryRequest),
    all.map(encodeJsonRequest),
    all.map(encodeGrpcMessage),
  ]
  const { port } = tracker
  checkedAverageBytes(await sendRequests(port, iterateOnce(queries), null), 'joins')
  const queryBytes = checkedAverageBytes(
    await sendRequests(port, iterateOnce(queries), checkQueryResponse),
    'query',
  )
  const jsonBytes = checkedAverageBytes(
    await sendRequests(port, iterateOnce(json), checkJsonResponse),
    'JSON',
  )
  const grpcBytes = checkedAverageBytes(
    await driveGrpc(port, iterateOnce(messages), checkGrpcResponse),
    'gRPC',
  )
  const http = await begin('node-http', constantServerScript(jsonBytes), false)
  const http2 = await begin('node-http2', constantGrpcServerScript(grpcBytes), true)
  const by = (at: Target, requests: readonly string[]) => (seconds: number) =>
    sendRequests(at.port, iterateScattered(requests, seconds), null)
  const byGrpc = (at: Target) => (seconds: number) =>
    driveGrpc(at.port, iterateScattered(messages, seconds), null)
  return [
    {
      name: 'node:http, constant response',
      target: http,
      bytes: jsonBytes,
      sendLoad: by(http, json),
      cpuUsPerRequestByRound: [],
    },
    {
      name: 'JSON announce',
      target: tracker,
      bytes: jsonBytes,
      sendLoad: by(tracker, json),
      cpuUsPerRequestByRound: [],
    },
    {
      name: 'HTTP GET announce',
      target: tracker,
      bytes: queryBytes,
      sendLoad: by(tracker, queries),
      cpuUsPerRequestByRound: [],
    },
    {
      name: 'node:http2, constant response',
      target: http2,
      bytes: grpcBytes,
      sendLoad: byGrpc(http2),
      cpuUsPerRequestByRound: [],
    },
    {
      name: 'gRPC announce',
      target: tracker,
      bytes: grpcBytes,
      sendLoad: byGrpc(tracker),
      cpuUsPerRequestByRound: [],
    },
  ]
}

function printReport(rows: readonly ProtocolBenchmark[], watched: WatchCost | null, asJson: boolean): void {
  const us = rows.map(({ cpuUsPerRequestByRound }) => median(cpuUsPerRequestByRound))
  const ratios = [1, us[0]! / us[1]!, us[0]! / us[2]!, 1, us[3]! / us[4]!]
  /** Speed relative to ordinary HTTP announces. */
  const ofQuery = us.map((each) => us[2]! / each)
  if (asJson) {
    const found = rows.map(({ name, bytes }, i) => ({
      name,
      bytes,
      cpuUsPerRequest: us[i],
      speedRelativeToConstantServer: ratios[i],
      speedRelativeToHttpAnnounce: ofQuery[i],
    }))
    process.stdout.write(`${JSON.stringify({ rows: found, watched })}\n`)
    return
  }
  const cells = rows.map(({ name, bytes }, i) => {
    return [name, String(bytes), us[i]!.toFixed(1), ratios[i]!.toFixed(2), ofQuery[i]!.toFixed(2)]
  })
  process.stdout.write(
    `${formatTable(['keep-alive connections', 'response bytes', 'CPU us/request', 'speed vs constant-response server', 'speed vs HTTP announce'], cells)}\n`,
  )
  if (watched === null) return
  const { swarmCount, watcherCpuCores, announceCpuCores } = watched
  const percent = (part: number): string => `${(part * 100).toFixed(1)} % of a core`
  process.stdout.write(
    `watching ${swarmCount} swarms with ${SWARM_CHANGES_PER_SECOND} changes per second: ${percent(watcherCpuCores)} ` +
      `(goal ${percent(MAX_WATCH_CPU_SHARE)} ${watcherCpuCores <= MAX_WATCH_CPU_SHARE ? 'met' : 'missed'}), ` +
      `plus ${percent(announceCpuCores)} for the announces that cause the changes\n`,
  )
}

async function main(args: string[]): Promise<number> {
  const usage = parseArgsOrExitCode(command, args)
  if (usage !== null) return usage
  const values = command.opts<Options>()
  const core = pinInPlace()
  const folder = mkdtempSync(join(tmpdir(), 'skep-bench-calls-'))
  const targets: Target[] = []
  const begin = async (name: string, code: string, http2: boolean): Promise<Target> => {
    const command = (port: number) => [process.execPath, '-e', code, String(port)]
    const target = await startTargetServer(
      name,
      folder,
      core,
      command,
      http2 ? waitUntilListening : undefined,
    )
    targets.push(target)
    return target
  }
  try {
    const tracker = await startSkep(folder, core, undefined, undefined)
    targets.push(tracker)
    const rows = await prepareBenchmarkRows(tracker, generateAnnounces(values.torrents, values.peers), begin)
    // The first round is a warm-up.
    for (let n = 0; n <= values.rounds; n++)
      for (const { name, target, sendLoad: load, cpuUsPerRequestByRound } of rows) {
        const before = cpuMicroseconds([target.pid])
        const tally = await load(values.seconds)
        checkedAverageBytes(tally, name)
        if (n > 0)
          cpuUsPerRequestByRound.push((cpuMicroseconds([target.pid]) - before) / tally.completedRequestCount)
      }
    const [swarms, length] = [values.watched, 5 * values.seconds]
    const watched = swarms === 0 ? null : await measureWatchCost(tracker, folder, swarms, 3, length)
    printReport(rows, watched, values.json)
    return 0
  } catch (error) {
    process.stderr.write(`bench calls: ${(error as Error).message}\n`)
    return 1
  } finally {
    for (const { server } of targets) await server?.stop()
    rmSync(folder, { recursive: true, force: true })
  }
}

process.exit(await main(process.argv.slice(2)))
