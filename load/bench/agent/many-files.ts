// The cost of one torrent with many small files: downloading it, restarting with it, and deleting it.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { waitUntilIdle } from '../idle.ts'
import { processCpuSeconds } from '../process-cost.ts'
import type { Sample } from '../report.ts'
import type { BenchClient } from './clients.ts'
import type { Content } from './content.ts'
import type { Fixture } from './fixture.ts'
import { startSimulatedPeers } from './transfer.ts'

const FILE_BYTES = 1000
const FILES_PER_DIRECTORY = 1000
const PIECE_BYTES = 256 << 10
const TIMEOUT_MS = 900_000
const ADDRESS = '10.99.0.2'
const NAME = 'many'

function pathOf(file: number): string[] {
  return [`${Math.floor(file / FILES_PER_DIRECTORY)}`, `${file}.bin`]
}

export async function compareManyFiles(fixture: Fixture): Promise<void> {
  const { count, content, data } = makeManyFiles(fixture)
  await fixture.bench.compare(`${count} files`, fixture.clients, (client) =>
    measure(fixture, client, content, data),
  )
}

/** Writes a torrent of many small files, and its data for a synthetic seeder. */
export function makeManyFiles({ bench, context, contentDir }: Fixture) {
  const count = bench.parameter('files', 100_000, 2000)
  const data = randomBytes(count * FILE_BYTES)
  const pieces = Buffer.concat(
    Array.from({ length: Math.ceil(data.length / PIECE_BYTES) }, (_, i) =>
      hash('sha1', data.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES), 'buffer'),
    ),
  )
  const files = Array.from({ length: count }, (_, file) => ({ length: FILE_BYTES, path: pathOf(file) }))
  const info = { files, name: NAME, 'piece length': PIECE_BYTES, pieces }
  const content: Content = {
    fileName: NAME,
    fileBytes: data.length,
    pieceBytes: PIECE_BYTES,
    pieceHashes: pieces,
    infoHash: hash('sha1', encode(info), 'buffer'),
    torrentFilePath: join(contentDir, 'many.torrent'),
    contentDir,
  }
  // The synthetic seeder reads all data from one file.
  writeFileSync(join(contentDir, NAME), data)
  writeFileSync(content.torrentFilePath, encode({ announce: context.tracker.url, info }))
  return { count, content, data }
}

async function measure(
  { bench, context }: Fixture,
  client: BenchClient,
  content: Content,
  data: Buffer,
): Promise<Sample> {
  const { tracker } = context
  const [port, stateDir] = [context.nextPort(), bench.newFolder(client.name)]
  const contentDir = join(stateDir, 'content')
  const setup = { address: ADDRESS, port, stateDir, contentDir, isSeeder: false, keepsState: true }
  mkdirSync(contentDir)
  tracker.setAddress(port, ADDRESS)
  const runUntilSeeding = async (torrentSources: readonly string[]) => {
    const command = client.buildCommandLine({ ...setup, torrentSources })
    const program = startProgram(command, { log: `${stateDir}.log`, cwd: stateDir, detached: false })
    bench.defer(program.stop)
    const startedAtMs = performance.now()
    await client.finishSetup?.({ ...setup, torrentSources })
    await program.until('the torrent is seeded', TIMEOUT_MS, () => tracker.countSeededTorrents(port) === 1)
    const seconds = (performance.now() - startedAtMs) / 1000
    await waitUntilIdle([program.pid], 1000)
    return { ...program, seconds, cpuSeconds: processCpuSeconds(program.pid) }
  }
  tracker.clearSwarms()
  const peer = { behavior: 'honest', count: 1, dial: `${ADDRESS}:${port}`, addressOctet: 0 }
  const seeder = await startSimulatedPeers(context, content, { ...peer, port: context.nextPort() })
  bench.defer(seeder.clientProcess.stop)
  const first = await runUntilSeeding([content.torrentFilePath])
  await seeder.clientProcess.stop()
  first.kill('SIGTERM')
  await first.exited
  const top = join(contentDir, NAME)
  for (let at = 0; at < data.length; at += FILE_BYTES)
    assert.deepEqual(readFileSync(join(top, ...pathOf(at / FILE_BYTES))), data.subarray(at, at + FILE_BYTES))
  tracker.clearSwarms()
  const second = await runUntilSeeding([])
  await client.deleteTorrent!({ ...setup, torrentSources: [] }, content.infoHash.toHex())
  await second.until('the files are deleted', TIMEOUT_MS, () => !existsSync(top))
  await waitUntilIdle([second.pid], 500)
  const deleteSeconds = processCpuSeconds(second.pid) - second.cpuSeconds
  await second.stop()
  return {
    'CPU to start and download, s': first.cpuSeconds,
    'time to start and download, s': first.seconds,
    'CPU of a restart, s': second.cpuSeconds,
    'CPU to delete, s': deleteSeconds,
  }
}
