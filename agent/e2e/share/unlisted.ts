// Captures the LAN's packets during a default share and its downloads, and looks for the info-hash in them.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { Host } from '@skep/testing/harness/network.ts'
import { spawnProgram, type WatchedProcess } from '@skep/testing/harness/processes.ts'
import { print } from '@skep/testing/harness/suite.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { percentEncode } from '@skep/wire/tracker/http-tracker.ts'

const TIMEOUT_MS = 60_000
const LISTED_HASH = 'c3'.repeat(20)

/** An agent on `recipient` uses a DHT node on `bystander`, and the tracker that runs on `tracker`. */
export async function checkUnlisted(
  t: TestContext,
  folder: string,
  skep: (host: Host, ...args: string[]) => WatchedProcess,
  sender: Host,
  recipient: Host,
  bystander: Host,
  tracker: Host,
): Promise<void> {
  const run = async (host: Host, ...args: string[]): Promise<string> => {
    const { code, out, err } = await skep(host, ...args).ended
    assert.equal(code, 0, err)
    return out
  }
  writeFileSync(join(folder, 'secret.bin'), randomBytes(1_000_000))
  const file = join(folder, 'lan.pcap')
  const capture = spawnProgram(['tcpdump', '-i', 'hub', '-Z', 'root', '--immediate-mode', '-U', '-w', file])
  await capture.waitFor('the capture', () => /listening on/.exec(capture.text()) ?? undefined)
  const read = (filter: string, ...flags: string[]): Buffer =>
    execFileSync('tcpdump', ['-r', file, ...flags, filter], { maxBuffer: 2 ** 28, stdio: 'pipe' })
  const has = (filter: string, hex: string): boolean => {
    const [packets, bytes] = [read(filter, '-w', '-'), Buffer.from(hex, 'hex')]
    return [bytes, hex, hex.toUpperCase(), percentEncode(bytes)].some((form) => packets.includes(form))
  }
  const between = `host ${sender.address4} and host ${recipient.address4}`

  const share = skep(sender, 'share', 'secret.bin')
  const magnet = await share.nextLine()
  const infoHash = /btih:(\w+)/.exec(magnet)![1]!
  await run(recipient, 'download', magnet, '-o', 'by-magnet')
  const url = /^http:.*/m.exec(share.text())?.[0] ?? magnet
  await run(recipient, 'download', url, '-o', 'by-url')
  await t.test('a default share and skep download send packets only to each other', async () => {
    assert.ok(has(between, infoHash), 'the capture misses the transfer')
    assert.ok(!has(`not (${between})`, infoHash), 'the info-hash is outside their connections')
    const sources = [sender, recipient].flatMap(({ address4, address6 }) => [address4, address6]).join(' or ')
    assert.equal(String(read(`(tcp or udp) and (src host ${sources}) and not (${between})`, '-n')), '')
    assert.ok(!read(between, '-w', '-').includes('ut_pexi2'), 'they offer PEX')
  })

  await t.test('an agent that opens the short link tells no DHT, LSD or tracker', async () => {
    const startAgent = async (host: Host, ...flags: string[]) => {
      const dataDir = `--data-dir=agent-${host.address4}`
      const agent = skep(
        host,
        'agent',
        dataDir,
        `--download-dir=files-${host.address4}`,
        '--dht=on',
        '--listen-port=6881',
        ...flags,
      )
      await until(
        'the agent',
        TIMEOUT_MS,
        async () => (await skep(host, 'agent', 'list', dataDir).ended).code === 0 || undefined,
      )
      return { ...agent, command: (...args: string[]) => run(host, 'agent', ...args, dataDir) }
    }
    const node = await startAgent(bystander)
    const agent = await startAgent(
      recipient,
      `--dht-bootstrap=${bystander.address4}:6881`,
      `--tracker=udp://${tracker.address4}:6969/announce`,
    )
    await agent.command('add', url)
    await until(
      'the download',
      TIMEOUT_MS,
      async () => /seeding/.exec(await agent.command('list')) ?? undefined,
    )
    // A listed torrent that is added later shows that the capture sees each kind of announce.
    await agent.command('add', `magnet:?xt=urn:btih:${LISTED_HASH}`)
    for (const filter of [`udp and dst host ${bystander.address4}`, 'udp port 6771', 'udp port 6969'])
      await until(filter, TIMEOUT_MS, () => has(filter, LISTED_HASH) || undefined)
    for (const { child, ended } of [agent, node, share, capture]) {
      child.kill('SIGINT')
      await ended
    }
    const count = (filter: string) => String(read(filter, '-n', '-q')).split('\n').length - 1
    print(`${count(between)} packets between the two hosts, and ${count(`not (${between})`)} others`)
    assert.ok(!has(`not (${between})`, infoHash), 'the info-hash is outside their connections')
  })
}
