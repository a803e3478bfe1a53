// Compares every endpoint and field of Web API 2.11.4 with qBittorrent 5.1. The endpoints are found in its
// executable. The differences must be exactly those that docs/agent/qbittorrent-api.md lists as omissions.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { unpackQbittorrent5 } from '@skep/testing/tools/packages.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { UNUSED_PREFERENCES } from '../../api/qbittorrent/unused-preferences.ts'
import { startFakeTracker } from '../../discovery/trackers/sim/tracker.ts'
import { PIECE_BYTES, type TestTorrent, testTorrent } from '../../test/fixtures/seeder.ts'
import { compareLibraries, type Library } from './library.ts'
import type { Fields, Json } from './servers.ts'

const PAGE = join(import.meta.dirname, '../../../docs/agent/qbittorrent-api.md')
const GROUPS = 'app auth log rss search sync torrentcreator torrents transfer'.split(' ')
/** These depend on the time, the machine or the build, so only their types are compared. */
const VARYING_FIELDS = new Set(
  `seeding_time time_active time_elapsed eta popularity dl_speed_avg up_speed_avg web_ui_port
  average_time_queue queued_io_jobs total_buffers_size total_queued_size
  reannounce rid listen_port free_space_on_disk dlspeed dl_speed dl_info_speed up_info_speed port`.split(
    /\s+/,
  ),
)
const MAGNET_HASH = 'ab'.repeat(20)
const OTHER_TRACKER = 'http://127.0.0.1:9/announce'

type Torrents = { readonly complete: TestTorrent; readonly partial: TestTorrent; readonly announce: string }

export async function compareSurface(folder: string): Promise<string> {
  const qbittorrent = await unpackQbittorrent5()
  const actions = readFileSync(qbittorrent.at(-1)!, 'latin1').match(/(?<=\0)[A-Za-z]+(?=Action\0)/g)!
  const paths = GROUPS.flatMap((group) => [...new Set(actions)].map((action) => `${group}/${action}`))
  const torrents = { complete: makeTorrent('complete'), partial: makeTorrent('partial') }
  const scenario = async (library: Library): Promise<void> => {
    // Each server has its own tracker, so that they do not find each other.
    const tracker = await startFakeTracker()
    await callEverything(library, paths, { ...torrents, announce: tracker.httpUrl }).finally(() =>
      tracker.close(),
    )
  }
  return await compareLibraries(folder, scenario, { qbittorrent, compare: assertOnlyDocumentedDifferences })
}

function makeTorrent(name: string): TestTorrent {
  const files = { a: randomBytes(3 * PIECE_BYTES + 9), 'sub/b': randomBytes(4 * PIECE_BYTES) }
  const torrent = testTorrent(name, files)
  const fields = encode({ comment: 'a comment', 'created by': 'a program', 'creation date': 1e9 })
  return {
    ...torrent,
    torrentFileBytes: Buffer.concat([fields.subarray(0, -1), torrent.torrentFileBytes.subarray(1)]),
  }
}

/**
 * Observes `PATH: FIELD: CASE`, where the field `endpoint` is the status and the field `body` is any text.
 */
async function callEverything(
  library: Library,
  paths: readonly string[],
  { complete, partial, announce }: Torrents,
) {
  const { server, seeder, observe } = library
  const called = new Set(['auth/login'])
  let step = 0
  const observeValue = (path: string, field: string, place: string, value: unknown): void => {
    if (![value].flat().some(isObject)) observe(`${path}: ${field}: ${place}`, stableFormOf(field, value))
    // Lists, and maps by hash or address, have no field names.
    else
      for (const [key, item] of Object.entries(value as object))
        if (/^\d+$|^\w{40}$/.test(key)) observeValue(path, field, `${place}/${key}`, item)
        else if (/^127\.|^TRACKER/.test(key)) observeValue(path, field, `${place}/address`, item)
        else observeValue(sharedResponseOf(path, field), key, `${place}/${field}`, item)
  }
  const call = async (url: string, fields?: Fields): Promise<void> => {
    const [[status, text], path] = [await server.send(url, fields), url.split('?')[0]!]
    called.add(path)
    observe(`${path}: endpoint: ${++step}`, status)
    const body = text.replaceAll(announce, 'TRACKER').replaceAll(encodeURIComponent(announce), 'TRACKER')
    if (status === 200) observeValue(path, 'body', `${step}`, /^[[{]/.test(body) ? JSON.parse(body) : body)
  }
  const readEverything = async (): Promise<void> => {
    for (const path of `app/version app/webapiVersion app/buildInfo app/defaultSavePath app/preferences
      transfer/info transfer/speedLimitsMode transfer/downloadLimit transfer/uploadLimit sync/maindata
      torrents/count torrents/info?sort=name torrents/categories torrents/tags`.split(/\s+/))
      await call(path)
    for (const hash of [complete.infoHash, partial.infoHash, MAGNET_HASH, 'f'.repeat(40)])
      for (const path of ['properties', 'files', 'trackers', 'pieceStates'])
        await call(`torrents/${path}?hash=${hash}`)
  }

  await call('app/setPreferences', { json: '{"alt_dl_limit":1048576,"alt_up_limit":1048576,"encryption":0}' })
  await library.add(complete, { category: 'tv', tags: 'a' })
  await library.download(complete)
  await call('torrents/addTrackers', { hash: complete.infoHash, urls: announce })
  seeder.offerPieces(partial, 2)
  await server.add([partial.torrentFileBytes])
  await library.download(partial)
  await call('torrents/add', { urls: `magnet:?xt=urn:btih:${MAGNET_HASH}&dn=magnet`, stopped: true })
  await server.waitForRow(
    complete.infoHash,
    'it seeds',
    (row) => row.state === 'stalledUP' && !!row.tracker && row.downloaded === complete.data.length,
  )
  await server.waitForRow(
    partial.infoHash,
    'it stalls',
    (row) => row.downloaded === 2 * PIECE_BYTES && row.completed === row.downloaded,
  )
  const served: string[] = []
  for (const path of paths) {
    const [status] = await server.send(`${path}?hash=${complete.infoHash}`)
    if (status === 404) continue
    served.push(path)
    observe(`${path}: endpoint: GET`, status)
  }
  await readEverything()
  await call(`sync/torrentPeers?hash=${partial.infoHash}`)
  await call(`torrents/export?hash=${MAGNET_HASH}`)

  for (const [path, fields] of commandsFor(complete.infoHash, partial.infoHash, library))
    await call(path, fields)
  await library.observePaths('torrents/files: name: moved', complete, '/saved/folder/sub/c')
  await server.waitForRow(
    partial.infoHash,
    'it stops',
    (row) => row.state === 'stoppedDL' && row.num_leechs === 0,
  )
  await readEverything()
  await call('torrents/recheck', { hashes: partial.infoHash })
  await call('auth/logout', {})
  observe(
    'not called',
    served.filter((path) => !called.has(path)),
  )
}

/** Returns a call of each command, in an order after which both servers have the same state. */
function commandsFor(complete: string, partial: string, { server }: Library): [string, Fields][] {
  const [hash, hashes, both] = [complete, complete, `${complete}|${partial}`]
  const preferences = {
    excluded_file_names: '*.lnk\n*.exe',
    excluded_file_names_enabled: true,
    max_ratio_enabled: true,
    max_ratio: 9,
  }
  const torrentCommands: [string, Fields][] = [
    ['createCategory', { category: 'films', savePath: '' }],
    ['editCategory', { category: 'films', savePath: `${server.downloads}/films` }],
    ['setCategory', { hashes, category: 'films' }],
    ['removeCategories', { categories: 'tv' }],
    ['createTags', { tags: 'x,y' }],
    ['addTags', { hashes: both, tags: 'b,c' }],
    ['removeTags', { hashes, tags: 'c' }],
    ['setTags', { hashes: partial, tags: 'c,d' }],
    ['deleteTags', { tags: 'y' }],
    ['setDownloadLimit', { hashes, limit: 1 << 16 }],
    ['setUploadLimit', { hashes, limit: 1 << 17 }],
    ['setShareLimits', { hashes, ratioLimit: -2, seedingTimeLimit: 600, inactiveSeedingTimeLimit: -1 }],
    ['toggleSequentialDownload', { hashes: partial }],
    ['filePrio', { hash: partial, id: 1, priority: 6 }],
    ['addPeers', { hashes: partial, peers: '127.0.0.1:9' }],
    ['addTrackers', { hash: partial, urls: OTHER_TRACKER }],
    ['editTracker', { hash: partial, origUrl: OTHER_TRACKER, newUrl: `${OTHER_TRACKER}2` }],
    ['removeTrackers', { hash: partial, urls: `${OTHER_TRACKER}2` }],
    ['reannounce', { hashes: partial }],
    ['setSuperSeeding', { hashes, value: false }],
    ['setAutoManagement', { hashes, enable: false }],
    ['setForceStart', { hashes, value: false }],
    ...['topPrio', 'bottomPrio', 'increasePrio', 'decreasePrio'].map((name): [string, Fields] => [
      name,
      { hashes },
    ]),
    ['rename', { hash, name: ' a new\nname ' }],
    ['rename', { hash, name: ' ' }],
    ['renameFolder', { hash, oldPath: 'missing', newPath: 'folder' }],
    ['renameFolder', { hash, oldPath: 'complete', newPath: '/folder' }],
    ['renameFolder', { hash, oldPath: 'complete/sub', newPath: 'folder/sub' }],
    ['renameFile', { hash, oldPath: 'complete/a', newPath: 'folder/sub/c' }],
    ['setLocation', { hashes: partial, location: `${server.downloads}/located` }],
    ['setSavePath', { id: hash, path: '' }],
    ['setSavePath', { id: hash, path: `${server.downloads}/saved` }],
    ['start', { hashes }],
    ['stop', { hashes: partial }],
    ['delete', { hashes: MAGNET_HASH, deleteFiles: false }],
  ]
  return [
    ['app/setPreferences', { json: JSON.stringify(preferences) }],
    ['transfer/setDownloadLimit', { limit: 1 << 22 }],
    ['transfer/setUploadLimit', { limit: 1 << 21 }],
    ['transfer/toggleSpeedLimitsMode', {}],
    ['transfer/setSpeedLimitsMode', { mode: 0 }],
    ['transfer/speedLimitsMode', {}],
    ['transfer/setSpeedLimitsMode', { mode: 'x' }],
    ['transfer/setSpeedLimitsMode', { mode: 1 }],
    ...torrentCommands.map(([name, fields]): [string, Fields] => [`torrents/${name}`, fields]),
  ]
}

/** Returns as much of a value as does not depend on timing. */
function stableFormOf(field: string, value: unknown): unknown {
  if (/^(added_on|addition_date|completion_|last_activity|last_seen|seen_complete)/.test(field))
    return Math.min(1, value as number)
  if (field === 'progress') return (value as number).toFixed(9)
  if (field === 'tags' && Array.isArray(value)) return value.toSorted()
  // The average rate takes a minute to reach 0.
  return VARYING_FIELDS.has(field) ? typeof value : value === 'downloading' ? 'stalledDL' : value
}

function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null
}

/** The torrents of `sync/maindata` are rows of `torrents/info`, and the docs list their fields once. */
function sharedResponseOf(path: string, parent: string): string {
  return path === 'sync/maindata' && parent === 'torrents' ? 'torrents/info' : path
}

/** Returns `missing PATH: FIELD` or `differs PATH: FIELD` for each name in the table of omissions. */
function readOmissions(): Set<string> {
  const section = /^## Omissions$(.*?)^## /ms.exec(readFileSync(PAGE, 'utf8'))![1]!
  const omissions = new Set<string>()
  for (const [, path, ...cells] of section.matchAll(/^\| `([\w/]+)` \|([^|]*)\|([^|]*)\|/gm))
    for (const [i, kind] of ['missing', 'differs'].entries())
      for (const [, name] of cells[i]!.matchAll(/`([\w*]+)`/g))
        omissions.add(path!.endsWith('/') ? `${kind} ${path}${name}: endpoint` : `${kind} ${path}: ${name}`)
  return omissions
}

function assertOnlyDocumentedDifferences(skep: Json, qbittorrent: Json): string {
  const { 'not called': uncalled, ...actual } = skep
  const { 'not called': _, ...expected } = qbittorrent
  assert.deepEqual(uncalled, [], 'each endpoint that Skep serves must be called')
  const [omissions, used, unlisted] = [readOmissions(), new Set<string>(), [] as string[]]
  for (const key of Object.keys({ ...expected, ...actual })) {
    const [ours, theirs] = [JSON.stringify(actual[key]), JSON.stringify(expected[key])]
    if (ours === theirs) continue
    const [path, field] = key.split(': ') as [string, string]
    const names = [`${path}: ${field}`, `${path}: *`, `${path.split('/')[0]}/*: ${field}`]
    // A wildcard covers only missing endpoints and the preferences that Skep lacks, if their type is right.
    const isUnused = Object.hasOwn(UNUSED_PREFERENCES, field) && typeof actual[key] === typeof expected[key]
    const candidates =
      ours === undefined
        ? names.flatMap((name) => (field === 'endpoint' ? `missing ${name}` : []))
        : [`differs ${names[isUnused ? 1 : 0]}`]
    const entry = candidates.find((name) => omissions.has(name))
    if (entry) used.add(entry)
    else unlisted.push(`${key}: Skep ${ours}, qBittorrent ${theirs}`)
  }
  assert.ok(unlisted.length === 0, `differences that are not documented:\n${unlisted.join('\n')}`)
  assert.deepEqual([...omissions.difference(used)], [], 'the docs list omissions that do not exist')
  const count = (side: Json): number => Object.keys(side).filter((key) => key.endsWith(': GET')).length
  return `${count(actual)} of ${count(expected)} endpoints are served; ${Object.keys(expected).length} values are compared, and ${used.size} documented omissions explain all differences`
}
