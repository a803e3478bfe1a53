// The field of a benchmark: contenders all alive at once, the same population in each, checked before they
// count. Refuses: a place in the rounds to whoever fails the checks.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Work } from '../udp/asks.ts'
import { Generator } from '../udp/generator.ts'
import {
  buildModel,
  type Homes,
  type Model,
  peersBySocket,
  type Shape,
  sizeOf,
  swarmLimit,
} from '../udp/model.ts'
import { defaultSources, openSources } from '../udp/target.ts'
import { faultsOf } from '../udp/verify.ts'
import { type Contender, ECHO, OURS, type Running, type StartOptions } from './contenders.ts'
import { type Measured, measure } from './measure.ts'
import { cpuMicroseconds, residentBytes } from './process-cost.ts'
import { short } from './table.ts'

/**
 * Sources of the generator, and requests outstanding on each; more overflow the small receive buffers of
 * some.
 */
const SOURCES = 8
const WINDOW = 24
const PRELOAD_WINDOW = 32
/** Of all sources together, at ours: its answers wait for a disk, and its buffer has room for them. */
const OUR_PRELOAD_WINDOW = 4096
/** A preload may be as slow as this, and says so often how far it is. */
const PRELOAD_LEAST_PER_MS = 10
const PROGRESS_MS = 20_000
/** At rest: so many looks in a row with at most this share of a core; it is waited for as long as this. */
const REST_LOOK_MS = 500
const REST_LOOKS = 3
const REST_SHARE = 0.05
const REST_MOST_LOOKS = 60
/** Ours gives freed memory back every ten seconds, the empty server's, too. */
const GIVEN_BACK_MS = 11_000
/**
 * Some 110 s after a start V8 gives back 80 MB of its heaps. Where loading may last beyond that, it is waited
 * for at both ends, or it would seem that the peers took that much less.
 */
const HEAPS_SHRUNK_MS = 140_000
const LONG_LOAD_PEERS = 2_000_000
export const READY_MS = 30_000
const ANSWER_BYTES = 2048
/** Checks before a contender counts. */
const CHECK_MS = 1000
const PEERS_TOLERANCE = 0.1
const DIVERSITY_LEAST = 0.9
const DIVERSITY_ANSWERS = 400
const LOSS_MOST = 0.01

export type Entrant = {
  readonly running: Running
  readonly generator: Generator
  readonly bytesPerPeer: number
  readonly insertUs: number
  readonly peersPerAnnounce: number
  /** Why it gets no number. */
  readonly failed: string | undefined
}

/** A population loaded into contenders that stay alive until `stop`. */
export type Field = {
  readonly model: Model
  readonly entrants: Entrant[]
  stop(): Promise<void>
}

export const baseWork = (numwant: number): Work => ({
  mix: [1000, 10, 1],
  joinsPermille: 0,
  numwant,
  window: WINDOW,
  rate: 0,
  burst: 1,
  timeoutMs: 1000,
  verify: true,
})

/** Peers an honest tracker returns on average: all others of the swarm, at most `numwant`. */
function expectedPeers(model: Model, numwant: number): number {
  let sum = 0
  for (let t = 0; t < model.shape.torrents; t++) {
    const size = sizeOf(model, t)
    sum += size * Math.min(numwant, Math.max(0, size - 1))
  }
  return sum / model.shape.peers
}

export type FieldOptions = Omit<StartOptions, 'model' | 'echoPeers'> & {
  readonly folder: string
  readonly say: (line: string) => void
  /** Ours' memory counts: it is read when what was freed has been given back. */
  readonly weighed?: boolean
}

/** Starts the contenders one after the other, loads and checks each. */
export async function openField(
  contenders: readonly Contender[],
  shape: Shape,
  numwant: number,
  options: FieldOptions,
): Promise<Field> {
  const model = buildModel(shape)
  // Each peer of a swarm has an address and port of its own.
  const needed = Math.ceil(sizeOf(model, model.largest) / swarmLimit({ addresses: 1, sockets: 1 }))
  const sources = Math.max(SOURCES, needed)
  const homes: Homes = { addresses: sources, sockets: sources }
  const lists = peersBySocket(model, homes)
  const entrants: Entrant[] = []
  const expected = expectedPeers(model, numwant)
  const stop = async (): Promise<void> => {
    for (const { generator, running } of entrants) {
      generator.close()
      await running.server.stop()
    }
  }
  for (const contender of contenders) {
    const running = await contender.start(options.folder, {
      ...options,
      model,
      echoPeers: Math.round(expected),
    })
    const generator = await openGenerator(running.port, model, lists)
    const entrant = await enter(running, generator, expected, numwant, options)
    entrants.push(entrant)
    if (entrant.failed !== undefined) await running.server.stop()
    options.say(`${running.name}: ${entrant.failed ?? 'ready'}`)
  }
  return { model, entrants, stop }
}

async function openGenerator(port: number, model: Model, lists: Uint32Array[]): Promise<Generator> {
  const target = { address: '127.0.0.1', port, family: 4 as const }
  const sources = await defaultSources(target, lists.length)
  const { io, homes, raw } = await openSources(target, sources, { engine: 'auto', answerBytes: ANSWER_BYTES })
  return new Generator(io, model, { homes, family: 4, raw, loaded: false, seed: 1, lists })
}

async function enter(
  running: Running,
  generator: Generator,
  expected: number,
  numwant: number,
  { say, weighed }: FieldOptions,
): Promise<Entrant> {
  const { server, name } = running
  const none = { running, generator, bytesPerPeer: Number.NaN, insertUs: Number.NaN, peersPerAnnounce: 0 }
  const gone = server.ended.then((why) => ({ why }))
  const missing = await Promise.race([generator.connect(READY_MS), gone])
  if (typeof missing === 'object') return { ...none, failed: missing.why }
  if (missing > 0) return { ...none, failed: 'did not answer connects' }
  const work = { ...baseWork(numwant), verify: name !== ECHO }
  if (name === ECHO) {
    generator.swarms.assumeLoaded()
    return { ...none, failed: undefined }
  }
  // What it holds before the first peer is not the peers'.
  const peers = generator.model.shape.peers
  const settleMs = weighed !== true ? 0 : peers > LONG_LOAD_PEERS ? HEAPS_SHRUNK_MS : GIVEN_BACK_MS
  await atRest(server.pid, settleMs)
  // A rest may outlast the connection IDs.
  await generator.connect(READY_MS)
  const before = residentBytes([server.pid])
  const began = performance.now()
  const cpuBefore = cpuMicroseconds([server.pid])
  const left = await preload(name, generator, work, say)
  const cpu = cpuMicroseconds([server.pid]) - cpuBefore
  say(`${name}: loaded ${peers} peers in ${((performance.now() - began) / 1000).toFixed(1)} s`)
  await atRest(server.pid, settleMs)
  const bytesPerPeer = (residentBytes([server.pid]) - before) / peers
  const loaded = { ...none, bytesPerPeer, insertUs: cpu / peers }
  if (left > 0) return { ...loaded, failed: `never acknowledged ${left} peers` }
  await generator.connect(READY_MS)
  const checked = await measure(generator, work, { warmMs: 500, ms: CHECK_MS, pids: [server.pid] })
  const diversity = numwant > 0 ? await generator.diversity(DIVERSITY_ANSWERS, numwant) : 1
  const failed = judge(checked, diversity, expected)
  return { ...loaded, peersPerAnnounce: checked.peersPerAnnounce, failed }
}

/**
 * Until a process has nearly nothing to do any more: compilation, snapshots and their copies are not what it
 * holds.
 */
async function atRest(pid: number, settleMs: number): Promise<void> {
  for (let looks = 0, idle = 0; looks < REST_MOST_LOOKS && idle < REST_LOOKS; looks++) {
    const before = cpuMicroseconds([pid])
    await sleep(REST_LOOK_MS)
    idle = cpuMicroseconds([pid]) - before < REST_LOOK_MS * 1000 * REST_SHARE ? idle + 1 : 0
  }
  await sleep(settleMs)
}

/** Returns how many peers were never acknowledged. */
function preload(
  name: string,
  generator: Generator,
  work: Work,
  say: (line: string) => void,
): Promise<number> {
  const { peers } = generator.model.shape
  const window = name.startsWith(OURS) ? Math.ceil(OUR_PRELOAD_WINDOW / generator.io.count) : PRELOAD_WINDOW
  let saidMs = performance.now()
  const progress = (done: number): void => {
    if (performance.now() < saidMs + PROGRESS_MS) return
    saidMs = performance.now()
    say(`${name}: ${short(done)} of ${short(peers)} peers`)
  }
  const loading = { ...work, window, numwant: 0 }
  return generator.preload(loading, progress, Math.max(120_000, peers / PRELOAD_LEAST_PER_MS))
}

/** Answers without peers are fast, and so are wrong ones: neither gets a number. */
function judge(checked: Measured, diversity: number, expected: number): string | undefined {
  const kinds = Object.entries(checked.tally).filter(([, count]) => count > 0)
  if (faultsOf(checked.tally) > 0)
    return `wrong answers: ${kinds.map(([kind, count]) => `${kind} ${count}`).join(', ')}`
  if (checked.answers === 0) return 'did not answer'
  if (checked.loss > LOSS_MOST) return `lost ${(checked.loss * 100).toFixed(2)} % of the answers`
  if (expected > 0 && Math.abs(checked.peersPerAnnounce / expected - 1) > PEERS_TOLERANCE)
    return `${checked.peersPerAnnounce.toFixed(1)} peers an announce where ${expected.toFixed(1)} are expected`
  if (diversity < DIVERSITY_LEAST)
    return `gives the same peers again and again (diversity ${diversity.toFixed(2)})`
  return undefined
}
