// The measurements of the agent benchmark: transfers with different numbers of seeders and leechers, memory
// use, idle torrents, many slow peers and hostile peers. If a client fails, its row holds the reason.

import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { seededRandom } from '../../generator/random.ts'
import { anonymousBytes, processCpuSeconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import type { BenchClient } from './clients.ts'
import { type Content, makeContent } from './content.ts'
import {
  measureTransfer,
  type SwarmComposition,
  startClient,
  type TransferContext,
  type TransferResult,
} from './transfer.ts'

export type Settings = {
  /** The working directory, tracker and port allocator that all transfers share. */
  readonly transferContext: TransferContext
  readonly rounds: number
  readonly seed: number
  readonly print: (line: string) => void
}

export type ClientResult = {
  readonly name: string
  readonly failureReason: string | undefined
  /** One result per round, or undefined for a round that failed. */
  readonly rounds: readonly (TransferResult | undefined)[]
  readonly medians: TransferResult
}

export type TransferScenarioResult = {
  readonly name: string
  readonly clientResults: readonly ClientResult[]
}

/** File size for the memory measurement. The piece size is what clients typically choose for it. */
const LARGE_TORRENT_BYTES = 4 * 2 ** 30
const LARGE_PIECE_BYTES = 4 << 20
const IDLE_TORRENTS = 1000
const IDLE_TORRENT_BYTES = 64 * 1024
const IDLE_SETTLE_MS = 5000
const IDLE_MEASURE_MS = 20_000
const SEEDING_TIMEOUT_MS = 180_000
const SLOW_PEERS = 200
/** Bytes per second of each slow peer. Together they match one fast peer. */
const SLOW_PEER_BYTES_PER_SECOND = 1_000_000

const medianTransferResult = (rounds: readonly TransferResult[]): TransferResult => {
  const of = (pick: (one: TransferResult) => number): number => median(rounds.map(pick))
  return {
    megabytesPerSecond: of((one) => one.megabytesPerSecond),
    leecherCpuSecondsPerGb: of((one) => one.leecherCpuSecondsPerGb),
    seederCpuSecondsPerGb: of((one) => one.seederCpuSecondsPerGb),
    peakAnonymousMemoryBytes: of((one) => one.peakAnonymousMemoryBytes),
    wireBytesPerContentByte: of((one) => one.wireBytesPerContentByte),
  }
}

/** Measures one transfer layout. Each round runs every client once, in random order. */
export async function measureSwarmShape(
  name: string,
  clients: readonly BenchClient[],
  content: Content,
  shape: SwarmComposition,
  { transferContext, rounds, seed, print }: Settings,
): Promise<TransferScenarioResult> {
  const random = seededRandom(seed)
  const results = new Map<BenchClient, (TransferResult | undefined)[]>(clients.map((one) => [one, []]))
  const failures = new Map<BenchClient, string>()
  for (let round = 0; round < rounds; round++) {
    const order = [...clients]
    for (let i = order.length - 1; i > 0; i--) {
      const j = random.below(i + 1)
      ;[order[i], order[j]] = [order[j]!, order[i]!]
    }
    for (const client of order) {
      const done = await measureTransfer(transferContext, client, content, shape).catch((error: Error) => {
        failures.set(client, error.message)
        print(`${name}: ${client.name} failed: ${error.message}`)
        return undefined
      })
      results.get(client)!.push(done)
      if (done === undefined) continue
      const { megabytesPerSecond: speed, leecherCpuSecondsPerGb, seederCpuSecondsPerGb } = done
      const cost = `${leecherCpuSecondsPerGb.toFixed(2)} and ${seederCpuSecondsPerGb.toFixed(2)} CPU-s/GB`
      print(`${name}, round ${round + 1} of ${rounds}: ${client.name} ${speed.toFixed(0)} MB/s, ${cost}`)
    }
  }
  const standings = clients.map((client) => {
    const all = results.get(client)!
    const succeeded = all.filter((one) => one !== undefined)
    const failureReason = succeeded.length > rounds / 2 ? undefined : failures.get(client)
    return { name: client.name, failureReason, rounds: all, medians: medianTransferResult(succeeded) }
  })
  return { name, clientResults: standings }
}

/** Measures memory use while downloading 4 GiB, for up to three rounds. */
export async function measureMemory(
  clients: readonly BenchClient[],
  announce: string,
  settings: Settings,
): Promise<TransferScenarioResult> {
  const folder = join(settings.transferContext.folder, 'large')
  mkdirSync(folder)
  try {
    const content = makeContent(folder, 'large.bin', LARGE_TORRENT_BYTES, LARGE_PIECE_BYTES, announce)
    const few = { ...settings, rounds: Math.min(settings.rounds, 3) }
    return await measureSwarmShape('leeching 4 GiB', clients, content, { seeders: 1, leechers: 1 }, few)
  } finally {
    rmSync(folder, { recursive: true })
  }
}

export type IdleTorrentCost = {
  readonly name: string
  readonly failureReason?: string
  /** Anonymous memory in addition to that of the same client with no torrents. */
  readonly extraMemoryBytes: number
  /** CPU use while idle, as a fraction of one core. */
  readonly cpuCoresUsed: number
}

/** Measures the cost of seeding 1,000 small idle torrents. */
export async function measureIdleCost(
  clients: readonly BenchClient[],
  announce: string,
  { transferContext, print }: Settings,
): Promise<IdleTorrentCost[]> {
  const folder = join(transferContext.folder, 'idle')
  mkdirSync(folder)
  const contents = Array.from({ length: IDLE_TORRENTS }, (_, i) =>
    makeContent(folder, `idle-${i}.bin`, IDLE_TORRENT_BYTES, IDLE_TORRENT_BYTES, announce),
  )
  const rows: IdleTorrentCost[] = []
  const watch = async (client: BenchClient, some: readonly Content[]): Promise<[number, number]> => {
    transferContext.tracker.clearSwarms()
    const { clientProcess, setup } = await startClient(transferContext, client, some, {
      addressOctet: 2,
      port: transferContext.nextPort(),
      folder,
    })
    try {
      const end = performance.now() + SEEDING_TIMEOUT_MS
      while (transferContext.tracker.countSeededTorrents(setup.port) < some.length) {
        if (!clientProcess.alive()) throw new Error(await clientProcess.exited)
        if (performance.now() > end)
          throw new Error(
            `the client seeds only ${transferContext.tracker.countSeededTorrents(setup.port)} of the torrents`,
          )
        await sleep(100)
      }
      await sleep(IDLE_SETTLE_MS)
      const before = processCpuSeconds(clientProcess.pid)
      await sleep(IDLE_MEASURE_MS)
      return [
        anonymousBytes(clientProcess.pid),
        (processCpuSeconds(clientProcess.pid) - before) / (IDLE_MEASURE_MS / 1000),
      ]
    } finally {
      await clientProcess.stop()
      rmSync(setup.stateDir, { recursive: true, force: true })
    }
  }
  for (const client of clients) {
    const { name } = client
    try {
      const [none] = await watch(client, [])
      const [many, cpuCoresUsed] = await watch(client, contents)
      rows.push({ name, extraMemoryBytes: many - none, cpuCoresUsed })
      print(
        `idle: ${name} ${((many - none) / 1e6).toFixed(0)} MB more, ${(cpuCoresUsed * 100).toFixed(2)} % of a core`,
      )
    } catch (error) {
      rows.push({
        name,
        failureReason: (error as Error).message,
        extraMemoryBytes: Number.NaN,
        cpuCoresUsed: Number.NaN,
      })
      print(`idle: ${name} failed: ${(error as Error).message}`)
    }
  }
  rmSync(folder, { recursive: true })
  return rows
}

/** Measures the same download from one fast peer and from many slow peers. */
export async function measureWithSlowPeers(
  clients: readonly BenchClient[],
  content: Content,
  settings: Settings,
): Promise<{ fromOneFastPeer: TransferScenarioResult; fromManySlowPeers: TransferScenarioResult }> {
  const from = (count: number, rate?: number): SwarmComposition => ({
    seeders: 0,
    leechers: 1,
    simulatedPeers: [{ behavior: 'honest', count, ...(rate === undefined ? {} : { rate }) }],
  })
  return {
    fromOneFastPeer: await measureSwarmShape('from one peer', clients, content, from(1), settings),
    fromManySlowPeers: await measureSwarmShape(
      `from ${SLOW_PEERS} slow peers`,
      clients,
      content,
      from(SLOW_PEERS, SLOW_PEER_BYTES_PER_SECOND),
      settings,
    ),
  }
}

/** The hostile behaviors that slow a download most. `npm run e2e -- hostile` tests all of them. */
const HOSTILE_BEHAVIORS = [
  'garbage',
  'garbage-64',
  'unasked',
  'silent',
  'loris',
  'flood',
  'extensions',
] as const
const PEERS_PER_HOSTILE_BEHAVIOR = 3

/**
 * Measures a download from one honest peer, alone and together with `PEERS_PER_HOSTILE_BEHAVIOR` peers of
 * each hostile behavior.
 */
export async function measureWithHostilePeers(
  clients: readonly BenchClient[],
  content: Content,
  settings: Settings,
): Promise<TransferScenarioResult[]> {
  const honest = { behavior: 'honest', count: 1 }
  const rows: TransferScenarioResult[] = []
  for (const behavior of [undefined, ...HOSTILE_BEHAVIORS]) {
    const simulatedPeers =
      behavior === undefined ? [honest] : [honest, { behavior, count: PEERS_PER_HOSTILE_BEHAVIOR }]
    const name =
      behavior === undefined
        ? 'an honest peer alone'
        : `with ${PEERS_PER_HOSTILE_BEHAVIOR} peers of type ${behavior}`
    rows.push(
      await measureSwarmShape(name, clients, content, { seeders: 0, leechers: 1, simulatedPeers }, settings),
    )
  }
  return rows
}
