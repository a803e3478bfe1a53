// Checks that Skep's responses have each key of the installed qBittorrent's, with the same type. The
// comparison `surface` does that and more for qBittorrent 5.1, but must download it first.

import assert from 'node:assert/strict'
import { twoFileTorrent } from '../../test/fixtures/ownership.ts'
import { compareLibraries, type Library } from './library.ts'
import type { Json } from './servers.ts'

const TRACKER = 'http://127.0.0.1:9/announce'
const QUERIES = `app/buildInfo app/preferences transfer/info sync/maindata sync/torrentPeers torrents/info
  torrents/properties torrents/files torrents/trackers torrents/categories`.split(/\s+/)
/** qBittorrent 5.1 has removed these keys, or changed their type. */
const OUTDATED_KEYS = new Set(
  ['proxy_torrents_only', 'proxy_type', 'start_paused_enabled'].map((key) => `app/preferences ${key}`),
)

export function compareKeys(folder: string): Promise<string> {
  const torrent = twoFileTorrent()
  const hash = torrent.infoHash
  const scenario = async ({ server, seeder, observe }: Library): Promise<void> => {
    const observeTypes = (path: string, value: unknown): void => {
      if (typeof value !== 'object' || value === null) observe(path, typeof value)
      else
        for (const [key, item] of Object.entries(value))
          observeTypes(`${path} ${key.replace(seeder.address, 'PEER')}`, item)
    }
    seeder.offerPieces(torrent, 2)
    await server.add([torrent.torrentFileBytes], { category: 'tv', tags: 'a' })
    await server.waitForRow(hash, 'the download starts', ({ state }) => state === 'stalledDL')
    await server.send('torrents/addTrackers', { hash, urls: TRACKER })
    const [, added] = await server.send('torrents/addPeers', { hashes: hash, peers: seeder.address })
    observeTypes('torrents/addPeers', JSON.parse(added))
    await server.waitForRow(hash, 'a piece arrives', ({ completed }) => Number(completed) > 0)
    for (const path of QUERIES) observeTypes(path, await server.getJson(`${path}?hash=${hash}`))
  }
  return compareLibraries(folder, scenario, { compare: assertHasAllKeys })
}

function assertHasAllKeys(skep: Json, { 'files on disk': _, ...qbittorrent }: Json): string {
  const keys = Object.keys(qbittorrent).filter((key) => !OUTDATED_KEYS.has(key))
  assert.deepEqual(
    keys.filter((key) => skep[key] !== qbittorrent[key]),
    [],
  )
  return `all ${keys.length} keys of ${QUERIES.length + 1} responses are there, with the same types`
}
