// Builds the responses of `torrents/info` and `sync/maindata`, which tools poll every few seconds. Each
// torrent's JSON is cached until its status row changes, so that a large idle library costs little.

import { randomInt } from 'node:crypto'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import type { SeedingGoal } from '@skep/wire/agent/control-fields.ts'
import type { Backend } from './backend.ts'
import { ApiError, type Form } from './form.ts'
import { categoryMap, serverState, type TorrentFields, timeFields, torrentFields } from './views.ts'

/** Number of removals that `sync/maindata` remembers. A client that has missed more gets a full update. */
const MAX_REMEMBERED_REMOVALS = 1000
/** Minimum interval at which a partial update repeats the times of all seeding torrents. */
const TIME_UPDATE_INTERVAL_MS = 60_000

type CachedTorrent = {
  readonly row: TorrentRow
  readonly fields: TorrentFields
  readonly announceUrls: readonly string[]
  /** Unix time in milliseconds, or 0 if no announce is planned. */
  readonly nextAnnounceAt: number
  /** `fields` as JSON, without the closing brace. */
  readonly json: string
  /** The first response ID (`rid`) that includes this version of the torrent. */
  readonly changedAt: number
}

type Removal = {
  readonly kind: 'torrents' | 'categories' | 'tags' | 'trackers'
  readonly name: string
  readonly removedAt: number
}

function isActive({ dlspeed, upspeed }: TorrentFields): boolean {
  return dlspeed + upspeed > 0
}

function inState(pattern: RegExp) {
  return (fields: TorrentFields) => pattern.test(fields.state)
}

const FILTERS = new Map<string, (fields: TorrentFields) => boolean>(
  Object.entries({
    all: () => true,
    downloading: inState(/DL$|^downloading/),
    seeding: inState(/^(?!stopped).*UP$|^uploading/),
    completed: inState(/UP$|^uploading/),
    stopped: inState(/^stopped/),
    paused: inState(/^stopped/),
    running: inState(/^(?!stopped)/),
    resumed: inState(/^(?!stopped)/),
    active: isActive,
    inactive: (fields: TorrentFields) => !isActive(fields),
    stalled: inState(/^stalled/),
    stalled_uploading: inState(/^stalledUP/),
    stalled_downloading: inState(/^stalledDL/),
    checking: inState(/^checking/),
    moving: inState(/^moving/),
    errored: inState(/^error|^missingFiles/),
  }),
)

export class TorrentListing {
  private readonly backend: Backend
  private readonly cache = new Map<string, CachedTorrent>()
  private cachedGoal: SeedingGoal | null = null
  /** The last response ID. It starts at a random value, so that an ID from before a restart is not valid. */
  private rid = randomInt(1, 2 ** 30)
  /** The oldest response ID from which a partial update is possible. */
  private oldestRid = this.rid + 1
  private removals: Removal[] = []
  private groups = { categories: [] as string[], tags: [] as string[], json: '', changedAt: 0 }
  /** The hashes of each announce URL's torrents. */
  private trackers = { hashesByUrl: new Map<string, string[]>(), changedAt: 0, isOutdated: true }
  private timeUpdate = { rid: 0, atMs: 0 }

  constructor(backend: Backend) {
    this.backend = backend
  }

  private lookUp(row: TorrentRow): CachedTorrent {
    const cached = this.cache.get(row.infoHash)
    if (cached?.row === row) return cached
    const description = this.backend.agent.describeTorrent(row)
    const { announceUrls, nextAnnounceAt } = description
    if (announceUrls.join() !== cached?.announceUrls.join()) this.trackers.isOutdated = true
    const fields = torrentFields(this.backend.agent, row, description)
    const json = JSON.stringify(fields).slice(0, -1)
    const updated = { row, fields, announceUrls, nextAnnounceAt, json, changedAt: this.rid + 1 }
    this.cache.set(row.infoHash, updated)
    return updated
  }

  /** Brings the cache up to date, and returns all torrents. */
  private refresh(): CachedTorrent[] {
    const { agent } = this.backend
    const { seedingGoal } = agent.getSettings()
    if (seedingGoal !== this.cachedGoal) {
      this.cachedGoal = seedingGoal
      this.cache.clear()
      this.trackers.isOutdated = true
      this.oldestRid = this.rid + 1
    }
    const all = Array.from(agent.listTorrentRows(), (row) => this.lookUp(row))
    for (const hash of this.cache.size === all.length ? [] : this.cache.keys()) {
      if (agent.findTorrentRow(hash)?.infoHash === hash) continue
      this.cache.delete(hash)
      this.trackers.isOutdated = true
      this.removals.push({ kind: 'torrents', name: hash, removedAt: this.rid + 1 })
    }
    if (this.removals.length > MAX_REMEMBERED_REMOVALS) {
      this.removals = []
      this.oldestRid = this.rid + 1
    }
    return all
  }

  private toJson(torrent: CachedTorrent, nowMs: number, more = ''): string {
    const { seeding_time, time_active, eta, popularity, reannounce } = timeFields(
      torrent,
      this.cachedGoal!,
      nowMs,
    )
    const times = `"seeding_time":${seeding_time},"time_active":${time_active},"eta":${eta}`
    return `${torrent.json},${times},"popularity":${popularity},"reannounce":${reannounce}${more}}`
  }

  /** Returns the JSON of `torrents/info`. `listTrackers` is called only for `includeTrackers`. */
  async info(form: Form, nowMs: number, listTrackers: (row: TorrentRow) => Promise<object>): Promise<string> {
    const [filter, category, tag] = [
      FILTERS.get(form.text('filter') || 'all'),
      form.text('category'),
      form.text('tag'),
    ]
    if (filter === undefined)
      throw new ApiError(400, `filter must be one of ${[...FILTERS.keys()].join(', ')}`)
    const [hashes, isPrivate, sort] = [form.list('hashes', '|'), form.boolean('private'), form.text('sort')]
    const wanted = new Set(this.backend.findRows(hashes).map(({ infoHash }) => infoHash))
    let found = this.refresh().filter(
      ({ row, fields }) =>
        (hashes.length === 0 || wanted.has(row.infoHash)) &&
        filter(fields) &&
        (category === undefined || fields.category === category) &&
        (tag === undefined || (tag === '' ? row.labels.length === 0 : row.labels.includes(tag))) &&
        (isPrivate ?? row.private) === row.private,
    )
    if (sort) found = this.sortBy(found, sort, nowMs)
    if (form.boolean('reverse')) found.reverse()
    const limit = form.number('limit') ?? 0
    found = found.slice(form.number('offset')).slice(0, limit > 0 ? limit : undefined)
    const trackers = form.boolean('includeTrackers')
      ? await Promise.all(found.map(({ row }) => listTrackers(row)))
      : null
    const more = (i: number): string =>
      trackers === null ? '' : `,"trackers":${JSON.stringify(trackers[i])}`
    return `[${found.map((torrent, i) => this.toJson(torrent, nowMs, more(i))).join()}]`
  }

  private sortBy(torrents: readonly CachedTorrent[], key: string, nowMs: number): CachedTorrent[] {
    const keyed = torrents.map((torrent) => {
      const fields = Object.hasOwn(torrent.fields, key)
        ? torrent.fields
        : timeFields(torrent, this.cachedGoal!, nowMs)
      if (!Object.hasOwn(fields, key)) throw new ApiError(400, 'sort must be a field of a torrent')
      return { torrent, value: (fields as Record<string, unknown>)[key] as number | string }
    })
    return keyed
      .sort((a, b) => Number(a.value > b.value) - Number(a.value < b.value))
      .map(({ torrent }) => torrent)
  }

  /** Returns the categories and tags, and records their changes for the response `rid`. */
  private refreshGroups(rid: number): object {
    const { categories } = this.backend.agent.getAgentRow()
    const names = { categories: categories.map(({ name }) => name), tags: this.backend.listTags() }
    const groups = { categories: categoryMap(categories), tags: names.tags }
    const json = JSON.stringify(groups)
    if (json === this.groups.json) return groups
    for (const kind of ['categories', 'tags'] as const)
      for (const name of new Set(this.groups[kind]).difference(new Set(names[kind])))
        this.removals.push({ kind, name, removedAt: rid })
    this.groups = { ...names, json, changedAt: rid }
    return groups
  }

  /** Records the changes of the torrents' trackers for the response `rid`. */
  private refreshTrackers(all: readonly CachedTorrent[], rid: number): void {
    if (!this.trackers.isOutdated) return
    const hashesByUrl = new Map<string, string[]>()
    for (const { row, announceUrls } of all)
      for (const url of announceUrls) hashesByUrl.getOrInsertComputed(url, () => []).push(row.infoHash)
    for (const name of this.trackers.hashesByUrl.keys())
      if (!hashesByUrl.has(name)) this.removals.push({ kind: 'trackers', name, removedAt: rid })
    this.trackers = { hashesByUrl, changedAt: rid, isOutdated: false }
  }

  private exists({ kind, name }: Removal): boolean {
    if (kind === 'torrents') return this.cache.has(name)
    return kind === 'trackers' ? this.trackers.hashesByUrl.has(name) : this.groups[kind].includes(name)
  }

  /** Returns `torrents_removed` and the like, without what exists again. */
  private removedSince(clientRid: number): object {
    const removed: Record<string, string[]> = {}
    for (const removal of this.removals) {
      const { kind, name, removedAt } = removal
      if (removedAt <= clientRid || this.exists(removal)) continue
      removed[`${kind}_removed`] = [...new Set(removed[`${kind}_removed`]).add(name)]
    }
    return removed
  }

  /**
   * Returns the JSON of `sync/maindata`: the changes since the response with the ID `clientRid`, or
   * everything. A changed torrent is sent with all fields. If a category or tag has changed, all of them are
   * sent, and likewise the trackers.
   */
  mainData(clientRid: number, nowMs: number): string {
    const all = this.refresh()
    const isFull = clientRid > this.rid || clientRid < this.oldestRid
    const rid = ++this.rid
    const groups = this.refreshGroups(rid)
    this.refreshTrackers(all, rid)
    if (Math.abs(nowMs - this.timeUpdate.atMs) >= TIME_UPDATE_INTERVAL_MS)
      this.timeUpdate = { rid, atMs: nowMs }
    const torrents: string[] = []
    for (const torrent of all) {
      const { row, changedAt } = torrent
      if (isFull || changedAt > clientRid) torrents.push(`"${row.infoHash}":${this.toJson(torrent, nowMs)}`)
      else if (row.seedingSince !== null && this.timeUpdate.rid > clientRid)
        torrents.push(`"${row.infoHash}":${JSON.stringify(timeFields(torrent, this.cachedGoal!, nowMs))}`)
    }
    const head = JSON.stringify({
      rid,
      server_state: serverState(this.backend.agent),
      ...(isFull ? { full_update: true } : this.removedSince(clientRid)),
      ...((isFull || this.groups.changedAt > clientRid) && groups),
      ...((isFull || this.trackers.changedAt > clientRid) && {
        trackers: Object.fromEntries(this.trackers.hashesByUrl),
      }),
    })
    return `${head.slice(0, -1)},"torrents":{${torrents.join()}}}`
  }
}
