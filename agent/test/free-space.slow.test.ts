// Tests the reserve of free space on small file systems that fill and are freed. Requires root.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import type { AgentConfig } from '../startup/options.ts'
import { mountExt4, NEEDS_ROOT } from './fixtures/disks.ts'
import { Fixture } from './fixtures/ownership.ts'
import { type TestTorrent, testTorrent } from './fixtures/seeder.ts'

const MIB = 1024 * 1024

/** Starts an agent whose download directory has 10 MiB above the reserve. */
async function startOnSmallDisk(t: TestContext, config: Partial<AgentConfig> = {}) {
  const f = await Fixture.createWithoutAgent(t)
  const { path } = mountExt4(t, 32)
  const freeBytes = () => statfsSync(path).bavail * statfsSync(path).bsize
  const minFreeSpace = freeBytes() - 10 * MIB
  const restart = () => f.restartAgent({ downloadDir: path, minFreeSpace, ...config })
  await restart()
  return {
    f,
    path,
    restart,
    fill: (mebibytes: number) => writeFileSync(join(path, 'filler'), Buffer.alloc(mebibytes * MIB)),
    free: () => rmSync(join(path, 'filler')),
    async assertWaits(torrent: TestTorrent, reason: RegExp): Promise<TorrentRow> {
      const row = await f.waitForState(torrent, ({ problemCode }) => problemCode === 'ENOSPC')
      t.diagnostic(`${row.name} at ${Math.round(100 * row.progress)}%: ${row.problem}`)
      assert.match(row.problem!, reason)
      assert.ok(freeBytes() >= minFreeSpace, 'the reserve is free')
      return row
    },
  }
}

function torrentOf(name: string, mebibytes: number): TestTorrent {
  return testTorrent(name, randomBytes(mebibytes * MIB))
}

describe('the reserve of free space', { ...NEEDS_ROOT, concurrency: true }, () => {
  test('stops a download whenever another program takes its space, also after a restart', async (t) => {
    const { f, restart, fill, free, assertWaits } = await startOnSmallDisk(t)
    const film = torrentOf('film', 6)
    await f.addAndCheck(film)
    await f.fetchFromSeeder(film, 128)
    fill(6)
    await assertWaits(film, /4\.0 MiB do not fit beside the reserve of [\d.]+ MiB; .*continues by itself/)
    free()
    await f.waitForState(film, ({ problem }) => problem === null)
    fill(6)
    await restart()
    await f.connectSeeder(film)
    await f.waitForState(film, ({ peers }) => peers === 1)
    assert.equal((await assertWaits(film, /4\.0 MiB/)).leftBytes, 4 * MIB)
    free()
    await f.assertComplete(film)
  })

  test('counts what earlier downloads need, for downloads and uploads', async (t) => {
    const { f, path, assertWaits } = await startOnSmallDisk(t)
    const [first, second] = [torrentOf('first', 6), torrentOf('second', 6)]
    for (const torrent of [first, second]) await f.addAndCheck(torrent)
    await f.connectSeeder(second)
    await assertWaits(second, /what other transfers still need/)
    const upload = { command: 'upload', name: 'photo', totalBytes: 6 * MIB, data: 'AAAA' } as const
    await assert.rejects(f.client.request(upload), /what other transfers still need/)
    assert.deepEqual(readdirSync(path), ['lost+found'])
    await f.runAndWaitForCheck('pause', first)
    await f.assertComplete(second)
    await f.client.request({ ...upload, totalBytes: 3 * MIB })
    const third = torrentOf('third', 2)
    await f.addAndCheck(third)
    await assertWaits(third, /what other transfers still need/)
  })

  test('lets a queued download pass one that is too large, which starts with a lower setting', async (t) => {
    const { f, assertWaits } = await startOnSmallDisk(t)
    const queue = { maxDownloads: 1, maxSeeds: null, stalledAfterSeconds: 600 }
    await f.client.request({ command: 'settings', queue })
    const [large, small] = [torrentOf('large', 11), torrentOf('small', 1)]
    for (const torrent of [large, small]) await f.addAndCheck(torrent)
    await f.connectSeeder(large)
    await f.waitForState(small, 'downloading')
    await f.fetchFromSeeder(small)
    await assertWaits(large, /11\.0 MiB do not fit/)
    await f.client.request({ command: 'settings', minFreeSpace: '5%' })
    await f.assertComplete(large)
  })

  test('counts neither skipped nor preallocated files', async (t) => {
    const { f, assertWaits } = await startOnSmallDisk(t, { allocation: 'full' })
    const album = testTorrent('album', { a: randomBytes(7 * MIB), b: randomBytes(7 * MIB) })
    await f.addAndCheck(album)
    await assertWaits(album, /14\.0 MiB/)
    const files = [{ file: 1, priority: 'skip' } as const]
    await f.client.request({ command: 'prioritize', torrent: album.infoHash, files })
    await f.connectSeeder(album, 1)
    await f.waitForState(album, ({ progress }) => progress > 0)
    await f.runAndWaitForCheck('pause', album)
    assert.equal((await f.runAndWaitForCheck('resume', album)).problem, null)
  })

  test('holds back the move out of the incomplete directory until it fits', async (t) => {
    const { f, path, fill, free, assertWaits } = await startOnSmallDisk(t)
    await f.client.request({ command: 'settings', incompleteDir: f.shareDir })
    fill(8)
    const film = torrentOf('film', 3)
    await f.addAndDownload(film)
    await assertWaits(film, /cannot leave the incomplete directory.*3\.0 MiB do not fit/)
    free()
    await f.waitForState(film, ({ folder }) => folder === path)
    await f.assertComplete(film)
  })
})
