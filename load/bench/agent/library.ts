// The cost of a large library: adding, seeding, stopping and restarting many torrents whose data is on disk.

import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { measureCpuPercent, waitUntilIdle } from '../idle.ts'
import { anonymousBytes, peakResidentBytes, processCpuSeconds } from '../process-cost.ts'
import type { Sample } from '../report.ts'
import type { BenchClient } from './clients.ts'
import { type LibraryEntry, makeContent, makePrivateTorrent } from './content.ts'
import type { Fixture } from './fixture.ts'

const TORRENT_BYTES = 64 << 10
export const SMALL_FILE_BYTES = [30_000, 2000]
export const PIECE_BYTES = 16 << 10
const DOWNLOADED_TORRENTS = 100
const TIMEOUT_MS = 900_000
const SEEDER_ADDRESS = '10.99.0.2'

/** With `usesQbittorrentApi`, the torrents are private and have two files. Otherwise they have one. */
export async function compareLibraries(fixture: Fixture, usesQbittorrentApi = false): Promise<void> {
  const { bench, context, clients, contentDir } = fixture
  const contents = Array.from({ length: bench.parameter('torrents', 10_000, 200) }, (_, i) => {
    const [name, { url }] = [`${i}.bin`, context.tracker]
    return usesQbittorrentApi
      ? makePrivateTorrent(contentDir, `${i}`, SMALL_FILE_BYTES, PIECE_BYTES, url)
      : { ...makeContent(contentDir, name, TORRENT_BYTES, PIECE_BYTES, url), paths: [name] }
  })
  await bench.compare(`${contents.length} torrents`, clients, (client) =>
    measure(fixture, client, contents, usesQbittorrentApi),
  )
}

async function measure(
  fixture: Fixture,
  client: BenchClient,
  contents: readonly LibraryEntry[],
  usesQbittorrentApi: boolean,
): Promise<Sample> {
  const { bench, context, contentDir } = fixture
  const { tracker } = context
  const [port, stateDir] = [context.nextPort(), bench.newFolder(client.name)]
  tracker.setAddress(port, SEEDER_ADDRESS)
  const seed = async (torrentSources: readonly string[]) => {
    tracker.clearSwarms()
    const setup = {
      address: SEEDER_ADDRESS,
      port,
      stateDir,
      contentDir,
      isSeeder: false,
      torrentSources,
      usesQbittorrentApi,
    }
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
  const peakBytes = peakResidentBytes(first.pid)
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
    'peak RSS while adding, MiB': peakBytes / 2 ** 20,
    '`stopped` announces at SIGTERM': stoppedCount,
  }
  await downloadRandomTorrents(fixture, contents)
  second.kill('SIGKILL')
  await second.exited
  return sample
}

/** Rejects unless libtorrent gets the right bytes of torrents that have had no peer since the restart. */
async function downloadRandomTorrents(
  { bench, context, contentDir }: Fixture,
  all: readonly LibraryEntry[],
): Promise<void> {
  const rest = [...all]
  const chosen = all.slice(0, DOWNLOADED_TORRENTS).map(() => rest.splice(randomInt(rest.length), 1)[0]!)
  const [folder, port] = [bench.newFolder('leecher'), context.nextPort()]
  context.tracker.setAddress(port, '10.99.0.3')
  const sources = chosen.map(({ torrentFilePath }) => torrentFilePath)
  const leecher = new Libtorrent({ folder, listen: `10.99.0.3:${port}`, sources }, `${folder}.log`)
  bench.defer(leecher.program.stop)
  await leecher.waitUntilComplete(180_000)
  await leecher.program.stop()
  for (const path of chosen.flatMap(({ paths }) => paths))
    assert.deepEqual(readFileSync(join(folder, path)), readFileSync(join(contentDir, path)))
  bench.report.notes.add(`libtorrent downloaded ${chosen.length} random torrents from each client`)
}
