// Compares the CPU time of the calls that tools poll, with 5,000 seeding torrents in qBittorrent and in Skep.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { print } from '@skep/testing/harness/suite.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { testTorrent } from '../../test/fixtures/seeder.ts'
import { type ApiServer, type Json, startQbittorrent, startSkep } from './servers.ts'

const TORRENT_COUNT = 5000
const TORRENTS_PER_REQUEST = 100
const CALLS = 20
const IDLE_SAMPLE_MS = 10_000
const LOAD_TIMEOUT_MS = 1_200_000
/** Skep may use at most this fraction of qBittorrent's CPU time per call. */
const MAX_CPU_RATIO = 0.5

/** Returns the CPU time of all threads of a process, in milliseconds. */
function cpuMs(pid: number): number {
  return readdirSync(`/proc/${pid}/task`).reduce(
    (sum, thread) =>
      sum + Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10) / 1e6,
    0,
  )
}

/** Returns the CPU time per call in milliseconds, without what the process uses when it is idle. */
async function measure(server: ApiServer): Promise<Record<string, number>> {
  const { pid } = server.program
  const idleStartMs = cpuMs(pid)
  await sleep(IDLE_SAMPLE_MS)
  const idleShare = (cpuMs(pid) - idleStartMs) / IDLE_SAMPLE_MS
  let rid = 0
  const calls = {
    'torrents/info': () => server.send('torrents/info'),
    'sync/maindata, full': () => server.send('sync/maindata?rid=0'),
    'sync/maindata, changes': async () =>
      (rid = Number((await server.getJson(`sync/maindata?rid=${rid}`)).rid)),
  }
  const results: Record<string, number> = {}
  for (const [name, call] of Object.entries(calls)) {
    await call()
    const [startCpuMs, startMs] = [cpuMs(pid), performance.now()]
    for (let i = 0; i < CALLS; i++) await call()
    results[name] = (cpuMs(pid) - startCpuMs - idleShare * (performance.now() - startMs)) / CALLS
  }
  return results
}

export async function compareCpu(folder: string): Promise<void> {
  const torrents = Array.from({ length: TORRENT_COUNT }, (_, i) =>
    testTorrent(`Some.Show.S01E${i}.1080p.mkv`, randomBytes(100 + i)),
  )
  const results: Record<string, number>[] = []
  for (const start of [startQbittorrent, startSkep]) {
    const server = await start(join(folder, start.name))
    try {
      await server.logIn()
      for (const { name, data } of torrents) writeFileSync(join(server.downloads, name), data)
      for (let i = 0; i < TORRENT_COUNT; i += TORRENTS_PER_REQUEST) {
        const files = torrents
          .slice(i, i + TORRENTS_PER_REQUEST)
          .map(({ torrentFileBytes }) => torrentFileBytes)
        assert.deepEqual(await server.add(files, { skip_checking: true, category: 'tv', tags: 'a' }), [
          200,
          'Ok.',
        ])
      }
      const areAllSeeding = async () =>
        (await server.getJson<Json[]>('torrents/info?filter=stalled_uploading')).length === TORRENT_COUNT
      await until('all torrents seed', LOAD_TIMEOUT_MS, areAllSeeding, 5000)
      results.push(await measure(server))
    } finally {
      // A clean shutdown would save thousands of torrents that are no longer needed.
      server.program.kill('SIGKILL')
    }
  }
  const rows = Object.entries(results[0]!).map(([name, theirs]) => ({
    name,
    theirs,
    ours: results[1]![name]!,
  }))
  for (const { name, theirs, ours } of rows)
    print(
      `${name.padEnd(24)} qBittorrent ${theirs.toFixed(1)} ms, Skep ${ours.toFixed(1)} ms, ratio ${(ours / theirs).toFixed(2)}`,
    )
  assert.ok(
    rows.every(({ theirs, ours }) => ours <= MAX_CPU_RATIO * theirs),
    `a ratio is above ${MAX_CPU_RATIO}`,
  )
}
