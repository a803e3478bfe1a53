// Measures the cost of watching many swarms while 1,000 of them change per second. The cost is the CPU time
// of the listing thread, plus the increase in the other threads over a run without a watcher. The measurement
// fails if the watcher misses changes.

import { hkdfSync } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { join } from 'node:path'
import { until } from '@skep/testing/harness/wait.ts'
import { listingToken } from '@skep/wire/crypto/network-key.ts'
import { announceQuery } from '@skep/wire/tracker/http-tracker.ts'
import { cpuByThread, cpuMicroseconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import { sendRequests, type Target } from '../http/servers.ts'

/** Number of swarms that change per second. */
export const SWARM_CHANGES_PER_SECOND = 1000

export type WatchCost = {
  /** Number of swarms in the table. All are watched. */
  readonly swarmCount: number
  /** CPU cost of the watcher, as a fraction of a core. */
  readonly watcherCpuCores: number
  /** CPU cost of the announces that change the swarms, as a fraction of a core. */
  readonly announceCpuCores: number
}

const swarmInfoHash = (n: number): Uint8Array => {
  const bytes = Buffer.alloc(20, 7)
  bytes.writeUInt32BE(n)
  return bytes
}

/** Returns the HTTP request with which `peer` joins swarm `n`. */
function buildJoinRequest(n: number, peer: number): string {
  const fields = { uploaded: 0, downloaded: 0, left: 5, numwant: 0, event: 'started' } as const
  const peerId = Buffer.from(`-SK0100-${String(peer).padStart(12, '0')}`)
  const query = announceQuery({ ...fields, infoHash: swarmInfoHash(n), peerId, port: 1024 + peer })
  return `GET /announce?${query} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`
}

async function sendJoins(port: number, from: number, count: number, peer: number): Promise<void> {
  let n = from
  const { completedRequestCount } = await sendRequests(
    port,
    () => (n < from + count ? buildJoinRequest(n++, peer) : null),
    null,
  )
  if (completedRequestCount !== count)
    throw new Error(`only ${completedRequestCount} of ${count} announces of new peers got a response`)
}

/** Counts the swarms (field 3) in a stream of gRPC messages, which may be split at any byte. */
class UpdateCounter {
  swarmCount = 0
  private unparsedBytes = Buffer.alloc(0)

  onUpdate(chunk: Buffer): void {
    this.unparsedBytes = Buffer.concat([this.unparsedBytes, chunk])
    for (;;) {
      const end =
        this.unparsedBytes.length < 5 ? Number.POSITIVE_INFINITY : 5 + this.unparsedBytes.readUInt32BE(1)
      if (this.unparsedBytes.length < end) return
      this.countMessage(this.unparsedBytes.subarray(5, end))
      this.unparsedBytes = this.unparsedBytes.subarray(end)
    }
  }

  private countMessage(message: Buffer): void {
    for (let at = 0; at < message.length; ) {
      const tag = message[at++]!
      let length = 0
      for (let shift = 0; ; shift += 7) {
        const byte = message[at++]!
        length |= (byte & 127) << shift
        if (byte < 128) break
      }
      if ((tag & 7) === 2) at += length
      if (tag === 26) this.swarmCount++
    }
  }
}

/** Watches all swarms. `end` closes the session and resolves once it is closed. */
function watchAllSwarms(
  port: number,
  token: string,
): { readonly counter: UpdateCounter; end(): Promise<void> } {
  const counter = new UpdateCounter()
  const session = connect(`http://127.0.0.1:${port}`)
  const stream = session.request({
    ':method': 'POST',
    ':path': '/skep.tracker.v1.Tracker/WatchSwarms',
    'content-type': 'application/grpc',
    te: 'trailers',
    authorization: `Bearer ${token}`,
  })
  stream.on('data', (chunk: Buffer) => counter.onUpdate(chunk))
  stream.on('error', () => {})
  stream.end(Buffer.alloc(5))
  const end = () =>
    new Promise<void>((done) => {
      session.once('close', done)
      session.destroy()
    })
  return { counter, end }
}

type ThreadCpuMicroseconds = { readonly listingThread: number; readonly otherThreads: number }

/** Returns the CPU microseconds used by the listing thread and by all other threads. */
function readThreadCpu(pid: number): ThreadCpuMicroseconds {
  const listingThread = cpuByThread([pid]).get('listing') ?? 0
  return { listingThread, otherThreads: cpuMicroseconds([pid]) - listingThread }
}

/** Runs the measurement. `folder` contains the tracker's data directory. */
export async function measureWatchCost(
  { port, pid }: Target,
  folder: string,
  swarmCount: number,
  rounds: number,
  seconds: number,
): Promise<WatchCost> {
  const key = readFileSync(join(folder, 'data', 'network.key'), 'utf8').trim()
  const token = listingToken(key, hkdfSync)
  await sendJoins(port, 0, swarmCount, 1)
  let peer = 2
  /** Changes swarms for `length` seconds, and returns the CPU use as fractions of a core. */
  const load = async (length: number): Promise<ThreadCpuMicroseconds> => {
    const [before, startMs] = [readThreadCpu(pid), performance.now()]
    for (let second = 1; second <= length; second++) {
      await sendJoins(
        port,
        ((peer * SWARM_CHANGES_PER_SECOND) % swarmCount) | 0,
        SWARM_CHANGES_PER_SECOND,
        peer++,
      )
      await new Promise((done) => setTimeout(done, Math.max(0, startMs + second * 1000 - performance.now())))
    }
    const [now, microseconds] = [readThreadCpu(pid), (performance.now() - startMs) * 1000]
    return {
      listingThread: (now.listingThread - before.listingThread) / microseconds,
      otherThreads: (now.otherThreads - before.otherThreads) / microseconds,
    }
  }
  await load(1)
  const [without, withWatcher]: [ThreadCpuMicroseconds[], ThreadCpuMicroseconds[]] = [[], []]
  for (let round = 0; round < rounds; round++) {
    without.push(await load(seconds))
    const { counter, end } = watchAllSwarms(port, token)
    await until('the watcher is notified', 60_000, () => counter.swarmCount >= swarmCount)
    const before = counter.swarmCount
    withWatcher.push(await load(seconds))
    await until(
      'the watcher is notified',
      60_000,
      () => counter.swarmCount >= before + seconds * SWARM_CHANGES_PER_SECOND,
    )
    await end()
  }
  const announceCpuCores = median(without.map(({ otherThreads }) => otherThreads))
  // Noise can make the difference slightly negative.
  const more = Math.max(0, median(withWatcher.map(({ otherThreads }) => otherThreads)) - announceCpuCores)
  return {
    swarmCount,
    watcherCpuCores: median(withWatcher.map(({ listingThread }) => listingThread)) + more,
    announceCpuCores,
  }
}
