// The peak resident memory and the CPU time of a client, from its start through its shutdown.

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { waitUntilIdle } from '../idle.ts'
import { peakResidentBytes, processCpuSeconds } from '../process-cost.ts'
import type { Sample } from '../report.ts'
import type { BenchClient, ClientSetup } from './clients.ts'
import { makePrivateTorrent } from './content.ts'
import type { Fixture } from './fixture.ts'
import { PIECE_BYTES, SMALL_FILE_BYTES } from './library.ts'
import { makeManyFiles } from './many-files.ts'
import { unreachableAddress } from './network.ts'
import { startSimulatedPeers } from './transfer.ts'

const ADDRESS = '10.99.0.2'
const TIMEOUT_MS = 900_000
const SHUTDOWN_POLL_MS = 5
const LEECHERS_PER_TORRENT = 5

/** Downloads one torrent of many files. */
export async function comparePeakOfDownload(fixture: Fixture): Promise<void> {
  const { bench, context, clients } = fixture
  const { count, content } = makeManyFiles(fixture)
  await bench.compare(`${count} files`, clients, async (client) => {
    const setup = {
      ...newSetup(fixture, [content.torrentFilePath]),
      contentDir: bench.newFolder('downloads'),
    }
    const peer = { behavior: 'honest', count: 1, dial: `${ADDRESS}:${setup.port}`, addressOctet: 0 }
    const seeder = await startSimulatedPeers(context, content, { ...peer, port: context.nextPort() })
    return await measure(fixture, client, setup, 1).finally(seeder.clientProcess.stop)
  })
}

/** Returns a scenario that adds many torrents. Skep gets them through the qBittorrent API. */
export function comparePeakOfAdding(state: 'complete' | 'paused' | 'empty') {
  return async (fixture: Fixture): Promise<void> => {
    const { bench, clients } = fixture
    const torrents = makeTorrents(fixture, bench.parameter('torrents', 10_000, 100))
    await bench.compare(`${torrents.length} torrents`, clients, (client) => {
      const setup = {
        ...newSetup(fixture, torrents),
        addsPaused: state === 'paused',
        ...(state === 'empty' && { contentDir: bench.newFolder('downloads') }),
      }
      return measure(fixture, client, setup, state === 'complete' ? torrents.length : 0)
    })
  }
}

/** Starts with saved seeds, for which the tracker returns leechers that never respond. */
export async function comparePeakOfStart(fixture: Fixture): Promise<void> {
  const { bench, context, clients } = fixture
  const torrents = makeTorrents(fixture, bench.parameter('torrents', 1000, 100))
  await bench.compare(`${torrents.length} torrents`, clients, async (client) => {
    const setup = newSetup(fixture, torrents)
    await measure(fixture, client, setup, torrents.length)
    context.tracker.clearSwarms()
    context.tracker.setLeecherSource(() =>
      Array.from({ length: LEECHERS_PER_TORRENT }, () => ({ address: unreachableAddress(), port: 6881 })),
    )
    return await measure(
      fixture,
      client,
      { ...setup, torrentSources: [] },
      torrents.length,
      bench.size(30_000, 0),
    )
  })
}

function makeTorrents({ contentDir, context }: Fixture, length: number): string[] {
  return Array.from(
    { length },
    (_, i) =>
      makePrivateTorrent(contentDir, `${i}`, SMALL_FILE_BYTES, PIECE_BYTES, context.tracker.url)
        .torrentFilePath,
  )
}

function newSetup({ bench, context, contentDir }: Fixture, torrentSources: readonly string[]): ClientSetup {
  const port = context.nextPort()
  context.tracker.clearSwarms()
  context.tracker.setAddress(port, ADDRESS)
  return {
    address: ADDRESS,
    port,
    stateDir: bench.newFolder('state'),
    contentDir,
    torrentSources,
    isSeeder: false,
    keepsState: true,
    usesQbittorrentApi: torrentSources.length > 1,
  }
}

/** Runs a client until it has seeded `seedCount` torrents for `seedingMs` and is idle, and then stops it. */
async function measure(
  { bench, context }: Fixture,
  client: BenchClient,
  setup: ClientSetup,
  seedCount: number,
  seedingMs = 0,
): Promise<Sample> {
  const { stateDir, port } = setup
  const options = { log: `${stateDir}.log`, cwd: stateDir, detached: false }
  const program = startProgram(client.buildCommandLine(setup), options)
  bench.defer(program.stop)
  const startedAtMs = performance.now()
  await client.finishSetup?.(setup)
  await program.until(
    'all torrents are seeded',
    TIMEOUT_MS,
    () => context.tracker.countSeededTorrents(port) === seedCount,
  )
  const seconds = (performance.now() - startedAtMs) / 1000
  await sleep(seedingMs)
  await waitUntilIdle([program.pid], bench.size(1000, 100))
  const runningPeakBytes = peakResidentBytes(program.pid)
  let [peakBytes, cpuSeconds] = [runningPeakBytes, 0]
  program.kill('SIGTERM')
  // The readings disappear with the process.
  while (program.alive()) {
    peakBytes = Math.max(peakBytes, peakResidentBytes(program.pid))
    cpuSeconds = Math.max(cpuSeconds, processCpuSeconds(program.pid))
    await sleep(SHUTDOWN_POLL_MS)
  }
  assert.equal(program.ended(), 'exit code 0', await program.exited)
  return {
    'peak RSS, MiB': peakBytes / 2 ** 20,
    'peak RSS before SIGTERM, MiB': runningPeakBytes / 2 ** 20,
    'CPU, s': cpuSeconds,
    'time until ready, s': seconds,
  }
}
