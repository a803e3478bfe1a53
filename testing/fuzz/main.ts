// Entry point of `npm run sim -- fuzz`. Sends seeded, malformed input to the parsers, the UDP packet handler
// or a real tracker process. A run fails on an exception, memory growth, log flooding or bad input that is
// not counted.

import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { inspect } from 'node:util'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Flag, integerArgumentParser } from '@skep/runtime/command.ts'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { exitOnSignals } from '@skep/testing/harness/processes.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type Outcome, runSimulator, simulatorCommand } from '@skep/testing/sim/simulator.ts'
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
import { profileTargets } from './targets/profiles.ts'
import { restoreChunkTarget } from './targets/restore-chunks.ts'
import { rpcTargets } from './targets/rpc.ts'
import { torrentTargets } from './targets/torrents.ts'
import { TRACKER_TARGETS } from './targets/trackers.ts'
import { UTP_TARGETS } from './targets/utp.ts'
import { webTorrentTarget } from './targets/webtorrent.ts'

/** Maximum heap growth during a run. It allows for caches and compiled code, but not for a leak per case. */
const MAX_HEAP_GROWTH_BYTES = 32 << 20
/** Number of cases between two turns of the event loop. */
const CASES_PER_TURN = 512
/** Number of cases before the baseline heap size is taken. A shorter run does not check the heap. */
const WARMUP_CASES = 32 * CASES_PER_TURN
/** Short stack traces, so that parsers that reject input by throwing stay fast. */
const MAX_STACK_FRAMES = 4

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

type Options = { seed: number; cases?: number; seconds: number }
type Trace = ((line: string) => void) | undefined

const MODES = {
  parsers: ({ seed, cases = 5000 }, trace) => fuzzTargets(PARSER_TARGETS, seed, cases, trace),
  leaks: ({ seed, cases = 50_000 }, trace) =>
    fuzzTargets([PARSER_TARGETS[seed % PARSER_TARGETS.length]!], seed, cases, trace),
  packets: ({ seed, cases = 1_000_000 }, trace) => fuzzTargets([packetTarget()], seed, cases, trace),
  socket: fuzzProcess,
} satisfies Record<string, (options: Options, trace: Trace) => Promise<Outcome>>

async function fuzzTargets(
  targets: readonly FuzzTarget[],
  seed: number,
  cases: number,
  trace: Trace,
): Promise<Outcome> {
  const seeds = new Random(seed)
  for (const target of targets) {
    trace?.(target.name)
    const failure = await fuzzTarget(target, seeds.fork(), cases)
    if (failure !== null) return failure
  }
  return { violation: null, counts: { targets: targets.length, cases: targets.length * cases } }
}

async function fuzzTarget(target: FuzzTarget, random: Random, cases: number): Promise<Outcome | null> {
  let warmBytes: number | undefined
  for (let i = 1; i <= cases; i++) {
    try {
      const result = target.run(random)
      if (result !== undefined) await result
    } catch (error) {
      const { name, last } = target
      const input = typeof last === 'string' ? JSON.stringify(last) : Buffer.from(last).toString('hex')
      return { violation: `${name}, case ${i}: ${error}`, details: [inspect(error), `input: ${input}`] }
    }
    // The callbacks that the cases have deferred must run. Otherwise they would count as a leak.
    if (i % CASES_PER_TURN === 0 || i === cases) await setImmediate()
    if (i === WARMUP_CASES) warmBytes = heapBytesAfterGc()
  }
  const grownBytes = warmBytes === undefined ? 0 : heapBytesAfterGc() - warmBytes
  if (grownBytes <= MAX_HEAP_GROWTH_BYTES) return null
  return { violation: `${target.name}: the heap grew by ${grownBytes} bytes` }
}

function heapBytesAfterGc(): number {
  runInNewContext('gc()')
  return process.memoryUsage().heapUsed
}

async function fuzzProcess({ seed, seconds }: Options, trace: Trace): Promise<Outcome> {
  exitOnSignals()
  using folder = mkdtempDisposableSync(join(tmpdir(), 'skep-fuzz-'))
  const [udp, http] = (await freePorts(2)) as [number, number]
  const { sent, seen, faults } = await fuzzSocket(
    folder.path,
    { udp, http },
    new Random(seed),
    seconds * 1000,
  )
  for (const line of seen) trace?.(line)
  return { violation: faults.join('\n') || null, counts: { datagrams: sent } }
}

setFlagsFromString('--expose-gc')
// Silence the warnings that parsers emit for malformed input.
process.removeAllListeners('warning')
Error.stackTraceLimit = MAX_STACK_FRAMES

await runSimulator<Options & { mode: keyof typeof MODES }>({
  command: simulatorCommand('fuzz', 'Fuzz the parsers, the UDP packet handler or a real tracker process.')
    .addOption(
      new Flag(
        '--mode <mode>',
        'parsers: every parser. leaks: one parser, which the seed chooses, for long enough to check the heap. ' +
          'packets: the UDP packet handler. socket: a real process, whose timing varies between runs.',
      )
        .choices(Object.keys(MODES))
        .default('parsers'),
    )
    .option('--cases <n>', 'Cases per target (default: depends on the mode).', integerArgumentParser(1))
    .option('--seconds <n>', 'Duration of the socket mode.', integerArgumentParser(1), 5),
  run: (options, trace) => MODES[options.mode](options, trace),
  // The targets keep their state and their pools of inputs.
  needsFreshProcess: true,
})
