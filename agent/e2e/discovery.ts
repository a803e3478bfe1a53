// Peer discovery scenarios: DHT only, local service discovery (LSD) only, and a private torrent (BEP 27) that
// must not appear in DHT, LSD or PEX traffic. A public torrent runs alongside the private one to prove that
// the packet capture works.

import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { startProgram } from '@skep/testing/harness/processes.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { type Fixture, type Scenario, type SharedTorrent, TRACKER_URL } from './fixture.ts'

const CONTENT_BYTES = 8 << 20
/** An announce URL at which no tracker listens. */
const UNREACHABLE_TRACKER = 'http://127.0.0.1:9/announce'
const READY_TIMEOUT_MS = 10_000
/** Extra capture time, long enough to catch one more DHT, LSD or PEX message. */
const EXTRA_CAPTURE_MS = 15_000

/** Returns a private torrent (BEP 27) for the same content. It has a different info hash. */
function toPrivateTorrent(shared: SharedTorrent): SharedTorrent {
  const info = { ...shared.info, private: 1 }
  const torrentPath = `${shared.torrentPath}-private`
  writeFileSync(torrentPath, encode({ announce: TRACKER_URL, info }))
  return {
    ...shared,
    info,
    torrentPath,
    infoHash: new Uint8Array(createHash('sha1').update(encode(info)).digest()),
  }
}

type CaptureCounts = {
  readonly dht: number
  readonly lsd: number
  readonly pex: number
  readonly connections: number
}

const privateTorrentScenario: Scenario = {
  name: 'private',
  async run(fixture) {
    const open = await fixture.createSharedTorrent('open', CONTENT_BYTES)
    const closed = toPrivateTorrent(await fixture.createSharedTorrent('closed', CONTENT_BYTES))
    const hashes = [open, closed].map(({ infoHash }) => Buffer.from(infoHash).toString('hex'))
    const capture = [...fixture.hosts[0]!.enter, 'python3', join(import.meta.dirname, 'capture.py'), 'eth0']
    const sniffer = fixture.trackProgram(
      startProgram([...capture, ...hashes], { log: join(fixture.folder, 'ear') }),
    )
    await until('packets are captured', READY_TIMEOUT_MS, () =>
      readFileSync(sniffer.log, 'utf8').includes('ready'),
    )
    const discoveryArgs = ['--dht', 'on', '--lsd', 'on', '--share-dir', fixture.folder]
    const agents = [
      await fixture.startAgent('seeder', 0, {
        extraFlags: [...discoveryArgs, '--dht-bootstrap', `${fixture.hosts[1]!.address4}:7001`],
      }),
      await fixture.startAgent('leecher', 1, {
        extraFlags: [...discoveryArgs, '--dht-bootstrap', `${fixture.hosts[0]!.address4}:7001`],
      }),
    ]
    for (const shared of [open, closed]) {
      await agents[0]!.client.add(shared.torrentPath, shared.folder)
      await fixture.waitForSeeder(shared.infoHash)
      await agents[1]!.client.add(shared.torrentPath)
      await fixture.waitForDownload(agents[1]!, shared)
    }
    await new Promise((done) => setTimeout(done, EXTRA_CAPTURE_MS))
    await sniffer.stop()
    const captured = JSON.parse(readFileSync(sniffer.log, 'utf8').trim().split('\n').at(-1)!) as Record<
      string,
      CaptureCounts
    >
    const [public_, private_] = hashes.map((hash) => captured[hash]!) as [CaptureCounts, CaptureCounts]
    const summary = `public ${JSON.stringify(public_)}, private ${JSON.stringify(private_)}`
    if (Object.values(public_).includes(0))
      throw new Error(`the capture does not even contain the public torrent: ${summary}`)
    if (private_.connections === 0 || private_.dht + private_.lsd + private_.pex > 0) throw new Error(summary)
    return summary
  },
}

const dhtOnlyScenario: Scenario = {
  name: 'dht only',
  libtorrent: true,
  async run(fixture) {
    const shared = await fixture.createSharedTorrent('content', CONTENT_BYTES, [UNREACHABLE_TRACKER])
    const node = `${fixture.hosts[2]!.address4}:7001`
    const settings = { enable_dht: true, dht_restrict_routing_ips: false }
    // A DHT node that does not have the torrent. It is the only node that both agents know.
    fixture.startLibtorrent(2, { folder: fixture.folder, settings })
    const extraFlags = ['--dht', 'fallback', '--lsd', 'off', '--dht-bootstrap', node]
    const seeder = await fixture.startAgent('seeder', 0, { downloads: shared.folder, extraFlags })
    const leecher = await fixture.startAgent('leecher', 1, { extraFlags })
    const startMs = performance.now()
    await seeder.client.add(shared.torrentPath)
    await leecher.client.add(shared.torrentPath)
    await fixture.waitForDownload(leecher, shared)
    return `${((performance.now() - startMs) / 1000).toFixed(1)} s`
  },
}

const lsdOnlyScenario: Scenario = {
  name: 'lsd only',
  libtorrent: true,
  async run(fixture: Fixture) {
    const shared = await fixture.createSharedTorrent('content', CONTENT_BYTES, [UNREACHABLE_TRACKER])
    const extraFlags = ['--dht', 'off', '--lsd', 'on']
    const seeder = await fixture.startAgent('seeder', 0, { downloads: shared.folder, extraFlags })
    const leecher = await fixture.startAgent('leecher', 1, { extraFlags })
    const startMs = performance.now()
    await seeder.client.add(shared.torrentPath)
    await leecher.client.add(shared.torrentPath)
    await fixture.waitForDownload(leecher, shared)
    const ours = ((performance.now() - startMs) / 1000).toFixed(1)
    const folder = join(fixture.folder, 'arrives')
    const options = { folder, sources: [shared.torrentPath], settings: { enable_lsd: true } }
    await fixture.waitForFile(folder, shared, fixture.startLibtorrent(2, options))
    return `${ours} s; libtorrent completed ${((performance.now() - startMs) / 1000).toFixed(1)} s after its start`
  },
}

export const DISCOVERY_SCENARIOS: readonly Scenario[] = [
  privateTorrentScenario,
  dhtOnlyScenario,
  lsdOnlyScenario,
]
