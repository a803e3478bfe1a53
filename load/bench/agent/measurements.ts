// The measurements of the agent benchmark: transfers with different numbers of seeders and leechers, memory
// use, idle torrents, many slow peers and hostile peers. If a client fails, its row holds the reason.

import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { seeded } from '../../generator/random.ts'
import { anonymousBytes, processSeconds } from '../../stats/process-cost.ts'
import { median } from '../../stats/statistics.ts'
import type { Contender } from './clients.ts'
import { type Content, makeContent } from './content.ts'
import { type Shape, startClient, type TransferContext, type TransferResult, transfer } from './transfer.ts'

export type Settings = {
  readonly world: TransferContext
  readonly rounds: number
  readonly seed: number
  readonly say: (line: string) => void
}

export type ContenderResult = {
  readonly name: string
  readonly failed: string | undefined
  /** One result per round, or undefined for a round that failed. */
  readonly rounds: readonly (TransferResult | undefined)[]
  readonly medians: TransferResult
}

export type ShapeRow = { readonly name: string; readonly standings: readonly ContenderResult[] }

/** File size for the memory measurement. The piece size is what clients typically choose for it. */
const LARGE_BYTES = 4 * 2 ** 30
const LARGE_PIECE_BYTES = 4 << 20
const IDLE_TORRENTS = 1000
const IDLE_BYTES = 64 * 1024
const IDLE_SETTLE_MS = 5000
const IDLE_MS = 20_000
const SEEDED_MS = 180_000
const CROWD = 200
/** Bytes per second of each slow peer. Together they match one fast peer. */
const CROWD_RATE = 1_000_000

const medians = (rounds: readonly TransferResult[]): TransferResult => {
  const of = (pick: (one: TransferResult) => number): number => median(rounds.map(pick))
  return {
    megabytesPerSecond: of((one) => one.megabytesPerSecond),
    leecherCpu: of((one) => one.leecherCpu),
    seederCpu: of((one) => one.seederCpu),
    anonymousBytes: of((one) => one.anonymousBytes),
    carried: of((one) => one.carried),
  }
}

/** Measures one transfer layout. Each round runs every client once, in random order. */
export async function shapeRow(
  name: string,
  contenders: readonly Contender[],
  content: Content,
  shape: Shape,
  { world, rounds, seed, say }: Settings,
): Promise<ShapeRow> {
  const random = seeded(seed)
  const results = new Map<Contender, (TransferResult | undefined)[]>(contenders.map((one) => [one, []]))
  const failures = new Map<Contender, string>()
  for (let round = 0; round < rounds; round++) {
    const order = [...contenders]
    for (let i = order.length - 1; i > 0; i--) {
      const j = random.below(i + 1)
      ;[order[i], order[j]] = [order[j]!, order[i]!]
    }
    for (const contender of order) {
      const done = await transfer(world, contender, content, shape).catch((error: Error) => {
        failures.set(contender, error.message)
        say(`${name}: ${contender.name} failed: ${error.message}`)
        return undefined
      })
      results.get(contender)!.push(done)
      if (done === undefined) continue
      const { megabytesPerSecond: speed, leecherCpu, seederCpu } = done
      const cost = `${leecherCpu.toFixed(2)} and ${seederCpu.toFixed(2)} CPU-s/GB`
      say(`${name}, round ${round + 1} of ${rounds}: ${contender.name} ${speed.toFixed(0)} MB/s, ${cost}`)
    }
  }
  const standings = contenders.map((contender) => {
    const all = results.get(contender)!
    const succeeded = all.filter((one) => one !== undefined)
    const failed = succeeded.length > rounds / 2 ? undefined : failures.get(contender)
    return { name: contender.name, failed, rounds: all, medians: medians(succeeded) }
  })
  return { name, standings }
}

/** Measures memory use while downloading 4 GiB, for up to three rounds. */
export async function memoryRow(
  contenders: readonly Contender[],
  announce: string,
  settings: Settings,
): Promise<ShapeRow> {
  const folder = join(settings.world.folder, 'large')
  mkdirSync(folder)
  try {
    const content = makeContent(folder, 'large.bin', LARGE_BYTES, LARGE_PIECE_BYTES, announce)
    const few = { ...settings, rounds: Math.min(settings.rounds, 3) }
    return await shapeRow('leeching 4 GiB', contenders, content, { seeders: 1, leechers: 1 }, few)
  } finally {
    rmSync(folder, { recursive: true })
  }
}

export type IdleRow = {
  readonly name: string
  readonly failed?: string
  /** Anonymous memory in addition to that of the same client with no torrents. */
  readonly moreBytes: number
  /** CPU use while idle, as a fraction of one core. */
  readonly cores: number
}

/** Measures the cost of seeding 1,000 small idle torrents. */
export async function idleRow(
  contenders: readonly Contender[],
  announce: string,
  { world, say }: Settings,
): Promise<IdleRow[]> {
  const folder = join(world.folder, 'idle')
  mkdirSync(folder)
  const contents = Array.from({ length: IDLE_TORRENTS }, (_, i) =>
    makeContent(folder, `idle-${i}.bin`, IDLE_BYTES, IDLE_BYTES, announce),
  )
  const rows: IdleRow[] = []
  const watch = async (contender: Contender, some: readonly Content[]): Promise<[number, number]> => {
    world.tracker.forget()
    const { server, place } = await startClient(world, contender, some, {
      number: 2,
      port: world.nextPort(),
      folder,
    })
    try {
      const end = performance.now() + SEEDED_MS
      while (world.tracker.seeded(place.port) < some.length) {
        if (!server.alive()) throw new Error(await server.exited)
        if (performance.now() > end) throw new Error(`the client seeds only ${world.tracker.seeded(place.port)} of the torrents`)
        await sleep(100)
      }
      await sleep(IDLE_SETTLE_MS)
      const before = processSeconds(server.pid)
      await sleep(IDLE_MS)
      return [anonymousBytes(server.pid), (processSeconds(server.pid) - before) / (IDLE_MS / 1000)]
    } finally {
      await server.stop()
      rmSync(place.home, { recursive: true, force: true })
    }
  }
  for (const contender of contenders) {
    const { name } = contender
    try {
      const [none] = await watch(contender, [])
      const [many, cores] = await watch(contender, contents)
      rows.push({ name, moreBytes: many - none, cores })
      say(
        `idle: ${name} ${((many - none) / 1e6).toFixed(0)} MB more, ${(cores * 100).toFixed(2)} % of a core`,
      )
    } catch (error) {
      rows.push({ name, failed: (error as Error).message, moreBytes: Number.NaN, cores: Number.NaN })
      say(`idle: ${name} failed: ${(error as Error).message}`)
    }
  }
  rmSync(folder, { recursive: true })
  return rows
}

/** Measures the same download from one fast peer and from many slow peers. */
export async function crowdRows(
  contenders: readonly Contender[],
  content: Content,
  settings: Settings,
): Promise<{ one: ShapeRow; crowd: ShapeRow }> {
  const from = (count: number, rate?: number): Shape => ({
    seeders: 0,
    leechers: 1,
    played: [{ way: 'honest', count, ...(rate === undefined ? {} : { rate }) }],
  })
  return {
    one: await shapeRow('from one peer', contenders, content, from(1), settings),
    crowd: await shapeRow(`from ${CROWD} slow peers`, contenders, content, from(CROWD, CROWD_RATE), settings),
  }
}

/** The hostile behaviors that slow a download most. `npm run e2e -- hostile` tests all of them. */
const HOSTILE = ['garbage', 'garbage-64', 'unasked', 'silent', 'loris', 'flood', 'extensions'] as const
const HOSTILE_EACH = 3

/**
 * Measures a download from one honest peer, alone and together with `HOSTILE_EACH` peers of each hostile
 * behavior.
 */
export async function hostileRows(
  contenders: readonly Contender[],
  content: Content,
  settings: Settings,
): Promise<ShapeRow[]> {
  const honest = { way: 'honest', count: 1 }
  const rows: ShapeRow[] = []
  for (const way of [undefined, ...HOSTILE]) {
    const played = way === undefined ? [honest] : [honest, { way, count: HOSTILE_EACH }]
    const name = way === undefined ? 'an honest peer alone' : `with ${HOSTILE_EACH} peers of type ${way}`
    rows.push(await shapeRow(name, contenders, content, { seeders: 0, leechers: 1, played }, settings))
  }
  return rows
}
