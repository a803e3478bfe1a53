// DHT interoperability between the agent and libtorrent, without a tracker. Each side downloads a torrent
// that the other seeds.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import {
  isSeeding,
  makeTempDir,
  startTestAgent,
  waitForTorrent as untilRow,
} from '@skep/agent/running-agent.case.ts'
import { freePorts } from '@skep/testing/harness/ports.ts'
import { hasProgram, logTail, type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { installLibtorrent } from '@skep/testing/tools/packages.ts'

const HOST = '127.0.0.1'
const TIMEOUT_MS = 60_000
const CONTENT_BYTES = 300_000
const skip = hasProgram('python3') ? false : 'python3: not installed'

async function startLibtorrent(
  t: TestContext,
  home: string,
  address: string,
  extraArgs: readonly string[],
): Promise<Program> {
  const script = join(import.meta.dirname, '../clients/drivers/libtorrent-dht.py')
  const env = { ...process.env, PYTHONPATH: await installLibtorrent() }
  const program = startProgram(['python3', '-u', script, home, address, ...extraArgs], {
    log: join(home, 'libtorrent.log'),
    env,
  })
  t.after(() => program.stop())
  return program
}

const waitForLog = (program: Program, text: string): Promise<true> =>
  until(`libtorrent says '${text}'`, TIMEOUT_MS, () => {
    if (readFileSync(program.log, 'utf8').includes(text)) return true
    if (program.ended() === undefined) return undefined
    throw new Error(`libtorrent ended: ${logTail(program.log)}`)
  })

test('libtorrent finds a seeding agent through the DHT, bootstrapping from a second agent', {
  skip,
}, async (t) => {
  const [here, there, port] = [await makeTempDir(t), await makeTempDir(t), (await freePorts(1))[0]]
  // libtorrent never adds its bootstrap node to the routing table, so the seeder must be a different node.
  const bootstrapNode = await startTestAgent(await makeTempDir(t), { dht: 'on', dhtBootstrap: [`${HOST}:1`] })
  const seeder = await startTestAgent(here, { dht: 'on', dhtBootstrap: [bootstrapNode.peer] })
  const data = randomBytes(CONTENT_BYTES)
  const path = join(here, 'files/content')
  writeFileSync(path, data)
  const { magnet } = await seeder.client.request({ command: 'publish', path, version: 'v1' })
  const leecher = await startLibtorrent(t, there, `${HOST}:${port}`, [bootstrapNode.peer, magnet])
  await waitForLog(leecher, '\nfinished')
  await waitForLog(leecher, 'torrent_finished')
  assert.ok(readFileSync(join(there, 'content')).equals(data))
})

test('an agent finds a seeding libtorrent through the DHT, bootstrapping from libtorrent', {
  skip,
}, async (t) => {
  const [here, there, port] = [await makeTempDir(t), await makeTempDir(t), (await freePorts(1))[0]]
  const data = randomBytes(CONTENT_BYTES)
  // This agent only creates the torrent. It stops before libtorrent starts seeding.
  const creator = await startTestAgent(here)
  const path = join(here, 'files/content')
  writeFileSync(path, data)
  const { infoHash } = await creator.client.request({ command: 'publish', path, version: 'v1' })
  const { torrent } = await creator.client.request({ command: 'export', torrent: infoHash })
  await creator.stop()
  writeFileSync(join(here, 'content.torrent'), Buffer.from(torrent, 'base64'))
  copyFileSync(path, join(here, 'content'))

  const address = `${HOST}:${port}`
  const seeder = await startLibtorrent(t, here, address, ['-', join(here, 'content.torrent')])
  await waitForLog(seeder, '\nfinished')
  const leecher = await startTestAgent(there, { dht: 'fallback', dhtBootstrap: [address] })
  await leecher.client.request({ command: 'add', source: { kind: 'torrent', torrent } })
  await untilRow(leecher.client, isSeeding)
  assert.ok(readFileSync(join(there, 'files/content')).equals(data))
})
