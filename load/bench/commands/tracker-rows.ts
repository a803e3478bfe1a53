// The rows of the tracker, grouped by the data that they need.

import assert from 'node:assert/strict'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { forEachConcurrent } from '@skep/testing/harness/wait.ts'
import { EVENT_STARTED } from '@skep/wire/tracker/udp-tracker.ts'
import { buildModel } from '../../generator/model.ts'
import { type Announce, runLoad } from '../cluster/announcer.ts'
import {
  atLeast,
  countLines,
  type Group,
  nameOf,
  passkeyOf,
  type Setup,
  TIMEOUT_MS,
  writeLines,
} from './clients.ts'
import { JOINED_HASHES, startTracker } from './tracker.ts'

const PEERS_PER_TORRENT = 4
const PEERS_PER_USER = 60
const BURST_ANNOUNCES = 100_000
const MAX_BURST_ATTEMPTS = 5
const SWARM_ROW = 'main a[href*="cluster/swarms/"]'

type Tracker = Awaited<ReturnType<typeof startTracker>>

const peers: Group['start'] = async (setup) => {
  const t = await startTracker(setup)
  // As on a public tracker, most swarms have one or two peers. A million peers are in about 450,000 swarms.
  const population = populationOf(setup, setup.size, setup.size)
  const swarms = new Set(population.torrentByPeer).size
  const largest = population.hexOf(population.largestTorrentIndex)
  const backup = join(setup.folder, 'table.skep')
  return {
    subject: t.subject,
    fill: {
      'udp join': () => joinAll(t, population),
      'cli backup': () => t.ctl('snapshot', 'save', backup),
    },
    rows: {
      'no command for 1 s': () => sleep(1000),
      'node -e 0': () => countLines([setup.tree.node, '-e', '0']),
      'cli status': () => t.ctl('status'),
      'cli members': () => t.ctl('members'),
      'cli top': () => t.ctl('top', '--once'),
      'cli settings': () => t.ctl('settings', 'set', 'interval=45m'),
      'cli list': () => atLeast(swarms, t.swarms('list')),
      'cli list 20': () => atLeast(20, t.swarms('list', '--limit=20', '--sort=seeders')),
      'cli show': () => t.swarms('show', largest.slice(0, 12)),
      'api list 100': () => t.api('ListSwarms'),
      'api 100 statuses': () => repeat(100, () => t.control('Status')),
      'api 100 histories': () => repeat(100, () => t.control('History')),
      'http 100 stats': () => repeat(100, () => t.get('/stats')),
      'http 100 home pages': () => repeat(100, () => t.get('/', 'text/html')),
      'http 100 metrics': () => repeat(100, () => t.get('/metrics')),
      'library watch': () =>
        t.library('for await (const { more } of tracker.watchSwarms({})) if (!more) process.exit()'),
      'pwa overview': () => t.screen('overview', 'main h2'),
      'pwa list': () => t.screen('swarms', SWARM_ROW),
      'pwa show': () => t.screen(`swarms/${largest}`, 'main tbody tr'),
      'cli snapshot': () => t.ctl('snapshot', 'take'),
      'cli check backup': () => t.ctl('snapshot', 'check', backup),
      'cli restore': () => t.ctl('snapshot', 'restore', backup, `--yes-replace=${t.clusterId}`),
      'cli restore new cluster': () =>
        t.skep(['ctl', 'snapshot', 'restore', backup, `--data-dir=${setup.folder}/new`]),
      'cli deny torrent': () => t.ctl('access', 'deny', 'add', largest, '--yes'),
      'cli deny network': () => t.ctl('access', 'networks', 'add', '198.51.100.0/24', '--yes'),
      'cli delete swarm': () => t.ctl('swarms', 'delete', largest, '--yes'),
      restart: t.restart,
    },
  }
}

const passkeys: Group['start'] = async (setup) => {
  const t = await startTracker(setup)
  const [users, last] = [writeUsers(setup, setup.size), userOf(setup.size - 1)]
  // Only an issued passkey can be shown.
  await t.ctl('passkeys', 'add', 'ada')
  return {
    subject: t.subject,
    fill: { 'cli import': () => t.ctl('passkeys', 'import', users) },
    rows: {
      'cli list': () => atLeast(setup.size, t.ctl('passkeys')),
      'cli show': () => t.ctl('passkeys', 'show', 'ada'),
      'cli add': () => t.ctl('passkeys', 'add', 'grace'),
      'cli revoke': () => t.ctl('passkeys', 'revoke', userOf(0), '--yes'),
      'cli list tokens': () => t.ctl('token', 'list'),
      'api list 100': () => t.control('ListPasskeys', { pageSize: 100 }),
      'pwa search': () => t.screen('passkeys', 'main .rows li', last),
      'cli backup': () => t.ctl('snapshot', 'save', join(setup.folder, 'table.skep'), '--with-credentials'),
      restart: t.restart,
    },
  }
}

/** The size is the number of sessions, and of lines in the feed. */
const site: Group['start'] = async (setup) => {
  const { size } = setup
  const t = await startTracker(setup)
  const users = Math.ceil(size / PEERS_PER_USER)
  await t.ctl('passkeys', 'import', writeUsers(setup, users))
  await t.ctl('settings', 'set', 'passkeys=optional', 'presence=on')
  const paths = Array.from({ length: users }, (_, i) => `/${passkeyOf(setup, i)}/announce`)
  const population = populationOf(setup, Math.ceil(size / PEERS_PER_TORRENT), size)
  const readFeed = async (): Promise<void> => {
    for (let read = 0, cursor = ''; read < size;) {
      const page = await t.control('ReadTransfers', { cursor, presence: true })
      read += page.transfers.length
      cursor = page.nextCursor
    }
  }
  return {
    subject: t.subject,
    fill: { 'udp join': () => joinAll(t, population, (peer) => ({ path: paths[peer % users]! })) },
    rows: {
      'cli feed': () => atLeast(size, t.ctl('passkeys', 'feed', '--presence', '--json')),
      'api feed': readFeed,
      'cli sessions': () => atLeast(size, t.ctl('passkeys', 'sessions', '--json')),
      'http passkey metrics': () => t.get('/metrics/passkeys', '*/*', t.controlUrl),
      'cli revoke': () => t.ctl('passkeys', 'revoke', userOf(0), '--yes'),
      'cli backup': () => t.ctl('snapshot', 'save', join(setup.folder, 'table.skep'), '--with-credentials'),
      restart: t.restart,
    },
  }
}

/** The reloaded file differs from the active list in one entry in a hundred. */
const lists: Group['start'] = async (setup) => {
  const { size } = setup
  const changed = Math.ceil(size / 100)
  const { hexOf } = populationOf(setup, size + changed, 0)
  const writeList = (name: string, count: number, skipped = 0) =>
    writeLines(setup, name, JOINED_HASHES.length + count, (i) =>
      i < count ? hexOf(skipped + i) : JOINED_HASHES[i - count]!.toHex(),
    )
  const [watched, first, next] = [
    writeList('watched', 0),
    writeList('first', size),
    writeList('next', size, changed),
  ]
  const t = await startTracker(setup, [`--allow-list=${watched}`])
  const countReloads = () => readFileSync(t.leader.program.log, 'utf8').split('list applied').length
  return {
    subject: t.subject,
    fill: { 'cli replace': () => t.ctl('access', 'allow', 'replace', first, '--yes') },
    rows: {
      'cli list': () => atLeast(size, t.ctl('access', 'allow', 'list')),
      'cli add': () => t.ctl('access', 'allow', 'add', 'ab'.repeat(20)),
      'pwa search': () => t.screen('access/allow', 'main .entries li', hexOf(size - 1).slice(0, 12)),
      'file reload': () => {
        const before = countReloads()
        renameSync(next, watched)
        return t.leader.program.until('the list is applied', TIMEOUT_MS, () => countReloads() > before)
      },
      'cli backup': () => t.ctl('snapshot', 'save', join(setup.folder, 'table.skep')),
      restart: t.restart,
    },
  }
}

const counts: Group['start'] = async (setup) => {
  const t = await startTracker(setup)
  const { hexOf } = populationOf(setup, setup.size, 0)
  const entries = Array.from({ length: setup.size }, (_, i) => hexOf(i))
    .sort()
    .map((hex, i) => {
      const hash = Buffer.from(hex, 'hex').toString('latin1')
      return `20:${hash}d8:completei1e10:downloadedi${1 + (i % 500)}e10:incompletei0ee`
    })
  const scrape = join(setup.folder, 'old.scrape')
  writeFileSync(scrape, `d5:filesd${entries.join('')}ee`, 'latin1')
  return {
    subject: t.subject,
    fill: {},
    rows: { 'cli import': () => t.ctl('swarms', 'import', scrape, '--yes'), restart: t.restart },
  }
}

const names: Group['start'] = async (setup) => {
  const { size } = setup
  const t = await startTracker(setup, ['--full-scrape=on'])
  const { hexOf } = populationOf(setup, size, 0)
  const filter = `no${size - 1}x`
  const publish = (i: number) =>
    t.api('Publish', { infoHash: hexOf(i), name: nameOf(setup, i), peerId: hexOf(0), port: 6881 })
  const pairOf = (i: number) => `${hexOf(i)}:${hexOf(i).slice(16)}${hexOf(i)}`
  const pairs = Array.from({ length: Math.min(size, 10_000) }, (_, i) => pairOf(i))
  return {
    subject: t.subject,
    fill: { 'api publish': () => repeat(size, publish, 48) },
    rows: {
      'cli search': () => atLeast(2, t.swarms('list', `--filter=${filter}`)),
      'api 10 searches': () =>
        repeat(10, async () => assert.equal((await t.api('ListSwarms', { filter })).totalCount, 1)),
      'api 10 sorts by name': () => repeat(10, () => t.api('ListSwarms', { order: 'name' })),
      'pwa search': () => t.screen('swarms', SWARM_ROW, filter),
      'http full scrape': async () => assert.match(await t.get('/scrape'), /^d5:files/),
      'cli add hybrids': () => t.ctl('hybrids', 'add', ...pairs),
    },
  }
}

const audit: Group['start'] = async (setup) => {
  const t = await startTracker(setup)
  const { hexOf } = populationOf(setup, setup.size, 0)
  const change = { list: 'ACCESS_LIST_DENY', operation: 'ACCESS_OPERATION_ADD' }
  const deny = (i: number) =>
    t.control('ChangeAccess', { ...change, entries: [Uint8Array.fromHex(hexOf(i)).toBase64()] })
  return {
    subject: t.subject,
    fill: { 'api single changes': () => repeat(setup.size, deny) },
    rows: {
      'cli events': () => t.ctl('events'),
      'pwa events': () => t.screen('events', 'main .events li'),
    },
  }
}

export const TRACKER_GROUPS: Readonly<Record<string, Group>> = {
  peers: { start: peers },
  passkeys: { start: passkeys, maxSize: 1_000_000 },
  site: { start: site, maxSize: 1_000_000 },
  lists: { start: lists, maxSize: 1_000_000 },
  counts: { start: counts },
  // A full scrape has at most 100,000 torrents, and each name needs a call of its own.
  names: { start: names, maxSize: 100_000 - JOINED_HASHES.length },
  // Twice as many events as a replica keeps.
  audit: { start: audit, maxSize: 2000 },
}

function populationOf({ seed }: Setup, torrents: number, peers: number) {
  const model = buildModel({ torrents, peers, skew: 3, seeders: 0.75, seed })
  return { ...model, hexOf: (i: number) => model.infoHashes.subarray(20 * i, 20 * i + 20).toHex() }
}

function userOf(index: number): string {
  return `user-${1_000_000 + index}`
}

function writeUsers(setup: Setup, count: number): string {
  return writeLines(setup, 'users.csv', count, (i) => `${userOf(i)},${passkeyOf(setup, i)}`)
}

function repeat(count: number, call: (index: number) => Promise<unknown>, atOnce = 1): Promise<void> {
  return forEachConcurrent([...Array(count).keys()], atOnce, call)
}

/** Joins all peers over UDP. A burst that loses a datagram is repeated. */
async function joinAll(
  { leader }: Tracker,
  population: ReturnType<typeof populationOf>,
  fieldsOf: (peer: number) => Partial<Announce> = () => ({}),
): Promise<void> {
  const { torrentByPeer, firstPeerIndexByTorrent } = population
  for (let first = 0; first < torrentByPeer.length; first += BURST_ANNOUNCES) {
    const count = Math.min(BURST_ANNOUNCES, torrentByPeer.length - first)
    const next = (sent: number): Announce | null => {
      if (sent === count) return null
      const [peer, torrent] = [first + sent, torrentByPeer[first + sent]!]
      return {
        torrent,
        rank: peer - firstPeerIndexByTorrent[torrent]!,
        event: EVENT_STARTED,
        ...fieldsOf(peer),
      }
    }
    const load = { replicas: [leader], rate: Number.POSITIVE_INFINITY, maxInFlight: 1024, next }
    for (let attempt = 1; (await runLoad(population, load)).answered < count; attempt++)
      assert.ok(attempt < MAX_BURST_ATTEMPTS, 'joins are refused or lost')
  }
}
