// Entry point of `npm run e2e -- fuzz`. Runs the same number of seeded cases for every parser, then fuzzes
// the UDP packet handler, and finally a real tracker process over a socket. The run fails on an exception,
// memory growth, log flooding or bad input that is not counted.

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { integerArgumentParser } from '@skep/cli/command.ts'
import { freePorts } from '@skep/testing/harness/ports.ts'
import {
  nameSubstringParser,
  numberRangeParser,
  print,
  runSuite,
  type Suite,
  seedOption,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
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
import { TRACKER_TARGETS } from './targets/trackers.ts'
import { webTarget } from './targets/webtorrent.ts'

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
/** Minimum time for the packet handler and for the socket test. */
const MIN_PHASE_MS = 5000
/** Number of cases that a target runs before the next target's turn. */
const SLICE = 512
/** Number of warm-up rounds before the baseline heap size is taken. */
const WARM_TURNS = 32
const PROGRESS_INTERVAL_MS = 60_000
/** Short stack traces, so that parsers that reject input by throwing stay fast. */
const STACK_FRAMES = 4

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
  /** The first failure, with its input. */
  failure: string | null = null

  constructor(target: FuzzTarget, seed: number) {
    this.target = target
    this.random = new Random(seed)
  }

  /** Runs one slice of cases, up to `maxCases` in total. Stops at the first failure. */
  run(maxCases: number): void {
    const { target, random } = this
    const begin = performance.now()
    try {
      for (const end = Math.min(maxCases, this.cases + SLICE); this.cases < end; this.cases++)
        target.run(random)
    } catch (error) {
      const { last } = target
      const shown = typeof last === 'string' ? JSON.stringify(last) : Buffer.from(last).toString('hex')
      this.failure = `case ${this.cases}: ${(error as Error).stack}\nby ${shown}`
    }
    this.milliseconds += performance.now() - begin
  }
}

/** Runs the targets round-robin until each has run `maxCases` cases or `endMs` is reached. */
function play(suite: Suite, runners: readonly TargetRunner[], maxCases: number, endMs: number): void {
  let [turns, warm, lastProgressMs] = [0, 0, performance.now()]
  const isActive = (one: TargetRunner): boolean => one.failure === null && one.cases < maxCases
  // Every target gets its first turn, however slow the machine is.
  const hasTime = (): boolean => turns === 0 || performance.now() < endMs
  while (runners.some(isActive) && hasTime()) {
    for (const one of runners) if (isActive(one) && hasTime()) one.run(maxCases)
    if (++turns === WARM_TURNS) warm = heap()
    if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) continue
    lastProgressMs = performance.now()
    process.stdout.write(`  so far ${Math.min(maxCases, turns * SLICE)} cases each\n`)
  }
  const grown = warm === 0 ? 0 : heap() - warm
  for (const { target, cases, milliseconds, failure } of runners) {
    const rate = ((cases / Math.max(1, milliseconds)) * 1000).toFixed(0)
    if (failure === null) suite.pass(target.name, `: ${cases} cases, ${rate}/s`)
    else suite.fail(target.name, failure)
  }
  if (runners.some(isActive)) print(`  the time limit was reached before ${maxCases} cases`)
  if (grown > MAX_HEAP_GROWTH_BYTES) suite.fail('memory', `the heap grew by ${grown} bytes`)
}

const PACKETS = packetTarget()
const PARSERS: FuzzTarget[] = [
  ...parserTargets(),
  headerTarget(),
  metainfoTarget(),
  restoreChunkTarget(),
  webTarget(),
  ...callTargets(),
  ...credentialTargets(),
  ...pairingTargets(),
  ...lanTargets(),
  ...localTargets(),
  ...peerTargets(),
  ...dhtTargets(),
  ...torrentTargets(),
  ...TRACKER_TARGETS,
]

type Options = { minutes?: number; each?: number; datagrams: number; seed: number; only?: string[] }

const parseName = nameSubstringParser([...PARSERS.map(({ name }) => name), PACKETS.name, 'socket'])
const command = suiteCommand('fuzz', 'Fuzz every parser, the UDP packet handler and a real tracker process.')
  .option(
    '--minutes <n>',
    `Time limit (default: 5, or ${MAX_MINUTES} with --each).`,
    numberRangeParser(0.01, MAX_MINUTES),
  )
  .option(
    '--each <n>',
    `Cases per parser (default: ${CASES_PER_MINUTE} per minute).`,
    integerArgumentParser(1),
  )
  .option(
    '--datagrams <n>',
    'Maximum number of cases for the packet handler.',
    integerArgumentParser(1),
    10_000_000,
  )
  .option(
    '--only <text>',
    'Run only the targets whose name contains this text. "socket" is the real process. Repeatable.',
    (text, earlier: string[] = []) => [...earlier, parseName(text)],
  )
  .addOption(seedOption())

await runSuite<Options>(command, {
  async run(suite, { seed, datagrams, only = [''], ...options }) {
    Error.stackTraceLimit = STACK_FRAMES
    const minutes = options.minutes ?? (options.each === undefined ? 5 : MAX_MINUTES)
    const [begin, totalMs] = [performance.now(), minutes * 60_000]
    const wanted = (name: string): boolean => only.some((text) => name.includes(text))
    const runners = (targets: readonly FuzzTarget[]): TargetRunner[] =>
      targets
        .map((target, i) => new TargetRunner(target, seed + i))
        .filter(({ target }) => wanted(target.name))
    // The parsers get all the time if the packet target is not selected.
    const share = wanted(PACKETS.name) ? PARSER_SHARE : 1
    play(
      suite,
      runners(PARSERS),
      options.each ?? Math.ceil(minutes * CASES_PER_MINUTE),
      begin + totalMs * share,
    )
    const packetEndMs = Math.max(begin + totalMs * PACKET_SHARE, performance.now() + MIN_PHASE_MS)
    play(suite, runners([PACKETS]), datagrams, packetEndMs)
    if (!wanted('socket')) return
    await suite.scenario('socket', async () => {
      const [udp, http] = (await freePorts(2)) as [number, number]
      const socketMs = Math.max(MIN_PHASE_MS, totalMs * (1 - PACKET_SHARE))
      const { sent, seen, faults } = await fuzzSocket(
        suite.folder,
        { udp, http },
        new Random(seed + 1000),
        socketMs,
      )
      for (const line of seen) print(`  ${line}`)
      if (faults.length > 0) throw new Error(faults.join('\n'))
      return `${sent} datagrams to a real process`
    })
  },
})
