// Tests agents against a cluster of three replica processes. The agents must find each other while any one
// replica is down, including the leader, and must leave the swarm when they stop.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  AGENT_TIMEOUT_MS,
  addTorrent,
  startAgent,
  trackersOf,
  waitUntilSeeding,
} from '@skep/testing/harness/agent.ts'
import { freePorts, logTail, type Program, until } from '@skep/testing/harness/processes.ts'
import { makeContent, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { startTracker, type Tracker, trackerReady, trackerStats } from '@skep/testing/harness/tracker.ts'
import { scrapeQuery } from '@skep/wire/tracker/http-tracker.ts'

const HOST = '127.0.0.1'
const BYTES = 1 << 20

/** All started processes, so that they are stopped even if the test fails. */
const started: Program[] = []

type Replica = { tracker: Tracker; readonly start: () => Tracker }

async function startCluster(folder: string): Promise<Replica[]> {
  const ports = await freePorts(9)
  const keyFile = join(folder, 'network.key')
  writeFileSync(keyFile, `${randomBytes(32).toString('hex')}\n`, { mode: 0o600 })
  const members = [0, 1, 2].map((i) => `r${i}=${HOST}:${ports[i]}`).join(',')
  const replicas = [0, 1, 2].map((i) => {
    const start = (): Tracker => {
      const tracker = startTracker({
        ...{ dataDir: join(folder, `r${i}`), log: join(folder, `r${i}.log`), hosts: [HOST] },
        ...{ udpPort: ports[3 + i]!, httpPort: ports[6 + i]! },
        more: [
          ...['--name', `r${i}`, '--initial-members', members, '--replica-host', HOST],
          ...['--replica-port', String(ports[i]), '--network-key-file', keyFile],
          ...['--proxied-udp-port', '0', '--health-port', '0', '--memory', '16MiB', '--udp-workers', '1'],
          // A short interval makes every agent re-announce during the test.
          ...['--interval', '10s', '--allow-private-ips', 'on'],
        ],
      })
      started.push(tracker.program)
      return tracker
    }
    return { start, tracker: start() }
  })
  await Promise.all(replicas.map(({ tracker }) => trackerReady(tracker))).catch((error: Error) => {
    throw new Error(`${error.message}\n${logTail(join(folder, 'r0.log'))}`)
  })
  return replicas
}

test('agents find each other while any one replica is down, and leave the swarm on shutdown', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-agents-'))
  t.after(async () => {
    await Promise.all(started.map((program) => program.stop()))
    rmSync(folder, { recursive: true, force: true })
  })
  const replicas = await startCluster(folder)

  process.umask(0o022)
  const urls = replicas.map(({ tracker }) => `udp://${HOST}:${tracker.udpPort}/announce`)
  const seeder = await startAgent(folder, 'seeder', ['--tracker', urls.join()])
  started.push(seeder.program)
  const content = await makeContent(join(seeder.downloads, 'file'), 'file', BYTES, 7)
  const torrent = join(folder, 'file.torrent')
  writeTorrent(torrent, content, urls as [string, ...string[]])
  const infoHash = await addTorrent(seeder, torrent)
  await waitUntilSeeding(seeder)

  const agents = [seeder]
  for (const round of ['leader', 'first']) {
    const roles = await Promise.all(replicas.map(({ tracker }) => trackerStats(tracker)))
    const victim = replicas[round === 'first' ? 0 : roles.findIndex((stats) => stats?.role === 'leader')]!
    victim.tracker.program.kill('SIGKILL')
    const killedMs = Date.now()
    const next = await startAgent(folder, `agent-${round}`, ['--tracker', urls.join()])
    started.push(next.program)
    agents.push(next)
    await addTorrent(next, torrent)
    await waitUntilSeeding(next)
    assert.ok(readFileSync(join(next.downloads, 'file')).equals(readFileSync(join(seeder.downloads, 'file'))))
    const { mode } = statSync(join(next.downloads, 'file'))
    assert.equal((mode & 0o777).toString(8), '644', 'as open as the umask says')
    // The earlier agents must get responses too. A next announce this late was scheduled after the kill.
    for (const agent of agents)
      await until('an answer of a living replica', AGENT_TIMEOUT_MS, async () =>
        (await trackersOf(agent, infoHash)).some(
          ({ state, nextAt }) => state === 'working' && nextAt !== null && nextAt > killedMs + 12_000,
        )
          ? true
          : undefined,
      )
    await victim.tracker.program.stop()
    victim.tracker = victim.start()
    await trackerReady(victim.tracker)
  }

  await Promise.all(agents.map(({ program }) => program.stop()))
  // Poll, because a follower applies an announce shortly after the leader has responded to it.
  const { httpPort } = replicas[1]!.tracker
  await until('nobody is left in the swarm', AGENT_TIMEOUT_MS, async () => {
    const scraped = await fetch(`http://${HOST}:${httpPort}/scrape?${scrapeQuery([content.infoHash])}`)
    return /8:completei0e.*10:incompletei0e/s.test(await scraped.text()) || undefined
  })
})
