// Interoperability scenarios. Every installed client seeds to the agent and downloads from it, from a
// .torrent file and from a magnet link. v2 and hybrid torrents (BEP 52) are tested with libtorrent. Peers
// find each other only through the tracker.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { type Content, makeContent } from '@skep/testing/harness/torrent.ts'
import { magnetLink } from '@skep/wire/bittorrent/magnet.ts'
import type { Client } from '../clients/drivers/programs.ts'
import { type Fixture, type SharedTorrent, TRACKER_URL } from './fixture.ts'
import type { Scenario } from './scenarios.ts'

const CONTENT_BYTES = 32 << 20
const AGENT_HOST_INDEX = 0
const CLIENT_HOST_INDEX = 1

const magnetLinkOf = ({ infoHash, name }: Content): string =>
  magnetLink({ infoHashV1: infoHash, infoHashV2: null, name, trackers: [TRACKER_URL] })

const formatElapsedSeconds = (startMs: number): string =>
  `${((performance.now() - startMs) / 1000).toFixed(1)} s`

/** The client seeds and the agent downloads. Returns the elapsed time as text. */
async function downloadFromClient(
  fixture: Fixture,
  client: Client,
  shared: SharedTorrent,
  source: string,
): Promise<string> {
  fixture.startClient(client, CLIENT_HOST_INDEX, shared.torrentPath, shared.folder, true)
  await fixture.waitForSeeder(shared.infoHash)
  const agent = await fixture.startAgent('leecher', AGENT_HOST_INDEX)
  const startMs = performance.now()
  await agent.client.addSource(source)
  await fixture.waitForDownload(agent, shared)
  return formatElapsedSeconds(startMs)
}

/** The agent seeds and the client downloads. Returns the elapsed time as text. */
async function seedToClient(
  fixture: Fixture,
  client: Client,
  shared: SharedTorrent,
  source: string,
): Promise<string> {
  const agent = await fixture.startAgent('seeder', AGENT_HOST_INDEX, { downloads: shared.folder })
  await agent.client.add(shared.torrentPath)
  await fixture.waitForSeeder(shared.infoHash)
  const startMs = performance.now()
  const content = join(fixture.folder, 'arrives')
  await fixture.waitForFile(
    content,
    shared,
    fixture.startClient(client, CLIENT_HOST_INDEX, source, content, false),
  )
  return formatElapsedSeconds(startMs)
}

/** Returns the four scenarios for one client: both directions, by .torrent file and by magnet link. */
const clientScenarios = (client: Client): Scenario[] =>
  (['torrent', 'magnet'] as const).flatMap((by) =>
    Object.entries({ from: downloadFromClient, to: seedToClient }).map(([direction, play]): Scenario => {
      const quick = by === 'torrent' && (client.name === 'libtorrent' || client.name === 'aria2')
      return {
        name: `${by === 'magnet' ? 'magnet ' : ''}${direction} ${client.name}`,
        ...(quick && { quick }),
        async run(fixture) {
          const shared = await fixture.createSharedTorrent('content', CONTENT_BYTES)
          return play(fixture, client, shared, by === 'magnet' ? magnetLinkOf(shared) : shared.torrentPath)
        },
      }
    }),
  )

/** Creates the torrent with libtorrent, so that the agent is tested on metainfo that it did not write. */
async function createWithLibtorrent(
  fixture: Fixture,
  version: 'v2' | 'hybrid',
): Promise<SharedTorrent & { readonly magnet: string }> {
  const [name, folder] = ['content', join(fixture.folder, 'whole')]
  mkdirSync(folder)
  const content = await makeContent(join(folder, name), name, CONTENT_BYTES, fixture.seed)
  const torrentPath = join(fixture.folder, 'content.torrent')
  const { v1, v2, magnet } = Libtorrent.createTorrent({
    path: join(folder, name),
    torrentPath,
    version,
    pieceBytes: 256 * 1024,
    tracker: TRACKER_URL,
  })
  return { ...content, infoHash: Uint8Array.fromHex(v1 ?? v2.slice(0, 40)), torrentPath, folder, magnet }
}

const versionScenarios = (version: 'v2' | 'hybrid'): Scenario[] =>
  (['torrent', 'magnet'] as const).flatMap((by) => [
    {
      name: `${version} ${by} from libtorrent`,
      libtorrent: true as const,
      async run(fixture: Fixture) {
        const shared = await createWithLibtorrent(fixture, version)
        fixture.startLibtorrent(CLIENT_HOST_INDEX, { folder: shared.folder, sources: [shared.torrentPath] })
        await fixture.waitForSeeder(shared.infoHash)
        const agent = await fixture.startAgent('leecher', AGENT_HOST_INDEX)
        const startMs = performance.now()
        await agent.client.addSource(by === 'magnet' ? shared.magnet : shared.torrentPath)
        await fixture.waitForDownload(agent, shared)
        return formatElapsedSeconds(startMs)
      },
    },
    {
      name: `${version} ${by} to libtorrent`,
      libtorrent: true as const,
      async run(fixture: Fixture) {
        const shared = await createWithLibtorrent(fixture, version)
        const agent = await fixture.startAgent('seeder', AGENT_HOST_INDEX, { downloads: shared.folder })
        await agent.client.add(shared.torrentPath)
        await fixture.waitForSeeder(shared.infoHash)
        const startMs = performance.now()
        const folder = join(fixture.folder, 'arrives')
        const sources = [by === 'magnet' ? shared.magnet : shared.torrentPath]
        await fixture.waitForFile(
          folder,
          shared,
          fixture.startLibtorrent(CLIENT_HOST_INDEX, { folder, sources }),
        )
        return formatElapsedSeconds(startMs)
      },
    },
  ])

export const interopScenarios = (clients: readonly Client[]): Scenario[] => [
  ...clients.flatMap(clientScenarios),
  ...versionScenarios('v2'),
  ...versionScenarios('hybrid'),
]
