// Prepares the servers for a benchmark. Starts them all, loads the same peer population into each, and
// verifies their responses. A server that fails verification is excluded from the measurements.

import { setTimeout as sleep } from 'node:timers/promises'
import { Generator } from '../../generator/generator.ts'
import { type Measurement, measureWorkload } from '../../generator/measure.ts'
import {
  buildModel,
  maxSwarmSize,
  type PeerPopulation,
  type PopulationShape,
  peersBySocket,
  type SourceLayout,
  swarmSizeOf,
} from '../../generator/model.ts'
import type { Workload } from '../../generator/sender.ts'
import { defaultSources, openSources } from '../../generator/target.ts'
import { countFaults } from '../../generator/verify.ts'
import { cpuMicroseconds, residentBytes } from '../../stats/process-cost.ts'
import { formatWithSuffix } from '../../stats/table.ts'
import { type BenchServer, ECHO, type RunningServer, SKEP, type StartOptions } from './servers.ts'

/**
 * Number of generator sockets. With more than `MAX_IN_FLIGHT_PER_SOCKET` requests in flight on each, the
 * small receive buffers of some servers overflow.
 */
const SOURCE_SOCKET_COUNT = 8
const MAX_IN_FLIGHT_PER_SOCKET = 24
const PRELOAD_WINDOW = 32
/**
 * Maximum number of announces in flight while Skep is filled with the initial peers. Each new peer waits for
 * a disk write, and its receive buffer can hold this many.
 */
const SKEP_PRELOAD_WINDOW = 4096
/** Slowest tolerated rate of adding the initial peers, in peers per millisecond. */
const MIN_PRELOAD_PER_MS = 10
const PROGRESS_INTERVAL_MS = 20_000
/**
 * A server is idle after `IDLE_POLLS` consecutive polls at this interval in which it uses less than
 * `IDLE_CPU_SHARE` of a core.
 */
const IDLE_POLL_MS = 500
const IDLE_POLLS = 3
const IDLE_CPU_SHARE = 0.05
const MAX_IDLE_POLLS = 60
/** Skep returns freed memory to the OS every ten seconds, even when it is empty. */
const MEMORY_RELEASE_MS = 11_000
/**
 * About 110 s after startup, V8 releases 80 MB of heap. If loading may last that long, wait this time before
 * both measurements, or the peers would appear to use 80 MB less.
 */
const HEAP_SHRINK_WAIT_MS = 140_000
const LONG_LOAD_PEERS = 2_000_000
export const READY_TIMEOUT_MS = 30_000
const MAX_RESPONSE_BYTES = 2048
/** Duration of the verification run. */
const VERIFICATION_MS = 1000
const PEERS_TOLERANCE = 0.1
const MIN_DIVERSITY = 0.9
const DIVERSITY_SAMPLES = 400
const MAX_LOSS_FRACTION = 0.01

export type MeasuredServer = {
  readonly runningServer: RunningServer
  readonly generator: Generator
  readonly bytesPerPeer: number
  readonly cpuUsPerPreloadedPeer: number
  readonly peersPerAnnounce: number
  /** The reason why this server is excluded, or undefined if it passed. */
  readonly failureReason: string | undefined
}

/** A set of servers preloaded with the same peers. They keep running until `stop`. */
export type ServerSet = {
  readonly model: PeerPopulation
  readonly servers: MeasuredServer[]
  stop(): Promise<void>
}

export const baseWorkload = (numwant: number): Workload => ({
  mix: [1000, 10, 1],
  joinsPermille: 0,
  numwant,
  window: MAX_IN_FLIGHT_PER_SOCKET,
  rate: 0,
  burst: 1,
  timeoutMs: 1000,
  verify: true,
})

/** Returns the average number of peers in a correct response: all others in the swarm, up to `numwant`. */
function expectedPeers(model: PeerPopulation, numwant: number): number {
  let sum = 0
  for (let t = 0; t < model.shape.torrents; t++) {
    const size = swarmSizeOf(model, t)
    sum += size * Math.min(numwant, Math.max(0, size - 1))
  }
  return sum / model.shape.peers
}

export type ServerSetOptions = Omit<StartOptions, 'model' | 'peersPerEchoResponse'> & {
  readonly folder: string
  readonly print: (line: string) => void
  /**
   * True if memory use is being measured. It is then read only after freed memory has been returned to the
   * OS.
   */
  readonly measuresMemory?: boolean
  /** The requests that verify each server. Defaults to `baseWorkload`. */
  readonly workload?: Workload
}

/** Starts, loads and verifies the servers one after another. */
export async function openServerSet(
  clients: readonly BenchServer[],
  shape: PopulationShape,
  numwant: number,
  options: ServerSetOptions,
): Promise<ServerSet> {
  const model = buildModel(shape)
  // Each peer of a swarm needs a distinct address and port.
  const needed = Math.ceil(
    swarmSizeOf(model, model.largestTorrentIndex) / maxSwarmSize({ addressCount: 1, socketCount: 1 }),
  )
  const sources = Math.max(SOURCE_SOCKET_COUNT, needed)
  const homes: SourceLayout = { addressCount: sources, socketCount: sources }
  const lists = peersBySocket(model, homes)
  const servers: MeasuredServer[] = []
  const expected = expectedPeers(model, numwant)
  const stop = async (): Promise<void> => {
    for (const { generator, runningServer } of servers) {
      generator.close()
      await runningServer.server.stop()
    }
  }
  for (const client of clients) {
    const running = await client.start(options.folder, {
      ...options,
      model,
      peersPerEchoResponse: Math.round(expected),
    })
    const generator = await openGenerator(running, model, lists)
    const server = await loadAndVerify(running, generator, expected, numwant, options)
    servers.push(server)
    if (server.failureReason !== undefined) await running.server.stop()
    options.print(`${running.name}: ${server.failureReason ?? 'ready'}`)
  }
  return { model, servers, stop }
}

async function openGenerator(
  { port, wrapSockets }: RunningServer,
  model: PeerPopulation,
  peerIndexesBySocket: Uint32Array[],
): Promise<Generator> {
  const target = { address: '127.0.0.1', port, family: 4 as const }
  const sources = await defaultSources(target, peerIndexesBySocket.length)
  const { sockets, sourceLayout, sourceAddressBytes } = await openSources(target, sources, {
    engine: 'auto',
    maxResponseBytes: MAX_RESPONSE_BYTES,
  })
  return new Generator(wrapSockets?.(sockets) ?? sockets, model, {
    sourceLayout,
    family: 4,
    sourceAddressBytes,
    isTrackerPreloaded: false,
    seed: 1,
    peerIndexesBySocket,
  })
}

async function loadAndVerify(
  runningServer: RunningServer,
  generator: Generator,
  expected: number,
  numwant: number,
  { print, measuresMemory, workload }: ServerSetOptions,
): Promise<MeasuredServer> {
  const { server, name } = runningServer
  const none = {
    runningServer,
    generator,
    bytesPerPeer: Number.NaN,
    cpuUsPerPreloadedPeer: Number.NaN,
    peersPerAnnounce: 0,
  }
  const gone = server.exited.then((reason) => ({ reason }))
  const missing = await Promise.race([generator.connect(READY_TIMEOUT_MS), gone])
  if (typeof missing === 'object') return { ...none, failureReason: missing.reason }
  if (missing > 0) return { ...none, failureReason: 'the server did not respond to connect requests' }
  const work = { ...(workload ?? baseWorkload(numwant)), verify: name !== ECHO }
  if (name === ECHO) {
    generator.expectedSwarms.markPopulationPreloaded()
    return { ...none, failureReason: undefined }
  }
  // Measure the baseline memory before the first peer.
  const peers = generator.model.shape.peers
  const settleMs =
    measuresMemory !== true ? 0 : peers > LONG_LOAD_PEERS ? HEAP_SHRINK_WAIT_MS : MEMORY_RELEASE_MS
  await waitUntilIdle(server.pid, settleMs)
  // The connection IDs may have expired during the wait.
  await generator.connect(READY_TIMEOUT_MS)
  const before = residentBytes([server.pid])
  const startedAt = performance.now()
  const cpuBefore = cpuMicroseconds([server.pid])
  const left = await preloadPopulation(name, generator, work, print)
  const cpu = cpuMicroseconds([server.pid]) - cpuBefore
  print(`${name}: loaded ${peers} peers in ${((performance.now() - startedAt) / 1000).toFixed(1)} s`)
  await waitUntilIdle(server.pid, settleMs)
  const bytesPerPeer = (residentBytes([server.pid]) - before) / peers
  const loaded = { ...none, bytesPerPeer, cpuUsPerPreloadedPeer: cpu / peers }
  if (left > 0) return { ...loaded, failureReason: `${left} peers were never acknowledged` }
  await generator.connect(READY_TIMEOUT_MS)
  const checked = await measureWorkload(generator, work, {
    warmUpMs: 500,
    durationMs: VERIFICATION_MS,
    pids: [server.pid],
  })
  const diversity = numwant > 0 ? await generator.measurePeerDiversity(DIVERSITY_SAMPLES, numwant) : 1
  const failureReason = exclusionReason(checked, diversity, expected)
  return { ...loaded, peersPerAnnounce: checked.peersPerAnnounce, failureReason }
}

/**
 * Waits until a process is idle, and then `settleMs` more, so that temporary memory for compilation and
 * snapshots is not counted.
 */
async function waitUntilIdle(pid: number, settleMs: number): Promise<void> {
  for (let polls = 0, idle = 0; polls < MAX_IDLE_POLLS && idle < IDLE_POLLS; polls++) {
    const before = cpuMicroseconds([pid])
    await sleep(IDLE_POLL_MS)
    idle = cpuMicroseconds([pid]) - before < IDLE_POLL_MS * 1000 * IDLE_CPU_SHARE ? idle + 1 : 0
  }
  await sleep(settleMs)
}

/** Announces the whole population. Returns the number of peers that were never acknowledged. */
function preloadPopulation(
  name: string,
  generator: Generator,
  work: Workload,
  print: (line: string) => void,
): Promise<number> {
  const { peers } = generator.model.shape
  const window = name.startsWith(SKEP)
    ? Math.ceil(SKEP_PRELOAD_WINDOW / generator.sockets.socketCount)
    : PRELOAD_WINDOW
  let lastProgressMs = performance.now()
  const progress = (done: number): void => {
    if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) return
    lastProgressMs = performance.now()
    print(`${name}: ${formatWithSuffix(done)} of ${formatWithSuffix(peers)} peers`)
  }
  const loading = { ...work, window, numwant: 0 }
  return generator.preload(loading, progress, Math.max(120_000, peers / MIN_PRELOAD_PER_MS))
}

/**
 * Returns the reason to exclude a server, or undefined. Wrong or empty responses would make it look unfairly
 * fast.
 */
function exclusionReason(checked: Measurement, diversity: number, expected: number): string | undefined {
  const kinds = Object.entries(checked.tally).filter(([, count]) => count > 0)
  if (countFaults(checked.tally) > 0)
    return `wrong responses: ${kinds.map(([kind, count]) => `${kind} ${count}`).join(', ')}`
  if (checked.responses === 0) return 'the server did not respond'
  if (checked.loss > MAX_LOSS_FRACTION)
    return `${(checked.loss * 100).toFixed(2)} % of the responses were lost`
  if (expected > 0 && Math.abs(checked.peersPerAnnounce / expected - 1) > PEERS_TOLERANCE)
    return `${checked.peersPerAnnounce.toFixed(1)} peers per announce, expected ${expected.toFixed(1)}`
  if (diversity < MIN_DIVERSITY)
    return `the server keeps returning the same peers (diversity ${diversity.toFixed(2)})`
  return undefined
}
