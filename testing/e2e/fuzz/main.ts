// Entry point of `npm run e2e -- fuzz`. Runs the same number of seeded cases for every parser, then fuzzes
// the UDP packet handler, and finally a real tracker process over a socket. The run fails on an exception,
// memory growth, log flooding or bad input that is not counted.

import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { integerArgumentParser } from '@skep/runtime/command.ts'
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
import { profileTargets } from '../agent/import/fuzz-targets.ts'
import { shardLinkTarget } from './shard-links.ts'
import { fuzzSocket } from './socket.ts'
import { backupFileTarget } from './targets/backup-file.ts'
import { credentialTargets } from './targets/credentials.ts'
import { dhtTargets } from './targets/dht.ts'
import { localDiscoveryTargets } from './targets/local-discovery.ts'
import { lanTargets } from './targets/multicast.ts'
import { networkTargets, portMappingTargets } from './targets/network.ts'
import { originTargets } from './targets/origins.ts'
import { pairingTargets } from './targets/pairing.ts'
import {
  type FuzzTarget,
  forwardedForTarget,
  metainfoTarget,
  packetTarget,
  parserTargets,
  proxyHeaderTarget,
} from './targets/parsers.ts'
import { peerTargets } from './targets/peers.ts'
import { restoreChunkTarget } from './targets/restore-chunks.ts'
import { rpcTargets } from './targets/rpc.ts'
import { torrentTargets } from './targets/torrents.ts'
import { TRACKER_TARGETS } from './targets/trackers.ts'
import { UTP_TARGETS } from './targets/utp.ts'
import { webTorrentTarget } from './targets/webtorrent.ts'

const CASES_PER_MINUTE = 20_000
const MAX_MINUTES = 600
/** Maximum heap growth during a run. It allows for caches and compiled code, but not for a leak per case. */
const MAX_HEAP_GROWTH_BYTES = 32 << 20
/**
 * Parsers must finish by this fraction of the total time, and packets by `PACKET_SHARE`. The socket test gets
 * the rest.
 */
const PARSER_TIME_SHARE = 0.65
const PACKET_SHARE = 0.85
/** Minimum time for the packet handler and for the socket test. */
const MIN_PHASE_MS = 5000
/** Number of cases that a target runs before the next target's turn. */
const CASES_PER_TURN = 512
/** Number of warm-up rounds before the baseline heap size is taken. */
const WARMUP_TURNS = 32
const PROGRESS_INTERVAL_MS = 60_000
/** Short stack traces, so that parsers that reject input by throwing stay fast. */
const MAX_STACK_FRAMES = 4

setFlagsFromString('--expose-gc')
// Silence the warnings that parsers emit for malformed input.
process.removeAllListeners('warning')
const collectGarbage = runInNewContext('gc') as () => void

function heapBytesAfterGc(): number {
  collectGarbage()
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
  async run(maxCases: number): Promise<void> {
    const { target, random } = this
    const begin = performance.now()
    try {
      for (const end = Math.min(maxCases, this.cases + CASES_PER_TURN); this.cases < end; this.cases++)
        await target.run(random)
    } catch (error) {
      const { last } = target
      const shown = typeof last === 'string' ? JSON.stringify(last) : Buffer.from(last).toString('hex')
      this.failure = `case ${this.cases}: ${(error as Error).stack}\nby ${shown}`
    }
    this.milliseconds += performance.now() - begin
  }
}

/** Runs the targets round-robin until each has run `maxCases` cases or `endMs` is reached. */
async function runTargetsRoundRobin(
  suite: Suite,
  runners: readonly TargetRunner[],
  maxCases: number,
  endMs: number,
): Promise<void> {
  let [turns, warm, lastProgressMs] = [0, 0, performance.now()]
  const isActive = (one: TargetRunner): boolean => one.failure === null && one.cases < maxCases
  // Every target gets its first turn, however slow the machine is.
  const hasTime = (): boolean => turns === 0 || performance.now() < endMs
  while (runners.some(isActive) && hasTime()) {
    for (const one of runners) if (isActive(one) && hasTime()) await one.run(maxCases)
    // The callbacks that the cases have deferred must run. Otherwise they would count as a leak.
    await setImmediate()
    if (++turns === WARMUP_TURNS) warm = heapBytesAfterGc()
    if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) continue
    lastProgressMs = performance.now()
    process.stdout.write(`  so far ${Math.min(maxCases, turns * CASES_PER_TURN)} cases each\n`)
  }
  const grown = warm === 0 ? 0 : heapBytesAfterGc() - warm
  for (const { target, cases, milliseconds, failure } of runners) {
    const rate = ((cases / Math.max(1, milliseconds)) * 1000).toFixed(0)
    if (failure === null) suite.pass(target.name, `: ${cases} cases, ${rate}/s`)
    else suite.fail(target.name, failure)
  }
  if (runners.some(isActive)) print(`  the time limit was reached before ${maxCases} cases`)
  if (grown > MAX_HEAP_GROWTH_BYTES) suite.fail('memory', `the heap grew by ${grown} bytes`)
}

const PACKET_TARGET = packetTarget()
const PARSER_TARGETS: FuzzTarget[] = [
  ...parserTargets(),
  proxyHeaderTarget(),
  forwardedForTarget(),
  metainfoTarget(),
  restoreChunkTarget(),
  backupFileTarget(),
  shardLinkTarget(),
  webTorrentTarget(),
  ...rpcTargets(),
  ...credentialTargets(),
  ...pairingTargets(),
  ...profileTargets(),
  ...lanTargets(),
  ...localDiscoveryTargets(),
  ...networkTargets(),
  ...portMappingTargets(),
  ...peerTargets(),
  ...dhtTargets(),
  ...torrentTargets(),
  ...TRACKER_TARGETS,
  ...UTP_TARGETS,
  ...originTargets(),
]

type Options = { minutes?: number; each?: number; datagrams: number; seed: number; only?: string[] }

const parseTargetName = nameSubstringParser([
  ...PARSER_TARGETS.map(({ name }) => name),
  PACKET_TARGET.name,
  'socket',
])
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
    (text, earlier: string[] = []) => [...earlier, parseTargetName(text)],
  )
  .addOption(seedOption())

await runSuite<Options>(command, {
  async run(suite, { seed, datagrams, only = [''], ...options }) {
    Error.stackTraceLimit = MAX_STACK_FRAMES
    const minutes = options.minutes ?? (options.each === undefined ? 5 : MAX_MINUTES)
    const [begin, totalMs] = [performance.now(), minutes * 60_000]
    const wanted = (name: string): boolean => only.some((text) => name.includes(text))
    const runners = (targets: readonly FuzzTarget[]): TargetRunner[] =>
      targets
        .map((target, i) => new TargetRunner(target, seed + i))
        .filter(({ target }) => wanted(target.name))
    // The parsers get all the time if the packet target is not selected.
    const share = wanted(PACKET_TARGET.name) ? PARSER_TIME_SHARE : 1
    await runTargetsRoundRobin(
      suite,
      runners(PARSER_TARGETS),
      options.each ?? Math.ceil(minutes * CASES_PER_MINUTE),
      begin + totalMs * share,
    )
    const packetEndMs = Math.max(begin + totalMs * PACKET_SHARE, performance.now() + MIN_PHASE_MS)
    await runTargetsRoundRobin(suite, runners([PACKET_TARGET]), datagrams, packetEndMs)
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
