// Entry point of `npm run e2e -- fuzz`. Runs the same number of seeded cases for every parser, then fuzzes
// the UDP packet handler, and finally a real tracker process over a socket. The run fails on an exception,
// memory growth, log flooding or bad input that is not counted.

import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { assertNoFaults, NO_TIMEOUT } from '@skep/testing/harness/scenarios.ts'
import {
  enterSuite,
  numberRangeParser,
  print,
  seedOption,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
import { Random } from '@skep/testing/sim/random.ts'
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
/** Minimum time for each of the three phases. */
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

async function heapBytesAfterGc(): Promise<number> {
  collectGarbage()
  // node:test forgets the collected promises only in a later turn.
  await setImmediate()
  collectGarbage()
  return process.memoryUsage().heapUsed
}

/** Runs the cases with the numbers from `first` to `end` - 1. An error shows the input. */
async function runCases(target: FuzzTarget, random: Random, first: number, end: number): Promise<void> {
  for (let i = first; i < end; i++)
    try {
      const result = target.run(random)
      if (result !== undefined) await result
    } catch (cause) {
      const { last } = target
      const input = typeof last === 'string' ? JSON.stringify(last) : Buffer.from(last).toString('hex')
      throw new Error(`case ${i} with the input ${input}`, { cause })
    }
}

/** Declares a test per target. They take turns, until each has run `maxCases` cases or the time is up. */
function testTargets(
  name: string,
  targets: readonly FuzzTarget[],
  maxCases: number,
  timeShare: number,
): void {
  describe(name, { concurrency: true }, () => {
    let [endMs, lastProgressMs] = [0, 0]
    let warmBytes: Promise<number> | undefined
    before(() => {
      lastProgressMs = performance.now()
      endMs = Math.max(startMs + totalMs * timeShare, performance.now() + MIN_PHASE_MS)
    })
    for (const [i, target] of targets.entries())
      test(target.name, NO_TIMEOUT, async (t) => {
        const random = new Random(options.seed + i)
        let cases = 0
        // Every target gets its first turn, however slow the machine is.
        do {
          const end = Math.min(maxCases, cases + CASES_PER_TURN)
          await oneAtATime(() => runCases(target, random, cases, end))
          cases = end
          // The callbacks that the cases have deferred must run. Otherwise they would count as a leak.
          await setImmediate()
          if (cases === WARMUP_TURNS * CASES_PER_TURN) await (warmBytes ??= heapBytesAfterGc())
          if (performance.now() < lastProgressMs + PROGRESS_INTERVAL_MS) continue
          lastProgressMs = performance.now()
          print(`so far ${cases} cases each`)
        } while (cases < maxCases && performance.now() < endMs)
        t.diagnostic(`${cases} of ${maxCases} cases`)
      })
    after(async () => {
      const grown = warmBytes === undefined ? 0 : (await heapBytesAfterGc()) - (await warmBytes)
      assert.ok(grown <= MAX_HEAP_GROWTH_BYTES, `the heap grew by ${grown} bytes`)
    })
  })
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

type Options = { minutes?: number; each?: number; datagrams: number; seed: number }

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
  .addOption(seedOption())

const { folder, options } = await enterSuite<Options>(command)
Error.stackTraceLimit = MAX_STACK_FRAMES
const minutes = options.minutes ?? (options.each === undefined ? 5 : MAX_MINUTES)
const [startMs, totalMs] = [performance.now(), minutes * 60_000]
const oneAtATime = limitConcurrency(1)

testTargets(
  'parsers',
  PARSER_TARGETS,
  options.each ?? Math.ceil(minutes * CASES_PER_MINUTE),
  PARSER_TIME_SHARE,
)
testTargets('handlers', [PACKET_TARGET], options.datagrams, PACKET_SHARE)

test('socket', NO_TIMEOUT, async (t) => {
  const [udp, http] = (await freePorts(2)) as [number, number]
  const socketMs = Math.max(MIN_PHASE_MS, totalMs * (1 - PACKET_SHARE))
  const { sent, seen, faults } = await fuzzSocket(
    folder,
    { udp, http },
    new Random(options.seed + 1000),
    socketMs,
  )
  for (const line of [`${sent} datagrams to a real process`, ...seen]) t.diagnostic(line)
  assertNoFaults(faults)
})
