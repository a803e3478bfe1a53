// Tests that idle seeds become dormant, and each way of waking them.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { readTorrent } from '../session/sources.ts'
import { makeTempDir, startTestSession } from './running-agent.case.ts'
import { PIECE_BYTES, testTorrent } from './seeder.case.ts'

const TIMEOUT_MS = 20_000

/** Returns a session that has gone straight to a dormant torrent after a restart. */
async function startDormantSeed(t: TestContext, beforeRestart = async (_path: string) => {}) {
  const dir = await makeTempDir(t)
  const torrent = testTorrent('film', randomBytes(3 * PIECE_BYTES))
  const source = readTorrent(torrent.torrentFileBytes)
  const folder = join(dir, 'files')
  await mkdir(folder)
  await writeFile(join(folder, 'film'), torrent.data)
  const first = await startTestSession(dir)
  await first.session.add(source, { folder })
  await until('the torrent is dormant', TIMEOUT_MS, () => first.session.indexes.awake.size === 0)
  await first.stop()
  await beforeRestart(join(folder, 'film'))
  const { session } = await startTestSession(dir)
  const handle = session.requireTorrent(torrent.infoHash)
  await until('the check ends', TIMEOUT_MS, () => handle.toStatusRow().state !== 'checking')
  return { session, handle, source, data: torrent.data, path: join(folder, 'film') }
}

for (const [name, encryption, seedDials] of [
  ['a handshake', 'allow', false],
  ['an encrypted handshake', 'require', false],
  ['a peer to dial', 'allow', true],
] as const)
  test(`${name} wakes a dormant torrent`, async (t) => {
    const seed = await startDormantSeed(t)
    assert.equal(seed.session.indexes.awake.size, 0)
    const dir = await makeTempDir(t)
    const { session } = await startTestSession(dir, { encryption })
    const { infoHash } = await session.add(seed.source, { folder: join(dir, 'files') })
    const leecher = session.requireTorrent(infoHash)
    await leecher.startOrStopAsConfigured()
    const [from, to] = seedDials ? [seed.handle, session] : [leecher, seed.session]
    from.connectToPeers([{ address: '127.0.0.1', port: to.context.peerManager.listenPort }])
    await until('the download ends', TIMEOUT_MS, () => leecher.toStatusRow().state === 'seeding')
    assert.deepEqual(await readFile(join(dir, 'files/film')), seed.data)
  })

test('a stream wakes a dormant torrent', async (t) => {
  const { handle, data } = await startDormantSeed(t)
  const chunks = handle.streamableFile(0)!.read(0, data.length, t.signal)
  assert.deepEqual(Buffer.concat(await Array.fromAsync(chunks)), data)
})

test('a torrent whose file is missing at a restart does not become dormant', async (t) => {
  const { handle } = await startDormantSeed(t, rm)
  assert.equal(handle.toStatusRow().state, 'failed')
})

test('a dormant torrent notices that its file is gone', async (t) => {
  const { handle, path } = await startDormantSeed(t)
  await rm(path)
  await until('the torrent fails', TIMEOUT_MS, () => handle.toStatusRow().state === 'failed')
})
