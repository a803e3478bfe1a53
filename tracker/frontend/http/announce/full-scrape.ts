// The full scrape, which covers all shards. It runs in steps, because this thread also serves announces.

import { setImmediate } from 'node:timers/promises'
import { shareNextCall } from '@skep/runtime/concurrency.ts'
import { runInSteps } from '@skep/runtime/steps.ts'
import { count } from '@skep/wire/json.ts'
import { binaryId } from '@skep/wire/tracker/web-request.ts'
import * as v from 'valibot'
import type { ShardClient } from '../../../shard/forward/client.ts'
import { callAllShards, servedSlotsOf } from '../../../shard/forward/fan-out.ts'
import type { Announcer } from '../../../swarm/queries/announce.ts'
import { slotList } from '../../../swarm/slots/ring/schemas.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { longScrapeResponse, type SwarmCounts, TORRENTS_PER_STEP } from './responses.ts'
import { MAX_FULL_SCRAPE_TORRENTS, scrapeAllTorrents } from './scrape.ts'

const filesSchema = v.array(
  v.tuple([binaryId, v.object({ seeders: count, leechers: count, completed: v.number() })]),
)
const FULL_SCRAPE_SERVICE = {
  name: 'full-scrape',
  request: v.object({}),
  /** The slots that a shard serves, and their torrents as in `filesSchema`, or null if there are too many. */
  response: v.object({ slots: slotList, files: v.nullable(v.array(v.unknown())) }),
}

export class FullScrape {
  /** The number of requests that wait for their body. */
  pendingCount = 0
  private readonly shards: ShardClient | undefined
  private readonly store: Store
  private readonly announcer: Announcer
  private readonly minIntervalSeconds: number
  private lastTurn = Promise.resolve()

  constructor(
    shards: ShardClient | undefined,
    store: Store,
    announcer: Announcer,
    minIntervalSeconds: number,
  ) {
    this.shards = shards
    this.store = store
    this.announcer = announcer
    this.minIntervalSeconds = minIntervalSeconds
    shards?.channels.handleJsonCalls(FULL_SCRAPE_SERVICE, async () => {
      const { routes } = shards.queue
      const slotsBefore = servedSlotsOf(routes)
      const files = await runInSteps(
        scrapeAllTorrents(announcer, store, (words, at) => routes.servesInfoHash(words, at)),
      )
      return { slots: slotsBefore.filter((slot) => routes.serves(slot)), files: files && [...files] }
    })
  }

  /**
   * Resolves with the response body, or with null if there are too many torrents. Rejects if a shard is
   * unavailable. Requests share a body, but get it in turn, because sending one takes milliseconds.
   */
  async body(): Promise<string | null> {
    this.pendingCount++
    try {
      const body = await this.buildBody()
      await (this.lastTurn = this.lastTurn.then(() => setImmediate()))
      return body
    } finally {
      this.pendingCount--
    }
  }

  private readonly buildBody = shareNextCall(async () => {
    const files = await this.readFiles()
    return files && (await runInSteps(longScrapeResponse(files, this.minIntervalSeconds)))
  })

  private async readFiles(): Promise<Map<string, SwarmCounts> | null> {
    const { shards } = this
    if (!shards?.queue.routes.isSharded) {
      const files = await runInSteps(scrapeAllTorrents(this.announcer, this.store))
      if (!shards?.queue.routes.isSharded) return files
    }
    const parts = await callAllShards(shards.queue.routes, shards.channels, FULL_SCRAPE_SERVICE, {})
    if (parts.some(({ files }) => files === null)) return null
    return await runInSteps(mergeParts(parts.map(({ files }) => files!)))
  }
}

function* mergeParts(parts: readonly unknown[][]): Generator<void, Map<string, SwarmCounts> | null> {
  const files = new Map<string, SwarmCounts>()
  for (const part of parts)
    for (let at = 0; at < part.length; at += TORRENTS_PER_STEP) {
      for (const [infoHash, counts] of v.parse(filesSchema, part.slice(at, at + TORRENTS_PER_STEP)))
        files.set(infoHash, counts)
      yield
    }
  if (files.size > MAX_FULL_SCRAPE_TORRENTS)
    for (const [infoHash, { seeders, leechers }] of files)
      if (seeders + leechers === 0) files.delete(infoHash)
  return files.size > MAX_FULL_SCRAPE_TORRENTS ? null : files
}
