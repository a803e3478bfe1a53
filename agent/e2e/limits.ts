// Rate limit scenario. Upload and download limits, per agent and per torrent, must hold within 3 % over 10
// seconds, and a paused torrent must stop transferring. Each rate is measured at the peer that is not
// limited.

import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '@skep/testing/harness/wait.ts'
import { type Agent, type Scenario, torrentStatus } from './fixture.ts'

const CONTENT_BYTES = 256 << 20
const MEASURE_MS = 10_000
const SETTLE_MS = 3000
const MAX_RATE_DEVIATION = 0.03
const FIRST_DATA_TIMEOUT_MS = 20_000

/** Returns the payload rate in bytes per second, measured after a settling period. */
async function measureBytesPerSecond(count: () => Promise<number>): Promise<number> {
  await sleep(SETTLE_MS)
  const [from, before] = [performance.now(), await count()]
  await sleep(MEASURE_MS)
  return ((await count()) - before) / ((performance.now() - from) / 1000)
}

async function uploadedBytesOf(agent: Agent): Promise<number> {
  return (await torrentStatus(agent)).uploadedBytes
}

async function downloadedBytesOf(agent: Agent): Promise<number> {
  return (await torrentStatus(agent)).downloadedBytes
}

const rateLimitScenario: Scenario = {
  name: 'limits',
  async run(fixture) {
    const shared = await fixture.createSharedTorrent('content', CONTENT_BYTES)
    const seeder = await fixture.startAgent('seeder', 0, { downloads: shared.folder })
    const leecher = await fixture.startAgent('leecher', 1)
    const torrent = await seeder.client.add(shared.torrentPath)
    const torrents = [torrent]
    await fixture.waitForSeeder(shared.infoHash)
    const cases: readonly [
      string,
      number,
      (limit: number | null) => Promise<unknown>,
      () => Promise<number>,
    ][] = [
      [
        'agent down',
        3_000_000,
        (down) => leecher.client.request({ command: 'settings', down }),
        () => uploadedBytesOf(seeder),
      ],
      [
        'agent up',
        5_000_000,
        (up) => seeder.client.request({ command: 'settings', up }),
        () => downloadedBytesOf(leecher),
      ],
      [
        'torrent down',
        2_000_000,
        (down) => leecher.client.request({ command: 'limit', torrents, down }),
        () => uploadedBytesOf(seeder),
      ],
      [
        'torrent up',
        4_000_000,
        (up) => seeder.client.request({ command: 'limit', torrents, up }),
        () => downloadedBytesOf(leecher),
      ],
    ]
    await leecher.client.request({ command: 'settings', down: cases[0]![1] })
    await leecher.client.add(shared.torrentPath)
    await until('data flows', FIRST_DATA_TIMEOUT_MS, async () => (await downloadedBytesOf(leecher)) > 0)
    const results: string[] = []
    const wrong: string[] = []
    for (const [name, wanted, limit, count] of cases) {
      await limit(wanted)
      const percent = 100 * ((await measureBytesPerSecond(count)) / wanted - 1)
      const text = `${name} ${wanted / 1e6} MB/s ${percent >= 0 ? '+' : ''}${percent.toFixed(1)} %`
      results.push(text)
      if (Math.abs(percent) > 100 * MAX_RATE_DEVIATION) wrong.push(text)
      // Set the next limit before removing this one, so that the transfer is never unlimited.
      const next = cases[cases.findIndex((entry) => entry[0] === name) + 1]
      await next?.[2](next[1])
      await limit(null)
    }
    await leecher.client.request({ command: 'pause', torrents })
    const still = await downloadedBytesOf(leecher)
    await sleep(1000)
    const more = (await downloadedBytesOf(leecher)) - still
    results.push(`${more} bytes were transferred in the second after a pause`)
    if (more > 0 || wrong.length > 0)
      throw new Error(`measured rates do not match the limits: ${results.join(', ')}`)
    return results.join(', ')
  },
}

export const LIMIT_SCENARIOS: readonly Scenario[] = [rateLimitScenario]
