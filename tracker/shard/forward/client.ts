// The main thread's access to other shards, which the HTTP, gRPC and WebSocket front ends share. It adds
// callbacks and event loop scheduling to a forward queue.

import { SERVED } from '../../announce/outcomes.ts'
import type { ShardChannels } from '../transport/channels.ts'
import type { ForwardQueue, ScrapeClient } from './queue.ts'
import * as records from './records.ts'

export type SwarmCounts = { readonly seeders: number; readonly leechers: number; readonly completed: number }

/** Takes a response record (records.ts), which is valid only during the call. */
type ResponseCallback = (response: Int32Array) => void

function swarmCountsOf(response: Int32Array): SwarmCounts {
  return {
    seeders: response[records.RESPONSE_SEEDERS]!,
    leechers: response[records.RESPONSE_LEECHERS]!,
    completed: response[records.RESPONSE_COMPLETED]!,
  }
}

export class ShardClient {
  readonly queue: ForwardQueue
  readonly channels: ShardChannels
  private readonly callbacksByEntry: (ResponseCallback | undefined)[] = []
  private isPublishScheduled = false
  private isWaitingForResponses = false

  constructor(queue: ForwardQueue, channels: ShardChannels) {
    this.queue = queue
    this.channels = channels
  }

  /** Returns the shard that owns a torrent according to the routing table. */
  ownerOf(infoHash: Int32Array): number {
    const { routes } = this.queue
    return routes.ownerOf(routes.slotOf(infoHash, 0))
  }

  /**
   * Forwards the announce whose change record is at words[at]. Returns false if the queue has no room for it.
   */
  announce(words: Int32Array, at: number, flags: number, arrivedMs: number, done: ResponseCallback): boolean {
    const entry = this.queue.tryQueueAnnounce(words, at, flags, arrivedMs)
    if (entry >= 0) this.awaitResponse(entry, done)
    return entry >= 0
  }

  /**
   * Resolves with the counts of `count` consecutive info_hashes. They are null for a torrent whose shard is
   * unavailable or rejects the client's credential.
   */
  scrape(
    infoHashes: Int32Array,
    count: number,
    client: ScrapeClient,
    arrivedMs: number,
  ): Promise<(SwarmCounts | null)[]> {
    const scrapeOne = (_: unknown, i: number): Promise<SwarmCounts | null> =>
      new Promise((resolve) => {
        const entry = this.queue.tryQueueScrape(infoHashes, i * 5, client, arrivedMs)
        if (entry < 0) return resolve(null)
        this.awaitResponse(entry, (response) =>
          resolve(response[records.RESPONSE_STATUS] === SERVED ? swarmCountsOf(response) : null),
        )
      })
    return Promise.all(Array.from({ length: count }, scrapeOne))
  }

  private awaitResponse(entry: number, done: ResponseCallback): void {
    this.callbacksByEntry[entry] = done
    if (this.isPublishScheduled) return
    this.isPublishScheduled = true
    setImmediate(() => {
      this.isPublishScheduled = false
      this.queue.publish()
      if (!this.isWaitingForResponses) this.deliverResponses()
    })
  }

  private readonly deliverResponses = (): void => {
    const { queue, callbacksByEntry } = this
    for (let entry = queue.readResponse(); entry >= 0; entry = queue.readResponse()) {
      const done = callbacksByEntry[entry]!
      callbacksByEntry[entry] = undefined
      done(queue.response)
    }
    this.isWaitingForResponses = queue.pendingCount > 0
    if (!this.isWaitingForResponses) return
    queue.responseRing.setConsumerSleeping(true)
    // The forwarder sends no wakeup for a response that it published before the flag was set.
    if (queue.hasUnreadResponse) queue.responseRing.setConsumerSleeping(false)
    const sleep = queue.responseRing.waitForWakeup()
    if (sleep.async) void sleep.value.then(this.deliverResponses)
    else setImmediate(this.deliverResponses)
  }
}
