// Tests a private tracker with three agents: one signs its announces, one has a passkey and one has no
// credentials.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import {
  AGENT_TIMEOUT_MS,
  type Agent,
  addTorrent,
  startAgent,
  trackersOf,
  waitUntilSeeding,
} from '@skep/testing/harness/agent.ts'
import { freePorts, type Program, until } from '@skep/testing/harness/processes.ts'
import { makeContent, writeTorrent } from '@skep/testing/harness/torrent.ts'
import { environment, startTracker, trackerReady } from '@skep/testing/harness/tracker.ts'

const SKEP = fileURLToPath(new URL('../../skep.ts', import.meta.url))

test('who signs or has a passkey is served, everybody else hears why not, and revoked means refused', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-passkeys-'))
  const started: Program[] = []
  t.after(async () => {
    await Promise.all(started.map((program) => program.stop()))
    rmSync(folder, { recursive: true, force: true })
  })
  const [udpPort, httpPort, control, replica] = (await freePorts(4)) as [number, number, number, number]
  const dataDir = join(folder, 'r0')
  const tracker = startTracker({
    ...{ dataDir, log: join(folder, 'r0.log'), hosts: ['127.0.0.1'], udpPort, httpPort },
    more: [
      ...['--control-port', `${control}`, '--replica-port', `${replica}`, '--proxied-udp-port', '0'],
      ...['--health-port', '0', '--memory', '16MiB', '--udp-workers', '1', '--allow-private-ips', 'on'],
      ...['--interval', '10s', '--passkeys', 'required'],
    ],
  })
  started.push(tracker.program)
  await trackerReady(tracker)
  const ctl = async (...command: string[]): Promise<Record<string, string>> => {
    const where = ['--data-dir', dataDir, '--control-port', `${control}`, '--json']
    const args = [SKEP, 'ctl', ...command, ...where]
    const { stdout } = await promisify(execFile)(process.execPath, args, { env: environment() })
    return JSON.parse(stdout || '{}')
  }
  const { key } = await ctl('keys', 'add', 'signer')
  const keyFile = join(folder, 'client.key')
  writeFileSync(keyFile, `${key}\n`, { mode: 0o600 })
  const { announce, passkey } = await ctl('passkeys', 'add', 'guest')

  const urls = [`http://127.0.0.1:${httpPort}/announce`, `udp://127.0.0.1:${udpPort}/announce`] as const
  const start = async (name: string, ...more: string[]): Promise<Agent> => {
    const agent = await startAgent(folder, name, more)
    started.push(agent.program)
    return agent
  }
  const [signer, guest, anonymous] = await Promise.all([
    start('signer', '--tracker', urls.join(), '--client-key-file', keyFile),
    start('guest', '--tracker', announce!),
    start('stranger', '--tracker', urls.join()),
  ])
  const content = await makeContent(join(signer!.downloads, 'file'), 'file', 1 << 20, 7)
  const torrent = join(folder, 'file.torrent')
  // The torrent lists an HTTP and a UDP URL, and the signer signs both. The guest's passkey is in the HTTP
  // URL.
  writeTorrent(torrent, content, urls as unknown as [string, ...string[]])
  const infoHash = await addTorrent(signer!, torrent)
  await waitUntilSeeding(signer!)
  const waitForTrackerState = (agent: Agent, expectWorking: boolean): Promise<true> =>
    until('word of the trackers', AGENT_TIMEOUT_MS, async () => {
      const rows = await trackersOf(agent, infoHash)
      const refused = rows.some(({ problem }) => /passkey|signature/.test(problem ?? ''))
      return (
        (expectWorking ? rows.some(({ state }) => state === 'working') && !refused : refused) || undefined
      )
    })
  await waitForTrackerState(signer!, true)
  await Promise.all([guest!, anonymous!].map((agent) => addTorrent(agent, torrent)))
  await waitUntilSeeding(guest!)
  await waitForTrackerState(anonymous!, false)
  const file = readFileSync(join(guest!.downloads, 'file'))
  assert.ok(file.equals(readFileSync(join(signer!.downloads, 'file'))))
  assert.equal((await anonymous!.link.ask({ command: 'list' })).torrents[0]!.peers, 0)

  await ctl('keys', 'revoke', 'signer')
  await ctl('passkeys', 'revoke', 'guest')
  await Promise.all([signer!, guest!].map((agent) => waitForTrackerState(agent, false)))
  for (const { dataDir: at } of [signer!, guest!, anonymous!])
    assert.doesNotMatch(readFileSync(`${at}.log`, 'utf8'), new RegExp(`${passkey}|${key}`))
})
