// The cost of a large library: adding, seeding, stopping and restarting many torrents whose data is on disk.

import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { anonymousBytes, processCpuSeconds } from '../../stats/process-cost.ts'
import { measureCpuPercent, waitUntilIdle } from '../idle.ts'
import type { Sample } from '../report.ts'
import type { BenchClient } from './clients.ts'
import { type Content, makeContent } from './content.ts'
import type { Fixture } from './scenarios.ts'

const TORRENT_BYTES = 64 << 10
const PIECE_BYTES = 16 << 10
const DOWNLOADED_TORRENTS = 100
const TIMEOUT_MS = 900_000
const SEEDER_ADDRESS = '10.99.0.2'

export async function compareLibraries(fixture: Fixture): Promise<void> {
  const { bench, context, clients, contentDir } = fixture
  const contents = Array.from({ length: bench.parameter('torrents', 10_000, 200) }, (_, i) =>
    makeContent(contentDir, `${i}.bin`, TORRENT_BYTES, PIECE_BYTES, context.tracker.url),
  )
  await bench.compare(`${contents.length} torrents`, clients, (client) => measure(fixture, client, contents))
}

async function measure(fixture: Fixture, client: BenchClient, contents: readonly Content[]): Promise<Sample> {
  const { bench, context, contentDir } = fixture
  const { tracker } = context
  const [port, stateDir] = [context.nextPort(), bench.newFolder(client.name)]
  tracker.setAddress(port, SEEDER_ADDRESS)
  const seed = async (torrentSources: readonly string[]) => {
    tracker.clearSwarms()
    const setup = { address: SEEDER_ADDRESS, port, stateDir, contentDir, isSeeder: false, torrentSources }
    const command = client.buildCommandLine({ ...setup, keepsState: true })
    const program = startProgram(command, { log: `${stateDir}.log`, cwd: stateDir, detached: false })
    bench.defer(program.stop)
    const startedAtMs = performance.now()
    await client.finishSetup?.(setup)
    const isAnnounced = () => tracker.countSeededTorrents(port) === contents.length
    await program.until('all torrents are announced', TIMEOUT_MS, isAnnounced)
    const seconds = (performance.now() - startedAtMs) / 1000
    await waitUntilIdle([program.pid], 500)
    return { ...program, seconds, cpuSeconds: processCpuSeconds(program.pid) }
  }
  const first = await seed(contents.map(({ torrentFilePath }) => torrentFilePath))
  first.kill('SIGTERM')
  await first.exited
  const stoppedCount = contents.length - tracker.countSeededTorrents(port)
  const second = await seed([])
  await sleep(bench.size(30_000, 0))
  const sample = {
    'idle CPU, %': await measureCpuPercent([second.pid], bench.size(20_000, 500)),
    'anonymous RSS, MiB': anonymousBytes(second.pid) / 2 ** 20,
    'CPU of a restart until all are announced, s': second.cpuSeconds,
    'time of a restart until all are announced, s': second.seconds,
    'CPU to add and announce, s': first.cpuSeconds,
    '`stopped` announces at SIGTERM': stoppedCount,
  }
  await downloadRandomTorrents(fixture, contents)
  second.kill('SIGKILL')
  await second.exited
  return sample
}

/** Rejects unless libtorrent gets the right bytes of torrents that have had no peer since the restart. */
async function downloadRandomTorrents({ bench, context }: Fixture, all: readonly Content[]): Promise<void> {
  const rest = [...all]
  const chosen = all.slice(0, DOWNLOADED_TORRENTS).map(() => rest.splice(randomInt(rest.length), 1)[0]!)
  const [folder, port] = [bench.newFolder('leecher'), context.nextPort()]
  context.tracker.setAddress(port, '10.99.0.3')
  const sources = chosen.map(({ torrentFilePath }) => torrentFilePath)
  const leecher = new Libtorrent({ folder, listen: `10.99.0.3:${port}`, sources }, `${folder}.log`)
  bench.defer(leecher.program.stop)
  await leecher.waitUntilComplete(180_000)
  await leecher.program.stop()
  for (const { contentDir, fileName } of chosen)
    assert.deepEqual(readFileSync(join(folder, fileName)), readFileSync(join(contentDir, fileName)))
  bench.report.notes.add(`libtorrent downloaded ${chosen.length} random torrents from each client`)
}
