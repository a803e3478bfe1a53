// Fixed scenarios, each with one fault of the agent's state.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { forEachConcurrent } from '@skep/testing/harness/wait.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { PIECE_BYTES, type TestTorrent } from '../../test/fixtures/seeder.ts'
import { DISK_FAULTS, damageRow, HOLD, inject, READS, turnReadOnly } from './faults.ts'
import type { Fixture } from './fixture.ts'

export const CASES: Record<string, (f: Fixture) => Promise<void>> = {
  async 'a paused repair does not overwrite a later edit'(f) {
    const film = await download(f, 'film', 1000)
    const [path, torrents] = [join(f.agent.downloads, film.name), [film.infoHash]]
    const reads = await inject(f, READS, HOLD, [path])
    await f.request({ command: 'verify', torrents, overwrite: true })
    await reads.whenHit()
    await Promise.all([f.request({ command: 'pause', torrents }), f.rows().then(reads.end)])
    fs.writeFileSync(path, 'edit', { flag: 'r+' })
    await f.request({ command: 'resume', torrents })
    const { hasConflict } = await f.waitForState(film, 'failed', 'seeding')
    assert.ok(fs.readFileSync(path).includes('edit'), 'the edit was overwritten')
    assert.ok(hasConflict, 'the torrent does not ask what to do')
  },

  async 'a damaged row costs one torrent if the copy is empty'(f) {
    const emptyCopy = fs.readFileSync(`${f.database}.copy`)
    const torrents = Array.from({ length: 101 }, (_, i) => f.createTorrent(`film${i}`))
    await forEachConcurrent(torrents, 20, (torrent) => f.add(torrent))
    await f.stop()
    fs.writeFileSync(`${f.database}.copy`, emptyCopy)
    await startWithDamagedRecord(f, torrents[50]!)
    const { length } = await f.rows()
    assert.ok(length >= 100, `${length} of 101 torrents are left`)
    assert.ok(await f.warning(), 'the agent shows no warning')
  },

  async 'a damaged row costs no other torrent the ownership of its files'(f) {
    const [damaged, other] = await Promise.all([download(f, 'damaged'), download(f, 'other')])
    await f.restartWithNewCopy()
    await f.stop()
    await startWithDamagedRecord(f, damaged)
    for (const torrent of [damaged, other]) await f.waitForState(torrent, 'seeding')
    await f.request({ command: 'remove', torrents: [damaged.infoHash, other.infoHash], data: true })
    const kept = fs.readdirSync(f.agent.downloads).join()
    assert.ok(kept === 'damaged', `remove --data has kept [${kept}] instead of [damaged]`)
  },

  async 'a database from a backup keeps its torrents'(f) {
    const film = await download(f, 'film')
    await f.stop()
    const backup = fs.readFileSync(f.database)
    await f.start()
    await download(f, 'later')
    await f.stop()
    fs.writeFileSync(f.database, backup)
    await f.start()
    assert.ok(!fs.existsSync(`${f.database}.damaged`), 'the intact database was renamed .damaged')
    await f.waitForState(film, 'seeding')
  },

  async 'a restore does not revive a revoked link'(f) {
    const film = await download(f, 'film')
    const { url } = await f.request({ command: 'link', torrent: film.infoHash, enabled: true })
    await f.restartWithNewCopy()
    assert.ok(await f.isLinkServed(url!))
    await f.request({ command: 'link', torrent: film.infoHash, enabled: false })
    await f.stop()
    fs.writeFileSync(f.database, 'damage', { flag: 'r+' })
    await f.start()
    await f.waitForState(film, 'seeding')
    assert.ok(!(await f.isLinkServed(url!)), 'the revoked link works again')
  },

  async 'dormant seeds are served when the disk turns read-only'(f) {
    const seeds = await createDormantSeeds(f, 5)
    const countStops = await f.watchStops(seeds)
    await waitUntilDatabaseIsClosed(f)
    turnReadOnly(f)
    const results = await Promise.allSettled(seeds.map((seed) => f.leech(seed)))
    const served = results.filter(({ status }) => status === 'fulfilled').length
    const problem = (await f.rows()).find((row) => row.problem)?.problem
    assert.ok(served === 5 && !problem, `${served} of 5 seeds are served: ${problem}`)
    await assert.rejects(f.request({ command: 'limit', up: 1e9 }))
    await f.until('the agent shows the problem', async () => (await f.warning()) !== '')
    assert.equal(countStops(), 0, 'a seed has announced stopped')
  },

  async 'a handshake does not block the agent during a slow sync'(f) {
    const [seed] = await createDormantSeeds(f, 1)
    const syncs = await DISK_FAULTS['slow syncs'](f)
    const saved = f.agent.client.request({ command: 'limit', up: 1e9 })
    const serve = async (): Promise<void> => {
      await syncs.whenHit()
      const [piece, livez] = await Promise.allSettled([
        f.leech(seed!),
        sleep(1000).then(() => f.assertLive()),
      ])
      for (const result of [livez, piece]) if (result.status === 'rejected') throw result.reason
    }
    await Promise.all([saved, serve().finally(syncs.end)])
  },

  async 'intermittent read errors do not count as damage'(f) {
    // With this many, a row is several pages away from the root of its table.
    const seeds = await createDormantSeeds(f, 16)
    await waitUntilDatabaseIsClosed(f)
    for (let period = 3; period <= 6; period++) {
      const reads = await inject(f, READS, `error=EIO:when=1+${period}`, [f.database])
      for (const { infoHash } of seeds.splice(0, 4))
        await f.request({ command: 'export', torrent: infoHash }).catch(() => {})
      await reads.end()
      assert.doesNotMatch(await f.warning(), /is damaged/)
    }
    await f.until('the problem is no longer shown', async () => (await f.warning()) === '')
  },

  async 'a command does not reset the stored counters'(f) {
    // A complete torrent would become dormant, which also saves its counters.
    const [film, bytes] = [f.createTorrent('film', 1000), 960 * PIECE_BYTES]
    f.seeder.offerPieces(film, 960)
    await f.add(film)
    await f.connectSeeder(film)
    const extraMs = f.options.hasRealTimers ? 5 * 60_000 : 0
    await f.until(
      'the counters are saved',
      () => (f.storedCounters().get(film.infoHash)?.downloadedBytes ?? 0) >= bytes,
      extraMs,
    )
    await f.request({ command: 'limit', torrents: [film.infoHash], up: 1e9 })
    await f.stop('SIGKILL')
    await f.start()
    const { downloadedBytes } = (await f.rows())[0]!
    assert.ok(downloadedBytes >= bytes, `${downloadedBytes} of ${bytes} downloaded bytes are counted`)
  },
}

async function download(f: Fixture, name: string, pieces?: number): Promise<TestTorrent> {
  const torrent = f.createTorrent(name, pieces)
  f.seeder.offerPieces(torrent)
  await f.add(torrent)
  await f.connectSeeder(torrent)
  await f.waitForState(torrent, 'seeding')
  return torrent
}

async function createDormantSeeds(f: Fixture, length: number): Promise<TestTorrent[]> {
  const seeds = await Promise.all(Array.from({ length }, (_, i) => download(f, `seed${i}`)))
  await f.restartWithNewCopy()
  for (const seed of seeds) await f.waitForState(seed, 'seeding')
  return seeds
}

/** The agent then has none of its pages in memory. */
async function waitUntilDatabaseIsClosed(f: Fixture): Promise<void> {
  await f.until('the agent closes its database', () => !fs.existsSync(`${f.database}-wal`))
}

function startWithDamagedRecord(f: Fixture, { infoHash }: TestTorrent): Promise<void> {
  damageRow(f.database, new Random(1), () => `record/${infoHash}`)
  return f.start()
}
