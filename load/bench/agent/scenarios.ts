// The scenarios over loopback: transfers in small swarms, from slow and hostile peers, and idle torrents.

import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { measureCpuPercent } from '../idle.ts'
import { anonymousBytes, processCpuSeconds } from '../process-cost.ts'
import type { Options, Scenario } from '../runner.ts'
import { LIBTORRENT, RIVALS, skepClient } from './clients.ts'
import { makeContent } from './content.ts'
import type { Fixture } from './fixture.ts'
import { compareLibraries } from './library.ts'
import { compareManyFiles } from './many-files.ts'
import { BENCH_ADDRESS, makeNetwork } from './network.ts'
import { comparePeakOfAdding, comparePeakOfDownload, comparePeakOfStart } from './peak-memory.ts'
import { openTracker } from './tracker.ts'
import {
  measureTransfer,
  type SimulatedPeers,
  type SwarmComposition,
  startClient,
  type TransferContext,
} from './transfer.ts'

const IDLE_TORRENT_BYTES = 64 << 10
const HONEST_PEER = { behavior: 'honest', count: 1 }
/** The behaviors that slow a download most. `npm run e2e -- hostile` tests all of them. */
const HOSTILE_BEHAVIORS = ['garbage', 'garbage-64', 'unasked', 'silent', 'loris', 'flood', 'extensions']

let sharedContext: TransferContext | undefined

async function openContext(folder: string): Promise<TransferContext> {
  makeNetwork()
  let port = 7000
  return { folder, tracker: await openTracker(BENCH_ADDRESS), nextPort: () => port++ }
}

function scenario(
  name: string,
  description: string,
  run: (fixture: Fixture) => Promise<void>,
  rivals = [LIBTORRENT],
): Scenario {
  const selected = (options: Options) => rivals.filter((rival) => options.rivals.includes(rival.name))
  return {
    name,
    description,
    async prepare(options) {
      for (const { install } of selected(options))
        await install().catch(({ message }: Error) => console.error(message))
    },
    async run(bench) {
      const context = (sharedContext ??= await openContext(bench.suite.folder))
      const others = await bench.map(selected(bench.options), async (rival) => ({
        name: rival.name,
        ...(await rival.install()),
      }))
      const contentDir = bench.newFolder('content')
      bench.defer(() => rmSync(contentDir, { recursive: true }))
      await run({ bench, context, clients: [...bench.checkouts.map(skepClient), ...others], contentDir })
    },
  }
}

/** Compares the clients in each of the named swarms. */
function transfers(swarms: Record<string, SwarmComposition>, mebibytes = 1024) {
  return async ({ bench, context, clients, contentDir }: Fixture): Promise<void> => {
    const bytes = bench.parameter('megabytes', mebibytes, 16) * 2 ** 20
    const content = makeContent(contentDir, 'file.bin', bytes, mebibytes << 10, context.tracker.url)
    for (const [table, swarm] of Object.entries(swarms))
      await bench.compare(table, clients, async (client) => {
        const result = await measureTransfer(context, client, content, swarm)
        return {
          'speed, MB/s': result.megabytesPerSecond,
          'leecher CPU, s/GB': result.leecherCpuSecondsPerGb,
          'seeder CPU, s/GB': result.seederCpuSecondsPerGb,
          // A very short transfer ends before the first sample.
          'leecher memory, MB': result.peakAnonymousMemoryBytes / 1e6 || Number.NaN,
          'network bytes per byte': result.wireBytesPerContentByte,
        }
      })
  }
}

function from(...simulatedPeers: SimulatedPeers[]): SwarmComposition {
  return {
    seeders: 0,
    leechers: 1,
    simulatedPeers,
  }
}

async function compareIdle({ bench, context, clients, contentDir }: Fixture): Promise<void> {
  const { tracker } = context
  const all = Array.from({ length: bench.parameter('torrents', 1000, 20) }, (_, i) =>
    makeContent(contentDir, `${i}.bin`, IDLE_TORRENT_BYTES, IDLE_TORRENT_BYTES, tracker.url),
  )
  for (const contents of [[], all])
    await bench.compare(`${contents.length} torrents`, clients, async (client) => {
      tracker.clearSwarms()
      const port = context.nextPort()
      const { clientProcess: program } = await startClient(context, client, contents, {
        addressOctet: 2,
        port,
        folder: contentDir,
      })
      bench.defer(program.stop)
      await program.until(
        'all torrents are seeded',
        600_000,
        () => tracker.countSeededTorrents(port) === contents.length,
      )
      await sleep(bench.size(5000, 500))
      const sample = {
        'CPU until seeding, s': processCpuSeconds(program.pid),
        'idle CPU, %': await measureCpuPercent([program.pid], bench.size(20_000, 500)),
        'anonymous RSS, MB': anonymousBytes(program.pid) / 1e6,
      }
      await program.stop()
      return sample
    })
}

export const LOCAL_SCENARIOS: readonly Scenario[] = [
  scenario(
    'transfer/pair',
    '1 GiB from one seeder to one leecher',
    transfers({ TCP: { seeders: 1, leechers: 1 } }),
    RIVALS,
  ),
  scenario(
    'transfer/two-seeders',
    '1 GiB from two seeders to one leecher',
    transfers({ TCP: { seeders: 2, leechers: 1 } }),
    RIVALS,
  ),
  scenario(
    'transfer/three-leechers',
    '1 GiB from one seeder to three leechers',
    transfers({ TCP: { seeders: 1, leechers: 3 } }),
    RIVALS,
  ),
  scenario(
    'transfer/large',
    '4 GiB in pieces of 4 MiB',
    transfers({ TCP: { seeders: 1, leechers: 1 } }, 4096),
  ),
  scenario(
    'transfer/slow-peers',
    '1 GiB from one synthetic peer, and from 200 at 1 MB/s each',
    transfers({
      'one peer': from(HONEST_PEER),
      '200 peers': from({ ...HONEST_PEER, count: 200, rate: 1e6 }),
    }),
  ),
  scenario(
    'transfer/hostile-peers',
    '1 GiB from one synthetic peer, beside three hostile ones',
    transfers({
      'no hostile peers': from(HONEST_PEER),
      ...Object.fromEntries(
        HOSTILE_BEHAVIORS.map((behavior) => [behavior, from(HONEST_PEER, { behavior, count: 3 })]),
      ),
    }),
  ),
  { ...scenario('idle', 'Memory and CPU time of 1,000 idle torrents', compareIdle), rounds: 1 },
  {
    ...scenario('library/torrents', 'Add, seed, stop and restart 10,000 torrents', compareLibraries),
    prepare: Libtorrent.install,
    rounds: 1,
  },
  {
    ...scenario(
      'library/api',
      'The same with private torrents, 100 per request to the qBittorrent API',
      (fixture) => compareLibraries(fixture, true),
    ),
    prepare: Libtorrent.install,
    rounds: 1,
  },
  scenario('library/files', 'Download, restart and delete 100,000 files of 1,000 bytes', compareManyFiles),
  scenario('memory/files', 'Peak memory to download 100,000 files', comparePeakOfDownload),
  scenario('memory/add', 'Peak memory to add 10,000 complete torrents', comparePeakOfAdding('complete')),
  scenario('memory/add-paused', 'The same with paused torrents', comparePeakOfAdding('paused'), []),
  scenario('memory/add-empty', 'The same without their data', comparePeakOfAdding('empty'), []),
  scenario('memory/start', 'Peak memory to start 1,000 seeds with unreachable leechers', comparePeakOfStart),
]
