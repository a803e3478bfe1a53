// A seedbox scenario: one libtorrent session resumes and then pauses 10,000 torrents at once. A tracker with
// the default flood protection must store every join and every leave, and credit exactly the bytes that the
// session uploaded to a second one.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { LocalCluster, type LocalReplica } from '@skep/testing/harness/cluster/local.ts'
import { startProgram } from '@skep/testing/harness/processes.ts'
import type { Suite } from '@skep/testing/harness/suite.ts'
import { trackerStats } from '@skep/testing/harness/tracker.ts'
import { installLibtorrent } from '@skep/testing/tools/packages.ts'
import { FeedConsumer } from './feed-consumer.ts'

const TORRENT_COUNT = 10_000
const START_TIMEOUT_MS = 300_000
/** Shorter than the interval after a shed join, so that a later announce cannot hide one. */
const STORE_TIMEOUT_MS = 60_000
const SCRIPT = join(import.meta.dirname, 'seedbox.py')
const PYTHON_HELPERS = join(import.meta.dirname, '../clients/drivers')

const CASES = [
  { transport: 'udp', usesPasskey: false },
  { transport: 'udp', usesPasskey: true },
  { transport: 'http', usesPasskey: true },
] as const
type SeedboxCase = (typeof CASES)[number]

async function announceUrlOf(
  replica: LocalReplica,
  { transport, usesPasskey }: SeedboxCase,
): Promise<string> {
  const origin = `${transport}://127.0.0.1:${transport === 'udp' ? replica.udpPort : replica.httpPort}`
  if (!usesPasskey) return `${origin}/announce`
  const { text } = await replica.control<{ text: string }>('AddPasskey', { name: 'seedbox' })
  return `${origin}/announce?t=${text}`
}

async function runSeedbox(folder: string, seedboxCase: SeedboxCase): Promise<string> {
  const extraFlags = ['--memory=64MiB', ...(seedboxCase.usesPasskey ? ['--passkeys=required'] : [])]
  const cluster = await LocalCluster.start(folder, 1, { extraFlags })
  const replica = cluster.replicas[0]!
  const url = await announceUrlOf(replica, seedboxCase)
  const client = startProgram(['python3', '-B', SCRIPT, url, String(TORRENT_COUNT), folder], {
    log: join(folder, 'libtorrent.log'),
    env: { ...process.env, PYTHONPATH: `${await installLibtorrent()}:${PYTHON_HELPERS}` },
  })
  const waitForPeers = (count: number) =>
    client
      .until(
        `the tracker has ${count} peers`,
        STORE_TIMEOUT_MS,
        async () => (await trackerStats(replica))?.peers === count,
      )
      .catch(async (error: Error) => {
        const stats = await trackerStats(replica)
        throw new Error(`${error.message}: it has ${stats?.peers}; UDP events: ${JSON.stringify(stats?.udp)}`)
      })
  try {
    await client.waitForLog(/^started$/m, START_TIMEOUT_MS)
    await waitForPeers(TORRENT_COUNT)
    client.kill('SIGUSR1')
    await waitForPeers(0)
    const stored = `${TORRENT_COUNT} joins and ${TORRENT_COUNT} leaves stored`
    if (!seedboxCase.usesPasskey) return stored
    const uploaded = Number(
      /^uploaded (\d+)$/m.exec(readFileSync(join(folder, 'libtorrent.log'), 'utf8'))![1],
    )
    assert.ok(uploaded > 0, 'libtorrent reports no uploaded bytes')
    const feed = new FeedConsumer()
    await feed.tryRead(replica)
    assert.deepEqual([feed.sumOf('uploaded'), feed.sumOf('downloaded')], [uploaded, 0])
    return `${stored}, exactly ${uploaded} uploaded bytes credited`
  } finally {
    client.kill('SIGKILL')
    await cluster.stop()
  }
}

/** Runs the scenario over UDP and HTTP, with and without a passkey. */
export async function runSeedboxScenarios(suite: Suite): Promise<void> {
  for (const [i, seedboxCase] of CASES.entries())
    await suite.scenario(
      `seedbox, ${seedboxCase.transport}${seedboxCase.usesPasskey ? ', passkey' : ''}`,
      () => runSeedbox(join(suite.folder, `seedbox-${i}`), seedboxCase),
    )
}
