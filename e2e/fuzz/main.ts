// Entry point of `npm run fuzz`. Runs the same number of seeded cases for every parser, then fuzzes the UDP
// packet handler, and finally a real tracker process over a socket. The run fails on an exception, memory
// growth, log flooding or bad input that is not counted.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { freePorts } from '@skep/testing/harness/processes.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { fuzzSocket } from './socket.ts'
import { credentialTargets } from './targets/credentials.ts'
import { dhtTargets } from './targets/dht.ts'
import { localTargets } from './targets/local-discovery.ts'
import { lanTargets } from './targets/multicast.ts'
import { pairingTargets } from './targets/pairing.ts'
import {
  type FuzzTarget,
  headerTarget,
  metainfoTarget,
  packetTarget,
  parserTargets,
} from './targets/parsers.ts'
import { peerTargets } from './targets/peers.ts'
import { restoreChunkTarget } from './targets/restore-chunks.ts'
import { callTargets } from './targets/rpc.ts'
import { torrentTargets } from './targets/torrents.ts'
import { trackerTargets } from './targets/trackers.ts'
import { webTarget } from './targets/webtorrent.ts'

const HELP = `npm run fuzz -- [--minutes 5] [--each N] [--datagrams 10000000] [--seed N] [--only TEXT]...

  --minutes N     all of it ends about then; 600 with --each
  --each N        cases for each parser (20000 for each minute)
  --datagrams N   at most so many through the packet code, in the time that parsers leave
  --seed N        the same cases again
  --only TEXT     only targets whose name contains it ("socket" is the real process); may be said again

Exit codes: 0 nothing found, 1 something found, 64 usage.`

const CASES_PER_MINUTE = 20_000
const MAX_MINUTES = 600
/** Maximum heap growth during a run. It allows for caches and compiled code, but not for a leak per case. */
const MAX_HEAP_GROWTH_BYTES = 32 << 20
/**
 * Parsers must finish by this fraction of the total time, and packets by `PACKET_SHARE`. The socket test gets
 * the rest.
 */
const PARSER_SHARE = 0.65
const PACKET_SHARE = 0.85
/** Number of cases that a target runs before the next target's turn. */
const SLICE = 512
/** Number of warm-up rounds before the baseline heap size is taken. */
const WARM_TURNS = 32
const PROGRESS_INTERVAL_MS = 60_000
/** Short stack traces, so that parsers that reject input by throwing stay fast. */
const STACK_FRAMES = 4

type Finding = { readonly name: string; readonly what: string }

setFlagsFromString('--expose-gc')
// Silence the warnings that parsers emit for malformed input.
process.removeAllListeners('warning')
const collect = runInNewContext('gc') as () => void

const heap = (): number => {
  collect()
  return process.memoryUsage().heapUsed
}

/** Runs one target and tracks its progress. */
class TargetRunner {
  readonly target: FuzzTarget
  private readonly random: Random
  cases = 0
  milliseconds = 0
  found: Finding | null = null

  constructor(target: FuzzTarget, seed: number) {
    this.target = target
    this.random = new Random(seed)
  }

  /** Runs one slice of cases, up to `maxCases` in total. Stops at the first failure. */
  play(maxCases: number): void {
    const { target, random } = this
    const begin = performance.now()
    try {
      for (const end = Math.min(maxCases, this.cases + SLICE); this.cases < end; this.cases++)
        target.run(random)
    } catch (error) {
      const { last } = target
      const shown = typeof last === 'string' ? JSON.stringify(last) : Buffer.from(last).toString('hex')
      const what = `case ${this.cases}: ${(error as Error).stack}\nby ${shown}`
      this.found = { name: target.name, what }
    }
    this.milliseconds += performance.now() - begin
  }
}

/**
 * Runs the targets round-robin until each has run `maxCases` cases or `endMs` is reached. Returns the
 * failures.
 */
function play(name: string, runners: readonly TargetRunner[], maxCases: number, endMs: number): Finding[] {
  let [turns, warm, lastProgressMs] = [0, 0, performance.now()]
  const isActive = (one: TargetRunner): boolean => one.found === null && one.cases < maxCases
  while (runners.some(isActive) && performance.now() < endMs) {
    for (const one of runners) if (isActive(one) && performance.now() < endMs) one.play(maxCases)
    if (++turns === WARM_TURNS) warm = heap()
    if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) continue
    lastProgressMs = performance.now()
    process.stdout.write(`  so far ${Math.min(maxCases, turns * SLICE)} cases each\n`)
  }
  const grown = warm === 0 ? 0 : heap() - warm
  for (const { target, cases, milliseconds, found } of runners) {
    const rate = ((cases / Math.max(1, milliseconds)) * 1000).toFixed(0)
    process.stdout.write(`${target.name}: ${cases} cases, ${rate}/s${found === null ? '' : ', FOUND'}\n`)
  }
  if (runners.some(isActive)) process.stdout.write(`  the time was up before ${maxCases} cases\n`)
  const found = runners.flatMap((one) => one.found ?? [])
  if (grown > MAX_HEAP_GROWTH_BYTES) found.push({ name, what: `the heap grew by ${grown} bytes` })
  return found
}

const parsers = (): FuzzTarget[] => [
  ...parserTargets(),
  headerTarget(),
  metainfoTarget(),
  restoreChunkTarget(),
  webTarget(),
  ...callTargets(),
  ...credentialTargets(),
  ...pairingTargets(),
  ...[...lanTargets(), ...localTargets(), ...peerTargets(), ...dhtTargets()],
  ...[...torrentTargets(), ...trackerTargets()],
]

function inProcess({ seed, wanted, each, datagrams, milliseconds }: Settings): Finding[] {
  const begin = performance.now()
  const runners = (targets: readonly FuzzTarget[]): TargetRunner[] =>
    targets.map((target, i) => new TargetRunner(target, seed + i)).filter(({ target }) => wanted(target.name))
  const [packets, others] = [runners([packetTarget()]), runners(parsers())]
  // The parsers get all the time if the packet target is not selected.
  const share = packets.length > 0 ? PARSER_SHARE : 1
  return [
    ...play('parsers', others, each, begin + milliseconds * share),
    ...play('packets', packets, datagrams, begin + milliseconds * PACKET_SHARE),
  ]
}

async function overSocket(settings: Settings): Promise<Finding[]> {
  const folder = mkdtempSync(join(tmpdir(), 'skep-fuzz-'))
  try {
    const [udp, http] = await freePorts(2)
    const random = new Random(settings.seed + 1000)
    const share = Math.max(5000, settings.milliseconds * (1 - PACKET_SHARE))
    const result = await fuzzSocket(folder, { udp: udp!, http: http! }, random, share)
    process.stdout.write(`socket: ${result.sent} datagrams to a real process\n`)
    for (const line of result.seen) process.stdout.write(`  ${line}\n`)
    return result.faults.map((what) => ({ name: 'socket', what }))
  } catch (error) {
    return [{ name: 'socket', what: (error as Error).message }]
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

type Settings = {
  readonly milliseconds: number
  readonly each: number
  readonly datagrams: number
  readonly seed: number
  readonly wanted: (name: string) => boolean
}

function parseSettings(): Settings | number {
  try {
    const { values } = parseArgs({
      options: {
        minutes: { type: 'string' },
        each: { type: 'string' },
        datagrams: { type: 'string', default: '10000000' },
        seed: { type: 'string', default: String(Date.now() % 1_000_000) },
        only: { type: 'string', multiple: true, default: [''] },
        help: { type: 'boolean' },
      },
    })
    if (values.help === true) {
      process.stdout.write(`${HELP}\n`)
      return 0
    }
    const minutes = Number(values.minutes ?? (values.each === undefined ? 5 : MAX_MINUTES))
    const each = Number(values.each ?? Math.ceil(minutes * CASES_PER_MINUTE))
    const [datagrams, seed] = [Number(values.datagrams), Number(values.seed)]
    if (!(minutes > 0 && minutes <= MAX_MINUTES)) throw new Error(`--minutes: from 0 to ${MAX_MINUTES}`)
    for (const [name, value] of Object.entries({ each, datagrams }))
      if (!Number.isInteger(value) || value < 1) throw new Error(`--${name}: a whole number above 0`)
    if (!Number.isInteger(seed)) throw new Error('--seed: a whole number')
    const wanted = (name: string): boolean => values.only.some((text) => name.includes(text))
    return { milliseconds: minutes * 60_000, each, datagrams, seed, wanted }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
}

async function main(): Promise<number> {
  const settings = parseSettings()
  if (typeof settings === 'number') return settings
  process.stdout.write(`seed ${settings.seed}\n`)
  Error.stackTraceLimit = STACK_FRAMES
  const found = inProcess(settings)
  if (settings.wanted('socket')) found.push(...(await overSocket(settings)))
  for (const { name, what } of found) process.stdout.write(`FOUND  ${name}: ${what}\n`)
  for (const name of new Set(found.map((one) => one.name)))
    process.stdout.write(
      `again: npm run fuzz -- --seed ${settings.seed} --each ${settings.each} --only '${name}'\n`,
    )
  process.stdout.write(`fuzz: ${found.length} found\n`)
  return found.length === 0 ? 0 : 1
}

process.exit(await main())
