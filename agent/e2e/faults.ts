// Scenarios with a fault in the middle of a download. A killed agent must resume where it stopped, as
// measured by the seeder's upload counter. Killing the tracker cluster's leader must not slow the transfer.

import { join } from 'node:path'
import { Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { scrape } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { type Scenario, torrentStatus, UDP_PORT } from './fixture.ts'

const CONTENT_BYTES = 64 << 20
/** Download limit in bytes per second, low enough to inject a fault mid-transfer. */
const DOWNLOAD_BYTES_PER_SECOND = 8_000_000
const PROGRESS_TIMEOUT_MS = 60_000
const BOOTSTRAP_TIMEOUT_MS = 120_000
const REPLICA_COUNT = 3
/** Maximum fraction of the content that may be downloaded twice, in addition to `IN_FLIGHT_BYTES`. */
const MAX_DUPLICATE_FRACTION = 0.02
const IN_FLIGHT_BYTES = 4 << 20
/** Maximum tolerated drop in the download rate, as a fraction. */
const MAX_RATE_DROP = 0.15

const killAndResumeScenario: Scenario = {
  name: 'kill -9 and resume',
  quick: true,
  async run(fixture) {
    const shared = await fixture.createSharedTorrent('content', CONTENT_BYTES)
    const seeder = await fixture.startAgent('seeder', 0, { downloads: shared.folder })
    await seeder.client.add(shared.torrentPath)
    await fixture.waitForSeeder(shared.infoHash)
    const limited = ['--dht', 'off', '--lsd', 'off', '--max-down', String(2 * DOWNLOAD_BYTES_PER_SECOND)]
    const first = await fixture.startAgent('leecher', 1, { extraFlags: limited })
    await first.client.add(shared.torrentPath)
    const half = await until('half of the torrent is downloaded', PROGRESS_TIMEOUT_MS, async () => {
      const { progress } = await torrentStatus(first)
      return progress > 0.4 ? progress : undefined
    })
    first.program.kill('SIGKILL')
    await first.program.stop()
    const again = await fixture.startAgent('leecher', 1)
    await fixture.waitForDownload(again, shared)
    // The seeder's statistics lag slightly, so poll them.
    const duplicateBytes = await until(
      'the seeder has counted all uploaded bytes',
      PROGRESS_TIMEOUT_MS,
      async () => {
        const { uploadedBytes, peers } = await torrentStatus(seeder)
        return uploadedBytes >= CONTENT_BYTES && peers === 0 ? uploadedBytes - CONTENT_BYTES : undefined
      },
    )
    const summary = `killed at ${(100 * half).toFixed(0)} %, ${(duplicateBytes / 1e6).toFixed(1)} of ${CONTENT_BYTES / 1e6} MB sent twice`
    if (duplicateBytes > MAX_DUPLICATE_FRACTION * CONTENT_BYTES + IN_FLIGHT_BYTES) throw new Error(summary)
    return summary
  },
}

const leaderKillScenario: Scenario = {
  name: "the cluster's leader killed",
  async run(fixture) {
    const folder = join(fixture.folder, 'cluster')
    const replicas = new Replicas(folder, fixture.hosts.slice(2, 2 + REPLICA_COUNT), false, [
      '--interval',
      '1m',
    ])
    try {
      replicas.bootstrap(REPLICA_COUNT)
      await replicas.waitUntilServing(BOOTSTRAP_TIMEOUT_MS)
      replicas.watchHealth()
      const leader = (await replicas.leader())!
      const others = replicas.all.filter((one) => one !== leader)
      const urls = [leader, ...others].map(({ address }) => `udp://${address}:${UDP_PORT}/announce`)
      const shared = await fixture.createSharedTorrent(
        'content',
        2 * CONTENT_BYTES,
        urls as [string, ...string[]],
      )
      const seeder = await fixture.startAgent('seeder', 0, { downloads: shared.folder })
      await seeder.client.add(shared.torrentPath)
      await fixture.waitForSeeder(shared.infoHash, leader.address)
      const extraFlags = ['--dht', 'off', '--lsd', 'off', '--max-down', String(DOWNLOAD_BYTES_PER_SECOND)]
      const leecher = await fixture.startAgent('leecher', 1, { extraFlags })
      await leecher.client.add(shared.torrentPath)
      const arrived = async (): Promise<number> => (await torrentStatus(leecher)).downloadedBytes
      const reach = (part: number): Promise<true> =>
        until(
          `${100 * part} % is downloaded`,
          PROGRESS_TIMEOUT_MS,
          async () => (await arrived()) > part * shared.bytes,
        )
      const timed = async (to: number): Promise<number> => {
        const [from, before] = [performance.now(), await arrived()]
        await reach(to)
        return ((await arrived()) - before) / (performance.now() - from)
      }
      await reach(0.1)
      const before = await timed(0.4)
      await replicas.kill(leader)
      const after = await timed(0.8)
      await fixture.waitForDownload(leecher, shared)
      await until('a surviving replica counts the completed download', PROGRESS_TIMEOUT_MS, async () => {
        const counts = await scrape(others[0]!.address, UDP_PORT, shared.infoHash)
        return counts?.seeders === 2
      })
      const summary = `${(before / 1e3).toFixed(2)} MB/s before the kill, ${(after / 1e3).toFixed(2)} after; the surviving replicas count two seeders`
      if (after < before * (1 - MAX_RATE_DROP)) throw new Error(summary)
      return summary
    } finally {
      await replicas.killAll()
    }
  },
}

export const FAULT_SCENARIOS: readonly Scenario[] = [killAndResumeScenario, leaderKillScenario]
