// The etcd comparison of the cluster benchmark. Runs three members of the installed etcd on the same disk,
// and sends 64-byte puts over gRPC from many concurrent clients. Each put is synced and committed, as is
// etcd's default.

import { mkdtempSync } from 'node:fs'
import { type ClientHttp2Session, connect } from 'node:http2'
import { join } from 'node:path'
import { freePort } from '@skep/testing/harness/ports.ts'
import { hasProgram, type Program } from '@skep/testing/harness/processes.ts'
import { httpGet } from '@skep/testing/harness/tracker.ts'
import { cpuMicroseconds } from '../../stats/process-cost.ts'
import { median, quantile } from '../../stats/statistics.ts'
import { startServer } from '../common/pin.ts'

const MEMBER_COUNT = 3
const HTTP2_SESSION_COUNT = 8
/** Concurrent puts over all sessions. More did not raise etcd's throughput. */
const CONCURRENT_PUTS = 512
const VALUE_BYTES = 64
const READY_TIMEOUT_MS = 30_000
const WARMUP_MS = 1000

export type EtcdRow = {
  readonly putsPerSecond: number
  readonly cpuUsPerPut: number
  readonly clusterCpuCoresUsed: number
  readonly generatorCpuCoresUsed: number
  readonly p50LatencyMs: number
  readonly p99LatencyMs: number
  readonly failedPutCount: number
}

/**
 * Measures put throughput with the load spread over all members. Returns the reason instead if it cannot be
 * measured.
 */
export async function measureEtcd(
  folder: string,
  rounds: number,
  windowMs: number,
  print: (line: string) => void,
): Promise<EtcdRow | string> {
  if (!hasProgram('etcd')) return 'etcd is not installed (Debian: apt-get install etcd-server)'
  print('== etcd put throughput')
  const dataDir = mkdtempSync(join(folder, 'etcd-'))
  const ports: [number, number][] = []
  for (let i = 0; i < MEMBER_COUNT; i++) ports.push([await freePort(), await freePort()])
  const url = (port: number): string => `http://127.0.0.1:${port}`
  const initial = ports.map(([, peer], i) => `e${i}=${url(peer)}`).join(',')
  const servers = ports.map(([client, peer], i) =>
    startServer(
      [
        ...['etcd', '--name', `e${i}`, '--data-dir', join(dataDir, `e${i}`), '--log-level', 'error'],
        ...['--listen-client-urls', url(client), '--advertise-client-urls', url(client)],
        ...['--listen-peer-urls', url(peer), '--initial-advertise-peer-urls', url(peer)],
        ...['--initial-cluster', initial, '--initial-cluster-state', 'new'],
      ],
      { log: join(dataDir, `e${i}.log`) },
    ),
  )
  const sessions: ClientHttp2Session[] = []
  try {
    await waitUntilHealthy(
      ports.map(([client]) => client),
      servers,
    )
    for (let i = 0; i < HTTP2_SESSION_COUNT; i++) {
      const session = connect(url(ports[i % MEMBER_COUNT]![0]))
      session.on('error', () => {})
      sessions.push(session)
    }
    const pids = servers.map(({ pid }) => pid)
    const rows: EtcdRow[] = []
    await measurePutWindow(sessions, pids, WARMUP_MS)
    for (let i = 0; i < rounds; i++) rows.push(await measurePutWindow(sessions, pids, windowMs))
    const of = (pick: (row: EtcdRow) => number): number => median(rows.map(pick))
    const row: EtcdRow = {
      putsPerSecond: of((r) => r.putsPerSecond),
      cpuUsPerPut: of((r) => r.cpuUsPerPut),
      clusterCpuCoresUsed: of((r) => r.clusterCpuCoresUsed),
      generatorCpuCoresUsed: of((r) => r.generatorCpuCoresUsed),
      p50LatencyMs: of((r) => r.p50LatencyMs),
      p99LatencyMs: of((r) => r.p99LatencyMs),
      failedPutCount: rows.reduce((sum, r) => sum + r.failedPutCount, 0),
    }
    print(`etcd: ${row.putsPerSecond.toFixed(0)} puts/s, ${row.cpuUsPerPut.toFixed(0)} us per put`)
    return row
  } catch (error) {
    return `etcd: ${(error as Error).message}`
  } finally {
    for (const session of sessions) session.destroy()
    await Promise.all(servers.map((server) => server.stop()))
  }
}

async function waitUntilHealthy(ports: readonly number[], servers: readonly Program[]): Promise<void> {
  for (const [i, port] of ports.entries())
    await servers[i]!.until('etcd is healthy', READY_TIMEOUT_MS, async () =>
      (await httpGet(`http://127.0.0.1:${port}/health`))?.includes('"true"'),
    )
}

const PUT_HEADERS = {
  ':method': 'POST',
  ':path': '/etcdserverpb.KV/Put',
  'content-type': 'application/grpc',
  te: 'trailers',
}

let putCount = 0

/**
 * Returns a gRPC-framed PutRequest with key (field 1) and value (field 2). Every key is new, just as every
 * announce in Skep's write benchmark adds a new peer.
 */
function putRequest(): Buffer {
  const key = `peer-${String(++putCount).padStart(12, '0')}`
  const body = Buffer.concat([
    Buffer.from([0x0a, key.length]),
    Buffer.from(key),
    Buffer.from([0x12, VALUE_BYTES]),
    Buffer.alloc(VALUE_BYTES, 0x61),
  ])
  const head = Buffer.alloc(5)
  head.writeUInt32BE(body.length, 1)
  return Buffer.concat([head, body])
}

/** Sends one put. Resolves to true if it succeeded (grpc-status 0). */
const sendPut = (session: ClientHttp2Session): Promise<boolean> =>
  new Promise((done) => {
    const stream = session.request(PUT_HEADERS)
    let status = ''
    stream.on('trailers', (headers) => {
      status = String(headers['grpc-status'])
    })
    stream.on('error', () => done(false))
    stream.on('close', () => done(status === '0'))
    stream.resume()
    stream.end(putRequest())
  })

async function measurePutWindow(
  sessions: readonly ClientHttp2Session[],
  pids: readonly number[],
  milliseconds: number,
): Promise<EtcdRow> {
  const times: number[] = []
  let failedPutCount = 0
  const cpu = cpuMicroseconds(pids)
  const own = process.cpuUsage()
  const begin = performance.now()
  const client = async (session: ClientHttp2Session): Promise<void> => {
    while (performance.now() - begin < milliseconds) {
      const sent = performance.now()
      if (await sendPut(session)) times.push(performance.now() - sent)
      else if (++failedPutCount > CONCURRENT_PUTS) return
    }
  }
  await Promise.all(Array.from({ length: CONCURRENT_PUTS }, (_, i) => client(sessions[i % sessions.length]!)))
  const seconds = (performance.now() - begin) / 1000
  const spent = cpuMicroseconds(pids) - cpu
  const ownSpent = process.cpuUsage(own)
  return {
    putsPerSecond: times.length / seconds,
    cpuUsPerPut: spent / Math.max(1, times.length),
    clusterCpuCoresUsed: spent / 1e6 / seconds,
    generatorCpuCoresUsed: (ownSpent.user + ownSpent.system) / 1e6 / seconds,
    p50LatencyMs: quantile(times, 0.5),
    p99LatencyMs: quantile(times, 0.99),
    failedPutCount,
  }
}
